//! Redisson's `RLock`, which its owner, a thread, can take several times.
//!
//! The lock is a key whose value is the owner. A grant has no room for a counter, so further locks keep the rest:
//!
//! | Lock | Mode | Meaning |
//! |---|---|---|
//! | `KEY:holds:TOKEN` | shared | a *hold*: one re-entry into the grant with this fencing token |
//! | the same | exclusive | the *seal*: the last unlock has begun, so no re-entry may succeed |
//! | `KEY:unlock:ID` | exclusive | the *latch*: the grant that this unlock ends, so that a retry ends no other |
//!
//! # Invariants
//! 1. An unlock ends at most one grant, however often it is sent while its latch lasts.
//! 2. Only a sealed grant is released, and the seal excludes holds. So a late unlock cannot undo a re-entry.
//! 3. Holds and seals outlast their grant's lease: they are renewed first, and for longer. If their shard does not answer, the
//!    watchdog renews the grant alone: a shard's leases stand still while it has no leader, and [`MARGIN_MS`] covers the rest.
//!
//! A command that fails halfway leaves the count too high, never too low. The key then expires.

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use wardlock_protocol::{Grant, Key, Millis, Mode, Name, Object};

use super::{
    action::{Action, Format, LockCommand},
    command::{integer, lease, value},
    locks::{Attempt, Locks, has_value, remaining_ms, unknown, value_of},
    resp::Reply,
    scripts::sha1,
    wakeups::RECHECK,
};
use crate::api::{Backend, Code, Problem};

/// The watchdog renews 100 locks with one command, which must not be too large.
const NAME_BYTES: usize = 512;
/// Maximum number of re-entries. A session holds a lock only once, so each needs its own.
const HOLDS: usize = 32;
/// The time by which holds outlast their grant, whose shard may stall while theirs does not.
const MARGIN_MS: u64 = 3_600_000;
/// The shortest pause of a waiter. The rest of a lease is an estimate, which can be zero for a while.
const PAUSE_MS: i64 = 100;

#[derive(Clone, Copy, Debug)]
pub(super) enum Script {
    Lock,
    Unlock,
    Renew,
    RenewEach,
    Expire,
}

pub(super) enum Call {
    Lock {
        owner: Bytes,
        lease: Millis,
    },
    Unlock {
        owner: Bytes,
        lease: Millis,
        id: String,
        latch: Millis,
    },
    Renew {
        owner: Bytes,
        lease: Millis,
    },
    RenewEach {
        owners: Vec<Bytes>,
        lease: Millis,
    },
    HoldCount {
        owner: Bytes,
    },
    /// A multi-lock sets the leases of its locks after it has taken all of them.
    Expire {
        lease: Millis,
    },
}

/// An owner's grant, and its holds or its seal.
struct Owned {
    key: Name,
    grant: Grant,
    holds_key: Name,
    holds: Vec<Grant>,
}

impl Script {
    pub(super) fn call(self, keys: &[&[u8]], argv: &[&[u8]]) -> Result<LockCommand, Reply> {
        let time = |millis: &[u8]| lease(integer(millis)?);
        let call = match (self, keys, argv) {
            (Script::Lock, [key], _) if key.len() > NAME_BYTES => {
                return Err(Reply::refused(format_args!("the name of an RLock has at most {NAME_BYTES} bytes")));
            }
            (Script::Lock, [_], [lease, owner]) => Call::Lock { owner: value(owner)?, lease: time(lease)? },
            (Script::Renew, [_], [lease, owner]) => Call::Renew { owner: value(owner)?, lease: time(lease)? },
            (Script::Expire, [_], [lease] | [lease, b""]) => Call::Expire { lease: time(lease)? },
            (Script::Unlock, [_, _channel, id], [_message, lease, owner, _publish, latch]) => {
                let id = sha1(id).split_off(16);
                Call::Unlock { owner: value(owner)?, lease: time(lease)?, id, latch: time(latch)? }
            }
            (Script::RenewEach, [_, ..], [lease, owners @ ..]) if owners.len() == keys.len() => {
                let owners = owners.iter().copied().map(value).collect::<Result<_, _>>()?;
                let action = Action::Redisson(Call::RenewEach { owners, lease: time(lease)? });
                return LockCommand::with_any_keys(keys, action, Format::Count);
            }
            _ => return Err(Reply::refused("wrong number of keys or arguments for this script of Redisson")),
        };
        LockCommand::new(&keys[..1], Action::Redisson(call), Format::Count)
    }
}

