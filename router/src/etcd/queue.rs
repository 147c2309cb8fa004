//! Creates keys, and waits in queues.
//!
//! The transaction of a mutex must return at once, because `TryLock` sends the same one. If the lock is held, it leaves a
//! waiter in the native queue and returns its [`Ticket`]. The client then asks for the key ahead of that revision, and
//! watches it. That watch retries the waiter's request, which keeps its place through failovers. Clients resume a watch
//! at another gateway, so the wait also survives the death of this one.
//!
//! A [candidate](super::campaign) waits in the same way.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};
use wardlock_client::Error;
use wardlock_link::requests::trace;
use wardlock_placement::ClusterVersion;
use wardlock_protocol::{Acquire, Answer, Command, Grant, Key, Kind, Metadata, Millis, Object, Outcome, Query, limits};
use wardlock_wire::RequestOutcome;

use super::{
    keys::{self, Entry, Lease, Role, Target, Ticket},
    locks::{ATTEMPTS, Locks, TIMEOUT},
    messages::{KeyValue, NO_REVISION},
    recipe::{Claim, refuse},
    status::{CONTENDED, Code, GONE, LOST, STOPPING, Status},
};
use crate::api::{Backend, Problem};

const WAIT: Millis = limits::LEASE_MAX;
/// The interval of a step that no event triggers.
pub(super) const POLL: Duration = Duration::from_millis(500);
/// The time for which a gateway tries to cancel the request of a client that has gone.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(60);

/// A request that may wait. Dropping it does not cancel it.
type Pending<'a> = BoxFuture<'a, Result<Outcome, Error>>;

/// The result of an attempt to create a key.
pub(super) struct Created {
    /// Whether the key did not exist before.
    pub(super) is_new: bool,
    /// The revision of the response.
    pub(super) revision: i64,
    pub(super) own: KeyValue,
    /// The key that holds the mutex, if that is another one.
    pub(super) first: Option<KeyValue>,
}

impl Created {
    fn new(holder: Entry) -> Created {
        Created { is_new: true, revision: holder.kv.create_revision, own: holder.kv, first: None }
    }

    fn existing(holder: Entry) -> Created {
        Created { is_new: false, revision: holder.kv.mod_revision, own: holder.kv, first: None }
    }

    fn waiting(claim: &Claim, revision: i64, first: Option<KeyValue>) -> Created {
        let (key, value, lease) = (claim.key.clone().into(), claim.value.clone(), claim.lease.id());
        let own = KeyValue { key, create_revision: revision, mod_revision: revision, version: 1, value, lease };
        Created { is_new: true, revision, own, first }
    }
}

