//! Chooses the port from which a node is dialed: the endpoint's own, or a spare one if only that gets an answer.
//!
//! A NAT translates a flow by the rules that it had at the flow's first datagram. If they were missing then, as during
//! the reload of a firewall, the flow stays broken for as long as datagrams refresh its entry, and redials do just that.
//! Another port is another flow.
//!
//! # Promises
//! 1. A spare port carries one connection, and closes with it. Other connections are not moved.
//! 2. It is used only if the peer has answered it, and has not answered the own port after that. So a peer that was
//!    merely down sees a node at the address at which that listens.
//! 3. The longer an address is silent, the fewer ports try it, because each takes an entry in the NAT.
//! 4. An endpoint that listens on loopback is behind no NAT, and has no spare ports.

use std::{collections::BTreeMap, io, net::SocketAddr, time::Duration};

use parking_lot::Mutex;
use quinn::{ClientConfig, Connection, EndpointConfig};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    DialError, Shared,
    code::{self, CloseCode},
    settings,
    threads::{Driver, with_driver},
};
use crate::tls::SEED_NAME;

/// How long the own port tries alone.
const HEAD_START: Duration = Duration::from_millis(500);
/// The same for a client's seed. The client's port is new, so the likelier cause is a node that is busy with handshakes.
const SEED_HEAD_START: Duration = Duration::from_secs(3);
/// How long one spare port tries.
const SPARE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for the own port's second try, beyond its round trips.
const SECOND_TRY: Duration = Duration::from_millis(250);
/// The longest time between two spare ports for one address.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// An address that is not dialed for this long is forgotten.
const FORGOTTEN: Duration = Duration::from_secs(60);

/// The spare ports of an endpoint.
#[derive(Default)]
pub(super) struct SparePorts {
    silences: Mutex<BTreeMap<SocketAddr, Silence>>,
    closing: CancellationToken,
    /// One task for each open port.
    open: TaskTracker,
}

/// The times of the first and the last spare port that an address has not answered.
struct Silence {
    first: Instant,
    last: Instant,
}

impl SparePorts {
    /// Closes the connections of all spare ports.
    pub(super) fn close(&self) {
        self.closing.cancel();
        self.open.close();
    }

    /// Completes when the peers have been told of [`SparePorts::close`].
    pub(super) async fn closed(&self) {
        self.open.wait().await;
    }

    /// Returns whether another port may try this address now (promise 3).
    fn take_turn(&self, address: SocketAddr, now: Instant) -> bool {
        let mut silences = self.silences.lock();
        silences.retain(|_, silence| now - silence.last < FORGOTTEN);
        let silence = silences.entry(address).or_insert(Silence { first: now, last: now });
        let is_due = now - silence.last >= ((now - silence.first) / 20).min(INTERVAL_MAX);
        if is_due {
            silence.last = now;
        }
        is_due
    }
}

/// A TLS handshake with the node at one address.
pub(super) struct Handshake<'a> {
    pub(super) shared: &'a Shared,
    pub(super) config: ClientConfig,
    pub(super) address: SocketAddr,
    /// The name that the node's certificate must have.
    pub(super) name: &'a str,
}

type Connected = (Connection, Driver);

impl Handshake<'_> {
    /// Returns `None` if no port has an answer by `deadline`.
    pub(super) async fn run(&self, deadline: Instant) -> Option<Result<Connected, DialError>> {
        let first = async {
            tokio::select! {
                biased;
                own = self.try_own_port() => (own, false),
                spare = self.try_spare_ports() => (Ok(spare), true),
            }
        };
        let (connected, is_spare) = timeout_at(deadline, first).await.ok()?;
        self.shared.spare_ports.silences.lock().remove(&self.address);
        Some(match connected {
            Ok(spare) if is_spare => Ok(self.prefer_own_port(spare).await),
            own => own,
        })
    }

    async fn try_own_port(&self) -> Result<Connected, DialError> {
        let (connecting, driver) = self.begin(&self.shared.quic)?;
        Ok((connecting.await?, driver))
    }

    /// Tries one port after another. Their errors are dropped, so that the dial reports that of the own port.
    async fn try_spare_ports(&self) -> Connected {
        let is_seed = self.shared.is_client() && self.name == SEED_NAME;
        let mut next = Instant::now() + if is_seed { SEED_HEAD_START } else { HEAD_START };
        loop {
            sleep_until(next).await;
            next = Instant::now() + SPARE_TIMEOUT;
            if let Ok(Some(connected)) = timeout_at(next, self.try_spare_port()).await {
                return connected;
            }
        }
    }

    async fn try_spare_port(&self) -> Option<Connected> {
        let Shared { quic, spare_ports, is_tunneled, runtime, .. } = self.shared;
        let own = quic.local_addr().ok().filter(|own| !is_tunneled && !own.ip().is_loopback())?;
        if !spare_ports.take_turn(self.address, Instant::now()) {
            return None;
        }
        let port = self.open_beside(own).ok()?;
        let (connecting, driver) = self.begin(&port).ok()?;
        let closing = spare_ports.closing.clone();
        let keep_open = async move {
            if closing.run_until_cancelled(port.wait_idle()).await.is_none() {
                code::stop(&port);
                port.wait_idle().await;
            }
        };
        spare_ports.open.spawn_on(keep_open, runtime);
        Some((connecting.await.ok()?, driver))
    }

    /// Opens any port at the IP address of `own`.
    fn open_beside(&self, mut own: SocketAddr) -> io::Result<quinn::Endpoint> {
        // The caller's runtime may have no I/O driver.
        let _entered = self.shared.runtime.enter();
        own.set_port(0);
        let config = EndpointConfig::default();
        let runtime = settings::runtime(&config);
        quinn::Endpoint::new(config, None, settings::socket(own)?, runtime)
    }

    /// Promise 2: the peer may have come back between two datagrams of the own port.
    async fn prefer_own_port(&self, spare: Connected) -> Connected {
        let Ok(Ok(own)) = timeout(SECOND_TRY + 2 * spare.0.rtt(), self.try_own_port()).await else { return spare };
        code::close(&spare.0, CloseCode::Done, "not needed");
        own
    }

    fn begin(&self, port: &quinn::Endpoint) -> Result<(quinn::Connecting, Driver), DialError> {
        let (connecting, driver) = with_driver(|| port.connect_with(self.config.clone(), self.address, self.name));
        Ok((connecting.map_err(|error| DialError::Unreachable(error.to_string()))?, driver))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_stays_silent_gets_fewer_ports() {
        let (ports, began) = (SparePorts::default(), Instant::now());
        let turns = |seconds: std::ops::Range<u32>| {
            seconds
                .filter(|second| ports.take_turn(([127, 0, 0, 1], 1).into(), began + *second * SPARE_TIMEOUT))
                .count()
        };
        assert_eq!(turns(0..20), 20);
        turns(20..100);
        assert_eq!(turns(100..200), 20);
        assert_eq!(turns(300..320), 20, "a later outage begins anew");
    }
}
