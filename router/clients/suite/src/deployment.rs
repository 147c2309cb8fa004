//! Runs a whole deployment through planned changes and faults, and lets the clients judge each step.
//!
//! Three nodes and two routers are the [servers]. The routers stand behind a real [HAProxy](balancer), and reach the
//! nodes through real [NAT](network). All traffic is encrypted. The [workload] runs throughout the [steps], and the
//! [report] has a row for each.
//!
//! # Checks
//! 1. **A planned step costs nothing.** No call and no HTTP write fails, no lock or place in a queue is lost, and no
//!    watch has a gap.
//! 2. **Everything returns by itself.** After each step all routers are ready, and all calls, long locks, registrations,
//!    caches and watches work again.
//! 3. **The fleet is [spread].** In the end no gateway has more than 1.3 times its share of the sockets.
//! 4. **The [monitoring] tells the truth.** No planned step pages, and each fault that costs the clients something shows
//!    on the overview.
//! 5. **[Deadlines](deadlines) hold through each fault.** The failed acquires of the clients and of Prometheus agree within
//!    a tenth. No order calls its free lock busy, or outlasts its deadline by more than 100 ms. All work resumes within 2 s
//!    of the cluster's return.
//!
//! A failed step does not end the run. If check 2 fails, the suite does what an operator would have to do, so that the
//! next step begins with a working deployment.

mod balancer;
mod deadlines;
mod monitoring;
mod network;
mod report;
mod servers;
mod spread;
mod steps;
mod workload;

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use self::{
    monitoring::SCRAPE_INTERVAL,
    report::Row,
    servers::{MAX_CONNECTION_AGE, Servers},
    spread::Spread,
    steps::Step,
    workload::Workload,
};
use crate::{
    client::{Client, Transport},
    process::{START_TIMEOUT, retry},
};

/// The time in which everything must work again after a step.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(40);
/// The time for which a step is still observed after everything works again. The load balancer needs less than this to
/// take a restarted router back.
const AFTERMATH: Duration = Duration::from_secs(3);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Take the clients from this checkout, such as that of another commit
    #[arg(long, value_name = "DIR")]
    checkout: Option<PathBuf>,
    /// Keep the logs of the servers in this directory
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
}

pub(crate) async fn run(binary: &Path, clients: &[Client], options: &Options) -> Result<()> {
    let locate = |client: &Client| options.checkout.as_deref().map_or_else(|| Ok(client.clone()), |it| client.of(it));
    let clients = clients.iter().map(locate).collect::<Result<Vec<_>>>()?;
    let uses_socket = |client: &Client| client.transport == Transport::Socket;
    ensure!(clients.iter().any(uses_socket), "the deployment needs a client that uses the socket");
    // Go's clients cost the least.
    let idle_client = locate(&Client::select(&["go".to_owned()])?[0])?;

    // A build may download packages, so it comes before the suite leaves the machine's network.
    eprintln!("building the drivers");
    try_join_all(clients.iter().map(Client::build)).await?;
    idle_client.build().await?;
    eprintln!("starting the servers");
    let mut servers = Servers::start(binary, options.logs.as_deref()).await?;
    eprintln!("starting the clients");
    let workload = Workload::start(&clients, &idle_client, &servers).await?;

    let (rows, spread) = tokio::select! {
        results = take_steps(&mut servers, &workload) => results?,
        () = workload.run() => unreachable!("the workload never ends"),
    };
    print!("{}", report::render(&rows));
    let spread = spread.context("cannot count the sockets")?;
    print!("\n{spread}");
    let (shown, misreported) = servers.prometheus.report(&rows).await?;
    print!("\n{shown}");
    let (kept, missed) = deadlines::report(&rows, &servers.prometheus).await?;
    print!("\n{kept}");
    let failed = rows.iter().filter(|row| !row.has_passed()).count();
    let verdict = format!("{failed} of {} steps failed; {}", rows.len(), spread.summary());
    ensure!(failed == 0 && spread.is_even(), "{verdict}");
    ensure!(misreported == 0, "Prometheus has paged for a planned step, or has missed a fault");
    ensure!(missed == 0, "the clients with deadlines were misled, late or uncounted in {missed} faults");
    println!("\n{verdict}");
    Ok(())
}

