//! A real Prometheus with the shipped configuration, and what it shows to the people on call.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    ops::Range,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::report::{Row, table};
use crate::{
    api,
    client::repository,
    cluster::spawn_logged,
    process::{self, Process, START_TIMEOUT, retry},
};

const CLUSTER: &str = "production";
/// The interval of the shipped `prometheus.yml`.
pub(super) const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);
/// Grafana's `$__rate_interval` for the dashboards' queries, which assume a scrape each minute.
const RATE_INTERVAL: &str = "4m";
/// The panel of the overview whose first query shows the requests that the cluster did not serve.
const FAILURES_PANEL: &str = "Refused and failed requests";
/// The latency objective is the operator's to set. The shipped one is out of reach while all servers and 600 clients share
/// two cores.
const SHIPPED_LATENCY: &str = "vector(0.01)";
const OWN_LATENCY: &str = "vector(0.1)";
/// A page that is pending has fired or ended within this time.
const PENDING_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Prometheus {
    address: SocketAddr,
    directory: PathBuf,
    _process: Process,
}

impl Prometheus {
    /// Starts without targets, from a copy of `deploy/prometheus` in `directory`.
    pub(super) async fn start(directory: PathBuf, log: &Path) -> Result<Prometheus> {
        process::output(process::command("cp").arg("-r").arg(repository()?.join("deploy/prometheus")).arg(&directory))
            .await?;
        fs::write(directory.join("nodes.yml"), "[]")?;
        let rules = directory.join("recording.yml");
        let shipped = fs::read_to_string(&rules)?;
        ensure!(shipped.matches(SHIPPED_LATENCY).count() == 1, "recording.yml has another latency objective");
        fs::write(rules, shipped.replace(SHIPPED_LATENCY, OWN_LATENCY))?;
        let address = process::free_address()?;
        let mut command = process::command("prometheus");
        command.current_dir(&directory).args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        let _process = spawn_logged(command.arg(format!("--web.listen-address={address}")), log)?;
        retry(START_TIMEOUT, || api::probe(address, "/-/ready")).await.context("Prometheus does not start")?;
        Ok(Prometheus { address, directory, _process })
    }

    /// Writes the files that an operator maintains. Prometheus notices each change by itself.
    pub(super) fn set_targets(&self, nodes: &[SocketAddr], routers: &[SocketAddr]) -> Result<()> {
        for (file, targets) in [("nodes.yml", nodes), ("routers.yml", routers)] {
            let groups = json!([{ "labels": { "cluster": CLUSTER }, "targets": targets }]);
            fs::write(self.directory.join(file), groups.to_string())?;
        }
        Ok(())
    }

    /// Waits until each of `count` targets has the two samples that a rate needs.
    pub(super) async fn wait_for_rates(&self, count: usize) -> Result<()> {
        retry(START_TIMEOUT, async || {
            let scraped = self.now("sum_over_time(up[1m]) >= 2").await?.len();
            ensure!(scraped == count, "Prometheus has scraped {scraped} of {count} servers");
            Ok(())
        })
        .await
    }

