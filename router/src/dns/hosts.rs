//! The addresses of the host names that instances have registered, from the resolver of this machine.
//!
//! Queries wait only for the first lookup of a name, and only briefly. Later lookups run in the background, and the last
//! addresses serve until one succeeds. So a slow or unknown name does not hold up the other instances of its service.

use std::{
    io,
    net::{IpAddr, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    task::spawn_blocking,
    time::{Instant, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::recent::Recent;

/// The time between two lookups of a name. The system's resolver does not tell the TTL of its records.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The time without a query after which the addresses of a name are too old to use.
const MAX_IDLE: Duration = Duration::from_secs(10);
/// How long queries wait for the first lookup of a name.
const FIRST_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of concurrent lookups. Each takes a thread and a socket.
const CONCURRENT_LOOKUPS: usize = 16;

/// A blocking lookup.
type LookUp = fn(&str) -> io::Result<Vec<IpAddr>>;

pub(super) struct Hosts {
    known: Mutex<Recent<Host>>,
    permits: Arc<Semaphore>,
    look_up: LookUp,
}

struct Host {
    /// `None` until the first lookup has ended.
    addresses: watch::Sender<Option<Vec<IpAddr>>>,
    first_asked: Instant,
    /// The latest lookup, with the time of its start.
    lookup: Option<(Instant, AbortOnDropHandle<()>)>,
}

impl Hosts {
    pub(super) fn new() -> Hosts {
        Hosts::with(|name| Ok((name, 0).to_socket_addrs()?.map(|address| address.ip()).collect()))
    }

    fn with(look_up: LookUp) -> Hosts {
        let permits = Arc::new(Semaphore::new(CONCURRENT_LOOKUPS));
        Hosts { known: Mutex::new(Recent::new(MAX_IDLE)), permits, look_up }
    }

    /// Returns the addresses of a host, as far as they are known.
    pub(super) async fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let (mut addresses, deadline) = self.subscribe(name);
        match timeout_at(deadline, addresses.wait_for(Option::is_some)).await {
            Ok(Ok(known)) => known.clone().unwrap_or_default(),
            Ok(Err(_)) | Err(_) => Vec::new(),
        }
    }

    /// Starts a lookup if one is due. Returns the host's addresses, and the time until which a query waits for them.
    fn subscribe(&self, name: &str) -> (watch::Receiver<Option<Vec<IpAddr>>>, Instant) {
        let (now, mut known) = (Instant::now(), self.known.lock());
        let host =
            known.entry(name, now, || Host { addresses: watch::Sender::new(None), first_asked: now, lookup: None });
        if host.lookup.as_ref().is_none_or(|(began, task)| *began + REFRESH_INTERVAL <= now && task.is_finished()) {
            let lookup = refresh(name.to_owned(), self.look_up, Arc::clone(&self.permits), host.addresses.clone());
            host.lookup = Some((now, AbortOnDropHandle::new(tokio::spawn(lookup))));
        }
        (host.addresses.subscribe(), host.first_asked + FIRST_TIMEOUT)
    }
}

async fn refresh(
    name: String,
    look_up: LookUp,
    permits: Arc<Semaphore>,
    addresses: watch::Sender<Option<Vec<IpAddr>>>,
) {
    let Ok(permit) = permits.acquire_owned().await else { return };
    // The thread holds the permit, because it goes on if this task is aborted.
    spawn_blocking(move || {
        let found = look_up(&name).inspect_err(|error| tracing::debug!("the host {name} was not resolved: {error}"));
        addresses.send_modify(|known| *known = found.ok().or(known.take()).or(Some(Vec::new())));
        drop(permit);
    })
    .await
    .ok();
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};

    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_host_is_followed_and_keeps_its_addresses_while_lookups_fail() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let hosts = Hosts::with(|_| match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
            number @ (0 | 1) => Ok(vec![[10, 0, 0, number].into()]),
            _ => Err(io::Error::other("the resolver is down")),
        });
        for last_byte in [0, 1, 1] {
            hosts.addresses("db").await;
            // The paused clock stands still until the lookup has ended.
            sleep(Duration::from_millis(1)).await;
            assert_eq!(hosts.addresses("db").await, [IpAddr::from([10, 0, 0, last_byte])]);
            advance(REFRESH_INTERVAL).await;
        }
        assert_eq!(LOOKUPS.load(Ordering::Relaxed), 3);
        advance(MAX_IDLE).await;
        assert!(hosts.addresses("db").await.is_empty(), "old addresses are forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn queries_wait_only_once_for_a_lookup_that_does_not_end() {
        let (hosts, began) = (Hosts::with(|_| Ok(vec![[10, 0, 0, 1].into()])), Instant::now());
        hosts.permits.forget_permits(CONCURRENT_LOOKUPS);
        for _ in 0..3 {
            assert!(hosts.addresses("db").await.is_empty());
            assert_eq!(began.elapsed(), FIRST_TIMEOUT);
        }
    }
}
