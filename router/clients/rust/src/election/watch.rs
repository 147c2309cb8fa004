//! A watch of the leader of one election.

use wardlock_protocol::{Key, Name};

use super::{
    TIMEOUT,
    leader_state::{Leader, LeaderChange},
    leader_tracker::LeaderTracker,
};
use crate::{Client, Error, Watch};

impl Client {
    /// Watches the leader of the election `name`, from now on.
    pub fn observe_leader(&self, name: &str) -> Result<LeaderWatch, Error> {
        let key = Name::new(name).map(Key::election).map_err(|error| Error::invalid_name("election name", error))?;
        Ok(LeaderWatch { client: self.clone(), tracker: LeaderTracker::new(key) })
    }
}

/// A watch of one election's leader. It delivers every leader and every proclamation once, in order, and `None` for
/// each time without a leader, as long as the shard keeps the events. After a gap it delivers the current leader.
#[derive(Debug)]
pub struct LeaderWatch {
    client: Client,
    tracker: LeaderTracker<Watch>,
}

impl LeaderWatch {
    /// Returns the current leader at the first call, then each new leader and each new value, or `None` when there is
    /// no leader. After an error it can be called again and misses no change. Dropping the future is harmless.
    pub async fn next(&mut self) -> Result<Option<Leader>, Error> {
        loop {
            return Ok(match self.tracker.next(&self.client, TIMEOUT).await?.news {
                LeaderChange::Seen(object, revision, _) => {
                    object.and_then(|object| Some(Leader::from_grant(object.holders.first()?, revision)))
                }
                LeaderChange::Leader(leader) => Some(leader),
                LeaderChange::Nobody(_) => None,
                LeaderChange::Candidate(_) => continue,
            });
        }
    }
}
