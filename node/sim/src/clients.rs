//! The clients of a run, which use the public client library as applications do. They open sessions, acquire, hold,
//! renew and release locks, read, and change the configuration, several things at the same time. They fall silent for
//! longer than their TTL, and die. Some campaign in elections, and some only observe.

pub mod backups;
pub mod caches;
pub mod comparisons;
pub mod diners;
pub mod hasty;
mod holder;
pub mod instances;
pub mod jobs;
pub mod mortal;
pub mod observers;
pub mod paths;
pub mod repeaters;
mod sets;
pub mod stale;
pub mod tellers;
pub mod watchers;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{sync::watch, time::sleep};
use wardlock_client::{BootTime, Client, Session, SessionState};
use wardlock_link::memory::MemoryNetwork;
use wardlock_placement::NodeId;
use wardlock_protocol::{Key, LockId, Name, Object, Query};

use crate::{
    clock::{DRIFT_PPM, Drifting},
    environment,
    event::Event,
    run_log::RunLog,
};

/// The tasks of the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Everything.
    Busy,
    /// Keep everything that they hold, and request nothing.
    Still,
    /// None: they are gone.
    Silent,
}

/// The environment of a client.
pub struct ClientContext {
    /// Its number, from 1.
    pub number: u32,
    /// The network.
    pub network: MemoryNetwork,
    /// The addresses where it looks for the shard map.
    pub seeds: Vec<String>,
    /// The own clients of the running nodes.
    pub in_nodes: watch::Receiver<BTreeMap<NodeId, Client>>,
    /// The number of names that all clients share.
    pub names: u32,
    /// The log of the run.
    pub run_log: Arc<RunLog>,
    /// Its current task.
    pub phase: watch::Receiver<Phase>,
    /// Its source of random choices.
    pub random: StdRng,
    /// The number of its connection to the network.
    pub connection: u64,
}

/// The numbers of the locks of a hierarchy, which all clients share, too.
pub const TREE: std::ops::Range<u32> = 1_000..1_005;

/// The name with this number.
pub fn name(number: u32) -> String {
    match number.checked_sub(TREE.start) {
        Some(node) => ["{t}", "{t}/a", "{t}/a/1", "{t}/a/2", "{t}/b"][node as usize].to_owned(),
        None => format!("n/{number}"),
    }
}

/// Reads the holders of a lock.
pub async fn read(client: &Client, run_log: &RunLog, name: &str, timeout: Duration) -> Option<Vec<LockId>> {
    let op = run_log.op();
    run_log.record(Event::ReadBegan { op, name: name.to_owned() });
    let key = Key::lock(Name::new(name).expect("names are valid"));
    match client.raw().read(Query::Object { key }, timeout).await {
        Ok(wardlock_protocol::Answer::Object(object)) => {
            let holders = holders(object);
            run_log.record(Event::Read { op, name: name.to_owned(), holders: holders.clone() });
            Some(holders)
        }
        other => {
            run_log.record(Event::ReadFailed { op, name: name.to_owned(), why: format!("{other:?}") });
            None
        }
    }
}

fn holders(object: Option<Object>) -> Vec<LockId> {
    object.into_iter().flat_map(|object| object.holders).map(|grant| grant.lock_id).collect()
}

/// Runs a client until the phase is [`Phase::Silent`].
pub async fn live(mut ctx: ClientContext) {
    let clock = Arc::new(Drifting::new(ctx.random.random_range(-DRIFT_PPM..=DRIFT_PPM)));
    ctx.connection = u64::from(ctx.number) * 1_000;
    while *ctx.phase.borrow() != Phase::Silent {
        ctx.connection += 1;
        let transport = ctx.network.attach_client(ctx.connection);
        let client = environment::client(transport, ctx.seeds.iter().cloned(), Arc::clone(&clock));
        let mut silent = ctx.phase.clone();
        tokio::select! {
            biased;
            _ = silent.wait_for(|phase| *phase == Phase::Silent) => {}
            () = incarnation(&mut ctx, &client, &clock) => {}
        }
        // Its process dies: its last messages do not arrive.
        ctx.network.detach_client(ctx.connection);
        drop(client);
    }
}

