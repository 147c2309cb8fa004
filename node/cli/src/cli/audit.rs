//! `wardlock audit`: prints the records of access control, from all nodes.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use clap::Args;
use futures_util::future::join_all;
use serde_json::Value;
use wardlock_client::Client;
use wardlock_placement::NodeId;

use super::connect::Server;
use crate::common::{
    failure::Failure,
    output::{self, Format, printable},
};

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node waits for its next record.
const WAIT: Duration = Duration::from_millis(500);

/// Print the audit log: broken locks, changes and denied requests.
///
/// Each node serves the last 10,000 records since it started. Older ones are in `audit.jsonl` in its data directory.
/// With `-o json`, each record is one line.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  wardlock audit --follow -o json")]
pub(super) struct AuditArgs {
    /// Keep running and print new records as they arrive.
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    server: Server,
}

/// The position in one node's records.
#[derive(Clone, Copy, Default)]
struct Position {
    next: u64,
    is_silent: bool,
}

/// Runs the command.
pub(super) async fn run(args: AuditArgs) -> Result<ExitCode, Failure> {
    let client = args.server.connect().await?;
    if !client.raw().shard_map().roster.has_policy {
        output::warn("access control has never been set up, so nothing is recorded: see `wardlock access --help`");
    }
    let (mut positions, mut wait) = (BTreeMap::new(), Duration::ZERO);
    loop {
        let mut lines = read(&client, &mut positions, wait).await?;
        // Each line begins with its time.
        lines.sort_by(|a, b| a.get(..34).cmp(&b.get(..34)));
        lines.iter().try_for_each(|line| print(args.server.output, line))?;
        match (lines.is_empty(), args.follow) {
            (false, _) => {}
            (true, true) => wait = WAIT,
            (true, false) if positions.values().any(|position| position.is_silent) => {
                return Err(Failure::error("the audit log is incomplete: some nodes are unreachable"));
            }
            (true, false) => return Ok(ExitCode::SUCCESS),
        }
    }
}

async fn read(
    client: &Client,
    positions: &mut BTreeMap<NodeId, Position>,
    wait: Duration,
) -> Result<Vec<String>, Failure> {
    let map = client.raw().shard_map();
    let pages = map.nodes.keys().map(|node| {
        let from = positions.get(node).map_or(0, |position| position.next);
        async move { (*node, client.admin().audit_log(*node, from, wait, TIMEOUT).await) }
    });
    let mut lines = Vec::new();
    for (node, page) in join_all(pages).await {
        let position = positions.entry(node).or_default();
        match page {
            Ok(page) => {
                if page.missed > 0 {
                    output::complain(&format!(
                        "wardlock: {} records of node {node} are only in its audit.jsonl\n",
                        page.missed
                    ));
                }
                *position = Position { next: page.next, is_silent: false };
                lines.extend(page.lines);
            }
            Err(error @ wardlock_client::Error::NotAllowed(_)) => return Err(Failure::error(error)),
            Err(error) if error.is_access_error() => return Err(Failure::error(error)),
            Err(error) if !position.is_silent => {
                position.is_silent = true;
                output::complain(&format!("wardlock: node {node}: {error}\n"));
            }
            Err(_) => {}
        }
    }
    Ok(lines)
}

fn print(format: Format, line: &str) -> Result<(), Failure> {
    let text = || {
        let record: Value = serde_json::from_str(line).unwrap_or_default();
        let field = |before: &str, name: &str| match &record[name] {
            Value::String(text) if !text.is_empty() => format!("{before}{text}"),
            Value::Number(number) if name != "count" || number.as_u64() > Some(1) => format!("{before}{number}"),
            _ => String::new(),
        };
        let fields = [
            ("", "time"),
            ("  node ", "node"),
            ("  ", "result"),
            ("  ", "identity"),
            (" through ", "router"),
            (" from ", "address"),
            ("  ", "verb"),
            (" ", "kind"),
            (" ", "name"),
            ("  by ", "rule"),
            ("  ", "detail"),
            ("  × ", "count"),
        ];
        printable(&fields.map(|(before, name)| field(before, name)).concat())
    };
    output::show_line(format, || line, text)
}
