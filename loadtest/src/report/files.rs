//! Reads reports, ramps and sweeps from files, which may be damaged or of another kind.
//!
//! # Promises
//! 1. A file larger than [`LARGEST`] is refused without reading it completely.
//! 2. The schema is checked before the fields, so an old file is called old and not damaged.
//! 3. Each error names the file, and the command that writes a correct one.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use crate::{
    args::read_text,
    capacity::{
        ramp::{self, Ramp},
        sweep_file::{self, GatewayCell, Sweep},
    },
    report::Report,
};

/// Far above the size of any report.
const LARGEST: u64 = 512 << 20;

/// The content of a file.
#[derive(Default)]
pub(crate) struct Saved {
    /// At least one. Those of a ramp are its steps, and then its soak.
    pub(crate) reports: Vec<Report>,
    pub(crate) ramp: Option<Ramp>,
    /// The loads of a sweep that went through a gateway.
    pub(crate) gateways: Vec<GatewayCell>,
}

pub(crate) fn all(paths: &[PathBuf]) -> anyhow::Result<Vec<Saved>> {
    paths.iter().map(|path| read(path)).collect()
}

/// Reads one report, a list or log of them, a ramp or a sweep.
pub(crate) fn read(path: &Path) -> anyhow::Result<Saved> {
    let saved = parse(value(path)?).with_context(|| path.display().to_string())?;
    ensure!(!saved.reports.is_empty(), "{}: the file has no run", path.display());
    Ok(saved)
}

fn parse(value: Value) -> anyhow::Result<Saved> {
    let mut saved = Saved::default();
    if value.get("cells").is_some() {
        let sweep = sweep_of(value)?;
        saved.reports = sweep.cells.into_iter().map(|cell| cell.report.with_all_failures()).collect();
        saved.gateways = sweep.gateways;
    } else if value.get("found_ops_per_s").is_some() {
        check_schema(&value, "ramp", ramp::SCHEMA)?;
        let mut ramp: Ramp = serde_json::from_value(value).context("this ramp is incomplete")?;
        for step in ramp.steps.iter_mut().chain(&mut ramp.soak) {
            step.report = std::mem::take(&mut step.report).with_all_failures();
            saved.reports.push(step.report.clone());
        }
        saved.ramp = Some(ramp);
    } else {
        let list = if let Value::Array(elements) = value { elements } else { vec![value] };
        saved.reports =
            list.into_iter().map(|it| Ok(report(it)?.with_all_failures())).collect::<anyhow::Result<_>>()?;
    }
    Ok(saved)
}

/// Reads a sweep as it is, in order to continue it.
pub(crate) fn sweep(path: &Path) -> anyhow::Result<Sweep> {
    let value = value(path)?;
    if value.get("cells").is_none() {
        bail!("{}: not a sweep; `wardlock-loadtest sweep --json FILE` writes one", path.display());
    }
    sweep_of(value).with_context(|| path.display().to_string())
}

/// Reads JSON, or the lines of a log that `--json -` has written.
fn value(path: &Path) -> anyhow::Result<Value> {
    let text = read_text(path, LARGEST)?;
    let in_log = |error: serde_json::Error| {
        let lines = text.lines().filter_map(|line| line.find(r#"{"schema":"#).map(|start| &line[start..]));
        let mut found = lines.map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
        match found.len() {
            0 => Err(error),
            1 => Ok(found.remove(0)),
            _ => Ok(Value::Array(found)),
        }
    };
    (serde_json::from_str(&text).or_else(in_log))
        .with_context(|| format!("{} is not JSON; `wardlock-loadtest run --json FILE` writes a report", path.display()))
}

fn check_schema(value: &Value, what: &str, schema: u32) -> anyhow::Result<()> {
    let found = value["schema"].as_u64().with_context(|| format!("this is not a {what}: it has no \"schema\""))?;
    ensure!(
        found == u64::from(schema),
        "this {what} has schema {found}, and this binary reads schema {schema}: measure again with it"
    );
    Ok(())
}

fn sweep_of(value: Value) -> anyhow::Result<Sweep> {
    check_schema(&value, "sweep", sweep_file::SCHEMA)?;
    for cell in value["cells"].as_array().map_or(&[][..], Vec::as_slice) {
        report(cell["report"].clone())?;
    }
    serde_json::from_value(value).context("this sweep is incomplete")
}

fn report(value: Value) -> anyhow::Result<Report> {
    Report::parse(&value.to_string()).context("`wardlock-loadtest run --json FILE` writes a report that can be read")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::report::fixture::{Case, report as made};

    fn read_back(text: &str) -> Result<Vec<Report>, String> {
        let file = tempfile::Builder::new().prefix("wardlock-load-").tempfile().expect("a file");
        std::fs::write(&file, text).expect("a file");
        read(file.path()).map(|saved| saved.reports).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn reports_logs_sweeps_and_the_ramps_of_0_4_0_are_read() {
        let report = made(&Case { seconds: 2, ..Case::default() });
        let line = serde_json::to_string(&report).unwrap();
        let cell = json!({"nodes": 3, "shards": 16, "clients": 1000, "reads": 80, "report": report});
        let step = json!({"rate_ops_per_s": 5, "met": true, "why": [], "generator": null, "report": report});
        let ramp = json!({"schema": 1, "slo": "p99<10ms", "precision_percent": 5, "steps": [step], "found_ops_per_s": 5,
            "limit": "most", "soak": step});
        for (text, reports) in [
            (format!("\u{feff}{}", report.json()), 1),
            (format!("[{line},{line}]"), 2),
            (format!("connected\r\n{line}\r\n\r\n[pod/load-1] {line}\r\n"), 2),
            (json!({"schema": 1, "cells": [cell, cell, cell]}).to_string(), 3),
            (ramp.to_string(), 2),
        ] {
            assert_eq!(read_back(&text).map(|all| all.len()), Ok(reports));
        }
    }

    #[test]
    fn the_failures_of_an_old_report_count_in_its_percentiles() {
        let mut old = made(&Case { seconds: 2, throughput: 1_200.0, ..Case::default() });
        (old.errors, old.generator.dropped) = (20, 30);
        let read = read_back(&old.json()).unwrap().remove(0);
        assert_eq!((read.errors, read.latency_ms.write.failed, read.latency_ms.all.p99), (50, 10, Some(10_000.0)));
    }

    #[test]
    fn an_error_names_the_file_and_the_reason() {
        let old = read_back("{\"schema\": 1, \"clients\": 3}").expect_err("old");
        assert!(old.contains("wardlock-load-") && old.contains("schema 1, and this binary reads schema 2"), "{old}");
        let cut = read_back("{\"schema\": 2, \"env\": ").expect_err("cut");
        assert!(cut.contains("not JSON") && cut.contains("EOF"), "{cut}");
        let other = read_back("{\"a\": 1}").expect_err("something else");
        assert!(other.contains("not the report"), "{other}");
        assert!(read_back("[]").expect_err("empty").contains("has no run"));
        let missing = read(Path::new("/nonexistent/x.json")).map_err(|error| format!("{error:#}"));
        assert!(missing.is_err_and(|error| error.contains("/nonexistent/x.json cannot be opened")));
    }
}
