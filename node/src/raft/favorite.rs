//! Lets the groups that a node leads agree on the follower that gets their entries at once.
//!
//! Each group would otherwise keep whichever follower has won its first race. With the same one, their appends share
//! datagrams, wake-ups and fsyncs. The favorite is only never [spare](super::outbox), so a poor choice delays no commit.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use wardlock_placement::NodeId;

/// A favorite that has been part of no quorum for this long is replaced.
const TENURE: Duration = Duration::from_millis(100);

/// The favorite of one node.
#[derive(Debug)]
pub(super) struct Favorite {
    /// The node, and when it was last part of a quorum.
    chosen: Mutex<Option<(NodeId, Instant)>>,
    /// All groups count their batches from here, so that those leave together, too.
    pub(super) origin: Instant,
}

impl Favorite {
    pub(super) fn new(origin: Instant) -> Favorite {
        Favorite { chosen: Mutex::default(), origin }
    }

    /// Notes whether a follower on this node was part of the quorum of a commit. Returns whether it is the favorite.
    pub(super) fn note(&self, node: NodeId, was_in_quorum: bool, now: Instant) -> bool {
        let mut chosen = self.chosen.lock();
        chosen.take_if(|(_, at)| now >= *at + TENURE);
        if was_in_quorum && chosen.is_none_or(|(favorite, _)| favorite == node) {
            *chosen = Some((node, now));
        }
        chosen.is_some_and(|(favorite, _)| favorite == node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_favorite_survives_a_lost_race_but_not_a_series_of_them() {
        let began = Instant::now();
        let favorite = Favorite::new(began);
        let race = |winner, after| [2, 3].map(|node| favorite.note(NodeId(node), node == winner, began + after));
        assert_eq!(race(2, Duration::ZERO), [true, false]);
        assert_eq!(race(3, TENURE / 2), [true, false]);
        assert_eq!(race(3, TENURE), [false, true]);
    }
}
