//! `wardlock man`: manual pages, made from the help texts.

use std::{path::PathBuf, process::ExitCode};

use clap::{Args, Command};

use crate::common::{failure::Failure, output};

/// Write a man page for each command into a directory.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock man /usr/local/share/man/man1")]
pub(super) struct ManArgs {
    /// Output directory. It is created if it does not exist.
    dir: PathBuf,
}

/// Runs the command.
pub(super) fn run(args: &ManArgs, root: Command) -> Result<ExitCode, Failure> {
    let dir = args.dir.display();
    std::fs::create_dir_all(&args.dir)
        .and_then(|()| clap_mangen::generate_to(root, &args.dir))
        .map_err(|e| Failure::error(format!("cannot write to {dir}: {e}")))?;
    output::print(&format!("the pages are in {dir}; start with wardlock.1\n"))?;
    Ok(ExitCode::SUCCESS)
}
