//! `wardlock lock run`: runs a command while it holds a lock.

use std::{ffi::OsString, future::pending, process::ExitCode, time::Duration};

use clap::Args;
use wardlock_client::{Guard, LockError, internal::record_run};
use wardlock_machine::{Key, Name};

use crate::{
    cli::{
        args::{self, LockModeArgs, MoreLocksArgs, Wait},
        connect::Server,
        hold, refusals,
        supervise::guarded_command::{self, GuardedCommand},
    },
    common::{
        failure::{Code, Failure},
        signals::Signals,
    },
};

/// Run a command while holding a lock.
#[derive(Args, Debug)]
#[command(after_help = "\
The command's environment has WARDLOCK_NAME, WARDLOCK_TOKEN (the fencing token), WARDLOCK_SESSION and \
WARDLOCK_EXPIRES_AT. With --also, WARDLOCK_TOKENS is a JSON object with the fencing token of each lock.

The command runs in its own process group. SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are forwarded to the \
group, unless they were ignored at startup (as under nohup). Ctrl-Z has no effect, because a suspended holder would \
keep others waiting.

If the lock is about to be lost, or wardlock is killed, the command and all its descendants get SIGTERM, then SIGKILL \
after a fifth of the TTL (at most 5s). Processes that the command leaves behind are stopped the same way before the \
lock is released.

Exit status: that of the command (128 + N if signal N killed it), 75 lock not acquired, 76 lock lost, 126 command not \
executable, 127 command not found.

A paused or partitioned machine can outlive its lock: have the resource check WARDLOCK_TOKEN.

Examples:
  wardlock lock run nightly-backup -- pg_dump -f /backup/db.sql db
  wardlock lock run --at-least 5m cron/report -- ./report.sh    # on one host; others exit with 75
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

    /// Run a scheduled job once: exit with 75 if the lock is held, or if a run with this flag began within DURATION. Choose
    /// it longer than the hosts' clocks differ, and shorter than the job's period. Also uses the lock NAME:once.
    #[arg(long, value_name = "DURATION", value_parser = args::lease, allow_negative_numbers = true,
          conflicts_with_all = ["wait", "shared", "permits", "tree", "also"])]
    at_least: Option<Duration>,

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

/// Runs the command.
pub(super) async fn run(args: Run, server: &Server) -> Result<ExitCode, Failure> {
    let names = args.also.with(&args.name)?;
    let mut signals = Signals::to_forward()?;
    let (client, session) = hold::connect(server, &args.name, args.ttl, args.reason.as_deref(), &mut signals).await?;
    let (name, key) = (args.name.as_str(), Key::lock(args.name.clone()));
    let wait = if args.at_least.is_some() { Duration::ZERO } else { args.wait.length() };
    let guarded = GuardedCommand { key: key.clone(), called: "lock", ttl: args.ttl, grace: Duration::ZERO };
    let (done, released) = match names {
        None => {
            let lock = args.mode.on(session.lock(name));
            let acquire = hold::requeue(wait, |wait| lock.clone().wait(wait).acquire(), |error| error);
            let subject = refusals::subject(&key);
            let not_acquired = |error| refusals::not_acquired(&subject, error);
            let acquire = async { hold::queue(&client, &[key], acquire).await.map_err(not_acquired) };
            let guard = hold::acquire(&session, &mut signals, acquire).await?;
            if let Some(at_least) = args.at_least {
                hold::acquire(&session, &mut signals, begin_once(&guard, &subject, at_least)).await?;
            }
            let done = guarded.run(&args.command, &[&guard], pending(), &mut signals).await;
            (done, guarded_command::release(session, guard.release(), guarded.called, &mut signals).await)
        }
        Some(names) => {
            let keys: Vec<Key> = names.iter().cloned().map(Key::lock).collect();
            let locks = session.locks([""; 0]);
            let locks = names.iter().fold(locks, |locks, name| locks.with(name.as_str(), args.mode.mode()));
            let acquire = hold::requeue(wait, |wait| locks.clone().wait(wait).acquire(), |error| &error.why);
            let not_acquired = |error| refusals::set_not_acquired(&keys, error);
            let acquire = async { hold::queue(&client, &keys, acquire).await.map_err(not_acquired) };
            let guards = hold::acquire(&session, &mut signals, acquire).await?;
            // The first guard names the lock and its token for the command.
            let mut held: Vec<&Guard> = guards.iter().collect();
            held.sort_by_key(|guard| guard.name() != name);
            let done = guarded.run(&args.command, &held, pending(), &mut signals).await;
            let release = async { guards.release().await.map_err(|e| e.why) };
            (done, guarded_command::release(session, release, guarded.called, &mut signals).await)
        }
    };
    done.map(|done| ExitCode::from(if released.held { done.code } else { Code::Lost.status() }))
}

async fn begin_once(guard: &Guard, subject: &str, at_least: Duration) -> Result<(), Failure> {
    record_run(guard, at_least).await.map_err(|error| match error {
        LockError::Held(_) => {
            Failure::new(Code::NotAcquired, format!("skipped: the job of {subject} has already run (--at-least)"))
        }
        error => refusals::not_acquired(subject, error),
    })
}
