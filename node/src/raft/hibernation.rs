//! Applies the rules of [`liveness`](super::liveness) to a running replica.

use std::sync::MutexGuard;

use openraft::{RaftMetrics, ServerState, async_runtime::watch::WatchReceiver};
use tokio::time::Instant;
use wardlock_link::random;
use wardlock_placement::{NodeId, ReplicaId};
use wardlock_wire::{
    IdleGroup,
    raft::{RaftReply, Vote},
};

use super::{
    Raft,
    catch_up::CatchUp,
    liveness::{Acknowledged, Action, Heard, Leading, Progress},
    replica::lock,
    types::{Types, pos_to_wire, vote_to_wire},
};

/// The liveness of a replica in both roles.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    leading: Option<Leading>,
    pub(super) heard: Option<Heard>,
    pub(super) acknowledged: Option<Acknowledged>,
    /// Since when entries wait for the disk, without any having reached it.
    pub(super) writing_since: Option<Instant>,
    stopped_campaigning: bool,
    catch_up: CatchUp,
}

impl Liveness {
    /// The replica's leadership in this term.
    pub(super) fn leading(&mut self, term: u64) -> Option<&mut Leading> {
        self.leading.as_mut().filter(|leading| leading.term == term)
    }
}

/// The part of a replica in the node's heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beat {
    /// It follows. If its leader stays silent, [`Raft::set_election_timer`] is due at this time, before the next
    /// heartbeat.
    Follows(Option<Instant>),
    /// It leads.
    Leads {
        /// The index of its last entry.
        last: u64,
        /// Whether [`Raft::heartbeat`] is due.
        heartbeat: bool,
    },
}

