//! The flag `--check` of the servers.

use std::process::ExitCode;

use clap::{Args, ValueEnum};

use crate::common::{failure::Failure, output};

#[derive(Args, Debug)]
pub(super) struct CheckArgs {
    /// Check the configuration and exit. It opens no port and writes nothing, so it works beside a running server.
    #[arg(long = "check", id = "check", value_name = "SCOPE", num_args = 0..=1, default_missing_value = "all", ignore_case = true)]
    pub(super) scope: Option<Scope>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Scope {
    /// The settings and the files that they name (the default).
    All,
    /// Only the settings, for a host without the certificates and the data.
    Settings,
}

impl Scope {
    pub(super) fn report_success(self) -> Result<ExitCode, Failure> {
        output::say(match self {
            Scope::All => "the configuration is valid",
            Scope::Settings => "the settings are valid; the files that they name were not checked",
        })?;
        Ok(ExitCode::SUCCESS)
    }
}
