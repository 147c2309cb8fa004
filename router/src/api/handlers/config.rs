//! Configuration: values by path, with their versions.
//!
//! A value is bytes with a media type. It is written in one of two ways:
//!
//! - Raw: a `PUT` with a `Content-Type` other than JSON, or with `?raw` and any type. The type is stored with the
//!   value.
//! - In a JSON document, `{"value": …}`: a string, or any JSON if the `contentType` is JSON. Other bytes are sent in
//!   base64, with `"encoding": "base64"`. On a socket, any value can be [attached](crate::api::attached) instead.
//!
//! A read returns it in the same two ways: in a JSON document, which with `?exact` keeps every byte, or raw with `?raw`.
//! Every response that has a version
//! also has it as `ETag`.
//!
//! A change can require the version that it replaces: by `If-Match` or `If-None-Match`, which fail with 412, or by
//! `expectedVersion`, which fails with 409. `expectedVersion` 0 means that the path must have no value.

use http::{HeaderValue, header};
use serde::{Deserialize, Serialize};
use wardlock_client::WatchToken;
use wardlock_placement::ClusterVersion;
use wardlock_protocol::{
    Answer, Change, Command, ConfigView, Configure, Configured, Content, Key, Name, Outcome, Query, Version, limits,
};

use self::value::{document, file, kept_type, plain};
use super::{page_end, page_size};
use crate::api::{
    Api, Backend, Call, CallResult, Code, Problem, Reply,
    consistency::Consistency,
    documents::{
        common::Text,
        config::{ConfigDoc, ConfiguredDoc, Form, ListedConfigDoc, Values, VersionDoc},
    },
    input::{self, Object},
    media_type, outcome,
    path::PREFIX,
    precondition::{Condition, HeaderConditions, mismatch, no_value},
    reply::segment,
    types::{self, Optional},
};

#[cfg(test)]
pub(crate) mod spec;
pub(crate) mod value;

/// Maximum size of a body with a value.
pub(crate) const BODY_BYTES: usize = limits::CONFIG_VALUE_BYTES + (64 << 10);

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct GetConfigRequest {
    /// Returns the value itself, without a document.
    raw: Option<bool>,
    /// Returns the value as a string with its `encoding`, so that JSON keeps every byte, too.
    exact: Option<bool>,
    /// An earlier version; the last 32 are stored.
    version: Option<types::Version>,
    /// Lists the stored versions, without values. Cannot be combined with `raw` or `version`.
    versions: Option<bool>,
    consistency: Option<types::Consistency>,
    max_age: Option<types::MaxAge>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ListConfigsRequest {
    /// Only paths with this prefix.
    prefix: Option<types::Prefix>,
    after: Option<types::PageCursor>,
    limit: Option<types::Limit>,
    consistency: Option<types::Consistency>,
    max_age: Option<types::MaxAge>,
}

/// The query of a `PUT`. It decides whether the body is a [`PutConfigRequest`] or the value itself.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct PutConfigOptions {
    /// The body is the value itself, of any type.
    raw: Option<bool>,
    /// The version that the path must have; 0 if it must have no value.
    expected_version: Option<types::Version>,
}

/// The new value of a path.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct PutConfigRequest {
    /// A string, or any JSON if `contentType` is JSON or absent; at most 1 MiB. JSON is stored as it is written, except
    /// for white space between tokens.
    #[cfg_attr(test, schema(required, value_type = types::Json))]
    value: Option<types::Json>,
    /// The media type, which is stored with the value. By default `text/plain; charset=utf-8`, or `application/json` if
    /// the value is not a string.
    content_type: Option<types::Label>,
    /// `base64` if the value is bytes in base64, or `text` if it is a string to store as it is, whatever its type.
    encoding: Option<types::Encoding>,
    /// If the path has a value of another type than the two defaults, the new value gets that type.
    keep_type: Option<bool>,
    /// The version that the path must have; 0 if it must have no value.
    expected_version: Option<types::Version>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct DeleteConfigRequest {
    /// The version that the path must have.
    expected_version: Option<types::Version>,
}

/// The version to restore.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RollbackConfigRequest {
    version: types::Version,
    /// The version that the path must have.
    expected_version: Option<types::Version>,
}

impl<B: Backend> Api<B> {
    pub(crate) async fn get_config(&self, path: Name, request: GetConfigRequest, call: &Call<'_>) -> CallResult {
        let (raw, version) = (request.raw == Some(true), request.version.value());
        let consistency = Consistency::of(request.consistency, request.max_age)?;
        if raw && call.on_socket {
            return Err(Problem::field("raw", "a socket returns values in documents only: leave out raw"));
        }
        if request.versions == Some(true) {
            if raw || version.is_some() {
                return Err(Problem::field("versions", "versions cannot be combined with raw or version"));
            }
            return self.versions(path, consistency, call).await;
        }
        let query = Query::Config { key: Key::config(path), version };
        let (answer, age) = self.ask(query, consistency, call.timeout).await?;
        let Answer::Config(found) = answer else { return Err(Problem::unexpected_answer()) };
        age.on(value(found, version, raw, Form::of(request.exact, call), call))
    }

