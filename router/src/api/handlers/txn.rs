//! `POST /txn`: compares, then reads and writes, all or nothing.
//!
//! A comparison is about a path of the configuration (`version`, `exists` or `value`), or about the holder of a lock or
//! an election (`lockId` or `fencingToken`). If all comparisons hold, the operations in `success` run, otherwise those
//! in `failure`. Values are in JSON, as in the calls for the configuration.

use futures_util::{TryFutureExt, future::try_join};
use serde::Deserialize;
use serde_json::value::RawValue;
use wardlock_client::TxnError;
use wardlock_protocol::{Act, Compare, Key, Kind, Outcome, Step, Test, Txn, limits};

use self::draft::TxnDraft;
use super::config::value;
use crate::api::{
    Api, Backend, Call, CallResult, Code, Problem,
    documents::{
        config::{Form, Values},
        txn::{OperationType, TxnDoc},
    },
    input, outcome,
    types::{self, Optional, rules::list},
};

pub(crate) mod draft;
#[cfg(test)]
pub(crate) mod spec;

/// Maximum size of a body: the transaction, and the JSON around them.
pub(crate) const BODY_BYTES: usize = limits::TXN_BYTES + (64 << 10);
/// The permits that a transaction needs of those for configuration values in memory.
pub(crate) const VALUES: u32 = 4;

/// Compares, then reads and writes. At most 128 comparisons and operations, and 4 MiB, in all.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct TransactionRequest {
    /// If all comparisons hold, `success` runs, otherwise `failure`.
    compare: Option<Comparisons>,
    /// Each path at most once.
    success: Option<Operations>,
    /// Each path at most once.
    failure: Option<Operations>,
    /// Returns each value as a string with its `encoding`, so that JSON keeps every byte, too.
    exact: Option<bool>,
    /// The idempotency key is random and serves no other request, so the cluster saves the write that detects its reuse.
    unique_key: Option<bool>,
}

/// A comparison. It has one of `path`, `lock` and `election`: a path with `version`, `exists` or `value`, a lock or an
/// election with `lockId` or `fencingToken`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Comparison {
    path: Option<types::Name>,
    lock: Option<types::Name>,
    election: Option<types::Name>,
    /// 0 if the path must have no value.
    version: Option<types::Version>,
    exists: Option<bool>,
    /// The value, as in the call that sets it. Without an `encoding`, white space in JSON does not count.
    value: Option<types::Json>,
    content_type: Option<types::Label>,
    encoding: Option<types::Encoding>,
    lock_id: Option<types::LockId>,
    fencing_token: Option<types::FencingToken>,
}

/// An operation on a path.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Operation {
    path: types::Name,
    op: OperationType,
    /// For `put`: the value, as in the call that sets it.
    value: Option<types::Json>,
    content_type: Option<types::Label>,
    encoding: Option<types::Encoding>,
    /// For `put`: as in the call that sets a value.
    keep_type: Option<bool>,
}

types::lists! {
    /// The comparisons of a transaction.
    Comparisons(Comparison) = list(0, limits::TXN_STEPS);
    /// The operations of one branch.
    Operations(Operation) = list(0, limits::TXN_STEPS);
}

impl<B: Backend> Api<B> {
    pub(crate) async fn run_transaction(&self, request: TransactionRequest, call: &Call<'_>) -> CallResult {
        let (form, has_unique_key) = (Form::of(request.exact, call), request.unique_key == Some(true));
        let draft = transaction(request, call.attached)?;
        let request = match call.attached {
            Some(attached) => call.keyed("txn", &[call.body, attached]),
            None => call.keyed("txn", &[call.body]),
        };
        let needs_key = !has_unique_key && !draft.txn.only_reads_paths();
        let recorded = async { if needs_key { self.record_key(call, "txn", &[], &request).await } else { Ok(()) } };
        let resolved = draft.resolve(self.backend(), call.left_to_begin()).err_into();
        let ((), txn) = try_join(recorded, resolved).await?;
        let _slot = self.reserve_write(txn.bytes(), call.left_to_begin()).await?;
        let committed = self.backend().transact(txn.clone(), request, call.left()).await.map_err(refusal)?;
        let mut values = Values::new(form);
        let document = TxnDoc::new(&txn, &committed, &mut values);
        values.reply(&document)
    }
}

