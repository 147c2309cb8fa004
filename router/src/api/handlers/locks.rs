//! Locks: acquire, renew, release, break, show and list.

use std::time::Duration;

use futures_util::{FutureExt, future::Either};
use serde::{Deserialize, Serialize};
use wardlock_client::{Error, WatchToken};
use wardlock_protocol::{
    Acquire, Answer, Command, HierarchyMode, Key, Kind, LockId, Mode, Name, Object, Outcome, Query, RequestId,
};
use wardlock_wire::min_cluster_version;

use super::{history, page_end, page_size, trees::in_tree};
use crate::api::{
    Api, Backend, Call, CallResult, Code, Problem, Reply,
    consistency::Consistency,
    documents::{
        common::{CANCELLED, SUCCESS, Text},
        locks::{Granted, HolderDoc, LockDoc, LockNow},
    },
    outcome,
    types::{self, Optional},
};

#[cfg(test)]
pub(crate) mod spec;

/// A request for a lock.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct AcquireLockRequest {
    /// The session that will hold the lock.
    session_id: types::SessionId,
    /// By default `exclusive`, or `semaphore` if there are `permits`.
    mode: Option<types::Mode>,
    permits: Option<types::Permits>,
    /// The lock is part of a hierarchy: locks above and below it can conflict. Its name is `{tag}` or
    /// `{tag}/part/part…`, with any prefix before the tag.
    hierarchy: Option<bool>,
    /// The lease of the lock itself. Without it, the lock lasts as long as its session.
    timeout: Option<types::Lease>,
    wait: Option<types::Wait>,
    priority: Option<types::Priority>,
    lock_delay: Option<types::LockDelay>,
    metadata: Option<types::Metadata>,
    seq: Option<types::Seq>,
    low: Option<types::LowestSeq>,
    cancel: Option<types::Cancel>,
}

/// The grant to release.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ReleaseLockRequest {
    lock_id: types::LockId,
    seq: Option<types::Seq>,
    low: Option<types::LowestSeq>,
}

/// The lease to extend.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RenewLockRequest {
    lock_id: types::LockId,
    /// The new lease, from now on. By default it is as long as before; a lock without a lease stays without one.
    timeout: Option<types::Lease>,
    seq: Option<types::Seq>,
    low: Option<types::LowestSeq>,
}

/// The reason for breaking a lock.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct BreakLockRequest {
    /// A note for other operators. It is stored in the lock's history.
    reason: types::Label,
    /// Breaks only this grant. By default all current holders lose the lock.
    lock_id: Option<types::LockId>,
    /// Ends only the lock delay, and takes the lock from nobody. Cannot be combined with `lockId`.
    lock_delay_only: Option<bool>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct GetLockRequest {
    /// Shows the earlier holders, with times and reasons.
    history: Option<bool>,
    /// `false` makes the read cheaper, and leaves the expected times null or absent.
    forecast: Option<bool>,
    consistency: Option<types::Consistency>,
    max_age: Option<types::MaxAge>,
}

/// The query of the clients' most frequent call, which is recognized without parsing.
pub(crate) const NO_FORECAST: &str = "forecast=false";

impl GetLockRequest {
    pub(crate) const NO_FORECAST: GetLockRequest =
        GetLockRequest { history: None, forecast: Some(false), consistency: None, max_age: None };
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ListLocksRequest {
    /// Only names with this prefix.
    prefix: Option<types::Prefix>,
    /// Only locks with a holder.
    held: Option<types::LockFilter>,
    /// Only locks with waiters.
    contended: Option<types::LockFilter>,
    /// Only locks that this session holds or waits for.
    session: Option<types::SessionId>,
    after: Option<types::PageCursor>,
    limit: Option<types::Limit>,
    consistency: Option<types::Consistency>,
    max_age: Option<types::MaxAge>,
}

impl<B: Backend> Api<B> {
    pub(crate) async fn acquire_lock(&self, name: Name, request: AcquireLockRequest, call: &Call<'_>) -> CallResult {
        // In one expression, the future would be stored twice.
        let acquiring = self.begin_acquire(name, request, call)?;
        acquiring.await
    }

