//! Shows one line on the terminal during a long wait, and removes it afterwards.

use std::{io::IsTerminal, time::Duration};

use tokio::time::sleep;

use crate::common::output;

/// A shorter wait needs no line.
const QUIET: Duration = Duration::from_secs(1);
/// How often the line is updated.
const AGAIN: Duration = Duration::from_secs(2);

/// Waits for `work`. If stderr is a terminal, `line` says what the command waits for.
pub(super) async fn with_status_line<T>(line: impl AsyncFn() -> Option<String>, work: impl Future<Output = T>) -> T {
    if !std::io::stderr().is_terminal() {
        return work.await;
    }
    let mut shown = Shown(false);
    let update = async {
        sleep(QUIET).await;
        loop {
            if let Some(line) = line().await {
                shown.write(&format!("\rwardlock: {line}"));
                shown.0 = true;
            }
            sleep(AGAIN).await;
        }
    };
    tokio::select! {
        done = work => done,
        never = update => never,
    }
}

/// Like [`with_status_line`], for work that makes progress. If stderr is no terminal, each update is a line of its own.
pub(super) async fn with_progress<T>(line: impl Fn() -> String, work: impl Future<Output = T>) -> T {
    let log = async {
        loop {
            sleep(AGAIN).await;
            output::complain(&format!("wardlock: {}\n", line()));
        }
    };
    tokio::select! {
        done = with_status_line(async || Some(line()), work) => done,
        never = log, if !std::io::stderr().is_terminal() => never,
    }
}

/// Whether a line has to be removed.
struct Shown(bool);

impl Shown {
    fn write(&self, text: &str) {
        output::complain(&format!("{text}\x1b[K"));
    }
}

impl Drop for Shown {
    fn drop(&mut self) {
        if self.0 {
            self.write("\r");
        }
    }
}
