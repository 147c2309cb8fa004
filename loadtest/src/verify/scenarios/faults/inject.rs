//! Injects faults into a cluster one after the other, each after the cluster has recovered from the last.

use std::{io::IsTerminal, time::Duration};

use anyhow::Context;
use tokio::time::{Instant, sleep_until};
use wardlock_client::Client;

use crate::cluster::{Cluster, FaultKind, health};

/// How long the load runs before the first fault.
pub(super) const LEAD_IN: Duration = Duration::from_secs(2);
/// How long a killed node stays down: long enough for the others to elect new leaders.
const DOWN: Duration = Duration::from_secs(3);
/// How long the cluster may take to recover.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A planned fault. Without a node, it strikes the one that leads the most shards at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Planned {
    pub(super) kind: FaultKind,
    pub(super) node: Option<u32>,
}

/// Returns the requested faults in order: kills, pauses, cuts, and rounds in which each node restarts.
pub(super) fn plan(kills: u32, pauses: u32, cuts: u32, rolling: u32, nodes: &[u32]) -> Vec<Planned> {
    let busiest = |kind, count| (0..count).map(move |_| Planned { kind, node: None });
    let rounds =
        (0..rolling).flat_map(|_| nodes.iter().map(|node| Planned { kind: FaultKind::Restart, node: Some(*node) }));
    busiest(FaultKind::Kill, kills)
        .chain(busiest(FaultKind::Pause, pauses))
        .chain(busiest(FaultKind::Unheard, cuts))
        .chain(rounds)
        .collect()
}

/// A fault that was injected and has ended.
#[derive(Clone, Debug)]
pub(super) struct Injected {
    pub(super) kind: FaultKind,
    pub(super) node: u32,
    /// The time since the load began.
    pub(super) at: Duration,
    /// The shards that the node led before the fault.
    pub(super) led: Vec<u32>,
    /// The time from the fault until the cluster had recovered.
    pub(super) well_after: Duration,
}

/// Injects the planned faults.
pub(super) struct Injector<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) client: Client,
    pub(super) pause: Duration,
    pub(super) every: Duration,
    /// The start of the load, and the time from there to the first fault.
    pub(super) began: Instant,
    pub(super) first: Duration,
}

impl Injector<'_> {
    /// Injects all faults, at least `every` apart, each into a healthy cluster, and prints a line for each to stderr.
    ///
    /// # Errors
    /// If a fault cannot be injected or ended, or the cluster does not recover. The faults in `injected` still count.
    pub(super) async fn inject(&mut self, planned: &[Planned], injected: &mut Vec<Injected>) -> anyhow::Result<()> {
        let mut next = self.began + self.first;
        for (n, fault) in planned.iter().enumerate() {
            sleep_until(next).await;
            let view = health::wait_until_healthy(&self.client, TIMEOUT).await?;
            let node = fault.node.or(view.busiest()).context("no node leads a shard")?;
            let led = view.led_by(node);
            // Overwrite the progress bar, if there is one.
            let clear = if std::io::stderr().is_terminal() { "\r\x1b[K" } else { "" };
            eprintln!(
                "{clear}{:>6.1} s  fault {} of {}: {} node {node}, which leads {} shards",
                self.began.elapsed().as_secs_f64(),
                n + 1,
                planned.len(),
                fault.kind.name(),
                led.len()
            );
            let at = Instant::now();
            next = at + self.every;
            let length = match fault.kind {
                FaultKind::Kill => DOWN,
                FaultKind::Restart => Duration::ZERO,
                _ => self.pause,
            };
            self.cluster.inject(&[(fault.kind, node)], length).await?;
            health::wait_until_healthy(&self.client, TIMEOUT).await?;
            let since = |instant: Instant| instant.duration_since(self.began);
            injected.push(Injected { kind: fault.kind, node, at: since(at), led, well_after: at.elapsed() });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rolling_restart_takes_each_node_in_turn() {
        let all = plan(2, 1, 1, 2, &[1, 2, 3]);
        let named: Vec<(FaultKind, Option<u32>)> = all.iter().map(|fault| (fault.kind, fault.node)).collect();
        assert_eq!(
            named[..4],
            [(FaultKind::Kill, None), (FaultKind::Kill, None), (FaultKind::Pause, None), (FaultKind::Unheard, None)]
        );
        let nodes: Vec<Option<u32>> = named[4..].iter().map(|(_, node)| *node).collect();
        assert_eq!(nodes, [Some(1), Some(2), Some(3), Some(1), Some(2), Some(3)]);
        assert!(plan(0, 0, 0, 0, &[1]).is_empty());
    }
}
