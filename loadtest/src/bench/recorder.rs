//! Records the operations of a measurement as histograms and counts.
//!
//! # Promises
//! 1. Latencies cover the operations that were due within the measurement, no matter how late they were answered.
//!    Throughput and the series count the answers within the measurement.
//! 2. An operation without an answer counts with at least the [`TIMEOUT`], however soon it has failed.
//! 3. Recording an answer allocates memory at most once a second.
//! 4. The time that a caller chose to wait for a held lock counts only in [`Kind::WholeWait`]. For all other latencies,
//!    and for the throughput, the answer counts as that much earlier.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;

use crate::{
    drivers::{Failure, TIMEOUT},
    report::Second,
};

/// The kind of an operation, by its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Acquire,
    Refused,
    QueueWait,
    TimedOut,
    Renew,
    Release,
    KeepAlive,
    /// Each [`Kind::QueueWait`] once more, with its time in the queue.
    WholeWait,
}

const KINDS: usize = 9;
/// The longest latency that can be recorded, in microseconds. Longer ones count as this.
const LONGEST: u64 = 3_600_000_000;
/// The largest number of kinds of failures. Others are counted together.
const FAILURES: usize = 50;

/// The times of one operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    /// When the operation was due.
    pub(crate) due: Instant,
    pub(crate) sent: Instant,
    pub(crate) done: Instant,
}

pub(crate) type Kinds = [Histogram<u64>; KINDS];

/// The records of a measurement.
pub(crate) struct Recorder {
    /// The start and the end of the measurement. Without them nothing is recorded.
    window: Option<(Instant, Instant)>,
    pub(crate) latency: Kinds,
    /// Latencies from the time of sending; `None` if these are the same.
    pub(crate) service: Option<Kinds>,
    /// How many operations in those histograms have failed, and how many of these were never sent.
    pub(crate) failed: [u64; KINDS],
    pub(crate) never_sent: [u64; KINDS],
    pub(crate) handoff: Histogram<u64>,
    /// The stalls of all shards together.
    pub(crate) stalls: Stalls,
    second: SecondSoFar,
    pub(crate) series: Vec<Second>,
    pub(crate) shards: Vec<ShardRecord>,
    /// Answers within the measurement.
    pub(crate) answered: u64,
    /// Answers before, within and after.
    pub(crate) seen: u64,
    pub(crate) failures: BTreeMap<String, u64>,
    pub(crate) contended: u64,
    pub(crate) timed_out: u64,
    pub(crate) lost: u64,
    pub(crate) late: u64,
    pub(crate) worst_lag: Duration,
}

/// The records of one shard.
pub(crate) struct ShardRecord {
    pub(crate) latency: Histogram<u64>,
    pub(crate) stalls: Stalls,
}

/// Finds the longest time in which reads, or writes, were due and none was answered.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stalls {
    pub(crate) longest: Option<Duration>,
    /// For reads and for writes: the last answer, and the start of the failures since then.
    last_answer: [Option<Instant>; 2],
    failing_since: [Option<Instant>; 2],
}

impl Stalls {
    fn note(&mut self, kind: Kind, times: Times, is_answered: bool, is_measured: bool) {
        let sort = match kind {
            // A refusal proves no change of the state.
            Kind::Read | Kind::Refused => 0,
            Kind::Acquire | Kind::Renew | Kind::Release => 1,
            Kind::QueueWait | Kind::TimedOut | Kind::KeepAlive | Kind::WholeWait => return,
        };
        let since = self.last_answer[sort].map_or(times.due, |last| last.max(times.due));
        let since = self.failing_since[sort].map_or(since, |failing| failing.min(since));
        self.failing_since[sort] = (!is_answered).then_some(since);
        if is_answered {
            self.last_answer[sort] = Some(times.done);
        }
        self.longest = self.longest.max(is_measured.then(|| times.done.saturating_duration_since(since)));
    }
}

struct SecondSoFar {
    number: u64,
    reads: u64,
    writes: u64,
    errors: u64,
    histogram: Histogram<u64>,
}

/// Creates a histogram of microseconds with this many significant digits.
pub(crate) fn histogram(digits: u8) -> Histogram<u64> {
    Histogram::new_with_bounds(1, LONGEST, digits).expect("the bounds are in order")
}

