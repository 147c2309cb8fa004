//! Injects faults into a cluster and ends them.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, bail};
use tokio::time::sleep;
use wardlock_client::Client;
use wardlock_placement::{NodeState, ShardMap};

use super::{
    Cluster, clocks,
    disks::Disks,
    fault::FaultKind,
    health,
    members::{removal, set_state},
    net::{End, LinkConditions},
};
use crate::bench::workload::FastRng;

/// How long the cluster may take to be healthy before a failover.
const HEALTHY: Duration = Duration::from_secs(60);
/// The number of replicas of each shard.
const REPLICAS: usize = 3;

impl Cluster {
    /// Injects a fault into the node that leads the most shards, and ends it after `length`. Returns the node, and how
    /// many shards it led.
    pub(crate) async fn fail_over(
        &mut self,
        client: &Client,
        kind: FaultKind,
        length: Duration,
    ) -> anyhow::Result<(u32, usize)> {
        let view = health::wait_until_healthy(client, HEALTHY).await?;
        let node = view.busiest().context("no node leads a shard")?;
        self.inject(&[(kind, node)], length).await?;
        Ok((node, view.led_by(node).len()))
    }

    /// Injects faults into nodes at the same time, and ends them after `length`. A change of the members, of which
    /// there is at most one, begins first and ends last. So the other fault strikes while replicas move.
    pub(crate) async fn inject(&mut self, faults: &[(FaultKind, u32)], length: Duration) -> anyhow::Result<()> {
        let (changes, faults): (Vec<_>, Vec<_>) = faults.iter().partition(|(kind, _)| kind.changes_members());
        let Some(&(kind, node)) = changes.first() else { return self.disturb(&faults, length).await };
        let about = || format!("{} of node {node}", kind.name());
        let before = self.map()?;
        self.begin_change(kind, node).await.with_context(about)?;
        self.disturb(&faults, length).await?;
        self.end_change(kind, node, &before).await.with_context(about)
    }

    async fn begin_change(&mut self, kind: FaultKind, node: u32) -> anyhow::Result<()> {
        let needs_spare = matches!(kind, FaultKind::Remove | FaultKind::Drain | FaultKind::Move | FaultKind::Replace);
        if needs_spare && self.nodes.len() <= REPLICAS {
            self.join().await?;
            self.settle().await?;
        }
        match kind {
            FaultKind::Join if self.spare().is_some() => self.join().await.map(drop),
            FaultKind::Join | FaultKind::Remove => self.suggest(removal(node, None)).await,
            FaultKind::Drain => self.suggest(set_state(node, NodeState::Draining)).await,
            FaultKind::Move => match self.some_move(node)? {
                Some(order) => self.insist(order).await,
                None => bail!("it has no replica to move"),
            },
            FaultKind::Wipe => {
                self.kill(node).await?;
                self.start_empty(node)
            }
            _ => {
                self.kill(node).await?;
                self.suggest(removal(node, None)).await
            }
        }
    }

    async fn end_change(&mut self, kind: FaultKind, node: u32, before: &ShardMap) -> anyhow::Result<()> {
        match kind {
            FaultKind::Join if self.nodes.len() > before.nodes.len() => {}
            FaultKind::Join | FaultKind::Replace => {
                self.remove(node, None).await?;
                self.join().await?;
            }
            FaultKind::Remove => self.remove(node, None).await?,
            FaultKind::Drain => {
                self.insist(set_state(node, NodeState::Draining)).await?;
                self.settle().await?;
                self.insist(set_state(node, NodeState::Active)).await?;
            }
            FaultKind::Wipe => self.notices_new_disk(node, before).await?,
            _ => {}
        }
        self.settle().await
    }

    async fn disturb(&mut self, faults: &[(FaultKind, u32)], length: Duration) -> anyhow::Result<()> {
        let (mistakes, faults): (Vec<_>, Vec<_>) = faults.iter().copied().partition(|(kind, _)| kind.is_mistake());
        let mut made = Vec::new();
        for (kind, node) in mistakes {
            let mistake = self.make_mistake(kind, node).await;
            made.push((kind, node, mistake.with_context(|| format!("{} of node {node}", kind.name()))?));
        }
        for (kind, node) in &faults {
            self.begin_fault(*kind, *node).await.with_context(|| format!("{} of node {node}", kind.name()))?;
        }
        match faults.iter().find(|(kind, _)| *kind == FaultKind::SlowDisk) {
            Some((_, node)) => {
                let disks = self.disks.as_ref().context("the nodes have no disks of their own")?;
                disks.slow(*node, length, &mut self.rng).await?;
            }
            None => sleep(length).await,
        }
        for (kind, node, mistake) in made {
            self.correct(node, mistake).await.with_context(|| format!("the end of {} of node {node}", kind.name()))?;
        }
        for (kind, node) in &faults {
            self.end_fault(*kind, *node).with_context(|| format!("the end of {} of node {node}", kind.name()))?;
        }
        Ok(())
    }

