//! The clients of the deployment, and their work.
//!
//! Each language has two [workers](worker): one lists the nodes, and the other connects through the load balancer. They
//! also wait in [queues](queue). Hundreds of [idle] clients give the spread its meaning, and a few [writers](writer)
//! use HTTP without a client library. Each worker's client also takes [orders] with deadlines, and so does the Rust
//! client, which connects to the nodes themselves.

mod idle;
mod orders;
mod queue;
mod worker;
mod writer;

use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};

use anyhow::{Context, Result};
use futures_util::future::{join_all, try_join_all};
use serde_json::{Map, Value, json};
use tokio::time::{Instant, timeout};

use self::{idle::IdleClients, orders::Orders, queue::Queue, worker::Worker, writer::Writer};
use super::{
    report::Tally,
    servers::{Servers, balancer_address, quic_addresses},
};
use crate::{
    api, certs,
    client::{Client, Transport},
    driver::{Driver, Handle},
    process::{START_TIMEOUT, retry},
};

/// The TTL of all sessions, which is the clients' default.
pub(super) const TTL: Duration = Duration::from_secs(10);
/// The service that all workers register and cache.
const SERVICE: &str = "web";
/// Real clients have machines of their own. So the timers of the workers must not wait for the servers' CPU, and the
/// servers must not wait for the handshakes of the idle clients.
const WORKER_NICENESS: i32 = -10;
const IDLE_NICENESS: i32 = 10;

type SharedTally = Rc<RefCell<Tally>>;

pub(super) struct Workload {
    workers: Vec<Worker>,
    orders: Vec<Orders>,
    /// Whether new orders arrive.
    pub(super) takes_orders: Cell<bool>,
    writers: Vec<Writer>,
    idle: IdleClients,
    api: SocketAddr,
    tally: SharedTally,
    /// The source of numbers that no earlier step has used.
    last_number: Cell<u16>,
}

impl Workload {
    pub(super) async fn start(clients: &[Client], idle_client: &Client, servers: &Servers) -> Result<Workload> {
        let tally = SharedTally::default();
        let pools = servers.pools().map(|pool| {
            (pool.route, json!({"addresses": pool.urls, "certs": servers.certs(), "ttlMs": TTL.as_millis() as u64}))
        });
        let idle = IdleClients::connect(start_driver(idle_client, IDLE_NICENESS)?, &pools, servers.api).await?;
        let since = api::get(servers.api, "/locks", &json!({})).await?["token"].take();
        let (mut workers, mut orders) = (Vec::new(), Vec::new());
        for client in clients {
            let driver = Rc::new(start_driver(client, WORKER_NICENESS)?);
            let mut take_orders =
                |name, client| orders.push(Orders { name, driver: driver.clone(), client, tally: tally.clone() });
            if client.transport == Transport::Quic {
                let mut settings = pools[0].1.clone();
                settings["addresses"] = quic_addresses().split(',').collect();
                take_orders(client.name.clone(), connect(&driver, &client.name, &settings).await?);
                continue;
            }
            for (route, settings) in &pools {
                let name = format!("{}-{route}", client.name);
                let worker = Worker::connect(name.clone(), driver.clone(), settings, &since, tally.clone()).await;
                let worker = worker.with_context(|| format!("{name}{}", driver.stderr_report(0)))?;
                take_orders(name, worker.client);
                workers.push(worker);
            }
        }
        let tls = certs::connector(&servers.certs())?;
        let writer = |keeps_alive| Writer::new(balancer_address(), tls.clone(), keeps_alive, tally.clone());
        let writers = [true, true, true, false].map(writer).into();
        let (takes_orders, last_number) = Default::default();
        let workload = Workload { workers, orders, takes_orders, writers, idle, api: servers.api, tally, last_number };
        workload.register().await?;
        Ok(workload)
    }

    pub(super) fn clients_per_pool(&self) -> usize {
        idle::CLIENTS_PER_POOL + self.workers.len() / 2
    }

    /// Registers each worker's instance.
    pub(super) async fn register(&self) -> Result<()> {
        try_join_all(self.workers.iter().map(Worker::register)).await.map(drop)
    }