fn kinds() -> Kinds {
    std::array::from_fn(|_| histogram(3))
}

fn micros(length: Duration) -> u64 {
    u64::try_from(length.as_micros()).unwrap_or(u64::MAX)
}

/// Returns a quantile of a histogram in milliseconds, or `None` if it is empty.
pub(crate) fn quantile_ms(histogram: &Histogram<u64>, quantile: f64) -> Option<f64> {
    (!histogram.is_empty()).then(|| histogram.value_at_quantile(quantile) as f64 / 1e3)
}

impl Recorder {
    /// `shards` is the number of shards. `open` tells whether operations may be sent later than they are due.
    pub(crate) fn new(shards: usize, open: bool) -> Recorder {
        Recorder {
            window: None,
            latency: kinds(),
            service: open.then(kinds),
            failed: [0; KINDS],
            never_sent: [0; KINDS],
            handoff: histogram(3),
            stalls: Stalls::default(),
            second: SecondSoFar { number: 0, reads: 0, writes: 0, errors: 0, histogram: histogram(2) },
            series: Vec::new(),
            shards: (0..shards).map(|_| ShardRecord { latency: histogram(2), stalls: Stalls::default() }).collect(),
            answered: 0,
            seen: 0,
            failures: BTreeMap::new(),
            contended: 0,
            timed_out: 0,
            lost: 0,
            late: 0,
            worst_lag: Duration::ZERO,
        }
    }

    pub(crate) fn begin(&mut self, from: Instant, length: Duration) {
        self.window = Some((from, from + length));
    }

    /// Ends the series. Answers to operations that were due in time are still recorded.
    pub(crate) fn end(&mut self) {
        if let Some((from, until)) = self.window {
            let seconds = until.duration_since(from).as_secs_f64().ceil() as u64;
            self.close_seconds_before(seconds);
        }
    }

    /// Records an answer. `counts` tells whether the operation is part of the load.
    pub(crate) fn answered(&mut self, kind: Kind, shard: Option<usize>, times: Times, counts: bool) {
        self.answered_after(Duration::ZERO, kind, shard, times, counts);
    }

    /// The same for an operation that has `waited` in the queue of a lock (promise 4).
    pub(crate) fn answered_after(
        &mut self,
        waited: Duration,
        kind: Kind,
        shard: Option<usize>,
        times: Times,
        counts: bool,
    ) {
        let served = times.done - waited.min(times.done.saturating_duration_since(times.sent));
        let latency = micros(served.saturating_duration_since(times.due));
        if counts {
            self.seen += 1;
            self.answered += u64::from(self.is_due_within(served));
            if self.advance_to(times.done) {
                if kind == Kind::Read {
                    self.second.reads += 1
                } else {
                    self.second.writes += 1
                }
                self.second.histogram.saturating_record(latency);
            }
        }
        if !self.note_progress(kind, shard, times, true) {
            return;
        }
        match kind {
            Kind::Refused => self.contended += 1,
            Kind::TimedOut => self.timed_out += 1,
            Kind::QueueWait => {
                let since = |start| micros(times.done.saturating_duration_since(start));
                self.record(Kind::WholeWait, None, since(times.due), Some(since(times.sent)));
            }
            _ => {}
        }
        self.record(kind, shard, latency, Some(micros(served.saturating_duration_since(times.sent))));
    }

    /// Records an operation without an answer (promise 2).
    pub(crate) fn failed(&mut self, kind: Kind, shard: Option<usize>, why: &str, times: Times) {
        let since = |start| micros(times.done.saturating_duration_since(start).max(TIMEOUT));
        if self.advance_to(times.done) {
            self.second.errors += 1;
            self.second.histogram.saturating_record(since(times.due));
        }
        // An operation that was not sent says nothing about the cluster's progress.
        let is_sent = why != Failure::NEVER_SENT;
        if !(if is_sent { self.note_progress(kind, shard, times, false) } else { self.is_due_within(times.due) }) {
            return;
        }
        self.record(kind, shard, since(times.due), is_sent.then(|| since(times.sent)));
        self.failed[kind as usize] += 1;
        self.never_sent[kind as usize] += u64::from(!is_sent);
        let why = if self.failures.len() < FAILURES || self.failures.contains_key(why) { why } else { "other" };
        *self.failures.entry(why.to_owned()).or_default() += 1;
    }

