//! Finds, changes and deletes keys.
//!
//! A change reads the grant and then acts on its lock id, so it cannot hit a later holder.
//!
//! A shard's leader takes back a grant from the queue that no gateway has fetched. But an etcd client can learn of its
//! grant through any read at any gateway. So such a grant is *confirmed* before its own identity sees it: a renewal, which
//! changes nothing else, marks it as fetched.

use std::{hash::Hasher, time::Duration};

use siphasher::sip128::{Hasher128, SipHasher13};
use wardlock_protocol::{
    Acquire, Answer, Command, History, Incarnation, Key, Kind, LockId, Object, Outcome, Query, RequestId, SessionId,
    keyed_request, limits,
};

use super::{
    calls::Call,
    keys::{self, Entry, Lease, Role, Target, Ticket},
    messages::NO_REVISION,
    status::{CONTENDED, Code, DENIED, GONE, Status},
};
use crate::api::{Api, Backend, Problem, consistency::Consistency};

/// The timeout of a request to the cluster. It outlasts a failover, because Go's client does not retry a write.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of attempts of a step that another change can overtake.
pub(super) const ATTEMPTS: usize = 8;
/// Maximum number of confirmed grants that a gateway remembers.
const CONFIRMED: usize = 4_096;

/// The cluster, for the caller of one request.
pub(super) struct Locks<'a, B> {
    pub(super) api: Api<B>,
    pub(super) call: &'a Call<'a, B>,
}

/// The result of a search for a key.
#[derive(Default)]
pub(super) struct Found {
    pub(super) entry: Option<Entry>,
    /// The objects that were read, with the ends of their histories.
    pub(super) histories: Vec<(Key, History)>,
    /// One of them that may have the key in the unseen part of its queue.
    pub(super) crowded: Option<Key>,
    /// Whether the key's value has changed since its grant.
    pub(super) is_proclaimed: bool,
}

impl Found {
    /// The tokens of the present and the ended grants.
    pub(super) fn tokens(&self) -> impl Iterator<Item = i64> {
        self.held().chain(self.ended())
    }

    /// The revision of the name. Programs fence with it, so for a holder it is that one's token.
    pub(super) fn revision(&self) -> i64 {
        match &self.entry {
            Some(Entry { role: Role::Holder(_) | Role::Native, kv, .. }) => kv.mod_revision,
            _ => self.held().chain(self.ended().map(|token| token + 1)).fold(NO_REVISION, i64::max),
        }
    }

    /// The same after the key is deleted.
    pub(super) fn revision_after_delete(&self) -> i64 {
        self.revision() + i64::from(matches!(self.entry, Some(Entry { role: Role::Holder(_), .. })))
    }

    /// Whether the holder of the token `successor` was in the queue when the grant of `token` ended.
    pub(super) fn was_waiting(&self, successor: i64, token: i64) -> bool {
        let ends = self.histories.iter().flat_map(|(_, history)| &history.ends);
        let Some(end) = ends.clone().find(|end| end.lock_id.token.0 as i64 == token) else { return false };
        let holders = self.histories.iter().filter_map(|(_, history)| history.object.as_ref()?.holders.first());
        let present = holders.map(|grant| (grant.lock_id.token, grant.acquired, grant.waited));
        let mut grants = present.chain(ends.map(|grant| (grant.lock_id.token, grant.acquired, grant.waited)));
        grants.any(|(token, acquired, waited)| token.0 as i64 == successor && acquired.0 <= end.ended.0 + waited.0)
    }

    fn held(&self) -> impl Iterator<Item = i64> {
        self.histories
            .iter()
            .filter_map(|(_, history)| Some(history.object.as_ref()?.holders.first()?.lock_id.token.0 as i64))
    }

    fn ended(&self) -> impl Iterator<Item = i64> {
        self.histories.iter().flat_map(|(_, history)| &history.ends).map(|end| end.lock_id.token.0 as i64)
    }
}

