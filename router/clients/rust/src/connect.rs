//! Connecting a client over QUIC.

pub(crate) mod address;
pub(crate) mod discover;
mod fallback;
pub(crate) mod gateway;
mod proxy;
pub(crate) mod settings;

use std::{collections::BTreeSet, io, path::PathBuf, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, TryFutureExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, interval_at, timeout};
use wardlock_link::{
    Rejection,
    quic::{BindError, DialError, Endpoint, LinkConfig},
    tls::{Identity, TlsError},
};
use wardlock_placement::NodeId;
use wardlock_wire::ANY_CLUSTER;

use self::settings::{text_variable, variable};
use crate::{Client, Error, background::in_background, routing::Dialer};

/// The time between two requests to a gateway while none of the nodes that it names answers.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// The longest wait for the other seeds, once the first has sent the map.
const OTHER_SEEDS: Duration = Duration::from_millis(50);

/// The reason why a client could not connect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// There is no certificate for this client.
    #[error("no certificates: give their directory, or set WARDLOCK_CERTS")]
    NoCertificates,
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// No local socket could be opened.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// No node sent a shard map.
    #[error(transparent)]
    Call(#[from] Error),
    /// The background thread could not be started.
    #[error("cannot start the client's thread: {0}; check the limits on threads and open files")]
    Thread(io::Error),
}

/// The options of a connection. [`connect`](ClientBuilder::connect) connects.
#[derive(Clone, Debug)]
#[must_use = "a client is connected by `connect`"]
pub struct ClientBuilder {
    cluster: String,
    certs: Option<PathBuf>,
    identity: Option<Identity>,
    timeout: Duration,
    is_background: bool,
    link: LinkConfig,
}

/// Prepares a client for a process that makes only a few small calls, so that it connects faster.
pub fn for_few_calls(mut builder: ClientBuilder) -> ClientBuilder {
    builder.link.probes_mtu = false;
    builder
}

impl Client {
    /// Connects to a cluster through the addresses of some of its nodes, each a `host:port`. The certificates are read
    /// from the directory `WARDLOCK_CERTS`.
    pub async fn connect(seeds: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, ConnectError> {
        Client::builder().connect(seeds).await
    }

    /// Returns a builder with more options than [`Client::connect`].
    pub fn builder() -> ClientBuilder {
        let cluster = text_variable("WARDLOCK_CLUSTER").unwrap_or_else(|| ANY_CLUSTER.to_owned());
        let certs = variable("WARDLOCK_CERTS").map(PathBuf::from);
        ClientBuilder { cluster, certs, ..ClientBuilder::without_environment() }
    }
}

impl ClientBuilder {
    pub(crate) fn without_environment() -> ClientBuilder {
        ClientBuilder {
            cluster: ANY_CLUSTER.to_owned(),
            certs: None,
            identity: None,
            timeout: Duration::from_secs(10),
            is_background: true,
            link: LinkConfig::default(),
        }
    }

    /// Sets the cluster's name; nodes of other clusters refuse the client. The default is `WARDLOCK_CLUSTER`, or else
    /// the cluster for which the certificate was made.
    pub fn cluster(mut self, name: impl Into<String>) -> ClientBuilder {
        self.cluster = name.into();
        self
    }

    /// Sets the directory with `ca.pem`, `client.pem` and `client.key`.
    pub fn certs(mut self, directory: impl Into<PathBuf>) -> ClientBuilder {
        self.certs = Some(directory.into());
        self
    }

    /// Sets the certificates themselves instead of a directory.
    pub fn identity(mut self, identity: Identity) -> ClientBuilder {
        self.identity = Some(identity);
        self
    }

    /// Sets how long to look for a node that sends a shard map. The default is 10 s.
    pub fn timeout(mut self, timeout: Duration) -> ClientBuilder {
        self.timeout = timeout;
        self
    }

