//! Dials nodes: once, to learn which node answers at an address, or repeatedly, to stay connected.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use wardlock_placement::NodeId;

use super::{
    DialError, Shared, Tunnel,
    code::{self, CloseCode},
    connection::Connection,
    hello,
    ports::Handshake,
    probe,
    renewal::{Certificates, Renewal},
    threads::Driver,
    tunnel,
};
use crate::{
    Backoff, Peer, log_queue,
    log_throttle::LogThrottle,
    race::{NEXT_ADDRESS_DELAY, first_success},
    tls::{Identity, SEED_NAME, node_name},
};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
/// How long the higher of two nodes waits for the lower one to dial.
const DIAL_DELAY: Duration = Duration::from_millis(50);
/// How long most attempts wait for the TLS handshake. QUIC repeats an unanswered first packet at growing intervals, so
/// a new attempt reaches a restarted peer sooner.
const ATTEMPT: Duration = Duration::from_secs(1);
/// Every fourth attempt has the whole handshake timeout, for slow networks and peers.
const LONG_ATTEMPT_EVERY: u32 = 4;
/// A connection that lasts less than this counts as a failed attempt.
const STABLE: Duration = Duration::from_secs(1);
/// How long a node may be unreachable before that is logged, because nodes start and restart at different times.
const QUIET: Duration = Duration::from_secs(5);

/// Keeps a connection to a node until the task is aborted.
pub(super) async fn keep(shared: Arc<Shared>, node: NodeId, address: String, changed: Arc<Notify>) {
    let mut backoff = BACKOFF;
    let mut failures = LogThrottle::new();
    // The time of the first logged failure.
    let mut failed_since = None::<Instant>;
    let mut unreachable_since = None::<Instant>;
    let mut renewal = Renewal::new();
    if shared.is_client() {
        let seed = if shared.is_tunneled { Tunnel::seed(node) } else { address.clone() };
        drop(shared.seed_dials.turn(&seed).await);
    }
    for attempt in 1u32.. {
        if shared.hello.node > Some(node) {
            tokio::time::sleep(DIAL_DELAY).await;
        }
        let connected = Instant::now();
        while shared.table.is_connected(node) {
            if let Some(since) = failed_since.take() {
                let (address, seconds) = (address.clone(), since.elapsed().as_secs_f64());
                log_queue::emit(move || tracing::info!(%node, address, "connected again after {seconds:.1} s"));
            }
            shared.report_expiry();
            unreachable_since = None;
            shared.dial_errors.lock().remove(&node);
            tokio::select! {
                () = changed.notified() => {}
                () = renewal.due(&shared, node) => renewal.replace(&shared, node, &address).await,
            }
        }
        if connected.elapsed() > STABLE {
            backoff.reset();
            failures = LogThrottle::new();
        }
        let timeout = if attempt % LONG_ATTEMPT_EVERY == 0 { shared.config.handshake_timeout } else { ATTEMPT };
        let dialed = dial(&shared, &address, Some(node), timeout, Dial::Once).await;
        match &dialed {
            Ok(_) | Err(DialError::Stopping) => {}
            Err(DialError::Unreachable(_) | DialError::Resolve { .. } | DialError::Refused(_))
                if unreachable_since.get_or_insert_with(Instant::now).elapsed() < QUIET => {}
            Err(error) => {
                if let Some(suppressed) = failures.allow(&error.to_string()) {
                    failed_since.get_or_insert(unreachable_since.unwrap_or_else(Instant::now));
                    let (address, error) = (address.clone(), error.to_string());
                    log_queue::emit(move || tracing::warn!(%node, address, %error, suppressed, "cannot connect"));
                }
            }
        }
        shared.dial_errors.lock().extend(dialed.err().map(|error| (node, error)));
        if !shared.table.is_connected(node) {
            tokio::time::sleep(backoff.next_jittered()).await;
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
    /// Keep it, and close the new one as soon as it is known which process answers.
    Probe,
}

/// Connects to the node at `address`, which must be `node` if that is given. Afterwards there is a connection to it.
pub(super) async fn dial(
    shared: &Arc<Shared>,
    address: &str,
    node: Option<NodeId>,
    timeout: Duration,
    mode: Dial,
) -> Result<NodeId, DialError> {
    if shared.is_tunneled {
        let silent = || DialError::Unreachable(format!("{address} does not answer through the tunnel"));
        let address = tunnel::address(node, address).ok_or_else(silent)?;
        return connect(shared, address, node, timeout, mode).await.ok_or_else(silent)?;
    }
    // A probe is about this name, so the address of the node's last connection must not stand in for it.
    let resolved = shared.resolver.resolve(address, node.filter(|_| mode != Dial::Probe)).await;
    let resolved = resolved.map_err(|source| DialError::Resolve { address: address.to_owned(), source })?;
    let attempts = resolved.into_iter().map(|address| async move {
        let connected = connect(shared, address, node, timeout, mode).await;
        connected.ok_or_else(|| DialError::Unreachable(format!("{address} does not answer")))?
    });
    // The addresses of one node take turns, because a second connection to it would replace the first.
    let delay = if node.is_some() { Duration::MAX } else { NEXT_ADDRESS_DELAY };
    first_success(attempts, delay, DialError::Unreachable(format!("{address} resolves to no usable address"))).await
}

/// `timeout` is for the TLS handshake. A peer that has completed it is alive, so the hellos get the full time. `None`:
/// either has taken too long.
async fn connect(
    shared: &Arc<Shared>,
    address: SocketAddr,
    node: Option<NodeId>,
    timeout: Duration,
    mode: Dial,
) -> Option<Result<NodeId, DialError>> {
    if mode == Dial::Once
        && shared.is_client()
        && let Some(connected) = shared.table.node_at(address).filter(|at| node.is_none_or(|node| node == *at))
    {
        return Some(Ok(connected));
    }
    let deadline = Instant::now() + timeout;
    let name = node.map_or(SEED_NAME.to_owned(), node_name);
    let (config, shown) = timeout_at(deadline, shared.dialing.get_with_identity()).await.ok()?;
    match (Handshake { shared, config, address, name: &name }).run(deadline).await? {
        Ok((quic, driver)) => {
            tokio::time::timeout(shared.config.handshake_timeout, greet(shared, quic, driver, shown, mode)).await.ok()
        }
        Err(error) => Some(Err(error)),
    }
}

/// `shown` is the certificate with which this side has dialed.
async fn greet(
    shared: &Arc<Shared>,
    quic: quinn::Connection,
    driver: Driver,
    shown: Identity,
    mode: Dial,
) -> Result<NodeId, DialError> {
    // Until the hello has arrived, any end of this attempt also closes the connection.
    let guard = CloseOnDrop(Some(quic.clone()));
    let certified = hello::certified(&quic)?.ok_or_else(|| DialError::Certificate("not a node's".into()))?;
    if shared.hello.node == Some(certified) {
        return Err(DialError::Myself);
    }
    if mode == Dial::Probe {
        return probe::verify(shared, &quic, certified).await.map(|()| certified);
    }
    if mode == Dial::Once && shared.table.is_connected(certified) {
        return Ok(certified);
    }
    let certificates = Certificates::new(shared, &quic, shown)?;
    let handshake = hello::dialed(&quic, shared, certified).await?;
    let peer = Peer { node: Some(certified), connection: shared.number(), client: None };
    Connection::start(shared, (quic, driver), peer, true, handshake, certificates, None).await?;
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
