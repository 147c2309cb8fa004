//! Finds out from the nodes' status who leads each shard, and whether the cluster is healthy.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::bail;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use wardlock_client::Client;

/// How long a node may take to return its status.
const STATUS: Duration = Duration::from_secs(1);
/// The pause between two checks of a cluster that is not healthy.
pub(super) const CHECK: Duration = Duration::from_millis(100);
/// The number of log entries that a replica may be behind its leader, because they are still on their way.
const BEHIND: u64 = 2_000;
/// The id of the placement group, which is not a shard.
const PLACEMENT: u32 = 0;

/// A replica, as its node reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Replica {
    node: u32,
    group: u32,
    term: u64,
    /// On the leader: for each other member the number of missing entries, if it is known.
    leads: Option<Vec<(u32, Option<u64>)>>,
}

/// The status of all nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// Every node of the shard map, and whether it answered.
    nodes: BTreeMap<u32, bool>,
    groups: BTreeSet<u32>,
    replicas: Vec<Replica>,
}

impl View {
    /// Requests the status of all nodes at once.
    pub(crate) async fn ask(client: &Client) -> View {
        let map = client.raw().shard_map();
        let ask = |node| async move { (node, client.admin().node_status(node, STATUS).await.ok()) };
        let mut view = View { groups: map.groups.keys().map(|group| group.0).collect(), ..View::default() };
        for (node, status) in join_all(map.nodes.keys().copied().map(ask)).await {
            view.nodes.insert(node.0, status.is_some());
            for group in status.into_iter().flat_map(|status| status.groups) {
                let end = group.last_log.unwrap_or(0);
                let others = group.matched.iter().filter(|(member, _)| *member != node);
                let behind = others.map(|(member, upto)| (member.0, upto.map(|upto| end.saturating_sub(upto))));
                let leads = (group.leader == Some(node)).then(|| behind.collect());
                view.replicas.push(Replica { node: node.0, group: group.group.0, term: group.term, leads });
            }
        }
        view
    }

    /// Returns the replica that leads a group. If two report that they lead, the higher term is right: the old leader
    /// may not know it yet.
    fn leading(&self, group: u32) -> Option<&Replica> {
        let leading = self.replicas.iter().filter(|replica| replica.group == group && replica.leads.is_some());
        leading.max_by_key(|replica| replica.term)
    }

    /// The shards that have had the same leader, without a break, since an earlier view.
    pub(crate) fn stable_since(&self, earlier: &View) -> BTreeSet<u32> {
        let term = |view: &View, shard: u32| view.leading(shard).map(|replica| replica.term);
        let shards = self.groups.iter().copied().filter(|group| *group != PLACEMENT);
        shards.filter(|shard| term(self, *shard).is_some_and(|now| term(earlier, *shard) == Some(now))).collect()
    }

    /// The sum of the terms of the shards' leaders. Each election and each leadership transfer adds one. `None` if a
    /// shard has no leader.
    pub(crate) fn terms(&self) -> Option<u64> {
        let shards = self.groups.iter().filter(|group| **group != PLACEMENT);
        shards.map(|shard| self.leading(*shard).map(|replica| replica.term)).sum()
    }

    pub(crate) fn led_by(&self, node: u32) -> Vec<u32> {
        let shards = self.groups.iter().copied().filter(|group| *group != PLACEMENT);
        shards.filter(|shard| self.leading(*shard).is_some_and(|replica| replica.node == node)).collect()
    }

    /// Returns the node that leads the most shards, or the first of several. `None` if no shard has a leader.
    pub(crate) fn busiest(&self) -> Option<u32> {
        let led = self.nodes.keys().map(|node| (*node, self.led_by(*node).len())).filter(|(_, led)| *led > 0);
        led.min_by_key(|(node, led)| (std::cmp::Reverse(*led), *node)).map(|(node, _)| node)
    }

    /// Returns the first problem: a node that does not answer, a group without a leader, or a replica that is behind.
    pub(crate) fn problem(&self) -> Option<String> {
        if self.nodes.is_empty() {
            return Some("no node is known".to_owned());
        }
        if let Some((silent, _)) = self.nodes.iter().find(|(_, answers)| !**answers) {
            return Some(format!("node {silent} does not answer"));
        }
        for group in &self.groups {
            let Some(leader) = self.leading(*group) else { return Some(format!("shard {group} has no leader")) };
            for (member, behind) in leader.leads.iter().flatten() {
                match behind {
                    Some(entries) if *entries <= BEHIND => {}
                    Some(entries) => {
                        return Some(format!("node {member} is {entries} entries behind in shard {group}"));
                    }
                    None => return Some(format!("node {member} has no entry of shard {group} yet")),
                }
            }
        }
        None
    }
}

