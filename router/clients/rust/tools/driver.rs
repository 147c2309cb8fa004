//! The driver for the clients' test suite: see `router/clients/suite/README.md`.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs, io,
    path::Path,
    sync::{Arc, Mutex},
    time::{Duration, Instant, UNIX_EPOCH},
};

use futures_util::{FutureExt, future::BoxFuture};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use wardlock_client::{
    Cache, Client, ConfigError, ConfigView, ConnectError, DiscoverError, Error, EventKind, Guard, Guards, Health,
    Identity, Kind, LastingRegistration, Leadership, LockError, NodeId, OpenError, RegisterError, SessionState,
    SetError, Token, TxnError, Version, WatchError,
    internal::{in_background, list_items, variable},
    raw::{
        Dialer,
        wire::{ANY_CLUSTER, Lane},
    },
};
use wardlock_link::{
    PendingReply, Rejection, Transport,
    quic::{DialError, Endpoint, LinkConfig},
};
use wardlock_wire::{Body, FinishedRequest};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The wait of a command that names no limit.
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// The objects that commands have created, by their handles.
static OBJECTS: Mutex<BTreeMap<u64, Object>> = Mutex::new(BTreeMap::new());

#[derive(Clone)]
enum Object {
    Client(Client),
    /// A command that is still running.
    Running(CancellationToken),
    /// Releasing consumes a guard, so it is taken out then.
    Held(Arc<tokio::sync::Mutex<Option<Held>>>),
    Cache(Arc<dyn Fn() -> Value + Send + Sync>),
}

enum Held {
    Lock(Guard),
    Set(Guards),
    Leadership(Leadership),
    Instance(LastingRegistration),
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let runtime = tokio::runtime::Handle::current();
    let reading = tokio::task::spawn_blocking(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            let command: Value = serde_json::from_str(&line).expect("a command is JSON");
            let cancel = CancellationToken::new();
            store(&command, Object::Running(cancel.clone()));
            runtime.spawn(async move {
                let id = &command["id"];
                let response = match cancel.run_until_cancelled(execute(&command)).await {
                    Some(Ok(result)) => json!({"id": id, "ok": result}),
                    Some(Err(Failure(code, message))) => json!({"id": id, "error": code, "message": message}),
                    None => json!({"id": id, "error": "cancelled", "message": "the future was dropped"}),
                };
                println!("{response}");
            });
        }
    });
    reading.await.expect("the commands are well-formed");
}

async fn execute(command: &Value) -> Result<Value, Failure> {
    let op = text(command, "op");
    if op == "connect" {
        return Ok(store(command, Object::Client(connect(command).await?)));
    }
    match object(&command["of"]) {
        Object::Client(client) => call(&client, command).await,
        Object::Running(cancel) if op == "cancel" => {
            cancel.cancel();
            Ok(json!({}))
        }
        _ if op == "cancel" => Ok(json!({})),
        Object::Running(_) => Err(Failure("no-object", "the command has created nothing".to_owned())),
        Object::Cache(view) => Ok(view()),
        Object::Held(held) => {
            let mut held = held.lock().await;
            match (op, &*held) {
                ("state", held) => return Ok(json!({"state": held.as_ref().map_or("lost", Held::state)})),
                ("renew", Some(Held::Lock(guard))) => guard.renew(millis(command, "leaseMs")).await?,
                ("setHealth", Some(Held::Instance(registration))) => registration.set_health(health(command)),
                ("proclaim", Some(Held::Leadership(leadership))) => leadership.proclaim(text(command, "value")).await?,
                _ => {
                    let taken = held.take().ok_or(LockError::Expired)?;
                    drop(held);
                    taken.release().await?;
                }
            }
            Ok(json!({}))
        }
    }
}