async fn take_steps(servers: &mut Servers, workload: &Workload) -> Result<(Vec<Row>, Result<Spread>)> {
    recover(servers, workload, START_TIMEOUT).await.context("the deployment does not begin to work")?;
    servers.prometheus.wait_for_rates(servers.nodes.len() + servers.routers.len()).await?;
    let mut rows = Vec::new();
    for step in steps::all() {
        let row = judge(step, servers, workload).await;
        if row.recovery.is_none() {
            eprintln!("restarting the routers and registering the services by hand");
            if let Err(error) = repair(servers, workload).await {
                eprintln!("the next step begins with a broken deployment: {error:#}");
            }
        }
        rows.push(row);
    }

    // After one maximum age, every socket is younger than the last fault.
    let pools = servers.pools();
    let measure = async {
        sleep(MAX_CONNECTION_AGE).await;
        Spread::measure(&pools, workload.clients_per_pool()).await
    };
    let (row, spread) = tokio::join!(judge(Step::Rest(2 * MAX_CONNECTION_AGE), servers, workload), measure);
    rows.push(row);
    Ok((rows, spread))
}

/// Takes a step, and returns what it has cost the clients.
async fn judge(step: Step, servers: &mut Servers, workload: &Workload) -> Row {
    let began = SystemTime::now();
    eprintln!("{}: {step}", humantime::format_rfc3339_seconds(began));
    let queues = workload.form_queues().await.context("the clients cannot queue");
    // Prometheus learns of a failure up to one scrape later. So no orders come for that long before and after a fault.
    workload.takes_orders.set(!matches!(step, Step::AwaitAlerts));
    let taken = step.take(servers).await.context("the step could not be completed");
    let ended = Instant::now();
    // If this fails, so does the recovery.
    let _ = retry(RECOVERY_TIMEOUT, || servers.ensure_serving()).await;
    let returned = Instant::now();
    let mut recovered = recover(servers, workload, RECOVERY_TIMEOUT.saturating_sub(ended.elapsed())).await;
    let recovery = ended.elapsed();
    if recovered.is_ok() && !step.is_planned() {
        sleep(AFTERMATH).await;
        workload.takes_orders.set(false);
        // The last failures arrive with the next scrape. By then, the instances of lost sessions have expired, too.
        sleep(SCRAPE_INTERVAL + AFTERMATH).await;
        recovered = recover(servers, workload, RECOVERY_TIMEOUT).await;
    } else {
        sleep(AFTERMATH).await;
    }
    let recovered = recovered.context("not everything has returned");
    let recovery = recovered.is_ok().then_some(recovery);
    if let Ok(queues) = &queues {
        workload.drain(queues).await;
    }
    let problems = [queues.err(), taken.err(), recovered.err()].into_iter().flatten().collect();
    Row { step, time: began..SystemTime::now(), tally: workload.take_tally(), returned, recovery, problems }
}

/// Waits until check 2 holds.
async fn recover(servers: &Servers, workload: &Workload, limit: Duration) -> Result<()> {
    let deadline = Instant::now() + limit;
    retry(limit, || servers.ensure_serving()).await?;
    workload.wait_until_whole(deadline).await
}

async fn repair(servers: &mut Servers, workload: &Workload) -> Result<()> {
    let repaired = async {
        servers.replace_routers().await?;
        sleep(AFTERMATH).await;
        workload.register().await?;
        recover(servers, workload, RECOVERY_TIMEOUT).await
    };
    let repaired = repaired.await;
    // The cost of the repair belongs to no step.
    workload.take_tally();
    repaired
}
