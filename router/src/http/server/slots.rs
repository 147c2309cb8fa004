//! The connections of a listener, and the choice of one that must make room.
//!
//! An address may use all slots while no other client wants one, because a proxy has many clients behind one address. But
//! when the listener is full, an address keeps only its [`SHARE`] of them for connections that are idle or slow.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use tokio::{
    task::{AbortHandle, Id, JoinSet},
    time::Instant,
};

use super::stall::Stall;
use crate::{LogThrottle, address_shares::host_of};

/// An address may keep one in this many slots for stalled connections.
const SHARE: usize = 16;
/// A connection counts as stalled when it has waited this long for its client.
const STALLED: Duration = Duration::from_secs(1);

/// The tasks of the open connections.
pub(super) struct Slots {
    most: usize,
    tasks: JoinSet<()>,
    open: HashMap<Id, Slot>,
    closed: LogThrottle,
}

struct Slot {
    from: IpAddr,
    stall: Arc<Stall>,
    task: AbortHandle,
}

impl Slots {
    pub(super) fn new(most: usize) -> Slots {
        Slots { most, tasks: JoinSet::new(), open: HashMap::new(), closed: LogThrottle::new() }
    }

    pub(super) fn used(&self) -> usize {
        self.tasks.len()
    }

    /// Serves a connection in a slot that [`Self::make_room`] has freed.
    pub(super) fn spawn(&mut self, from: IpAddr, stall: Arc<Stall>, serve: impl Future<Output = ()> + Send + 'static) {
        let task = self.tasks.spawn(serve);
        self.open.insert(task.id(), Slot { from: host_of(from), stall, task });
    }

    /// Waits until a connection has ended. `None`: there is no connection.
    pub(super) async fn next_end(&mut self) -> Option<()> {
        let id = self.tasks.join_next_with_id().await?.map_or_else(|error| error.id(), |(id, ())| id);
        self.open.remove(&id);
        Some(())
    }

    /// Waits until a slot is free. In a full listener, each look for a stalled connection visits all slots.
    pub(super) async fn make_room(&mut self) {
        while self.used() >= self.most {
            let waits = self.open.values().filter_map(|slot| Some((slot.from, slot.stall.since()?, slot)));
            if let Some(slot) = choose(waits, self.most.div_ceil(SHARE), Instant::now()) {
                if let Some(suppressed) = self.closed.allow("") {
                    let from = slot.from;
                    tracing::warn!(%from, suppressed, "all connections are in use: closing an idle or slow one");
                }
                slot.task.abort();
            }
            // No event marks the moment at which a wait becomes a stall.
            tokio::select! {
                biased;
                Some(()) = self.next_end() => {}
                () = tokio::time::sleep(STALLED / 4) => {}
            }
        }
    }

    /// Closes all connections.
    pub(super) async fn close(mut self) {
        self.tasks.shutdown().await;
    }
}

/// The longest wait of the address with the most stalled connections, if those are more than `share`.
fn choose<T>(waits: impl Iterator<Item = (IpAddr, Instant, T)>, share: usize, now: Instant) -> Option<T> {
    let mut stalled: BTreeMap<IpAddr, Vec<(Instant, T)>> = BTreeMap::new();
    for (from, since, slot) in waits.filter(|(_, since, _)| now - *since >= STALLED) {
        stalled.entry(from).or_default().push((since, slot));
    }
    let most = stalled.into_values().max_by_key(Vec::len).filter(|most| most.len() > share)?;
    most.into_iter().min_by_key(|(since, _)| *since).map(|(_, slot)| slot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_wait_of_an_address_beyond_its_share_is_chosen() {
        let now = Instant::now() + Duration::from_secs(100);
        let chosen = |waits: &[(&str, u64)]| {
            let wait = |&(from, seconds): &(&str, u64)| {
                (host_of(from.parse().unwrap()), now - Duration::from_secs(seconds), seconds)
            };
            choose(waits.iter().map(wait), 2, now)
        };
        assert_eq!(chosen(&[("10.0.0.1", 5), ("10.0.0.1", 7), ("10.0.0.1", 0), ("10.0.0.2", 60)]), None);
        assert_eq!(chosen(&[("10.0.0.1", 5), ("10.0.0.1", 7), ("::ffff:10.0.0.1", 1), ("10.0.0.2", 60)]), Some(7));
        assert_eq!(chosen(&[("2001:db8::1", 5), ("2001:db8::2", 7), ("2001:db8::3", 9)]), Some(9));
        assert_eq!(chosen(&[("2001:db8::1", 5), ("2001:db8::2", 7), ("2001:db8:0:1::3", 9)]), None);
    }
}
