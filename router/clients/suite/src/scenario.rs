//! Runs the steps of one script with one client's driver.
//!
//! | Step | Does |
//! |---|---|
//! | `connect a via=[up,up] …` | Creates a client behind its own proxy, with a TTL of 120 s unless you give one. An address is `up`, `down`, `socketless` (refuses WebSockets), `tls` or `misnamed` (TLS for another host). Copies share the proxy. |
//! | `a OP …` | Sends a [command](crate::driver) to the object `a`. |
//! | `await x`, `peek x` | Waits for the response; returns it or `pending`. |
//! | `event x`, `events x` | Waits for the object's next event; returns their `count`. |
//! | `http METHOD PATH …` | Calls the cluster directly. |
//! | `proxy a hold\|delay\|fail requests\|responses KIND` | Holds messages back, delays them `by` a time, or answers with a `status` and a `code`. `KIND` is optional: `open`, `keepalive`, `close`, `acquire`, `cancel`, `release`, `claim` (a job's acquire), `start`, `confirm`, `finish`, `put`, `txn`, `list` (of a service's instances), `snapshot`, `watch` or `ready`. |
//! | `proxy a cut`, `proxy a pass` | Holds everything back; ends all faults and delivers the held messages. |
//! | `proxy a disconnect`, `proxy a silence` | Closes the present connections; drops all their messages from now on. Held messages are lost. |
//! | `proxy a dismiss` | Closes the present sockets with code 1001, as a gateway does on purpose. Held messages are lost. |
//! | `proxy a move` | Asks the client to move. The proxy closes a socket with code 1001 when the client sends `drain` on it. |
//! | `proxy a unroute` | Answers new connections with 404, until `pass`. |
//! | `proxy a repeat KIND`, `proxy a stats` | Sends the first such call again; returns `connections` (all so far), `open.N` (those now open to address N, from 0), `held`, `sent.KIND`, `answered.KIND`, `timed` (the calls with a `timeout`), `failed` (the acquires that the client has reported) and `late` (those that it has abandoned as late). |
//! | `kill leader`, `kill router N`, `start router N` | Kills and starts the processes of the scenario's own cluster. |
//! | `driver stop`, `driver continue` | Sends SIGSTOP and SIGCONT to the driver. |
//! | `flood locks\|config prefix=P` | Causes more events than the cluster stores. |
//! | `transfers prefix=P count=N` | Runs transactions across shards, after each of which the values with the prefix add up to 0. On the way it kills a leader, and restarts both routers. |
//! | `access on`, `token issue ttl=T` | Enables access control; writes a new token to `file`. |
//! | `contend a tasks=N name=L`, `sleep T` | Lets many tasks take one lock in turn; waits. |
//!
//! **The Rust client** speaks QUIC, which the proxy cannot read. It gets a UDP relay for each node, and a fault hits
//! all datagrams of its direction, whatever their `KIND`. The scenarios that are about gateways, or that pick out
//! single calls, do not apply to it.
//!
//! **TLS** [ends at the proxy](crate::certs), which requires a client certificate.

mod faults;
mod transfers;
mod values;

use std::{
    cell::Cell,
    collections::HashMap,
    fs,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::values::Values;
use crate::{
    api,
    client::{Client, Transport},
    cluster::Cluster,
    driver::{Driver, Handle},
    failure::{Cause, Failure},
    outcome::Outcome,
    proxy::Proxy,
    script::{Script, Step},
    work,
};

/// The time that a step may take. It only ends a test that has failed, so it is generous.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);
/// The same for a heavy scenario, where one step can make thousands of calls.
const HEAVY_STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two attempts of an `until`.
const POLL: Duration = Duration::from_millis(50);
/// The TTL of a client that names none: no pause of a busy machine makes it expire.
const LONG_TTL: Duration = Duration::from_secs(120);

/// The number of scenarios so far, which makes their names unique.
static STARTED: AtomicU64 = AtomicU64::new(0);

pub(crate) struct Scenario<'a> {
    client: &'a Client,
    driver: &'a Driver,
    cluster: &'a Cluster,
    values: Values,
    /// The driver's objects by their names. A step with copies creates several.
    objects: HashMap<String, Vec<Handle>>,
    /// The number of events of each object that steps have taken.
    events_taken: HashMap<Handle, usize>,
    /// The proxy of each client, by the client's name.
    proxies: HashMap<String, Proxy>,
    /// The commands on each lock or election.
    commands: HashMap<String, Vec<Handle>>,
    /// The commands that ask for a guard.
    guards: Vec<Handle>,
}

