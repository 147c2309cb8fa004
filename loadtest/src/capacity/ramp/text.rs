//! Describes a ramp as text: a row for each step, then the result.

use std::fmt::Write;

use super::{Limit, Ramp, SOAK_SHARE, Step};
use crate::report::{slo::Slo, stats::or_dash};

/// The text before the first step.
pub(super) fn head(slo: &Slo) -> String {
    let columns = format!(
        "{:>9} {:>9} {:>8} {:>8} {:>8} {:>8} {:>8} {:>9}  {}",
        "RATE/S", "ANSWERED", "P50 MS", "P99 MS", "P99.9", "MAX", "LOST %", "NODE CPU", "VERDICT"
    );
    format!("objective: {slo}\n\n{columns}\n")
}

pub(super) fn row(step: &Step) -> String {
    let (report, all) = (&step.report, &step.report.latency_ms.all);
    let ms = |ms| or_dash(ms, 2);
    let verdict = match step.verdict.met {
        true => "met".to_owned(),
        false => format!("not met: {}", step.verdict.blame()),
    };
    format!(
        "{:>9.0} {:>9.0} {:>8} {:>8} {:>8} {:>8} {:>8.3} {:>9}  {verdict}\n",
        step.rate_ops_per_s,
        report.throughput_ops_per_s,
        ms(all.p50),
        ms(all.p99),
        ms(all.p999),
        ms(all.max),
        report.unanswered_percent(),
        or_dash(step.usage.node_cores, 2),
    )
}

/// The result of the ramp.
pub(crate) fn verdict(ramp: &Ramp) -> String {
    let slo = &ramp.slo;
    let lowest = ramp.steps.iter().map(|step| step.rate_ops_per_s).fold(f64::INFINITY, f64::min);
    let mut text = match (ramp.found_ops_per_s, ramp.limit) {
        (None, Limit::Stopped) => format!("\nno rate was found that meets {slo}"),
        (None, _) => format!("\nno rate meets {slo}: even {lowest:.0} operations/s do not"),
        (Some(found), _) if ramp.failure().is_some() => {
            format!("\nFAILED: {found:.0} operations/s met {slo} only in a short step")
        }
        (Some(found), Limit::Objective) => {
            format!("\n{found:.0} operations/s meet {slo} (within {} %)", ramp.precision_percent)
        }
        (Some(found), Limit::Most) => {
            format!("\nat least {found:.0} operations/s meet {slo}: no more was tried (--max-rate)")
        }
        (Some(found), _) => format!("\nat least {found:.0} operations/s meet {slo}"),
    };
    if let Some(shape) = ramp.setup.shape {
        let _ = write!(text, ", on {shape}, {} down", shape.down);
    }
    text.extend(ramp.bottleneck.iter().map(|bottleneck| format!("\nthe limit was {bottleneck}")));
    if ramp.limit == Limit::Generator {
        text += "\nthis is a lower bound: to go higher, `run` several generators with --start-at, and `merge` their reports";
    }
    if let Some(soak) = &ramp.soak {
        let (rate, seconds, percent) = (soak.rate_ops_per_s, soak.report.seconds, SOAK_SHARE * 100.0);
        let _ = write!(text, "\n{rate:.0} operations/s, {percent:.0} % of that, ");
        let _ = match soak.verdict.met {
            true => write!(text, "held for {seconds:.0} s: plan with this"),
            false => write!(text, "did NOT hold for {seconds:.0} s: {}", soak.verdict.blame()),
        };
    }
    text.extend(ramp.stopped.iter().map(|why| format!("\nFAILED: stopped early: {why}")));
    text + "\n"
}
