//! Turns off openraft's internal histograms. The workspace's `[patch]` puts this crate in the place of `base2histogram`.
//!
//! openraft always fills these histograms, but only its feature `runtime-stats` can read them, and Wardlock does not
//! use that feature. The first histogram of `base2histogram` 0.2.4 builds the tables of all sixteen scales: 27 MB in
//! each node, which no setting avoids. Wardlock's own metrics do not depend on this crate.
//!
//! Remove the patch to use `runtime-stats`, and for good once `base2histogram` builds only the scale in use.

use std::{fmt, marker::PhantomData};

/// A histogram that stays empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Creates a histogram.
    pub fn new() -> Histogram<T> {
        Histogram(PhantomData)
    }

    /// Drops a sample.
    pub fn record(&mut self, _value: u64) {}

    /// Drops several samples.
    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns zeros.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The number of samples and their percentiles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "each field is the percentile in its name")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not recorded")
    }
}

/// A chart that stays empty.
#[derive(Clone, Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates a chart.
    pub fn new() -> AsciiChart {
        AsciiChart
    }

    /// Drops a series.
    #[must_use]
    pub fn add(self, _name: &str, _histogram: Histogram) -> AsciiChart {
        self
    }
}
