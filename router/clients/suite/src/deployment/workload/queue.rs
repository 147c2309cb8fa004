//! Workers that wait for one lock throughout a step. The order of their grants shows whether they kept their places.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use serde_json::Value;

use super::{TTL, worker::Worker};
use crate::{api, driver::Handle, process::retry};

pub(crate) struct Queue<'a> {
    holder: (&'a Worker, Handle),
    waiters: Vec<(&'a Worker, Handle)>,
}

impl<'a> Queue<'a> {
    /// Lets the first worker take the lock, and the others wait for it in their order.
    pub(super) async fn form(name: String, workers: Vec<&'a Worker>, api: SocketAddr) -> Result<Queue<'a>> {
        let (first, others) = workers.split_first().context("there is no worker")?;
        let mut queue = Queue { holder: (first, first.request(&name, Some(TTL))), waiters: Vec::new() };
        first.grant(queue.holder.1).await.with_context(|| format!("{} does not get {name}", first.name))?;
        for worker in others {
            queue.waiters.push((worker, worker.request(&name, None)));
            retry(TTL, async || {
                let lock = api::get(api, &format!("/locks/{name}"), &Value::Null).await?;
                ensure!(lock["queueLength"] == queue.waiters.len(), "{} does not wait for {name}", worker.name);
                Ok(())
            })
            .await?;
        }
        Ok(queue)
    }

    /// Passes the lock through the queue, and returns the number of lost places.
    pub(super) async fn drain(&self) -> usize {
        let (holder, guard) = self.holder;
        let turns = self.waiters.iter().map(async |(worker, guard)| {
            let token = worker.grant(*guard).await?;
            worker.unlock(*guard).await;
            Some(token)
        });
        let (_, tokens) = tokio::join!(holder.unlock(guard), join_all(turns));
        lost_places(&tokens)
    }
}

/// Counts the waiters that got no fencing token, or a higher one than a waiter behind them.
fn lost_places(tokens: &[Option<u64>]) -> usize {
    let has_lost = |place: &usize| {
        tokens[*place].is_none_or(|token| tokens[place + 1..].iter().flatten().any(|behind| *behind < token))
    };
    (0..tokens.len()).filter(has_lost).count()
}

#[cfg(test)]
mod tests {
    use super::lost_places;

    #[test]
    fn a_waiter_that_fails_or_is_overtaken_has_lost_its_place() {
        assert_eq!(lost_places(&[Some(1), Some(2), Some(5)]), 0);
        assert_eq!(lost_places(&[Some(5), Some(1), Some(2)]), 1);
        assert_eq!(lost_places(&[Some(1), None, Some(2)]), 1);
        assert_eq!(lost_places(&[Some(5), Some(2), Some(1)]), 2);
    }
}