async fn connect(command: &Value) -> Result<Client, Failure> {
    let (client, token_file) = if command["addresses"].is_null() {
        (connect_by_environment().await?, token_file_of_environment()?)
    } else {
        let relayed = command.clone();
        let connecting = Box::pin(async move { connect_through_relays(&relayed).await });
        (in_background(connecting).await.expect("a thread")?, command["tokenFile"].as_str().map(Into::into))
    };
    let ttl = millis(command, "ttlMs").expect("a TTL");
    let client = client.with_client_id(text(command, "clientId")).with_session_ttl(ttl);
    let client = millis(command, "stopTimeoutMs").map_or(client.clone(), |limit| client.with_stop_timeout(limit));
    Ok(match token_file {
        Some(file) => client.with_token_source(move || fs::read_to_string(&file)),
        None => client,
    })
}

/// The library takes the server as an argument, so the driver has the default that the other clients have.
async fn connect_by_environment() -> Result<Client, Failure> {
    let server = std::env::var("WARDLOCK_SERVER").ok().filter(|list| list_items(list).next().is_some());
    Client::at(server.as_deref().unwrap_or("http://127.0.0.1:7400"), None).await.map_err(|error| {
        let code = match error {
            DiscoverError::Address { .. } => "invalid",
            DiscoverError::Nodes { source: ConnectError::Tls(_), .. } => "tls",
            _ => "unavailable",
        };
        Failure(code, error.to_string())
    })
}

/// The library takes a function and no file, so the driver checks the file at the start, as the CLI does.
fn token_file_of_environment() -> Result<Option<OsString>, Failure> {
    let file = variable("WARDLOCK_TOKEN_FILE");
    if file.as_ref().is_some_and(|file| fs::read_to_string(file).unwrap_or_default().trim().is_empty()) {
        return Err(Failure("unauthenticated", "WARDLOCK_TOKEN_FILE has no token".to_owned()));
    }
    Ok(file)
}

async fn connect_through_relays(command: &Value) -> Result<Client, Failure> {
    let tls = |error: &dyn std::error::Error| Failure("tls", error.to_string());
    let identity = Identity::from_dir(Path::new(text(command, "certs")), "client").map_err(|error| tls(&error))?;
    let endpoint = Endpoint::client(&identity, ANY_CLUSTER, LinkConfig::default()).map_err(|error| tls(&error))?;
    let dialer = Relayed { endpoint, relays: command["relays"].clone() };
    let client = Client::with_dialer(Arc::new(dialer), texts(command, "addresses"));
    client.ready(Duration::from_secs(10)).await?;
    Ok(client)
}

