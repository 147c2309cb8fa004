//! Leases, which are sessions.
//!
//! etcd's clients count a TTL from the response, and those for Go and Java check it only once a second. So the session's
//! TTL is longer by [`MARGIN`], and a response that was slow reports a shorter TTL.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::time::Instant;
use wardlock_client::Error;
use wardlock_protocol::{Answer, ClientInfo, Command, Kind, Metadata, Millis, Outcome, Query, SessionId, limits};
use wardlock_wire::KeptAlive;

use super::{
    calls::{Call, Responses},
    grpc::{Incoming, decode, encode},
    keys::{self, Lease},
    locks::{ATTEMPTS, Locks, TIMEOUT},
    messages::*,
    status::{NO_LEASE, Status, TIMED_OUT, TTL_TOO_LARGE, unsupported},
};
use crate::api::{Backend, Problem};

/// In seconds: one for the client's check, half a second for the response to reach it, and [`PROMPT`].
const MARGIN: i64 = 2;
/// The time that the cluster may take without shortening the reported TTL.
const PROMPT: Duration = Duration::from_millis(500);
/// Maximum number of keep-alives in flight on one stream.
const KEEP_ALIVES: usize = 256;
/// The shortest time after which a keep-alive ends its stream, so that the client tries another gateway.
const KEEP_ALIVE_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// Answers keep-alives in any order, so that a shard without a leader does not delay the leases of others.
pub(super) fn keep_alives<'a, B: Backend>(call: &'a Call<'a, B>, incoming: Incoming) -> Responses<'a> {
    let requests = stream::try_unfold(incoming, |mut incoming| async move {
        Ok::<_, Status>(incoming.next().await?.map(|request| (request, incoming)))
    });
    let answer = move |request| {
        let served = call.serve("etcd_keep_alive", move |locks| async move {
            let IdRequest { id, .. } = decode(request)?;
            let ttl = match Lease::of(id) {
                Some(lease) => locks.keep_alive(lease).await?,
                None => 0,
            };
            Ok(encode(&LeaseResponse { header: header(NO_REVISION), id, ttl }))
        });
        served.boxed()
    };
    requests.map_ok(answer).try_buffer_unordered(KEEP_ALIVES).boxed()
}

/// The whole seconds that a client may count from now, for a request that left the gateway at `sent`.
fn ttl_left(lease: Lease, sent: Instant) -> i64 {
    lease.ttl() - sent.elapsed().saturating_sub(PROMPT).as_millis().div_ceil(1_000) as i64
}