impl<B: Backend> Locks<'_, B> {
    /// Takes a lock with one key, which has no queue.
    pub(super) async fn try_lock(&self, claim: &Claim) -> Result<Created, Status> {
        // The key may be in a queue, with another lease.
        if Lease::in_key(&claim.key).is_some() {
            let found = self.find(&Target::Key(claim.key.clone())).await?;
            if let Some(entry) = found.entry.clone() {
                return Ok(Created { revision: found.revision(), ..Created::existing(entry) });
            }
        }
        match self.try_once(claim).await? {
            Outcome::Held(by) => Ok(Created::existing(Entry::of_lock(&claim.object, by.holders.first()))),
            outcome => self.granted(claim, outcome).await,
        }
    }

    /// Takes a lock, or joins its queue.
    pub(super) async fn join(&self, claim: &Claim) -> Result<Created, Status> {
        let first = match self.try_once(claim).await? {
            Outcome::Held(by) => Entry::first(&claim.object, &format!("{}/", claim.object.name), by.holders.first()),
            outcome => return self.granted(claim, outcome).await,
        };
        Box::pin(self.enqueue(claim, first)).await
    }

    async fn try_once(&self, claim: &Claim) -> Result<Outcome, Status> {
        self.write(Command::Acquire(Acquire { spaced: true, ..self.acquire(claim)? })).await
    }

    async fn enqueue(&self, claim: &Claim, first: Entry) -> Result<Created, Status> {
        for _ in 0..ATTEMPTS {
            let (ticket, acquire) = self.waiting_acquire(claim).await?;
            let mut pending = self.send(acquire.clone());
            // A request gets no response while it waits, but a copy that does not wait gets its position.
            let position = self.write(Command::Acquire(Acquire { wait: Millis(0), ..acquire.clone() }));
            let (outcome, pending) = tokio::select! {
                biased;
                outcome = &mut pending => (outcome.map_err(Status::from), None),
                outcome = position => (outcome, Some(pending)),
            };
            let created = match outcome {
                Ok(Outcome::Queued { .. }) => return Ok(Created::waiting(claim, ticket.0, Some(first.kv))),
                // The copy has arrived first, so both are refused.
                Ok(Outcome::Held(_)) => continue,
                Ok(outcome) => self.granted(claim, outcome).await,
                Err(status) => Err(status),
            };
            if created.is_err() {
                self.cancel(&acquire, pending).await;
            }
            return created;
        }
        Err(CONTENDED)
    }

    /// Returns when the key holds its lock or leads, or with `takes_number` as soon as it has one.
    pub(super) async fn wait_for(&self, claim: &Claim, takes_number: bool) -> Result<Created, Status> {
        let connection = self.call.connection;
        let too_many = Code::ResourceExhausted
            .with("too many calls of this connection wait for locks")
            .counted_as(RequestOutcome::ClientError);
        let _permit = connection.waits.try_acquire().or(Err(too_many))?;
        loop {
            let (_, acquire) = self.waiting_acquire(claim).await?;
            let mut pending = self.send(Acquire { spaced: true, ..acquire.clone() });
            let stopping = async {
                connection.server.stopping.cancelled().await;
                // A request for a free lock gets the time to finish.
                sleep(POLL).await;
            };
            let (outcome, pending) = tokio::select! {
                biased;
                () = self.call.gone.cancelled() => (Err(GONE), Some(pending)),
                outcome = &mut pending => (outcome.map_err(Status::from), None),
                number = self.number(&acquire), if takes_number => return Ok(Created::waiting(claim, number, None)),
                () = stopping => (Err(STOPPING), Some(pending)),
            };
            let created = match outcome {
                Ok(Outcome::WaitTimeout(_)) => {
                    trace::begin_wait();
                    sleep(POLL).await;
                    trace::end_wait(None);
                    continue;
                }
                Ok(outcome) => self.granted(claim, outcome).await,
                Err(status) => Err(status),
            };
            if created.as_ref().is_err_and(|status| matches!(status.code, Code::Cancelled | Code::Unavailable)) {
                self.cancel(&acquire, pending).await;
            }
            return created;
        }
    }

    /// Answers the client whose key has this create revision: the revision of the response, and the key to wait for.
    pub(super) async fn ahead_of(&self, prefix: &str, revision: i64) -> Result<(i64, Option<KeyValue>), Status> {
        if !prefix.ends_with('/') {
            return Err(refuse(
                "a queue whose prefix does not end in a slash (give ResumeElection one)",
                prefix.as_bytes(),
            ));
        }
        let (name, ticket) = (keys::name_of(prefix), Ticket::of(revision));
        let objects = match ticket {
            Some(ticket) => vec![ticket.object(name)?],
            None => {
                self.check_prefix(prefix, Some(revision)).await?;
                Target::First(prefix.to_owned()).objects()
            }
        };
        let own = |object: &Object| keys::entries(object).find(|entry| entry.was_created_at(revision));
        let mut found = self.search(objects, 0, &own).await?;
        if let (None, Some(key), Some(ticket)) = (&found.entry, &found.crowded, ticket)
            && let Ok(object) = self.object_with(key.clone(), ticket).await
        {
            (found.entry, found.crowded) = (object.as_ref().and_then(own), None);
        }
        match (found.entry, found.crowded, ticket) {
            (Some(Entry { role: Role::Waiter(_), ticket: Some(ticket), .. }), ..) | (None, Some(_), Some(ticket)) => {
                Ok((NO_REVISION, Some(ticket.ahead(name))))
            }
            (Some(entry), ..) if self.confirm(&entry).await? => Ok((entry.kv.mod_revision, None)),
            // Only the first grant of a shard has a reason to ask without a maximum.
            _ if revision == 1 => Err(refuse("reading the last key", prefix.as_bytes())),
            _ => Err(LOST),
        }
    }

    /// Reads a lock or an election with only this waiter in its queue. An ordinary read shows only the front of the queue.
    async fn object_with(&self, key: Key, ticket: Ticket) -> Result<Option<Object>, Problem> {
        match self.api.backend().read(Query::Waiter { key, request: ticket.request() }, TIMEOUT).await {
            Ok(Answer::Object(object)) => Ok(object),
            Ok(_) => Err(Problem::unexpected_answer()),
            Err(error) => Err(error.into()),
        }
    }

    /// Keeps a waiter's place, and returns when its client should ask again. That read reports any failure.
    pub(super) async fn keep_waiting(&self, key: Key, ticket: Ticket) {
        let is_exact = self.api.backend().shard_map().roster.cluster_version == ClusterVersion::LATEST;
        let read = if is_exact {
            self.object_with(key.clone(), ticket).await
        } else {
            self.api.object(key.clone(), TIMEOUT).await
        };
        if let Ok(object) = read {
            let Some(object) = object else { return };
            let is_own = |metadata: &Metadata| Ticket::in_metadata(metadata) == Some(ticket);
            if let Some(waiter) = object.queue.iter().find(|waiter| is_own(&waiter.metadata)) {
                let (metadata, value) = (waiter.metadata.clone(), waiter.value.clone());
                let acquire =
                    Acquire { wait: WAIT, metadata, value, ..Acquire::new(waiter.session, ticket.request(), key) };
                drop(object);
                tokio::select! {
                    biased;
                    outcome = self.send(acquire.clone()) => if outcome.is_ok() {
                        return;
                    },
                    never = self.restart_waits(&acquire), if acquire.key.kind == Kind::Election => match never {},
                }
            } else if is_exact
                || !keys::hides_waiters(&object)
                || object.holders.iter().any(|grant| is_own(&grant.metadata))
            {
                return;
            }
        }
        sleep(POLL).await;
    }

    async fn granted(&self, claim: &Claim, outcome: Outcome) -> Result<Created, Status> {
        let own = |grant: &Grant| {
            let entry = Entry::of_grant(&claim.object, grant).filter(|entry| entry.kv.key == claim.key);
            entry.ok_or(Code::FailedPrecondition.with("the lease already holds this name under another key"))
        };
        match outcome {
            // A grant that is made at once is never taken back, and neither is one that a second request has found.
            Outcome::Granted(grant) if grant.waited == Millis(0) && keys::created(&grant.metadata).is_none() => {
                own(&grant).map(Created::new)
            }
            Outcome::AlreadyHeld(grant)
                if claim.object.kind == Kind::Election && !self.confirm(&own(&grant)?).await? =>
            {
                Err(LOST)
            }
            Outcome::AlreadyHeld(grant) => own(&grant).map(Created::existing),
            Outcome::Granted(grant) => {
                let entry = own(&grant)?;
                if self.confirm(&entry).await? { Ok(Created::new(entry)) } else { Err(LOST) }
            }
            other => Err(other.into()),
        }
    }

    /// Takes back the request of a call that fails. Unlike `cancel_acquire`, this cannot end a confirmed grant.
    async fn cancel(&self, acquire: &Acquire, mut pending: Option<Pending<'_>>) {
        let cancel = Command::Cancel { session: acquire.session, request: acquire.request, key: acquire.key.clone() };
        let cancelled = async {
            loop {
                let _ = Box::pin(self.api.backend().finish(cancel.clone(), TIMEOUT)).await;
                // A cancel can overtake its request, so only the response to that is final.
                let Some(request) = &mut pending else { return };
                match timeout(POLL, request).await {
                    Ok(Ok(Outcome::Granted(_)) | Err(_)) => pending = None,
                    Ok(Ok(_)) => return,
                    Err(_) => {}
                }
            }
        };
        let _ = timeout(CANCEL_TIMEOUT, cancelled).await;
    }

    pub(super) fn acquire(&self, claim: &Claim) -> Result<Acquire, Status> {
        let mut acquire = Acquire::new(self.session(claim.lease)?, self.new_request(), claim.object.clone());
        acquire.metadata = Metadata::from([(keys::KEY.into(), claim.key.clone())]);
        let (value, is_election) = (keys::encode_value(&claim.value), claim.object.kind == Kind::Election);
        if is_election && value.len() <= limits::LABEL_BYTES {
            acquire.value = Some(value);
        } else if !value.is_empty() {
            acquire.value = is_election.then(|| keys::LONG_VALUE.to_owned());
            acquire.metadata.insert(keys::FIRST_VALUE.into(), value);
        }
        Ok(acquire)
    }

    async fn waiting_acquire(&self, claim: &Claim) -> Result<(Ticket, Acquire), Status> {
        let (ticket, identity) =
            (Ticket::new(claim.object.kind, self.api.backend().random_key()), self.identity().await?);
        if self.call.gone.is_cancelled() {
            return Err(GONE);
        }
        let mut acquire = Acquire { request: ticket.request(), wait: WAIT, ..self.acquire(claim)? };
        acquire.metadata.insert(keys::TICKET.into(), ticket.0.to_string());
        acquire.metadata.extend(identity.map(|identity| (keys::IDENTITY.into(), identity)));
        Ok((ticket, acquire))
    }

    fn send(&self, acquire: Acquire) -> Pending<'_> {
        Box::pin(self.api.backend().write(Command::Acquire(acquire), Duration::from_millis(WAIT.0) + TIMEOUT))
    }
}