async fn call(client: &Client, command: &Value) -> Result<Value, Failure> {
    let (name, wait) = (text(command, "name"), millis(command, "waitMs").unwrap_or(DAY));
    let (path, value) = (text(command, "path"), text(command, "value").as_bytes());
    let entry = client.config(path).timeout(TIMEOUT);
    Ok(match text(command, "op") {
        "close" => client.close().await.map(|()| json!({}))?,
        "resetJob" => client.reset_job(text(command, "name")).await.map(|()| json!({}))?,
        "run" | "lead" | "once" => {
            // The work blocks its thread while it stops.
            let (client, command, runtime) = (client.clone(), command.clone(), tokio::runtime::Handle::current());
            let guarded: BoxFuture<'static, _> = Box::pin(async move { guarded(&client, &command).await });
            tokio::task::spawn_blocking(move || runtime.block_on(guarded)).await.expect("no panic")?
        }
        "order" => order(client, command).await,
        "lock" => {
            let lock = client.lock(name).wait(wait).priority(command["priority"].as_i64().unwrap_or_default() as i32);
            let lock = match text(command, "mode") {
                "shared" => lock.shared(),
                "semaphore" => lock.permits(number(command, "permits") as u32),
                _ => lock,
            };
            let lock = if command["hierarchy"] == true { lock.hierarchy() } else { lock };
            let lock = if let Some(lease) = millis(command, "leaseMs") { lock.lease(lease) } else { lock };
            let guard = lock.acquire().await?;
            let result = json!({"token": guard.fencing_token()});
            hold(command, guard.lost(), Held::Lock(guard));
            result
        }
        "lockAll" => {
            let names = texts(command, "names");
            let guards = client.locks(names.clone()).wait(wait).acquire().await?;
            let tokens: Vec<Token> = names.iter().map(|name| guards[*name].fencing_token()).collect();
            hold(command, guards.lost(), Held::Set(guards));
            json!({"tokens": tokens})
        }
        "campaign" => {
            let leadership = client.election(name).candidate(text(command, "candidate")).campaign(DAY).await?;
            let result = json!({"token": leadership.fencing_token()});
            hold(command, leadership.lost(), Held::Leadership(leadership));
            result
        }
        "leader" => json!({"leader": client.leader(name, TIMEOUT).await?.and_then(|grant| grant.value)}),
        "put" => {
            let expected = command["expectedVersion"].as_u64().map(Version);
            let entry = if let Some(version) = expected { entry.expecting(version) } else { entry };
            json!({"version": entry.put("text/plain", value).await?.version})
        }
        "get" => match entry.get().await? {
            Some(view) => json!({"value": view.value.as_deref().map(String::from_utf8_lossy), "version": view.version}),
            None => json!({"value": null, "version": 0}),
        },
        "snapshot" => {
            let snapshot = client.snapshot(text(command, "prefix")).await?;
            json!({"entries": entries(&snapshot.values), "token": snapshot.token.to_string()})
        }
        "copy" => {
            let (from, to) = (text(command, "from"), text(command, "to"));
            let read = client.config(from).get().await?.ok_or(ConfigError::Missing)?;
            let bytes = read.value.as_deref().unwrap_or_default();
            json!({"same": client.txn().value(from, bytes).put(to, &read.content_type, bytes).commit().await?.success})
        }
        // Every put of this client names a type.
        "edit" => {
            let read = entry.get().await?.ok_or(ConfigError::Missing)?;
            entry.put(read.content_type, value).await.map(|_| json!({}))?
        }
        "audit" => store(command, audit(client, text(command, "prefix")).await?),
        "delete" => entry.delete().await.map(|_| json!({}))?,
        "txn" => {
            let mut txn = client.txn().timeout(TIMEOUT).version(path, number(command, "version"));
            if let Some(Object::Held(held)) = command.get("guard").map(object)
                && let Some(Held::Lock(guard)) = &*held.lock().await
            {
                txn = txn.holds(guard);
            }
            json!({"succeeded": txn.put(path, "text/plain", value).commit().await?.success})
        }
        "register" => {
            let instance = client.register(text(command, "service"), text(command, "instance"));
            let instance = instance.address(text(command, "address")).port(number(command, "port") as u16);
            let registration = instance.health(health(command)).open().await?;
            hold(command, registration.ended().map(drop), Held::Instance(registration));
            json!({})
        }
        "instances" => {
            let instances = client.service(text(command, "service")).timeout(TIMEOUT).list().await?;
            json!({"instances": instances.iter().map(|view| view.instance.as_str()).collect::<Vec<_>>()})
        }
        "watch" => {
            tokio::spawn(watch(client.clone(), command.clone()));
            json!({})
        }
        "cache" => store(command, cache(client, text(command, "kind"), text(command, "prefix")).await?),
        op => return Err(Failure("unknown-op", op.to_owned())),
    })
}

/// Serves one request under a deadline, as a service does.
async fn order(client: &Client, command: &Value) -> Value {
    let (began, deadline) = (Instant::now(), millis(command, "deadlineMs").expect("a deadline"));
    let mut is_done = false;
    let serving = client.lock(text(command, "name")).wait(deadline.mul_f64(0.6)).run(async |_| {
        tokio::time::sleep(millis(command, "workMs").unwrap_or_default()).await;
        is_done = true;
    });
    let outcome = match tokio::time::timeout(deadline, serving).await {
        _ if is_done => "done",
        Ok(Err(error)) => Failure::from(error).0,
        _ => "unavailable",
    };
    json!({"outcome": outcome, "tookMs": began.elapsed().as_millis() as u64})
}

async fn nested(client: Client, command: Value) {
    let result = client.lock(text(&command, "nested")).wait(DAY).run(async |_| ()).await;
    let code = result.map_or_else(|error| Failure::from(error).0, |()| "ok");
    println!("{}", json!({"id": command["id"], "event": "nested", "code": code}));
}

