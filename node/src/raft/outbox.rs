//! Decides when the appends for one follower are sent, and merges those that wait.
//!
//! An append costs both nodes nearly the same whatever it carries. So two kinds wait for later ones:
//!
//! - An append without entries only carries a new commit index. A busy group sends its next entries soon, which saves
//!   half of all appends.
//! - While the node is short of cores, a *spare* follower gets its entries in batches. That is one which the last commit
//!   did not need, unless it is the node's [favorite](super::favorite). If an entry is not committed quickly without
//!   it, it gets all that waits.
//!
//! The library takes the answer to a merged append for everything that it has sent before.
//!
//! # Invariants
//! 1. The appends that are sent have the library's entries, in its order, and its latest commit index.
//! 2. The followers that made the last commit are not spare, so a quorum gets each entry at once.
//! 3. Nothing waits longer than [`LINGER`], and no entry stays uncommitted here for longer than [`HEDGE`].

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures_util::{Stream, StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use wardlock_placement::NodeId;

use super::{
    followers::Follower,
    snapshot::Traffic,
    throttle::{Append, payload_bytes},
};

/// The longest wait for later appends. When a group falls silent, its followers apply the last entries this much later.
const LINGER: Duration = Duration::from_millis(20);
/// The longest wait for a commit without this follower. A group whose commits take longer has no spare follower.
const HEDGE: Duration = Duration::from_millis(4);
/// The size from which entries do not wait, because their bytes cost more than their message.
const BATCH_BYTES: usize = 64 << 10;
/// The share of its time for which a thread must wait for a core. With cores to spare, the quicker follower should win.
const SHORT_OF_CORES: f64 = 0.04;

struct Outbox {
    /// Batches leave at whole multiples of [`LINGER`] after this time.
    origin: Instant,
    waiting: Option<Waiting>,
    commit: Option<u64>,
    /// The last index of each append that is not committed yet, and when it arrived.
    uncommitted: VecDeque<(u64, Instant)>,
    is_spare: bool,
}

struct Waiting {
    append: Append,
    bytes: usize,
    since: Instant,
}

impl Outbox {
    fn new(origin: Instant) -> Outbox {
        Outbox { origin, waiting: None, commit: None, uncommitted: VecDeque::new(), is_spare: false }
    }

    /// Notes the leader's commit index. `may_be_spare` is asked if the group has quickly committed up to that index.
    fn note_commit(&mut self, commit: Option<u64>, now: Instant, may_be_spare: impl FnOnce() -> bool) {
        if commit <= self.commit {
            return;
        }
        self.commit = commit;
        let count = self.uncommitted.partition_point(|(index, _)| Some(*index) <= commit);
        let oldest = self.uncommitted.drain(..count).next();
        self.is_spare = oldest.is_some_and(|(_, arrived)| now < arrived + HEDGE) && may_be_spare();
    }

    /// Adds an append. Returns the one that has waited, if the two cannot be merged.
    fn push(&mut self, append: Append, now: Instant) -> Option<Append> {
        let last = append.entries.last().map(|entry| entry.log_id.index);
        self.uncommitted.extend(last.filter(|_| last > self.commit).map(|last| (last, now)));
        let bytes = append.entries.iter().map(payload_bytes).sum();
        match &mut self.waiting {
            Some(waiting) if waiting.append.entries.is_empty() => (waiting.append, waiting.bytes) = (append, bytes),
            Some(waiting) if waiting.is_continued_by(&append) && bytes < BATCH_BYTES => {
                waiting.append.entries.extend(append.entries);
                waiting.append.leader_commit = append.leader_commit;
                waiting.bytes += bytes;
            }
            other => return other.replace(Waiting { append, bytes, since: now }).map(|earlier| earlier.append),
        }
        None
    }

    /// When the waiting append must be sent.
    fn due(&self) -> Option<Instant> {
        let Waiting { append, bytes, since } = self.waiting.as_ref()?;
        if append.entries.is_empty() {
            return Some(*since + LINGER);
        }
        if !self.is_spare || *bytes >= BATCH_BYTES {
            return Some(*since);
        }
        let hedge = self.uncommitted.front().map(|(_, arrived)| *arrived + HEDGE);
        let period = (*since - self.origin).as_nanos() / LINGER.as_nanos();
        let period_end = self.origin + Duration::from_nanos_u128((period + 1) * LINGER.as_nanos());
        hedge.into_iter().chain([period_end]).min()
    }

    fn take(&mut self) -> Option<Append> {
        self.waiting.take().map(|waiting| waiting.append)
    }
}

impl Waiting {
    fn is_continued_by(&self, next: &Append) -> bool {
        next.vote == self.append.vote && next.prev_log_id == self.append.entries.last().map(|entry| entry.log_id)
    }
}

/// Passes the library's appends for a follower through an outbox.
pub(super) fn batched<S>(
    appends: S,
    follower: Arc<Follower>,
    node: NodeId,
    traffic: Arc<Traffic>,
) -> impl Stream<Item = Append> + Send
where
    S: Stream<Item = Append> + Send + Unpin,
{
    let start = (appends.fuse(), Outbox::new(traffic.favorite.origin), follower, traffic);
    let sent = stream::unfold(start, move |(mut appends, mut outbox, follower, traffic)| async move {
        let append = loop {
            let next = match outbox.due() {
                None => appends.next().await,
                Some(due) if due <= Instant::now() => None,
                Some(due) => timeout_at(due, appends.next()).await.ok().flatten(),
            };
            let Some(append) = next else { break outbox.take()? };
            let (commit, now) = (append.leader_commit.map(|log_id| log_id.index), Instant::now());
            outbox.note_commit(commit, now, || {
                let was_in_quorum = follower.acknowledged(append.vote.leader_id.term) >= commit;
                let is_short = traffic.load.shares(now).waiting >= SHORT_OF_CORES;
                is_short && !traffic.favorite.note(node, was_in_quorum, now) && !was_in_quorum
            });
            if let Some(earlier) = outbox.push(append, now) {
                break earlier;
            }
        };
        Some((append, (appends, outbox, follower, traffic)))
    });
    sent.fuse()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use wardlock_wire::raft::LogPos;

    use super::*;
    use crate::raft_types::{Entry, Proposal, Vote, pos_from_wire};

    fn append(prev: u64, sizes: &[usize], commit: u64) -> Append {
        let id = |index| pos_from_wire(LogPos { term: 1, index });
        let payload = |size: &usize| openraft::EntryPayload::Normal(Proposal(vec![0; *size].into()));
        let entries = (prev + 1..).zip(sizes).map(|(index, size)| Entry { log_id: id(index), payload: payload(size) });
        Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(prev)),
            entries: entries.collect(),
            leader_commit: Some(id(commit)),
        }
    }

    /// How long the second entry waits if the first took this long to commit.
    fn wait_after(commit_time: Duration, may_be_spare: bool, size: usize) -> Duration {
        let began = Instant::now();
        let mut outbox = Outbox::new(began);
        outbox.push(append(0, &[1], 0), began);
        assert_eq!(outbox.due(), Some(began));
        outbox.take();
        let now = began + commit_time;
        outbox.note_commit(Some(1), now, || may_be_spare);
        outbox.push(append(1, &[size], 1), now);
        outbox.due().unwrap() - now
    }

    #[test]
    fn only_small_entries_for_a_spare_follower_of_a_quick_group_wait() {
        assert_eq!(wait_after(HEDGE / 2, true, 1), HEDGE);
        assert_eq!(wait_after(HEDGE / 2, false, 1), Duration::ZERO);
        assert_eq!(wait_after(HEDGE, true, 1), Duration::ZERO);
        assert_eq!(wait_after(HEDGE / 2, true, BATCH_BYTES), Duration::ZERO);
    }

    #[test]
    fn appends_that_do_not_follow_each_other_are_not_merged() {
        let (mut outbox, now) = (Outbox::new(Instant::now()), Instant::now());
        assert!(outbox.push(append(5, &[1], 0), now).is_none());
        assert_eq!(outbox.push(append(2, &[1], 0), now).unwrap().entries[0].log_id.index, 6);
    }

    proptest! {
        /// Each step has the entries of an append, the progress of the commit, its time, and the verdict on the follower.
        #[test]
        fn all_entries_are_sent_in_order_and_in_time(
            steps in vec((vec(0..40_000_usize, 0..3), 0..3_u64, 0..3_000_u64, any::<bool>()), 1..80),
        ) {
            let (mut outbox, mut now) = (Outbox::new(Instant::now()), Instant::now());
            let (mut last, mut commit, mut sent) = (0, 0, Vec::new());
            for (sizes, committed, micros, may_be_spare) in steps {
                let before = now;
                now += Duration::from_micros(micros);
                prop_assert!(outbox.due().is_none_or(|due| due <= before + LINGER));
                if outbox.due().is_some_and(|due| due <= now) {
                    sent.extend(outbox.take());
                }
                commit = last.min(commit + committed);
                outbox.note_commit(Some(commit), now, || may_be_spare);
                sent.extend(outbox.push(append(last, &sizes, commit), now));
                last += sizes.len() as u64;
                prop_assert!(sizes.is_empty() || outbox.due() <= Some(now + HEDGE));
            }
            sent.extend(outbox.take());
            let mut reached = 0;
            for append in &sent {
                prop_assert_eq!(append.prev_log_id.unwrap().index, reached);
                let indexes = append.entries.iter().map(|entry| entry.log_id.index);
                prop_assert!(indexes.eq((reached + 1..).take(append.entries.len())));
                reached += append.entries.len() as u64;
            }
            prop_assert_eq!((reached, sent.last().unwrap().leader_commit.unwrap().index), (last, commit));
        }
    }
}
