//! The writing side of a snapshot: the state is frozen in one short step, and encoded while the machine goes on.
//!
//! A frozen state is a clone without the indexes. It shares its collections with the machine, which copies an entry
//! before it changes it. Only the two rings of events are copied at once: they are flat, and have a fixed limit.

use postcard::ser_flavors::Flavor;
use serde::Serialize;
use wardlock_protocol::*;

use super::{OWNED, OWNERLESS, Times, VERSION, WITH_CLAIMS, WITH_JOBS};
use crate::{
    collections::{shared_map::SharedMap, table::Entries},
    config::{txns::Txns, values::Configs},
    counters::Counters,
    events::Events,
    jobs::Jobs,
    locks::{
        attached_session::AttachedSession, history::FrozenHistories, lock::Lock, past_holders::PastHolders, sets::Sets,
    },
    machine::{Machine, owners::Owners},
    services::Services,
    sessions::{dedup::Evicted, home::HomeSessions},
    webhooks::Webhooks,
};

/// Encoded bytes are passed on once there are this many.
const PIECE_BYTES: usize = 16 << 10;
/// While the locks are sorted, the sink is called after this many comparisons.
const PIECE_COMPARISONS: u64 = 2_048;

/// Receives the bytes of a snapshot.
pub trait SnapshotSink {
    /// Appends a piece.
    fn write(&mut self, piece: &[u8]);

    /// Marks the start of the configuration values. They are often most of a snapshot, and the same as in the last one.
    fn begin_values(&mut self) {}
}

impl<F: FnMut(&[u8])> SnapshotSink for F {
    fn write(&mut self, piece: &[u8]) {
        self(piece);
    }
}

/// The state of a [`Machine`] at one moment, for a snapshot. Later commands do not affect it, and any thread can encode
/// it. While it exists, the machine needs memory for a copy of each entry that changes.
#[derive(Debug)]
pub struct Frozen {
    counters: Counters,
    locks: Entries<Key, Lock>,
    pending: SharedMap<SessionId, Nonce>,
    attached: Entries<SessionId, AttachedSession>,
    home: HomeSessions,
    configs: Configs,
    events: Events,
    services: Services,
    webhooks: Webhooks,
    sets: Sets,
    txns: Txns,
    histories: FrozenHistories,
    past_holders: PastHolders,
    jobs: Jobs,
    evicted: Evicted,
}

impl Machine {
    /// Captures the state for a snapshot, in a time that does not grow with it. The state stays the same.
    pub fn freeze(&mut self) -> Frozen {
        self.locks.share();
        self.manager.attached.share();
        self.manager.histories.share();
        self.to_frozen()
    }

    /// Copies the tables that are not shared.
    pub(super) fn to_frozen(&self) -> Frozen {
        let manager = &self.manager;
        Frozen {
            counters: manager.counters.clone(),
            locks: self.locks.to_entries(),
            pending: manager.pending.clone(),
            attached: manager.attached.to_entries(),
            home: self.home.without_indexes(),
            configs: self.configs.without_indexes(),
            events: manager.events.clone(),
            services: self.services.clone(),
            webhooks: self.webhooks.clone(),
            sets: manager.sets.clone(),
            txns: self.txns.without_indexes(),
            histories: manager.histories.to_frozen(),
            past_holders: manager.past_holders.clone(),
            jobs: self.jobs.without_indexes(),
            evicted: manager.evicted.clone(),
        }
    }
}

impl Frozen {
    /// Passes the bytes of [`Machine::snapshot`] to `sink`, in small pieces. It also gets empty ones while the locks
    /// are sorted, so that it can slow down that work too.
    pub fn encode(self, sink: &mut dyn SnapshotSink) {
        self.encode_as(true, sink);
    }

