//! Accepts the connections of the fronts whose clients log in after they connect: Redis and etcd.
//!
//! Until a connection has authenticated it needs a place. A whole fleet connects at once after a restart, and etcd's
//! libraries send no token before their first call, so a few fixed places are not enough.
//!
//! # Guarantees
//! 1. While the gateway is less than half full, such a connection takes one of its spare sockets. These are closed, the
//!    oldest first, when it is three quarters full. So strangers cannot shut out other clients.
//! 2. Otherwise it takes one of the front's own places. If those are all in use, it replaces a connection that has had
//!    [`PATIENCE`] to authenticate. So idle clients cannot shut out those who have a call to make.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::TryFutureExt;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Notify,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use wardlock_link::LogThrottle;
use wardlock_process::open_files::Cap;

use crate::connections::{Connections, OpenSocket};

/// Clients expect idle connections to stay open, so only TCP keep-alives remove those of dead machines.
const TCP_KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(60));
/// The loads of the gateway up to which it lends its sockets, and from which it takes them back.
const LENDS_BELOW: f64 = 0.5;
const RECLAIMS_FROM: f64 = 0.75;
/// The time for a TLS handshake and a login, while other connections wait for a place.
const PATIENCE: Duration = Duration::from_secs(1);
/// The interval at which the load and the waits are checked.
const CHECK: Duration = Duration::from_millis(100);

/// The place of a connection that has not authenticated yet.
pub(crate) struct Login {
    places: Arc<Places>,
    key: (Pool, u64),
}

impl Login {
    /// Whether the place is a spare socket of the gateway, which no other client needs.
    pub(crate) fn is_spare(&self) -> bool {
        self.key.0 == Pool::Spare
    }
}

