//! Writes runs as one HTML page with plots, which a browser shows without a network, a library or a server.
//!
//! The plots are SVG. A short script shows figures under the pointer; without it, and in print, nothing is missing.
//! The colours follow the reader's preference for light or dark.
//!
//! # Promises
//! 1. The page depends only on the reports and loads nothing, which its content security policy also forbids.
//! 2. All text from reports is escaped, so a hostile report cannot add an element or a script.
//! 3. A value that could not be measured is a dash or a gap. A kind of operation that did not occur has no row and no
//!    plot.
//! 4. If a run has safety violations, the page says that it failed before it shows any figure.
//!
//! The page does not contain the raw histograms; the JSON file does.

mod axis;
mod command;
mod format;
mod heat;
mod load_curve;
mod over_time;
pub(crate) mod overload;
mod percentiles;
mod plot;
pub(crate) mod ramp;
mod runs;
mod tables;

use std::fmt::Write;

pub(crate) use command::{PageArgs, command};

use crate::report::Report;

/// Up to this number of runs, all are shown unfolded.
const UNFOLDED: usize = 3;

/// The end of a page.
const FOOT: &str = concat!("<script>\n", include_str!("page/hover.js"), "</script>\n</body>\n</html>\n");

/// Returns the page.
pub(crate) fn html(reports: &[Report]) -> String {
    let names = runs::names(reports);
    let title = match reports {
        [] => "Load test".to_owned(),
        [one] => format!("Load test of {} over {}", one.env.system, one.env.protocol),
        many => format!("Load test: {} runs", many.len()),
    };
    let mut page = head(&title);
    match reports {
        [] => page.push_str("<p class=\"lead\">There is no run to show.</p></header>\n"),
        [report] => {
            let _ = writeln!(page, "<p class=\"lead\">{}</p></header>", format::escape(&lead(report)));
            page.push_str(&run(report));
        }
        many => {
            let plots = [load_curve::of_many(many, &names), percentiles::of_many(many, &names)];
            overview(many, "", &plots, &mut page);
        }
    }
    page + FOOT
}

/// The start of a page, up to its title.
fn head(title: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>{title}</title>\n<style>\n{}</style>\n</head>\n\
         <body>\n<header><h1>{title}</h1>",
        include_str!("page/style.css"),
        title = format::escape(title),
    )
}

/// Adds a comparison of all runs, and then each run. `result` is HTML that comes first.
fn overview(reports: &[Report], result: &str, plots: &[Option<plot::Plot>], page: &mut String) {
    let names = &runs::names(reports);
    let first = &reports[0].env;
    let machine = match reports.iter().all(|report| (&report.env.cpu, report.env.cores) == (&first.cpu, first.cores)) {
        true => format!("All on {}, {}.", first.cpu, format::several(u64::from(first.cores), "core")),
        false => "On different machines: their figures are not comparable.".to_owned(),
    };
    let _ = writeln!(page, "<p class=\"lead\">{}</p></header>", format::escape(&machine));
    for (report, name) in reports.iter().zip(names).filter(|(report, _)| report.safety_violations > 0) {
        let _ = writeln!(
            page,
            "<div class=\"banner bad\" role=\"note\"><strong>{} failed:</strong> {}.</div>",
            format::escape(name),
            format::several(report.safety_violations, "safety violation")
        );
    }
    let plots: String = plots.iter().flatten().map(|plot| plot.figure()).collect();
    let _ = writeln!(page, "{result}<div class=\"plots\">{plots}</div>{}", runs::table(reports, names));
    for (index, (report, name)) in reports.iter().zip(names).enumerate() {
        let open = if reports.len() <= UNFOLDED { " open" } else { "" };
        let _ = writeln!(
            page,
            "<details class=\"run\"{open}><summary><h2>{}</h2></summary><p class=\"lead\" id=\"run-{}\">{}</p>{}</details>",
            format::escape(name),
            index + 1, // A browser unfolds the element that contains the target of a link.
            format::escape(&lead(report)),
            run(report)
        );
    }
}

/// Describes a run in one sentence.
fn lead(report: &Report) -> String {
    let (env, workload) = (&report.env, &report.workload);
    let schedule = match workload.rate {
        Some(rate) => format!("open loop ({}) at {} operations/s", workload.schedule, format::number(rate)),
        None => "closed loop".to_owned(),
    };
    format!(
        "{} % reads, {}, {}, {}; {}, {}; {} s from {}",
        format::short(workload.reads),
        format::several(u64::from(workload.clients), "client"),
        format::several(workload.names, "name"),
        schedule,
        format::several(u64::from(env.nodes), "node"),
        format::several(u64::from(env.shards), "shard"),
        format::short(report.seconds),
        env.started_at
    )
}

/// Returns the figures and plots of a run.
fn run(report: &Report) -> String {
    let plots =
        over_time::plots(report).into_iter().chain(percentiles::of_one(report)).chain(load_curve::of_one(report));
    let plots: String = plots.map(|plot| plot.figure()).collect();
    format!(
        "{}{}{}<div class=\"plots\">{plots}</div><div class=\"plots\">{}</div>{}",
        tables::warnings(report),
        tables::headline(report),
        tables::kinds(report),
        heat::figures(report),
        tables::circumstances(report)
    )
}

#[cfg(test)]
mod tests;
