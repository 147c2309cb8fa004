//! The documents that only the console needs. `ui/types.d.ts` describes them for the pages.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use wardlock_client::{
    Client, Error,
    admin::Caller,
    internal::{WaitReport, busiest_clients, search_waits},
};
use wardlock_placement::{GroupId, NodeState, Observed, Order, changes_for};
use wardlock_protocol::{DeadlockCycle, Obstacle};
use wardlock_wire::{ShardLoad, Vitals, access::Credential, policy::AccessMode};

use super::{Console, ConsoleMode, PREFIX};
use crate::api::{
    Api, CallResult, Code, Op, Reply,
    documents::{common::Rfc3339, deadlocks::steps},
};

const TIMEOUT: Duration = Duration::from_secs(2);
/// How long one shard or node may take to report. One that is down must not hold up the others for long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The `op` label of all views in the metrics.
pub(super) const OP: &str = "console";
/// The number of clients in [`View::Clients`].
const CLIENTS: usize = 10;

/// A document below `/console/`.
#[derive(Clone, Copy, Debug)]
pub(super) enum View {
    /// The caller's identity and rights.
    Caller,
    /// The contents and the commits of each shard whose leader answers.
    Load,
    /// The disk and the certificate of each node that answers.
    Vitals,
    /// The clients that send the most requests.
    Clients,
    /// The report of `wardlock doctor`.
    Findings,
    /// The possible deadlocks, as `wardlock doctor` finds them, and the grants that block waiters in hierarchies.
    Waits,
    /// The reason for each node that cannot be drained now.
    Drains,
}

impl View {
    /// The view at a path of the API, if there is one.
    pub(super) fn at(path: &str) -> Option<View> {
        match path.strip_prefix(PREFIX)? {
            "/console/caller" => Some(View::Caller),
            "/console/load" => Some(View::Load),
            "/console/vitals" => Some(View::Vitals),
            "/console/clients" => Some(View::Clients),
            "/console/findings" => Some(View::Findings),
            "/console/waits" => Some(View::Waits),
            "/console/drains" => Some(View::Drains),
            _ => None,
        }
    }

    /// Reads the document for the caller with this credential, and counts that in the metrics.
    pub(super) async fn answer(self, console: &Console, api: &Api<Client>, credential: Credential) -> Reply {
        let served = api.serve(credential, Op::internal(OP), |caller| self.read(console, caller.backend().clone()));
        served.await.unwrap_or_else(Reply::from)
    }

    async fn read(self, console: &Console, client: Client) -> CallResult {
        let document = match (self, console.doctor) {
            (View::Caller, _) => caller(console.mode, &client).await,
            (View::Load, _) => load(&client).await,
            (View::Vitals, _) => vitals(&client).await,
            (View::Clients, _) => busiest_clients(&client, CLIENTS, REPORT_TIMEOUT).await.map(|it| it.to_json()),
            (View::Waits, _) => search_waits(&client, TIMEOUT).await.map(|report| waits(&report)),
            (View::Drains, _) => drains(&client).await,
            (View::Findings, Some(doctor)) => doctor(client).await,
            (View::Findings, None) => {
                return Err(Code::UnknownPath.because("this gateway makes no findings: run `wardlock doctor`"));
            }
        };
        Reply::ok(&document?)
    }
}

/// The caller's identity, and its rules if it is restricted.
pub(super) async fn rules(client: &Client) -> Result<(Caller, Option<Vec<String>>), Error> {
    let introduction = client.admin().whoami(TIMEOUT).await?;
    let rules = match introduction.mode {
        AccessMode::Off => None,
        _ => client.admin().rights(TIMEOUT).await?,
    };
    Ok((introduction, rules))
}

async fn caller(mode: ConsoleMode, client: &Client) -> Result<Value, Error> {
    let (introduction, rules) = rules(client).await?;
    Ok(json!({
        "version": env!("CARGO_PKG_VERSION"),
        "readOnly": mode == ConsoleMode::ReadOnly,
        "identity": introduction.identity,
        "rules": rules,
    }))
}

async fn load(client: &Client) -> Result<Value, Error> {
    let map = client.raw().shard_map();
    let ids: Vec<GroupId> = map.shards().map(|(id, ..)| id).collect();
    let read = |id| async move { Ok(shard(id, &client.admin().shard_load(id, REPORT_TIMEOUT).await?)) };
    let shards = join_all(ids.into_iter().map(read)).await;
    Ok(json!({ "shardCount": shards.len(), "shards": answered(shards)? }))
}

async fn vitals(client: &Client) -> Result<Value, Error> {
    let map = client.raw().shard_map();
    let nodes = map.nodes.keys().map(|&id| async move {
        let Vitals { disk_free, disk_low, certificate_ends, .. } =
            client.admin().node_status(id, REPORT_TIMEOUT).await?.vitals;
        Ok(json!({ "id": id, "diskFree": disk_free, "diskLow": disk_low, "certificateExpires": certificate_ends }))
    });
    Ok(json!({ "nodes": answered(join_all(nodes).await)? }))
}

fn waits(WaitReport { cycles, obstacles, incomplete }: &WaitReport) -> Value {
    let cycle = |cycle: &DeadlockCycle| json!({ "steps": steps(cycle), "length": cycle.length });
    let obstacle = |Obstacle { awaited, held, session, holder, acquired }: &Obstacle| {
        json!({
            "awaited": awaited,
            "lockName": held,
            "sessionId": session.to_string(),
            "holder": holder,
            "acquiredAt": Rfc3339(*acquired),
        })
    };
    json!({
        "cycles": Vec::from_iter(cycles.iter().map(cycle)),
        "obstacles": Vec::from_iter(obstacles.iter().map(obstacle)),
        "incomplete": incomplete,
    })
}

/// Tries each drain by the placement leader's own rules, without changing anything.
async fn drains(client: &Client) -> Result<Value, Error> {
    let map = client.raw().shard_map();
    let alive =
        map.nodes.keys().map(|&id| async move { client.admin().node_status(id, REPORT_TIMEOUT).await.map(|_| id) });
    let observed = Observed { alive: answered(join_all(alive).await)?.into_iter().collect(), ..Observed::default() };
    let declined = map.nodes.keys().filter_map(|&node| {
        let why = changes_for(&map, &observed, Order::SetState { node, state: NodeState::Draining }).err()?;
        Some(json!({ "id": node, "why": why.to_string() }))
    });
    Ok(json!({ "declined": Vec::from_iter(declined) }))
}

/// The reports that have arrived. Fails only if the caller is refused.
fn answered<T>(reports: Vec<Result<T, Error>>) -> Result<Vec<T>, Error> {
    reports.into_iter().filter(|report| report.as_ref().err().is_none_or(Error::is_access_error)).collect()
}

fn shard(id: GroupId, load: &ShardLoad) -> Value {
    json!({
        "id": id,
        "term": load.term,
        "ledMs": load.led_for,
        "grants": load.grants,
        "waiters": load.waiters,
        "sessions": load.sessions,
        "writes": load.commits.commands,
        "commits": load.commits.entries,
        "commitMs": load.commits.time.as_secs_f64() * 1e3,
    })
}
