//! Checks the guarantees of the cluster online, with every answer of every run.
//!
//! The checker gets all requests and answers, and keeps only what is certain: the holder of a lock as far as a client
//! can know, the token that a new one must exceed, and the time before which a session cannot have ended. It reads no
//! clock: times are parameters. It reports only certain violations: a holder that has sent a release may have lost the
//! lock already, and a lock whose lease has passed may have another holder.
//!
//! # Checks
//! 1. **Exclusion.** No client gets a lock that another one certainly holds, unless both hold it shared.
//! 2. **Tokens rise.** The token of a grant exceeds every token of that lock that was known when the request was sent,
//!    and every token of a grant that must have ended before.
//! 3. **No early end.** No lock and no session ends before its lease or TTL has passed since the *sending* of the last
//!    acknowledged keep-alive or renewal, less 1 % for clocks that differ in speed.
//! 4. **Reads are not stale.** If a client certainly holds a lock from the sending of a read until its answer, the
//!    read names this holder. This is checked only if the target has linearizable reads.
//!
//! A lock that an operator breaks, or a session that an operator closes, looks like an early end.

use std::{collections::HashMap, time::Duration};

/// The time since the run began.
pub(crate) type At = Duration;

/// The number of violations that are described.
const EXAMPLES: usize = 10;

/// The checker.
#[derive(Debug, Default)]
pub(crate) struct Safety {
    names: Vec<Name>,
    /// The holders of shared locks.
    shared: HashMap<u64, Vec<Holder>>,
    sessions: Vec<Session>,
    violations: u64,
    examples: Vec<String>,
}

/// The knowledge about one lock.
#[derive(Clone, Debug, Default)]
struct Name {
    /// The highest token of all grants, and of exclusive ones.
    last: u64,
    last_exclusive: u64,
    exclusive: Option<Holder>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Session {
    /// The incarnation of this session number. It rises when the session is opened again.
    incarnation: u32,
    /// The time before which the session cannot have ended.
    until: At,
    ttl: Duration,
}

/// A client that got a lock and has not sent a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    session: u32,
    incarnation: u32,
    token: u64,
    /// The time before which the lease cannot have ended; `None` for a grant without a lease.
    until: Option<At>,
}

/// The knowledge about a lock at the time of an acquire request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingAcquire {
    sent: At,
    incarnation: u32,
    floor: u64,
}

/// A grant that a client got.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Granted {
    pub(crate) session: u32,
    pub(crate) name: u64,
    pub(crate) token: u64,
    pub(crate) shared: bool,
    pub(crate) lease: Option<Duration>,
}

/// The part of a duration that has passed by any clock: clocks may differ in speed by 1 %.
pub(crate) fn certain(length: Duration) -> Duration {
    length.mul_f64(0.99)
}

impl Safety {
    /// For `names` lock numbers and `sessions` session numbers from 0 on.
    pub(crate) fn new(names: u64, sessions: u32) -> Safety {
        Safety {
            names: vec![Name::default(); names as usize],
            sessions: vec![Session::default(); sessions as usize],
            ..Safety::default()
        }
    }

    /// The number of violations.
    pub(crate) fn violations(&self) -> u64 {
        self.violations
    }

    /// Descriptions of the first violations.
    pub(crate) fn examples(&self) -> &[String] {
        &self.examples
    }

    /// Records a new session. Its request was sent at `sent`.
    pub(crate) fn opened(&mut self, session: u32, sent: At, ttl: Duration) {
        if let Some(known) = self.sessions.get_mut(session as usize) {
            *known = Session { incarnation: known.incarnation + 1, until: sent + certain(ttl), ttl };
        }
    }

    /// Records an acknowledged keep-alive that was sent at `sent`.
    pub(crate) fn alive(&mut self, session: u32, sent: At) {
        if let Some(known) = self.sessions.get_mut(session as usize) {
            known.until = known.until.max(sent + certain(known.ttl));
        }
    }

    /// Records that a session has ended.
    pub(crate) fn session_lost(&mut self, session: u32, now: At) {
        let Some(known) = self.sessions.get_mut(session as usize) else { return };
        let early = known.until.checked_sub(now).filter(|left| !left.is_zero());
        (known.incarnation, known.until) = (known.incarnation + 1, At::ZERO);
        if let Some(left) = early {
            self.violated(|| format!("session {session} expired at least {left:?} before its TTL had passed"));
        }
    }

    /// Records that a client is about to close its session, which may end from now on.
    pub(crate) fn closing(&mut self, session: u32) {
        if let Some(known) = self.sessions.get_mut(session as usize) {
            known.until = At::ZERO;
        }
    }

    /// Forgets a lock, because its number now belongs to another one.
    pub(crate) fn forget_name(&mut self, name: u64) {
        if let Some(known) = self.names.get_mut(name as usize) {
            *known = Name::default();
        }
        self.shared.remove(&name);
    }

    /// Records that an acquire is sent.
    pub(crate) fn acquiring(&self, session: u32, name: u64, now: At) -> PendingAcquire {
        let incarnation = self.sessions.get(session as usize).map_or(0, |known| known.incarnation);
        PendingAcquire { sent: now, incarnation, floor: self.names.get(name as usize).map_or(0, |known| known.last) }
    }