    /// Writes tables in the order of their keys, because their own order differs between replicas. Each part is dropped
    /// once it is written, so that the machine stops copying it.
    fn encode_as(self, with_history: bool, sink: &mut dyn SnapshotSink) {
        let Frozen {
            counters,
            locks,
            pending,
            attached,
            home,
            configs,
            mut events,
            services,
            webhooks,
            sets,
            txns,
            histories,
            past_holders,
            jobs,
            evicted,
        } = self;
        let mut out = Pieces { buffer: Vec::new(), sink };
        let owners = Owners::of(&home, &attached, &webhooks);
        // 0.6.0 reads, and hashes, only the lowest version that holds the state.
        let jobless = if owners == Owners::default() { OWNERLESS } else { OWNED };
        let claims = jobs.claims();
        let claimless = if jobs.is_empty() { jobless } else { WITH_JOBS };
        let lowest = if claims.is_empty() { claimless } else { WITH_CLAIMS };
        let version = if counters.has_version_8() { VERSION } else { lowest };
        out.put((version, &counters));
        let (renewed, covering) = out.put_locks(locks);
        out.put((pending, attached.sorted()));
        drop(attached);
        let silent = home.ends();
        out.put(home);
        out.flush();
        out.sink.begin_values();
        out.put(configs);
        let (marks, owed) = (events.take_marks(), webhooks.owed());
        let staged = txns.staged.clone();
        out.put((events, services, webhooks, sets, txns));
        if with_history {
            out.put(&histories);
            out.put(Times { renewed, ended: histories.lengths(), silent });
        }
        if version >= OWNED {
            out.put(owners);
        }
        if version >= WITH_JOBS {
            out.put(&jobs);
        }
        if version >= WITH_CLAIMS {
            out.put(claims);
        }
        if version == VERSION {
            out.put(counters.cluster_version);
            out.put(covering);
            out.put(evicted);
            out.put(past_holders);
            out.put((marks, owed, staged));
        }
        out.flush();
    }

    /// Passes to `sink` the bytes that must be equal on all replicas after the same log entry.
    ///
    /// These are the snapshot without the histories of locks and without the times that the oldest form lacks. A replica
    /// that was once restored from that form has estimates of the times, and its histories lack the reasons of breaks. No
    /// command's effect on the remaining state depends on either.
    pub fn encode_comparable(self, sink: &mut dyn SnapshotSink) {
        self.encode_as(false, sink);
    }
}

/// Collects encoded fields into pieces.
struct Pieces<'a> {
    buffer: Vec<u8>,
    sink: &'a mut dyn SnapshotSink,
}

impl Pieces<'_> {
    fn put(&mut self, part: impl Serialize) {
        postcard::serialize_with_flavor(&part, self).expect("plain data in memory always encodes");
    }

    /// Writes the locks in use. Returns the times of their renewed grants, and those whose lock-delays cover the names
    /// below.
    fn put_locks(&mut self, locks: Entries<Key, Lock>) -> (Vec<(Token, Stamp)>, Vec<Key>) {
        let mut comparisons = 0_u64;
        let on_step = || {
            comparisons += 1;
            if comparisons.is_multiple_of(PIECE_COMPARISONS) {
                self.flush();
            }
        };
        let (sorted, mut renewed) = (locks.sorted_where(|lock| !lock.is_idle(), on_step), Vec::new());
        let mut covering = Vec::new();
        self.put(sorted.len());
        for entry @ (key, lock) in sorted {
            self.put(entry);
            let held = lock.holders().filter(|held| held.granted != held.from);
            renewed.extend(held.map(|held| (held.token, held.granted)));
            if lock.closed.as_ref().is_some_and(|delay| delay.covers_below) {
                covering.push(key.clone());
            }
        }
        (renewed, covering)
    }

    fn flush(&mut self) {
        self.sink.write(&self.buffer);
        self.buffer.clear();
    }
}

impl Flavor for &mut Pieces<'_> {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.buffer.push(byte);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= PIECE_BYTES {
            self.flush();
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a new part at each mark.
    struct Parts(Vec<Vec<u8>>);

    impl SnapshotSink for Parts {
        fn write(&mut self, piece: &[u8]) {
            self.0.last_mut().unwrap().extend_from_slice(piece);
        }

        fn begin_values(&mut self) {
            self.0.push(Vec::new());
        }
    }

    #[test]
    fn the_values_begin_right_after_the_locks_and_sessions() {
        let (state, mut parts) = (Machine::new().freeze(), Parts(vec![Vec::new()]));
        let Frozen { counters, locks, pending, attached, home, .. } = &state;
        let before = postcard::to_stdvec(&(OWNERLESS, counters, locks.sorted(), pending, attached.sorted(), home));
        state.encode(&mut parts);
        assert_eq!((parts.0.len(), &parts.0[0]), (2, &before.unwrap()));
    }
}
