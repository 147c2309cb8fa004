//! Refuses a request that would wait for a lock which its own caller holds.
//!
//! Only the work of [`Lock::run`](crate::Lock::run) and the like has an owner that is certain to wait for it. A bare guard
//! may have gone to another task, and a task that the work spawns can outlive the work, so both wait as usual.

use std::{ptr, sync::Arc};

use wardlock_protocol::{Grant, Key, Kind, Mode, Name};

use super::{LockError, Owner};
use crate::{Guard, Session, routing::Routing};

tokio::task_local! {
    /// The locks under which the current future runs.
    static HOLDS: Vec<Arc<Hold>>;
}

struct Hold {
    session: Session,
    key: Key,
    grant: Grant,
}

/// Runs `work` as the owner of a guard, and of those under which the caller runs.
pub(crate) fn as_owner<F: Future>(guard: &Guard, work: F) -> impl Future<Output = F::Output> + use<F> {
    let mut holds = HOLDS.try_get().unwrap_or_default();
    let (session, key, grant) = (guard.session().clone(), guard.key().clone(), guard.grant().clone());
    holds.push(Arc::new(Hold { session, key, grant }));
    HOLDS.scope(holds, work)
}

impl Owner<'_> {
    /// Fails if a request would wait for one of the locks under which the caller runs.
    pub(crate) fn check_not_own(self, kind: Kind, name: &str, mode: Mode) -> Result<(), LockError> {
        let Ok(mut holds) = HOLDS.try_get() else { return Ok(()) };
        holds.retain(|hold| self.is_rival_of(&hold.session));
        let key = Key { kind, name: Name::new(name)? };
        match own_obstacle(&holds, |hold| (&hold.key, hold.grant.mode), &key, mode) {
            Some(hold) => Err(LockError::AlreadyHeld(Box::new(hold.grant.clone()))),
            None => Ok(()),
        }
    }

    /// Another client may belong to another cluster. Within one session, the cluster itself refuses a conflict.
    fn is_rival_of(self, holder: &Session) -> bool {
        ptr::eq::<Routing>(&***self.client().router(), &***holder.client().router())
            && !matches!(self, Owner::Session(session) if session.id() == holder.id())
    }
}

/// Returns the first of `holds` that keeps a request of another session from being granted.
pub fn own_obstacle<'a, T>(holds: &'a [T], lock_of: fn(&T) -> (&Key, Mode), key: &Key, mode: Mode) -> Option<&'a T> {
    let permits_taken = holds.iter().filter(|hold| lock_of(hold).0 == key).count();
    holds.iter().find(|hold| {
        let (held_key, held_mode) = lock_of(hold);
        match (held_mode, mode) {
            (Mode::Tree(held), Mode::Tree(wanted)) if is_below(key, held_key) => !held.goes_with(wanted.intent()),
            (Mode::Tree(held), Mode::Tree(wanted)) if is_below(held_key, key) => !held.intent().goes_with(wanted),
            _ if held_key != key => false,
            (Mode::Tree(held), Mode::Tree(wanted)) => !held.goes_with(wanted),
            (Mode::Shared, Mode::Shared) => false,
            (Mode::Semaphore { permits: held }, Mode::Semaphore { permits }) => {
                permits_taken >= held.min(permits) as usize
            }
            _ => true,
        }
    })
}

fn is_below(key: &Key, above: &Key) -> bool {
    key.name.as_str().strip_prefix(above.name.as_str()).is_some_and(|rest| rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::HierarchyMode;

    use super::*;

    #[test]
    fn only_a_hold_that_excludes_the_request_is_an_obstacle() {
        let key = |name| Key::lock(Name::new(name).expect(name));
        let [read, write] = [HierarchyMode::Shared, HierarchyMode::Exclusive].map(Mode::Tree);
        let two = Mode::Semaphore { permits: 2 };
        let holds = [("x", Mode::Exclusive), ("s", Mode::Shared), ("1", two), ("2", two), ("2", two), ("{t}/a", read)];
        let holds = holds.map(|(name, mode)| (key(name), mode));
        for (name, mode, is_blocked) in [
            ("x", Mode::Shared, true),
            ("x/y", Mode::Exclusive, false),
            ("s", Mode::Shared, false),
            ("s", Mode::Exclusive, true),
            ("1", two, false),
            ("2", two, true),
            ("{t}", read, false),
            ("{t}", write, true),
            ("{t}/a/b", write, true),
            ("{t}/ab", write, false),
        ] {
            let obstacle = own_obstacle(&holds, |(key, mode)| (key, *mode), &key(name), mode);
            assert_eq!(obstacle.is_some(), is_blocked, "{name} as {mode:?}");
        }
    }
}
