//! The API: all calls, whichever front they arrive by.
//!
//! An [`Api`] turns a call into one or two requests to a [`Backend`], and the result into JSON. It keeps no state
//! between calls, so any gateway can answer any call. It owns no socket: a front such as [`http`](crate::http) reads a
//! call from its connection and writes the [`Reply`] back. Every request takes the same way in, that of [`Api::call`].
//!
//! # Guarantees
//! 1. A refused or malformed call changes nothing: the whole request is checked before the cluster is asked.
//! 2. If the answer to a write is lost, the reply is [`Code::OutcomeUnknown`], never a guess.
//! 3. A call that is dropped leaves no waiter and no grant behind, unless it has a `seq` or an idempotency key, with
//!    which its client may retry.
//!
//! # Where things are
//! | module | holds |
//! |---|---|
//! | `entry` | the way in for all fronts: authentication, admission and metrics |
//! | `table` | one row for each call. [`Route`], the [`path`] matcher, dispatch and the OpenAPI paths come from it |
//! | `handlers` | for each call its request type, its handler, and in `spec` its summary, examples and errors |
//! | `types` | the types of fields. Each has one rule, which gives both its check and its schema |
//! | `input` | reads a body or a query into a request type, and names the field that is wrong |
//! | `code` | all error codes |
//! | [`documents`] | the JSON of responses |
//! | `json` | a faster way to write the most frequent of them |

mod attached;
mod backend;
pub(crate) mod buffer;
pub(crate) mod call;
mod callers;
mod code;
pub(crate) mod consistency;
pub mod documents;
mod durations;
mod entry;
pub(crate) mod handlers;
pub(crate) mod input;
mod json;
pub(crate) mod measure;
pub(crate) mod media_type;
pub mod openapi;
pub(crate) mod outcome;
pub mod path;
mod precondition;
mod problem;
pub(crate) mod read_window;
pub(crate) mod reply;
mod table;
pub(crate) mod types;
mod write_window;

use std::{
    fmt,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wardlock_client::internal::Spellings;

pub use self::{
    backend::Backend,
    call::Call,
    code::{Code, Retry},
    handlers::{cluster::ClientCertificate, txn::draft::TxnDraft},
    input::BODY_BYTES,
    problem::Problem,
    reply::Reply,
    table::Route,
};
pub(crate) use self::{
    callers::Caller,
    entry::{Answer, Op},
    measure::Origin,
};
use self::{
    callers::{Acting, Callers},
    durations::Durations,
    handlers::watch,
    read_window::ReadWindows,
    write_window::{WriteSlot, WriteWindow},
};
use crate::{
    capacity::Capacity,
    connections::{Connections, Regular},
    memory::{
        GatewayMemory,
        slow_readers::{self, Unread},
    },
    turnover::Turnover,
    webhook::Targets,
};

/// The result of a handler.
pub(crate) type CallResult = Result<Reply, Problem>;

/// The bounds of the number of calls with configuration values in memory.
const VALUES_MIN: usize = 16;
const VALUES_MAX: usize = 64;
/// A value takes up to 1 MiB, and a few times that while it is converted from or to JSON.
const VALUE_BYTES: usize = 3 << 20;

/// The state of a gateway at its limit, for clients and probes.
const FULL: &str = "the gateway has reached its limit of connections, and refuses waits and watches";

/// The facts that a process gives to its gateway.
#[derive(Clone)]
pub struct GatewayInfo {
    /// The cluster's name.
    pub cluster: String,
    /// The directory in which clients on this machine find certificates, if `/cluster` shows it.
    pub certs_hint: Option<PathBuf>,
    /// Whether requests can be served; `Err` has the reason.
    pub ready: Arc<dyn Fn() -> Result<(), String> + Send + Sync>,
    /// The metrics as text.
    pub metrics: Arc<dyn Fn(Names) -> String + Send + Sync>,
}

/// Whether the reader of the metrics may learn the names of locks, jobs and clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    /// It has a credential, or is on this host.
    Shown,
    /// It can be anybody.
    Hidden,
}

impl fmt::Debug for GatewayInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GatewayInfo({:?})", self.cluster)
    }
}

/// Answers calls. Clones are cheap, and share their limits.
#[derive(Debug)]
pub struct Api<B> {
    shared: Arc<Shared<B>>,
    /// The backend of the caller for whom this value acts.
    acting: Arc<Acting<B>>,
}

impl<B> Clone for Api<B> {
    fn clone(&self) -> Api<B> {
        Api { shared: Arc::clone(&self.shared), acting: Arc::clone(&self.acting) }
    }
}

