//! `wardlock doctor`: reports problems of a cluster, and what to do about them.
//!
//! It reads only, with the same calls as other commands. If it finds something, it looks again a second later, so
//! that it does not report what passes by itself, such as an election.

mod diagnose;

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use clap::Args;
use futures_util::future::join_all;
use serde_json::{Value, json};
use wardlock_machine::{Key, limits};
use wardlock_placement::NodeId;
use wardlock_router::Client;
use wardlock_wire::Heat;

use self::diagnose::{Diagnosis, Finding, Look, MANY, Observations};
use super::{
    cluster::{Cluster, check_access},
    connect::{Server, TIMEOUT},
    failure::{Code, Failure},
    output, view,
};

/// How long a node may take to report its status before it counts as silent.
const STATUS: Duration = Duration::from_secs(2);
/// The pause before the second look.
const AGAIN: Duration = Duration::from_secs(1);
/// How many sessions and locks are checked.
const CHECKED: u32 = 100;

/// Report problems of the cluster, why they matter and what to do.
///
/// Checks nodes, shards, moves, leaderships, disks, certificates and clocks. It also finds sessions whose TTL is too short
/// for the pauses of their client, and locks that such sessions keep from others.
#[derive(Args, Debug)]
#[command(after_help = "\
Exit status: 0 healthy, 1 problems found, 2 the cluster could not be checked.

Example:
  wardlock doctor")]
pub(super) struct DoctorArgs {
    #[command(flatten)]
    server: Server,
}

/// Runs the command.
pub(super) async fn run(args: DoctorArgs) -> Result<ExitCode, Failure> {
    let unknown = |failure: Failure| Failure::new(Code::Usage, failure.message);
    let client = args.server.connect().await.map_err(unknown)?;
    let mut diagnosis = diagnose::diagnose(&look(&client).await.map_err(unknown)?);
    if !diagnosis.findings.is_empty() {
        tokio::time::sleep(AGAIN).await;
        diagnosis = diagnose::diagnose(&look(&client).await.map_err(unknown)?);
    }
    output::show(args.server.output, || document(&diagnosis), || text(&diagnosis)).map_err(unknown)?;
    Ok(match diagnosis {
        Diagnosis { findings, .. } if !findings.is_empty() => Code::Error.into(),
        Diagnosis { unseen, .. } if !unseen.is_empty() => Code::Usage.into(),
        _ => ExitCode::SUCCESS,
    })
}

/// Makes all calls at the same time. Only nodes that answer are asked for their clients.
async fn look(client: &Client) -> Result<Observations, Failure> {
    let map = client.map();
    let ask = |node: NodeId| async move {
        let before = view::wall_now();
        let status = client.status(node, STATUS).await;
        let after = view::wall_now();
        (node, status.map(|status| Look { status, before, after }))
    };
    let nodes = async { join_all(map.nodes.keys().copied().map(ask)).await.into_iter().collect::<BTreeMap<_, _>>() };
    let tight = client.sessions_near_expiry(CHECKED, TIMEOUT);
    let crowded = async {
        let hottest = client.hottest(Heat::Waiters, CHECKED, TIMEOUT).await?;
        let crowded = hottest.locks.into_iter().filter(|lock| lock.waiters >= MANY);
        let held = crowded.map(|lock| async move { client.object(Key::lock(lock.name), TIMEOUT).await });
        join_all(held).await.into_iter().filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()
    };
    let (nodes, tight, crowded, progress) = tokio::join!(nodes, tight, crowded, client.progress(STATUS));
    check_access(nodes.values().filter_map(|look| look.as_ref().err())).map_err(Failure::error)?;
    let asked = nodes.iter().filter(|(_, look)| look.is_ok()).map(|(node, _)| client.clients(*node, STATUS));
    let clients = join_all(asked).await.into_iter().flatten().reduce(|all, more| [all, more].concat());
    let reported = nodes.iter().filter_map(|(node, look)| Some((*node, look.as_ref().ok()?.status.clone()))).collect();
    Ok(Observations {
        cluster: Cluster::of(map.clone(), reported),
        map,
        nodes: nodes.into_iter().map(|(node, look)| (node, look.map_err(|error| error.to_string()))).collect(),
        clients,
        progress: progress.ok(),
        tight: tight.map_err(|error| error.to_string()),
        crowded: crowded.map_err(|error| error.to_string()),
        now: view::wall_now(),
    })
}

fn document(diagnosis: &Diagnosis) -> Value {
    let finding =
        |Finding { code, what, why, act }: &Finding| json!({ "code": code, "what": what, "why": why, "do": act });
    json!({
        "healthy": diagnosis.findings.is_empty() && diagnosis.unseen.is_empty(),
        "findings": diagnosis.findings.iter().map(finding).collect::<Vec<_>>(),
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
    text
}

const _: () = assert!(CHECKED as usize <= limits::PAGE);