async fn guarded(client: &Client, command: &Value) -> Result<Value, LockError> {
    let (name, at_least) = (text(command, "name"), millis(command, "atLeastMs").unwrap_or_default());
    match text(command, "op") {
        "run" => client.lock(name).wait(DAY).run(async |_| work(client, command).await).await,
        "lead" => client.election(name).lead(async |_| work(client, command).await).await,
        _ => {
            let job = client.job(name, at_least);
            let job = millis(command, "atMostMs").into_iter().fold(job, |job, limit| job.at_most(limit));
            let result = if command["fails"] == true { Err(()) } else { Ok(()) };
            let ran = job.run(async |_| {
                work(client, command).await;
                result
            });
            Ok(json!({"ran": ran.await?.is_some()}))
        }
    }
}

async fn work(client: &Client, command: &Value) -> Value {
    struct SlowToStop<'a>(&'a Value);
    impl Drop for SlowToStop<'_> {
        fn drop(&mut self) {
            std::thread::sleep(millis(self.0, "stopMs").unwrap_or_default());
            report(self.0, "finished");
        }
    }
    fn report(command: &Value, event: &str) {
        let at = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        println!("{}", json!({"id": command["id"], "event": event, "atMs": at}));
    }

    report(command, "began");
    let _stops = SlowToStop(command);
    if command["spawned"] == true {
        tokio::spawn(nested(client.clone(), command.clone()));
    } else if command["nested"].is_string() {
        nested(client.clone(), command.clone()).await;
    }
    if command["closes"] == true {
        let _ = client.close().await;
    }
    tokio::time::sleep(millis(command, "runMs").unwrap_or_default()).await;
    json!({})
}

async fn watch(client: Client, command: Value) {
    let kind = match text(&command, "kind") {
        "lock" => Kind::Lock,
        "election" => Kind::Election,
        "config" => Kind::Config,
        _ => Kind::Service,
    };
    let (id, since) = (&command["id"], text(&command, "since").parse().expect("a watch token"));
    let builder = client.watch().prefix(kind, text(&command, "prefix")).timeout(TIMEOUT);
    let mut watch = match builder.since(since).open().await {
        Ok(watch) => watch,
        Err(error) => return eprintln!("watch {id} does not open: {error}"),
    };
    loop {
        let mut line = match watch.next().await {
            Ok(next) => {
                let mut line = describe(&next.event.what);
                if let EventKind::Configured { version, deleted: false, value: None, .. } = next.event.what {
                    let read = client.config(next.event.key.name.as_str()).at(version).await.ok().flatten();
                    line["value"] = json!(read.and_then(|read| read.value).as_deref().map(String::from_utf8_lossy));
                }
                line["name"] = next.event.key.name.as_str().into();
                line
            }
            Err(WatchError::Compacted { .. }) => json!({"event": "gap"}),
            Err(WatchError::Cluster(Error::Closed)) => return,
            Err(error) => return eprintln!("watch {id} has ended: {error}"),
        };
        line["id"] = id.clone();
        println!("{line}");
    }
}

fn describe(event: &EventKind) -> Value {
    match event {
        EventKind::Granted { lock_id, .. } => json!({"event": "granted", "token": lock_id.token}),
        EventKind::Ended { lock_id, .. } => json!({"event": "ended", "token": lock_id.token}),
        EventKind::Configured { version, deleted: true, .. } => json!({"event": "deleted", "version": version}),
        EventKind::Configured { version, value, .. } => {
            json!({"event": "put", "version": version, "value": value.as_deref().map(String::from_utf8_lossy)})
        }
        EventKind::Proclaimed { .. } => json!({"event": "proclaimed"}),
        EventKind::Enrolled { .. } => json!({"event": "enrolled"}),
        EventKind::Registered { .. } => json!({"event": "registered"}),
        EventKind::Deregistered { .. } => json!({"event": "deregistered"}),
        EventKind::Health { .. } => json!({"event": "health"}),
    }
}