    /// Updates the stalls, and returns whether the operation belongs to the measurement.
    fn note_progress(&mut self, kind: Kind, shard: Option<usize>, times: Times, is_answered: bool) -> bool {
        let is_measured = self.is_due_within(times.due);
        self.stalls.note(kind, times, is_answered, is_measured);
        if let Some(shard) = shard.and_then(|shard| self.shards.get_mut(shard)) {
            shard.stalls.note(kind, times, is_answered, is_measured);
        }
        is_measured
    }

    fn record(&mut self, kind: Kind, shard: Option<usize>, latency: u64, service: Option<u64>) {
        self.latency[kind as usize].saturating_record(latency);
        if let Some((histograms, service)) = self.service.as_mut().zip(service) {
            histograms[kind as usize].saturating_record(service);
        }
        if let Some(shard) = shard.and_then(|shard| self.shards.get_mut(shard)) {
            shard.latency.saturating_record(latency);
        }
    }

    /// Records that an operation is sent.
    pub(crate) fn sent(&mut self, due: Instant, sent: Instant) {
        let lag = sent.saturating_duration_since(due);
        if lag > Duration::from_millis(1) && self.is_due_within(due) {
            self.late += 1;
            self.worst_lag = self.worst_lag.max(lag);
        }
    }

    /// Records that a lock passed from one client to the next.
    pub(crate) fn handed_off(&mut self, took: Duration, now: Instant) {
        if self.is_due_within(now) {
            self.handoff.saturating_record(micros(took));
        }
    }

    /// Records that a grant or its session has ended too early.
    pub(crate) fn lost(&mut self, now: Instant) {
        self.lost += u64::from(self.is_due_within(now));
    }

    fn is_due_within(&self, due: Instant) -> bool {
        self.window.is_some_and(|(from, until)| from <= due && due < until)
    }

    /// Moves the series on to the second of `now`. Returns false if `now` is outside the measurement.
    fn advance_to(&mut self, now: Instant) -> bool {
        let Some((from, _)) = self.window.filter(|(from, until)| *from <= now && now < *until) else { return false };
        self.close_seconds_before(now.duration_since(from).as_secs());
        true
    }

