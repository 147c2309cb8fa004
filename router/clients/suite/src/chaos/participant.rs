//! The work of one language's client during chaos, and the [checks](super) of it.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::pause;
use crate::{
    api,
    client::Client,
    cluster::Cluster,
    driver::{Driver, Handle},
    outcome::Outcome,
    process::START_TIMEOUT,
    proxy::{
        Proxy,
        network::{Action, Direction, Fault},
    },
};

/// Begins the names of all contended locks and all values. The Redis libraries for Java need this one.
pub(super) const PREFIX: &str = "ci:lock:";
const LOCKS: u32 = 4;
/// The number of tasks of each client that take locks.
const TASKS: usize = 3;
const TTL: Duration = Duration::from_secs(30);
/// The time after which a call counts as stuck.
pub(super) const STUCK: Duration = Duration::from_secs(60);

/// Records the grants and versions that the clients receive, so that the runner can check them against each other.
#[derive(Default)]
pub(super) struct History {
    /// The fencing tokens of each lock, in the order of their grants.
    tokens: RefCell<BTreeMap<String, Vec<u64>>>,
    /// The guard of each lock whose release has not been requested yet.
    holders: RefCell<BTreeMap<String, (Rc<Driver>, Handle)>>,
    /// The Redis library that relies on each lock, and until when.
    leases: RefCell<BTreeMap<String, (String, Instant)>>,
    /// The last version of each value.
    versions: RefCell<BTreeMap<String, u64>>,
}

impl History {
    pub(super) fn add_token(&self, name: &str, token: u64) -> Result<()> {
        let last = self.tokens.borrow().get(name).and_then(|tokens| tokens.last().copied());
        self.tokens.borrow_mut().entry(name.to_owned()).or_default().push(token);
        ensure!(last < Some(token), "check 1: token {token} of {name} came after {last:?}");
        Ok(())
    }

    pub(super) async fn begin_lease(&self, name: &str, library: &str, until: Instant) -> Result<()> {
        self.ensure_no_lease(name)?;
        self.leases.borrow_mut().insert(name.to_owned(), (library.to_owned(), until));
        let guard = self.holders.borrow().get(name).cloned();
        ensure_lost(name, guard).await
    }

    pub(super) fn end_lease(&self, name: &str) {
        self.leases.borrow_mut().remove(name);
    }

    fn ensure_no_lease(&self, name: &str) -> Result<()> {
        match self.leases.borrow().get(name) {
            Some((library, until)) if Instant::now() < *until => bail!("check 1: {library} still relies on {name}"),
            _ => Ok(()),
        }
    }
}

async fn ensure_lost(name: &str, earlier: Option<(Rc<Driver>, Handle)>) -> Result<()> {
    if let Some((driver, guard)) = earlier {
        let state = timeout(STUCK, driver.call("state", guard, json!({}))).await??;
        ensure!(state.body["state"] == "lost", "check 1: {name} has two holders; the earlier one says {state}");
    }
    Ok(())
}

/// Picks a lock. With the probability `quiet` it is one that seldom has a queue, because Redis clients get only those.
pub(super) fn lock_name(quiet: f64) -> String {
    format!("{PREFIX}{}", if rand::random_bool(quiet) { LOCKS } else { rand::random_range(0..LOCKS) })
}

pub(super) struct Participant<'a> {
    name: &'a str,
    driver: Rc<Driver>,
    proxy: Proxy,
    client: Handle,
    /// A lock that is held all the time. It keeps a session alive, and with it any lock that is left behind there.
    anchor: Handle,
    lock_watch: Handle,
    config_watch: Handle,
    cache: Handle,
    grants: Cell<u64>,
    cancels: Cell<u64>,
    unavailable: Cell<u64>,
}