    /// Checks a grant.
    pub(crate) fn granted(&mut self, request: PendingAcquire, granted: Granted, now: At) {
        let Granted { session, name, token, shared, lease } = granted;
        let until = lease.map(|lease| request.sent + certain(lease));
        let holder = Holder { session, incarnation: request.incarnation, token, until };
        let certain = self.is_certain(&holder, now);
        let others: Vec<Holder> = self.holders(name, shared).filter(|other| self.is_certain(other, now)).collect();
        let Some(known) = self.names.get_mut(name as usize) else { return };
        // The grant of a late answer may have ended already.
        let before = match (certain, shared) {
            (true, true) => known.last_exclusive,
            (true, false) => known.last,
            (false, _) => 0,
        };
        let floor = request.floor.max(before);
        known.last = known.last.max(token);
        if !shared {
            known.last_exclusive = known.last_exclusive.max(token);
            if certain {
                known.exclusive = Some(holder);
                self.shared.remove(&name);
            }
        } else if certain {
            known.exclusive = None;
            self.shared.entry(name).or_default().push(holder);
        }
        if token <= floor {
            self.violated(|| format!("name {name}: token {token} was granted after token {floor}"));
        }
        if let Some(other) = others.first().filter(|_| certain) {
            self.violated(|| {
                format!("name {name}: granted to session {session} with token {token} while session {} held it with token {}", other.session, other.token)
            });
        }
    }

    /// Records an acknowledged renewal that was sent at `sent`.
    pub(crate) fn renewed(&mut self, name: u64, token: u64, sent: At, lease: Duration) {
        if let Some(holder) = self.find(name, token) {
            holder.until = holder.until.map(|until| until.max(sent + certain(lease)));
        }
    }

    /// Records that a release is sent. From now on the client may hold the lock or not.
    pub(crate) fn releasing(&mut self, name: u64, token: u64) -> Option<Holder> {
        let found = *self.find(name, token)?;
        self.forget(name, token);
        Some(found)
    }

    /// Checks the answer that a lock had ended before its release.
    pub(crate) fn was_lost(&mut self, name: u64, holder: Option<Holder>, now: At) {
        if let Some(holder) = holder.filter(|holder| self.is_certain(holder, now)) {
            let Holder { session, token, .. } = holder;
            self.violated(|| {
                format!("name {name}: session {session} lost the lock with token {token} before its lease had passed")
            });
        }
    }

    /// Checks the answer that a lock had ended before its renewal.
    pub(crate) fn renewal_lost(&mut self, name: u64, token: u64, now: At) {
        let holder = self.releasing(name, token);
        self.was_lost(name, holder, now);
    }

    /// Records that a read is sent. Returns the certain holder, if there is one.
    pub(crate) fn reading(&self, name: u64, now: At) -> Option<Holder> {
        self.names.get(name as usize)?.exclusive.filter(|holder| self.is_certain(holder, now))
    }

    /// Checks the answer to a read.
    pub(crate) fn was_read(&mut self, name: u64, before: Option<Holder>, token: Option<u64>, now: At) {
        let Some(before) = before else { return };
        let after = self.reading(name, now).filter(|after| after.token == before.token);
        if after.is_some() && token != Some(before.token) {
            let answer = token.map_or_else(|| "no holder".to_owned(), |token| format!("token {token}"));
            self.violated(|| format!("name {name}: a read named {answer} while token {} held it", before.token));
        }
    }

    /// Whether a holder certainly still has its lock.
    fn is_certain(&self, holder: &Holder, now: At) -> bool {
        let alive = |known: &Session| known.incarnation == holder.incarnation && now < known.until;
        self.sessions.get(holder.session as usize).is_some_and(alive) && holder.until.is_none_or(|until| now < until)
    }

    /// The holders that exclude a new one.
    fn holders(&self, name: u64, shared: bool) -> impl Iterator<Item = Holder> {
        let exclusive = self.names.get(name as usize).and_then(|known| known.exclusive);
        let sharing = if shared { None } else { self.shared.get(&name) };
        exclusive.into_iter().chain(sharing.into_iter().flatten().copied())
    }

    fn find(&mut self, name: u64, token: u64) -> Option<&mut Holder> {
        let exclusive = self.names.get_mut(name as usize)?.exclusive.as_mut();
        let sharing = self.shared.get_mut(&name).into_iter().flatten();
        exclusive.into_iter().chain(sharing).find(|holder| holder.token == token)
    }

    fn forget(&mut self, name: u64, token: u64) {
        if let Some(known) = self.names.get_mut(name as usize)
            && known.exclusive.is_some_and(|holder| holder.token == token)
        {
            known.exclusive = None;
        }
        if let Some(sharing) = self.shared.get_mut(&name) {
            sharing.retain(|holder| holder.token != token);
            if sharing.is_empty() {
                self.shared.remove(&name);
            }
        }
    }

    fn violated(&mut self, what: impl FnOnce() -> String) {
        self.violations += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(what());
        }
    }
}

#[cfg(test)]
mod tests;
