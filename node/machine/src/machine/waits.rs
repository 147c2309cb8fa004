//! The waits of a shard, for the search for deadlocks, and the end of a wait in a deadlock.

use wardlock_protocol::*;

use crate::{
    effects::ApplyContext,
    locks::{
        lock::Lock,
        queue::{QueueOrder, SetRole, Waiter},
        tree::{BlockedBy, are_apart},
    },
    machine::Machine,
    sessions::dedup::CachedOutcome,
    viewer::{Viewer, seen},
};

/// The part of an answer that is kept for the obstacles of its waits.
const OBSTACLE_BYTES: usize = limits::ANSWER_BYTES / 4;

impl Machine {
    /// A page of the waiters for locks for which a serial session waits, in the order of the locks' names, each queue
    /// from its front. Every deadlock is among them, because it reaches each of its locks through a waiting serial
    /// session. In a hierarchy it may reach a lock through a waiter elsewhere, so all waiters of hierarchies are
    /// included.
    pub(crate) fn waits(&self, after: Option<&Key>, viewer: &dyn Viewer) -> Answer {
        if self.manager.counts.serial_waiters == 0 {
            return Answer::Waits { waits: Vec::new(), more: false };
        }
        let kinds = [Kind::Lock, Kind::Election].into_iter();
        let waiting = kinds.filter(|kind| after.is_none_or(|after| after.kind <= *kind)).flat_map(|kind| {
            let after = after.filter(|after| after.kind == kind).map(|after| after.name.as_str());
            seen(viewer, kind, "", after, move |from| {
                let keys = self.manager.awaited.may_deadlock(from.map(|name| Key { kind, name }));
                keys.take_while(move |key| key.kind == kind).map(|key| (&key.name, key))
            })
        });
        let WaitPage { waits, more, .. } = self.wait_page(waiting.map(|(_, key)| key), limits::ANSWER_BYTES);
        Answer::Waits { waits, more }
    }

    /// A page of the waiters of all locks, for an operator.
    pub(crate) fn lock_waits(&self, after: Option<&Key>, viewer: &dyn Viewer) -> WaitPage {
        let kind = Kind::Lock;
        if after.is_some_and(|after| after.kind != kind) {
            return WaitPage::default();
        }
        let waiting = seen(viewer, kind, "", after.map(|after| after.name.as_str()), |from| {
            let keys = self.manager.awaited.range(from.map(|name| Key { kind, name }));
            keys.take_while(move |key| key.kind == kind).map(|key| (&key.name, key))
        });
        let mut page = self.wait_page(waiting.map(|(_, key)| key), limits::ANSWER_BYTES - OBSTACLE_BYTES);
        let mut room = OBSTACLE_BYTES;
        for queue in page.waits.chunk_by(|a, b| a.key == b.key) {
            let mode = self.locks.get(&queue[0].key).and_then(Lock::mode_in_use);
            let in_tree = matches!(mode, Some(Mode::Tree(_)));
            let listed = if in_tree { limits::BLOCKERS_IN_TREE } else { limits::BLOCKERS };
            let is_partial = |wait: &&Wait| matches!(&wait.blockers, Blockers::All(grants) if grants.len() >= listed);
            page.partial.extend(queue.iter().filter(is_partial).map(|wait| wait.arrival));
            if in_tree
                && let Some(obstacle) = queue.iter().find_map(|wait| self.obstacle(wait, viewer))
                && let Some(left) = room.checked_sub(obstacle.size())
            {
                room = left;
                page.obstacles.push(obstacle);
            }
        }
        page
    }

