//! The client's handle, and the state and tasks that its clones share.

use std::{
    fmt, io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::{runtime::Handle, sync::Semaphore};
use tokio_util::sync::{CancellationToken, DropGuard};
use wardlock_placement::{MapVersion, ShardMap};
use wardlock_protocol::Secret;
use wardlock_wire::access::Credential;

use crate::{
    BootClock, Clock, Error, background,
    clock::{WallClock, system_time},
    closing::LoseOnDrop,
    job::run::CONCURRENT_STARTS,
    lock_set::SingleFlight,
    pool::Pool,
    routing::{
        Dialer, ShardRouter,
        credentials::{Credentials, TokenSource},
        token_reader,
    },
    services::{registrations::Registrations, spelling::Spellings},
    session::{SessionDefaults, cleanup::CleanupQueue, keep_alive::KeepAliveLoop},
    snapshot::follower::Followers,
    txn::CONCURRENT_KIB,
    watch::{Feeds, large_values::LargeValues},
};

/// A handle to a cluster. Clones share their connections and tasks.
///
/// A client keeps the shard map, sends each call to the leader of the right shard, and retries it if that is safe. Calls
/// run concurrently, pipelined over one connection per node. A call starts no task and no timer; it allocates only for
/// its request and its answer.
///
/// Each client runs three tasks, however many sessions it has: one keeps the map fresh, one keeps the sessions alive,
/// and one cleans up after dropped guards. They end with the last handle. Each connection with calls in flight has one
/// more task, which watches their deadlines. Each session of [`Client::lock`] has one that closes it when it is idle, and
/// that counts as a handle until then. In the background or with a token source, each session has one that sleeps
/// until its deadline.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    router: Arc<ShardRouter>,
    /// The runtime in which the client was created. Sessions run there, because a caller's runtime may end earlier.
    pub(crate) runtime: Handle,
    /// The runtime that reports the deadlines of sessions, if the client runs in the [`background`].
    pub(crate) deadlines: Option<Handle>,
    keep_alives: OnceLock<Arc<KeepAliveLoop>>,
    pub(crate) defaults: SessionDefaults,
    pool: OnceLock<Arc<Pool>>,
    pub(crate) cleanup: CleanupQueue,
    pub(crate) feeds: Feeds,
    pub(crate) followers: Followers,
    pub(crate) large_values: LargeValues,
    pub(crate) keyed_sets: SingleFlight,
    pub(crate) txn_budget: Arc<Semaphore>,
    pub(crate) job_starts: Arc<Semaphore>,
    pub(crate) registrations: Registrations,
    pub(crate) spellings: Spellings,
    /// Stops the tasks when the last handle is dropped.
    _stop: DropGuard,
    stop: CancellationToken,
    /// The client that keeps the map fresh, if this one acts for another caller.
    root: Option<Client>,
}

/// Like [`Client::with_clock`], with another wall clock too.
pub fn with_clocks(
    dialer: Arc<dyn Dialer>,
    seeds: Vec<String>,
    clock: Arc<dyn Clock>,
    wall_clock: WallClock,
) -> Client {
    Client::start(Arc::new(ShardRouter::new(dialer, clock, wall_clock, seeds)))
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Client(map {})", self.raw().shard_map().version)
    }
}

impl Client {
    /// Creates a client that connects through `dialer`. It reads the shard map from `seeds`, each a `host:port`.
    /// Returns at once; [`Client::ready`] waits for the map. The client runs on the current tokio runtime, as with
    /// [`ClientBuilder::on_current_runtime`](crate::ClientBuilder::on_current_runtime).
    pub fn with_dialer(dialer: Arc<dyn Dialer>, seeds: impl IntoIterator<Item = impl Into<String>>) -> Client {
        Client::with_clock(dialer, seeds, Arc::new(BootClock))
    }

