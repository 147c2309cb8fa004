//! Plots useful work and latency against the offered load.

use super::{
    FOOT,
    axis::Axis,
    format, head,
    plot::{Line, Plot},
};

/// One load on one front.
pub(crate) struct Point {
    /// In multiples of the capacity.
    pub(crate) offered: f64,
    pub(crate) useful_per_s: f64,
    pub(crate) p99_ms: Option<f64>,
    pub(crate) modest_p99_ms: Option<f64>,
}

/// Returns a page with a line for each front.
pub(crate) fn html(lead: &str, fronts: &[(String, Vec<Point>)]) -> String {
    let all = || fronts.iter().flat_map(|(_, points)| points);
    let plot = |title, caption: &str, y, value: fn(&Point) -> Option<f64>| {
        let lines = fronts.iter().enumerate().map(|(style, (name, points))| Line {
            name: name.clone(),
            style,
            points: points.iter().map(|point| (point.offered, value(point))).collect(),
            marked: true,
            joined: true,
        });
        let x = Axis::from_zero("offered load ÷ capacity", all().map(|point| point.offered).fold(0.0, f64::max));
        let (caption, lines) = (caption.to_owned(), lines.collect());
        Plot { title, caption, x, y, lines, level: None, alarms: Vec::new(), probes: Vec::new() }.figure()
    };
    let rate = Axis::from_zero("locks per second", all().map(|point| point.useful_per_s).fold(0.0, f64::max));
    let latency = || Axis::latency(all().flat_map(|point| [point.p99_ms, point.modest_p99_ms]).flatten());
    let plots = [
        plot("Useful work", "Locks that were granted in time, and released.", rate, |point| Some(point.useful_per_s)),
        plot("Latency", "p99 of the acquires that were granted.", latency(), |point| point.p99_ms),
        plot("A modest client", "p99 of another client's acquires.", latency(), |point| point.modest_p99_ms),
    ];
    let (head, lead, plots) = (head("Overload"), format::escape(lead), plots.concat());
    format!("{head}<p class=\"lead\">{lead}</p></header>\n<div class=\"plots\">{plots}</div>\n{FOOT}")
}