    /// Works until the future is dropped.
    pub(super) async fn run(&self) {
        tokio::join!(
            join_all(self.workers.iter().map(Worker::run)),
            join_all(self.orders.iter().map(|orders| orders.run(&self.takes_orders))),
            join_all(self.writers.iter().map(Writer::run))
        );
    }

    /// Lines the workers up for two locks, in opposite orders: the last in a queue can lose its place unnoticed.
    pub(super) async fn form_queues(&self) -> Result<Vec<Queue<'_>>> {
        let orders: [Vec<_>; 2] = [self.workers.iter().collect(), self.workers.iter().rev().collect()];
        let form = |workers| Queue::form(format!("queue/{}", self.next_number()), workers, self.api);
        try_join_all(orders.map(form)).await
    }

    /// Lets all waiters have their turn, and counts those that have lost their place.
    pub(super) async fn drain(&self, queues: &[Queue<'_>]) {
        let lost: usize = join_all(queues.iter().map(Queue::drain)).await.into_iter().sum();
        self.tally.borrow_mut().lost_places += lost;
    }

    /// Waits until every client shows that it works now, which an old success or a stale cache does not.
    pub(super) async fn wait_until_whole(&self, deadline: Instant) -> Result<()> {
        let began = Instant::now();
        let version = self.idle.announce(self.api).await?;
        let instances = self.change_service().await?;
        // Even if the deadline has passed, the error should name what is missing.
        let limit = deadline.saturating_duration_since(Instant::now()).max(Duration::from_secs(1));
        retry(limit, async || {
            for worker in &self.workers {
                worker.ensure_whole(began, &instances).await.with_context(|| worker.name.clone())?;
            }
            self.writers.iter().try_for_each(|writer| writer.ensure_written_since(began))?;
            self.idle.ensure_seen(version)
        })
        .await
    }

    /// Gives an instance of the suite a new port, and returns the entries that each cache must then have.
    async fn change_service(&self) -> Result<Value> {
        let port = self.next_number();
        let instance = json!({"address": "192.0.2.200", "port": port, "ttl": 3600});
        api::call(self.api, "PUT", &format!("/services/{SERVICE}/instances/suite"), &instance).await?.into_body()?;
        let ports = self.workers.iter().map(|worker| (worker.name.as_str(), worker::PORT)).chain([("suite", port)]);
        Ok(ports.map(|(id, port)| (format!("{SERVICE}/{id}"), json!(port))).collect::<Map<_, _>>().into())
    }

    /// Returns what the clients have seen since the last call.
    pub(super) fn take_tally(&self) -> Tally {
        self.workers.iter().for_each(Worker::count_open_pause);
        self.tally.take()
    }

    fn next_number(&self) -> u16 {
        self.last_number.update(|number| number + 1);
        self.last_number.get()
    }
}

/// Starts a driver that ignores the machine's HTTP proxy, which the deployment cannot reach.
fn start_driver(client: &Client, niceness: i32) -> Result<Driver> {
    let mut command = client.command("driver")?;
    let driver = Driver::spawn(command.env_remove("https_proxy").env_remove("HTTPS_PROXY"))?;
    driver.set_niceness(niceness)?;
    Ok(driver)
}

/// Sends a command that prepares the work, and returns the object that it creates.
async fn create(driver: &Driver, op: &str, of: Option<Handle>, fields: Value) -> Result<Handle> {
    // While all drivers start, a busy machine can leave the cluster unavailable.
    let created = retry(START_TIMEOUT, async || {
        let handle = driver.send(op, of, fields.clone());
        driver.response(handle).await?.into_body().map(|_| handle)
    });
    created.await.with_context(|| op.to_owned())
}

async fn connect(driver: &Driver, client_id: &str, settings: &Value) -> Result<Handle> {
    let mut settings = settings.clone();
    settings["clientId"] = client_id.into();
    create(driver, "connect", None, settings).await
}

/// Returns the result of a command, or an error if it fails or takes longer than `limit`.
async fn result(driver: &Driver, command: Handle, limit: Duration) -> Result<Value> {
    let outcome = timeout(limit, driver.response(command)).await;
    outcome.with_context(|| format!("no response within {} s", limit.as_secs()))??.into_body()
}
