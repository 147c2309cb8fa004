//! `wardlock elect`: leader elections.

mod candidacy;
mod run;

use std::{process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use serde_json::json;
use wardlock_client::{Leader as Leads, LockError, SessionState};
use wardlock_protocol::{Command, Key, LockId, Mode, Name, Outcome, Revision, SessionId, limits};

use self::candidacy::Candidacy;
use super::{
    args,
    breaking::BreakArgs,
    connect::{Server, TIMEOUT},
    history, hold, nested, refusals, remote, view,
};
use crate::common::{
    failure::{Code, Failure},
    output::{self, Format},
    reader, shutdown,
    signals::Signals,
};

/// Campaign in an election, or watch one.
#[derive(Args, Debug)]
pub(super) struct ElectArgs {
    #[command(flatten)]
    server: Server,

    #[command(subcommand)]
    command: ElectCommand,
}

#[derive(Subcommand, Debug)]
enum ElectCommand {
    Run(run::Run),
    Campaign(Campaign),
    Observe(Observe),
    Leader(Leader),
    Proclaim(Proclaim),
    Resign(Resign),
    Break(Break),
    History(History),
}

/// Campaign, then stay leader until SIGINT or SIGTERM.
#[derive(Args, Debug)]
#[command(after_help = "\
Prints a line when elected. On SIGINT, SIGTERM or SIGHUP it resigns and exits.

Exit status: 0 stopped while leading, 128 + N stopped by signal N before being elected, \
75 not elected, 76 leadership lost.

Example:
  wardlock elect campaign scheduler --candidate web1")]
struct Campaign {
    /// Election name.
    #[arg(value_parser = args::name)]
    name: Name,

    #[command(flatten)]
    candidacy: Candidacy,
}

/// Print the leader, and every change, until interrupted.
#[derive(Args, Debug)]
#[command(after_help = "\
With -o json, each line is one document. `leaderId` is null while there is no leader.

Example:
  wardlock elect observe scheduler -o json")]
struct Observe {
    /// Election name.
    #[arg(value_parser = args::name)]
    name: Name,
}

/// Print the leader.
#[derive(Args, Debug)]
#[command(after_help = "\
Exit status: 0, or 1 if there is no leader.

Example:
  wardlock elect leader scheduler")]
struct Leader {
    /// Election name.
    #[arg(value_parser = args::name)]
    name: Name,
}

/// Publish a new value as the leader. Observers see it; the leader and its fencing token do not change.
#[derive(Args, Debug)]
#[command(after_help = "\
Exit status: 0 proclaimed, 76 if the leadership has ended.

Examples:
  wardlock elect proclaim scheduler --lock-id 0001b2…-1042-05f6a3c1 'web1 ready'
  wardlock elect run scheduler -- sh -c '
    wardlock elect proclaim \"$WARDLOCK_NAME\" --session \"$WARDLOCK_SESSION\" ready
    exec ./scheduler'")]
struct Proclaim {
    /// Election name.
    #[arg(value_parser = args::name)]
    name: Name,

    /// New value, which observers see instead of the candidate id.
    #[arg(value_name = "VALUE")]
    value: String,

    #[command(flatten)]
    leadership: Leadership,
}

/// Selects a leadership.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Leadership {
    /// Lock id of the leadership, as shown by `elect leader`.
    #[arg(long, value_name = "ID")]
    lock_id: Option<LockId>,

    /// Id of the leader's session.
    #[arg(long, value_name = "ID")]
    session: Option<SessionId>,
}

/// Resign a leadership.
#[derive(Args, Debug)]
#[command(after_help = "\
`wardlock elect campaign` resigns automatically when it is stopped. Use this command for other leaderships.

Example:
  wardlock elect resign scheduler 0001b2…-1042-05f6a3c1")]
struct Resign {
    /// Election name.
    #[arg(value_parser = args::name)]
    name: Name,

    /// Lock id of the leadership, as shown by `elect leader`.
    #[arg(value_name = "LOCK_ID")]
    lock_id: LockId,
}

/// Forcibly take the leadership from a leader that hangs.
///
/// The next candidate is elected at once. The old leader is notified, but one that is paused or disconnected may still
/// write. Have the resource check the fencing token.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock elect break scheduler --reason 'web1 hangs'")]
struct Break {
    /// Election name.
    #[arg(value_parser = args::name)]
    name: Name,

    #[command(flatten)]
    options: BreakArgs,
}

/// Show past leaders: when each was elected, for how long, and why its term ended.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock elect history scheduler")]
struct History {
    /// Election name.
    #[arg(value_parser = args::name)]
    name: Name,
}

/// Runs the command.
pub(super) async fn run(args: ElectArgs) -> Result<ExitCode, Failure> {
    let server = &args.server;
    match args.command {
        ElectCommand::Run(run) => run::run(run, server).await,
        ElectCommand::Campaign(campaign) => self::campaign(campaign, server).await,
        ElectCommand::Observe(observe) => reader::while_read(self::observe(observe, server)).await,
        ElectCommand::Leader(leader) => {
            let object = remote::object(&server.connect().await?, Key::election(leader.name.clone())).await?;
            let led = object.filter(|object| !object.holders.is_empty());
            let led = led.ok_or_else(|| Failure::error(format!("election \"{}\" has no leader", leader.name)))?;
            output::show(server.output, || view::object(&led), || view::holders(&led).lines())
        }
        ElectCommand::Proclaim(proclaim) => self::proclaim(proclaim, server).await,
        ElectCommand::History(History { name }) => {
            let limit = limits::ENDS_PER_LOCK as u32;
            history::show(&server.connect().await?, Key::election(name), limit, server.output).await
        }
        ElectCommand::Break(args) => args.options.run(server, Key::election(args.name)).await,
        ElectCommand::Resign(resign) => {
            let client = server.connect().await?;
            remote::release(&client, Key::election(resign.name), resign.lock_id, server.output).await
        }
    }
}

