//! `report`: makes a page from report files.

use std::{path::PathBuf, process::ExitCode};

use anyhow::Context;

use crate::report::{Report, files};

const EXAMPLES: &str = "\
Examples:
  wardlock-loadtest report figures.json --html figures.html
  wardlock-loadtest report wardlock.json etcd.json zookeeper.json --html peers.html
  wardlock-loadtest report sweep.json --html sweep.html";

/// Make a page of plots from reports: a single HTML file that needs nothing else.
///
/// Shows several reports side by side, and then one by one. The files are those of `run --json` and of `sweep --json`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PageArgs {
    /// Files with reports or sweeps.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// File for the page.
    #[arg(long, value_name = "OUT")]
    html: PathBuf,
}

pub(crate) fn command(options: &PageArgs) -> anyhow::Result<ExitCode> {
    let mut reports: Vec<Report> = Vec::new();
    for file in &options.files {
        reports.extend(files::reports(file).map_err(|error| anyhow::anyhow!("{error:#}"))?);
    }
    let html = &options.html;
    std::fs::write(html, super::html(&reports)).with_context(|| format!("{} cannot be written", html.display()))?;
    eprintln!(
        "wrote {}: {}",
        html.display(),
        match reports.len() {
            1 => "one run".to_owned(),
            many => format!("{many} runs"),
        }
    );
    Ok(ExitCode::SUCCESS)
}
