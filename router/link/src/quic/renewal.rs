//! Replaces the connection to a node before a certificate ends it.
//!
//! The new connection is made while the old one still works, so a peer that refuses a new certificate does no harm yet.
//! There are two occasions. This side has a new certificate: it dials at once. Or the node's certificate is about to
//! expire, and the node may have a new one: it dials at a random time, so that thousands of clients do not all come in
//! the same second.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use wardlock_placement::NodeId;

use super::{
    DialError, Shared,
    code::{self, CloseCode},
    dial::{Dial, dial},
};
use crate::{
    log_queue,
    log_throttle::LogThrottle,
    tls::{Identity, PeerCertificate},
};

/// The maximum time before the expiry of a node's certificate at which its connection is replaced.
const LEAD_MAX: Duration = Duration::from_secs(600);
/// The minimum time between two replacements, and the first backoff after a failure.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The certificates of one connection.
pub(super) struct Certificates {
    /// The peer's, with which the connection ends.
    pub(super) peer: PeerCertificate,
    /// The one that this side has shown.
    own: Identity,
}

impl Certificates {
    /// Starts to follow the peer's certificate. Refuses the peer if its CA has expired, which TLS does not check.
    pub(super) fn new(shared: &Shared, quic: &quinn::Connection, own: Identity) -> Result<Certificates, DialError> {
        let chain = quic.peer_identity().and_then(|chain| chain.downcast().ok()).map_or_else(Vec::new, |chain| *chain);
        let from = quic.side().is_server().then(|| quic.remote_address());
        match shared.dialing.identity().admit(chain, from) {
            Ok(peer) => Ok(Certificates { peer, own }),
            Err(why) => {
                code::close(quic, CloseCode::Identity, &why);
                Err(DialError::Certificate(why))
            }
        }
    }
}

/// The replacements of the connection to one node.
pub(super) struct Renewal {
    not_before: Instant,
    backoff: Duration,
    failures: LogThrottle,
}

impl Renewal {
    pub(super) fn new() -> Renewal {
        Renewal { not_before: Instant::now(), backoff: BACKOFF_MIN, failures: LogThrottle::new() }
    }

    /// Completes when the current connection should be replaced.
    pub(super) async fn due(&self, shared: &Shared, node: NodeId) {
        tokio::time::sleep_until(self.not_before).await;
        let current = shared.table.current(node);
        let Some((shown, remaining)) =
            current.map(|it| (it.certificates.own.clone(), it.certificates.peer.remaining()))
        else {
            return;
        };
        let identity = shared.dialing.identity();
        let renewed = async {
            let mut renewals = identity.renewals();
            while identity.has_chain_of(&shown) {
                renewals.next().await;
            }
        };
        let lead = (remaining / 2).min(LEAD_MAX).mul_f64(rand::random_range(0.5..1.0));
        match lead < BACKOFF_MIN / 2 {
            // The connection ends in a moment anyway.
            true => renewed.await,
            false => drop(tokio::time::timeout(remaining - lead, renewed).await),
        }
    }

    /// Makes a new connection, which takes the place of the current one.
    pub(super) async fn replace(&mut self, shared: &Arc<Shared>, node: NodeId, address: &str) {
        if !shared.table.is_connected(node) {
            return;
        }
        self.backoff = match dial(shared, address, Some(node), shared.config.handshake_timeout, Dial::Again).await {
            Ok(_) => BACKOFF_MIN,
            Err(error) => {
                if let Some(suppressed) = self.failures.allow(&error.to_string()) {
                    let address = address.to_owned();
                    log_queue::emit(
                        move || tracing::warn!(%node, address, %error, suppressed, "cannot connect with renewed certificates yet"),
                    );
                }
                (2 * self.backoff).min(BACKOFF_MAX)
            }
        };
        self.not_before = Instant::now() + self.backoff;
    }
}