impl<B: Backend> Locks<'_, B> {
    pub(super) async fn lease_grant(&self, request: LeaseGrantRequest) -> Result<LeaseResponse, Status> {
        if request.id != 0 {
            return Err(unsupported("a lease ID that the client chooses"));
        }
        let seconds = request.ttl.max(1);
        let ttl = Millis(seconds.saturating_add(MARGIN).saturating_mul(1_000) as u64);
        if ttl > limits::SESSION_TTL_MAX {
            return Err(TTL_TOO_LARGE);
        }
        for _ in 0..ATTEMPTS {
            let (random, sent) = (self.api.backend().random_key(), Instant::now());
            let lease = Lease::new(seconds, random as u64);
            // The shard tells a retry from a collision of IDs by the client ID.
            let client_id = format!("etcd-{:08x}", random >> 96);
            let metadata = Metadata::from([(keys::CLIENT.into(), self.call.connection.address.clone())]);
            let (session, holder) = (self.session(lease)?, ClientInfo { client_id, ttl, metadata });
            match self.api.backend().write(Command::OpenSession { session, holder }, self.call.timeout()).await {
                Ok(Outcome::Opened { .. }) => {}
                Ok(Outcome::IdTaken | Outcome::Closing | Outcome::Ended) => continue,
                Ok(other) => return Err(other.into()),
                Err(wardlock_client::Error::TtlTooLong { .. }) => return Err(TTL_TOO_LARGE),
                Err(error) => return Err(error.into()),
            }
            let ttl = if ttl_left(lease, sent) < seconds { self.keep_alive(lease).await? } else { seconds };
            if ttl > 0 {
                return Ok(LeaseResponse { header: header(NO_REVISION), id: lease.id(), ttl });
            }
        }
        Err(TIMED_OUT)
    }

    /// Returns the TTL for the client, which is 0 if the lease has ended.
    pub(super) async fn keep_alive(&self, lease: Lease) -> Result<i64, Status> {
        let timeout = (Duration::from_secs(lease.ttl() as u64) / 3).clamp(KEEP_ALIVE_TIMEOUT_MIN, TIMEOUT);
        for attempt in 0..ATTEMPTS {
            let sent = Instant::now();
            if self.api.backend().keep_alive(self.session(lease)?, timeout).await? != KeptAlive::Alive {
                return Ok(0);
            }
            // Some clients ignore the reported TTL, and after a failover a second attempt is prompt.
            let left = ttl_left(lease, sent);
            if left == lease.ttl() || attempt > 0 && left > 0 {
                return Ok(left);
            }
        }
        Err(TIMED_OUT)
    }

    /// The session of a lease, or etcd's error if it has ended.
    pub(super) async fn live_session(&self, lease: i64) -> Result<SessionId, Status> {
        let session = self.session(Lease::of(lease).ok_or(NO_LEASE)?)?;
        self.silence(session).await?.ok_or(NO_LEASE)?;
        Ok(session)
    }

    pub(super) async fn lease_revoke(&self, request: IdRequest) -> Result<HeaderResponse, Status> {
        // The outcome of a close does not tell whether the session was open.
        let session = self.live_session(request.id).await?;
        let outcome = self.api.backend().write(Command::CloseSession { session }, TIMEOUT).await?;
        let is_first = self.is_first_to_end(session, None);
        let is_first = match outcome {
            // Some libraries unlock in this way, and expect the lock to be free afterwards.
            Outcome::Closing => tokio::join!(is_first, self.api.wait_until_closed(session)).0,
            Outcome::Done | Outcome::Ended => is_first.await,
            other => return Err(other.into()),
        };
        if is_first { Ok(HeaderResponse { header: header(NO_REVISION) }) } else { Err(NO_LEASE) }
    }

    pub(super) async fn lease_ttl(&self, request: IdRequest) -> Result<LeaseTimeToLiveResponse, Status> {
        let ended = LeaseTimeToLiveResponse { header: header(NO_REVISION), id: request.id, ttl: -1, ..<_>::default() };
        let Some(lease) = Lease::of(request.id) else { return Ok(ended) };
        let (session, sent) = (self.session(lease)?, Instant::now());
        let Some(silence) = self.silence(session).await? else { return Ok(ended) };
        let keys = if request.keys { self.keys_of(lease).await? } else { Vec::new() };
        // etcd rounds down, so the rest is always below the granted TTL.
        let ttl = (ttl_left(lease, sent) - (silence.0 / 1_000) as i64 - 1).max(0);
        Ok(LeaseTimeToLiveResponse { ttl, granted_ttl: lease.ttl(), keys, ..ended })
    }

    /// The time since the last keep-alive, if the session is open.
    async fn silence(&self, session: SessionId) -> Result<Option<Millis>, Status> {
        Ok(match self.api.backend().session_view(session, TIMEOUT).await? {
            (Answer::Session(Ok(view)), keep_alives) if !view.closing => Some(keep_alives.silent.unwrap_or(view.ttl)),
            _ => None,
        })
    }

    /// The keys of a lease, as far as one page of each list shows them.
    async fn keys_of(&self, lease: Lease) -> Result<Vec<Bytes>, Status> {
        let (session, limit, mut found) = (Some(self.session(lease)?), limits::PAGE as u32, Vec::new());
        for kind in [Kind::Lock, Kind::Election] {
            let query = Query::List { kind, prefix: String::new(), held: None, session, after: None, limit };
            let objects = match self.api.backend().page_with_token(query, TIMEOUT).await {
                Ok((Answer::List(objects), _)) => objects,
                Ok(_) => return Err(Problem::unexpected_answer().into()),
                Err(Error::Denied(_)) => continue,
                Err(error) => return Err(error.into()),
            };
            let own = objects.iter().flat_map(keys::entries).filter(|entry| entry.kv.lease == lease.id());
            found.extend(own.map(|entry| entry.kv.key));
        }
        Ok(found)
    }
}
