//! `wardlock doctor`: reports problems of a cluster, and what to do about them.
//!
//! It reads only, with the same calls as other commands. If it finds something, it looks again a second later, so
//! that it does not report what passes by itself, such as an election.

mod delays;
mod diagnose;
mod diagnosis;

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use clap::Args;
use futures_util::future::{BoxFuture, join_all};
use serde_json::{Value, json};
use wardlock_client::{
    Client, Error,
    internal::{WaitReport, node_metrics, search_waits},
};
use wardlock_placement::NodeId;
use wardlock_protocol::{Key, Kind, Object, Query, limits};
use wardlock_wire::{Finding, Heat};

use self::{
    diagnose::MANY,
    diagnosis::{Awaited, Diagnosis, Observations},
};
use super::{
    cluster::survey::Survey,
    connect::{Server, TIMEOUT},
    view,
};
use crate::common::{
    failure::{Code, Failure},
    output, wrap,
};

/// How long a node may take to list its clients, or the moves.
const STATUS: Duration = Duration::from_secs(2);
/// The pause before the second look.
const AGAIN: Duration = Duration::from_secs(1);
/// How many sessions and locks are checked.
const CHECKED: u32 = 100;
/// Maximum number of locks with waiters that are read.
const AWAITED: usize = 10_000;

/// Check the cluster for problems, and explain how to fix them.
///
/// Checks nodes and the links between them, shards, replica moves, leader balance, limits, disks, certificates and
/// clocks, and reports failed backups, single points of failure and what the alerts would. It also finds deadlocks,
/// queues that do not move, sessions that nearly expired because their client paused, and contended locks that such
/// sessions hold. It also shows the round trips and fsync times that the nodes see; `--output json` has those of each
/// node.
///
/// On a node's host it needs no certificate: without --server, root and the node's user fall back to the admin socket.
#[derive(Args, Debug)]
#[command(after_help = "\
Exit status: 0 healthy, 1 problems found, 2 the cluster could not be checked.

Examples:
  wardlock doctor
  sudo wardlock doctor    # on a node's host")]
pub(super) struct DoctorArgs {
    #[command(flatten)]
    server: Server,
}

/// Runs the command.
pub(super) async fn run(args: DoctorArgs) -> Result<ExitCode, Failure> {
    let unknown = |failure: Failure| Failure::new(Code::Usage, failure.message);
    let client = args.server.connect_to_examine().await.map_err(unknown)?;
    let (diagnosis, Observations { delays, .. }) = examine(&client).await.map_err(Failure::error).map_err(unknown)?;
    let json = || {
        let mut json = document(&diagnosis);
        json["delays"] = delays::document(&delays);
        json
    };
    output::print_as(args.server.output, json, || text(&diagnosis) + &delays::text(&delays)).map_err(unknown)?;
    Ok(match diagnosis {
        Diagnosis { findings, .. } if !findings.is_empty() => Code::Error.into(),
        Diagnosis { unseen, .. } if !unseen.is_empty() => Code::Usage.into(),
        _ => ExitCode::SUCCESS,
    })
}

/// Makes the document of `--output json`, for the web console.
pub(super) fn report(client: Client) -> BoxFuture<'static, Result<Value, Error>> {
    Box::pin(async move { Ok(document(&examine(&client).await?.0)) })
}

async fn examine(client: &Client) -> Result<(Diagnosis, Observations), Error> {
    let before = look(client).await?;
    let first = diagnose::diagnose(&before);
    if first.findings.is_empty() && first.notes.iter().all(|note| note.code != "leader-far") {
        return Ok((first, before));
    }
    tokio::time::sleep(AGAIN).await;
    let mut after = look(client).await?;
    delays::keep_shortest(&before.delays, &mut after.delays);
    Ok((diagnose::diagnose(&after), after))
}