impl Raft {
    pub(super) fn liveness(&self) -> MutexGuard<'_, Liveness> {
        lock(&self.shared.liveness)
    }

    /// Takes part in the node's heartbeat. A hibernating leader calls `announce` for each follower, with its vote and
    /// the index of its last entry. `may_hibernate` says whether the followers read that.
    pub fn beat(
        &self,
        now: Instant,
        may_hibernate: bool,
        mut announce: impl FnMut(NodeId, ReplicaId, Vote, u64),
    ) -> Beat {
        let metrics = self.metrics();
        if metrics.state != ServerState::Leader {
            self.liveness().leading = None;
            let starts = self.set_election_timer(now);
            // The library's own timeout is longer than a heartbeat, so its timer can start that much late.
            let is_exact = self.liveness().heard.is_some_and(|heard| heard.timeout.is_some());
            return Beat::Follows(starts.filter(|at| is_exact && *at < now + self.shared.timing.heartbeat));
        }
        let (members, term) = (metrics.membership_config.membership(), metrics.current_term);
        let needed = members.get_joint_config().iter().map(|voters| voters.len() / 2).max().unwrap_or(0);
        let progress = Progress { last: metrics.last_log_index.unwrap_or(0), acked: acked(&metrics), needed };
        let mut liveness = self.liveness();
        self.switch_timer(&liveness, false);
        liveness.leading.take_if(|leading| leading.term != term);
        let leading = liveness.leading.get_or_insert_with(|| Leading::new(term, progress, now));
        let action = leading.beat(
            progress,
            || may_hibernate && self.is_replicated(&metrics),
            self.shared.timing.election_max,
            now,
        );
        let quorum_heard = progress.acked.max(leading.confirmed());
        liveness.catch_up.confirm(quorum_heard);
        if action == Action::Hibernate {
            for (id, node) in members.nodes().filter(|(id, _)| **id != metrics.id) {
                announce(node.0, ReplicaId(*id), vote_to_wire(&metrics.vote), progress.last);
            }
        }
        Beat::Leads { last: progress.last, heartbeat: action == Action::Heartbeat }
    }

    /// Whether all members are voters of one set, and have the whole log.
    fn is_replicated(&self, metrics: &RaftMetrics<Types>) -> bool {
        let members = metrics.membership_config.membership();
        let mut ends = metrics.replication.iter().flat_map(|all| all.values()).chain([&metrics.last_applied]);
        matches!(&members.get_joint_config()[..], [voters] if voters.len() == members.nodes().count())
            && ends.all(|end| end.map(|log_id| log_id.index) == metrics.last_log_index)
            && self.shared.followers.lost_entries(metrics.current_term).is_empty()
    }

    /// Runs the library's election timer only if the leader is silent. If it stays off, returns when that changes.
    pub fn set_election_timer(&self, now: Instant) -> Option<Instant> {
        let liveness = self.liveness();
        let starts = liveness.heard.map(|heard| heard.timer_starts(&self.shared.timing)).filter(|at| *at > now);
        self.switch_timer(&liveness, starts.is_none());
        starts
    }

    /// From now on this replica does not stand for election.
    pub fn stop_campaigning(&self) {
        let mut liveness = self.liveness();
        liveness.stopped_campaigning = true;
        self.switch_timer(&liveness, false);
    }

    fn switch_timer(&self, liveness: &Liveness, on: bool) {
        let on = on && !liveness.stopped_campaigning;
        let switches = self.library.runtime_config();
        // Each call wakes the library's task.
        if switches.is_elect_enabled() != on {
            switches.elect(on);
        }
    }

    /// On a follower: takes the node heartbeat of the leader. False: this replica needs more than that.
    pub fn follow_idle(&self, idle: &IdleGroup, now: Instant) -> bool {
        let metrics = self.metrics();
        let agrees = metrics.state == ServerState::Follower
            && metrics.current_term == idle.claim.vote.term
            && vote_to_wire(&metrics.vote) == idle.claim.vote
            && metrics.last_applied.is_some_and(|log_id| log_id.index >= idle.last);
        if agrees {
            let timeout = random::within(self.shared.timing.election_min..self.shared.timing.election_max);
            self.hear(Heard { at: now, timeout: Some(timeout) });
            self.liveness().catch_up.confirm(Some(now));
        }
        agrees
    }

    /// Notes a message of the leader.
    pub(super) fn hear(&self, heard: Heard) {
        let before = self.liveness().heard.replace(heard);
        if before.is_none_or(|before| heard.at - before.at >= self.shared.timing.election_max) {
            self.shared.news.send_replace(());
        }
    }

    /// Notes the commit index in a message of the leader.
    pub(super) fn hear_commit(&self, commit: u64, now: Instant) {
        let applied = self.ends().applied;
        self.liveness().catch_up.hear(commit, applied, now);
    }

    /// The latest time whose committed entries this replica has all applied. `None`: there is none since it was opened.
    pub fn caught_up(&self) -> Option<Instant> {
        let applied = self.ends().applied;
        self.liveness().catch_up.as_of(applied)
    }

    /// On the leader: takes a follower's answer to the node heartbeat that left at `sent`.
    pub fn idle_answered(&self, idle: &IdleGroup, agrees: bool, sent: Instant) {
        match self.liveness().leading(idle.claim.vote.term) {
            Some(leading) if agrees => leading.agree(idle.claim.to, sent),
            Some(leading) => leading.wake(Instant::now()),
            None => {}
        }
    }

    /// Whether this replica leads a group that hibernates.
    pub fn hibernates(&self) -> bool {
        self.liveness().leading.as_ref().is_some_and(Leading::hibernates)
    }

    /// When the last node heartbeat was sent that a quorum has agreed to in this term.
    pub(super) fn confirmed(&self, term: u64) -> Option<Instant> {
        self.liveness().leading(term)?.confirmed()
    }

    /// Like [`Raft::wake`], without the round trip to followers that have just agreed to a node heartbeat. That lengthens
    /// the library's lease by up to two heartbeats. No commit and no read relies on the lease.
    pub(super) async fn wake_for_entry(&self) {
        let term = self.term();
        if let Some(leading) = self.liveness().leading(term).filter(|leading| leading.hibernates()) {
            for (follower, at) in leading.agreements() {
                self.shared.followers.of(follower).excuse_heartbeat(term, at + 2 * self.shared.timing.heartbeat);
            }
        }
        self.wake().await;
    }

    /// Ends a hibernation. The library accepts entries only with a lease of its own, so this waits for one heartbeat: a
    /// round trip without an access to a disk.
    pub(super) async fn wake(&self) {
        let (term, known) = {
            let metrics = self.metrics();
            (metrics.current_term, acked(&metrics))
        };
        let confirmed = self.liveness().leading(term).and_then(|leading| {
            leading.wake(Instant::now());
            leading.confirmed()
        });
        let lease = self.shared.timing.election_max;
        let Some(confirmed) = confirmed.filter(|at| Some(*at) > known && at.elapsed() < lease) else { return };
        self.heartbeat().await;
        let mut metrics = self.library.metrics();
        let renewed = async {
            let waits = |now: &RaftMetrics<Types>| now.current_term == term && acked(now) < Some(confirmed);
            while waits(&metrics.borrow_watched()) && metrics.changed().await.is_ok() {}
        };
        // Without a lease the library refuses the entry.
        let _ = tokio::time::timeout(lease, renewed).await;
    }

    /// The refusal of a vote, while the lease of a hibernating group runs.
    pub(super) fn refuse_vote(&self, now: Instant) -> Option<RaftReply> {
        let (metrics, timing) = (self.metrics(), &self.shared.timing);
        let follows = self.liveness().heard.is_some_and(|heard| heard.keeps_lease(timing, now));
        let leads = self.confirmed(metrics.current_term).is_some_and(|at| now - at < timing.election_max);
        let (vote, last) = (vote_to_wire(&metrics.vote), metrics.last_applied.map(pos_to_wire));
        (follows || leads).then_some(RaftReply::Voted { vote, granted: false, last })
    }
}

/// When the last message of the library was sent that a quorum has acknowledged.
pub(super) fn acked(metrics: &RaftMetrics<Types>) -> Option<Instant> {
    metrics.last_quorum_acked.map(|at| at.into_inner().0)
}