    async fn begin_fault(&mut self, kind: FaultKind, node: u32) -> anyhow::Result<()> {
        match kind {
            FaultKind::Kill | FaultKind::Clock => self.kill(node).await?,
            FaultKind::Pause => self.pause(node)?,
            FaultKind::Restart => self.drain(node).await?,
            // With the last node the cluster would switch to the new forms, and the old program could not return.
            FaultKind::Upgrade if self.outdated() == [node] => {
                self.drain(node).await?;
                self.restart(node)?;
            }
            FaultKind::Upgrade => self.swap_program(node).await?,
            FaultKind::KillAll | FaultKind::PowerCut => {
                for node in self.node_ids() {
                    self.kill(node).await?;
                }
                if kind == FaultKind::PowerCut {
                    self.node_ids().into_iter().try_for_each(|node| self.disks()?.cut_power(node))?;
                }
            }
            FaultKind::SlowDisk => {}
            FaultKind::FullDisk => self.disks()?.fill(node)?,
            _ => {
                for ((from, to), conditions) in self.link_conditions(kind, node) {
                    self.net()?.set(from, to, conditions);
                }
            }
        }
        Ok(())
    }

    fn end_fault(&mut self, kind: FaultKind, node: u32) -> anyhow::Result<()> {
        match kind {
            FaultKind::Kill | FaultKind::Restart => self.restart(node)?,
            FaultKind::Pause => self.resume(node)?,
            FaultKind::KillAll | FaultKind::PowerCut => {
                self.node_ids().into_iter().try_for_each(|node| self.restart(node))?;
            }
            FaultKind::Clock => {
                let ahead = clocks::some(&mut self.rng);
                self.node(node)?.set_clock(ahead);
                self.restart(node)?;
            }
            FaultKind::SlowDisk | FaultKind::Upgrade => {}
            FaultKind::FullDisk => self.disks()?.empty(node)?,
            _ => {
                // Two network faults that began together also end together.
                for other in self.node_ids().into_iter().map(End::Node).chain([End::Client]) {
                    self.net()?.clear(End::Node(node), other);
                    self.net()?.clear(other, End::Node(node));
                }
            }
        }
        Ok(())
    }

    /// The ids of all nodes.
    pub(crate) fn node_ids(&self) -> Vec<u32> {
        self.nodes.keys().copied().collect()
    }

    fn disks(&self) -> anyhow::Result<&Disks> {
        self.disks.as_ref().context("the nodes have no disks of their own")
    }

    /// The directions that a network fault changes, with their new conditions.
    fn link_conditions(&mut self, kind: FaultKind, node: u32) -> BTreeMap<(End, End), LinkConditions> {
        let this = End::Node(node);
        let others: Vec<End> = self.node_ids().into_iter().filter(|other| *other != node).map(End::Node).collect();
        let out = |conditions: LinkConditions| {
            others.iter().map(|other| ((this, *other), conditions)).collect::<BTreeMap<_, _>>()
        };
        let back = |conditions: LinkConditions| {
            others.iter().map(|other| ((*other, this), conditions)).collect::<BTreeMap<_, _>>()
        };
        let both = |conditions| out(conditions).into_iter().chain(back(conditions)).collect();
        let ms = |rng: &mut FastRng, least: u64, spread: u64| Duration::from_millis(least + rng.below(spread));
        let rng = &mut self.rng;
        let cut = LinkConditions { cut: true, ..LinkConditions::default() };
        match kind {
            FaultKind::Cut => both(cut),
            FaultKind::Unheard => out(cut),
            FaultKind::OneWay if rng.percent(50.0) => out(cut),
            FaultKind::OneWay => back(cut),
            FaultKind::Mute => [((this, End::Client), cut)].into(),
            FaultKind::Delay => {
                both(LinkConditions { delay: ms(rng, 10, 150), jitter: ms(rng, 0, 20), ..LinkConditions::default() })
            }
            FaultKind::Loss => {
                both(LinkConditions { loss: 2.0 + 25.0 * rng.unit(), twice: 5.0, ..LinkConditions::default() })
            }
            FaultKind::Reorder => both(LinkConditions { jitter: ms(rng, 3, 40), ..LinkConditions::default() }),
            _ => BTreeMap::new(),
        }
    }
}
