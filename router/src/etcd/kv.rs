//! The calls of the KV service that the recipes make.

use wardlock_protocol::Kind;

use super::{
    keys::{self, Entry, Target, Ticket},
    locks::{ATTEMPTS, Locks},
    messages::*,
    queue::Created,
    recipe::{self, Read, Recipe, refuse},
    status::{CONTENDED, Status},
};
use crate::api::Backend;

impl<B: Backend> Locks<'_, B> {
    pub(super) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        let (revision, kv) = match recipe::read(&request)? {
            Read::Ahead(prefix, revision) => self.ahead_of(&prefix, revision).await?,
            Read::One(target) => {
                let entry = self.find(&target).await?.entry;
                (Entry::revision(entry.as_ref()), entry.map(|entry| entry.kv))
            }
        };
        Ok(range_response(&request, revision, kv.as_ref()))
    }

    pub(super) async fn delete(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse, Status> {
        if !request.range_end.is_empty() {
            return Err(refuse("deleting a range of keys", &request.key));
        }
        let entry = self.remove(keys::text(&request.key)?).await?;
        Ok(delete_response(&request, Entry::revision(entry.as_ref()), entry.as_ref().map(|entry| &entry.kv)))
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        let (created, claim) = match recipe::txn(&request)? {
            Recipe::TryLock(claim) => (self.try_lock(&claim).await?, claim),
            Recipe::Mutex(claim) => (self.join(&claim).await?, claim),
            Recipe::Campaign(claim) => (Box::pin(self.wait_for(&claim)).await?, claim),
            Recipe::Guarded(target) => return Box::pin(self.guarded(&request, &target)).await,
        };
        let Created { is_new, holder, waits } = created;
        let waiter = waits.map(|Ticket(revision)| {
            let (key, value, lease) = (claim.key.into(), claim.value, claim.lease.id());
            KeyValue { key, create_revision: revision, mod_revision: revision, version: 1, value, lease }
        });
        let own = waiter.as_ref().unwrap_or(&holder.kv);
        Ok(txn_response(&request, is_new, own.create_revision, Some(own), Some(&holder.kv)))
    }

    async fn guarded(&self, request: &TxnRequest, target: &Target) -> Result<TxnResponse, Status> {
        for _ in 0..ATTEMPTS {
            let mut entry = self.find(target).await?.entry;
            let succeeded = request.compare.iter().all(|compare| recipe::holds(compare, entry.as_ref()));
            let is_election = entry.as_ref().is_some_and(|entry| entry.object.kind == Kind::Election);
            // A proclamation could come between the comparison and the write, and it changes no revision.
            let is_racy =
                is_election && request.compare.iter().any(|compare| !matches!(compare.target, CREATE | LEASE));
            let is_done = match (request.success.first().filter(|step| succeeded && step.range.is_none()), &mut entry) {
                (None, _) | (Some(RequestOp { put: None, .. }), None) => true,
                (Some(RequestOp { put: None, .. }), Some(entry)) if !is_racy => self.release(entry).await?,
                (Some(RequestOp { put: Some(put), .. }), Some(entry))
                    if is_election && !is_racy && put.lease == entry.kv.lease =>
                {
                    entry.kv.value = put.value.clone();
                    self.set_value(entry, &put.value).await?
                }
                _ => return Err(refuse("this change of the key", &request.compare[0].key)),
            };
            if is_done {
                let entry = entry.as_ref();
                return Ok(txn_response(request, succeeded, Entry::revision(entry), entry.map(|it| &it.kv), None));
            }
        }
        Err(CONTENDED)
    }
}

/// `own` is the transaction's key, and `first` the first key of its queue.
fn txn_response(
    request: &TxnRequest,
    succeeded: bool,
    revision: i64,
    own: Option<&KeyValue>,
    first: Option<&KeyValue>,
) -> TxnResponse {
    let respond = |step: &RequestOp| ResponseOp {
        range: step
            .range
            .as_ref()
            .map(|it| range_response(it, revision, if it.range_end.is_empty() { own } else { first })),
        put: step.put.as_ref().map(|_| HeaderResponse { header: header(revision) }),
        delete: step.delete.as_ref().map(|delete| delete_response(delete, revision, own)),
    };
    let steps = if succeeded { &request.success } else { &request.failure };
    TxnResponse { header: header(revision), succeeded, responses: steps.iter().map(respond).collect() }
}

fn range_response(request: &RangeRequest, revision: i64, kv: Option<&KeyValue>) -> RangeResponse {
    let mut kvs = Vec::from_iter(kv.filter(|_| !request.count_only).cloned());
    if request.keys_only {
        kvs.iter_mut().for_each(|kv| kv.value.clear());
    }
    RangeResponse { header: header(revision), kvs, count: kv.is_some().into() }
}

fn delete_response(request: &DeleteRangeRequest, revision: i64, kv: Option<&KeyValue>) -> DeleteRangeResponse {
    let prev_kvs = Vec::from_iter(kv.filter(|_| request.prev_kv).cloned());
    DeleteRangeResponse { header: header(revision), deleted: kv.is_some().into(), prev_kvs }
}