impl<B: Backend> Locks<'_, B> {
    pub(super) async fn redisson(&self, keys: &[Name], call: &Call) -> Result<Reply, Problem> {
        let key = &keys[0];
        match call {
            Call::Lock { owner, lease } => self.lock(key, owner, *lease).await,
            Call::Unlock { owner, lease, id, latch } => {
                self.unlock(key, owner, *lease, id, *latch).await.map_err(invite_retry)
            }
            Call::Renew { owner, lease } => {
                let renewed = async { self.watchdog(key, self.holder(key).await?, owner, *lease).await };
                renewed.await.map_err(invite_retry)
            }
            Call::RenewEach { owners, lease } => self.renew_each(keys, owners, *lease).await,
            Call::Expire { lease } => {
                let owner = self.holder(key).await?.as_ref().and_then(value_of).unwrap_or_default();
                let Some(owned) = self.owned(key, &owner).await? else { return Ok(Reply::Integer(0)) };
                self.renew_holds(&owned, *lease).await?;
                Ok(Reply::Integer(self.renew(key, &owned.grant, *lease).await?.is_some().into()))
            }
            Call::HoldCount { owner } => Ok(match self.owned(key, owner).await? {
                Some(owned) if !owned.holds.iter().any(is_seal) => Reply::text((1 + owned.holds.len()).to_string()),
                _ => Reply::Null,
            }),
        }
    }

    /// Returns null for success, or the time after which a waiter tries again unless it is woken.
    async fn lock(&self, key: &Name, owner: &Bytes, lease: Millis) -> Result<Reply, Problem> {
        if self.caller.may_have_policy() {
            // A caller who may not read the holds would get a lock that it cannot renew.
            self.holder(&companion(key, "holds", 0)?).await?;
        }
        let mut attempt = self.acquire_or_confirm(key, owner, Some(lease)).await?;
        if matches!(&attempt, Attempt::Held(Some(grant)) if has_value(grant, owner)) {
            if self.reenter(key, owner, lease).await? {
                return Ok(Reply::Null);
            }
            attempt = self.acquire_or_confirm(key, owner, Some(lease)).await?;
        }
        let Attempt::Held(holder) = attempt else { return Ok(Reply::Null) };
        let left = holder.as_ref().and_then(remaining_ms).unwrap_or(i64::MAX);
        Ok(Reply::Integer(left.clamp(PAUSE_MS, RECHECK.as_millis() as i64)))
    }

    /// Adds a hold. Returns false if the grant has ended.
    async fn reenter(&self, key: &Name, owner: &Bytes, lease: Millis) -> Result<bool, Problem> {
        let Some(owned) = self.owned(key, owner).await? else { return Ok(false) };
        if owned.holds.len() >= HOLDS {
            return Err(Code::Invalid.because(format!("an RLock can be re-entered at most {HOLDS} times")));
        }
        if !self.renew_owned(&owned, lease).await.map_err(invite_retry)? {
            return Ok(false);
        }
        match self.take(&owned.holds_key, owner, owned.lease_of_holds(lease), Mode::Shared).await? {
            // A seal may have come and gone since the renewal.
            Attempt::Granted(_) => {
                let holder = self.holder(key).await.map_err(|_| unknown())?;
                Ok(holder.is_some_and(|holder| holder.lock_id == owned.grant.lock_id))
            }
            // The gateway of the last unlock may have died.
            Attempt::Held(Some(seal)) if is_seal(&seal) && has_value(&seal, owner) => {
                self.release_sealed(&owned, &seal).await.map(|()| false)
            }
            Attempt::Held(_) => Err(in_use(&owned.holds_key)),
        }
    }

    /// Returns 1 for the last unlock, 0 for an earlier one, and null if the caller is not the owner.
    async fn unlock(
        &self,
        key: &Name,
        owner: &Bytes,
        lease: Millis,
        id: &str,
        latch: Millis,
    ) -> Result<Reply, Problem> {
        let (owned, latch_key) = (self.owned(key, owner).await?, companion(key, "unlock", id)?);
        let proposed = owned.as_ref().map_or(Bytes::new(), |owned| {
            target_of(owned.holds.last().filter(|hold| !is_seal(hold)).unwrap_or(&owned.grant))
        });
        let latch = owned.as_ref().map_or(latch, |owned| latch.min(owned.grant.session_ttl));
        let target = match self.take(&latch_key, &proposed, latch, Mode::Exclusive).await? {
            Attempt::Granted(_) => proposed,
            Attempt::Held(first) => first.as_ref().and_then(value_of).ok_or_else(|| in_use(&latch_key))?,
        };
        if let Some(mut owned) = owned {
            if let Some(at) = owned.holds.iter().position(|hold| target_of(hold) == target) {
                let hold = owned.holds.remove(at);
                self.release(&owned.holds_key, &hold).await?;
                self.renew_owned(&owned, lease).await?;
            } else if target_of(&owned.grant) == target {
                match self.take(&owned.holds_key, owner, owned.lease_of_holds(lease), Mode::Exclusive).await? {
                    Attempt::Granted(seal) | Attempt::Held(Some(seal)) if is_seal(&seal) && has_value(&seal, owner) => {
                        self.release_sealed(&owned, &seal).await?
                    }
                    // The owner has given up on this unlock, and has locked again.
                    _ => return Ok(Reply::Integer(0)),
                }
            }
        }
        Ok(if target.is_empty() { Reply::Null } else { Reply::Integer(target.starts_with(b"last").into()) })
    }

    async fn release_sealed(&self, owned: &Owned, seal: &Grant) -> Result<(), Problem> {
        self.release(&owned.key, &owned.grant).await?;
        // A seal that stays is in nobody's way, and expires.
        let _ = self.release(&owned.holds_key, seal).await;
        Ok(())
    }

    /// An error would keep Redisson from renewing its other batches, and 0 from ever trying the key again. So a key whose
    /// shard is down counts as renewed, which only the watchdog sees.
    async fn renew_each(&self, keys: &[Name], owners: &[Bytes], lease: Millis) -> Result<Reply, Problem> {
        let renew = |key, owner| async move {
            let holder = self.read_promptly(key).await?.and_then(|lock| lock.holders.into_iter().next());
            self.watchdog(key, holder, owner, lease).await
        };
        let results = join_all(Vec::from_iter(keys.iter().zip(owners).map(|(key, owner)| renew(key, owner)))).await;
        let has_answer = results.iter().any(Result::is_ok);
        let replies = results.into_iter().map(|result| match result {
            Err(problem) if has_answer && problem.status().is_server_error() => Ok(Reply::Integer(1)),
            result => result.map_err(invite_retry),
        });
        replies.collect::<Result<_, _>>().map(Reply::Array)
    }

    async fn watchdog(
        &self,
        key: &Name,
        holder: Option<Grant>,
        owner: &Bytes,
        lease: Millis,
    ) -> Result<Reply, Problem> {
        let Some(mut owned) = Owned::of(key, holder, owner)? else { return Ok(Reply::Integer(0)) };
        match self.read_promptly(&owned.holds_key).await {
            Err(problem) if problem.status().is_server_error() => {}
            holds => owned.set_holds(holds?, owner),
        }
        Ok(Reply::Integer(self.renew_owned(&owned, lease).await?.into()))
    }

    /// The lease never shrinks, so a hold that a simultaneous renewal has not seen lasts long enough, too.
    async fn renew_owned(&self, owned: &Owned, lease: Millis) -> Result<bool, Problem> {
        self.renew_holds(owned, lease).await?;
        Ok(self.renew(&owned.key, &owned.grant, owned.lease(lease)).await?.is_some())
    }

    async fn renew_holds(&self, owned: &Owned, lease: Millis) -> Result<(), Problem> {
        let renew = |hold| self.renew(&owned.holds_key, hold, owned.lease_of_holds(lease));
        try_join_all(Vec::from_iter(owned.holds.iter().map(renew))).await.map(drop)
    }

    async fn owned(&self, key: &Name, owner: &Bytes) -> Result<Option<Owned>, Problem> {
        let Some(mut owned) = Owned::of(key, self.holder(key).await?, owner)? else { return Ok(None) };
        owned.set_holds(self.caller.object(Key::lock(owned.holds_key.clone()), self.left()).await?, owner);
        Ok(Some(owned))
    }

    async fn take(&self, key: &Name, value: &Bytes, lease: Millis, mode: Mode) -> Result<Attempt, Problem> {
        let mut pending = self.acquires.begin(self.caller, key, value, true);
        let attempt = self.acquire(key, value, Some(lease), mode, &mut pending).await?;
        pending.settle();
        Ok(attempt)
    }
}

