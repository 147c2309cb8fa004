//! Guarded work: the check that no two pieces overlap, and long runs of a leader and of a scheduled job.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures_util::future::{select_all, try_join_all};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until, timeout};

use crate::{
    client::{Client, Transport},
    cluster::Cluster,
    driver::{Driver, Handle},
    process::START_TIMEOUT,
    proxy::Proxy,
};

const TTL: Duration = Duration::from_secs(10);
const PERIOD: Duration = Duration::from_secs(7);
/// The clocks of the five hosts are this far apart, each from the next.
const SKEW: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The number of graceful restarts of three processes that call `lead`
    #[arg(long, default_value_t = 200)]
    restarts: u32,
    /// The number of periods, of 7 s each, in which five processes call `once`
    #[arg(long, default_value_t = 50)]
    periods: u32,
    /// A checkout of an earlier release, whose clients are two of those five processes
    #[arg(long, value_name = "DIR")]
    mix: Option<PathBuf>,
}

/// Returns the times at which the work of a command began and finished. Work that still runs has no end.
pub(crate) fn spans(driver: &Driver, command: Handle) -> Vec<(u64, u64)> {
    let times: Vec<u64> = driver.events(command).iter().filter_map(|event| event.body["atMs"].as_u64()).collect();
    times.chunks(2).map(|span| (span[0], span.get(1).copied().unwrap_or(u64::MAX))).collect()
}

/// Describes the first overlap, if there is one.
pub(crate) fn overlap(mut spans: Vec<(u64, u64)>) -> Option<String> {
    spans.sort_unstable();
    let pair = spans.windows(2).find(|pair| pair[1].0 < pair[0].1)?;
    Some(format!("two pieces of guarded work overlap: {:?} and {:?}", pair[0], pair[1]))
}

pub(crate) async fn run(binary: &Path, clients: &[Client], options: &Options) -> Result<()> {
    eprintln!("building the drivers");
    try_join_all(clients.iter().map(Client::build)).await?;
    let cluster = Cluster::start(binary, 3, 3).await?.with_routers().await?;
    for client in clients {
        restart_leaders(client, &cluster, options.restarts).await.context(client.name.clone())?;
        println!("{}: {} restarts, and no two leaders at work", client.name, options.restarts);
    }
    let mut fleets = Vec::new();
    for client in clients {
        let old = options.mix.as_deref().map_or_else(|| Ok(client.clone()), |checkout| client.of(checkout))?;
        old.build().await?;
        let hosts = [client, &old, client, &old, client].map(|client| Host::start(client, &cluster, TTL));
        fleets.push((&client.name, try_join_all(hosts).await?));
    }
    for period in 0..options.periods {
        let start = Instant::now();
        let killed = if period % 10 == 1 { Some(cluster.kill_leader(period as usize % 3 + 1).await?) } else { None };
        let runs = fleets.iter().map(|(name, hosts)| run_job(name, hosts, start, period as usize));
        try_join_all(runs).await.with_context(|| format!("period {period}"))?;
        if let Some(node) = killed {
            eprintln!("period {period} ran while node {node} was killed");
            cluster.start_node(node).await?;
        }
        sleep_until(start + PERIOD).await;
    }
    println!("each job ran once in each of {} periods", options.periods);
    let findings = cluster.cli(&["doctor"]).await.context("`wardlock doctor` is not content")?;
    print!("{findings}");
    let backup = cluster.path("jobs.backup").display().to_string();
    cluster.cli(&["backup", "save", &backup]).await?;
    print!("{}", cluster.cli(&["backup", "inspect", &backup]).await?);
    Ok(())
}

/// A process with one client.
pub(crate) struct Host {
    pub(crate) driver: Driver,
    client: Handle,
    _proxy: Option<Proxy>,
}

impl Host {
    pub(crate) async fn start(client: &Client, cluster: &Cluster, ttl: Duration) -> Result<Host> {
        let driver = Driver::start(client)?;
        // No fault is injected, and reading thousands of calls would make the proxy the bottleneck.
        let (mut settings, proxy) = match client.transport {
            Transport::Socket => {
                let addresses = cluster.gateways.lock().unwrap().map(|gateway| format!("http://{gateway}"));
                (json!({"addresses": addresses}), None)
            }
            Transport::Quic => {
                let proxy = Proxy::start(cluster, client.transport, &["up".to_owned(), "up".to_owned()]).await?;
                (proxy.settings.clone(), Some(proxy))
            }
        };
        (settings["clientId"], settings["ttlMs"]) = (json!(client.name), json!(ttl.as_millis() as u64));
        let client = driver.send("connect", None, settings);
        driver.response(client).await?.into_body()?;
        Ok(Host { driver, client, _proxy: proxy })
    }

    pub(crate) fn send(&self, op: &str, fields: Value) -> Handle {
        self.driver.send(op, Some(self.client), fields)
    }

    pub(crate) async fn call(&self, op: &str, fields: Value) -> Result<Value> {
        timeout(START_TIMEOUT, self.driver.call(op, self.client, fields)).await??.into_body()
    }
}

async fn restart_leaders(client: &Client, cluster: &Cluster, restarts: u32) -> Result<()> {
    let (mut candidates, mut terms) = (Vec::new(), Vec::new());
    for _ in 0..restarts {
        while candidates.len() < 3 {
            let host = Host::start(client, cluster, TTL).await?;
            let work = json!({"name": client.name, "runMs": 3_600_000, "stopMs": 100});
            candidates.push((host.send("lead", work), host));
        }
        let began = select_all(candidates.iter().map(|(lead, host)| Box::pin(host.driver.event(*lead, 0))));
        let leader = timeout(START_TIMEOUT, began).await.context("nobody leads")?.1;
        let (lead, host) = candidates.swap_remove(leader);
        host.call("close", json!({})).await?;
        terms.extend(spans(&host.driver, lead));
    }
    // Otherwise their sessions expire, which `wardlock doctor` reports.
    for (_, host) in candidates {
        host.call("close", json!({})).await?;
    }
    ensure!(terms.len() >= restarts as usize, "a candidate has exited");
    overlap(terms).map_or(Ok(()), |why| Err(anyhow::Error::msg(why)))
}

/// The hosts take turns at being the first.
async fn run_job(name: &str, hosts: &[Host], start: Instant, period: usize) -> Result<()> {
    let job = json!({"name": name, "atLeastMs": PERIOD.as_millis() as u64 / 2, "runMs": 20, "stopMs": 0});
    let calls = hosts.iter().cycle().skip(period).take(hosts.len()).zip(0..).map(async |(host, index)| {
        sleep_until(start + SKEW * index).await;
        host.call("once", job.clone()).await
    });
    let runs = try_join_all(calls).await.context(name.to_owned())?.iter().filter(|call| call["ran"] == true).count();
    ensure!(runs == 1, "{name}: the job ran {runs} times");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::overlap;

    #[test]
    fn work_may_touch_but_not_overlap() {
        assert_eq!(overlap(vec![(5, 9), (1, 5), (9, u64::MAX)]), None);
        assert!(overlap(vec![(5, 9), (1, 6)]).is_some());
        assert!(overlap(vec![(1, u64::MAX), (5, 9)]).is_some());
    }
}