async fn cache(client: &Client, kind: &str, prefix: &str) -> Result<Object, WatchError> {
    fn view<T: Send + Sync + 'static>(cache: Cache<T>, rows: fn(String, &T) -> Vec<(String, Value)>) -> Object {
        Object::Cache(Arc::new(move || {
            let age = cache.age().as_millis() as u64;
            let entries: Value = cache.snapshot().into_iter().flat_map(|(name, entry)| rows(name, &entry)).collect();
            json!({"entries": entries, "ageMs": age})
        }))
    }
    Ok(match kind {
        "config" => view(client.cache_values(prefix).await?, |path, entry| {
            vec![(path, json!(entry.value.as_deref().map(String::from_utf8_lossy)))]
        }),
        "lock" => view(client.cache_locks(prefix).await?, |name, holders| {
            vec![(name, json!(holders.iter().map(|grant| grant.lock_id.token).max()))]
        }),
        _ => view(client.cache_services(prefix).await?, |service, instances| {
            instances.iter().map(|view| (format!("{service}/{}", view.instance), json!(view.spec.port))).collect()
        }),
    })
}

fn entries<'a>(values: impl IntoIterator<Item = &'a ConfigView>) -> Value {
    let entry = |view: &ConfigView| (view.path.to_string(), json!(view.value.as_deref().map(String::from_utf8_lossy)));
    values.into_iter().map(entry).collect()
}

async fn audit(client: &Client, prefix: &str) -> Result<Object, WatchError> {
    let cache = client.cache_values(prefix).await?;
    let cached = |cache: &Cache<ConfigView>| entries(cache.snapshot().values().map(Arc::as_ref));
    let counts = Arc::new(Mutex::new(BTreeMap::from([("cached", 0), ("read", 0), ("torn", 0)])));
    let counted = Arc::clone(&counts);
    let check = move |kind: &'static str, entries: Value| {
        let amounts = entries.as_object().into_iter().flatten().map(|(_, value)| value.as_str()?.parse::<i64>().ok());
        let mut counts = counted.lock().expect("no panic");
        *counts.entry(kind).or_default() += 1;
        *counts.entry("torn").or_default() += u64::from(amounts.sum::<Option<i64>>() != Some(0));
    };
    let (mut changes, check_cached) = (cache.clone(), check.clone());
    tokio::spawn(async move {
        while changes.changed().await.is_ok() {
            check_cached("cached", cached(&changes));
        }
    });
    let (client, prefix) = (client.clone(), prefix.to_owned());
    tokio::spawn(async move {
        loop {
            match client.snapshot(&prefix).await {
                Ok(snapshot) => check("read", entries(&snapshot.values)),
                Err(WatchError::Cluster(Error::Closed)) => return,
                Err(_) => {}
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    Ok(Object::Cache(Arc::new(move || {
        let mut view = json!(*counts.lock().expect("no panic"));
        view["entries"] = cached(&cache);
        view
    })))
}

impl Held {
    fn state(&self) -> &'static str {
        let state = match self {
            Held::Lock(guard) => guard.is_held().then(|| guard.session().state()),
            Held::Set(guards) => guards.iter().next().filter(|_| guards.is_held()).map(|guard| guard.session().state()),
            Held::Leadership(leadership) => leadership.is_held().then(|| leadership.session().state()),
            Held::Instance(registration) => Some(registration.state()),
        };
        match state {
            Some(SessionState::Healthy) => "held",
            Some(SessionState::Jeopardy) => "jeopardy",
            Some(SessionState::Lost) | None => "lost",
        }
    }

    async fn release(self) -> Result<(), Failure> {
        match self {
            Held::Lock(guard) => guard.release().await?,
            Held::Set(guards) => guards.release().await?,
            Held::Leadership(leadership) => leadership.resign().await?,
            Held::Instance(registration) => registration.deregister().await?,
        }
        Ok(())
    }
}

/// Stores a guard, and reports its loss.
fn hold(command: &Value, lost: impl Future<Output = ()> + Send + 'static, held: Held) {
    store(command, Object::Held(Arc::new(Some(held).into())));
    let line = json!({"id": command["id"], "event": "lost"});
    tokio::spawn(lost.map(move |()| println!("{line}")));
}

/// Stores the object of a command, and returns an empty result.
fn store(command: &Value, object: Object) -> Value {
    OBJECTS.lock().expect("no panic").insert(number(command, "id"), object);
    json!({})
}

fn object(handle: &Value) -> Object {
    OBJECTS.lock().expect("no panic")[&handle.as_u64().expect("a handle")].clone()
}

fn text<'a>(command: &'a Value, field: &str) -> &'a str {
    command[field].as_str().unwrap_or_default()
}

