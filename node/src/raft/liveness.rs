//! Decides when a replica sends heartbeats, when its election timer runs, and when its group hibernates.
//!
//! A group whose log has not grown for two leader leases *hibernates*: the consensus library sends nothing and runs no
//! timer for it. Instead one message for each pair of nodes names all such groups, at each heartbeat. The library knows
//! nothing of that message, so its leases run out, and this module keeps them in its place.
//!
//! # Invariants
//! 1. A group hibernates only if every replica has the whole log. It wakes for a proposal or a transfer, if a follower
//!    disagrees, or if no quorum has answered for a lease. Reads and keep-alives do not wake it.
//! 2. A follower stands for election after the same silence, whether its group hibernates or not.
//! 3. While the lease of a hibernating group runs, its replicas refuse votes, as the library would.
//! 4. A leader without a quorum is silent for two leases, then sends for two, and so on. A follower that hears it
//!    refuses to vote for another replica, and without that vote there may be no majority.
//!
//! Safety depends on none of this. These rules only delay elections and heartbeats, as a network may. Each commit and
//! each read still has its own quorum.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use wardlock_placement::ReplicaId;
use wardlock_wire::raft::Vote;

use crate::config::Timing;

/// The leases without an entry after which a group hibernates. More than one, so that a leader that has begun a
/// transfer, and sends no heartbeats, has lost its lease by then.
const IDLE_LEASES: u32 = 2;
/// The leases for which a leader without a quorum is silent: one for the followers' lease, one for an election.
const SILENT_LEASES: u32 = 2;
/// A follower whose disk has finished nothing for this long is stuck rather than busy, and does not count as alive.
pub(super) const BUSY_DISK: Duration = Duration::from_secs(5);

/// The library's view of a replica that leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// The index of the last entry.
    pub(super) last: u64,
    /// When the last message was sent that a quorum has acknowledged.
    pub(super) acked: Option<Instant>,
    /// The number of followers that make a quorum with the leader.
    pub(super) needed: usize,
}

/// A leader's action at a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Heartbeat,
    Hibernate,
    Silence,
}

/// The liveness of one leadership.
#[derive(Debug)]
pub(super) struct Leading {
    pub(super) term: u64,
    began: Instant,
    progress: Progress,
    idle_since: Instant,
    hibernates: bool,
    /// When the last node heartbeat was sent that each follower has agreed to.
    agreed: BTreeMap<ReplicaId, Instant>,
}

impl Leading {
    pub(super) fn new(term: u64, progress: Progress, now: Instant) -> Leading {
        Leading { term, began: now, progress, idle_since: now, hibernates: false, agreed: BTreeMap::new() }
    }

    /// The action at this heartbeat. `is_replicated` says whether every replica has the whole log.
    pub(super) fn beat(
        &mut self,
        progress: Progress,
        is_replicated: impl FnOnce() -> bool,
        lease: Duration,
        now: Instant,
    ) -> Action {
        if std::mem::replace(&mut self.progress, progress).last != progress.last {
            self.wake(now);
        }
        let heard = if progress.needed == 0 { Some(now) } else { progress.acked.max(self.confirmed()) };
        if let Some(lost) = (now - heard.unwrap_or(self.began)).checked_sub(lease) {
            self.wake(now);
            let period = lost.as_nanos() / (SILENT_LEASES * lease).as_nanos();
            return if period.is_multiple_of(2) { Action::Silence } else { Action::Heartbeat };
        }
        self.hibernates = self.hibernates || now - self.idle_since >= IDLE_LEASES * lease && is_replicated();
        if self.hibernates { Action::Hibernate } else { Action::Heartbeat }
    }

    pub(super) fn hibernates(&self) -> bool {
        self.hibernates
    }

    pub(super) fn wake(&mut self, now: Instant) {
        (self.hibernates, self.idle_since) = (false, now);
    }