pub(crate) fn transaction(request: TransactionRequest, attached: Option<&[u8]>) -> Result<TxnDraft, Problem> {
    let (comparison, step) = (|item| comparison(item, attached), |item| step(item, attached));
    let compare = input::each("compare", request.compare.value().unwrap_or_default(), comparison)?;
    let success = input::each("success", request.success.value().unwrap_or_default(), step)?;
    let failure = input::each("failure", request.failure.value().unwrap_or_default(), step)?;
    let (compare, as_read) = compare.into_iter().unzip();
    let txn = Txn { compare, success, failure };
    if txn.count() > limits::TXN_STEPS {
        let detail = format!("a transaction may have at most {} comparisons and operations in all", limits::TXN_STEPS);
        return Err(Problem::field("compare", detail));
    }
    Ok(TxnDraft { txn, as_read })
}

/// Also returns the JSON of a compared value that has no encoding.
fn comparison(mut item: Comparison, attached: Option<&[u8]>) -> Result<(Compare, Option<Box<RawValue>>), Problem> {
    let mut as_read = None;
    let exactly_one = |fields: &str| Code::InvalidField.because(format!("exactly one of {fields} is required"));
    let key = match (item.path, item.lock, item.election) {
        (Some(path), None, None) => Key::config(path.0),
        (None, Some(lock), None) => Key::lock(lock.0),
        (None, None, Some(election)) => Key::election(election.0),
        _ => return Err(exactly_one("path, lock, election")),
    };
    let test = if key.kind == Kind::Config {
        match (item.version.take(), item.exists.take(), item.value.take()) {
            (Some(version), None, None) => Test::Version(version.0),
            (None, Some(exists), None) => Test::Exists(exists),
            // With a content type, an absent value is the JSON `null`.
            (None, None, value) if value.is_some() || item.content_type.is_some() => {
                if item.encoding.is_none() {
                    as_read = Some(value.as_ref().map(|value| value.0.clone()).unwrap_or_default());
                }
                Test::Value(value::document(value, item.content_type.take(), item.encoding.take(), attached)?.value)
            }
            _ => return Err(exactly_one("version, exists, value")),
        }
    } else {
        match (item.lock_id.take(), item.fencing_token.take()) {
            (Some(lock_id), None) => Test::Grant(lock_id.0),
            (None, Some(token)) => Test::Token(token.0),
            _ => return Err(exactly_one("lockId, fencingToken")),
        }
    };
    refuse_unused(&[
        ("version", item.version.is_some()),
        ("exists", item.exists.is_some()),
        ("value", item.value.is_some()),
        ("contentType", item.content_type.is_some()),
        ("encoding", item.encoding.is_some()),
        ("lockId", item.lock_id.is_some()),
        ("fencingToken", item.fencing_token.is_some()),
    ])?;
    Ok((Compare { key, test }, as_read))
}

fn step(item: Operation, attached: Option<&[u8]>) -> Result<Step, Problem> {
    let Operation { path, op, value, content_type, encoding, keep_type } = item;
    if op != OperationType::Put {
        refuse_unused(&[
            ("value", value.is_some()),
            ("contentType", content_type.is_some()),
            ("encoding", encoding.is_some()),
            ("keepType", keep_type.is_some()),
        ])?;
    }
    let act = match op {
        OperationType::Get => Act::Get,
        OperationType::Put if keep_type == Some(true) => {
            Act::PutKeepingType(value::document(value, content_type, encoding, attached)?)
        }
        OperationType::Put => Act::Put(value::document(value, content_type, encoding, attached)?),
        OperationType::Delete => Act::Delete,
    };
    Ok(Step { key: Key::config(path.0), act })
}

/// Refuses a field that is present, although it belongs to another kind of item.
fn refuse_unused(fields: &[(&str, bool)]) -> Result<(), Problem> {
    fields.iter().find(|(_, is_present)| *is_present).map_or(Ok(()), |(field, _)| Err(Problem::unknown_field(field)))
}

fn refusal(error: TxnError) -> Problem {
    match error {
        TxnError::TooLarge => Problem::too_large("transaction, with all that it reads,", limits::TXN_BYTES),
        TxnError::Full(limit) => outcome::refusal(Outcome::Limit(limit)),
        TxnError::TooOld => outcome::refusal(Outcome::TooOld),
        TxnError::Invalid(detail) => Code::Invalid.because(detail),
        TxnError::Call(error) => error.into(),
        other => Problem::internal(other.to_string()),
    }
}