async fn campaign(args: Campaign, server: &Server) -> Result<ExitCode, Failure> {
    let (candidate, candidacy) = (args.candidacy.id()?, args.candidacy);
    let mut signals = Signals::to_clean_up()?;
    let (client, session) = hold::connect(server, &args.name, candidacy.ttl, None, &mut signals).await?;
    let key = Key::election(args.name.clone());
    let election = session.election(args.name.as_str()).candidate(candidate.as_str()).priority(candidacy.priority);
    let campaign = hold::requeue(candidacy.wait.length(), |wait| election.clone().campaign(wait), |error| error);
    let subject = refusals::subject(&key);
    let not_elected = |error| refusals::not_acquired(&subject, error);
    let campaign = async {
        let keys = std::slice::from_ref(&key);
        nested::check(&client, keys, Mode::Exclusive, candidacy.wait.length()).await?;
        hold::queue(&client, keys, campaign).await.map_err(not_elected)
    };
    let leadership = hold::acquire(&session, &mut signals, campaign).await?;
    let (format, leader) = (server.output, Leads::from_grant(leadership.grant(), Revision::default()));
    let reason = || session.refusal().map(|refusal| format!(": {refusal}")).unwrap_or_default();
    let lost = || Some(Failure::new(Code::Lost, format!("{subject} was lost{}", reason())));
    let failure = tokio::select! {
        failure = reader::announce(move || print_leader(format, Some(&leader))) => Some(failure),
        () = hold::lost(&leadership) => lost(),
        _ = signals.next() => None,
    };
    if let Some(failure) = failure {
        drop(leadership);
        // An expired session needs no closing, which would delay the report while the cluster is unreachable.
        if session.state() != SessionState::Lost || session.refusal().is_some() {
            hold::leave(session, &mut signals).await;
        }
        return Err(failure);
    }
    let resigned = shutdown::drain(&mut signals, leadership.resign(), || ()).await;
    // If this fails, the TTL ends the session.
    let _ = shutdown::drain(&mut signals, session.close(), || ()).await;
    match resigned {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(LockError::Expired | LockError::SessionLost) => {
            Err(Failure::new(Code::Lost, format!("{subject} was lost")))
        }
        Err(e) => Err(Failure::error(e)),
    }
}

async fn proclaim(args: Proclaim, server: &Server) -> Result<ExitCode, Failure> {
    if args.value.is_empty() || args.value.len() > limits::LABEL_BYTES {
        return Err(Failure::usage(format!("VALUE must be 1 to {} bytes long", limits::LABEL_BYTES)));
    }
    let client = server.connect().await?;
    let key = Key::election(args.name);
    let subject = refusals::subject(&key);
    let lock_id = match (args.leadership.lock_id, args.leadership.session) {
        (Some(lock_id), _) => lock_id,
        (None, session) => {
            let object = remote::object(&client, key.clone()).await?;
            let leader = object.and_then(|object| object.holders.into_iter().next());
            let own = leader.filter(|leader| Some(leader.lock_id.session) == session);
            own.ok_or_else(|| Failure::new(Code::Lost, format!("this session is not the leader of \"{}\"", key.name)))?
                .lock_id
        }
    };
    let command = Command::Proclaim { request: client.raw().new_request_id(), key, lock_id, value: args.value };
    match client.raw().write(command, TIMEOUT).await.map_err(Failure::error)? {
        Outcome::Renewed(grant) => print_leader(server.output, Some(&Leads::from_grant(&grant, Revision::default()))),
        outcome => Err(refusals::refused(&subject, outcome)),
    }?;
    Ok(ExitCode::SUCCESS)
}

async fn observe(args: Observe, server: &Server) -> Result<ExitCode, Failure> {
    let client = server.connect().await?;
    let mut watch = client.observe_leader(args.name.as_str()).map_err(Failure::error)?;
    loop {
        match watch.next().await {
            Ok(leader) => print_leader(server.output, leader.as_ref())?,
            Err(e) if e.is_access_error() => return Err(Failure::error(e)),
            Err(e) => {
                output::complain(&format!("wardlock: {e}; retrying\n"));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

fn print_leader(output: Format, leader: Option<&Leads>) -> Result<(), Failure> {
    let document = || {
        json!({
            "leaderId": leader.map(|leader| leader.candidate.as_str()),
            "electedAt": leader.map(|leader| view::time(leader.elected)),
            "fencingToken": leader.map(|leader| leader.lock_id.token.0),
            "lockId": leader.map(|leader| leader.lock_id.to_string()),
        })
    };
    let text = || match leader {
        Some(Leads { candidate, elected, lock_id, .. }) => {
            let (candidate, since) = (output::printable(candidate), view::time(*elected));
            format!("{candidate} leads since {since}, fencing token {}", lock_id.token)
        }
        None => "no leader".to_owned(),
    };
    output::show_line(output, document, text)
}
