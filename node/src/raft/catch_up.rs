//! Tracks when a replica last had everything that its group had committed, for readiness.
//!
//! Each append and heartbeat carries the leader's commit index, so this needs no message of its own. Under load a
//! follower never has the newest index. So it keeps one as its target, and takes the next when it has applied that.

use tokio::time::Instant;

/// The progress of one replica towards its leader.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    as_of: Option<Instant>,
    /// A commit index that is not applied yet, and when it was heard.
    target: Option<(u64, Instant)>,
}

impl CatchUp {
    /// Notes a commit index of the leader. The replica has applied the log up to `applied`.
    pub(super) fn hear(&mut self, commit: u64, applied: Option<u64>, now: Instant) {
        self.as_of(applied);
        self.target.get_or_insert((commit, now));
    }

    /// Notes that the replica had all committed entries at this time.
    pub(super) fn confirm(&mut self, at: Option<Instant>) {
        self.as_of = self.as_of.max(at);
    }

    /// The latest time whose committed entries are all applied. `None`: there is none since the replica was opened.
    pub(super) fn as_of(&mut self, applied: Option<u64>) -> Option<Instant> {
        let reached = self.target.take_if(|(commit, _)| Some(*commit) <= applied);
        self.confirm(reached.map(|(_, heard)| heard));
        self.as_of
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_follower_under_load_is_as_new_as_the_last_target_that_it_reached() {
        let (mut catch_up, start) = (CatchUp::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        catch_up.hear(100, None, at(1));
        catch_up.hear(200, Some(99), at(2));
        assert_eq!(catch_up.as_of(Some(99)), None);
        catch_up.hear(300, Some(250), at(3));
        assert_eq!(catch_up.as_of(Some(299)), Some(at(1)));
        assert_eq!(catch_up.as_of(Some(300)), Some(at(3)));
    }
}