fn texts<'a>(command: &'a Value, field: &str) -> Vec<&'a str> {
    command[field].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn health(command: &Value) -> Health {
    match text(command, "health") {
        "warning" => Health::Warning,
        "critical" => Health::Critical,
        _ => Health::Passing,
    }
}

fn number(command: &Value, field: &str) -> u64 {
    command[field].as_u64().unwrap_or_default()
}

fn millis(command: &Value, field: &str) -> Option<Duration> {
    command[field].as_u64().map(Duration::from_millis)
}

/// Dials the runner's relays, if it has any, in place of the addresses in the shard map.
struct Relayed {
    endpoint: Endpoint,
    relays: Value,
}

impl Transport for Relayed {
    fn call(&self, to: NodeId, lane: Lane, body: Body) -> PendingReply {
        self.endpoint.call(to, lane, body)
    }

    fn call_measured(&self, to: NodeId, lane: Lane, body: &Body) -> PendingReply {
        self.endpoint.call_measured(to, lane, body)
    }

    fn report(&self, request: FinishedRequest) {
        self.endpoint.report(request);
    }
}

impl Dialer for Relayed {
    fn set_peer(&self, node: NodeId, address: String) {
        self.endpoint.set_peer(node, self.relays[&address].as_str().map(str::to_owned).unwrap_or(address));
    }

    fn connect_seed<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<NodeId, wardlock_link::CallError>> {
        Dialer::connect_seed(&self.endpoint, address)
    }

    fn dial_seed<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<NodeId, DialError>> {
        self.endpoint.dial_seed(address)
    }

    fn rejection(&self, node: NodeId) -> Option<Rejection> {
        self.endpoint.rejection(node)
    }
}

/// The code of an error, and its message.
struct Failure(&'static str, String);

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let code = match error {
            _ if error.is_certificate_error() => "tls",
            Error::Unavailable { .. } | Error::Unreachable { .. } | Error::Overloaded => "unavailable",
            Error::OutcomeUnknown => "outcome-unknown",
            Error::Denied(_) => "access-denied",
            Error::Unauthenticated(_) => "unauthenticated",
            Error::CredentialExpired => "credential-expired",
            Error::Closed => "closed",
            _ => "other",
        };
        Failure(code, error.to_string())
    }
}

impl From<SetError> for Failure {
    fn from(error: SetError) -> Failure {
        error.why.into()
    }
}

/// Converts an error type: the variant that wraps an [`Error`], then the codes of its other variants.
macro_rules! codes {
    ($type:ident::$call:ident $(, $pattern:pat => $code:literal)*) => {
        impl From<$type> for Failure {
            fn from(error: $type) -> Failure {
                match error {
                    $type::$call(error) => error.into(),
                    $($pattern => Failure($code, error.to_string()),)*
                    _ => Failure("other", error.to_string()),
                }
            }
        }
    };
}

codes!(LockError::Call,
    LockError::Held(_) => "held",
    LockError::AlreadyHeld(_) => "already-held",
    LockError::WaitTimeout(_) => "wait-timeout",
    LockError::Mismatch(_) => "mode-mismatch",
    LockError::SessionLost | LockError::Expired => "lock-lost"
);
codes!(ConfigError::Call, ConfigError::VersionMismatch { .. } => "version-mismatch");
codes!(OpenError::Call);
codes!(RegisterError::Call);
codes!(TxnError::Call);
codes!(WatchError::Cluster);
