//! `run`: measures once, and reports the result as a table, as JSON and as a page of plots.

mod options;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;

pub(crate) use self::options::RunArgs;
use crate::{
    bench::{Bench, workload::ResolvedWorkload},
    report::{Report, page, table},
};

pub(crate) async fn run(options: &RunArgs) -> anyhow::Result<Report> {
    let bench = Bench::connect(options).await?;
    let workload = bench.workload();
    let measured = bench.measure(workload.rate, workload.clients, workload.reads, workload.duration).await;
    bench.close().await;
    measured
}

/// Measures, and prints and writes the results. Fails if a guarantee was broken.
pub(crate) async fn command(options: &RunArgs) -> anyhow::Result<ExitCode> {
    let workload = ResolvedWorkload::of(options);
    if let Some(profile) = options.profile {
        eprint!("{}", profile.explanation(&workload));
    }
    if let (Some(rate), None, None) = (workload.rate, options.rate, options.profile) {
        eprintln!(
            "running an open loop at {rate:.0} operations/s; set --rate OPS, or --closed-loop for the highest \
             throughput"
        );
    }
    let files = [&options.json, &options.html].into_iter().flatten();
    files.map(PathBuf::as_path).try_for_each(writable)?;
    let report = run(options).await?;
    print!("{}", table::write(&report));
    if let Some(file) = &options.json {
        write(file, &report.json())?;
    }
    if let Some(file) = &options.html {
        write(file, &page::html(std::slice::from_ref(&report)))?;
    }
    Ok(match report.safety_violations {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

/// Checks that a file can be written, so that a run does not lose its figures at the end.
pub(crate) fn writable(file: &Path) -> anyhow::Result<()> {
    let opened = std::fs::OpenOptions::new().append(true).create(true).open(file);
    opened.map(|_| ()).with_context(|| format!("{} cannot be written", file.display()))
}

pub(crate) fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(file, text).with_context(|| format!("{} cannot be written", file.display()))
}

#[cfg(test)]
pub(crate) use options::tests;
