//! Stops work on a signal, so that its owner can clean up.

use std::fmt;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The error of work that a signal has stopped.
#[derive(Debug)]
pub(crate) struct Interrupted(pub(crate) &'static str);

impl fmt::Display for Interrupted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for Interrupted {}

/// Runs `work` until it ends or until the first INT, TERM or HUP, which makes it fail with [`Interrupted`]. The owner
/// of a cluster can then end it. The work is dropped at its current await.
pub(crate) async fn interruptible<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::select! {
        done = work => done,
        signal_name = signalled() => Err(Interrupted(signal_name?).into()),
    }
}

/// Waits for the next of these signals, and returns a word for it.
pub(super) async fn signalled() -> std::io::Result<&'static str> {
    Ok(Signals::listen()?.next().await)
}

/// Keeps the signals that arrive while nobody waits for one.
pub(crate) struct Signals([Signal; 3]);

impl Signals {
    pub(crate) fn listen() -> std::io::Result<Signals> {
        Ok(Signals([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?]))
    }

    pub(crate) async fn next(&mut self) -> &'static str {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => "interrupted",
            _ = terminate.recv() => "terminated",
            _ = hangup.recv() => "ended with its terminal",
        }
    }
}
