//! The document of a transaction's result.

use serde::{Deserialize, Serialize};
use wardlock_client::{Committed, TxnStepResult};
use wardlock_protocol::{Act, Name, Step, Txn, Version};

use super::config::{JsonValue, Values};
use crate::api::types;

/// The result of a transaction.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = TransactionResponse))]
pub(crate) struct TxnDoc<'a> {
    branch: Branch,
    /// One for each operation of the branch, in their order.
    results: Vec<StepDoc<'a>>,
}

impl<'a> TxnDoc<'a> {
    pub(crate) fn new(txn: &'a Txn, committed: &'a Committed, values: &mut Values) -> TxnDoc<'a> {
        let (branch, steps) =
            if committed.success { (Branch::Success, &txn.success) } else { (Branch::Failure, &txn.failure) };
        TxnDoc {
            branch,
            results: steps.iter().zip(&committed.steps).map(|(step, done)| StepDoc::new(step, done, values)).collect(),
        }
    }
}

/// The operations that ran.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
enum Branch {
    Success,
    Failure,
}

/// The type of an operation.
#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum OperationType {
    Get,
    Put,
    Delete,
}

/// The result of an operation.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = OperationResult))]
#[serde(rename_all = "camelCase")]
struct StepDoc<'a> {
    op: OperationType,
    #[cfg_attr(test, schema(value_type = types::Name))]
    path: &'a Name,
    /// The version that was read or written; 0 if there was no value to read or to delete.
    #[cfg_attr(test, schema(value_type = types::Version))]
    version: Version,
    /// The value that was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = types::Json))]
    value: Option<JsonValue<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<types::Encoding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u32>,
    /// The response is to a retry, and the value that was read is no longer stored.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, schema(required = false))]
    forgotten: bool,
}

impl<'a> StepDoc<'a> {
    fn new(step: &'a Step, done: &'a TxnStepResult, values: &mut Values) -> StepDoc<'a> {
        let (version, content) = (done.version, done.content.as_ref());
        let (value, encoding) = content.map(|content| values.show(&content.content_type, &content.value)).unzip();
        StepDoc {
            op: match step.act {
                Act::Get => OperationType::Get,
                Act::Put(_) | Act::PutKeepingType(_) => OperationType::Put,
                Act::Delete => OperationType::Delete,
            },
            path: &step.key.name,
            version,
            value,
            encoding: encoding.flatten(),
            content_type: content.map(|content| content.content_type.as_str()),
            size: content.map(|content| content.value.len() as u32),
            forgotten: step.act == Act::Get && content.is_none() && version > Version(0),
        }
    }
}