    /// The queues of these locks, as far as they fit into `room` bytes.
    fn wait_page<'a>(&self, keys: impl Iterator<Item = &'a Key>, mut room: usize) -> WaitPage {
        let mut waits: Vec<Wait> = Vec::new();
        for key in keys {
            let lock = self.locks.get(key).expect("invariant 6: a lock with a waiter is in use");
            let begun = waits.len();
            // A reservation does not wait. To other sessions it counts as a grant.
            let queue = || lock.queue.iter().skip(lock.reserved as usize);
            for (waiter, before) in queue().zip(std::iter::once(None).chain(queue().map(Some))) {
                let wait = self.wait(key, lock, waiter, before);
                match room.checked_sub(wait.size()) {
                    Some(left) => room = left,
                    // A page has all waiters of a lock or none, unless one queue is too long for a page.
                    None if begun > 0 => {
                        waits.truncate(begun);
                        return WaitPage { waits, more: true, ..WaitPage::default() };
                    }
                    None => {
                        let partial = Vec::from_iter(waits.first().map(|first| first.arrival));
                        return WaitPage { waits, partial, more: true, ..WaitPage::default() };
                    }
                }
                waits.push(wait);
            }
        }
        WaitPage { waits, ..WaitPage::default() }
    }

    /// The first grant of another lock that blocks a wait, and that the viewer sees.
    fn obstacle(&self, wait: &Wait, viewer: &dyn Viewer) -> Option<Obstacle> {
        let Blockers::All(grants) = &wait.blockers else { return None };
        grants.iter().find_map(|(session, token)| {
            let (key, lock) = self.locks.entry(*self.manager.grants.get(token)?);
            let held = lock.holder(*token).filter(|_| *key != wait.key && viewer.sees_key(key))?;
            Some(Obstacle {
                awaited: wait.key.name.clone(),
                held: key.name.clone(),
                session: *session,
                holder: self.manager.holder(&held.ask).id().to_owned(),
                acquired: held.acquired,
            })
        })
    }

    fn wait(&self, key: &Key, lock: &Lock, waiter: &Waiter, before: Option<&Waiter>) -> Wait {
        let holder = self.manager.holder(&waiter.ask);
        Wait {
            key: key.clone(),
            session: waiter.ask.session,
            holder: holder.id().to_owned(),
            serial: holder.is_serial(),
            arrival: waiter.place.arrival,
            priority: waiter.place.priority,
            since: waiter.since_wall,
            blockers: match (waiter.ask.mode, before) {
                (Mode::Tree(mode), _) => self.blockers_in_tree(key, waiter, mode),
                (_, Some(before)) => Blockers::Waiter(before.place.arrival),
                (_, None) if lock.closed.is_some() => Blockers::Nobody,
                (_, None) if self.manager.upgraded(self.locks.find(key).unwrap_or_default(), waiter).is_some() => {
                    beside(lock, waiter.ask.session)
                }
                (_, None) => blockers(lock, waiter.ask.mode),
            },
        }
    }

    fn blockers_in_tree(&self, key: &Key, waiter: &Waiter, mode: HierarchyMode) -> Blockers {
        let (trees, session) = (&self.manager.trees, waiter.ask.session);
        match trees.blocked_by(&key.name, session, mode, waiter.place) {
            None | Some(BlockedBy::Delay) => Blockers::Nobody,
            Some(BlockedBy::Waiter(arrival)) => Blockers::Waiter(arrival),
            Some(BlockedBy::Grants { .. }) => {
                let mut grants = Vec::new();
                for name in trees.holders_against(&key.name, session, mode).take(limits::BLOCKERS_IN_TREE) {
                    let Some(lock) = self.locks.get(&Key::lock(name.clone())) else { continue };
                    let others = lock.holders().filter(|held| held.ask.session != session && !held.pinned);
                    let apart = others.filter(|held| match held.ask.mode {
                        Mode::Tree(held) => are_apart((name.as_str(), held), (key.name.as_str(), mode)),
                        _ => false,
                    });
                    grants.extend(
                        apart.map(|held| (held.ask.session, held.token)).take(limits::BLOCKERS_IN_TREE - grants.len()),
                    );
                    if grants.len() >= limits::BLOCKERS_IN_TREE {
                        break;
                    }
                }
                // With too many holders, the end of any one of them is enough.
                if grants.is_empty() { Blockers::Any(grants) } else { Blockers::All(grants) }
            }
        }
    }

    /// Ends the wait of a victim and answers it with the cycle. If the waiter has gone meanwhile, nothing changes.
    pub(crate) fn break_deadlock(&mut self, ask: BreakDeadlock, cx: &mut ApplyContext<'_>) -> Outcome {
        let BreakDeadlock { key, session, arrival, cycle } = ask;
        let Some(attachment) = self.manager.attached.find(&session) else { return Outcome::Done };
        let Some(at) = self.locks.find(&key) else { return Outcome::Done };
        let place: Option<QueueOrder> =
            self.manager.attached[attachment].waits.get(at).filter(|place| place.arrival == arrival);
        // A reserved waiter does not wait.
        let waits = |place: &QueueOrder| {
            let found = self.locks.entry(at).1.queue.find(*place);
            found.is_some_and(|(_, waiter)| waiter.stands != SetRole::Reserved)
        };
        let Some(place) = place.filter(waits) else { return Outcome::Done };
        let request = self.with_lock(at, |manager, entry| {
            let waiter = manager.remove_waiter(entry, place, cx);
            let request = waiter.ask.request;
            cx.answer_waiter(session, request, entry.key, waiter.since, || Outcome::Deadlock(cycle));
            manager.grant_next(entry, cx);
            request
        });
        self.manager.record(attachment, request, CachedOutcome::Deadlock);
        Outcome::Done
    }
}

/// The number of a reservation: the number of its waiter, above all tokens. Neither is reused.
const RESERVED: u64 = 1 << 63;

/// The holders that must end before this session can hold the lock alone.
fn beside(lock: &Lock, session: SessionId) -> Blockers {
    Blockers::All(takers(lock).filter(|(other, _)| *other != session).take(limits::BLOCKERS).collect())
}

/// The holders and reservations of a lock. A pinned grant is left out, because its session may have released it
/// already.
fn takers(lock: &Lock) -> impl Iterator<Item = (SessionId, Token)> {
    let reserved = |first: &Waiter| (first.ask.session, Token(RESERVED | first.place.arrival));
    let held = lock.holders().filter(|held| !held.pinned).map(|held| (held.ask.session, held.token));
    held.chain(lock.reservations().map(reserved))
}

/// The holders that leave no room for another one in this mode.
fn blockers(lock: &Lock, mode: Mode) -> Blockers {
    let all = takers(lock);
    if let Mode::Semaphore { .. } = mode {
        // A holder that is not listed may end first.
        let few = lock.taken() <= limits::BLOCKERS && !lock.holders().any(|held| held.pinned);
        return Blockers::Any(all.filter(|_| few).collect());
    }
    if lock.fits(mode) {
        return Blockers::Nobody;
    }
    // With too many holders, the end of any one of them is enough.
    if mode == Mode::Shared && lock.is_full() {
        return Blockers::Any(Vec::new());
    }
    Blockers::All(all.take(limits::BLOCKERS).collect())
}