impl<'a> Participant<'a> {
    pub(super) async fn join(client: &'a Client, cluster: &Cluster, since: &Value) -> Result<Participant<'a>> {
        let (name, driver) = (client.name.as_str(), Rc::new(Driver::start(client)?));
        let proxy = Proxy::start(cluster, client.transport, &["up".to_owned(), "up".to_owned()]).await?;
        let create = async |op, of, fields: Value| {
            // While all drivers start, a busy machine can leave the cluster unavailable.
            let deadline = Instant::now() + START_TIMEOUT;
            loop {
                let handle = driver.send(op, of, fields.clone());
                let created = timeout(STUCK, driver.response(handle)).await??;
                if created.code != "unavailable" || Instant::now() >= deadline {
                    return created.into_body().map(|_| handle).with_context(|| format!("{name}: {op}"));
                }
                pause(100..300).await;
            }
        };
        let mut settings = proxy.settings.clone();
        settings["clientId"] = name.into();
        settings["ttlMs"] = (TTL.as_millis() as u64).into();
        let client = create("connect", None, settings).await?;
        let watch = |kind| create("watch", Some(client), json!({"kind": kind, "prefix": PREFIX, "since": since}));
        let (lock_watch, config_watch) = (watch("lock").await?, watch("config").await?);
        let anchor = create("lock", Some(client), json!({"name": format!("anchor/{name}")})).await?;
        let cache = create("cache", Some(client), json!({"kind": "config", "prefix": PREFIX})).await?;
        let (grants, cancels, unavailable) = Default::default();
        Ok(Participant {
            name,
            driver,
            proxy,
            client,
            anchor,
            lock_watch,
            config_watch,
            cache,
            grants,
            cancels,
            unavailable,
        })
    }

    pub(super) fn hold_responses(&self) {
        self.proxy.network().inject(Fault { direction: Direction::Responses, kind: None, action: Action::Hold });
    }

    pub(super) fn pass(&self) {
        self.proxy.network().pass();
    }

    /// Takes locks and writes a value until chaos is over.
    pub(super) async fn work(&self, history: &History, is_over: &Cell<bool>) -> Result<()> {
        let task = async |index| {
            while !is_over.get() {
                match index {
                    0 => self.write(history).await?,
                    _ => self.lock(history).await?,
                }
                pause(50..300).await;
            }
            anyhow::Ok(())
        };
        match try_join_all((0..=TASKS).map(task)).await {
            Ok(_) => Ok(()),
            Err(error) => bail!("{}: {error:#}{}", self.name, self.driver.stderr_report(0)),
        }
    }

    async fn lock(&self, history: &History) -> Result<()> {
        let name = lock_name(0.05);
        let guard = self.driver.send("lock", Some(self.client), json!({"name": name}));
        let is_cancelled = rand::random_ratio(1, 4);
        if is_cancelled {
            pause(0..10).await;
            self.driver.send("cancel", Some(guard), json!({}));
        }
        let outcome = timeout(STUCK, self.driver.response(guard)).await;
        let outcome = outcome.with_context(|| format!("check 2: the wait for {name} does not end"))??;
        if is_cancelled && outcome.code == "cancelled" {
            self.cancels.update(|count| count + 1);
            return Ok(());
        }
        let Some(grant) = self.accept("lock", outcome)? else { return Ok(()) };
        let token = grant["token"].as_u64().context("the grant has no token")?;
        self.grants.update(|count| count + 1);

        let previous = history.holders.borrow_mut().insert(name.clone(), (self.driver.clone(), guard));
        history.add_token(&name, token)?;
        history.ensure_no_lease(&name)?;
        ensure_lost(&name, previous).await?;

        pause(0..60).await;
        self.ensure_held(guard, &name).await?;
        history.holders.borrow_mut().remove(&name);
        self.call("unlock", guard, json!({})).await.map(drop)
    }

    async fn write(&self, history: &History) -> Result<()> {
        let path = format!("{PREFIX}{}", self.name);
        let next = history.versions.borrow().get(&path).map_or(1, |version| version + 1);
        if let Some(written) = self.call("put", self.client, json!({"path": path, "value": value_of(next)})).await? {
            ensure!(written["version"] == next, "check 4: {path} should be at version {next}: {written}");
            history.versions.borrow_mut().insert(path, next);
        }
        Ok(())
    }

    async fn ensure_held(&self, guard: Handle, name: &str) -> Result<()> {
        let state = self.call("state", guard, json!({})).await?;
        ensure!(state.is_some_and(|state| state["state"] != "lost"), "check 5: {name} was lost");
        Ok(())
    }

    /// Returns the result of a command, or `None` if the cluster was unavailable.
    async fn call(&self, op: &str, of: Handle, fields: Value) -> Result<Option<Value>> {
        let outcome = timeout(STUCK, self.driver.call(op, of, fields)).await;
        self.accept(op, outcome.with_context(|| format!("check 5: {op} does not end"))??)
    }

    fn accept(&self, op: &str, outcome: Outcome) -> Result<Option<Value>> {
        if outcome.code == "unavailable" {
            self.unavailable.update(|count| count + 1);
            return Ok(None);
        }
        outcome.into_body().map(Some).with_context(|| format!("check 5: {op}"))
    }

    /// Compares the watches and the cache with the history, and returns a summary.
    pub(super) async fn verify(&self, history: &History) -> Result<String> {
        let check = async {
            self.ensure_held(self.anchor, "the lock that was held all the time").await?;
            ensure!(self.grants.get() > 0, "it never got a lock");
            let (lock_events, config_events) =
                (self.driver.events(self.lock_watch), self.driver.events(self.config_watch));
            verify_grants(&lock_events, &history.tokens.borrow())?;
            verify_versions(&config_events, &history.versions.borrow())?;

            let view = self.driver.call("view", self.cache, json!({})).await?.into_body()?;
            let versions = history.versions.borrow();
            let expected =
                json!(versions.iter().map(|(path, last)| (path, value_of(*last))).collect::<BTreeMap<_, _>>());
            ensure!(view["entries"] == expected, "check 3: the cache has {view}, not {expected}");
            Ok(format!(
                "{}: {} grants, {} cancelled waits, {} writes, {} events, {} calls unavailable",
                self.name,
                self.grants.get(),
                self.cancels.get(),
                versions.get(&format!("{PREFIX}{}", self.name)).context("it never wrote a value")?,
                lock_events.len() + config_events.len(),
                self.unavailable.get(),
            ))
        };
        check.await.with_context(|| self.name.to_owned())
    }
}

fn value_of(version: u64) -> String {
    format!("version {version}")
}

/// Returns the events of each name, as their kind and their number in `field`.
fn by_name<'a>(events: &'a [Outcome], field: &str) -> Result<BTreeMap<String, Vec<(&'a str, u64)>>> {
    let mut names = BTreeMap::<_, Vec<_>>::new();
    for event in events {
        let number = event.body[field].as_u64().with_context(|| format!("check 3: a watch delivered {event}"))?;
        names.entry(api::text(&event.body["name"])).or_default().push((event.code.as_str(), number));
    }
    Ok(names)
}

