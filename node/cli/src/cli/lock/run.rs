//! `wardlock lock run`: runs a command while it holds a lock.

use std::{ffi::OsString, process::ExitCode, time::Duration};

use clap::Args;
use wardlock_client::{
    Guard, Lock, LockError,
    internal::{Run as JobRun, Start, start_job},
};
use wardlock_protocol::{Blocked, Key, Name, RunOutcome};

use crate::{
    cli::{
        args::{self, LockModeArgs, MoreLocksArgs, Wait},
        connect::Server,
        hold, job, nested, refusals, remote,
        supervise::{
            guarded_command::{self, CommandResult, GuardedCommand},
            supervisor::Supervisor,
        },
        view,
    },
    common::{
        failure::{Code, Failure},
        signals::Signals,
    },
};

/// The exit status after `--at-most`, as that of `timeout`.
const TIMED_OUT: u8 = 124;

/// Run a command while holding a lock.
#[derive(Args, Debug)]
#[command(after_help = "\
The command's environment has WARDLOCK_NAME, WARDLOCK_TOKEN (the fencing token), WARDLOCK_SESSION and \
WARDLOCK_EXPIRES_AT. With --also, WARDLOCK_TOKENS is a JSON object with the fencing token of each lock. \
WARDLOCK_HELD lets a nested wardlock command fail at once if it would wait for these locks.

The command runs in its own process group. SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are forwarded to the \
group, unless they were ignored at startup (as under nohup). Ctrl-Z has no effect, because a suspended holder would \
keep others waiting.

If the lock is about to be lost, or wardlock is killed, the command and all its descendants get SIGTERM, then SIGKILL \
after a fifth of the TTL (at most 5s). Processes that the command leaves behind are stopped the same way before the \
lock is released. On macOS this covers only the command's process group.

Exit status: that of the command (128 + N if signal N killed it), 75 lock busy or job skipped, 76 lock lost, \
124 time limit reached, 126 command not executable, 127 command not found.

A paused or partitioned machine can outlive its lock: have the resource check WARDLOCK_TOKEN.

Examples:
  wardlock lock run nightly-backup -- pg_dump -f /backup/db.sql db
  wardlock lock run --at-least 50m --at-most 20m cron/report -- ./report.sh    # on one host
  wardlock lock run -w 30s --permits 4 gpu -- ./train
  wardlock lock run accounts/7 --also accounts/9 -- ./transfer    # both, or none")]
pub(super) struct Run {
    /// Lock name.
    #[arg(value_parser = args::name)]
    name: Name,

    #[command(flatten)]
    wait: Wait,

    #[command(flatten)]
    mode: LockModeArgs,

    #[command(flatten)]
    also: MoreLocksArgs,

    /// Run a scheduled job once: exit with 75 if the lock is held, or if the job's last run began within DURATION. Choose
    /// it a little shorter than the job's period. `wardlock job` shows the runs. Also needs the right to NAME:once.
    #[arg(long, value_name = "DURATION", value_parser = args::lease, allow_negative_numbers = true,
          conflicts_with_all = ["wait", "shared", "permits", "tree", "also"])]
    at_least: Option<Duration>,

    /// Stop the command after this long: SIGTERM, then SIGKILL after a fifth of the TTL (at most 5s). Exit with 124.
    #[arg(long, value_name = "DURATION", value_parser = args::lease, allow_negative_numbers = true)]
    at_most: Option<Duration>,

    /// Exit with 0 and print nothing if the job is skipped, unless a run has held the lock for longer than --at-least.
    #[arg(long, requires = "at_least")]
    skip_quietly: bool,

    /// Session TTL: the lock expires this long after its holder dies. A longer TTL survives longer outages, but keeps
    /// others waiting longer after a crash.
    #[arg(long, value_name = "DURATION", default_value = "10", value_parser = args::ttl, allow_negative_numbers = true)]
    ttl: Duration,

    /// Reason to show to waiting clients.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,

    /// Command to run, with its arguments. No shell is involved.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Run {
    /// Whether `--skip-quietly` hides that the lock is held. A run that outlasts its period may hang.
    fn hides(&self, blocked: &Blocked) -> bool {
        let began_after = view::wall_now().0.saturating_sub(remote::millis(self.at_least.unwrap_or_default()).0);
        self.skip_quietly && blocked.holders.iter().all(|holder| holder.acquired.0 > began_after)
    }
}