async fn look(client: &Client) -> Result<Observations, Error> {
    let (survey, progress, delays, reluctant) =
        tokio::join!(Survey::read(client), client.admin().membership(STATUS), delays::ask(client), reluctant(client));
    let survey = survey?;
    let reported = || survey.looks().filter_map(|(_, look)| look.health()).flat_map(|health| &health.findings);
    let is_serving = survey.is_led() && reported().all(|finding| finding.code != "not-serving");
    let (near_expiry, crowded, awaited) = if is_serving {
        let (near_expiry, crowded, awaited) =
            tokio::join!(client.admin().sessions_near_expiry(CHECKED, TIMEOUT), crowded(client), awaited(client));
        let text = |error: Error| error.to_string();
        (near_expiry.map_err(text), crowded.map_err(text), awaited.map_err(text))
    } else {
        // These calls would only wait for their timeout.
        let why = if survey.is_led() { "a node serves no clients" } else { "not every shard has a reachable leader" };
        (Err(why.to_owned()), Err(why.to_owned()), Err(why.to_owned()))
    };
    let (progress, now) = (progress.ok(), view::wall_now());
    Ok(Observations { survey, progress, near_expiry, crowded, awaited, delays, reluctant, now })
}

/// The nodes that say that they avoid leadership.
async fn reluctant(client: &Client) -> BTreeSet<NodeId> {
    let nodes = Vec::from_iter(client.raw().shard_map().nodes.keys().copied());
    let answers = nodes.into_iter().map(|node| async move {
        let metrics = node_metrics(client, node, STATUS).await.ok()?;
        metrics.lines().any(|line| line == "wardlock_node_avoids_leadership 1").then_some(node)
    });
    join_all(answers).await.into_iter().flatten().collect()
}

async fn crowded(client: &Client) -> Result<Vec<Object>, Error> {
    let hottest = client.admin().hot_locks(Heat::Waiters, CHECKED, TIMEOUT).await?;
    let crowded = hottest.locks.into_iter().filter(|lock| lock.waiters >= MANY);
    let held = crowded.map(|lock| client.object(Key::lock(lock.name), TIMEOUT));
    join_all(held).await.into_iter().filter_map(Result::transpose).collect()
}

async fn awaited(client: &Client) -> Result<Awaited, Error> {
    let (mut locks, mut has_more) = (Vec::<Object>::new(), true);
    while has_more && locks.len() < AWAITED {
        let (after, limit) = (locks.last().map(|lock| lock.key.name.to_string()), limits::PAGE as u32);
        let query =
            Query::List { kind: Kind::Lock, prefix: String::new(), held: Some(false), session: None, after, limit };
        let page = client.raw().list(query, TIMEOUT).await?;
        has_more = page.len() == limits::PAGE;
        locks.extend(page);
    }
    let search = if locks.is_empty() { WaitReport::default() } else { search_waits(client, TIMEOUT).await? };
    Ok(Awaited { locks, has_more, search })
}

fn document(diagnosis: &Diagnosis) -> Value {
    let finding =
        |Finding { code, what, why, act }: &Finding| json!({ "code": code, "what": what, "why": why, "do": act });
    json!({
        "healthy": diagnosis.findings.is_empty() && diagnosis.unseen.is_empty(),
        "findings": diagnosis.findings.iter().map(finding).collect::<Vec<_>>(),
        "notes": diagnosis.notes.iter().map(finding).collect::<Vec<_>>(),
        "fine": diagnosis.fine,
        "unknown": diagnosis.unseen,
    })
}

fn text(diagnosis: &Diagnosis) -> String {
    let mut text = String::new();
    for Finding { what, why, act, .. } in &diagnosis.findings {
        let [what, why, act] = [what, why, act].map(|text| output::printable(text));
        text += &format!("✗ {what}\n  why it matters: {why}\n  what to do: {act}\n\n");
    }
    for unseen in &diagnosis.unseen {
        text += &format!("? {}\n", output::printable(unseen));
    }
    let fine = diagnosis.fine.join("; ");
    text += &match (diagnosis.findings.is_empty() && diagnosis.unseen.is_empty(), fine.is_empty()) {
        (true, _) => format!("healthy: {fine}\n"),
        (false, false) => format!("no problem with: {fine}\n"),
        (false, true) => String::new(),
    };
    for Finding { what, act, .. } in &diagnosis.notes {
        text += &format!("note: {}; {}\n", output::printable(what), output::printable(act));
    }
    wrap::fill(&text, wrap::columns(), 4)
}

const _: () = assert!(CHECKED as usize <= limits::PAGE);