    /// Checks the request. The future that it returns keeps none of its locals.
    fn begin_acquire(
        &self,
        name: Name,
        request: AcquireLockRequest,
        call: &Call<'_>,
    ) -> Result<impl Future<Output = CallResult> + use<'_, B>, Problem> {
        let (session, lease) = (request.session_id.0, request.timeout.value());
        let mode = lock_mode(request.mode.value(), request.permits, request.hierarchy)?;
        let wait = request.wait.value().unwrap_or_default();
        let priority = request.priority.value().unwrap_or_default();
        let lock_delay = request.lock_delay.value().unwrap_or_default();
        let metadata = request.metadata.value().unwrap_or_default();
        let call = &call.numbered(request.seq, request.low)?;
        let cancels = call.check_wait(wait, request.cancel)?;
        in_tree(&name, mode)?;
        let content = (mode, lease, wait, priority, lock_delay, &metadata);
        let request = self.request_id(call, "acquire", session, &name, &content);
        let key = Key::lock(name);
        let acquire =
            Acquire { mode, lease, wait, priority, lock_delay, metadata, ..Acquire::new(session, request, key) };
        if cancels {
            // The box keeps the future of every other acquire small.
            return Ok(Either::Right(Box::pin(self.cancel_acquire(acquire, call.timeout))));
        }
        let refusal = call.refusals();
        Ok(Either::Left(self.write_acquire(acquire, call).map(move |outcome| match outcome? {
            Outcome::Granted(grant) => Reply::frequent(&Granted::from(&grant)),
            other => Err(refusal(other)),
        })))
    }

    pub(crate) async fn release_lock(&self, name: Name, request: ReleaseLockRequest, call: &Call<'_>) -> CallResult {
        let lock_id = request.lock_id.0;
        let (request, refusal) = {
            let call = call.numbered(request.seq, request.low)?;
            (self.request_id(&call, "release", lock_id.session, &name, &lock_id), call.refusals())
        };
        match self.release(request, Key::lock(name), lock_id, call).await? {
            Outcome::Released => Reply::frequent(&SUCCESS),
            other => Err(refusal(other)),
        }
    }

    pub(crate) async fn renew_lock(&self, name: Name, request: RenewLockRequest, call: &Call<'_>) -> CallResult {
        let (lock_id, lease) = (request.lock_id.0, request.timeout.value());
        let call = &call.numbered(request.seq, request.low)?;
        let request = self.request_id(call, "renew", lock_id.session, &name, &(lock_id, lease));
        let command = Command::Renew { request, key: Key::lock(name), lock_id, lease };
        match self.backend().write(command, call.timeout).await? {
            // A later renewal has shortened the lease, and the client of this retry would count on the longer one.
            Outcome::Renewed(grant) if call.may_be_retried() && grant.lease < lease => {
                Err(call.refusal(Outcome::TooOld))
            }
            Outcome::Renewed(grant) => Reply::frequent(&Granted::from(&grant)),
            other => Err(call.refusal(other)),
        }
    }

    pub(crate) async fn break_lock(&self, name: Name, request: BreakLockRequest, call: &Call<'_>) -> CallResult {
        let (key, reason) = (Key::lock(name.clone()), request.reason.0);
        let is_delay_only = request.lock_delay_only == Some(true);
        let command = match request.lock_id.value() {
            Some(_) if is_delay_only => {
                return Err(Problem::field("lockDelayOnly", "lockDelayOnly cannot be combined with lockId"));
            }
            Some(lock_id) => Command::BreakGrant { key, lock_id, reason },
            None => {
                self.admit_once(call, "break", &name).await?;
                if is_delay_only { Command::EndLockDelay { key, reason } } else { Command::Break { key, reason } }
            }
        };
        match self.backend().write(command, call.left()).await? {
            Outcome::Broken(grants) if grants.is_empty() => Err(not_held(&name)),
            Outcome::Cleared => Reply::ok(&Broken { success: true, broken: Vec::new() }),
            Outcome::Unsupported => Err(Problem::field(
                "lockDelayOnly",
                "a lock delay can be ended alone only after `wardlock cluster finalize`; use `wardlock lock break`",
            )),
            Outcome::Held(by) => {
                let ended = if is_delay_only { "the lock delay" } else { "this grant" };
                let detail = format!("{ended} has ended, and other sessions hold the lock now; nothing was changed");
                Err(outcome::refused(Code::Held, detail).blocked_by(by))
            }
            Outcome::Broken(grants) => {
                Reply::ok(&Broken { success: true, broken: grants.iter().map(HolderDoc::from).collect() })
            }
            other => Err(call.refusal(other)),
        }
    }

