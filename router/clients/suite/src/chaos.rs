//! Runs the clients side by side while routers and leaders are killed.
//!
//! # Checks
//! 1. **Never two holders.** All languages contend for the same locks. At each grant, every other guard of that lock
//!    must say that it is lost, and the fencing token must be higher than all before it.
//! 2. **No lock is left behind.** The clients cancel some waits. No wait may last a minute, and at the end no lock is
//!    held or waited for, although the clients and their sessions still live.
//! 3. **No event is lost.** Each client watches the locks and the values. It must see every grant and every version
//!    once and in order, and its cache must end with the last values.
//! 4. **Each change is made once.** A value has one writer, whose `put` must raise the version by one.
//! 5. **Nothing fails.** An outage is much shorter than the TTL, so no guard is lost. A call may only be `unavailable`.
//!
//! [Redis libraries](redis) can contend for the same locks. Their calls may fail, but their grants are checked alike.

mod participant;
mod redis;

use std::{cell::Cell, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::{
    participant::{History, Participant},
    redis::Library,
};
use crate::{api, client::Client, cluster::Cluster, mistakes::Mistake, process::retry};

const SHARDS: usize = 3;
/// The time in which the clients must have caught up after the last fault.
const SETTLE: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The time for which faults go on
    #[arg(long, default_value = "10m", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Plant the clients' mistake for this rule, to see the checks fail
    #[arg(long, value_name = "RULE", value_parser = clap::value_parser!(u8).range(1..=9))]
    mistake: Option<u8>,
    /// Add a program that locks with a Redis library. `router/tests/redis-clients/run BINARY chaos` passes one for each library
    #[arg(long, value_name = "NAME=COMMAND")]
    redis: Vec<String>,
}

pub(crate) async fn run(binary: &Path, clients: &[Client], options: &Options) -> Result<()> {
    eprintln!("building the drivers");
    try_join_all(clients.iter().map(Client::build)).await?;
    let (mut clients, mut copies) = (clients.to_vec(), Vec::new());
    if let Some(rule) = options.mistake {
        for client in &mut clients {
            let mistake = Mistake::load_all(client)?.into_iter().find(|mistake| mistake.rule == rule);
            let (copy, directory) = mistake.context("the rule has no mistake")?.plant(client).await?;
            *client = copy;
            copies.push(directory);
        }
    }
    eprintln!("starting the cluster");
    let cluster = Cluster::start(binary, 3, SHARDS as u64).await?.with_routers().await?;
    let since = api::get(cluster.api, "/config", &json!({})).await?["token"].take();
    let participants = try_join_all(clients.iter().map(|client| Participant::join(client, &cluster, &since))).await?;
    let mut libraries = Vec::new();
    for program in &options.redis {
        libraries.push(Library::start(program, &cluster).await?);
    }

    let (history, is_over) = (History::default(), Cell::new(false));
    let faults = async {
        let kills = inject_faults(&cluster, &participants, options.duration).await;
        is_over.set(true);
        kills
    };
    let work = try_join_all(participants.iter().map(|it| it.work(&history, &is_over)));
    let redis_work = try_join_all(libraries.into_iter().map(|it| it.work(&history, &is_over)));
    let ((routers, leaders), _, summaries) = tokio::try_join!(faults, work, redis_work)?;

    retry(SETTLE, async || {
        let mut left = api::get(cluster.api, "/locks", &json!({"prefix": participant::PREFIX})).await?["locks"].take();
        // After an interrupted unlock, Redisson's hold count outlasts its grant by an hour. It blocks no later grant.
        left.as_array_mut().context("the response has no list of locks")?.retain(|lock| {
            !(lock["lockName"].as_str().is_some_and(|name| name.contains(":holds:")) && lock["expiresAt"].is_string())
        });

        ensure!(left == json!([]), "check 2: locks are left behind: {left}");
        Ok(())
    })
    .await?;
    for participant in &participants {
        println!("{}", retry(SETTLE, async || participant.verify(&history).await).await?);
    }
    summaries.iter().for_each(|summary| println!("{summary}"));
    let duration = humantime::format_duration(options.duration);
    println!("all checks hold after {duration} with {routers} routers and {leaders} leaders killed");
    Ok(())
}

/// Kills a router and a leader by turns, and restarts each. Returns the numbers of killed routers and leaders.
async fn inject_faults(cluster: &Cluster, participants: &[Participant<'_>], duration: Duration) -> Result<(u32, u32)> {
    let (end, mut routers, mut leaders) = (Instant::now() + duration, 0, 0);
    while Instant::now() < end {
        pause(1000..3000).await;
        if routers == leaders {
            let index = routers as usize % 2;
            // A kill then catches calls that were applied but not yet answered.
            participants.iter().for_each(Participant::hold_responses);
            pause(100..400).await;
            cluster.kill_router(index)?;
            eprintln!("killed router {}", index + 1);
            pause(50..100).await;
            participants.iter().for_each(Participant::pass);
            pause(0..2000).await;
            cluster.start_router(index).await?;
            routers += 1;
        } else {
            let node = cluster.kill_leader(rand::random_range(1..=SHARDS)).await?;
            eprintln!("killed node {node}, a leader");
            pause(500..3000).await;
            cluster.start_node(node).await?;
            leaders += 1;
        }
    }
    Ok((routers, leaders))
}

/// Sleeps for a random number of milliseconds.
async fn pause(millis: std::ops::Range<u64>) {
    sleep(Duration::from_millis(rand::random_range(millis))).await;
}
