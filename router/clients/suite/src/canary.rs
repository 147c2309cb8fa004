//! Notices when the machine stalls.
//!
//! A correct client loses its locks and gives up its calls if the cluster stands still for seconds. A scenario that
//! fails in this way during a stall says nothing about the client.

use std::{net::SocketAddr, time::Duration};

use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::api;

/// The time between two writes.
const INTERVAL: Duration = Duration::from_millis(200);
/// A write that takes longer than this shows a stall. On an idle machine it takes milliseconds.
const STALL: Duration = Duration::from_secs(2);

/// Writes to a cluster again and again, until it is dropped.
pub(crate) struct Canary(watch::Receiver<Progress>);

struct Progress {
    last_write: Instant,
    last_stall: Option<Instant>,
}

impl Canary {
    pub(crate) fn start(gateway: SocketAddr) -> Canary {
        let (progress, receiver) = watch::channel(Progress { last_write: Instant::now(), last_stall: None });
        tokio::spawn(async move {
            // Several paths reach all shards.
            for path in (0..8).cycle().take_while(|_| !progress.is_closed()) {
                sleep(INTERVAL).await;
                let _ = api::call(gateway, "PUT", &format!("/config/canary/{path}"), &json!({"value": ""})).await;
                progress.send_modify(|progress| {
                    *progress = Progress { last_write: Instant::now(), last_stall: progress.stall() };
                });
            }
        });
        Canary(receiver)
    }

    pub(crate) fn has_stalled_since(&self, time: Instant) -> bool {
        self.0.borrow().stall() > Some(time)
    }
}

impl Progress {
    /// Returns the latest moment of a stall, which may be now.
    fn stall(&self) -> Option<Instant> {
        (self.last_write.elapsed() > INTERVAL + STALL).then(Instant::now).or(self.last_stall)
    }
}
