//! Scheduled jobs on several hosts, one of which ends at the tick, and through outages and wrong clocks.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};
use wardlock_client::{Client, Guard, internal::read_jobs};
use wardlock_placement::NodeId;
use wardlock_protocol::*;
use wardlock_sim::clock::Drifting;

use crate::support::{Cluster, TIMEOUT, paused};

const PERIOD: Duration = Duration::from_secs(3_600);
const TENANTS: usize = 200;
const VICTIM: u64 = 1_001;

async fn records(client: &Client, unhealthy_at: Option<WallMs>) -> Vec<JobRecord> {
    let read = |query| client.raw().read(query, TIMEOUT);
    read_jobs("", None, usize::MAX, unhealthy_at, read).await.unwrap()
}

/// Runs one tick, at which the first host ends as soon as one of its functions has begun. Returns the jobs that did
/// not run, with the outcomes in their records.
async fn tick(is_killed: bool) -> Vec<RunOutcome> {
    let cluster = Cluster::start().await;
    let victim = cluster.client_on(VICTIM).await;
    let healthy = [cluster.client_on(VICTIM + 1).await, cluster.client_on(VICTIM + 2).await];
    let (runs, has_begun) = (RefCell::new(BTreeMap::<String, u32>::new()), Notify::new());
    let names = Vec::from_iter((0..TENANTS).map(|number| format!("tenant/{number}")));
    let call = &async |host: &Client, name: &str| {
        let work = async |_: &Guard| {
            *runs.borrow_mut().entry(name.to_owned()).or_default() += 1;
            has_begun.notify_one();
        };
        host.once(name, PERIOD, work).await
    };
    tokio::select! {
        biased;
        () = has_begun.notified() => {}
        _ = join_all(names.iter().map(|name| call(&victim, name))) => panic!("the host ends first"),
    }
    assert!(runs.borrow().len() < TENANTS / 2, "the host has ended too late for this test");
    if is_killed {
        cluster.network.detach_client(VICTIM);
    }
    let calls = join_all(healthy.iter().flat_map(|host| names.iter().map(move |name| call(host, name))));
    let (results, _) = tokio::join!(calls, victim.close());
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    sleep(Duration::from_secs(30)).await;

    let (records, runs) = (records(&healthy[0], None).await, runs.take());
    assert_eq!(records.len(), TENANTS);
    assert!(runs.values().all(|count| *count == 1), "{runs:?}");
    let missed = records.iter().filter(|job| !runs.contains_key(job.name.as_str()));
    missed.inspect(|job| assert!(job.is_failing(), "{job:?}")).map(|job| job.outcome).collect()
}

#[test]
fn every_job_runs_once_although_a_host_shuts_down_at_the_tick() {
    assert_eq!(paused(tick(false)), []);
}

#[test]
fn a_killed_host_loses_only_the_jobs_that_it_was_starting_and_their_records_say_so() {
    let missed = paused(tick(true));
    assert!(missed.len() <= 64 && missed.iter().all(|outcome| *outcome == RunOutcome::Lost), "{missed:?}");
}

#[test]
fn a_job_whose_lock_stays_held_has_a_record_that_names_the_holder() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let guard = client.with_client_id("operator").lock("job").acquire().await.unwrap();
        assert_eq!(client.once("job", PERIOD, async |_| ()).await, Ok(None));
        let job = records(&client, None).await.remove(0);
        assert_eq!((job.outcome, job.detail.as_str()), (RunOutcome::NotStarted, "its lock is held by operator"));

        let release = async {
            sleep(Duration::from_secs(1)).await;
            guard.release().await.unwrap();
        };
        assert_eq!(tokio::join!(client.once("job", PERIOD, async |_| ()), release).0, Ok(Some(())));
    });
}

#[test]
fn once_records_an_error_as_a_failure() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        for (name, result) in [("bad", Err("no disk")), ("good", Ok(()))] {
            assert_eq!(client.once(name, PERIOD, async |_| result).await, Ok(Some(result)));
        }
        let outcomes = Vec::from_iter(records(&client, None).await.into_iter().map(|job| job.outcome));
        assert_eq!(outcomes, [RunOutcome::Failed, RunOutcome::Succeeded]);
    });
}

/// Three nodes. The wall clock of node 1 is off by this many milliseconds.
async fn with_wrong_clock(error: i64) -> Cluster {
    let (mut cluster, clock) = (Cluster::unstarted(3), Drifting::new(0));
    clock.set_wall(error);
    cluster.own_clocks.insert(NodeId(1), Arc::new(clock));
    cluster.started().await
}

/// Calls so many jobs that each shard has some, and returns how many of 24 have run.
async fn call_all(cluster: &Cluster, connection: u64, at_least: Duration) -> usize {
    let (client, mut runs) = (cluster.client_on(connection).await, 0);
    for number in 0..24 {
        runs += usize::from(client.once(&format!("job/{number}"), at_least, async |_| ()).await.unwrap().is_some());
    }
    runs
}

#[test]
fn a_wrong_clock_runs_no_job_twice_whichever_node_leads() {
    for error in [7_200_000, -7_200_000] {
        paused(async {
            let mut cluster = with_wrong_clock(error).await;
            sleep(Duration::from_secs(30)).await;
            assert!(cluster.leaders().values().all(|shards| *shards > 0), "each node starts some jobs");
            assert_eq!(call_all(&cluster, 2_000, PERIOD).await, 24);
            // The last two rounds restart two nodes without the third, so those have only two clocks to compare.
            for (connection, stopped) in (2_001..).zip([&[1][..], &[2], &[3], &[1, 2, 3], &[3, 1, 2]]) {
                for node in stopped {
                    cluster.stop_node(NodeId(*node)).await;
                }
                let (restarted, last) = stopped.split_at(stopped.len() - 1);
                for node in restarted {
                    cluster.start_node(NodeId(*node)).await;
                }
                sleep(Duration::from_secs(5)).await;
                assert_eq!(call_all(&cluster, connection, PERIOD).await, 0, "{error} ms, without node {last:?}");
                cluster.start_node(NodeId(last[0])).await;
                sleep(Duration::from_secs(30)).await;
            }
        });
    }
}

#[test]
fn an_outage_between_two_ticks_skips_no_run() {
    let (period, at_least) = (Duration::from_secs(30), Duration::from_secs(25));
    for error in [0, 7_200_000, -7_200_000] {
        paused(async {
            let mut cluster = with_wrong_clock(error).await;
            sleep(period).await;
            let tick = Instant::now();
            assert_eq!(call_all(&cluster, 2_000, at_least).await, 24);
            for node in 1..=3 {
                cluster.stop_node(NodeId(node)).await;
            }
            sleep(Duration::from_secs(8)).await;
            for node in 1..=3 {
                cluster.start_node(NodeId(node)).await;
            }
            sleep_until(tick + period * 2 / 3).await;
            assert_eq!(call_all(&cluster, 2_001, at_least).await, 0, "{error} ms");
            sleep_until(tick + period).await;
            assert_eq!(call_all(&cluster, 2_002, at_least).await, 24, "{error} ms");
        });
    }
}
