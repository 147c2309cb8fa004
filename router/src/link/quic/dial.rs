//! Dials nodes: once, to learn which node answers at an address, or repeatedly, to stay connected.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::{sync::Notify, time::Instant};
use wardlock_placement::NodeId;

use super::{
    DialError, Shared,
    code::{self, CloseCode},
    connection::Connection,
    hello,
};
use crate::{
    link::Peer,
    log_throttle::LogThrottle,
    tls::{SEED_NAME, node_name},
};

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// How long the higher of two nodes waits for the lower one to dial.
const COURTESY: Duration = Duration::from_millis(50);
/// The timeout of most attempts. QUIC repeats an unanswered first packet at growing intervals, so a new attempt reaches
/// a restarted peer sooner.
const ATTEMPT: Duration = Duration::from_secs(1);
/// Every fourth attempt has the whole handshake timeout, for slow networks and peers.
const LONG_ATTEMPT_EVERY: u32 = 4;
/// A connection that lasts less than this counts as a failed attempt.
const STABLE: Duration = Duration::from_secs(1);
/// How often a connected side checks whether its certificates were renewed.
const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
/// The number of a name's addresses that are tried.
const ADDRESSES: usize = 8;

/// Keeps a connection to a node until the task is aborted.
pub(super) async fn keep(shared: Arc<Shared>, node: NodeId, address: String, changed: Arc<Notify>) {
    let mut backoff = BACKOFF_MIN;
    let mut failures = LogThrottle::new();
    // The time of the first logged failure.
    let mut failed_since = None::<Instant>;
    let mut renewals = shared.dialing.identity().renewals();
    for attempt in 1u32.. {
        if shared.hello.node > Some(node) {
            tokio::time::sleep(COURTESY).await;
        }
        let connected = Instant::now();
        let mut outdated = false;
        while shared.table.is_connected(node) {
            if let Some(since) = failed_since.take() {
                tracing::info!(%node, address, "connected again after {:.1} s", since.elapsed().as_secs_f64());
            }
            shared.report_expiry();
            tokio::select! {
                () = changed.notified() => continue,
                () = renewals.next() => outdated = true,
                // A node that stays connected for months must learn of a failed renewal before it dials again.
                () = tokio::time::sleep(CHECK_INTERVAL.mul_f64(rand::random_range(0.5..1.0))) => drop(shared.dialing.get().await),
            }
            // Clients use a new certificate while the old connection still exists. So a node that does not accept it
            // does no harm yet, and nodes do not warn about an old certificate that has been replaced.
            if outdated && shared.hello.node.is_none() {
                match dial(&shared, &address, Some(node), shared.config.handshake_timeout, Dial::Again).await {
                    Ok(_) => outdated = false,
                    Err(error) => tracing::warn!(%node, address, %error, "a renewed certificate cannot be used yet"),
                }
            }
        }
        if connected.elapsed() > STABLE {
            backoff = BACKOFF_MIN;
            failures = LogThrottle::new();
        }
        let timeout = if attempt % LONG_ATTEMPT_EVERY == 0 { shared.config.handshake_timeout } else { ATTEMPT };
        renewals.skip();
        match dial(&shared, &address, Some(node), timeout, Dial::Once).await {
            Ok(_) | Err(DialError::Stopping) => {}
            Err(error) => {
                if let Some(suppressed) = failures.allow(&error.to_string()) {
                    failed_since.get_or_insert_with(Instant::now);
                    tracing::warn!(%node, address, %error, suppressed, "cannot connect");
                }
            }
        }
        if !shared.table.is_connected(node) {
            tokio::time::sleep(backoff.mul_f64(rand::random_range(0.5..1.0))).await;
            backoff = (2 * backoff).min(BACKOFF_MAX);
        }
    }
}

/// The treatment of an existing connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dial {
    /// Keep it, and make no other.
    Once,
    /// Replace it by a new one.
    Again,
}

/// Connects to the node at `address`, which must be `node` if that is given. Afterwards there is a connection to it.
pub(super) async fn dial(
    shared: &Arc<Shared>,
    address: &str,
    node: Option<NodeId>,
    timeout: Duration,
    mode: Dial,
) -> Result<NodeId, DialError> {
    let resolved = tokio::net::lookup_host(address).await;
    let resolved = resolved.map_err(|source| DialError::Resolve { address: address.to_owned(), source })?;
    let mut last = DialError::Unreachable(format!("{address} resolves to no usable address"));
    for address in resolved.take(ADDRESSES) {
        match tokio::time::timeout(timeout, connect(shared, address, node, mode)).await {
            Ok(Ok(node)) => return Ok(node),
            Ok(Err(error)) => last = error,
            Err(_) => last = DialError::Unreachable(format!("{address} does not answer")),
        }
    }
    Err(last)
}

async fn connect(
    shared: &Arc<Shared>,
    address: SocketAddr,
    node: Option<NodeId>,
    mode: Dial,
) -> Result<NodeId, DialError> {
    let name = node.map_or(SEED_NAME.to_owned(), node_name);
    let connecting = shared
        .quic
        .connect_with(shared.dialing.get().await, address, &name)
        .map_err(|error| DialError::Unreachable(error.to_string()))?;
    let quic = connecting.await?;
    // Until the hello has arrived, any end of this attempt also closes the connection.
    let guard = CloseOnDrop(Some(quic.clone()));
    let certified = hello::certified(&quic)?.ok_or_else(|| DialError::Certificate("not a node's".into()))?;
    if shared.hello.node == Some(certified) {
        return Err(DialError::Myself);
    }
    if mode == Dial::Once && shared.table.is_connected(certified) {
        return Ok(certified);
    }
    let handshake = hello::dialed(&quic, shared, certified).await?;
    let peer = Peer { node: Some(certified), connection: shared.number(), client: None };
    Connection::start(shared, quic, peer, true, handshake, None).await?;
    guard.defuse();
    Ok(certified)
}

/// Closes a connection that is not used.
pub(super) struct CloseOnDrop(pub(super) Option<quinn::Connection>);

impl CloseOnDrop {
    pub(super) fn defuse(mut self) {
        self.0 = None;
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take() {
            code::close(&connection, CloseCode::Late, "not needed, or there was no hello in time");
        }
    }
}
