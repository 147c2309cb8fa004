//! Clients that observe: readers that ask one node directly, candidates, and observers of elections.

use std::{sync::Arc, time::Duration};

use rand::{RngExt, seq::IndexedRandom};
use tokio::time::sleep;
use wardlock_client::{Client, LockError, Session};
use wardlock_link::Transport;
use wardlock_placement::{NodeId, hash_name};
use wardlock_protocol::{Answer, Key, Name, Query, RangeEpoch};
use wardlock_wire::{Body, Lane, Op, Response};

use super::{ClientContext, Phase, holders, millis, name, read};
use crate::{
    clock::{DRIFT_PPM, Drifting},
    environment,
    event::Event,
};

/// How long a reader waits for an answer.
const TIMEOUT: Duration = Duration::from_millis(700);

/// Campaigns, leads for a while, proclaims its progress a few times, and resigns, earlier if a candidate with a
/// higher priority waits.
pub(super) async fn campaign(ctx: &mut ClientContext, session: &Session) {
    let name = election(ctx.random.random_range(0..2));
    let (wait, keep) = (millis(&mut ctx.random, 4_000), millis(&mut ctx.random, 1_500));
    let (priority, stages) = (ctx.random.random_range(0..3), ctx.random.random_range(0..4));
    let (op, client) = (ctx.run_log.op(), ctx.number);
    ctx.run_log.record(Event::Campaigning { op, client, name: name.clone() });
    let election = session.election(&name).candidate(format!("client-{client}")).priority(priority);
    match election.campaign(wait).await {
        Ok(leads) => {
            let token = leads.fencing_token();
            ctx.run_log.record(Event::Elected { op, client, name: name.clone(), token });
            let working = async {
                for stage in 1..=stages {
                    sleep(keep / (stages + 1)).await;
                    // After a proclamation that failed, the next one would look like a gap.
                    if leads.proclaim(format!("client-{client}/{stage}")).await.is_err() {
                        break;
                    }
                    ctx.run_log.record(Event::Proclaimed { op, name: name.clone(), token, stage });
                }
                sleep(keep / (stages + 1)).await;
            };
            tokio::select! {
                biased;
                () = working => {}
                _ = leads.outranked() => ctx.run_log.record(Event::Outranked { client, name: name.clone(), token }),
            }
            // If this fails, the leadership ends with its session.
            let _ = leads.resign().await;
        }
        Err(LockError::AlreadyHeld(_) | LockError::WaitTimeout(_)) => {}
        Err(error) => ctx.run_log.note(&format!("client {} is not elected: {error}", ctx.number)),
    }
}

/// The progress that a leader has proclaimed.
fn stage(candidate: &str) -> u32 {
    candidate.split_once('/').map_or(0, |(_, stage)| stage.parse().expect("stages are numbers"))
}

/// The election with this number.
fn election(number: u32) -> String {
    format!("leads {}", name(number))
}

/// Reads one name after the other, quickly: from the leader, or from a node that may have led.
pub async fn read_on(mut ctx: ClientContext) {
    let (client, own) = connect(&mut ctx);
    while ctx.goes_on() {
        let number = ctx.random.random_range(0..ctx.names);
        if ctx.random.random_bool(0.4) {
            let mut readers = Vec::from_iter(ctx.in_nodes.borrow().values().cloned());
            readers.push(client.clone());
            let reader = &readers[ctx.random.random_range(0..readers.len())];
            read(reader, &ctx.run_log, &name(number), TIMEOUT).await;
        } else {
            read_at(&mut ctx, &client, &*own, &name(number)).await;
        }
        sleep(millis(&mut ctx.random, 30)).await;
    }
}

/// Reads a name from a random node, whether it leads or not.
async fn read_at(ctx: &mut ClientContext, client: &Client, own: &dyn Transport, name: &str) {
    let map = client.raw().shard_map();
    let nodes: Vec<NodeId> = map.nodes.keys().copied().collect();
    let owner = map.owner(hash_name(&map.hash_key, name));
    let (Some(node), Some(group)) = (nodes.choose(&mut ctx.random), owner) else { return };
    let key = Key::lock(Name::new(name).expect("names are valid"));
    let body = Body::Shard {
        group,
        epoch: RangeEpoch(map.groups[&group].epoch.0),
        timeout_ms: TIMEOUT.as_millis() as u32,
        op: Op::Read(Query::Object { key }),
    };
    let op = ctx.run_log.op();
    ctx.run_log.record(Event::ReadBegan { op, name: name.to_owned() });
    ctx.run_log.record(match own.call(*node, Lane::Client, body).await {
        Ok(Response::Answer(Answer::Object(object))) => {
            Event::Read { op, name: name.to_owned(), holders: holders(object) }
        }
        other => Event::ReadFailed { op, name: name.to_owned(), why: format!("{other:?}") },
    });
}

/// Observes the leaders of an election.
pub async fn observe(mut ctx: ClientContext) {
    let (client, _own) = connect(&mut ctx);
    let observer = ctx.number;
    let name = election(ctx.random.random_range(0..2));
    let Ok(mut watch) = client.observe_leader(&name) else { return };
    let mut silent = ctx.phase.clone();
    let seeing = async {
        loop {
            match watch.next().await {
                Ok(leader) => {
                    let leader = leader.map(|leader| (leader.lock_id.token, stage(&leader.candidate)));
                    ctx.run_log.record(Event::LeaderSeen { observer, name: name.clone(), leader });
                }
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    };
    tokio::select! {
        biased;
        _ = silent.wait_for(|phase| *phase == Phase::Silent) => {}
        () = seeing => {}
    }
}

/// A client, and its connection.
pub(super) fn connect(ctx: &mut ClientContext) -> (Client, Arc<dyn Transport>) {
    let transport = attach(ctx);
    (client_on(ctx, Arc::clone(&transport)), transport)
}

pub(super) fn attach(ctx: &mut ClientContext) -> Arc<dyn Transport> {
    ctx.connection = ctx.connection.max(u64::from(ctx.number));
    ctx.network.attach_client(ctx.connection)
}

pub(super) fn client_on(ctx: &mut ClientContext, transport: Arc<dyn Transport>) -> Client {
    let clock = Arc::new(Drifting::new(ctx.random.random_range(-DRIFT_PPM..=DRIFT_PPM)));
    environment::client(transport, ctx.seeds.iter().cloned(), clock)
}

impl ClientContext {
    fn goes_on(&self) -> bool {
        *self.phase.borrow() != Phase::Silent
    }
}
