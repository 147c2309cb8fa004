//! Messages on stderr that cannot block the supervision of a command.

use std::{io::Write, time::Duration};

/// How long a last message on stderr may take.
const LAST_WORDS: Duration = Duration::from_millis(200);

/// Prints a line on stderr from a thread of its own, so that a full or closed pipe delays nothing. Completes when it
/// is printed.
pub fn say(line: impl Into<String>) -> impl Future<Output = ()> {
    let line = line.into();
    let (sender, printed) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().spawn(move || {
        let _ = writeln!(std::io::stderr(), "wardlock: {line}");
        let _ = sender.send(());
    });
    async move {
        if thread.is_ok() {
            let _ = printed.await;
        }
    }
}

/// Like [`say`], for a line just before this process ends.
pub(super) async fn last_words(line: impl Into<String>) {
    let _ = tokio::time::timeout(LAST_WORDS, say(line)).await;
}
