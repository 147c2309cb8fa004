//! Sets up the async runtime and the log of a command.

use std::{io::IsTerminal, process::ExitCode};

use clap::builder::RangedU64ValueParser;
use wardlock_node::threads::{self, gateway_runtime};

use super::{failure::Failure, record, stderr};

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

/// Logs to stderr as `WARDLOCK_LOG` says. The default is `info`, but only errors of the consensus library: it warns
/// at each attempt to reach each replica, while [`wardlock_node::host`] reports an unreachable replica once. Two of its modules
/// report a normal shutdown as an error. A release build has no level below `info`, because the library's finer traces
/// cost CPU time even if they are off.
pub(crate) fn log_to_stderr() {
    stderr::never_block();
    log_with(wardlock_node::raft::LOG_FILTER);
}

/// Logs to stderr with this filter, unless `WARDLOCK_LOG` has another.
pub(crate) fn log_with(default: &str) {
    let filter = tracing_subscriber::EnvFilter::try_from_env("WARDLOCK_LOG");
    let filter = filter.unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(default));
    let ansi = std::io::stderr().is_terminal();
    // If logging has started before, as in tests, that stays.
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(ansi).with_writer(record::stderr).try_init();
}
