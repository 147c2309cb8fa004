//! Accepts connections, within limits.

use std::sync::Arc;

use quinn::{ConnectionError, Incoming, ServerConfig};

use super::{
    DialError, Shared,
    code::CloseCode,
    connection::Connection,
    dial::CloseOnDrop,
    hello::{self, Unacceptable},
    renewal::Certificates,
    threads::{Driver, with_driver},
};
use crate::{
    ClientPeer, Peer,
    address_shares::{AddressShares, Place},
    tls::{Fresh, Identity},
};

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
                Ok(Err(error @ (DialError::Certificate(_) | DialError::Refused(_)))) => error,
                // The dialer has given up or is gone, or this side is stopping.
                Ok(Err(error)) => return tracing::debug!(%from, %error, "a handshake was not completed"),
                Err(_) => return tracing::debug!(%from, "a handshake took too long"),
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
    let (config, shown) = accepting.get_with_identity().await;
    let (connecting, driver) = with_driver(|| incoming.accept_with(config));
    let quic = connecting?.await?;
    let guard = CloseOnDrop(Some(quic.clone()));
    match start(shared, quic.clone(), driver, shown).await {
        Ok(()) => guard.defuse(),
        // Not a refusal of this side. A dialer closes a connection that it does not need, because it has another.
        Err(_) if matches!(quic.close_reason(), Some(ConnectionError::ApplicationClosed(_))) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

async fn start(
    shared: &Arc<Shared>,
    quic: quinn::Connection,
    driver: Driver,
    shown: Identity,
) -> Result<(), DialError> {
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
        None => Some(client_slot(shared, &quic)?),
    };
    let certificates = Certificates::new(shared, &quic, shown)?;
    let handshake = hello::accepted(&quic, shared, node).await?;
    let address = quic.remote_address().ip().to_canonical();
    let client = node.is_none().then(|| Arc::new(ClientPeer::new(hello::identity(&quic), Some(address))));
    let peer = Peer { node, connection: shared.number(), client };
    Connection::start(shared, (quic, driver), peer, false, handshake, certificates, slot).await.map(drop)
}

/// Takes one of the places for clients.
fn client_slot(shared: &Shared, quic: &quinn::Connection) -> Result<Place, DialError> {
    shared.clients.take(quic.remote_address().ip()).ok_or_else(|| {
        let why = format!("{} clients are connected", shared.clients.taken());
        hello::refuse(quic, Unacceptable(CloseCode::Crowded, why))
    })
}