    pub(crate) async fn get_lock(&self, name: Name, request: GetLockRequest, call: &Call<'_>) -> CallResult {
        let consistency = Consistency::of(request.consistency, request.max_age)?;
        if request.history == Some(true) {
            // This is the most frequent call, so its future stays small.
            return Box::pin(self.history(Key::lock(name), consistency, call.timeout)).await;
        }
        let query = match request.forecast {
            Some(false) => Query::Object { key: Key::lock(name.clone()) },
            _ => Query::History { key: Key::lock(name.clone()), limit: 0 },
        };
        let (answer, age) = self.ask(query, consistency, call.timeout).await?;
        let lock = match &answer {
            Answer::Object(object) => object.as_ref().map(LockNow::without_forecast),
            Answer::History(history) => {
                history.object.as_ref().map(|object| LockNow::new(object, history, history::now()))
            }
            _ => return Err(Problem::unexpected_answer()),
        };
        age.on(lock.as_ref().map_or_else(|| Err(not_held(&name)), Reply::frequent))
    }

    pub(crate) async fn list_locks(&self, request: ListLocksRequest, call: &Call<'_>) -> CallResult {
        let consistency = Consistency::of(request.consistency, request.max_age)?;
        let (prefix, session) = (request.prefix.value().unwrap_or_default(), request.session.value());
        let (after, limit) = (request.after.value(), page_size(request.limit));
        // A shard applies one filter, and `Some(false)` selects the locks with waiters.
        let (only_held, only_contended) = (request.held.is_some(), request.contended.is_some());
        let held = if only_contended { Some(false) } else { only_held.then_some(true) };
        let query = Query::List { kind: Kind::Lock, prefix, held, session, after, limit };
        let (Answer::List(objects), age, token) = self.ask_list(query, consistency, call.timeout).await? else {
            return Err(Problem::unexpected_answer());
        };
        let next = page_end(&objects, limit).map(|last| &last.key.name);
        let selected = objects.iter().filter(|object| !only_held || object.holder_count > 0);
        age.on(Reply::ok(&Locks { locks: selected.map(LockDoc::from).collect(), next, token }))
    }

    /// Cancels the acquire if its client disconnects or gets `outcome-unknown`. With a `seq` or an `Idempotency-Key` it
    /// stays queued, because a retry may fetch the result from any gateway.
    pub(crate) fn write_acquire(
        &self,
        acquire: Acquire,
        call: &Call<'_>,
    ) -> impl Future<Output = Result<Outcome, Problem>> + use<'_, B> {
        let timeout = call.timeout + Duration::from_millis(acquire.wait.0);
        let cancel = (!call.may_be_retried()).then(|| {
            let acquire = acquire.clone();
            move || self.backend().cancel_acquire(acquire)
        });
        self.write_or_cancel(Command::Acquire(acquire), timeout, cancel)
    }

    /// Releases a grant, however many of the session's calls have overtaken the request: its lock id makes it safe to
    /// send it again under a new id.
    pub(crate) async fn release(
        &self,
        mut request: RequestId,
        key: Key,
        lock_id: LockId,
        call: &Call<'_>,
    ) -> Result<Outcome, Error> {
        let mut is_forgotten = false;
        loop {
            match self.backend().write(Command::Release { request, key: key.clone(), lock_id }, call.timeout).await? {
                Outcome::TooOld if matches!(request, RequestId::Native { .. }) => {
                    (request, is_forgotten) = (RequestId::Keyed { key: self.backend().random_key() }, true);
                }
                // The first attempt may have released the grant.
                Outcome::Expired if is_forgotten => return Ok(Outcome::TooOld),
                outcome => return Ok(outcome),
            }
        }
    }

    /// The release for a front that tells its client whether it has ended the grant itself.
    pub(crate) fn release_held(&self, key: Key, lock_id: LockId) -> Command {
        let request = RequestId::Keyed { key: self.backend().random_key() };
        let command = Command::ReleaseHeld { request, key: key.clone(), lock_id };
        let is_known = min_cluster_version(&command) <= self.backend().shard_map().roster.cluster_version;
        if is_known { command } else { Command::Release { request, key, lock_id } }
    }

    /// Takes an acquire out of the queue, or releases its grant. If it has not arrived yet, it will never be granted.
    pub(crate) async fn cancel_acquire(&self, acquire: Acquire, timeout: Duration) -> CallResult {
        let is_numbered = matches!(acquire.request, RequestId::Native { .. });
        match self.backend().cancel_acquire_now(acquire, timeout).await? {
            // The cancel has other fields than its request, and the leader forgot it between its two steps. A retry works.
            Outcome::KeyReused if is_numbered => Err(Error::OutcomeUnknown.into()),
            refused @ (Outcome::KeyReused | Outcome::Closing | Outcome::Ended | Outcome::UnknownSession) => {
                Err(outcome::refusal(refused))
            }
            _ => Reply::ok(&CANCELLED),
        }
    }

    /// Writes a command that may wait in a queue. Calls `cancel` if the client disconnects, or if the outcome stays
    /// unknown.
    pub(crate) fn write_or_cancel(
        &self,
        command: Command,
        timeout: Duration,
        cancel: Option<impl FnOnce() + Send>,
    ) -> impl Future<Output = Result<Outcome, Problem>> {
        let cancel = CancelOnDrop(cancel);
        self.backend().write(command, timeout).map(move |answer| {
            if !matches!(answer, Ok(Outcome::Queued { .. }) | Err(Error::OutcomeUnknown)) {
                cancel.disarm();
            }
            Ok(answer?)
        })
    }

    /// One lock or election, if it is in use.
    pub(crate) async fn object(&self, key: Key, timeout: Duration) -> Result<Option<Object>, Problem> {
        match self.backend().read(Query::Object { key }, timeout).await? {
            Answer::Object(object) => Ok(object),
            _ => Err(Problem::unexpected_answer()),
        }
    }
}

