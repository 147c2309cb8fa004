//! `report`: makes a page from report files.

use std::{path::PathBuf, process::ExitCode};

use crate::{
    bench::run::write,
    report::files::{self, Saved},
};

const EXAMPLES: &str = "\
Examples:
  wardlock-loadtest report figures.json --html figures.html
  wardlock-loadtest report wardlock.json etcd.json zookeeper.json --html peers.html
  wardlock-loadtest report sweep.json --html sweep.html";

/// Make a page of plots from reports: a single HTML file that needs nothing else.
///
/// Shows several reports side by side, and then one by one. The files are from `--json` of `run`, `ramp` or `sweep`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PageArgs {
    /// Files with reports, ramps or sweeps.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// File for the page.
    #[arg(long, value_name = "OUT")]
    html: PathBuf,
}

pub(crate) fn command(options: &PageArgs) -> anyhow::Result<ExitCode> {
    let saved = files::all(&options.files)?;
    let reports = Vec::from_iter(saved.iter().flat_map(|file| file.reports.clone()));
    let page = match &saved[..] {
        [Saved { ramp: Some(ramp), .. }] => super::ramp::html(ramp),
        _ => super::html(&reports),
    };
    let html = &options.html;
    write(html, &page)?;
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