impl Drop for Login {
    fn drop(&mut self) {
        self.places.taken.lock().remove(&self.key);
        self.places.freed.notify_one();
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pool {
    Spare,
    Own,
}

struct Places {
    gateway: Arc<Connections>,
    own: Arc<Connections>,
    /// The places in use, in the order of their connections' arrival.
    taken: Mutex<BTreeMap<(Pool, u64), Place>>,
    freed: Notify,
}

struct Place {
    since: Instant,
    evicted: CancellationToken,
    _socket: OpenSocket,
}

impl Places {
    fn new(gateway: &Arc<Connections>, own: Arc<Connections>) -> Arc<Places> {
        Arc::new(Places { gateway: Arc::clone(gateway), own, taken: Mutex::default(), freed: Notify::new() })
    }

    /// Waits for a place for the connection with this number. The token is cancelled if the connection must be closed.
    async fn take(self: &Arc<Places>, number: u64) -> (Login, CancellationToken) {
        loop {
            self.reclaim();
            let spare = if self.gateway.load() < LENDS_BELOW { self.gateway.open() } else { None };
            let free = spare.map(|socket| (Pool::Spare, socket)).or_else(|| Some((Pool::Own, self.own.open()?)));
            if let Some((pool, socket)) = free {
                let (key, evicted) = ((pool, number), CancellationToken::new());
                self.taken
                    .lock()
                    .insert(key, Place { since: Instant::now(), evicted: evicted.clone(), _socket: socket });
                return (Login { places: Arc::clone(self), key }, evicted);
            }
            if !self.evict_oldest(Pool::Own) {
                let _ = timeout(CHECK, self.freed.notified()).await;
            }
        }
    }

    /// Gives the gateway its sockets back, if it needs them.
    fn reclaim(&self) {
        while self.gateway.load() >= RECLAIMS_FROM && self.evict_oldest(Pool::Spare) {}
    }

    /// Returns false if no connection has had its time.
    fn evict_oldest(&self, pool: Pool) -> bool {
        let mut taken = self.taken.lock();
        let oldest = taken.range((pool, 0)..=(pool, u64::MAX)).next();
        let key = oldest.filter(|(_, place)| place.since.elapsed() >= PATIENCE).map(|(key, _)| *key);
        key.and_then(|key| taken.remove(&key)).inspect(|place| place.evicted.cancel()).is_some()
    }
}

/// Spawns `serve` for each connection, until this future is dropped. `limit` is the name of `cap` in the metrics.
pub(crate) async fn accept<F: Future<Output = io::Result<()>> + Send + 'static>(
    listener: TcpListener,
    limit: &'static str,
    cap: Cap,
    gateway: &Arc<Connections>,
    connections: &mut JoinSet<()>,
    serve: impl Fn(TcpStream, SocketAddr, Login) -> F,
) {
    let (own, _reported) = Connections::reported(limit, cap.get());
    let (places, warnings, mut checks) = (Places::new(gateway, own), LogThrottle::new(), interval(CHECK));
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let log_failure = |error: io::Error| tracing::debug!(%error, "a connection failed");
    for number in 0.. {
        let has_logins = !places.taken.lock().is_empty();
        let accepted = tokio::select! {
            biased;
            accepted = listener.accept() => accepted,
            _ = checks.tick(), if has_logins => {
                places.reclaim();
                continue;
            }
        };
        match accepted {
            Ok((tcp, from)) => match configure(&tcp) {
                Ok(()) => {
                    let (login, evicted) = places.take(number).await;
                    let served = Box::pin(serve(tcp, from, login).unwrap_or_else(log_failure));
                    connections.spawn(async move { evicted.run_until_cancelled(served).await.unwrap_or_default() });
                }
                Err(error) => log_failure(error),
            },
            Err(error) => {
                // The connection failed, or the process has no file descriptors left. Both are temporary.
                if let Some(suppressed) = warnings.allow(&error.to_string()) {
                    let port = listener.local_addr().ok().map(|address| address.port());
                    tracing::warn!(%error, port, suppressed, "a connection could not be accepted");
                }
                sleep(Duration::from_millis(20)).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

fn configure(tcp: &TcpStream) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    SockRef::from(tcp).set_tcp_keepalive(&TCP_KEEPALIVE)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two places of a front, and a gateway with 14 regular slots.
    fn places() -> Arc<Places> {
        let (gateway, own) = (Connections::new("gateway"), Connections::new("own"));
        gateway.set_max(16);
        own.set_max(2);
        Places::new(&gateway, own)
    }

    async fn connect(places: &Arc<Places>, numbers: std::ops::Range<u64>) -> Vec<(Login, CancellationToken)> {
        let mut logins = Vec::new();
        for number in numbers {
            logins.push(places.take(number).await);
        }
        logins
    }

    fn evicted(logins: &[(Login, CancellationToken)]) -> Vec<u64> {
        logins.iter().filter(|(_, evicted)| evicted.is_cancelled()).map(|(login, _)| login.key.1).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn idle_clients_take_spare_sockets_and_then_make_way_for_new_ones() {
        let (places, began) = (places(), Instant::now());
        let idle = connect(&places, 0..9).await;
        assert_eq!((idle.iter().filter(|(login, _)| login.is_spare()).count(), began.elapsed()), (7, Duration::ZERO));
        let _new = places.take(9).await;
        assert_eq!((evicted(&idle), began.elapsed()), (vec![7], PATIENCE));
    }

    #[tokio::test(start_paused = true)]
    async fn a_gateway_that_fills_up_gets_its_sockets_back_from_those_who_have_not_logged_in() {
        let places = places();
        let mut idle = connect(&places, 0..7).await;
        let (login, authenticated) = idle.remove(0);
        drop(login);
        sleep(PATIENCE).await;
        let mut clients = Vec::new();
        for _ in 0..14 {
            clients.push(places.gateway.take().expect("every regular slot is for a client that has authenticated"));
            places.reclaim();
        }
        assert_eq!((evicted(&idle), authenticated.is_cancelled()), (vec![1, 2, 3, 4, 5, 6], false));
    }
}