    async fn versions(&self, path: Name, consistency: Consistency, call: &Call<'_>) -> CallResult {
        let query = Query::Versions { key: Key::config(path.clone()) };
        let (answer, age) = self.ask(query, consistency, call.timeout).await?;
        let Answer::Versions(versions) = answer else { return Err(Problem::unexpected_answer()) };
        age.on(match versions.is_empty() {
            true => Err(no_value(None)),
            false => Reply::ok(&History { path: &path, versions: versions.iter().map(VersionDoc::from).collect() }),
        })
    }

    pub(crate) async fn list_configs(&self, request: ListConfigsRequest, call: &Call<'_>) -> CallResult {
        let consistency = Consistency::of(request.consistency, request.max_age)?;
        let prefix = request.prefix.value().unwrap_or_default();
        let (after, limit) = (request.after.value(), page_size(request.limit));
        let query = Query::Configs { prefix, after, limit };
        let (Answer::Configs(found), age, token) = self.ask_list(query, consistency, call.timeout).await? else {
            return Err(Problem::unexpected_answer());
        };
        let next = page_end(&found, limit).map(|last| &last.path);
        let configs = found.iter().map(ListedConfigDoc::from).collect();
        age.on(Reply::ok(&Listing { configs, next, token }))
    }

    pub(crate) async fn put_config(&self, path: Name, options: PutConfigOptions, call: &Call<'_>) -> CallResult {
        let raw = options.raw == Some(true);
        if raw && call.is_json {
            return Err(Problem::field("raw", "batches and sockets take values in documents only: {\"value\": …}"));
        }
        let mut condition = Condition::of(call, options.expected_version.value())?;
        let mut keeps_type = false;
        let content = match (call.is_json, call.headers.get(header::CONTENT_TYPE)) {
            (false, Some(given)) if raw || !media_type::is_document(given) => plain(call.body, given)?,
            (false, None) if raw => plain(call.body, &HeaderValue::from_static(Content::BYTES))?,
            (false, None) if !call.body.is_empty() && !is_document(call.body) => file(call.body)?,
            _ => {
                let explain = |problem| explain_bare_value(problem, call);
                let request: PutConfigRequest = input::json(call.body).map_err(explain)?;
                condition = condition.and(request.expected_version.value())?;
                keeps_type = request.keep_type == Some(true);
                document(request.value, request.content_type, request.encoding, call.attached).map_err(explain)?
            }
        };
        self.configure(path, "put-config", Change::Put(content), keeps_type, condition, call).await
    }

    pub(crate) async fn delete_config(&self, path: Name, request: DeleteConfigRequest, call: &Call<'_>) -> CallResult {
        let condition = Condition::of(call, request.expected_version.value())?;
        self.configure(path, "delete-config", Change::Delete, false, condition, call).await
    }

    pub(crate) async fn rollback_config(
        &self,
        path: Name,
        request: RollbackConfigRequest,
        call: &Call<'_>,
    ) -> CallResult {
        let condition = Condition::of(call, request.expected_version.value())?;
        self.configure(path, "rollback-config", Change::Rollback { to: request.version.0 }, false, condition, call)
            .await
    }

    async fn configure(
        &self,
        path: Name,
        op: &str,
        change: Change,
        keeps_type: bool,
        condition: Condition,
        call: &Call<'_>,
    ) -> CallResult {
        let (is_put, bytes) = (change.content().is_some(), change.content().map_or(0, |content| content.value.len()));
        // Before cluster version 8, a shard neither keeps a type nor says whether a value is new.
        let can_store = self.backend().shard_map().roster.cluster_version >= ClusterVersion::LATEST;
        let only = condition.only();
        let allows_several = only.is_none() && condition.is_some();
        let before = match allows_several || is_put && !can_store && (keeps_type || only.is_none()) {
            true => self.stored_versions(&path, call).await?,
            false => Vec::new(),
        };
        let expected = match only {
            None if condition.is_some() => Some(condition.check(live(before.first()), &change)?),
            only => only,
        };
        let _slot = self.reserve_write(bytes, call.left_to_begin()).await?;
        // The ids come from the change as it was sent, because a retry may find another type.
        let sent = change.clone();
        let request = |attempt: u64| {
            let about = [path.as_str().as_bytes(), &attempt.to_be_bytes()];
            let about = &about[..if attempt == 0 { 1 } else { 2 }];
            call.request(op, about, &(&sent, &condition)).unwrap_or_else(|| self.backend().random_key())
        };
        let change = match (change, kept_type(&before)) {
            (Change::Put(content), _) if can_store => Change::Store { content, keeps_type },
            (Change::Put(content), Some(content_type)) if keeps_type => {
                Change::Put(Content { content_type, ..content })
            }
            (change, _) => change,
        };
        let (done, is_new) = self.change(&path, request, change, expected, &condition, call).await?;
        let is_new = match is_new {
            Some(is_new) => is_new,
            None => is_put && !can_store && self.replaced_by(&path, done.version, before, call).await == Version(0),
        };
        let document = ConfiguredDoc::new(&path, &done);
        let reply = match is_put && is_new {
            true => Reply::created(&document, format!("{PREFIX}/config/{}", segment(&path)))?,
            false => Reply::ok(&document)?,
        };
        Ok(reply.tagged(done.version))
    }

