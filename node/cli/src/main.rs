//! The `wardlock` binary, with every command of Wardlock.

#![forbid(unsafe_code)]

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::Write,
};

use wardlock_allocator as _;
use wardlock_link::log_queue;

fn main() -> std::process::ExitCode {
    // A node must not go on without one of its tasks. The release profile says so, too, but a packaged crate is built
    // without the workspace's profiles.
    std::panic::set_hook(Box::new(|panic| {
        let mut text = format!("thread '{}' {panic}\n", std::thread::current().name().unwrap_or("<unnamed>"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text += &format!("stack backtrace:\n{backtrace}");
        }
        // The standard hook would wait for ever for a stalled stderr.
        log_queue::push(text.len(), Box::new(move || drop(std::io::stderr().write_all(text.as_bytes()))));
        log_queue::flush();
        std::process::abort();
    }));
    wardlock::cli::main()
}