/// Waits until the cluster is healthy, and returns its status.
///
/// # Errors
/// If the cluster is not healthy within `timeout`, with the remaining problem.
pub(crate) async fn wait_until_healthy(client: &Client, timeout: Duration) -> anyhow::Result<View> {
    let until = Instant::now() + timeout;
    loop {
        let view = View::ask(client).await;
        match view.problem() {
            None => return Ok(view),
            Some(problem) if Instant::now() >= until => {
                bail!("the cluster is not healthy after {} s: {problem}", timeout.as_secs())
            }
            Some(_) => sleep(CHECK).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader of `group` on `node`, with the other members this many entries behind.
    fn leader(node: u32, group: u32, term: u64, behind: [Option<u64>; 2]) -> Replica {
        let others = (1..=3).filter(|other| *other != node).zip(behind).collect();
        Replica { node, group, term, leads: Some(others) }
    }

    fn view(replicas: Vec<Replica>) -> View {
        View { nodes: (1..=3).map(|node| (node, true)).collect(), groups: (0..=3).collect(), replicas }
    }

    #[test]
    fn a_shard_with_a_new_term_or_without_a_leader_is_not_stable() {
        let led = |group, term| leader(1, group, term, [Some(0); 2]);
        let earlier = view(vec![led(0, 1), led(1, 1), led(2, 1)]);
        assert_eq!(view(vec![led(0, 1), led(1, 1), led(2, 3)]).stable_since(&earlier), BTreeSet::from([1]));
        assert_eq!(view(vec![led(0, 7), led(1, 1), led(2, 3), led(3, 1)]).terms(), Some(5));
        assert_eq!(earlier.terms(), None);
    }

    const CAUGHT_UP: [Option<u64>; 2] = [Some(0), Some(3)];

    #[test]
    fn the_busiest_node_leads_the_most_shards_without_the_placement_group() {
        // Node 1 leads two groups, one of which is not a shard.
        let of = |leaders: [u32; 4]| {
            view(
                (0..)
                    .zip(leaders)
                    .filter(|(_, node)| *node > 0)
                    .map(|(group, node)| leader(node, group, 1, CAUGHT_UP))
                    .collect(),
            )
        };
        assert_eq!(of([1, 1, 3, 3]).busiest(), Some(3));
        assert_eq!(of([1, 1, 3, 3]).led_by(3), [2, 3]);
        assert_eq!(of([3, 2, 1, 3]).busiest(), Some(1), "the first of several");
        assert_eq!(of([1, 0, 0, 0]).busiest(), None);
    }

    #[test]
    fn the_leader_with_the_higher_term_counts() {
        let view = view(vec![leader(1, 1, 7, CAUGHT_UP), leader(2, 1, 8, CAUGHT_UP)]);
        assert_eq!((view.led_by(1), view.led_by(2)), (vec![], vec![1]));
    }

    #[test]
    fn the_problem_is_named() {
        let led = || (0..=3).map(|group| leader(1, group, 1, CAUGHT_UP)).collect::<Vec<_>>();
        assert_eq!(view(led()).problem(), None);
        assert!(View::default().problem().is_some());

        let mut silent = view(led());
        silent.nodes.insert(2, false);
        assert_eq!(silent.problem().as_deref(), Some("node 2 does not answer"));
        assert_eq!(view(led()[..3].to_vec()).problem().as_deref(), Some("shard 3 has no leader"));

        let mut behind = led();
        behind[2] = leader(1, 2, 1, [Some(0), Some(BEHIND + 1)]);
        assert_eq!(view(behind).problem().as_deref(), Some("node 3 is 2001 entries behind in shard 2"));
        let mut absent = led();
        absent[2] = leader(1, 2, 1, [None, Some(0)]);
        assert_eq!(view(absent).problem().as_deref(), Some("node 2 has no entry of shard 2 yet"));
    }
}
