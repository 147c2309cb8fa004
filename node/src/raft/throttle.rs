//! Sends a learner the log that it lacks as [background work](crate::pacer::load).
//!
//! No commit waits for a learner. At full speed its backlog would queue ahead of other groups' appends, and applying it
//! would take the CPU from the shards that its node leads. The leader sets the pace, so that a learner which has the
//! log has also had the time to apply it.
//!
//! # Invariants
//! 1. The pieces of an append have its entries, in order, and each follows the one before it.
//! 2. A voter is never throttled.
//! 3. A learner is throttled for at most [`MAX_DURATION`], so it catches up even if the log grows faster than that.

use std::{sync::Arc, time::Duration};

use futures_util::{Stream, StreamExt, stream};
use openraft::{EntryPayload, raft::AppendEntriesRequest};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::followers::Follower;
use crate::{
    pacer::load::Load,
    raft_types::{Entry, Types},
};

/// A piece ends with the entry that reaches this size. Applying it takes about a millisecond.
const PIECE_BYTES: usize = 16 << 10;
/// A backlog that would take longer is spread over this time.
const MAX_DURATION: Duration = Duration::from_secs(5);

pub(super) type Append = AppendEntriesRequest<Types>;

/// The throttle of one follower.
#[derive(Debug, Default)]
pub(super) struct Throttle(Mutex<Option<Learner>>);

#[derive(Debug)]
struct Learner {
    /// In a later term, another leader may have promoted it.
    term: u64,
    until: Option<Instant>,
}

impl Throttle {
    /// Notes the role that the leader of `term` gives the follower.
    pub(super) fn set_learner(&self, term: u64, is_learner: bool) {
        let mut learner = self.0.lock();
        let until = learner.as_ref().and_then(|learner| learner.until);
        *learner = is_learner.then_some(Learner { term, until });
    }

    /// Shortens `append` to its first piece. Returns the pause after it and the rest, or `None` if it is not throttled.
    /// A full piece gets a pause of `period`.
    fn split(
        &self,
        append: &mut Append,
        period: impl FnOnce() -> Duration,
        now: Instant,
    ) -> Option<(Duration, Option<Append>)> {
        let mut learner = self.0.lock();
        let learner = learner.as_mut().filter(|learner| learner.term == append.vote.leader_id.term)?;
        let (mut count, mut bytes) = (0, 0);
        while let Some(entry) = append.entries.get(count).filter(|_| bytes < PIECE_BYTES) {
            count += 1;
            bytes += payload_bytes(entry);
        }
        let last = append.entries[..count].last()?.log_id;
        let backlog = append.leader_commit?.index.checked_sub(last.index).filter(|backlog| *backlog > 0)?;
        let left = learner.until.get_or_insert(now + MAX_DURATION).checked_duration_since(now)?;
        let share = left.mul_f64(count as f64 / (count as f64 + backlog as f64));
        let pause = period().mul_f64(bytes as f64 / PIECE_BYTES as f64).min(share);
        let entries = append.entries.split_off(count);
        Some((pause, (!entries.is_empty()).then_some(Append { prev_log_id: Some(last), entries, ..*append })))
    }
}

/// Throttles the appends to a follower. The library takes the answer to a piece as partial progress of its append.
pub(super) fn throttled<S>(appends: S, follower: Arc<Follower>, load: Arc<Load>) -> impl Stream<Item = Append> + Send
where
    S: Stream<Item = Append> + Send + Unpin,
{
    let start = (appends, follower, load, None, None, false);
    stream::unfold(start, |(mut appends, follower, load, rest, due, had_matched)| async move {
        let mut append: Append = match rest {
            Some(rest) => rest,
            None => appends.next().await?,
        };
        if let Some(due) = due {
            sleep_until(due).await;
        }
        // The library's probes for the end of the log must not use up the time, because a snapshot may follow them.
        // An append from the start of the log matches any follower, so the library sends the rest without an answer.
        let has_matched =
            had_matched || append.prev_log_id.is_none() || follower.acknowledged(append.vote.leader_id.term).is_some();
        let now = Instant::now();
        let period = || follower.append_time() + load.rest_after(follower.append_time());
        let (pause, rest) = has_matched.then(|| follower.throttle.split(&mut append, period, now)).flatten().unzip();
        Some((append, (appends, follower, load, rest.flatten(), pause.map(|pause| now + pause), has_matched)))
    })
}

pub(super) fn payload_bytes(entry: &Entry) -> usize {
    if let EntryPayload::Normal(proposal) = &entry.payload { proposal.0.len() } else { 0 }
}

#[cfg(test)]
mod tests {
    use wardlock_wire::raft::LogPos;

    use super::*;
    use crate::raft_types::*;

    const TERM: u64 = 2;
    const PIECE_PAUSE: Duration = Duration::from_millis(32);

    /// Sends a log whose entries are a quarter of a piece, in appends of 100. Checks invariant 1, and returns the number
    /// of messages and their time.
    async fn send(follower: Follower, entries: u64, commit: impl Fn(u64) -> u64 + Sync) -> (u32, Duration) {
        let id = |index| pos_from_wire(LogPos { term: TERM, index });
        let proposal = Proposal(vec![0; PIECE_BYTES / 4].into());
        let entry = |index| Entry { log_id: id(index), payload: EntryPayload::Normal(proposal.clone()) };
        let appends = (0..entries).step_by(100).map(|prev| Append {
            vote: Vote::new_committed(TERM, 1),
            prev_log_id: Some(id(prev)),
            entries: (prev + 1..=prev + 100).map(entry).collect(),
            leader_commit: Some(id(commit(prev))),
        });
        let began = Instant::now();
        let pieces: Vec<Append> = throttled(stream::iter(appends), Arc::new(follower), Arc::default()).collect().await;
        assert!(pieces.iter().flat_map(|piece| &piece.entries).map(|entry| entry.log_id.index).eq(1..=entries));
        assert!(pieces.iter().all(|piece| piece.prev_log_id == Some(id(piece.entries[0].log_id.index - 1))));
        (pieces.len() as u32, began.elapsed())
    }

    fn learner(term: u64) -> Follower {
        let follower = Follower::default();
        follower.throttle.set_learner(term, true);
        follower.installed(TERM, Some(0));
        follower.end_append(PIECE_PAUSE / 4);
        follower
    }

    #[tokio::test(start_paused = true)]
    async fn a_learner_gets_its_backlog_in_pieces_at_the_rate() {
        assert_eq!(send(learner(TERM), 200, |_| 200).await, (50, 49 * PIECE_PAUSE));
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_or_growing_backlog_is_throttled_for_a_limited_time() {
        let long = send(learner(TERM), 4_000, |_| 4_000).await;
        let growing = send(learner(TERM), 100_000, |prev| prev + 1_000).await;
        assert_eq!(long.0, 1_000);
        for (_, time) in [long, growing] {
            assert!(time.abs_diff(MAX_DURATION) < PIECE_PAUSE, "{time:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn voters_probes_and_uncommitted_entries_are_not_throttled() {
        let (promoted, probed) = (learner(TERM), Follower::default());
        promoted.throttle.set_learner(TERM, false);
        probed.throttle.set_learner(TERM, true);
        for (follower, commit) in [(promoted, 200), (learner(TERM - 1), 200), (probed, 200), (learner(TERM), 0)] {
            assert_eq!(send(follower, 200, |_| commit).await, (2, Duration::ZERO));
        }
    }
}