    fn close_seconds_before(&mut self, number: u64) {
        while self.second.number < number {
            let SecondSoFar { number, reads, writes, errors, histogram } = &mut self.second;
            self.series.push(Second {
                at: *number as f64,
                reads: std::mem::take(reads),
                writes: std::mem::take(writes),
                errors: std::mem::take(errors),
                p50: quantile_ms(histogram, 0.5),
                p99: quantile_ms(histogram, 0.99),
                max: quantile_ms(histogram, 1.0),
            });
            histogram.reset();
            *number += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(start: Instant, due: u64, sent: u64, done: u64) -> Times {
        let at = |ms| start + Duration::from_millis(ms);
        Times { due: at(due), sent: at(sent), done: at(done) }
    }

    #[test]
    fn latency_counts_from_the_intended_start_and_service_from_the_send() {
        let start = Instant::now();
        let mut recorder = Recorder::new(1, true);
        recorder.begin(start, Duration::from_secs(2));
        recorder.answered(Kind::Read, Some(0), times(start, 100, 400, 500), true);
        let ms = |kinds: &Kinds| quantile_ms(&kinds[Kind::Read as usize], 1.0).expect("one value");
        assert!((ms(&recorder.latency) - 400.0).abs() < 1.0);
        assert!((ms(recorder.service.as_ref().expect("open")) - 100.0).abs() < 1.0);
        recorder.sent(start, start + Duration::from_millis(300));
        assert_eq!((recorder.late, recorder.worst_lag), (1, Duration::from_millis(300)));
    }

    #[test]
    fn latencies_cover_due_operations_and_the_series_covers_answers() {
        let start = Instant::now();
        let mut recorder = Recorder::new(0, false);
        recorder.answered(Kind::Read, None, times(start, 0, 0, 10), true);
        assert_eq!((recorder.seen, recorder.answered), (1, 0), "the warm-up shows progress");
        recorder.begin(start + Duration::from_secs(1), Duration::from_secs(2));
        // The operations are due before and answered within the measurement; due and answered within; due within and
        // answered after.
        recorder.answered(Kind::Acquire, None, times(start, 900, 900, 1_100), true);
        recorder.answered(Kind::Acquire, None, times(start, 1_000, 1_000, 2_500), true);
        recorder.answered(Kind::Acquire, None, times(start, 2_900, 2_900, 9_000), true);
        recorder.failed(Kind::Acquire, None, "timeout", times(start, 1_200, 1_200, 2_600));
        recorder.end();
        assert_eq!(recorder.latency[Kind::Acquire as usize].len(), 3);
        assert!(recorder.latency[Kind::Acquire as usize].max() >= micros(TIMEOUT), "promise 2");
        assert_eq!((recorder.seen, recorder.answered), (4, 2));
        let shown: Vec<_> = recorder.series.iter().map(|second| (second.at, second.writes, second.errors)).collect();
        assert_eq!(shown, [(0.0, 1, 0), (1.0, 1, 1)]);
        assert_eq!(recorder.failures, BTreeMap::from([("timeout".to_owned(), 1)]));
    }

    #[test]
    fn the_time_in_a_queue_is_neither_latency_nor_a_backlog() {
        let start = Instant::now();
        let mut recorder = Recorder::new(0, true);
        recorder.begin(start, Duration::from_secs(1));
        recorder.answered_after(Duration::from_secs(3), Kind::QueueWait, None, times(start, 100, 101, 3_102), true);
        recorder.answered_after(Duration::from_secs(5), Kind::TimedOut, None, times(start, 100, 100, 5_001), true);
        let ms = |kind: Kind| quantile_ms(&recorder.latency[kind as usize], 1.0).expect("one value").round();
        assert_eq!((ms(Kind::QueueWait), ms(Kind::TimedOut), recorder.answered), (2.0, 0.0, 2));
        assert!((ms(Kind::WholeWait) - 3_002.0).abs() < 5.0);
    }

    #[test]
    fn the_number_of_kinds_of_failures_is_limited() {
        let start = Instant::now();
        let mut recorder = Recorder::new(0, false);
        recorder.begin(start, Duration::from_secs(1));
        (0..1_000).for_each(|n| recorder.failed(Kind::Read, None, &format!("failure {n}"), times(start, 0, 0, 0)));
        assert_eq!(recorder.failures.len(), FAILURES + 1);
        assert_eq!(recorder.failures.values().sum::<u64>(), 1_000);
    }

    #[test]
    fn keep_alives_beside_the_load_are_measured_but_not_counted() {
        let start = Instant::now();
        let mut recorder = Recorder::new(0, false);
        recorder.begin(start, Duration::from_secs(1));
        recorder.answered(Kind::KeepAlive, None, times(start, 1, 1, 2), false);
        assert_eq!((recorder.answered, recorder.latency[Kind::KeepAlive as usize].len()), (0, 1));
    }

    #[test]
    fn a_stall_is_a_gap_between_the_writes_of_a_shard_that_has_work() {
        let start = Instant::now();
        let mut recorder = Recorder::new(3, true);
        recorder.begin(start + Duration::from_secs(1), Duration::from_secs(9));
        for (kind, shard, sent, done) in [
            (Kind::Acquire, 0, 0, 900),
            (Kind::Acquire, 0, 1_000, 1_010),
            (Kind::Read, 0, 1_100, 1_101),
            (Kind::Acquire, 1, 1_200, 1_202),
            (Kind::Release, 0, 1_005, 1_310),
            (Kind::Release, 1, 5_000, 5_004),
            (Kind::QueueWait, 2, 1_000, 8_000),
        ] {
            recorder.answered(kind, Some(shard), times(start, sent, sent, done), true);
        }
        let stalls: Vec<_> = recorder.shards.iter().map(|shard| Some(shard.stalls.longest?.as_millis())).collect();
        assert_eq!(stalls, [Some(300), Some(4), None], "the warm-up, idle time and queues do not count");
        // Calls fail quickly for six seconds, and the next one is answered at once.
        for due in (2_000..8_000).step_by(500) {
            recorder.failed(Kind::Acquire, Some(2), "no quorum", times(start, due, due, due + 5));
        }
        recorder.answered(Kind::Acquire, Some(2), times(start, 8_000, 8_000, 8_001), true);
        assert_eq!(recorder.shards[2].stalls.longest, Some(Duration::from_millis(6_001)));
    }
}
