//! `wardlock completions`: completion scripts for shells.

use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;

use crate::common::{failure::Failure, output};

/// Print the completion script for a shell.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock completions bash > /etc/bash_completion.d/wardlock")]
pub(super) struct CompletionsArgs {
    /// Shell to generate the script for.
    shell: Shell,
}

/// Runs the command.
pub(super) fn run(args: &CompletionsArgs, mut root: Command) -> Result<ExitCode, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut root, "wardlock", &mut script);
    output::print(&String::from_utf8_lossy(&script))?;
    Ok(ExitCode::SUCCESS)
}
