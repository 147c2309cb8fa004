//! Opens and closes all sessions, some hundreds at a time.

use std::{io::IsTerminal, pin::pin};

use anyhow::anyhow;
use futures_util::{Stream, StreamExt, stream};

use super::client::LoadContext;
use crate::drivers::Failure;

/// The number of concurrent requests.
const AT_ONCE: usize = 500;

/// Opens sessions 0 to `count - 1`.
pub(crate) async fn open(load: &LoadContext, count: u32) -> anyhow::Result<()> {
    let mut opening = stream::iter(0..count).map(|session| load.open(session)).buffer_unordered(AT_ONCE);
    let mut opened = 0_u32;
    let shown = count >= 5_000 && std::io::stderr().is_terminal();
    while let Some(result) = opening.next().await {
        result.map_err(|failure| {
            let advice = if failure.0 == Failure::DENIED { "; the role needs `write lock` on --prefix" } else { "" };
            anyhow!("a session cannot be opened: {failure}{advice}")
        })?;
        opened += 1;
        if shown && opened.is_multiple_of(1_000) {
            eprint!("\ropening sessions: {opened} of {count}");
        }
    }
    if shown {
        eprintln!();
    }
    Ok(())
}

/// Closes the sessions. If that fails, the TTL ends the session.
pub(crate) async fn close(load: &LoadContext, count: u32) {
    until_hopeless(stream::iter(0..count).map(|session| async move { load.target.close(session).await.is_ok() })).await;
}

/// Runs calls that return whether they were answered. Gives up after a whole batch of failures in a row, because each
/// further batch would wait for its timeout, too.
pub(crate) async fn until_hopeless(calls: impl Stream<Item = impl Future<Output = bool>>) {
    let mut results = pin!(calls.buffer_unordered(AT_ONCE));
    let mut failures = 0;
    while failures < AT_ONCE
        && let Some(is_answered) = results.next().await
    {
        failures = if is_answered { 0 } else { failures + 1 };
    }
}
