//! Decides whether a cluster has room for a load, and whether a load harms its other clients.

use std::fmt;

use anyhow::ensure;

use super::{Process, Snapshot};
use crate::capacity::state::{MIB, StateSize};

/// The part of a memory budget that a run may plan to fill. From there on, `WardlockMemoryFull` fires.
const ROOM: f64 = 0.8;
/// The part of a limit at which a run stops. The rest is for the other clients, and for the time until it notices.
const FULL: f64 = 0.9;

/// A state in which other clients are refused, or soon will be. The texts name the process.
#[derive(Debug, PartialEq)]
pub(crate) enum Harm {
    Memory(String),
    Connections(String),
    Disk(String),
    Overload(String),
    /// The run's own calls are refused, which needs no metrics.
    Quota,
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = 100.0 * FULL;
        match self {
            Harm::Memory(name) => write!(f, "{name} has used {percent} % of its memory budget"),
            Harm::Connections(name) => write!(f, "{name} has {percent} % of the connections that it takes"),
            Harm::Disk(name) => write!(f, "the disk of {name} is nearly full"),
            Harm::Overload(name) => write!(f, "{name} is overloaded, and refuses writes"),
            Harm::Quota => f.write_str("a quota or a node's memory budget is used up"),
        }
    }
}

impl Harm {
    /// The gravest harm that two successive readings show.
    pub(crate) fn find(before: &Snapshot, now: &Snapshot) -> Option<Harm> {
        let named = |is_harmed: &dyn Fn(&Process) -> Option<bool>| {
            now.processes.iter().find(|process| is_harmed(process) == Some(true)).map(|process| process.name.clone())
        };
        let is_full = |(used, max): (f64, f64)| used >= FULL * max;
        let memory = named(&|it| it.memory().map(is_full)).map(Harm::Memory);
        let connections = named(&|it| it.connections().map(is_full)).map(Harm::Connections);
        let disk = named(&|it| Some(FULL * it.get("disk_free_bytes")? <= it.get("disk_low_bytes")?)).map(Harm::Disk);
        let overload = named(&|it| Some(it.rate(before.same_as(it)?, "requests_shed_total")? > 0.0));
        memory.or(connections).or(disk).or(overload.map(Harm::Overload))
    }
}

impl Snapshot {
    /// Whether a memory budget or a gateway is half full, or would be after five times its growth since `before`.
    pub(crate) fn is_near_a_limit(&self, before: &Snapshot) -> bool {
        let is_near = |now: &Process, limit: fn(&Process) -> Option<(f64, f64)>| {
            let earlier = before.same_as(now).and_then(limit);
            limit(now)
                .is_some_and(|(used, max)| used + 5.0 * (used - earlier.map_or(used, |it| it.0)).max(0.0) > max / 2.0)
        };
        self.processes.iter().any(|now| is_near(now, Process::memory) || is_near(now, Process::connections))
    }

    /// Checks that each node has room for its part of this state.
    pub(crate) fn check_room(&self, size: StateSize, sessions: u32) -> anyhow::Result<()> {
        let shards = self.shape.map_or(1, |shape| shape.shards);
        for (node, (used, budget)) in self.processes.iter().filter_map(|it| Some((it, it.memory()?))) {
            let needed = size.bytes_on_node(sessions, node.replicas.unwrap_or(shards), shards);
            let [used_mib, needed_mib, budget_mib] = [used, needed, budget].map(|bytes| bytes / MIB);
            ensure!(
                used + needed <= ROOM * budget,
                "{} has no room for this run: it uses {used_mib:.1} of its memory budget of {budget_mib:.0} MiB, the run \
                 needs {needed_mib:.1} more, and {} % must stay free. Nothing was written. Lower --values, \
                 --value-size, --names or --sessions, or pass --force",
                node.name,
                (100.0 - 100.0 * ROOM).round()
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn each_limit_harms_shortly_before_it_is_reached() {
        let began = Instant::now();
        let before = Snapshot::of(began, &[("a", "wardlock_requests_shed_total 5")]);
        let harm = |text: &str| Harm::find(&before, &Snapshot::of(began + Duration::from_secs(1), &[("a", text)]));
        let limit = r#"{limit="http_connections"}"#;
        let connections = format!("connections_max{limit} 100\nconnections{limit}");
        for (text, fine, bad, expected) in [
            ("memory_budget_bytes 100\nmemory_used_bytes", 89, 90, Harm::Memory("a".into())),
            (&connections, 89, 90, Harm::Connections("a".into())),
            ("disk_low_bytes 100\ndisk_free_bytes", 120, 105, Harm::Disk("a".into())),
            ("requests_shed_total", 5, 6, Harm::Overload("a".into())),
        ] {
            assert_eq!((harm(&format!("{text} {fine}")), harm(&format!("{text} {bad}"))), (None, Some(expected)));
        }
    }
}
