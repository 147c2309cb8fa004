//! The page of a ramp: its result, and the latency at each rate beside the objective.

use super::{
    FOOT,
    axis::Axis,
    format::{escape, number, span},
    head, overview, percentiles,
    plot::{Line, Plot},
    runs,
};
use crate::{
    capacity::ramp::{Ramp, Step, text},
    report::{
        Report,
        metric::{Metric, Rank},
        slo::Slo,
    },
};

pub(crate) fn html(ramp: &Ramp) -> String {
    let reports: Vec<Report> = ramp.steps.iter().chain(&ramp.soak).map(|step| step.report.clone()).collect();
    if reports.is_empty() {
        return super::html(&[]);
    }
    let mut page = head(&match (ramp.found_ops_per_s, ramp.failure()) {
        (_, Some(why)) => format!("Failed: {why}"),
        (Some(found), None) => {
            let bound = if ramp.is_lower_bound() { "At least " } else { "" };
            format!("{bound}{} operations/s meet {}", number(found), ramp.slo)
        }
        (None, None) => format!("No rate meets {}", ramp.slo),
    });
    let result: String = text::verdict(ramp).trim().lines().map(|line| format!("<p>{}</p>", escape(line))).collect();
    let plots = [Some(plot(ramp)), percentiles::of_many(&reports, &runs::names(&reports))];
    overview(&reports, &result, &plots, &mut page);
    page + FOOT
}

fn plot(ramp: &Ramp) -> Plot {
    let objective = ramp.slo.parse::<Slo>().ok().and_then(|slo| slo.latency());
    let metric = objective.map_or(Metric::Latency("all", Rank::P99), |(metric, _)| metric);
    let mut steps = Vec::from_iter(&ramp.steps);
    steps.sort_by(|a, b| a.rate_ops_per_s.total_cmp(&b.rate_ops_per_s));
    let points = |steps: &[&Step], metric: Metric| {
        Vec::from_iter(steps.iter().map(|step| (step.rate_ops_per_s, metric.of(&step.report))))
    };
    let line = |style, name: String, points, joined| Line { name, style, points, marked: true, joined };
    let mut lines = vec![
        line(0, metric.name(), points(&steps, metric), true),
        line(1, "p50".to_owned(), points(&steps, Metric::Latency("all", Rank::P50)), true),
    ];
    lines.extend(
        ramp.soak.iter().map(|soak| line(2, format!("{} of the soak", metric.name()), points(&[soak], metric), false)),
    );
    let values = lines.iter().flat_map(|line| &line.points).filter_map(|(_, ms)| *ms);
    let values = Vec::from_iter(values.chain(objective.map(|(_, ms)| ms)));
    if let Some(found) = ramp.found_ops_per_s {
        let ends = [f64::min, f64::max].map(|end| (found, values.iter().copied().reduce(end)));
        lines.push(line(3, format!("highest rate: {}/s", number(found)), ends.to_vec(), true));
    }
    let probe = |step: &&Step| {
        let latency = metric.of(&step.report).map(span).unwrap_or_default();
        (step.rate_ops_per_s, format!("{}/s\n{}  {latency}", number(step.rate_ops_per_s), metric.name()))
    };
    Plot {
        title: "Latency against rate",
        caption: "A mark for each step, at the rate that was offered.".to_owned(),
        x: Axis::from_zero("operations per second", steps.last().map_or(0.0, |step| step.rate_ops_per_s)),
        y: Axis::latency(values.into_iter()),
        lines,
        level: objective.map(|(_, ms)| (ms, format!("objective: {}", span(ms)))),
        alarms: Vec::from_iter(steps.iter().filter(|it| it.report.errors > 0).map(|it| it.rate_ops_per_s)),
        probes: steps.iter().map(probe).collect(),
    }
}
