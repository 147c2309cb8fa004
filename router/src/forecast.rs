//! Estimates when a held lock will be free, from the lengths of earlier holds.
//!
//! Only earlier holds that lasted longer than the current one count: of ten holds of a second and one of a minute, only
//! the last resembles a hold that goes on after two seconds. Their median is the expected end, and 90 % of them were
//! over by the later time. With fewer than three there is no estimate.
//!
//! A lease does not limit the estimate. Holders that renew it hold the lock for longer, and the others release it or
//! lose it before; both show in the lengths of earlier holds.
//!
//! A waiter gets the lock when those before it have held it, each for the median of its mode. Behind a waiter that has
//! the lock reserved for a set there are no estimates.
//!
//! There are none for locks of a hierarchy either, because grants above and below them count as well, or for a semaphore
//! while it is resized.

use std::{cmp::Reverse, collections::BinaryHeap};

use wardlock_protocol::{History, Millis, Mode, WallMs};

/// The least number of holds for an estimate.
const LEAST: usize = 3;

/// The estimates for one lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockForecast {
    /// The time at which all current holders will have left, or one of them for a semaphore. `None` if the lock has no
    /// holder, a permit is free, or there are too few earlier holds.
    pub free: Option<Forecast>,
    /// The time at which each waiter will get the lock, the first in line first. After the first unknown time there are
    /// no more.
    pub turns: Vec<WallMs>,
}

/// An estimated time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forecast {
    /// The lock is as likely to be free before this time as after it.
    pub median: WallMs,
    /// In nine cases of ten the lock is free before this time.
    pub p90: WallMs,
    /// The number of earlier holds behind the estimate.
    pub samples: usize,
}

/// Returns how long the lock was held in modes like this one, the shortest first.
fn lengths(history: &History, mode: Mode) -> Vec<Millis> {
    let alike = |other: &Mode| std::mem::discriminant(other) == std::mem::discriminant(&mode);
    let mut lengths: Vec<Millis> = history.holds.iter().filter(|hold| alike(&hold.0)).map(|hold| hold.1).collect();
    lengths.sort_unstable();
    lengths
}

/// Estimates when a holder that has had the lock since `since` will leave.
fn leaves(lengths: &[Millis], since: WallMs, now: WallMs) -> Option<Forecast> {
    let had = Millis(now.0.saturating_sub(since.0));
    let longer = &lengths[lengths.partition_point(|length| *length <= had)..];
    let of_ten = |tenths: usize| longer[(longer.len() * tenths).div_ceil(10) - 1];
    (longer.len() >= LEAST).then(|| Forecast {
        median: since.after(of_ten(5)),
        p90: since.after(of_ten(9)),
        samples: longer.len(),
    })
}

/// Estimates when a lock will be free, and when its waiters will get it.
pub fn forecast(history: &History, now: WallMs) -> LockForecast {
    let Some(object) = &history.object else { return LockForecast::default() };
    let mut modes = object.holders.iter().map(|held| held.mode).chain(object.queue.iter().map(|waiting| waiting.mode));
    let size = modes.clone().next().and_then(Mode::permits);
    if modes.any(|mode| matches!(mode, Mode::Tree(_)) || mode.permits() != size) {
        return LockForecast::default();
    }
    let holders = object.holders.iter().map(|held| leaves(&lengths(history, held.mode), held.acquired, now));
    let holders: Option<Vec<Forecast>> = holders.collect();
    // With very many holders, the object shows only the first ones.
    let Some(holders) = holders.filter(|all| all.len() == object.holder_count as usize) else {
        return LockForecast::default();
    };
    let least_sure = holders.iter().map(|leaves| leaves.samples).min();
    let (at, by) = (holders.iter().map(|leaves| leaves.median), holders.iter().map(|leaves| leaves.p90));
    let free = match object.holders.first().map(|held| held.mode) {
        Some(Mode::Semaphore { permits }) if holders.len() < permits as usize => None,
        Some(Mode::Semaphore { .. }) => at.min().zip(by.min()),
        _ => at.max().zip(by.max()),
    };
    let free = free.zip(least_sure).map(|((at, by), based_on)| Forecast { median: at, p90: by, samples: based_on });

    // The simulated state of the lock: the ends of its holders, the earliest on top, and their mode.
    let mut ends: BinaryHeap<Reverse<WallMs>> = holders.iter().map(|leaves| Reverse(leaves.median)).collect();
    let mut mode = object.holders.first().map(|held| held.mode);
    let mut at = object.lock_delay_until.unwrap_or(now).max(now);
    let mut turns = Vec::new();
    for waiting in object.queue.iter().take_while(|waiting| !waiting.reserved) {
        while !goes_with(mode, ends.len(), waiting.mode) {
            let Some(Reverse(end)) = ends.pop() else { break };
            at = at.max(end);
        }
        turns.push(at);
        let lengths = lengths(history, waiting.mode);
        if lengths.len() < LEAST {
            break;
        }
        mode = Some(waiting.mode);
        ends.push(Reverse(at.after(lengths[(lengths.len() - 1) / 2])));
    }
    LockForecast { free, turns }
}

