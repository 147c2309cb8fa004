//! Adds up histograms, and reads percentiles from them.

use std::{collections::BTreeMap, iter::Sum};

use hdrhistogram::Histogram;

use super::{Buckets, Figures, Latencies, Report};
use crate::drivers::{Failure, TIMEOUT};

impl Buckets {
    pub(crate) fn of(histogram: &Histogram<u64>) -> Buckets {
        histogram.iter_recorded().map(|step| (step.value_iterated_to(), step.count_since_last_iteration())).collect()
    }

    pub(super) fn pairs(&self) -> impl Iterator<Item = (u64, u64)> {
        self.us.iter().copied().zip(self.count.iter().copied())
    }

    /// The figures of these operations, of which so many have failed.
    pub(super) fn figures(&self, failed: u64) -> Figures {
        let total = self.count.iter().fold(0_u64, |sum, count| sum.saturating_add(*count));
        let at = |quantile: f64| {
            let mut left = ((quantile * total as f64).ceil() as u64).clamp(1, total.max(1));
            let (us, _) = self.pairs().find(|(_, count)| {
                left = left.saturating_sub(*count);
                left == 0
            })?;
            Some(us as f64 / 1e3)
        };
        let sum_us: f64 = self.pairs().map(|(us, count)| us as f64 * count as f64).sum();
        Figures {
            count: total.saturating_sub(failed),
            failed,
            mean: (total > 0).then(|| sum_us / total as f64 / 1e3),
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            p9999: at(0.9999),
            max: at(1.0),
        }
    }
}

/// From upper bounds in microseconds with their counts, in any order.
impl FromIterator<(u64, u64)> for Buckets {
    fn from_iter<I: IntoIterator<Item = (u64, u64)>>(pairs: I) -> Buckets {
        let mut counts = BTreeMap::<u64, u64>::new();
        for (us, count) in pairs.into_iter().filter(|(_, count)| *count > 0) {
            let sum = counts.entry(us).or_default();
            *sum = sum.saturating_add(count);
        }
        let (us, count) = counts.into_iter().unzip();
        Buckets { us, count }
    }
}

impl Sum for Buckets {
    fn sum<I: Iterator<Item = Buckets>>(all: I) -> Buckets {
        all.flat_map(|buckets| buckets.us.into_iter().zip(buckets.count)).collect()
    }
}

impl Latencies {
    /// `failed` gives the number of failed operations in the histogram of a name.
    pub(crate) fn of(histograms: &BTreeMap<String, Buckets>, failed: impl Fn(&str) -> u64) -> Latencies {
        let mut latencies = Latencies::default();
        for (name, figures) in latencies.by_name() {
            *figures = histograms.get(name).map(|buckets| buckets.figures(failed(name))).unwrap_or_default();
        }
        latencies
    }

    pub(crate) fn by_name(&mut self) -> [(&'static str, &mut Figures); 10] {
        [
            ("all", &mut self.all),
            ("read", &mut self.read),
            ("write", &mut self.write),
            ("acquire", &mut self.acquire),
            ("refused", &mut self.refused),
            ("queue_wait", &mut self.queue_wait),
            ("handoff", &mut self.handoff),
            ("renew", &mut self.renew),
            ("release", &mut self.release),
            ("keep_alive", &mut self.keep_alive),
        ]
    }

    pub(super) fn named(&self, name: &str) -> Option<Figures> {
        self.clone().by_name().into_iter().find(|(known, _)| *known == name).map(|(_, figures)| figures.clone())
    }
}

impl Report {
    /// Reports before 0.5.0 have only answers in their latencies, and only sent operations in their errors. This adds the
    /// others, and divides them between reads and writes as the workload does.
    pub(super) fn with_all_failures(mut self) -> Report {
        let failed = self.errors.saturating_add(self.generator.dropped);
        let has_them = self.latency_ms.all.failed > 0 || self.latency_ms.keep_alive.failed > 0;
        if has_them || failed == 0 {
            return self;
        }
        self.errors = failed;
        if self.generator.dropped > 0 {
            self.errors_by_kind.insert(Failure::NEVER_SENT.to_owned(), self.generator.dropped);
        }
        let reads = ((failed as f64 * self.workload.reads / 100.0) as u64).min(failed);
        let added = |name: &str| match (name, self.workload.kind == "keepalive") {
            ("all", false) | ("keep_alive", true) => failed,
            ("read", false) => reads,
            ("write" | "acquire", false) => failed - reads,
            _ => 0,
        };
        for (name, buckets) in &mut self.histograms {
            *buckets = buckets.pairs().chain([(TIMEOUT.as_micros() as u64, added(name))]).collect();
        }
        self.latency_ms = Latencies::of(&self.histograms, added);
        self
    }
}
