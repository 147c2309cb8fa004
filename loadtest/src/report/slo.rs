//! Parses and checks objectives such as `p99<10ms,errors<0.1%`.
//!
//! An objective is a list of conditions, all of which must hold. A latency is one of `mean`, `p50`, `p90`, `p99`,
//! `p999`, `p9999` and `max`, of all operations or, as in `acquire.p99`, of one kind. It always counts from the time
//! at which the operation was due. `errors` is the percentage of due operations without an answer, including those
//! that were never sent.
//!
//! # Promises
//! 1. A condition on a kind of operation that did not occur does not hold, because nothing shows that it would.
//! 2. The printed form can be parsed again.

use std::{fmt, str::FromStr};

use super::{
    Report,
    metric::{Metric, Unit, kinds},
};

/// The advice in errors.
const SHAPE: &str = "conditions are like p99<10ms, write.p999<50ms or errors<0.1%, with commas between them";

/// An objective: conditions that must all hold.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Slo(Vec<Condition>);

#[derive(Clone, Debug, PartialEq)]
enum Condition {
    /// A limit on a latency, in milliseconds.
    Latency { metric: Metric, below_ms: f64 },
    /// A limit on the percentage of errors.
    Errors { below: f64 },
}

impl Slo {
    /// Describes the conditions that do not hold.
    pub(crate) fn failed(&self, report: &Report) -> Vec<String> {
        self.0.iter().filter_map(|condition| condition.failed(report)).collect()
    }

    /// The latency with the lowest limit, and that limit in milliseconds.
    pub(crate) fn latency(&self) -> Option<(Metric, f64)> {
        let limits = self.0.iter().filter_map(|condition| match *condition {
            Condition::Latency { metric, below_ms } => Some((metric, below_ms)),
            Condition::Errors { .. } => None,
        });
        limits.min_by(|a, b| a.1.total_cmp(&b.1))
    }

    /// Lowers each latency limit by `delay_ms`, to leave time for delays that a measurement did not have.
    pub(crate) fn less(&self, delay_ms: f64) -> Slo {
        let less = |condition: &Condition| match *condition {
            Condition::Latency { metric, below_ms } => Condition::Latency { metric, below_ms: below_ms - delay_ms },
            Condition::Errors { below } => Condition::Errors { below },
        };
        Slo(self.0.iter().map(less).collect())
    }
}

impl Condition {
    fn failed(&self, report: &Report) -> Option<String> {
        match self {
            Condition::Latency { metric, below_ms } => match metric.of(report) {
                Some(ms) if ms < *below_ms => None,
                Some(ms) => Some(format!("{} {ms:.2} ms", metric.name())),
                None => Some(format!("no {} was measured", metric.name())),
            },
            Condition::Errors { below } => {
                let errors = report.unanswered_percent();
                (errors >= *below).then(|| format!("errors {errors:.3} %"))
            }
        }
    }

    /// The figure that the condition limits. A list may limit each figure only once.
    fn figure(&self) -> String {
        match self {
            Condition::Latency { metric, .. } => metric.name(),
            Condition::Errors { .. } => "errors".to_owned(),
        }
    }
}

impl FromStr for Slo {
    type Err = String;

