//! A service that takes a new lock for each order, at a steady rate and with a short deadline.

use std::{cell::Cell, future::ready, rc::Rc, time::Duration};

use futures_util::{StreamExt, stream};
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{SharedTally, result};
use crate::driver::{Driver, Handle};

const DEADLINE: Duration = Duration::from_millis(250);
/// The time between two orders.
const INTERVAL: Duration = Duration::from_millis(50);
/// The time after which an order without a response counts as failed.
const STUCK: Duration = Duration::from_secs(10);

pub(super) struct Orders {
    pub(super) name: String,
    pub(super) driver: Rc<Driver>,
    pub(super) client: Handle,
    pub(super) tally: SharedTally,
}

impl Orders {
    /// Takes orders while `is_open`, until the future is dropped. None waits for an earlier one.
    pub(super) async fn run(&self, is_open: &Cell<bool>) {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let arrivals = stream::poll_fn(|context| ticks.poll_tick(context).map(Some)).filter(|_| ready(is_open.get()));
        arrivals.enumerate().for_each_concurrent(None, |(number, _)| self.take(number)).await;
    }

    async fn take(&self, number: usize) {
        let began = Instant::now();
        let fields =
            json!({"name": format!("order/{}/{number}", self.name), "deadlineMs": DEADLINE.as_millis() as u64});
        let command = self.driver.send("order", Some(self.client), fields);
        let ended = result(&self.driver, command, STUCK).await.unwrap_or_default();
        let took = ended["tookMs"].as_u64().map_or(STUCK, Duration::from_millis);
        let outcome = ended["outcome"].as_str().unwrap_or("no response");
        self.tally.borrow_mut().count_order(&self.name, began, outcome, took.saturating_sub(DEADLINE));
    }
}
