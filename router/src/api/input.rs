//! Reads a body or a query into the request type of a call.
//!
//! A request type derives `Deserialize`, and its fields have the [`types`](super::types) that check themselves. The
//! deserializer here differs from `serde_json`'s in what an API needs:
//!
//! - An error has a [`Code`](super::Code) and names its field, such as `locks[2].mode`. Unknown and duplicate fields
//!   are errors.
//! - `null` counts as absent, a number may stand in quotes, and a body may be in UTF-16 or have a byte order mark, as
//!   Windows writes files. Each of these has one meaning only.
//! - The same types are read from a query, where everything is a string and a list is a repeated parameter.
//!
//! `#[serde(flatten)]` is not supported. Fields that several calls share have their rule and their description in
//! their type, so they take one line in each request.

mod field;
mod object;

use std::marker::PhantomData;

use serde::{Deserialize, de::DeserializeOwned};

pub(crate) use self::{
    field::{Input, read_field},
    object::{Object, in_utf8},
};
use super::{Call, Problem, types};

/// Maximum size of a body in bytes, except for configuration values and transactions.
pub const BODY_BYTES: usize = 64 * 1024;

/// A request without fields.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct EmptyRequest {}

/// A read without further parameters.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ReadRequest {
    pub(crate) consistency: Option<types::Consistency>,
    pub(crate) max_age: Option<types::MaxAge>,
}

/// Reads a request from the body. A parameter in the query is refused, because it would have no effect.
pub(crate) fn body<T: DeserializeOwned>(call: &Call<'_>) -> Result<T, Problem> {
    query::<EmptyRequest>(call)?;
    json(call.body)
}

/// Reads a request from the query.
pub(crate) fn query<T: DeserializeOwned>(call: &Call<'_>) -> Result<T, Problem> {
    Object::query(call.query)?.read()
}

/// Reads a JSON object. No bytes are an object without fields.
pub(crate) fn json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    Object::json(&in_utf8(bytes))?.read()
}

/// Reads the value of a header, like a parameter of a query.
pub(crate) fn header<T: DeserializeOwned>(name: &str, text: &str) -> Result<T, Problem> {
    read_field(name, Input::Text(text.into()), PhantomData)
}

/// Converts the items of a list. An error names its item.
pub(crate) fn each<T, U>(
    list: &str,
    items: Vec<T>,
    convert: impl Fn(T) -> Result<U, Problem>,
) -> Result<Vec<U>, Problem> {
    let items = items.into_iter().enumerate();
    items.map(|(index, item)| convert(item).map_err(|problem| problem.within(format!("{list}[{index}]")))).collect()
}