    /// Like [`Client::with_dialer`], with another clock for the deadlines of sessions and locks.
    pub fn with_clock(
        dialer: Arc<dyn Dialer>,
        seeds: impl IntoIterator<Item = impl Into<String>>,
        clock: Arc<dyn Clock>,
    ) -> Client {
        with_clocks(dialer, seeds.into_iter().map(Into::into).collect(), clock, Box::new(system_time))
    }

    fn start(router: Arc<ShardRouter>) -> Client {
        let stop = CancellationToken::new();
        let (stop_token, mapped) = (stop.clone(), LoseOnDrop(router.clone()));
        tokio::spawn(async move { stop_token.run_until_cancelled(mapped.0.keep_map()).await });
        let runtime = Handle::current();
        let keep_alives = start_keep_alives(&runtime, &router, &stop).into();
        let cleanup = CleanupQueue::start(router.clone());
        Client {
            inner: Arc::new(Inner {
                router,
                runtime,
                deadlines: background::deadlines(),
                keep_alives,
                defaults: SessionDefaults::default(),
                pool: OnceLock::new(),
                cleanup,
                feeds: Feeds::default(),
                followers: Followers::default(),
                large_values: LargeValues::default(),
                keyed_sets: SingleFlight::default(),
                txn_budget: Arc::new(Semaphore::new(CONCURRENT_KIB)),
                job_starts: Arc::new(Semaphore::new(CONCURRENT_STARTS)),
                registrations: Registrations::default(),
                spellings: Spellings::default(),
                _stop: stop.clone().drop_guard(),
                stop,
                root: None,
            }),
        }
    }

    /// Returns a client whose calls have the identity of a token or a JWT, not that of the certificate. Its sessions
    /// expire with the token, because their keep-alives carry it: for a token that is renewed, use
    /// [`Client::with_token_source`].
    pub fn with_token(&self, token: impl Into<String>) -> Client {
        self.raw().on_behalf_of(Credential { bearer: Some(Secret::new(token)), ..Credential::default() })
    }

    /// Like [`Client::with_token`], for a token that is renewed. `source` returns the current token; whitespace around it
    /// is ignored. The client asks it at most once a second, and again when the nodes refuse a token. It then retries the
    /// call with the new one. While `source` fails, panics or returns nothing, the last token stays in use.
    ///
    /// `source` runs on another thread, and the last token also stays in use while it blocks. Only a client
    /// [on the current runtime](crate::ClientBuilder::on_current_runtime) calls it in its tasks, where it must not block.
    /// All tokens must have the same identity, because a session obeys only the identity that opened it.
    ///
    /// ```no_run
    /// # fn example(client: wardlock_client::Client) {
    /// let client = client.with_token_source(|| std::fs::read_to_string("/var/run/secrets/wardlock/token"));
    /// # }
    /// ```
    pub fn with_token_source(&self, source: impl Fn() -> io::Result<String> + Send + Sync + 'static) -> Client {
        // A panic would end the task that keeps all sessions alive, or the one that releases dropped guards.
        let source = move || catch_unwind(AssertUnwindSafe(&source)).map_err(|_| io::Error::other("it panicked"))?;
        if self.inner.deadlines.is_none() {
            return self.with_credentials(Credentials::Source(TokenSource::new(source)));
        }
        let source = token_reader::non_blocking(source, self.inner.runtime.clone());
        let credentials = Credentials::Source(TokenSource::new(source));
        // The first read is awaited longest, so it must not fall to the thread that sends keep-alives.
        credentials.current();
        self.with_credentials(credentials)
    }

    /// Returns a client that others see as `client_id`: it is the `holder` of the locks of [`Client::lock`], and the
    /// candidate of [`Client::election`]. The default is the host name and the process id.
    pub fn with_client_id(&self, client_id: impl Into<String>) -> Client {
        let client_id = Some(Arc::from(client_id.into()));
        self.derive(Arc::clone(self.router()), SessionDefaults { client_id, ..self.inner.defaults.clone() })
    }

    /// Returns a client whose sessions have this [TTL](crate::SessionBuilder::ttl), unless they set their own. The locks
    /// of a dead process are free after this time. The default is 10 s.
    pub fn with_session_ttl(&self, ttl: Duration) -> Client {
        self.derive(Arc::clone(self.router()), SessionDefaults { ttl, ..self.inner.defaults.clone() })
    }