/// The events also have grants that no client saw, because it had cancelled the wait.
fn verify_grants(events: &[Outcome], tokens: &BTreeMap<String, Vec<u64>>) -> Result<()> {
    let mut events = by_name(events, "token")?;
    for (name, tokens) in tokens {
        let mut seen = Vec::new();
        for pair in events.remove(name).unwrap_or_default().chunks(2) {
            match *pair {
                [("granted", token), ("ended", ended)] if token == ended && seen.last() < Some(&token) => {
                    seen.push(token)
                }
                _ => bail!("check 3: after token {:?} of {name}, the watch delivered {pair:?}", seen.last()),
            }
        }
        if let Some(token) = tokens.iter().find(|token| seen.binary_search(token).is_err()) {
            bail!("check 3: the watch missed token {token} of {name}");
        }
    }
    Ok(())
}

fn verify_versions(events: &[Outcome], versions: &BTreeMap<String, u64>) -> Result<()> {
    let mut events = by_name(events, "version")?;
    for (path, last) in versions {
        let seen = events.remove(path).unwrap_or_default();
        if let Some((event, due)) = seen.iter().zip(1..).find(|(event, due)| **event != ("put", *due)) {
            bail!("check 3: in place of version {due} of {path}, the watch delivered {event:?}");
        }
        ensure!(seen.len() as u64 == *last, "check 3: the watch delivered {} of {last} versions of {path}", seen.len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(field: &str, events: &[(&str, u64)]) -> Vec<Outcome> {
        events.iter().map(|(kind, number)| Outcome::new(kind, json!({"name": "a", field: number}))).collect()
    }

    #[tokio::test]
    async fn a_grant_during_the_lease_of_a_redis_library_is_found() {
        let history = History::default();
        history.begin_lease("a", "expired", Instant::now()).await.unwrap();
        history.begin_lease("a", "first", Instant::now() + 60 * STUCK).await.unwrap();
        assert!(history.begin_lease("a", "second", Instant::now()).await.is_err());
    }

    #[test]
    fn lost_and_repeated_versions_are_found() {
        let verify = |seen: &[u64]| {
            let seen: Vec<_> = seen.iter().map(|version| ("put", *version)).collect();
            verify_versions(&events("version", &seen), &BTreeMap::from([("a".to_owned(), 3)]))
        };
        assert!(verify(&[1, 2, 3]).is_ok());
        for wrong in [&[1, 3][..], &[1, 2], &[1, 2, 2, 3], &[1, 2, 3, 4], &[]] {
            assert!(verify(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn lost_and_repeated_grants_are_found() {
        let verify = |seen: &[_]| verify_grants(&events("token", seen), &BTreeMap::from([("a".to_owned(), vec![4])]));
        let (cancelled, held) = ([("granted", 2), ("ended", 2)], [("granted", 4), ("ended", 4)]);
        assert!(verify(&[cancelled, held].concat()).is_ok());
        for wrong in [&cancelled[..], &held[..1], &held[1..], &[held, held].concat(), &[held, cancelled].concat()] {
            assert!(verify(wrong).is_err(), "{wrong:?}");
        }
    }
}
