//! How evenly the sockets are spread over the gateways.
//!
//! A client can only choose among the gateways of its [pool](Pool). So a gateway's *share* is the number of sockets in its
//! pool, divided by the number of gateways there.
//!
//! With 300 clients that choose among three gateways at random, a share is 100 sockets with a standard deviation of 8.
//! Each count is a mean over one maximum connection age, in which every client chooses again. That brings the deviation
//! to about 6, so the limit lies five deviations above the share.

use std::{fmt, net::SocketAddr};

use anyhow::{Context, Result};
use tokio::time::sleep;

use super::{
    report,
    servers::{MAX_CONNECTION_AGE, Pool},
};
use crate::api;

/// The highest allowed ratio of a gateway's sockets to its share.
const LIMIT: f64 = 1.3;
/// The part of the clients that must be connected. The others may be between two connections.
const CONNECTED: f64 = 0.9;
const SAMPLES: u32 = 10;

pub(super) struct Spread {
    /// The name and the mean number of sockets of each gateway, by pool.
    pools: Vec<Vec<(String, f64)>>,
    clients_per_pool: usize,
}

impl Spread {
    pub(super) async fn measure(pools: &[Pool], clients_per_pool: usize) -> Result<Spread> {
        let zeros = |pool: &Pool| pool.gateways.iter().map(|(name, _)| (name.clone(), 0.0)).collect();
        let mut spread = Spread { pools: pools.iter().map(zeros).collect(), clients_per_pool };
        for _ in 0..SAMPLES {
            sleep(MAX_CONNECTION_AGE / SAMPLES).await;
            let gateways = pools.iter().flat_map(|pool| &pool.gateways);
            for ((name, probes), (_, mean)) in gateways.zip(spread.pools.iter_mut().flatten()) {
                *mean += sockets(*probes).await.with_context(|| name.clone())? / f64::from(SAMPLES);
            }
        }
        Ok(spread)
    }

    pub(super) fn is_even(&self) -> bool {
        self.is_connected() && self.highest_ratio() <= LIMIT
    }

    pub(super) fn summary(&self) -> String {
        if self.is_connected() {
            format!("the busiest gateway has {:.2} times its share, and may have {LIMIT}", self.highest_ratio())
        } else {
            format!("not all of the {} clients of each pool are connected", self.clients_per_pool)
        }
    }

    fn is_connected(&self) -> bool {
        self.pools.iter().all(|pool| total(pool) >= CONNECTED * self.clients_per_pool as f64)
    }

    fn highest_ratio(&self) -> f64 {
        self.gateways().map(|(_, sockets, share)| sockets / share).fold(0.0, f64::max)
    }

    /// Returns the name, the sockets and the share of each gateway.
    fn gateways(&self) -> impl Iterator<Item = (&str, f64, f64)> {
        self.pools.iter().flat_map(|pool| {
            let share = total(pool) / pool.len() as f64;
            pool.iter().map(move |(name, sockets)| (name.as_str(), *sockets, share))
        })
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = self.gateways().map(|(name, sockets, share)| {
            [name.to_owned(), format!("{sockets:.0}"), format!("{share:.0}"), format!("{:.2}", sockets / share)]
        });
        f.write_str(&report::table(["gateway", "sockets", "share", "ratio"], rows.collect()))
    }
}

fn total(pool: &[(String, f64)]) -> f64 {
    pool.iter().map(|(_, sockets)| sockets).sum()
}

async fn sockets(probes: SocketAddr) -> Result<f64> {
    let metrics = api::page(probes, "/metrics").await?;
    let value = metrics.lines().find_map(|line| line.strip_prefix("wardlock_sockets "));
    Ok(value.context("the metric wardlock_sockets is missing")?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_even(nodes: [f64; 3], routers: [f64; 2]) -> bool {
        let pool = |counts: &[f64]| counts.iter().map(|sockets| (String::new(), *sockets)).collect();
        Spread { pools: vec![pool(&nodes), pool(&routers)], clients_per_pool: 300 }.is_even()
    }

    #[test]
    fn a_share_counts_within_its_pool() {
        assert!(is_even([129.0, 100.0, 71.0], [194.0, 106.0]));
        assert!(!is_even([131.0, 100.0, 69.0], [150.0, 150.0]));
        assert!(!is_even([100.0, 100.0, 100.0], [196.0, 104.0]));
    }

    #[test]
    fn a_pool_that_has_lost_its_clients_is_not_even() {
        assert!(!is_even([100.0, 100.0, 100.0], [0.0, 0.0]));
        assert!(!is_even([50.0, 50.0, 50.0], [150.0, 150.0]));
    }
}