    /// Runs the connections and keep-alives on the runtime that connects, instead of a background thread. That saves two
    /// switches of threads for each call. But the locks are lost if that runtime ends, or if its tasks keep blocking it.
    pub fn on_current_runtime(mut self) -> ClientBuilder {
        self.is_background = false;
        self
    }

    /// Fills in the cluster's name and the directory of certificates if they are not set.
    pub(crate) fn or_else(mut self, cluster: Option<String>, certs: Option<PathBuf>) -> ClientBuilder {
        if self.cluster == ANY_CLUSTER {
            self.cluster = cluster.unwrap_or(self.cluster);
        }
        if self.identity.is_none() {
            self.certs = self.certs.or(certs);
        }
        self
    }

    fn load_identity(&self) -> Result<Identity, ConnectError> {
        match (&self.identity, &self.certs) {
            (Some(identity), _) => Ok(identity.clone()),
            (None, Some(certs)) => Ok(Identity::from_dir(certs, "client")?),
            (None, None) => Err(ConnectError::NoCertificates),
        }
    }

    /// Connects to the cluster over UDP. Must be called within a tokio runtime.
    pub async fn connect(self, seeds: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, ConnectError> {
        let is_background = self.is_background;
        let connecting = self.connect_here(seeds.into_iter().map(Into::into).collect());
        if is_background { in_background(connecting).await.map_err(ConnectError::Thread)? } else { connecting.await }
    }

    /// Connects on the runtime that polls the result.
    fn connect_here(self, seeds: Vec<String>) -> BoxFuture<'static, Result<Client, ConnectError>> {
        Box::pin(async move {
            let identity = self.load_identity()?;
            let endpoint = Arc::new(Endpoint::client(&identity, &self.cluster, self.link)?);
            let (began, client) = (Instant::now(), Client::with_dialer(endpoint.clone(), seeds));
            client.connected(self.timeout).await?;
            // Their handshakes are nearly done, and a first call that finds no connection backs off for longer.
            let _ = timeout(began.elapsed().min(OTHER_SEEDS), endpoint.seeds_settled()).await;
            Ok(client)
        })
    }
}

impl Dialer for Endpoint {
    fn set_peer(&self, node: NodeId, address: String) {
        Endpoint::set_peer(self, node, address);
    }

    fn suggest_peer(&self, node: NodeId, address: String) {
        if !self.keeps(node) {
            Endpoint::set_peer(self, node, address);
        }
    }

    fn remove_peer(&self, node: NodeId) {
        Endpoint::remove_peer(self, node);
    }

    fn connect_seed<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<NodeId, wardlock_link::CallError>> {
        self.dial_seed(address).map_err(|error| wardlock_link::CallError::NotSent(error.to_string())).boxed()
    }

    /// The address can also be the URL of a gateway, which names the nodes.
    fn dial_seed<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<NodeId, DialError>> {
        match address.contains("://") {
            true => connect_through(self, address).boxed(),
            false => Endpoint::connect_seed(self, address).boxed(),
        }
    }

    fn rejection(&self, node: NodeId) -> Option<Rejection> {
        Endpoint::rejection(self, node)
    }
}

/// Connects to a node that a gateway names. Just after a restart the gateway may name old addresses, so it is asked
/// again until a node answers. The first request waits a little, because a client that has a gateway has just asked it
/// and already dials those nodes.
async fn connect_through(endpoint: &Endpoint, gateway: &str) -> Result<NodeId, DialError> {
    let mut again = interval_at(Instant::now() + ASK_AGAIN, ASK_AGAIN);
    let mut named = BTreeSet::new();
    let mut dialed = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(connected) = dialed.next() => if let Ok(node) = connected { return Ok(node) },
            _ = again.tick() => {
                let found = discover::find(gateway, Some(endpoint.identity())).await;
                let found = found.map_err(|error| DialError::Unreachable(error.to_string()))?;
                let new = found.seeds.into_iter().filter(|seed| named.insert(seed.clone()));
                dialed.extend(new.map(|seed| async move { endpoint.connect_seed(&seed).await }));
            }
        }
    }
}