/// Returns whether a lock with `holders` holders in mode `held` can have one more.
fn goes_with(held: Option<Mode>, holders: usize, wanted: Mode) -> bool {
    match (held, wanted) {
        _ if holders == 0 => true,
        (Some(Mode::Shared), Mode::Shared) => true,
        (Some(Mode::Semaphore { .. }), Mode::Semaphore { permits }) => holders < permits as usize,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::{
        Grant, HierarchyMode, Incarnation, Key, LockId, Metadata, Name, Object, Revision, SessionId, Token, Waiting,
    };

    use super::*;

    const EXCLUSIVE: Mode = Mode::Exclusive;

    /// A lock held since the given seconds, with waiters in the given modes and earlier holds in seconds.
    fn history(held: &[u64], mode: Mode, queue: &[Mode], past: &[(Mode, u64)]) -> History {
        let key = Key::lock(Name::new("a").unwrap());
        let session = SessionId::new(Incarnation(1), 1);
        let grant = |since: &u64| Grant {
            lock_id: LockId::new(session, Token(1), &key),
            holder: String::new(),
            mode,
            lease: None,
            session_ttl: Millis(0),
            acquired: WallMs(*since * 1_000),
            expires: None,
            waited: Millis(0),
            value: None,
            metadata: Metadata::new(),
            revision: Revision(1),
        };
        let waiting = |mode: &Mode| Waiting {
            reserved: false,
            session,
            holder: String::new(),
            mode: *mode,
            priority: 0,
            since: WallMs(0),
            metadata: Metadata::new(),
            value: None,
        };
        History {
            object: Some(Object {
                intents: None,
                holders: held.iter().map(grant).collect(),
                holder_count: held.len() as u32,
                queue: queue.iter().map(waiting).collect(),
                queue_count: queue.len() as u32,
                lock_delay_until: None,
                revision: Revision(1),
                key,
            }),
            holds: past.iter().map(|(mode, seconds)| (*mode, Millis(seconds * 1_000))).collect(),
            ends: Vec::new(),
        }
    }

    fn at(seconds: u64) -> WallMs {
        WallMs(seconds * 1_000)
    }

    fn free(history: &History, now: u64) -> Option<(u64, u64, usize)> {
        forecast(history, at(now)).free.map(|free| (free.median.0 / 1_000, free.p90.0 / 1_000, free.samples))
    }

    #[test]
    fn an_estimate_counts_only_holds_that_lasted_longer_than_the_current_one() {
        let past: Vec<_> = (1..=10).map(|seconds| (EXCLUSIVE, seconds)).collect();
        let held = history(&[100], EXCLUSIVE, &[], &past);
        assert_eq!(free(&held, 100), Some((105, 109, 10)));
        assert_eq!(free(&held, 106), Some((108, 110, 4)));
        assert_eq!(free(&held, 107), Some((109, 110, 3)));
        assert_eq!(free(&held, 108), None, "two holds are too few");
        assert_eq!(free(&held, 90), Some((105, 109, 10)), "a caller whose clock is behind gets the same estimate");
        assert_eq!(free(&history(&[], EXCLUSIVE, &[], &past), 100), None, "the lock is free");
        assert_eq!(forecast(&History::default(), at(1)), LockForecast::default());
    }

    #[test]
    fn a_shared_lock_is_free_after_the_last_and_a_semaphore_after_the_first() {
        let past = [(Mode::Shared, 5); 3];
        assert_eq!(free(&history(&[100, 103], Mode::Shared, &[], &past), 104), Some((108, 108, 3)));
        assert_eq!(free(&history(&[100], EXCLUSIVE, &[], &past), 104), None, "holds in another mode do not count");
        let two = Mode::Semaphore { permits: 2 };
        let past = [(two, 5); 3];
        assert_eq!(free(&history(&[100, 103], two, &[], &past), 104), Some((105, 105, 3)));
        assert_eq!(free(&history(&[100], two, &[], &past), 104), None, "a permit is free");
    }

    #[test]
    fn a_waiter_gets_the_lock_after_those_before_it() {
        let turns = |history: &History| -> Vec<u64> {
            forecast(history, at(101)).turns.iter().map(|turn| turn.0 / 1_000).collect()
        };
        let past = [(EXCLUSIVE, 10), (EXCLUSIVE, 10), (EXCLUSIVE, 10), (Mode::Shared, 2), (Mode::Shared, 2)];
        let mut past = past.to_vec();
        let queue = [EXCLUSIVE, EXCLUSIVE, Mode::Shared, Mode::Shared, EXCLUSIVE];
        assert_eq!(
            turns(&history(&[100], EXCLUSIVE, &queue, &past)),
            [110, 120, 130],
            "there are too few shared holds"
        );
        past.push((Mode::Shared, 2));
        assert_eq!(turns(&history(&[100], EXCLUSIVE, &queue, &past)), [110, 120, 130, 130, 132]);
        let two = Mode::Semaphore { permits: 2 };
        assert_eq!(turns(&history(&[98, 100], two, &[two; 4], &[(two, 10); 3])), [108, 110, 118, 120]);
        let mut reserved = history(&[100], EXCLUSIVE, &[EXCLUSIVE; 3], &[(EXCLUSIVE, 10); 3]);
        reserved.object.as_mut().unwrap().queue[1].reserved = true;
        assert_eq!(turns(&reserved), [110]);
    }

    #[test]
    fn there_are_no_estimates_for_a_hierarchy() {
        let node = Mode::Tree(HierarchyMode::Exclusive);
        let past = [(node, 10); 5];
        assert_eq!(forecast(&history(&[100], node, &[], &past), at(101)), LockForecast::default());
        assert_eq!(forecast(&history(&[], node, &[node], &past), at(101)), LockForecast::default());
    }
}
