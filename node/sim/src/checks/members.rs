//! The members agree: in the end the shard map, the memberships in the groups' logs and the data on the disks name the
//! same replicas, and the nodes' numbers of them differ by at most one.

use std::collections::{BTreeMap, BTreeSet};

use wardlock_placement::{GroupId, Membership, PLACEMENT};

use super::{At, Check, FinalState, Verdict};
use crate::event::Event;

/// This check needs no state.
#[derive(Default)]
pub(super) struct Members;

impl Check for Members {
    fn name(&self) -> &'static str {
        "members agree"
    }

    fn event(&mut self, _: At, _: &Event) -> Verdict {
        Ok(())
    }

    fn end(&mut self, end: &FinalState) -> Verdict {
        let mut expected = BTreeMap::new();
        for (&id, group) in &end.map.groups {
            let nodes: BTreeMap<_, _> = group.replicas.iter().map(|replica| (replica.id, replica.node)).collect();
            let members = Membership { at: end.map.position(id), voters: vec![nodes.keys().copied().collect()], nodes };
            expected
                .extend(group.replicas.iter().map(|replica| ((replica.node, id), (replica.id, Some(members.clone())))));
        }
        if expected != end.members {
            return Err(format!("the map has {expected:?}, the nodes have {:?}", end.members));
        }
        let mut loads = BTreeSet::new();
        for (node, stored) in &end.stored {
            let own: BTreeSet<GroupId> = end.map.replicas_on(*node).map(|(group, _)| group).collect();
            if own != *stored {
                return Err(format!("node {node} has replicas of {own:?} and data of {stored:?}"));
            }
            loads.insert(own.iter().filter(|group| **group != PLACEMENT).count());
        }
        match loads.first().zip(loads.last()) {
            Some((least, most)) if most - least > 1 => Err(format!("nodes have {least} to {most} replicas")),
            _ => Ok(()),
        }
    }
}
