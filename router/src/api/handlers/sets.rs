//! Sets: several locks in one call, all or none.

use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;
use wardlock_client::{
    Error,
    raw::{AcquireSetError, LockSetRequest, SetId},
};
use wardlock_protocol::{Key, Member, Name, Outcome, RequestId, limits};

use super::locks::lock_mode;
use crate::api::{
    Api, Backend, Call, CallResult, Code, Problem, Reply,
    documents::{
        common::{CANCELLED, SUCCESS},
        sets::GrantedSet,
    },
    input, outcome,
    types::{self, Optional, rules::list},
};

#[cfg(test)]
pub(crate) mod spec;

/// A request for several locks.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct AcquireLocksRequest {
    /// The session that will hold the locks.
    session_id: types::SessionId,
    /// Each name once.
    locks: RequestedLocks,
    /// The lease of each lock. Without it, the locks last as long as their session.
    timeout: Option<types::Lease>,
    /// Maximum time to wait for all locks together. By default 0: the request tries once.
    wait: Option<types::Wait>,
    priority: Option<types::Priority>,
    lock_delay: Option<types::LockDelay>,
    metadata: Option<types::Metadata>,
    seq: Option<types::Seq>,
    low: Option<types::LowestSeq>,
    cancel: Option<types::Cancel>,
}

/// One of several locks to acquire.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RequestedLock {
    lock_name: types::Name,
    /// By default `exclusive`, or `semaphore` if there are `permits`.
    mode: Option<types::SetMode>,
    permits: Option<types::Permits>,
}

/// The grants to release.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ReleaseLocksRequest {
    /// Each name once.
    locks: HeldLocks,
    seq: Option<types::Seq>,
    low: Option<types::LowestSeq>,
}

/// One of several locks to release.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct HeldLock {
    lock_name: types::Name,
    lock_id: types::LockId,
}

types::lists! {
    /// The locks to acquire.
    RequestedLocks(RequestedLock) = list(1, limits::SET);
    /// The locks to release.
    HeldLocks(HeldLock) = list(1, limits::SET);
}

impl<B: Backend> Api<B> {
    /// If the client disconnects, the locks that it already got are released. With a `seq` or a key they stay,
    /// because a retry may fetch them.
    pub(crate) async fn acquire_locks(&self, request: AcquireLocksRequest, call: &Call<'_>) -> CallResult {
        let (session, lease) = (request.session_id.0, request.timeout.value());
        let wait = request.wait.value().unwrap_or_default();
        let priority = request.priority.value().unwrap_or_default();
        let lock_delay = request.lock_delay.value().unwrap_or_default();
        let metadata = request.metadata.value().unwrap_or_default();
        let call = &call.numbered(request.seq, request.low)?;
        let cancels = call.check_wait(wait, request.cancel)?;
        let mut members = input::each("locks", request.locks.0, |lock| {
            Ok(Member { key: Key::lock(lock.lock_name.0), mode: lock_mode(lock.mode.value(), lock.permits, None)? })
        })?;
        members.sort_by(|a, b| a.key.cmp(&b.key));
        once(members.iter().map(|member| &member.key.name))?;
        let (session_bytes, wait_bytes) = (session.0.to_be_bytes(), wait.0.to_be_bytes());
        let content = (&members, lease, wait, priority, lock_delay, &metadata);
        self.record_key(call, "acquire_set", &[&session_bytes], &content).await?;
        let about = members.iter().map(|member| member.key.name.as_str().as_bytes());
        let about: Vec<&[u8]> = [session_bytes.as_slice(), wait_bytes.as_slice()].into_iter().chain(about).collect();
        let key = call.keyed("acquire_set", &about);
        let numbers = call.numbers("acquire_set", members.iter().map(|member| &member.key.name));
        let id = numbers.map(|(seq, low)| SetId::Numbered { seq, low }).or(key.map(SetId::Keyed));
        let wait = Duration::from_millis(wait.0);
        let set = LockSetRequest { session, members, lease, wait, priority, lock_delay, metadata };
        let taken = match id {
            Some(id) if cancels => {
                let cancelled = timeout(call.left(), self.backend().cancel_set(set, id)).await;
                cancelled.unwrap_or(Err(Error::OutcomeUnknown.into()))?;
                return Reply::ok(&CANCELLED);
            }
            id => timeout(wait + call.left(), self.backend().acquire_set_within(set, id, call.left())).await,
        };
        match taken.unwrap_or(Err(Error::OutcomeUnknown.into())) {
            Err(AcquireSetError::Refused(outcome)) => Err(call.refusal(outcome)),
            taken => Reply::ok(&GrantedSet::from(&taken?)),
        }
    }

    /// Releases each lock by itself: a lock that has ended does not keep the others.
    pub(crate) async fn release_locks(&self, request: ReleaseLocksRequest, call: &Call<'_>) -> CallResult {
        let call = &call.numbered(request.seq, request.low)?;
        let mut held: Vec<_> = request.locks.0.into_iter().map(|lock| (lock.lock_name.0, lock.lock_id.0)).collect();
        held.sort();
        once(held.iter().map(|(name, _)| name))?;
        let numbers = call.numbers("release_set", held.iter().map(|(name, _)| name));
        if numbers.is_some() && held.iter().any(|(_, id)| id.session != held[0].1.session) {
            return Err(Problem::field(
                "seq",
                "seq numbers the calls of one session, and these locks belong to several",
            ));
        }
        self.record_key(call, "release_set", &[], &held).await?;
        let released = (0..).zip(held).map(|(nth, (name, lock_id))| {
            let request = match numbers {
                Some((first, low)) => RequestId::Native { seq: first + nth, low },
                None => self.request_id(call, "release", lock_id.session, &name, &lock_id),
            };
            async move {
                match self.release(request, Key::lock(name.clone()), lock_id, call).await {
                    Ok(Outcome::Released) => Ok(()),
                    Ok(other) => Err((name, call.refusal(other))),
                    Err(error) => Err((name, error.into())),
                }
            }
        });
        match join_all(released).await.into_iter().filter_map(Result::err).collect::<Vec<_>>() {
            failed if failed.is_empty() => Reply::ok(&SUCCESS),
            failed => Err(worst(failed)),
        }
    }
}

impl From<AcquireSetError> for Problem {
    fn from(error: AcquireSetError) -> Problem {
        match error {
            AcquireSetError::Refused(other) => outcome::refusal(other),
            AcquireSetError::Gone => outcome::refused(Code::Unavailable, error.to_string()),
            AcquireSetError::Call(error) => error.into(),
        }
    }
}

/// Chooses one refusal of several. One that is the cluster's fault goes first, because its lock may still be held.
fn worst(failed: Vec<(Name, Problem)>) -> Problem {
    let all = failed.iter().map(|(name, problem)| json!({"lockName": name.as_str(), "code": problem.code()})).collect();
    let worst = failed.into_iter().reduce(|a, b| if b.1.status() > a.1.status() { b } else { a });
    let (name, problem) = worst.expect("some have failed");
    problem.with("lockName", name.as_str()).with("failures", Value::Array(all))
}

/// Refuses duplicate names. The names are sorted.
fn once<'a>(names: impl Iterator<Item = &'a Name> + Clone) -> Result<(), Problem> {
    let pairs = names.clone().zip(names.skip(1));
    let mut twice: Vec<&str> = pairs.filter(|(a, b)| a == b).map(|(name, _)| name.as_str()).collect();
    twice.dedup();
    if twice.is_empty() {
        return Ok(());
    }
    Err(Problem::field("locks", format!("duplicate locks: {}", twice.join(", "))).with("names", twice))
}
