//! The calls of the KV service that the recipes make.

use wardlock_protocol::Kind;

use super::{
    keys::{self, Target},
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
                let found = self.find(&target).await?;
                if let Target::First(prefix) = &target {
                    self.check_first(prefix, &found).await?;
                }
                (found.revision(), found.entry.map(|entry| entry.kv))
            }
        };
        Ok(range_response(&request, revision, kv.as_ref()))
    }

    pub(super) async fn delete(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse, Status> {
        if !request.range_end.is_empty() {
            return Err(refuse("deleting a range of keys", &request.key));
        }
        let found = self.remove(keys::text(&request.key)?).await?;
        Ok(delete_response(&request, found.revision_after_delete(), found.entry.as_ref().map(|entry| &entry.kv)))
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        let Created { is_new, revision, own, first } = match recipe::txn(&request)? {
            Recipe::TryLock(claim) => self.try_lock(&claim).await?,
            Recipe::Mutex(claim) => self.join(&claim).await?,
            Recipe::Campaign(claim) => Box::pin(self.enter_election(&claim)).await?,
            Recipe::Guarded(target) => return Box::pin(self.guarded(&request, &target)).await,
        };
        Ok(txn_response(&request, is_new, revision, Some(&own), first.as_ref().or(Some(&own))))
    }

    async fn guarded(&self, request: &TxnRequest, target: &Target) -> Result<TxnResponse, Status> {
        for _ in 0..ATTEMPTS {
            let found = self.find(target).await?;
            let entry = found.entry.as_ref();
            let succeeded = request.compare.iter().all(|compare| recipe::holds(compare, entry));
            let respond = |revision, own| txn_response(request, succeeded, revision, own, None);
            // A proclamation could come between the comparison and the write, and it changes no revision.
            let is_racy = entry.is_some_and(|entry| entry.object.kind == Kind::Election)
                && request.compare.iter().any(|compare| !matches!(compare.target, CREATE | LEASE));
            match (request.success.first().filter(|step| succeeded && step.range.is_none()), entry) {
                (None, _) | (Some(RequestOp { put: None, .. }), None) => {
                    return Ok(respond(found.revision(), entry.map(|it| &it.kv)));
                }
                (Some(RequestOp { put: None, .. }), Some(entry)) if !is_racy => {
                    if self.remove_entry(target, entry).await? {
                        return Ok(respond(found.revision_after_delete(), Some(&entry.kv)));
                    }
                }
                (Some(RequestOp { put: Some(put), .. }), Some(old)) if !is_racy => {
                    if let Some(new) = self.overwrite(old, put).await? {
                        let mut response = respond(new.kv.mod_revision, Some(&new.kv));
                        response.responses[0].put.get_or_insert_default().prev_kv = put.prev_kv.then(|| old.kv.clone());
                        return Ok(response);
                    }
                }
                (Some(RequestOp { put: Some(put), .. }), None) => return Err(self.put_without_key(put).await),
                (Some(RequestOp { put: Some(put), .. }), Some(_)) => {
                    return Err(self.refuse_put("this change of the key", put).await);
                }
                _ => return Err(refuse("this change of the key", &request.compare[0].key)),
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
        put: step.put.as_ref().map(|_| PutResponse { header: header(revision), prev_kv: None }),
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
