//! Finds the callers of the last day that rules would refuse, by the summaries of all nodes.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use futures_util::future::join_all;
use serde::Serialize;
use serde_json::json;
use wardlock_client::Client;
use wardlock_node::access::{audit::time_text, rule::Need, rulebook::Rulebook};
use wardlock_wire::{access::Seen, policy::AccessMode};

use super::policy::{book, state};
use crate::common::{
    failure::Failure,
    output::{self, Format, Table},
};

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Similar calls of one identity that no rule allows.
#[derive(Serialize)]
struct Gap {
    identity: String,
    /// The rule that would allow them, or the reason why none can.
    missing: String,
    /// The name of the last one.
    example: String,
    /// The number of those that no rule allowed at their time.
    refused: u64,
    last: String,
}

fn need(seen: &Seen) -> Need<'_> {
    Need { verb: seen.verb, kind: seen.kind, name: &seen.name, extent: seen.extent }
}

/// The gaps of `book`, without those that `before` has too.
async fn gaps(client: &Client, book: &Rulebook, before: Option<&Rulebook>) -> Result<Vec<Gap>, Failure> {
    let map = client.raw().shard_map();
    let pages =
        map.nodes.keys().map(|node| async move { (node, client.admin().recent_requests(*node, TIMEOUT).await) });
    let mut all = Vec::new();
    for (node, page) in join_all(pages).await {
        match page {
            Ok(page) if page.is_cut => {
                output::complain(&format!("wardlock: node {node} has seen more callers than it can list\n"));
                all.extend(page.seen);
            }
            Ok(page) => all.extend(page.seen),
            Err(error) if error.is_access_error() => return Err(Failure::error(error)),
            Err(error) => output::complain(&format!("wardlock: cannot list the callers of node {node}: {error}\n")),
        }
    }
    all.sort_by_key(|seen| seen.last);
    let allows = |book: &Rulebook, seen: &Seen| {
        seen.obstacle.is_none() && book.rights(seen.identity.as_str(), false).find(&need(seen)).is_some()
    };
    let mut gaps: BTreeMap<(String, String), Gap> = BTreeMap::new();
    for seen in all.iter().filter(|seen| !allows(book, seen) && before.is_none_or(|before| allows(before, seen))) {
        let (identity, example) = (seen.identity.to_string(), seen.name.clone());
        let missing = seen.obstacle.clone().unwrap_or_else(|| need(seen).suggestion().to_string());
        let similar = (identity.clone(), missing.clone());
        let refused = seen.refused + gaps.get(&similar).map_or(0, |gap| gap.refused);
        gaps.insert(similar, Gap { identity, missing, example, refused, last: time_text(seen.last) });
    }
    Ok(gaps.into_values().collect())
}

fn table(gaps: &[Gap]) -> String {
    let mut table = Table::new(["IDENTITY", "MISSING", "EXAMPLE", "DENIED", "LAST SEEN"]);
    for Gap { identity, missing, example, refused, last } in gaps {
        table.row([identity.clone(), missing.clone(), example.clone(), refused.to_string(), last.clone()]);
    }
    table.lines()
}

/// Prints on stderr the callers that `book` would refuse and `before` does not. Returns whether there are any.
pub(super) async fn preview(client: &Client, book: &Rulebook, before: Option<&Rulebook>) -> Result<bool, Failure> {
    let gaps = gaps(client, book, before).await?;
    if !gaps.is_empty() {
        output::complain(&format!("These rules deny callers from the last 24 hours:\n{}", table(&gaps)));
    }
    Ok(!gaps.is_empty())
}

/// Runs `wardlock access report`.
pub(super) async fn run(client: &Client, format: Format) -> Result<ExitCode, Failure> {
    let present = state(client).await?;
    if present.policy.mode == AccessMode::Off {
        return Err(Failure::error(
            "access control is off, so no requests are recorded: run `wardlock access observe`",
        ));
    }
    let gaps = gaps(client, &book(&present)?, None).await?;
    let text = || {
        if gaps.is_empty() { "the rules allow all requests that the nodes have seen".to_owned() } else { table(&gaps) }
    };
    output::show(format, || json!({ "refused": gaps }), text)
}
