//! The state machine of one shard.
//!
//! A [`Machine`] is a function of the batches applied to it. It starts no task, reads no clock and draws
//! no random number: each `Batch` carries the time at which its leader proposed it, so every replica
//! ends the same lease at the same log index.
//!
//! ```
//! use wardlock_machine::{Effects, Machine};
//! use wardlock_protocol::*;
//!
//! let mut machine = Machine::new();
//! let mut apply = |at, commands| {
//!     let batch = Batch { at: Stamp(at), wall: WallMs(at), epoch: RangeEpoch(1), commands };
//!     let (mut outcomes, mut effects) = (Vec::new(), Effects::default());
//!     machine.apply(Term(1), batch, &mut outcomes, &mut effects);
//!     outcomes
//! };
//! let session = SessionId::new(Incarnation(1), 7);
//! let holder = ClientInfo { client_id: "worker-7".into(), ttl: Millis(10_000), metadata: Metadata::new() };
//! let key = Key::lock(Name::new("orders/42").unwrap());
//!
//! apply(0, vec![Command::SetRange { first: 0, last: u64::MAX, epoch: RangeEpoch(1), incarnation: Incarnation(1) }]);
//! apply(1, vec![Command::AdmitSession { session, holder }]);
//! let outcomes = apply(3, vec![Command::Acquire(Acquire {
//!     lease: Some(Millis(30_000)),
//!     ..Acquire::new(session, RequestId::Native { seq: 1, low: 1 }, key)
//! })]);
//! let Outcome::Granted(grant) = &outcomes[0] else { panic!() };
//! assert_eq!(grant.lock_id.token, Token(1));
//! assert_eq!(machine.next_deadline(), Some(Stamp(30_003)));
//! assert_eq!(Machine::restore(&machine.snapshot()), Ok(machine));
//! ```
//!
//! # Invariants
//!
//! Assertions and tests cite these numbers.
//!
//! 1. A lock has at most one exclusive holder, and then no other holder. A semaphore has at most as many holders
//!    as the smallest number of permits that one of them has named.
//! 2. Each token exceeds every token granted before it in this shard, and stays below 2⁵³.
//! 3. The clock never goes back. A lease ends at or after its deadline only: by an applied `Tick`, or by the end of the
//!    last transaction that relied on it.
//! 4. Waiters are granted in order: higher priorities first, and first come, first served within one priority.
//! 5. Every session that holds or waits is attached.
//! 6. The indexes agree with the locks and the sessions.
//! 7. The id of an ended session is not opened again while its end is remembered.
//! 8. Idle objects are not stored.
//! 9. An answered request does not run again within [`limits::KEY_LIFE`](wardlock_protocol::limits::KEY_LIFE), even if its
//!    outcome is evicted. A native request never does.
//! 10. A version of a configuration path never means two values: versions rise by one, and a new path starts above every
//!     forgotten one.
//! 11. Every revision is one event, except those of the load generator's values, and events come in the order of revisions.
//!     A watch gets every event after the revision that it names, or learns that some of them are gone.
//! 12. Each candidate that starts to wait is an event. A proclamation changes the election's value and nothing else: the
//!     leader, its token and its lease stay.
//! 13. Every session with a registered instance is attached, and its instances end with the attachment.
//! 14. A sample of a service has healthy instances, each once, and one of weight 0 only if it has all others.
//! 15. A webhook's cursor only goes forward, and only by a leader that knows the webhook's last change.
//! 16. A lock that is reserved for a set is granted to no other session. A part of a set is reserved as a whole, or
//!     releases its reservations in the command in which it loses a member.
//! 17. In a hierarchy, a session's grant is compatible with the grants of other sessions at the node, above it and below
//!     it; and no waiter waits that could be granted. No plain lock gets a holder or a waiter above such a lock, or below
//!     one that covers it.
//! 18. The owner of a session or a webhook never changes.
//! 19. While a job has a record, a run starts only if its caller's minimum has passed since the last run began.
//! 20. The session of a running or claimed job is attached, and the run or the claim ends with the attachment.
//!
//! # Cost
//!
//! A command looks up its session and its lock once each, in O(1), and then uses their handles. The ordered indexes (names,
//! deadlines) are B-trees; a command touches them if a name is new or a lease changes. An attached session takes some 160
//! bytes, a held lock some 320, indexes included. `examples/apply.rs` measures each kind of command.
//!
//! Each filter of a list has an index, and a list jumps over the names that its viewer may not see. So a query's work
//! grows with its page, not with the shard. Only the locks of one session, the instances of one service and the stored
//! events are searched, and each of these has a limit. Counts over a whole shard proceed in steps.
//!
//! Neither a growing table nor a snapshot takes a long step: see [`Machine::freeze`].
//!
//! # Not done here
//!
//! Names are not hashed: the leader checks that they are in the shard's range, and `apply` that the range has not changed
//! since. Deadlines of sessions are not logged, because keep-alives are not; the leader of a session's home watches them.
//! Wall time decides only whether a job is due after a change of leaders, and the leader gets it from a majority.
//!
//! # Modules
//!
//! Each module uses only modules before it in this list; `tests/machine/order.rs` checks that.
//!
//! - shared parts: `collections` `counters` `effects` `budget` `heap` `viewer` `backup`
//! - state: `sessions` `events` `config` `webhooks` `jobs` `locks` `services`
//! - the whole, with the code behind each command and query: `machine`
//!
//! The commands, queries and events themselves come from [`wardlock_protocol`].

#![forbid(unsafe_code)]

mod backup;
mod budget;
mod collections;
mod config;
mod counters;
mod effects;
mod events;
mod heap;
mod jobs;
mod locks;
mod machine;
mod services;
mod sessions;
mod viewer;
mod webhooks;

pub use backup::{Footprint, HolderTimes, Saved, SavedValue, SavedWebhook};
pub use effects::{AnsweredWaiter, Contended, Effects};
pub use machine::{
    Attachment, CountCursor, Cut, CutPage, Frozen, Holdings, LimitUse, Machine, RestoreError, SnapshotSink, Usage,
    UsageScan, decode_entry, encode_entry,
    memory::{ItemBytes, MemoryUsers, added_memory, name_prefix},
};
pub use viewer::{SeesAll, Viewer};
pub use webhooks::WebhookWork;