    /// The version that a put has replaced, by the versions that were stored `before` it; 0 if the path had no value.
    async fn replaced_by(&self, path: &Name, put: Version, before: Vec<ConfigView>, call: &Call<'_>) -> Version {
        // In a retry, the put is older than the current version.
        let previous = |versions: &[ConfigView]| live(versions.iter().find(|view| view.version < put));
        let latest = before.first().map_or(0, |latest| latest.version.0);
        if previous(&before) > Version(0) || put.0 <= latest + 1 {
            return previous(&before);
        }
        // Another client may have created the path in between. The put has succeeded, so a failed read is no error.
        let query = Query::Versions { key: Key::config(path.clone()) };
        match self.backend().read(query, call.left()).await {
            Ok(Answer::Versions(versions)) => previous(&versions),
            _ => Version(0),
        }
    }

    /// The stored versions of a path, newest first.
    async fn stored_versions(&self, path: &Name, call: &Call<'_>) -> Result<Vec<ConfigView>, Problem> {
        let query = Query::Versions { key: Key::config(path.clone()) };
        match self.backend().read(query, call.left_to_begin()).await? {
            Answer::Versions(versions) => Ok(versions),
            _ => Err(Problem::unexpected_answer()),
        }
    }

    /// Changes a path that has the expected version. If another client was faster, it tries again while the condition
    /// holds. Also returns whether the path had no value, if the outcome or the expected version tells.
    async fn change(
        &self,
        path: &Name,
        request: impl Fn(u64) -> u128,
        change: Change,
        mut expected: Option<Version>,
        condition: &Condition,
        call: &Call<'_>,
    ) -> Result<(Configured, Option<bool>), Problem> {
        let mut attempt = 0_u64;
        loop {
            // A shard stores the refusal of a request, too, so each attempt needs a request id of its own. A retry
            // computes the same ids.
            let request = request(attempt);
            let ask = Configure { request, key: Key::config(path.clone()), change: change.clone(), expected };
            match self.backend().write(Command::Configure(ask), call.left()).await? {
                Outcome::Created(done) => return Ok((done, Some(true))),
                Outcome::Configured(done) => return Ok((done, expected.map(|expected| expected == Version(0)))),
                Outcome::VersionMismatch { current } => expected = Some(condition.check(current, &change)?),
                Outcome::NoConfig => {
                    let to = if let Change::Rollback { to } = change { Some(to) } else { None };
                    return Err(no_value(to).with("success", false));
                }
                other => return Err(outcome::refusal(other)),
            }
            attempt += 1;
        }
    }
}

/// The current version of a path; 0 if it has no value.
fn live(last: Option<&ConfigView>) -> Version {
    last.filter(|last| !last.deleted).map_or(Version(0), |last| last.version)
}

/// Tells a caller that has sent the value itself as the body how to store it.
fn explain_bare_value(problem: Problem, call: &Call<'_>) -> Problem {
    if is_document(call.body) {
        problem
    } else if call.is_json {
        problem.advising(r#"send the value as {"value": …}"#)
    } else {
        problem.advising(r#"send the value as {"value": …}, or add ?raw to the URL to store the body as it is"#)
    }
}

/// Whether a body without a content type is a document with a value. `curl -T` sends files without a type.
fn is_document(body: &[u8]) -> bool {
    Object::json(&input::in_utf8(body)).is_ok_and(|object| object.has("value") || object.has("contentType"))
}

/// The response to a read of one value.
fn value(found: Option<ConfigView>, version: Option<Version>, raw: bool, form: Form, call: &Call<'_>) -> CallResult {
    let Some(found) = found.filter(|found| !found.deleted) else { return Err(no_value(version)) };
    let conditions = HeaderConditions::of_read(call.headers);
    if !conditions.are_met(found.version) {
        return Err(mismatch(Code::PreconditionFailed, found.version));
    }
    if conditions.is_known(found.version) {
        return Ok(Reply::not_modified(found.version));
    }
    if raw {
        let value = found.value.as_deref().unwrap_or_default();
        return Ok(Reply::value(value.to_vec(), found.content_type).tagged(found.version));
    }
    let mut values = Values::new(form);
    let document = ConfigDoc::new(&found, &mut values);
    Ok(values.reply(&document)?.tagged(found.version))
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConfigHistory))]
pub(crate) struct History<'a> {
    #[cfg_attr(test, schema(value_type = types::Name))]
    path: &'a Name,
    /// Newest first.
    versions: Vec<VersionDoc<'a>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConfigList))]
pub(crate) struct Listing<'a> {
    configs: Vec<ListedConfigDoc<'a>>,
    /// Pass this as `after` to get the next page. Null on the last page.
    #[cfg_attr(test, schema(required, value_type = Option<types::Name>))]
    next: Option<&'a Name>,
    /// Watch from this token to get all later changes. Absent in stale pages.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = types::WatchToken))]
    token: Option<Text<WatchToken>>,
}