/// Cancels a request when it is dropped, as all of a call is when its client disconnects.
struct CancelOnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> CancelOnDrop<F> {
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl<F: FnOnce()> Drop for CancelOnDrop<F> {
    fn drop(&mut self) {
        if let Some(cancel) = self.0.take() {
            cancel();
        }
    }
}

/// Combines the fields `mode`, `permits` and `hierarchy`. An intent mode implies a hierarchy, and permits a
/// semaphore.
pub(crate) fn lock_mode(
    mode: Option<Mode>,
    permits: Option<types::Permits>,
    hierarchy: Option<bool>,
) -> Result<Mode, Problem> {
    let mode = match (mode, hierarchy) {
        (None | Some(Mode::Exclusive), Some(true)) => Some(Mode::Tree(HierarchyMode::Exclusive)),
        (Some(Mode::Shared), Some(true)) => Some(Mode::Tree(HierarchyMode::Shared)),
        (Some(Mode::Semaphore { .. }), Some(true)) => {
            return Err(Problem::field("mode", "in a hierarchy, mode cannot be \"semaphore\""));
        }
        (mode, _) => mode,
    };
    match (mode, permits.value()) {
        (Some(Mode::Tree(_)), Some(_)) => Err(Problem::field("permits", "a lock of a hierarchy has no permits")),
        (Some(Mode::Tree(_)), None) if hierarchy == Some(false) => {
            Err(Problem::field("hierarchy", "only locks of a hierarchy have this mode"))
        }
        (None | Some(Mode::Semaphore { .. }), Some(permits)) => Ok(Mode::Semaphore { permits }),
        (Some(Mode::Semaphore { .. }), None) => Err(Problem::missing_field("permits")),
        (Some(_), Some(_)) => {
            Err(Problem::field("permits", "only a semaphore has permits: leave out mode, or set it to \"semaphore\""))
        }
        (mode, None) => Ok(mode.unwrap_or(Mode::Exclusive)),
    }
}

fn not_held(name: &Name) -> Problem {
    Code::LockFree.because(format!("lock {:?} is not held", name.as_str()))
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BreakLockResponse))]
pub(crate) struct Broken<'a> {
    success: bool,
    broken: Vec<HolderDoc<'a>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = LockList))]
pub(crate) struct Locks<'a> {
    locks: Vec<LockDoc<'a>>,
    /// Pass this as `after` to get the next page. Null on the last page.
    #[cfg_attr(test, schema(required, value_type = Option<types::Name>))]
    next: Option<&'a Name>,
    /// Watch from this token to get all later changes. Absent in stale pages.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = types::WatchToken))]
    token: Option<Text<WatchToken>>,
}
