//! A transaction as its caller wrote it, in which some parts depend on the stored values.

use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::value::RawValue;
use wardlock_client::Error;
use wardlock_placement::ClusterVersion;
use wardlock_protocol::{Act, Answer, Compare, Query, Step, Test, Txn};

use crate::api::{
    Backend,
    documents::config::{JsonValue, Values, compact},
    handlers::config::value::kept_type,
};

/// The number of compared values that are read at once.
const VALUE_READS: usize = 4;

/// A transaction that is complete once it is [resolved](TxnDraft::resolve).
#[derive(Debug)]
pub struct TxnDraft {
    pub(super) txn: Txn,
    /// For each comparison, the value if it is in the form in which a read shows it. That form lacks the white space of
    /// JSON, whereas a shard compares bytes.
    pub(super) as_read: Vec<Option<Box<RawValue>>>,
}

impl TxnDraft {
    /// A transaction whose comparisons are exact.
    pub fn exact(txn: Txn) -> TxnDraft {
        TxnDraft { txn, as_read: Vec::new() }
    }

    /// Reads what the transaction depends on. If a compared value changes afterwards, its comparison fails.
    ///
    /// # Errors
    /// A read has failed.
    pub async fn resolve(self, backend: &impl Backend, timeout: Duration) -> Result<Txn, Error> {
        let TxnDraft { mut txn, as_read } = self;
        let mut reads = Vec::new();
        for (compare, json) in txn.compare.iter_mut().zip(&as_read) {
            reads.extend(json.as_deref().map(|json| take_stored_bytes(backend, compare, json, timeout)));
            if reads.len() == VALUE_READS {
                try_join_all(std::mem::take(&mut reads)).await?;
            }
        }
        try_join_all(reads).await?;
        if backend.shard_map().roster.cluster_version < ClusterVersion::LATEST {
            let steps = txn.success.iter_mut().chain(&mut txn.failure);
            try_join_all(steps.map(|step| take_stored_type(backend, step, timeout))).await?;
        }
        Ok(txn)
    }
}

/// Compares with the stored bytes, if a read shows them as this JSON.
async fn take_stored_bytes(
    backend: &impl Backend,
    compare: &mut Compare,
    json: &RawValue,
    timeout: Duration,
) -> Result<(), Error> {
    let query = Query::Config { key: compare.key.clone(), version: None };
    if let Answer::Config(Some(stored)) = backend.read(query, timeout).await?
        && let Some(bytes) = stored.value
        && let (JsonValue::Json(shown), _) = Values::readable().show(&stored.content_type, &bytes)
        && shown.get() == compact(json).get()
    {
        compare.test = Test::Value(bytes.clone());
    }
    Ok(())
}

/// Does the work of an [`Act::PutKeepingType`] for a shard that does not know it yet.
async fn take_stored_type(backend: &impl Backend, step: &mut Step, timeout: Duration) -> Result<(), Error> {
    let Act::PutKeepingType(content) = &step.act else { return Ok(()) };
    let mut content = content.clone();
    if let Answer::Versions(versions) = backend.read(Query::Versions { key: step.key.clone() }, timeout).await?
        && let Some(kept) = kept_type(&versions)
    {
        content.content_type = kept;
    }
    step.act = Act::Put(content);
    Ok(())
}
