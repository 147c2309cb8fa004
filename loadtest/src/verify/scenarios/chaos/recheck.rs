//! `recheck`: checks saved histories, so that the verdicts can be compared with those of another checker.

use std::{
    fs::File,
    io::{self, BufReader, Write},
    path::PathBuf,
    process::ExitCode,
};

use anyhow::Context;

use super::checker::CompleteHistory;
use crate::verify::checks::linearizability::Verdict;

/// Check the histories that `chaos --histories` has saved.
///
/// Prints a line for each: linearizable, violation or undecided. The reasons go to standard error.
///
/// Exit status: 0 if all histories are linearizable, else 1.
#[derive(clap::Args)]
pub(crate) struct RecheckArgs {
    /// The file of histories.
    file: PathBuf,
}

pub(crate) fn command(options: &RecheckArgs) -> anyhow::Result<ExitCode> {
    let path = options.file.display();
    let file = File::open(&options.file).with_context(|| format!("cannot read {path}"))?;
    let mut histories =
        serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter::<CompleteHistory>().peekable();
    anyhow::ensure!(histories.peek().is_some(), "{path} has no histories");
    let mut status = ExitCode::SUCCESS;
    for history in histories {
        let history = history.with_context(|| format!("cannot read {path} as a file of `chaos --histories`"))?;
        let (verdict, reason) = match history.check() {
            Verdict::Linearizable => ("linearizable", None),
            Verdict::Violation(reason) => ("violation", Some(reason)),
            Verdict::Undecided(reason) => ("undecided", Some(reason)),
        };
        writeln!(io::stdout(), "{verdict}")?;
        if let Some(reason) = reason {
            eprint!("{reason}");
            status = ExitCode::FAILURE;
        }
    }
    Ok(status)
}
