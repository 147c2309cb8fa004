//! Gives a held key a new value or lease.
//!
//! A leader proclaims its value. The holder of a lock gets a new grant in place of its old one, in one step, so the key's
//! mod revision is a new fencing token.

use wardlock_protocol::{
    Kind,
    internal::{CREATE_REVISION, Command, Outcome},
};

use super::{
    keys::{self, Entry, Role, Target},
    locks::{ATTEMPTS, Locks},
    messages::{PutRequest, PutResponse, header},
    recipe::{Claim, refuse},
    status::{CONTENDED, Code, DENIED, Status},
};
use crate::api::Backend;

impl<B: Backend> Locks<'_, B> {
    pub(super) async fn put(&self, request: PutRequest) -> Result<PutResponse, Status> {
        let target = Target::Key(keys::text(&request.key)?.to_owned());
        for _ in 0..ATTEMPTS {
            let found = if request.lease != 0 || request.ignore_lease { self.find(&target).await?.entry } else { None };
            let Some(old) = found else {
                return Err(self.refuse_put("a Put that creates a key or has no lease", &request).await);
            };
            if let Some(new) = self.overwrite(&old, &request).await? {
                return Ok(PutResponse {
                    header: header(new.kv.mod_revision),
                    prev_kv: request.prev_kv.then_some(old.kv),
                });
            }
        }
        Err(CONTENDED)
    }

    /// A key ends with its lease, and etcd names that cause first.
    pub(super) async fn refuse_put(&self, what: &str, put: &PutRequest) -> Status {
        if put.lease != 0
            && let Err(status) = self.live_session(put.lease).await
        {
            return status;
        }
        refuse(what, &put.key)
    }

    /// Returns the changed key, or `None` if its grant had already ended.
    pub(super) async fn overwrite(&self, old: &Entry, put: &PutRequest) -> Result<Option<Entry>, Status> {
        if put.ignore_value && !put.value.is_empty() {
            return Err(Code::InvalidArgument.with("etcdserver: value is provided"));
        }
        if put.ignore_lease && put.lease != 0 {
            return Err(Code::InvalidArgument.with("etcdserver: lease is provided"));
        }
        let value = if put.ignore_value { &old.kv.value } else { &put.value };
        let lease = if put.ignore_lease { old.kv.lease } else { put.lease };
        let Role::Holder(lock_id) = old.role else {
            return Err(self.refuse_put("a Put on a key that holds no lock", put).await);
        };
        if lease != old.kv.lease && old.kv.key != old.object.name.as_str() {
            return Err(self.refuse_put("another lease for a key in a queue", put).await);
        }
        if old.object.kind == Kind::Election {
            let mut new = old.clone();
            new.kv.value = value.clone();
            return Ok(self.set_value(old, value).await?.then_some(new));
        }
        let mut acquire = self.acquire(&Claim::new(old.object.clone(), keys::text(&put.key)?, lease, value)?)?;
        acquire.metadata.insert(CREATE_REVISION.into(), old.kv.create_revision.to_string());
        acquire.metadata.insert(keys::CHANGES.into(), old.kv.version.to_string());
        acquire.metadata.extend(old.ticket.map(|ticket| (keys::TICKET.into(), ticket.0.to_string())));
        acquire.metadata.extend(old.identity.clone().map(|identity| (keys::IDENTITY.into(), identity)));
        match self.write(Command::ReplaceHolder { token: lock_id.token, by: acquire }).await? {
            Outcome::Granted(grant) => Ok(Entry::of_grant(&old.object, &grant)),
            Outcome::Expired => Ok(None),
            Outcome::Foreign => Err(DENIED),
            Outcome::Unsupported => Err(refuse("until all nodes run 0.4.0, a Put", &put.key)),
            other => Err(other.into()),
        }
    }
}
