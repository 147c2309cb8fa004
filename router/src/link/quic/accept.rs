//! Accepts connections, within limits.

use std::sync::Arc;

use quinn::{Incoming, ServerConfig};
use rustls_pki_types::UnixTime;

use super::{
    DialError, Shared,
    code::CloseCode,
    connection::Connection,
    dial::CloseOnDrop,
    hello::{self, Unacceptable},
};
use crate::{
    address_shares::{AddressShares, Place},
    link::{ClientPeer, Peer},
    tls::Fresh,
};

/// How many seconds before its end a certificate should be renewed, or a third of its lifetime if that is less.
const SOON: i64 = 30 * 86_400;
/// The most concurrent handshakes. Each takes about a millisecond of processor time. From half of this on, dialers must
/// first prove their address.
pub(super) const HANDSHAKES: usize = 256;

/// Accepts connections until the endpoint is closed.
pub(super) async fn accept(shared: Arc<Shared>, accepting: Arc<Fresh<Arc<ServerConfig>>>) {
    let handshakes = AddressShares::new(HANDSHAKES);
    while let Some(incoming) = shared.quic.accept().await {
        let crowded = handshakes.taken() >= HANDSHAKES / 2;
        if crowded && !incoming.remote_address_validated() && incoming.may_retry() {
            // A retry costs no state. It fails only if the dialer has already proved its address.
            let _ = incoming.retry();
            continue;
        }
        let Some(permit) = handshakes.take(incoming.remote_address().ip()) else {
            incoming.refuse();
            continue;
        };
        let (shared, accepting) = (shared.clone(), accepting.clone());
        tokio::spawn(async move {
            let from = incoming.remote_address();
            let timeout = shared.config.handshake_timeout;
            let result = tokio::time::timeout(timeout, accept_peer(&shared, &accepting, incoming)).await;
            drop(permit);
            let error = match result {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(_) => DialError::Unreachable("no hello in time".into()),
            };
            if let Some(suppressed) = shared.refusals.allow(&error.to_string()) {
                tracing::warn!(%from, %error, suppressed, "refused a connection");
            }
        });
    }
}

async fn accept_peer(
    shared: &Arc<Shared>,
    accepting: &Fresh<Arc<ServerConfig>>,
    incoming: Incoming,
) -> Result<(), DialError> {
    let quic = incoming.accept_with(accepting.get().await)?.await?;
    let guard = CloseOnDrop(Some(quic.clone()));
    let node = match hello::certified(&quic) {
        Ok(node) => node,
        Err(error) => return Err(hello::refuse(&quic, Unacceptable(CloseCode::Identity, error.to_string()))),
    };
    if node.is_some() && node == shared.hello.node {
        let why = "this is the same node".to_owned();
        return Err(hello::refuse(&quic, Unacceptable(CloseCode::Identity, why)));
    }
    let slot = match node {
        Some(_) => None,
        None => Some(ClientSlot::take(shared, &quic)?),
    };
    let handshake = hello::accepted(&quic, shared, node).await?;
    let address = quic.remote_address().ip().to_canonical();
    let client = node.is_none().then(|| Arc::new(ClientPeer::new(hello::identity(&quic), Some(address))));
    let peer = Peer { node, connection: shared.number(), client };
    Connection::start(shared, quic, peer, false, handshake, slot).await?;
    guard.defuse();
    Ok(())
}

/// One of the places for clients.
pub(super) struct ClientSlot {
    _place: Place,
    /// The end of the client's certificate, in Unix time.
    pub(super) expires: Option<u64>,
}

impl ClientSlot {
    fn take(shared: &Arc<Shared>, quic: &quinn::Connection) -> Result<ClientSlot, DialError> {
        match shared.clients.take(quic.remote_address().ip()) {
            Some(place) => Ok(ClientSlot { _place: place, expires: expires(shared, quic) }),
            None => {
                let why = format!("{} clients are connected", shared.clients.taken());
                Err(hello::refuse(quic, Unacceptable(CloseCode::Crowded, why)))
            }
        }
    }
}

/// Returns the end of the client's certificate. Warns if that is soon, because the client's log may have no reader.
fn expires(shared: &Shared, quic: &quinn::Connection) -> Option<u64> {
    let (begins, expires) = hello::certified_for(quic)?;
    let left = expires - i64::try_from(UnixTime::now().as_secs()).ok()?;
    let from = quic.remote_address();
    if left < SOON.min((expires - begins) / 3)
        && let Some(suppressed) = shared.expiring.allow(&from.ip().to_string())
    {
        let hours = left / 3_600;
        tracing::warn!(%from, hours, suppressed, "a client's certificate expires soon: replace its files, which the client reads again by itself");
    }
    u64::try_from(expires).ok()
}
