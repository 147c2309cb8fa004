//! Sets up the async runtime of a command.

use std::process::ExitCode;

use clap::builder::RangedU64ValueParser;
use wardlock_node::threads::{self, gateway_runtime};

use super::failure::Failure;

/// Runs a command on a runtime with one thread, because it mostly waits for the network.
pub(crate) fn block_on(command: impl Future<Output = Result<ExitCode, Failure>>) -> Result<ExitCode, Failure> {
    block_on_threads(1, command)
}

/// Runs a command that serves a gateway. Its tasks are spread over this many threads.
pub(crate) fn block_on_threads(
    threads: usize,
    command: impl Future<Output = Result<ExitCode, Failure>>,
) -> Result<ExitCode, Failure> {
    let runtime = gateway_runtime("http", threads).map_err(|e| Failure::error(format!("cannot start: {e}")))?;
    let done = threads::block_on(&runtime, command);
    // Tasks that still wait, for example for stdin, must not delay the end of the process.
    runtime.shutdown_background();
    done
}

/// The parser for a number of threads.
pub(crate) fn thread_count(min: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(min..=threads::MAX as u64)
}