    /// Waits until the steps so far can cause no further page, so that a later fault cannot be blamed for one.
    pub(super) async fn wait_until_settled(&self) -> Result<()> {
        sleep(2 * SCRAPE_INTERVAL).await;
        retry(PENDING_TIMEOUT, async || {
            let pending = alert_names(&self.now(r#"ALERTS{severity="page", alertstate="pending"}"#).await?);
            ensure!(pending.is_empty(), "still pending: {pending}");
            Ok(())
        })
        .await
    }

    /// Returns the table of the planned steps and the faults, and the number of its rows that fail.
    pub(super) async fn report(&self, rows: &[Row]) -> Result<(String, usize)> {
        let faults: Vec<_> = rows.iter().filter(|row| !row.step.is_planned()).collect();
        let (first, first_fault) = rows.first().zip(faults.first()).context("the run has no fault")?;
        let planned = self.observe(first.time.start..first_fault.time.start).await?;
        let mut lines = vec![(planned.pages.is_empty(), "all planned steps".to_owned(), planned)];
        for fault in faults {
            let shown = self.observe(fault.time.clone()).await?;
            lines.push((shown.rise > 0.0 || !fault.has_cost_the_clients(), fault.step.to_string(), shown));
        }
        let failed = lines.iter().filter(|(has_passed, ..)| !has_passed).count();
        let cells = lines.into_iter().map(|(has_passed, step, Shown { pages, rise })| {
            let pages = if pages.is_empty() { "none".to_owned() } else { pages };
            [step, pages, format!("+{rise:.2}/s"), if has_passed { "passed" } else { "FAILED" }.to_owned()]
        });
        Ok((table(["in Prometheus", "pages", "failures on the overview", "result"], cells.collect()), failed))
    }

    /// Returns the number of acquires that each server has counted as failed or refused in a period.
    pub(super) async fn failed_acquires(&self, time: &Range<SystemTime>) -> Result<BTreeMap<String, usize>> {
        let counters = self.over(r#"wardlock_requests_total{kind="acquire", outcome=~"failed|refused"}"#, time).await?;
        let mut counts = BTreeMap::new();
        for counter in &counters {
            let server = counter["metric"]["instance"].as_str().unwrap_or_default();
            *counts.entry(server.to_owned()).or_default() += increase(&values(counter)) as usize;
        }
        Ok(counts)
    }

    async fn observe(&self, time: Range<SystemTime>) -> Result<Shown> {
        let pages = alert_names(&self.over(r#"ALERTS{severity="page", alertstate="firing"}"#, &time).await?);
        let series = self.over(&overview_query(FAILURES_PANEL)?, &time).await?;
        let rates = values(series.first().with_context(|| format!("the panel {FAILURES_PANEL:?} is empty"))?);
        Ok(Shown { pages, rise: largest_rise(&rates) })
    }

    async fn now(&self, query: &str) -> Result<Vec<Value>> {
        self.series(&format!("query?query={}", api::encode(query))).await
    }

    async fn over(&self, query: &str, time: &Range<SystemTime>) -> Result<Vec<Value>> {
        let seconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).map(|since| since.as_secs());
        let (start, end) = (seconds(time.start)?, seconds(time.end)?);
        self.series(&format!("query_range?start={start}&end={end}&step=1&query={}", api::encode(query))).await
    }

    async fn series(&self, call: &str) -> Result<Vec<Value>> {
        let answer: Value = serde_json::from_str(&api::page(self.address, &format!("/api/v1/{call}")).await?)?;
        answer["data"]["result"].as_array().cloned().with_context(|| format!("Prometheus answers {answer}"))
    }
}

/// The pages and the failures that Prometheus shows for a period.
struct Shown {
    /// The names of the alerts that have paged.
    pages: String,
    /// How far the overview's rate of failures has risen, in requests per second.
    rise: f64,
}

/// Returns the first query of a panel of the shipped overview, with Grafana's variables filled in.
fn overview_query(title: &str) -> Result<String> {
    let overview: Value =
        serde_json::from_slice(&fs::read(repository()?.join("deploy/grafana/dashboards/overview.json"))?)?;
    let panel = overview["panels"].as_array().into_iter().flatten().find(|panel| panel["title"] == title);
    let query = panel.and_then(|panel| panel["targets"][0]["expr"].as_str());
    let query = query.with_context(|| format!("the overview has no panel {title:?}"))?;
    Ok(query.replace("$cluster", CLUSTER).replace("$__rate_interval", RATE_INTERVAL))
}

fn alert_names(series: &[Value]) -> String {
    let names: BTreeSet<_> = series.iter().filter_map(|series| series["metric"]["alertname"].as_str()).collect();
    Vec::from_iter(names).join(", ")
}

fn values(series: &Value) -> Vec<f64> {
    let points = series["values"].as_array().into_iter().flatten();
    points.filter_map(|point| point[1].as_str()?.parse().ok()).collect()
}

/// Returns the growth of a counter that a restart may reset. PromQL's `increase` extrapolates, so it is not exact.
fn increase(samples: &[f64]) -> f64 {
    samples.array_windows().map(|[before, after]| if after < before { *after } else { after - before }).sum()
}

/// The rate of an earlier fault may still be on the panel, so only a rise counts.
fn largest_rise(rates: &[f64]) -> f64 {
    let (mut lowest, mut rise) = (f64::INFINITY, 0.0_f64);
    for rate in rates {
        lowest = lowest.min(*rate);
        rise = rise.max(rate - lowest);
    }
    rise
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_of_an_earlier_fault_is_no_rise() {
        assert_eq!(largest_rise(&[3.0, 3.0, 0.0]), 0.0);
        assert_eq!(largest_rise(&[3.0, 1.0, 2.5, 0.0]), 1.5);
    }

    #[test]
    fn a_counter_grows_through_a_restart() {
        assert_eq!(increase(&[5.0, 7.0, 1.0, 4.0]), 6.0);
    }

    #[test]
    fn the_shipped_overview_has_the_panel_of_failures() {
        let query = overview_query(FAILURES_PANEL).unwrap();
        assert!(query.contains("wardlock_requests_total") && !query.contains('$'), "{query}");
    }
}