impl<B: Backend> Locks<'_, B> {
    /// Looks a key up in order to show it.
    pub(super) async fn find(&self, target: &Target) -> Result<Found, Status> {
        self.find_with_history(target, 1).await
    }

    /// The same with this many ended grants.
    pub(super) async fn find_with_history(&self, target: &Target, ends: usize) -> Result<Found, Status> {
        for _ in 0..ATTEMPTS {
            let found = self.search(target.objects(), ends, &|object| target.find(object)).await?;
            match &found.entry {
                Some(entry) if !self.confirm(entry).await? => {}
                _ => return Ok(found),
            }
        }
        Err(CONTENDED)
    }

    /// Reads objects until one has the key. The caller needs the right to read only one of them.
    pub(super) async fn search(
        &self,
        objects: Vec<Key>,
        ends: usize,
        pick: &(dyn Fn(&Object) -> Option<Entry> + Sync),
    ) -> Result<Found, Status> {
        let (mut found, has_objects) = (Found::default(), !objects.is_empty());
        for key in objects {
            let query = Query::History { key: key.clone(), limit: ends as u32 };
            let history = match self.api.ask(query, Consistency::Linearizable, TIMEOUT).await.map_err(Status::from) {
                Ok((Answer::History(history), _)) => *history,
                Ok(_) => return Err(Problem::unexpected_answer().into()),
                Err(status) if status == DENIED => continue,
                Err(status) => return Err(status),
            };
            if let Some(object) = &history.object {
                found.entry = pick(object);
                let is_waiter = matches!(found.entry, Some(Entry { role: Role::Waiter(_), .. }));
                found.is_proclaimed =
                    !is_waiter && object.holders.iter().any(|it| it.value.is_some() && it.revision < object.revision);
                if keys::hides_waiters(object) {
                    found.crowded = Some(key.clone());
                }
            }
            found.histories.push((key, history));
            if found.entry.is_some() {
                break;
            }
        }
        if has_objects && found.histories.is_empty() { Err(DENIED) } else { Ok(found) }
    }

    /// Makes sure that a holder's grant is not taken back. Returns false if it has ended.
    pub(super) async fn confirm(&self, entry: &Entry) -> Result<bool, Status> {
        let (Role::Holder(lock_id), Some(_)) = (entry.role, entry.ticket) else { return Ok(true) };
        let confirmed = || self.call.connection.server.confirmed.lock();
        if confirmed().contains(&lock_id) {
            return Ok(true);
        }
        if entry.identity.is_some() && self.identity().await?.is_some_and(|own| Some(own) != entry.identity) {
            return Ok(true);
        }
        let has_number = entry.object.kind == Kind::Election && entry.kv.create_revision != entry.kv.mod_revision;
        if has_number && Box::pin(self.is_overtaken(entry)).await? {
            return self.release(entry).await.map(|_| false);
        }
        let renew = Command::Renew { request: self.new_request(), key: entry.object.clone(), lock_id, lease: None };
        match self.write(renew).await {
            Ok(Outcome::Renewed(_)) => {}
            Ok(Outcome::Expired) => return Ok(false),
            Ok(other) => return Err(other.into()),
            // The grant is older than the access rules, and the caller only observes it.
            Err(status) if status == DENIED && entry.identity.is_none() => return Ok(true),
            Err(status) => return Err(status),
        }
        let mut confirmed = confirmed();
        if confirmed.len() >= CONFIRMED {
            confirmed.clear();
        }
        confirmed.insert(lock_id);
        Ok(true)
    }

    /// Gives up a key's grant or its place in the queue. Returns its last state.
    pub(super) async fn remove(&self, key: &str) -> Result<Found, Status> {
        let target = Target::Key(key.to_owned());
        let mut created = None;
        for _ in 0..ATTEMPTS {
            let mut found = self.search(target.objects(), 1, &|object| target.find(object)).await?;
            // A `Put` gives the key another grant. A later key of the same name stays.
            found.entry.take_if(|it| *created.get_or_insert(it.kv.create_revision) != it.kv.create_revision);
            match (&found.entry, &found.crowded, Lease::in_key(key)) {
                (Some(entry), ..) if !self.remove_entry(&target, entry).await? => continue,
                (None, Some(object), Some((_, lease))) if created.is_none() => {
                    self.displace(object.clone(), self.session(lease)?).await?
                }
                _ => {}
            }
            return Ok(found);
        }
        Err(CONTENDED)
    }

    /// Returns false if its grant had already ended, or if another call has removed the waiter.
    pub(super) async fn remove_entry(&self, target: &Target, entry: &Entry) -> Result<bool, Status> {
        let (Role::Waiter(session), Some(ticket)) = (entry.role, entry.ticket) else {
            return self.release(entry).await;
        };
        match self.write(Command::Cancel { session, request: ticket.request(), key: entry.object.clone() }).await? {
            Outcome::Done => {}
            other => return Err(other.into()),
        }
        // The waiter may have been granted the lock and confirmed in the meantime.
        let granted = self.search(vec![entry.object.clone()], 0, &|object| target.find(object)).await?.entry;
        if let Some(granted) = granted.filter(|granted| granted.ticket == entry.ticket) {
            return self.release(&granted).await;
        }
        Ok(self.is_first_to_end(session, Some(ticket)).await)
    }

    /// Picks one of the concurrent calls that have ended a session, or its wait with this ticket, because the shard gives
    /// them all the same outcome. Each records the same key for another request, and only the first can. A call that cannot
    /// find out counts as the first: the session or the wait has ended in any case.
    pub(super) async fn is_first_to_end(&self, session: SessionId, ticket: Option<Ticket>) -> bool {
        let mut hasher = SipHasher13::new();
        hasher.write(&session.0.to_be_bytes());
        hasher.write(&ticket.map_or(0, |ticket| ticket.0).to_be_bytes());
        let request = keyed_request(hasher.finish128().as_u128(), self.api.backend().random_key() as u32);
        !matches!(self.write(Command::record_key(request)).await, Ok(Outcome::KeyReused))
    }

    /// Removes a waiter whose ticket is unknown: a session's request that does not wait replaces its waiting one.
    async fn displace(&self, key: Key, session: SessionId) -> Result<(), Status> {
        let acquire = Acquire { value: Some(String::new()), ..Acquire::new(session, self.new_request(), key.clone()) };
        match self.write(Command::Acquire(acquire)).await? {
            Outcome::Granted(grant) | Outcome::AlreadyHeld(grant) => self.end(key, grant.lock_id).await.map(drop),
            Outcome::Held(_) | Outcome::Closing | Outcome::Ended | Outcome::UnknownSession => Ok(()),
            other => Err(other.into()),
        }
    }

    /// Returns false if the grant had already ended.
    pub(super) async fn release(&self, entry: &Entry) -> Result<bool, Status> {
        self.end(entry.object.clone(), lock_id(entry)?).await
    }

    async fn end(&self, key: Key, lock_id: LockId) -> Result<bool, Status> {
        match self.write(self.api.release_held(key, lock_id)).await? {
            Outcome::Released => Ok(true),
            Outcome::Expired => Ok(false),
            other => Err(other.into()),
        }
    }

    /// Sets the value of a leader. Returns false if its grant had already ended.
    pub(super) async fn set_value(&self, entry: &Entry, value: &[u8]) -> Result<bool, Status> {
        let (key, lock_id, value) = (entry.object.clone(), lock_id(entry)?, keys::encode_value(value));
        if value.len() > limits::LABEL_BYTES {
            let most = limits::LABEL_BYTES;
            let why = format!("a proclaimed value may have at most {most} bytes, in Base64 if it is binary");
            return Err(Code::InvalidArgument.because(why));
        }
        match self.write(Command::Proclaim { request: self.new_request(), key, lock_id, value }).await? {
            Outcome::Renewed(_) => Ok(true),
            Outcome::Expired => Ok(false),
            other => Err(other.into()),
        }
    }

    /// Stops retrying when the client has gone, because it may have moved on to its next use of the same key.
    pub(super) async fn write(&self, command: Command) -> Result<Outcome, Status> {
        let written = async { Box::pin(self.api.backend().write(command, self.call.timeout())).await };
        tokio::select! {
            biased;
            () = self.call.gone.cancelled() => Err(GONE),
            outcome = written => Ok(outcome?),
        }
    }

    pub(super) fn session(&self, lease: Lease) -> Result<SessionId, Status> {
        // With a guessed incarnation, a live lease would seem to have expired.
        let map = self.api.backend().shard_map();
        match map.is_bootstrapped() {
            true => Ok(lease.session(Incarnation(map.incarnation))),
            false => Err(Code::Unavailable.with("the gateway has not reached the cluster yet")),
        }
    }

    pub(super) async fn identity(&self) -> Result<Option<String>, Status> {
        if !self.api.may_have_policy() {
            return Ok(None);
        }
        Ok(Box::pin(self.api.introduction(TIMEOUT)).await?.identity.map(|name| name.to_string()))
    }

    pub(super) fn new_request(&self) -> RequestId {
        RequestId::Keyed { key: self.api.backend().random_key() }
    }
}

/// A native client would go on working without its lock, so a careless delete must not end it.
fn lock_id(entry: &Entry) -> Result<LockId, Status> {
    let Role::Holder(lock_id) = entry.role else {
        let name = entry.object.name.as_str();
        let why = format!("no etcd client holds {name:?} under this key; see `wardlock lock break`");
        return Err(Code::FailedPrecondition.because(why));
    };
    Ok(lock_id)
}