#[derive(Debug)]
struct Shared<B> {
    callers: Callers<B>,
    info: GatewayInfo,
    memory: GatewayMemory,
    stopping: CancellationToken,
    turnover: Turnover,
    durations: Durations,
    /// Permits for calls with configuration values in memory.
    values: Semaphore,
    /// Limits the large values that are written at once.
    writes: WriteWindow,
    /// Limits the large answers that are fetched and held at once.
    reads: ReadWindows,
    /// Permits for watches.
    watches: Arc<Capacity>,
    /// The connections of all fronts.
    connections: Arc<Connections>,
    /// The allowed targets of webhooks.
    targets: Targets,
    spellings: Spellings,
    /// The certificate that any caller gets, if the gateway is open to all.
    open: OnceLock<ClientCertificate>,
}

impl<B: Backend> Api<B> {
    pub(crate) fn new(backend: B, info: GatewayInfo, targets: Targets, memory: GatewayMemory) -> Api<B> {
        watch::start_metrics();
        slow_readers::start_metrics();
        let shared = Shared {
            callers: Callers::default(),
            info,
            stopping: CancellationToken::new(),
            turnover: Turnover::default(),
            durations: Durations::default(),
            values: Semaphore::new((memory.share() / VALUE_BYTES).clamp(VALUES_MIN, VALUES_MAX)),
            writes: WriteWindow::default(),
            reads: ReadWindows::new(&memory),
            watches: Capacity::new(watch::WATCHES),
            connections: Connections::within("http_connections", memory.clone()),
            memory,
            targets,
            spellings: Spellings::default(),
            open: OnceLock::new(),
        };
        Api { shared: Arc::new(shared), acting: Acting::new(backend) }
    }

    /// For `wardlock dev --insecure`: lets the fronts listen beyond loopback without TLS, and gives every caller this
    /// certificate.
    pub fn open_to_all(&self, certificate: ClientCertificate) {
        let _ = self.shared.open.set(certificate);
    }

    /// The certificate of a gateway that is open to all.
    pub(crate) fn open_certificate(&self) -> Option<&ClientCertificate> {
        self.shared.open.get()
    }

    /// Waits until a value of this length may be written. If that takes longer than `timeout`, the value is refused,
    /// and nothing is proposed.
    async fn reserve_write(&self, bytes: usize, timeout: Duration) -> Result<Option<WriteSlot<'_>>, Problem> {
        if bytes <= write_window::SMALL_BYTES {
            return Ok(None);
        }
        self.shared.writes.begin(bytes, timeout).await.map(Some).ok_or_else(overloaded)
    }

    /// Whether the gateway has reached its connection limit.
    pub(crate) fn is_full(&self) -> bool {
        self.shared.connections.regular.used() >= self.shared.connections.regular.max()
    }

    /// Takes a regular slot of the listener, if one is left.
    pub(crate) fn take_connection(&self) -> Option<Regular> {
        self.shared.connections.take()
    }

    /// Sets the limit of connections, and lets each have a watch.
    pub(crate) fn size_for(&self, connections: usize) -> Arc<Connections> {
        self.shared.connections.set_max(connections);
        self.shared.watches.set_max(connections.max(watch::WATCHES.min(self.memory().connections())));
        Arc::clone(&self.shared.connections)
    }

    pub(crate) fn memory(&self) -> &GatewayMemory {
        &self.shared.memory
    }

    pub(crate) fn unread(&self) -> &Arc<Unread> {
        &self.shared.reads.unread
    }

    pub(crate) fn backend(&self) -> &B {
        &self.acting.backend
    }

    pub(crate) fn info(&self) -> &GatewayInfo {
        &self.shared.info
    }

    /// The controls by which the gateway moves its clients on to other gateways.
    pub fn turnover(&self) -> &Turnover {
        &self.shared.turnover
    }

    /// `Err` has the reason why clients should use another gateway.
    fn health(&self) -> Result<(), String> {
        if self.turnover().is_leaving() || self.stopping().is_cancelled() {
            return Err("the process is stopping".to_owned());
        }
        (self.info().ready)()
    }

    /// Answers the health check of a load balancer.
    pub(crate) fn check_health(&self) -> Result<(), String> {
        self.health().inspect(|()| self.turnover().note_passed_check())
    }

    /// The token that ends all event streams at shutdown.
    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.shared.stopping
    }
}

fn overloaded() -> Problem {
    Code::Overloaded.because("too many configuration values are in flight; retry later")
}
