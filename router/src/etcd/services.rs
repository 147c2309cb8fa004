//! The Lock and Election services, which use the same keys as the recipes; and the calls of health checks.

use futures_util::{StreamExt, TryStreamExt, future::ready, stream};
use wardlock_protocol::{Key, Kind};

use super::{
    calls::Responses,
    grpc::encode,
    history::put,
    keys::{self, Entry, Role, Target},
    locks::Locks,
    messages::*,
    recipe::Claim,
    status::{Code, NO_LEADER, NO_LEASE, NOT_LEADER, Status, unsupported},
};
use crate::api::Backend;

/// The version of etcd whose API the front follows. Some clients refuse an old one.
const ETCD_VERSION: &str = "3.6.0";
/// The TTL in seconds of a lock that is requested without a lease, as in etcd.
const DEFAULT_TTL: i64 = 60;

impl<'a, B: Backend> Locks<'a, B> {
    pub(super) async fn lock(&self, request: NameRequest) -> Result<LockResponse, Status> {
        let kv = self.hold(keys::lock(keys::text(&request.name)?)?, &request).await?;
        Ok(LockResponse { header: header(kv.mod_revision), key: kv.key })
    }

    pub(super) async fn unlock(&self, request: NameRequest) -> Result<HeaderResponse, Status> {
        let found = self.remove(keys::text(&request.name)?).await?;
        Ok(HeaderResponse { header: header(found.revision_after_delete()) })
    }

    pub(super) async fn campaign(&self, request: NameRequest) -> Result<CampaignResponse, Status> {
        let KeyValue { key, create_revision: rev, lease, value, .. } =
            self.hold(keys::election(keys::text(&request.name)?)?, &request).await?;
        let leader = Some(LeaderKey { name: request.name, key, rev, lease });
        if value != request.value {
            self.proclaim(LeaderKeyRequest { leader: leader.clone(), value: request.value }).await?;
        }
        Ok(CampaignResponse { header: header(rev), leader })
    }

    pub(super) async fn proclaim(&self, request: LeaderKeyRequest) -> Result<HeaderResponse, Status> {
        let entry = self.leadership(request.leader).await?.ok_or(NOT_LEADER)?;
        match self.set_value(&entry, &request.value).await? {
            true => Ok(HeaderResponse { header: header(entry.kv.mod_revision) }),
            false => Err(NOT_LEADER),
        }
    }

    pub(super) async fn resign(&self, request: LeaderKeyRequest) -> Result<HeaderResponse, Status> {
        let entry = self.leadership(request.leader).await?;
        if let Some(entry) = &entry {
            self.release(entry).await?;
        }
        Ok(HeaderResponse { header: header(entry.map_or(NO_REVISION, |entry| entry.kv.mod_revision + 1)) })
    }

    pub(super) async fn leader(&self, request: NameRequest) -> Result<LeaderResponse, Status> {
        self.find(&leader_of(&request)?).await?.entry.map(|entry| leader_response(entry.kv)).ok_or(NO_LEADER)
    }

    pub(super) async fn observe(self, request: NameRequest) -> Result<Responses<'a>, Status> {
        let (found, later) = self.follow(leader_of(&request)?, 0).await?;
        let later = stream::iter(later).flatten().map_ok(|events| stream::iter(events).map(Ok)).try_flatten();
        let events = stream::iter(found.entry.as_ref().map(put)).map(Ok).chain(later);
        let respond = |event: Event| event.kv.filter(|_| event.kind == PUT).map(|kv| encode(&leader_response(kv)));
        Ok(events.try_filter_map(move |event| ready(Ok(respond(event)))).boxed())
    }

    pub(super) async fn status(&self, (): ()) -> Result<StatusResponse, Status> {
        (self.api.info().ready)().map_err(|why| Code::Unavailable.because(why))?;
        // etcdctl divides by the size.
        Ok(StatusResponse { header: header(NO_REVISION), version: ETCD_VERSION.into(), db_size: 1, leader: MEMBER })
    }

    /// `etcdctl endpoint health` lists the alarms, of which Wardlock has none.
    pub(super) async fn alarm(&self, request: AlarmRequest) -> Result<HeaderResponse, Status> {
        match request.action {
            0 => Ok(HeaderResponse { header: header(NO_REVISION) }),
            _ => Err(unsupported("changing an alarm")),
        }
    }

    async fn hold(&self, object: Key, request: &NameRequest) -> Result<KeyValue, Status> {
        let lease = match request.lease {
            0 => Box::pin(self.lease_grant(LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 })).await?.id,
            lease => lease,
        };
        let key = format!("{}/{lease:x}", keys::text(&request.name)?);
        let claim = Claim::new(object, &key, lease, &request.value)?;
        let own = self.wait_for(&claim, false).await?.own;
        // The client cannot renew a lease that it does not know, so the wait must not count.
        if request.lease == 0 && self.keep_alive(claim.lease).await? == 0 {
            return Err(NO_LEASE);
        }
        Ok(own)
    }

    /// The leader's key, if it still leads.
    async fn leadership(&self, leader: Option<LeaderKey>) -> Result<Option<Entry>, Status> {
        let leader = leader.ok_or(Code::Unknown.with("\"leader\" field must be provided"))?;
        let target = Target::Key(keys::text(&leader.key)?.to_owned());
        let elections = target.objects().into_iter().filter(|object| object.kind == Kind::Election).collect();
        let entry = self.search(elections, 0, &|object| target.find(object)).await?.entry;
        Ok(entry.filter(|entry| matches!(entry.role, Role::Holder(_)) && entry.was_created_at(leader.rev)))
    }
}

fn leader_of(request: &NameRequest) -> Result<Target, Status> {
    Ok(Target::First(format!("{}/", keys::text(&request.name)?)))
}

fn leader_response(kv: KeyValue) -> LeaderResponse {
    LeaderResponse { header: header(kv.mod_revision), kv: Some(kv) }
}