    fn from_str(text: &str) -> Result<Slo, String> {
        let mut slo = Slo(Vec::new());
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let condition: Condition = part.parse()?;
            if slo.0.iter().any(|other| other.figure() == condition.figure()) {
                return Err(format!("{} is limited twice", condition.figure()));
            }
            slo.0.push(condition);
        }
        if slo.0.is_empty() { Err(SHAPE.to_owned()) } else { Ok(slo) }
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Condition, String> {
        let (what, bound) = text.split_once('<').ok_or_else(|| format!("{text:?} has no <: {SHAPE}"))?;
        let (what, bound) = (what.trim(), bound.trim());
        if what == "errors" {
            let percent = bound.strip_suffix('%').ok_or_else(|| format!("errors<{bound}: a share needs a %"))?;
            return Ok(Condition::Errors { below: positive(percent, 100.0)? });
        }
        // Also accept the common form p99.9.
        let metric = Metric::named(&what.to_ascii_lowercase().replace("p99.9", "p999"));
        let metric = metric.filter(|metric| metric.unit() == Unit::Milliseconds).ok_or_else(|| {
            let kinds = kinds().join(", ");
            format!("{what:?} is none of mean, p50, p90, p99, p999, p9999, max, and errors; the kinds are {kinds}")
        })?;
        let unit = ["us", "µs", "ms", "s"].into_iter().find(|unit| bound.ends_with(unit));
        let unit = unit.ok_or_else(|| format!("{what}<{bound}: a latency needs a unit: us, ms or s"))?;
        let number = positive(bound.trim_end_matches(unit), 86_400_000.0)?;
        Ok(Condition::Latency { metric, below_ms: number * Unit::Milliseconds.factor(unit).unwrap_or(1.0) })
    }
}

fn positive(text: &str, most: f64) -> Result<f64, String> {
    let number: f64 = text.trim().parse().map_err(|_| format!("{:?} is not a number", text.trim()))?;
    match number > 0.0 && number <= most {
        true => Ok(number),
        false => Err(format!("{} is not above 0 and at most {most}", text.trim())),
    }
}

impl fmt::Display for Slo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, condition) in self.0.iter().enumerate() {
            let comma = if n > 0 { "," } else { "" };
            match condition {
                Condition::Latency { below_ms, .. } => write!(f, "{comma}{}<{below_ms}ms", condition.figure())?,
                Condition::Errors { below } => write!(f, "{comma}errors<{below}%")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::fixture::sample;

    fn slo(text: &str) -> Slo {
        text.parse().unwrap_or_else(|why| panic!("{text}: {why}"))
    }

    #[test]
    fn the_printed_form_can_be_parsed_again() {
        for (given, printed) in [
            ("p99<10ms,errors<0.1%", "p99<10ms,errors<0.1%"),
            (" write.p999 < 0.5s , p50<200us,", "write.p999<500ms,p50<0.2ms"),
            ("p99.9<1s", "p999<1000ms"),
            ("all.max<2ms", "max<2ms"),
        ] {
            assert_eq!(slo(given).to_string(), printed);
            assert_eq!(slo(printed), slo(given));
        }
    }

    #[test]
    fn an_error_names_the_correct_form() {
        for (given, said) in [
            ("", "conditions are like"),
            ("p99", "no <"),
            ("p95<10ms", "p50, p90, p99"),
            ("p95<10ms", "and errors"),
            ("writes.p99<10ms", "read, write, acquire"),
            ("p99<10", "unit: us, ms or s"),
            ("p99<fastms", "\"fast\" is not a number"),
            ("p99<0ms", "not above 0"),
            ("p99<NaNms", "not above 0"),
            ("errors<0.1", "needs a %"),
            ("errors<200%", "at most 100"),
            ("p99<1ms,p99<2ms", "p99 is limited twice"),
        ] {
            let why = given.parse::<Slo>().expect_err(given);
            assert!(why.contains(said), "{given}: {why}");
        }
    }

    #[test]
    fn each_condition_uses_its_own_figure() {
        let mut report = sample(1_000.0, 9.0);
        assert!(slo("p99<10ms,errors<0.1%").failed(&report).is_empty());
        assert_eq!(slo("p99<9ms").failed(&report), ["p99 9.00 ms"]);
        report.errors = 10;
        report.latency_ms.all.count = 990;
        assert_eq!(slo("p99<10ms,errors<1%").failed(&report), ["errors 1.000 %"]);
        assert!(slo("errors<1.1%").failed(&report).is_empty());
    }

    #[test]
    fn a_condition_without_a_measurement_does_not_hold() {
        assert_eq!(slo("renew.p99<10ms").failed(&sample(1_000.0, 1.0)), ["no renew.p99 was measured"]);
    }
}