/// Runs one process of a client, from its start to its end.
async fn incarnation(ctx: &mut ClientContext, client: &Client, clock: &Arc<Drifting>) {
    if client.ready(Duration::from_secs(20)).await.is_err() {
        return;
    }
    let sessions = ctx.random.random_range(1..=4);
    for _ in 0..sessions {
        ctx.still().await;
        let ttl = Duration::from_millis(ctx.random.random_range(1_500..6_000));
        let opened = client.session(format!("client-{}", ctx.number)).ttl(ttl).open().await;
        let Ok(session) = opened else {
            sleep(Duration::from_millis(200)).await;
            continue;
        };
        ctx.run_log.record(Event::Opened { client: ctx.number, session: session.id(), ttl: ttl.as_millis() as u64 });
        let watching = tokio::spawn(watch_session(ctx.number, session.clone(), Arc::clone(clock), ctx.run_log.clone()));
        let ends = use_session(ctx, &session, clock).await;
        if ends == Ends::Closes && session.state() != SessionState::Lost {
            watching.abort();
            ctx.run_log.record(Event::Closing { client: ctx.number, session: session.id() });
            // If this fails, its TTL ends the session.
            let _ = session.close().await;
        }
        watching.abort();
        if ends == Ends::Dies {
            return;
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ends {
    Closes,
    Dies,
}

/// Does several things at the same time, until the first of them has finished with the session.
async fn use_session(ctx: &mut ClientContext, session: &Session, clock: &Arc<Drifting>) -> Ends {
    let width = ctx.random.random_range(1..=4);
    let lanes = (0..width).map(|_| {
        let ctx = ctx.branch();
        Box::pin(lane(ctx, session, clock))
    });
    future::select_all(lanes.collect::<Vec<_>>()).await.0
}

/// Cuts the client off from the network for a while.
async fn cut_off(ctx: &mut ClientContext) {
    let _muted = Muted::new(ctx);
    sleep(Duration::from_millis(ctx.random.random_range(500..8_000))).await;
}

/// A client that is cut off until this is dropped.
struct Muted {
    network: MemoryNetwork,
    run_log: Arc<RunLog>,
    connection: u64,
    client: u32,
}

impl Muted {
    fn new(ctx: &ClientContext) -> Muted {
        ctx.run_log.record(Event::Disconnected { client: ctx.number });
        ctx.network.mute_client(ctx.connection);
        let (network, run_log) = (ctx.network.clone(), Arc::clone(&ctx.run_log));
        Muted { network, run_log, connection: ctx.connection, client: ctx.number }
    }
}

impl Drop for Muted {
    fn drop(&mut self) {
        self.network.unmute_client(self.connection);
        self.run_log.record(Event::Reconnected { client: self.client });
    }
}

async fn lane(mut ctx: ClientContext, session: &Session, clock: &Arc<Drifting>) -> Ends {
    let rounds = ctx.random.random_range(3..30);
    for _ in 0..rounds {
        ctx.still().await;
        if session.state() == SessionState::Lost {
            return Ends::Closes;
        }
        match ctx.random.random_range(0..100) {
            0..50 => holder::hold(&mut ctx, session, clock).await,
            50..58 => sets::take(&mut ctx, session, clock).await,
            58..66 => paths::change(&mut ctx, session.client()).await,
            66..74 => observers::campaign(&mut ctx, session).await,
            74..84 => instances::serve(&mut ctx, session).await,
            84..90 => {
                let number = ctx.random.random_range(0..ctx.names + 1);
                let name = name(if number < ctx.names { number } else { ctx.random.random_range(TREE) });
                read(session.client(), &ctx.run_log, &name, Duration::from_secs(3)).await;
            }
            90..92 => sleep(Duration::from_millis(ctx.random.random_range(0..3_000))).await,
            92..94 => cut_off(&mut ctx).await,
            94..96 => return Ends::Dies,
            _ => sleep(Duration::from_millis(ctx.random.random_range(0..100))).await,
        }
    }
    Ends::Closes
}

/// How often a holder checks until when something is valid. It may miss the last change by this much.
const CHECK: Duration = Duration::from_millis(50);

/// The milliseconds between the end of something and the time when its holder had to expect it.
fn early(valid_until: BootTime, clock: &Drifting) -> u64 {
    valid_until.since(wardlock_client::Clock::now(clock)).as_millis() as u64
}

/// Records when a session is lost that its client did not close.
async fn watch_session(client: u32, session: Session, clock: Arc<Drifting>, run_log: Arc<RunLog>) {
    let (lost, mut known) = (session.cancelled(), session.valid_until());
    while lost.run_until_cancelled(sleep(CHECK)).await.is_some() {
        known = known.max(session.valid_until());
    }
    run_log.record(Event::SessionLost { client, session: session.id(), early: early(known, &clock) });
}

fn millis(random: &mut StdRng, below: u64) -> Duration {
    Duration::from_millis(random.random_range(0..below))
}

impl ClientContext {
    /// A context with its own random choices.
    fn branch(&mut self) -> ClientContext {
        ClientContext {
            number: self.number,
            network: self.network.clone(),
            seeds: self.seeds.clone(),
            in_nodes: self.in_nodes.clone(),
            names: self.names,
            run_log: Arc::clone(&self.run_log),
            phase: self.phase.clone(),
            connection: self.connection,
            random: StdRng::seed_from_u64(self.random.random()),
        }
    }

    /// Waits until the clients are busy.
    async fn still(&mut self) {
        // An error means that the run is over; this client ends with it.
        let _ = self.phase.wait_for(|phase| *phase == Phase::Busy).await;
    }
}