impl<'a> Scenario<'a> {
    pub(crate) fn new(client: &'a Client, driver: &'a Driver, cluster: &'a Cluster, slowdown: u32) -> Scenario<'a> {
        let prefix = format!("{}-{}-", client.name, STARTED.fetch_add(1, Ordering::Relaxed));
        let values = Values { prefix, slowdown, results: values::predefined() };
        let (objects, events_taken, proxies, commands, guards) = Default::default();
        Scenario { client, driver, cluster, values, objects, events_taken, proxies, commands, guards }
    }

    /// Runs the script. A failure names the line, the expected and the actual outcome.
    pub(crate) async fn run(mut self, script: &Script) -> Result<(), Failure> {
        let stderr_before = self.driver.stderr_len();
        let limit = if script.is_heavy { HEAVY_STEP_TIMEOUT } else { STEP_TIMEOUT } * self.values.slowdown;
        let mut result = Ok(());
        for step in &script.steps {
            if let Err(Failure { cause, report }) = self.check(step, limit).await {
                let stats = self.proxies.iter().map(|(name, it)| format!("\nproxy {name}: {}", it.network().stats()));
                let (stats, stderr) = (stats.collect::<String>(), self.driver.stderr_report(stderr_before));
                let report = format!("{}:{}: {}\n{report}{stats}{stderr}", script.file, step.line, step.text);
                result = Err(Failure { cause, report });
                break;
            }
        }
        self.close_clients().await;
        result?;
        let spans = |commands: &Vec<Handle>| commands.iter().flat_map(|it| work::spans(self.driver, *it)).collect();
        self.commands.values().map(spans).find_map(work::overlap).map_or(Ok(()), |why| Err(Failure::wrong_outcome(why)))
    }

    /// Closes the clients, so that they do not burden a shared driver. Rule 9 has its own scenarios.
    async fn close_clients(&self) {
        self.proxies.values().for_each(|proxy| proxy.network().pass());
        let clients = self.proxies.keys().flat_map(|name| &self.objects[name]);
        let connected = clients.filter(|client| self.driver.try_response(**client).is_some_and(|it| it.is_ok()));
        let closing = connected.map(|client| self.driver.call("close", *client, json!({})));
        let _ = timeout(Duration::from_secs(5), try_join_all(closing)).await;
        // A closed client keeps its sessions alive until its guards are released.
        let held = self.guards.iter().filter(|guard| self.driver.try_response(**guard).is_some_and(|it| it.is_ok()));
        let releasing = held.map(|guard| self.driver.call("unlock", *guard, json!({})));
        let _ = timeout(Duration::from_secs(5), try_join_all(releasing)).await;
    }

    async fn check(&mut self, step: &Step, limit: Duration) -> Result<(), Failure> {
        if step.needs_socket && self.client.transport != Transport::Socket {
            return Ok(());
        }
        if step.text.contains("$certs") {
            self.values.results.insert("certs".to_owned(), self.cluster.certs().await?.directories.clone());
        }
        let expectation = self.values.expectation(step)?;
        let deadline = Instant::now() + limit;
        let mut got = format!("nothing within {} s", limit.as_secs());
        let mut cause = if step.is_for_cluster() { Cause::Broken } else { Cause::WrongOutcome };
        while let Ok(outcomes) = timeout_at(deadline, self.execute(step)).await {
            let mut outcomes = outcomes?;
            let Some(wrong) = outcomes.iter().find(|outcome| !expectation.is_met_by(outcome)) else {
                // The name of a step in the background gets its result from `await`.
                let name = step.name.as_ref().or(step.words.get(1).filter(|_| step.words[0] == "await"));
                self.values.results.extend(name.cloned().zip(outcomes.pop().map(|outcome| outcome.body)));
                return Ok(());
            };
            got = wrong.to_string();
            let is_safe = |outcome| expectation.is_met_by(outcome) || expectation.is_missed_safely_by(outcome);
            cause = if outcomes.iter().all(is_safe) { Cause::GaveUp } else { Cause::WrongOutcome };
            if !step.until || Instant::now() >= deadline {
                break;
            }
            sleep(POLL).await;
        }
        Err(Failure { cause, report: format!("expected: {expectation}\n     got: {got}") })
    }

    /// Returns the outcomes of a step: one for each copy, or for each object of its subject.
    async fn execute(&mut self, step: &Step) -> Result<Vec<Outcome>> {
        let words: Vec<_> = step.words.iter().map(String::as_str).collect();
        let copies: Vec<_> = step.copies.map_or(vec![None], |count| (0..count).map(Some).collect());
        let (driver, cluster, values) = (self.driver, self.cluster, &self.values);
        let fields = values.fields(step, None)?;
        match *words.as_slice() {
            ["await", name] => return try_join_all(self.handles(name)?.iter().map(|it| driver.response(*it))).await,
            ["peek", name] => {
                let peek = |handle| driver.try_response(handle).unwrap_or(Outcome::new("pending", Value::Null));
                return Ok(self.handles(name)?.into_iter().map(peek).collect());
            }
            ["event", name] => return self.next_events(name).await,
            ["events", name] => {
                let count = |handle| Outcome::ok(json!({"count": driver.events(handle).len()}));
                return Ok(self.handles(name)?.into_iter().map(count).collect());
            }
            ["http", method, path] => {
                let call = async |copy| {
                    api::call(cluster.api, method, &values.path(path, copy)?, &values.fields(step, copy)?).await
                };
                return stream::iter(copies).map(call).buffered(32).try_collect().await;
            }
            ["proxy", name, ref words @ ..] => {
                let proxy = self.proxies.get(name).with_context(|| format!("there is no client {name}"))?;
                return Ok(vec![Outcome::ok(faults::execute(&mut proxy.network(), words, &fields)?)]);
            }
            ["connect", name] => self.connect(name, fields, copies.len()).await?,
            ["contend", name] => return self.contend(self.handles(name)?[0], &fields).await,
            ["sleep", time] => sleep(values.duration(time).context("that is no duration")?).await,
            ["driver", "stop"] => driver.signal(Signal::STOP)?,
            ["driver", "continue"] => driver.signal(Signal::CONT)?,
            ["kill", "leader"] => _ = cluster.kill_leader(1).await?,
            ["kill", "router", number @ ("1" | "2")] => cluster.kill_router(usize::from(number == "2"))?,
            ["start", "router", number @ ("1" | "2")] => cluster.start_router(usize::from(number == "2")).await?,
            ["flood", "locks"] => cluster.flood_locks(&api::text(&fields["prefix"])).await?,
            ["flood", "config"] => cluster.flood_config(&api::text(&fields["prefix"])).await?,
            ["transfers"] => transfers::run(cluster, &fields).await?,
            ["access", "on"] => cluster.enable_access_control().await?,
            ["token", "issue"] => return self.issue_token(&fields).await.map(|token| vec![Outcome::ok(token)]),
            [subject, op] => return self.command(step, subject, op, &copies).await,
            _ => bail!("there is no such step"),
        }
        Ok(vec![Outcome::ok(Value::Null)])
    }

    fn handles(&self, name: &str) -> Result<Vec<Handle>> {
        self.objects.get(name).cloned().with_context(|| format!("no step has created {name}"))
    }

    async fn connect(&mut self, name: &str, mut fields: Value, copies: usize) -> Result<()> {
        let fields = fields.as_object_mut().context("fields are an object")?;
        let kinds: Vec<String> = serde_json::from_value(fields.remove("via").unwrap_or(json!(["up", "up"])))?;
        let proxy = Proxy::start(self.cluster, self.client.transport, &kinds).await?;
        let mut settings = proxy.settings.clone();
        settings["clientId"] = format!("{}{name}", self.values.prefix).into();
        settings["ttlMs"] = (LONG_TTL.as_millis() as u64).into();
        fields.iter().for_each(|(name, value)| settings[name] = value.clone());
        let handles: Vec<_> = (0..copies).map(|_| self.driver.send("connect", None, settings.clone())).collect();
        self.objects.insert(name.to_owned(), handles.clone());
        self.proxies.insert(name.to_owned(), proxy);
        // A client may connect now or at its first call, so `command` reports an error in both cases.
        try_join_all(handles.into_iter().map(|handle| self.driver.response(handle))).await.map(drop)
    }

    /// Sends a command of the driver protocol to each object of `subject`.
    async fn command(
        &mut self,
        step: &Step,
        subject: &str,
        op: &str,
        copies: &[Option<usize>],
    ) -> Result<Vec<Outcome>> {
        let subjects = self.handles(subject)?;
        if self.proxies.contains_key(subject)
            && let Some(refusal) = self.driver.try_response(subjects[0]).filter(|outcome| !outcome.is_ok())
        {
            return Ok(vec![refusal]);
        }
        let mut handles = Vec::new();
        for of in subjects {
            for copy in copies {
                let mut fields = self.values.fields(step, *copy)?;
                if let Some(guard) = fields["guard"].as_str() {
                    fields["guard"] = json!(self.handles(guard)?[0]);
                }
                let commands = self.commands.entry(api::text(&fields["name"])).or_default();
                let handle = self.driver.send(op, Some(of), fields);
                commands.push(handle);
                handles.push(handle);
            }
        }
        if matches!(op, "lock" | "lockAll" | "campaign") {
            self.guards.extend(&handles);
        }
        self.objects.extend(step.name.clone().map(|name| (name, handles.clone())));
        let mut outcomes = Vec::new();
        if !step.in_background {
            for handle in handles {
                outcomes.push(self.driver.response(handle).await?);
            }
        }
        Ok(outcomes)
    }

    async fn next_events(&mut self, name: &str) -> Result<Vec<Outcome>> {
        let mut events = Vec::new();
        for handle in self.handles(name)? {
            let taken = self.events_taken.entry(handle).or_default();
            events.push(self.driver.event(handle, *taken).await?);
            *taken += 1;
        }
        Ok(events)
    }

    /// Lets many tasks of one client take the same lock once each, and checks that they exclude each other. Returns the
    /// outcome of each task's last command.
    async fn contend(&self, client: Handle, fields: &Value) -> Result<Vec<Outcome>> {
        let (name, is_held, last_token) = (&fields["name"], Cell::new(false), Cell::new(0));
        let wrong = |what: &str, token: u64| Failure::wrong_outcome(format!("token {token} {what}"));
        let task = async || {
            let guard = self.driver.send("lock", Some(client), json!({"name": name}));
            let granted = self.driver.response(guard).await?;
            let Some(token) = granted.body["token"].as_u64() else { return Ok(granted) };
            ensure!(!is_held.replace(true), wrong("was granted while another task held the lock", token));
            ensure!(token > last_token.replace(token), wrong("is not higher than the one before it", token));
            let checks = json!({"checks": [{"name": name, "fencingToken": token}]});
            let verdict = api::call(self.cluster.api, "POST", "/fence/check", &checks).await?.into_body()?;
            ensure!(verdict["valid"] == true, wrong("is not that of a holder, says the cluster", token));
            is_held.set(false);
            self.driver.call("unlock", guard, json!({})).await
        };
        let tasks = fields["tasks"].as_u64().context("the step needs tasks")?;
        try_join_all((0..tasks).map(|_| task())).await
    }

    /// Replaces the scenario's token file with a new token. All tokens are of the same identity.
    async fn issue_token(&self, fields: &Value) -> Result<Value> {
        let ttl = format!("--ttl={}ms", fields["ttlMs"].as_u64().context("the step needs ttl")?);
        let token = self.cluster.cli(&["access", "token", "create", "application", &ttl]).await?;
        let (draft, file) = (self.cluster.path("token.new"), self.cluster.path("token"));
        fs::write(&draft, format!("{}\r\n", token.trim()))?;
        fs::rename(draft, &file)?;
        Ok(json!({"file": file}))
    }
}