/// Runs the command.
pub(super) async fn run(args: Run, server: &Server) -> Result<ExitCode, Failure> {
    let names = args.also.with(&args.name)?;
    let mut signals = Signals::to_forward()?;
    let (client, session) = hold::connect(server, &args.name, args.ttl, args.reason.as_deref(), &mut signals).await?;
    let (name, key) = (args.name.as_str(), Key::lock(args.name.clone()));
    let grace = Supervisor::new(args.ttl).margin();
    let guarded = GuardedCommand { key: key.clone(), called: "lock", ttl: args.ttl, grace };
    let (done, released) = match names {
        None => {
            let lock = args.mode.on(session.lock(name));
            let keys = [key];
            let start = hold::queue(&client, &keys, start(&args, lock));
            let start = async {
                let wait = if args.at_least.is_some() { Duration::ZERO } else { args.wait.length() };
                nested::check(&client, &keys, args.mode.mode(), wait).await?;
                start.await
            };
            let Some((guard, mut run)) = hold::acquire(&session, &mut signals, start).await? else {
                hold::leave(session, &mut signals).await;
                return Ok(ExitCode::SUCCESS);
            };
            run.iter_mut().for_each(JobRun::begin);
            let done = guarded.run_at_most(&args.command, &[&guard], args.at_most, &mut signals).await;
            let release = async {
                if let Some(run) = run {
                    finish(run, &done).await;
                }
                guard.release().await
            };
            let released =
                guarded_command::release(session, release, guarded.called, was_stopped(&done), &mut signals).await;
            (done, released)
        }
        Some(names) => {
            let keys: Vec<Key> = names.iter().cloned().map(Key::lock).collect();
            let locks = session.locks([""; 0]);
            let locks = names.iter().fold(locks, |locks, name| locks.with(name.as_str(), args.mode.mode()));
            let acquire =
                hold::requeue(args.wait.length(), |wait| locks.clone().wait(wait).acquire(), |error| &error.why);
            let not_acquired = |error| refusals::set_not_acquired(&keys, error);
            let acquire = async {
                nested::check(&client, &keys, args.mode.mode(), args.wait.length()).await?;
                hold::queue(&client, &keys, acquire).await.map_err(not_acquired)
            };
            let guards = hold::acquire(&session, &mut signals, acquire).await?;
            // The first guard names the lock and its token for the command.
            let mut held: Vec<&Guard> = guards.iter().collect();
            held.sort_by_key(|guard| guard.name() != name);
            let done = guarded.run_at_most(&args.command, &held, args.at_most, &mut signals).await;
            let release = async { guards.release().await.map_err(|e| e.why) };
            let released =
                guarded_command::release(session, release, guarded.called, was_stopped(&done), &mut signals).await;
            (done, released)
        }
    };
    let done = done?;
    Ok(ExitCode::from(match released.held && !done.lost {
        false => Code::Lost.status(),
        true if done.handed_over => TIMED_OUT,
        true => done.code,
    }))
}

fn was_stopped(done: &Result<CommandResult, Failure>) -> bool {
    done.as_ref().is_ok_and(|done| done.stopped || done.handed_over)
}

/// Acquires the lock, and starts a run if the command is a scheduled job. Returns `None` for a quiet skip.
async fn start(args: &Run, lock: Lock<'_>) -> Result<Option<(Guard, Option<JobRun>)>, Failure> {
    let not_acquired = |error| refusals::not_acquired(&refusals::subject(&Key::lock(args.name.clone())), error);
    let Some(at_least) = args.at_least else {
        let acquire = hold::requeue(args.wait.length(), |wait| lock.clone().wait(wait).acquire(), |error| error);
        return Ok(Some((acquire.await.map_err(not_acquired)?, None)));
    };
    let start = match start_job(lock, at_least).await {
        Err(LockError::Held(blocked)) if args.hides(&blocked) => return Ok(None),
        start => start.map_err(not_acquired)?,
    };
    match start {
        Start::Started(started) => Ok(Some((started.1, Some(started.0)))),
        Start::Skipped(..) if args.skip_quietly => Ok(None),
        Start::Skipped(until, job) => {
            Err(Failure::new(Code::NotAcquired, job::skipped(&args.name, until, job.as_deref())))
        }
    }
}

/// Reports how a run has ended. The cluster itself records a run whose session has ended.
async fn finish(run: JobRun, done: &Result<CommandResult, Failure>) {
    let (outcome, detail) = match done {
        Ok(done) if done.lost => (RunOutcome::Lost, "its lock was lost".to_owned()),
        Ok(done) if done.handed_over => (RunOutcome::TimedOut, String::new()),
        Ok(CommandResult { code: 0, .. }) => (RunOutcome::Succeeded, String::new()),
        Ok(CommandResult { code, .. }) => (RunOutcome::Failed, format!("exit status {code}")),
        Err(_) => (RunOutcome::Failed, "it could not be started".to_owned()),
    };
    if let Err(error) = run.finish(outcome, detail).await {
        drop(guarded_command::say(format!("could not record the end of the run, so it counts as lost: {error}")));
    }
}
