//! Percentiles of many figures, as text and as JSON.

use hdrhistogram::Histogram;
use serde::Serialize;
use serde_json::Value;

use crate::bench::quantile_ms;

/// Percentiles of a small set of figures, in seconds. All but `count` are `null` if the set is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Spread {
    pub(crate) count: usize,
    pub(crate) median: Option<f64>,
    pub(crate) p90: Option<f64>,
    pub(crate) p99: Option<f64>,
    pub(crate) max: Option<f64>,
}

impl Spread {
    pub(crate) fn of(mut all: Vec<f64>) -> Spread {
        all.sort_by(f64::total_cmp);
        // The smallest value that at least this share of all values does not exceed.
        let rank = |share: f64| all.get(((share * all.len() as f64).ceil() as usize).max(1) - 1).copied();
        Spread { count: all.len(), median: rank(0.5), p90: rank(0.9), p99: rank(0.99), max: rank(1.0) }
    }

    /// For example `p50 0.52 s, p99 0.90 s, worst 0.91 s`.
    pub(crate) fn in_seconds(&self) -> String {
        self.text(1.0, 2, "s")
    }

    /// For example `p50 520.1 ms, p99 900.0 ms, worst 910.4 ms`.
    pub(crate) fn in_millis(&self) -> String {
        self.text(1e3, 1, "ms")
    }

    fn text(&self, factor: f64, digits: usize, unit: &str) -> String {
        let [p50, p99, worst] =
            [self.median, self.p99, self.max].map(|figure| or_dash(figure.map(|seconds| seconds * factor), digits));
        format!("p50 {p50} {unit}, p99 {p99} {unit}, worst {worst} {unit}")
    }
}

/// Latency percentiles of a histogram, in milliseconds. All are 0 if it is empty.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Latency {
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) worst_ms: f64,
}

impl Latency {
    pub(crate) fn of(histogram: &Histogram<u64>) -> Latency {
        let [p50_ms, p99_ms, worst_ms] =
            [0.5, 0.99, 1.0].map(|quantile| quantile_ms(histogram, quantile).unwrap_or_default());
        Latency { p50_ms, p99_ms, worst_ms }
    }
}

impl std::fmt::Display for Latency {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Latency { p50_ms, p99_ms, worst_ms } = self;
        write!(f, "p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, worst {worst_ms:.2} ms")
    }
}

/// A figure with this many decimal places, or a dash if it is unknown.
pub(crate) fn or_dash(figure: Option<f64>, digits: usize) -> String {
    figure.map_or_else(|| "-".to_owned(), |figure| format!("{figure:.digits$}"))
}

/// Adds the fields of `more` to a JSON object.
pub(crate) fn with_fields(mut figures: Value, more: impl Serialize) -> Value {
    if let (Some(fields), Ok(Value::Object(more))) = (figures.as_object_mut(), serde_json::to_value(more)) {
        fields.extend(more);
    }
    figures
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::bench::histogram;

    #[test]
    fn percentiles_of_small_sets_are_members_of_the_set() {
        let of = |all: &[f64]| Spread::of(all.to_vec());
        assert_eq!(of(&[]), Spread::default());
        assert_eq!(of(&[3.0, 1.0, 2.0]).median, Some(2.0));
        let ten: Vec<f64> = (1..=10).map(f64::from).collect();
        assert_eq!(of(&ten), Spread { count: 10, median: Some(5.0), p90: Some(9.0), p99: Some(10.0), max: Some(10.0) });
    }

    #[test]
    fn unknown_figures_are_dashes() {
        assert_eq!(Spread::default().in_seconds(), "p50 - s, p99 - s, worst - s");
        assert_eq!(Spread::of(vec![0.25]).in_millis(), "p50 250.0 ms, p99 250.0 ms, worst 250.0 ms");
    }

    #[test]
    fn latency_fields_stand_beside_others() {
        let mut latency = histogram(3);
        latency.saturating_record(2_000);
        let figures = with_fields(json!({"events": 1}), Latency::of(&latency));
        assert_eq!(figures, json!({"events": 1, "p50Ms": 2.0, "p99Ms": 2.0, "worstMs": 2.0}));
    }
}