    /// Notes that a follower has agreed to the node heartbeat that left at `sent`.
    pub(super) fn agree(&mut self, follower: ReplicaId, sent: Instant) {
        let at = self.agreed.entry(follower).or_insert(sent);
        *at = sent.max(*at);
    }

    /// When the last node heartbeat was sent that this follower has agreed to.
    pub(super) fn agreed(&self, follower: ReplicaId) -> Option<Instant> {
        self.agreed.get(&follower).copied()
    }

    /// The same for each follower.
    pub(super) fn agreements(&self) -> impl Iterator<Item = (ReplicaId, Instant)> {
        self.agreed.iter().map(|(follower, at)| (*follower, *at))
    }

    /// The same for a quorum.
    pub(super) fn confirmed(&self) -> Option<Instant> {
        let has_quorum =
            |at: &&Instant| self.agreed.values().filter(|other| other >= at).count() >= self.progress.needed;
        self.agreed.values().filter(has_quorum).max().copied()
    }
}

/// The entries that a follower has confirmed to a leader as durable.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledged {
    pub(super) vote: Vote,
    pub(super) last: Option<u64>,
}

impl Acknowledged {
    /// Whether a heartbeat can be answered without the disk. That promises no more than a late copy of an earlier answer.
    pub(super) fn covers(&self, vote: Vote, last: Option<u64>) -> bool {
        self.vote == vote && last <= self.last
    }
}

/// The last message that a follower has from its leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Heard {
    pub(super) at: Instant,
    /// For a node heartbeat: the election timeout, which the library draws itself for its own messages.
    pub(super) timeout: Option<Duration>,
}

impl Heard {
    /// When the library's election timer must run again (invariant 2). That timer waits for a lease and an election
    /// timeout after the last message that it knows, so after a node heartbeat it fires at once.
    pub(super) fn timer_starts(&self, timing: &Timing) -> Instant {
        self.at + timing.election_max + self.timeout.unwrap_or_default()
    }

    /// Whether a lease runs that the library does not know (invariant 3).
    pub(super) fn keeps_lease(&self, timing: &Timing, now: Instant) -> bool {
        self.timeout.is_some() && now - self.at < timing.election_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(300);

    /// A leader of five replicas, and its clock.
    struct Five {
        leading: Leading,
        progress: Progress,
        now: Instant,
    }

    impl Five {
        fn new() -> Five {
            let now = Instant::now();
            let progress = Progress { last: 7, acked: Some(now), needed: 2 };
            Five { leading: Leading::new(1, progress, now), progress, now }
        }

        /// The actions at the next heartbeats, if this many followers answer: `h`eartbeat, hibernate (`z`), silence.
        fn beats(&mut self, count: usize, answering: u64, is_replicated: bool) -> String {
            let beat = |_| {
                self.now += LEASE / 2;
                match self.leading.beat(self.progress, || is_replicated, LEASE, self.now) {
                    Action::Heartbeat => {
                        self.progress.acked = self.progress.acked.max((answering >= 2).then_some(self.now));
                        'h'
                    }
                    Action::Hibernate => {
                        (0..answering).for_each(|follower| self.leading.agree(ReplicaId(follower), self.now));
                        'z'
                    }
                    Action::Silence => '-',
                }
            };
            (0..count).map(beat).collect()
        }
    }

    #[test]
    fn a_group_hibernates_when_it_is_idle_and_replicated() {
        let mut five = Five::new();
        assert_eq!(five.beats(8, 4, true), "hhhzzzzz");
        five.progress.last += 1;
        assert_eq!(five.beats(8, 4, false), "hhhhhhhh");
        assert_eq!(five.beats(8, 2, true), "zzzzzzzz", "a quorum is enough to go on");
    }

    #[test]
    fn a_leader_without_a_quorum_wakes_and_leaves_room_for_an_election() {
        let mut five = Five::new();
        five.beats(8, 4, true);
        assert_eq!(five.beats(13, 1, true), "z----hhhh----");
        assert_eq!(five.beats(6, 2, true), "hhhhzz");
    }
}