impl Owned {
    /// The grant without its holds, if it is the owner's.
    fn of(key: &Name, holder: Option<Grant>, owner: &Bytes) -> Result<Option<Owned>, Problem> {
        let Some(grant) = holder.filter(|grant| has_value(grant, owner)) else { return Ok(None) };
        let holds_key = companion(key, "holds", grant.lock_id.token)?;
        Ok(Some(Owned { key: key.clone(), grant, holds_key, holds: Vec::new() }))
    }

    fn set_holds(&mut self, lock: Option<Object>, owner: &Bytes) {
        self.holds = lock.into_iter().flat_map(|lock| lock.holders).filter(|hold| has_value(hold, owner)).collect();
    }

    fn lease(&self, asked: Millis) -> Millis {
        self.grant.lease.map_or(asked, |present| present.max(asked))
    }

    fn lease_of_holds(&self, asked: Millis) -> Millis {
        Millis(self.lease(asked).0 + MARGIN_MS).min(self.grant.session_ttl)
    }
}

/// Whether Redisson keeps a latch under this key, which it deletes after an unlock. Ours must stay, because a copy of
/// the unlock may still wait at another gateway.
pub(super) fn is_latch(key: &[u8]) -> bool {
    key.starts_with(b"redisson_unlock_latch:")
}

fn is_seal(hold: &Grant) -> bool {
    hold.mode == Mode::Exclusive
}

/// The value of the latch of an unlock that ends this grant.
fn target_of(grant: &Grant) -> Bytes {
    format!("{} {}", if grant.mode == Mode::Shared { "inner" } else { "last" }, grant.lock_id).into()
}

fn companion(key: &Name, kind: &str, id: impl std::fmt::Display) -> Result<Name, Problem> {
    Name::new(&format!("{}:{kind}:{id}", key.as_str())).map_err(|_| Code::Invalid.because("the key is too long"))
}

fn in_use(companion: &Name) -> Problem {
    Code::Held.because(format!("an RLock needs the lock {:?}, which another client uses", companion.as_str()))
}

/// For steps that are safe to repeat. Redisson retries only after `TRYAGAIN`, and before 3.44 any other error stops its
/// watchdog.
fn invite_retry(problem: Problem) -> Problem {
    match problem.status().is_server_error() {
        true => Code::Unavailable.because("the cluster did not answer in time; it is safe to send the command again"),
        false => problem,
    }
}
