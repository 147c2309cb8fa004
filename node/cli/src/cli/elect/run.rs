//! `wardlock elect run`: runs a command while this candidate leads.

use std::{ffi::OsString, future, process::ExitCode, time::Duration};

use clap::Args;
use futures_util::FutureExt;
use wardlock_client::{Client, LockError};
use wardlock_protocol::{Key, Mode, Name};

use super::candidacy::Candidacy;
use crate::{
    cli::{
        args,
        connect::Server,
        hold, nested, refusals,
        supervise::guarded_command::{self, GuardedCommand},
    },
    common::{
        failure::{Code, Failure},
        signals::Signals,
    },
};

/// Run a command while leading.
#[derive(Args, Debug)]
#[command(after_help = "\
The command starts when this candidate is elected, and is stopped before another one can lead. It gets the same \
environment and signals as with `wardlock lock run`. It can publish a value for observers:
  wardlock elect proclaim \"$WARDLOCK_NAME\" --session \"$WARDLOCK_SESSION\" VALUE

When a candidate with a higher priority is waiting, the command gets SIGTERM, then SIGKILL after --grace, and the \
leadership is handed over.

Exit status: that of the command (128 + N if signal N killed it, including SIGTERM for a handover), 75 not elected, \
76 leadership lost, 126 command not executable, 127 command not found.

Examples:
  wardlock elect run scheduler -- ./scheduler
  wardlock elect run --again --priority 10 scheduler -- ./scheduler   # on the preferred host")]
pub(super) struct Run {
    /// Election name.
    #[arg(value_parser = args::name)]
    name: Name,

    #[command(flatten)]
    candidacy: Candidacy,

    /// Campaign again after losing or handing over the leadership, until the command exits on its own or SIGINT,
    /// SIGTERM, SIGHUP or SIGQUIT arrives.
    #[arg(long)]
    again: bool,

    /// Do not hand over to candidates with a higher priority.
    #[arg(long)]
    no_handoff: bool,

    /// Grace period for the command to exit before a handover.
    #[arg(long, value_name = "DURATION", default_value = "10", value_parser = args::seconds,
          allow_negative_numbers = true, conflicts_with = "no_handoff")]
    grace: Duration,

    /// Command to run, with its arguments. No shell is involved.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// The pause after a failed candidacy.
const PAUSE: Duration = Duration::from_secs(1);

/// How a candidacy ended.
enum End {
    /// `elect run` ends, too.
    Final(Result<ExitCode, Failure>),
    /// The leadership was lost or handed over.
    Left,
}

/// Runs the command.
pub(super) async fn run(args: Run, server: &Server) -> Result<ExitCode, Failure> {
    let candidate = args.candidacy.id()?;
    let mut signals = Signals::to_forward()?;
    let client = signals.interrupt(server.connect()).await?;
    let keys = [Key::election(args.name.clone())];
    signals.interrupt(nested::check(&client, &keys, Mode::Exclusive, args.candidacy.wait.length())).await?;
    let mut again = false;
    loop {
        match campaign(&args, &candidate, &client, &mut signals, again).await {
            Ok(End::Final(end)) => return end,
            Ok(End::Left) => again = true,
            // After its first term, the candidate waits for an unreachable cluster to come back.
            Err(failure) if again && failure.code == Code::Error => {
                drop(guarded_command::say(format!("{}; retrying", failure.message)));
                let pause = async {
                    tokio::time::sleep(PAUSE).await;
                    Ok(())
                };
                signals.interrupt(pause).await?;
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Runs one candidacy with a session of its own, from the campaign to the end of the leadership.
async fn campaign(
    args: &Run,
    candidate: &str,
    client: &Client,
    signals: &mut Signals,
    again: bool,
) -> Result<End, Failure> {
    let (key, ttl) = (Key::election(args.name.clone()), args.candidacy.ttl);
    let session = signals.interrupt(hold::open(client, &args.name, ttl, None)).await?;
    let election = session.election(args.name.as_str()).candidate(candidate).priority(args.candidacy.priority);
    let campaign = hold::requeue(args.candidacy.wait.length(), |wait| election.clone().campaign(wait), |error| error);
    let not_elected = |e| match e {
        // After an error, the caller retries.
        LockError::Expired if again => Failure::error(e),
        e => refusals::not_acquired(&refusals::subject(&key), e),
    };
    let campaign = async { hold::queue(client, std::slice::from_ref(&key), campaign).await.map_err(not_elected) };
    let leadership = hold::acquire(&session, signals, campaign).await?;
    let challenged = match args.no_handoff {
        true => future::pending().left_future(),
        false => leadership.outranked().right_future(),
    };
    let guarded = GuardedCommand { key, called: "leadership", ttl, grace: args.grace };
    let done = guarded.run(&args.command, &[&leadership], challenged, signals).await;
    let was_stopped = done.as_ref().is_ok_and(|done| done.stopped);
    let released = guarded_command::release(session, leadership.resign(), guarded.called, was_stopped, signals).await;
    let done = match done {
        Ok(done) => done,
        // The command itself cannot run: another term would not help.
        Err(failure) => return Ok(End::Final(Err(failure))),
    };
    let left = done.lost || done.handed_over || !released.held;
    if args.again && left && !done.stopped && !released.interrupted {
        return Ok(End::Left);
    }
    let code = if released.held { done.code } else { Code::Lost.status() };
    Ok(End::Final(Ok(ExitCode::from(code))))
}
