//! The leader of a group, as its replicas report it.

use wardlock_placement::NodeId;

use crate::GroupStatus;

/// A group's leader.
#[derive(Clone, Copy, Debug)]
pub struct ObservedLeader<'a> {
    /// The leader's node.
    pub node: NodeId,
    /// The leader's own report, if it could be reached.
    pub status: Option<&'a GroupStatus>,
}

impl<'a> ObservedLeader<'a> {
    /// Finds the leader of a group with `replicas` replicas from the reports of those that could be reached.
    ///
    /// A leader's own report counts. If two replicas report that they lead, the higher term counts, since a deposed
    /// leader may not know it yet. An unreachable leader still leads if a majority of the replicas hears it.
    pub fn of(
        replicas: usize,
        reports: impl Iterator<Item = (NodeId, &'a GroupStatus)> + Clone,
    ) -> Option<ObservedLeader<'a>> {
        let own = reports.clone().filter(|(node, status)| status.leader == Some(*node));
        if let Some((node, status)) = own.max_by_key(|(_, status)| status.term) {
            return Some(ObservedLeader { node, status: Some(status) });
        }
        let silent = reports.clone().filter_map(|(_, status)| status.leader);
        let heard = |node: NodeId| reports.clone().filter(|(_, status)| status.leader == Some(node)).count();
        let node = silent.max_by_key(|node| heard(*node))?;
        // The leader counts as one that hears itself.
        let stands = !reports.clone().any(|(asked, _)| asked == node) && 2 * (heard(node) + 1) > replicas;
        stands.then_some(ObservedLeader { node, status: None })
    }

    /// The number of entries that a replica lacks, as the leader knows it.
    pub fn lag(&self, node: NodeId) -> Option<u64> {
        let status = self.status?;
        if node == self.node {
            return Some(0);
        }
        let (_, upto) = status.matched.iter().find(|(member, _)| *member == node)?;
        Some(status.last_log?.saturating_sub(upto.unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use wardlock_placement::{GroupId, ReplicaId};

    use super::*;

    /// The leader of a group, and whether it reported itself. Each report is a node, the leader that it names, and its
    /// term.
    fn leader(replicas: usize, reports: &[(u32, Option<u32>, u64)]) -> Option<(u32, bool)> {
        let status = |&(node, leader, term): &(u32, Option<u32>, u64)| {
            let status = GroupStatus {
                group: GroupId(1),
                replica: ReplicaId(node.into()),
                term,
                leader: leader.map(NodeId),
                last_log: Some(9),
                applied: Some(9),
                snapshot: None,
                matched: vec![(NodeId(2), Some(7)), (NodeId(3), None)],
            };
            (NodeId(node), status)
        };
        let reports: Vec<_> = reports.iter().map(status).collect();
        let leading = ObservedLeader::of(replicas, reports.iter().map(|(node, status)| (*node, status)))?;
        Some((leading.node.0, leading.status.is_some()))
    }

    #[test]
    fn the_leader_of_the_later_term_counts() {
        assert_eq!(leader(3, &[(1, Some(1), 2), (2, Some(1), 2), (3, Some(1), 2)]), Some((1, true)));
        assert_eq!(leader(3, &[(1, Some(1), 2), (2, Some(2), 3), (3, Some(1), 2)]), Some((2, true)));
        assert_eq!(leader(3, &[(1, None, 2), (2, None, 2), (3, None, 2)]), None);
    }

    #[test]
    fn an_unreachable_leader_counts_while_a_majority_follows_it() {
        assert_eq!(leader(3, &[(1, Some(3), 2), (2, Some(3), 2)]), Some((3, false)));
        assert_eq!(leader(3, &[(1, Some(3), 2)]), Some((3, false)), "two of three, with itself");
        assert_eq!(leader(5, &[(1, Some(3), 2), (2, None, 2)]), None, "two of five");
        assert_eq!(leader(3, &[(1, Some(3), 2), (3, None, 2)]), None, "it knows better");
        assert_eq!(leader(3, &[]), None);
    }
}