    /// Returns a client whose [close](Client::close) waits this long for guarded work that still runs. The work keeps
    /// its locks even after that. The default is 10 s.
    pub fn with_stop_timeout(&self, stop_timeout: Duration) -> Client {
        self.derive(Arc::clone(self.router()), SessionDefaults { stop_timeout, ..self.inner.defaults.clone() })
    }

    pub(crate) fn with_credentials(&self, credentials: Credentials) -> Client {
        self.derive(Arc::new(self.router().acting_for(credentials)), self.inner.defaults.clone())
    }

    /// Returns a client with the same connections, and its own sessions and watches.
    fn derive(&self, router: Arc<ShardRouter>, defaults: SessionDefaults) -> Client {
        let stop = CancellationToken::new();
        Client {
            inner: Arc::new(Inner {
                runtime: self.inner.runtime.clone(),
                deadlines: self.inner.deadlines.clone(),
                keep_alives: OnceLock::new(),
                defaults,
                pool: OnceLock::new(),
                cleanup: self.inner.cleanup.through(Arc::clone(&router)),
                router,
                feeds: Feeds::default(),
                followers: Followers::default(),
                large_values: LargeValues::default(),
                keyed_sets: SingleFlight::default(),
                txn_budget: Arc::clone(&self.inner.txn_budget),
                job_starts: Arc::clone(&self.inner.job_starts),
                registrations: Registrations::default(),
                spellings: Spellings::default(),
                _stop: stop.clone().drop_guard(),
                stop,
                root: Some(self.inner.root.as_ref().unwrap_or(self).clone()),
            }),
        }
    }

    /// Waits until the map has shards. A new cluster has none until all of its initial nodes have joined.
    pub async fn ready(&self, timeout: Duration) -> Result<(), Error> {
        self.wait_for_map(|map| map.shards().next().is_some(), timeout).await
    }

    /// Waits until any map is known, even one without shards.
    pub(crate) async fn connected(&self, timeout: Duration) -> Result<(), Error> {
        match self.wait_for_map(|map| map.version > MapVersion(0), timeout).await {
            Err(error @ Error::Unavailable { .. }) => {
                Err(Box::pin(self.router().why_not_ready()).await.map_or(error, Error::unavailable))
            }
            connected => connected,
        }
    }

    async fn wait_for_map(&self, is_enough: impl Fn(&ShardMap) -> bool, timeout: Duration) -> Result<(), Error> {
        let mut last = Error::no_answer("no seed answers");
        let known = async {
            while !is_enough(&self.raw().shard_map()) {
                last = match self.router().refresh().await {
                    Ok(()) => Error::unavailable("the cluster has no shards yet"),
                    Err(error) => error,
                };
                // A cluster that is still bootstrapping answers without a map.
                if !is_enough(&self.raw().shard_map()) {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        };
        match tokio::time::timeout(timeout, known).await {
            Ok(()) => Ok(()),
            Err(_) => Err(last),
        }
    }

    pub(crate) fn router(&self) -> &Arc<ShardRouter> {
        &self.inner.router
    }

    pub(crate) fn pool(&self) -> &Arc<Pool> {
        self.inner.pool.get_or_init(Arc::default)
    }

    pub(crate) fn keep_alives(&self) -> &KeepAliveLoop {
        self.inner.keep_alives.get_or_init(|| start_keep_alives(&self.inner.runtime, self.router(), &self.inner.stop))
    }
}

fn start_keep_alives(runtime: &Handle, router: &Arc<ShardRouter>, stop: &CancellationToken) -> Arc<KeepAliveLoop> {
    let keep_alives = Arc::new(KeepAliveLoop::default());
    let (stop, router, running) = (stop.clone(), Arc::clone(router), Arc::clone(&keep_alives));
    runtime.spawn(async move { stop.run_until_cancelled(running.run(&router)).await });
    keep_alives
}
