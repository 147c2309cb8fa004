//! Sets up the log, as text or as JSON. In JSON, everything that the process writes to stderr is a record.

mod json;
pub(crate) mod recent;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::IsTerminal,
    sync::atomic::{AtomicBool, Ordering},
};

use tracing::Level;
use tracing_subscriber::{EnvFilter, layer::SubscriberExt, util::SubscriberInitExt};
use wardlock_client::internal::variable;
use wardlock_link::log_queue;
use wardlock_node::config::LogFormat;

use super::{record, stderr};

const FILTER_VARIABLE: &str = "WARDLOCK_LOG";

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Sets the format of this process. Events keep the format that the log was started with.
pub fn set_format(format: LogFormat) {
    IS_JSON.store(format == LogFormat::Json, Ordering::Relaxed);
}

pub(crate) fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Logs to stderr as `WARDLOCK_LOG` says. The default is `info`, but only errors of the consensus library: it warns
/// at each attempt to reach each replica, while [`wardlock_node::host`] reports an unreachable replica once. Two of its
/// modules report a normal shutdown as an error.
pub(crate) fn start_for_server() {
    stderr::never_block();
    start(wardlock_node::raft::LOG_FILTER);
}

/// Logs to stderr with this filter, unless `WARDLOCK_LOG` has another. A log that has started before stays.
pub(crate) fn start(default: &str) {
    let filter = variable(FILTER_VARIABLE).and_then(|filter| EnvFilter::try_new(filter.to_str()?).ok());
    let filter = filter.unwrap_or_else(|| EnvFilter::new(default));
    if is_json() {
        let _ = tracing_subscriber::registry().with(json::JsonLayer).with(filter).try_init();
        return;
    }
    let ansi = std::io::stderr().is_terminal();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(ansi).with_writer(record::stderr).try_init();
}

/// Formats an error that is printed whatever the filter says.
pub(super) fn error_line(target: &str, text: &str) -> String {
    match is_json() {
        true => json::line(Level::ERROR, target, text.trim_start_matches("wardlock: ").trim_end()),
        false => text.to_owned(),
    }
}

/// Writes a line that is no error to stderr, whatever the filter says.
pub(crate) fn note(line: &str) {
    stderr::write(if is_json() { json::line(Level::INFO, "wardlock", line) } else { format!("wardlock: {line}\n") });
}

/// Makes a panic log its message and abort the process, because a node must not go on without one of its tasks. The
/// release profile says so, too, but a packaged crate is built without the workspace's profiles.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let mut text = format!("thread '{}' {panic}\n", std::thread::current().name().unwrap_or("<unnamed>"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text += &format!("stack backtrace:\n{backtrace}");
        }
        // The standard hook would wait for ever for a stalled stderr.
        stderr::queue(error_line("panic", &text));
        log_queue::flush();
        std::process::abort();
    }));
}
