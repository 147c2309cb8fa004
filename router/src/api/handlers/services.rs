//! Services: instances that clients find by the name of the service.
//!
//! An instance is bound to a session of its client (`sessionId`), or has a `ttl` of its own. For the second kind the
//! gateway opens a session for this instance alone: heartbeats keep it alive, and it is closed with the instance. So
//! there is only one kind of deadline, and a heartbeat costs no more than a session's keep-alive.
//!
//! `PUT` has all fields of an instance and is idempotent: if nothing is new, nothing changes, and the instance's own
//! session stays if it is alive and has the same `ttl`. The last client that registers an id has it.

use std::time::Duration;

use serde::Deserialize;
use wardlock_placement::ClusterVersion;
use wardlock_protocol::{
    Answer, ClientInfo, Command, Deregistered, InstanceSpec, InstanceView, Key, Metadata, Millis, Name, Outcome, Query,
    Register, Registered, SessionId, limits,
};
use wardlock_wire::KeptAlive;

use super::{page_end, page_size};
use crate::api::{
    Api, Backend, Call, CallResult, Code, Problem, Reply,
    consistency::Consistency,
    documents::{
        common::{Seconds, Text},
        services::{
            DeregisteredDoc, HeartbeatDoc, InstanceDoc, ListedInstance, Page, RegisteredDoc, ServiceDoc, ServiceList,
        },
    },
    input::ReadRequest,
    outcome,
    path::PREFIX,
    reply::segment,
    types::{self, Optional},
};

#[cfg(test)]
pub(crate) mod spec;

/// The timeout for closing an unused session. It expires anyway.
const CLOSING: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ListServicesRequest {
    /// Only names with this prefix.
    prefix: Option<types::Prefix>,
    after: Option<types::PageCursor>,
    limit: Option<types::Limit>,
    consistency: Option<types::Consistency>,
    max_age: Option<types::MaxAge>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ListInstancesRequest {
    /// Only instances that are not critical.
    healthy: Option<bool>,
    /// Only instances with this tag.
    tag: Option<types::Label>,
    /// On a socket: leaves out what a client does not need to call an instance, and the fields that have their defaults.
    brief: Option<bool>,
    after: Option<types::PageCursor>,
    limit: Option<types::Limit>,
    consistency: Option<types::Consistency>,
    max_age: Option<types::MaxAge>,
}

/// An instance. Send either `sessionId` or `ttl`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RegisterRequest {
    address: types::Address,
    port: types::Port,
    weight: Option<types::Weight>,
    /// Clients can select instances by these tags.
    tags: Option<types::Tags>,
    metadata: Option<types::Metadata>,
    /// By default `passing`.
    health: Option<types::InstanceHealth>,
    /// The session with which the instance expires.
    session_id: Option<types::SessionId>,
    /// The instance expires after this time without a heartbeat.
    ttl: Option<types::Ttl>,
}

/// The health of an instance.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct HeartbeatRequest {
    /// By default it stays as it is.
    health: Option<types::InstanceHealth>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct DeregisterRequest {
    /// Only if the instance belongs to this session.
    session_id: Option<types::SessionId>,
}

/// An instance stays registered while its client's session lives, or while heartbeats renew its own TTL.
enum Lifetime {
    Session(SessionId),
    Ttl(Millis),
}

impl Lifetime {
    fn of(session: Option<SessionId>, ttl: Option<Millis>) -> Result<Lifetime, Problem> {
        match (session, ttl) {
            (Some(session), None) => Ok(Lifetime::Session(session)),
            (None, Some(ttl)) => Ok(Lifetime::Ttl(ttl)),
            (None, None) => {
                let detail =
                    "sessionId or ttl is required: the instance expires with its session, or without heartbeats";
                Err(Code::MissingField.because(detail).with("field", "ttl"))
            }
            (Some(_), Some(_)) => Err(Problem::field("ttl", "send sessionId or ttl, not both")),
        }
    }
}

impl<B: Backend> Api<B> {
    pub(crate) async fn list_services(&self, request: ListServicesRequest, call: &Call<'_>) -> CallResult {
        let consistency = Consistency::of(request.consistency, request.max_age)?;
        let prefix = request.prefix.value().unwrap_or_default();
        let (after, limit) = (request.after.value(), page_size(request.limit));
        let query = Query::Services { prefix, after, limit };
        let (answer, age, token) = self.ask_list(query, consistency, call.timeout).await?;
        let Answer::Services(found) = answer else { return Err(Problem::unexpected_answer()) };
        let next = page_end(&found, limit).map(|last| &last.service);
        let services =
            found.iter().map(|of| ServiceDoc { service: &of.service, total: of.total, healthy: of.healthy }).collect();
        age.on(Reply::ok(&ServiceList { services, next, token }))
    }

    pub(crate) async fn list_instances(
        &self,
        service: Name,
        request: ListInstancesRequest,
        call: &Call<'_>,
    ) -> CallResult {
        let consistency = Consistency::of(request.consistency, request.max_age)?;
        let is_brief = request.brief == Some(true);
        if is_brief && !call.on_socket {
            return Err(Problem::field("brief", "brief needs a socket"));
        }
        let (healthy, tag) = (request.healthy == Some(true), request.tag.value());
        let (after, limit) = (request.after.value(), page_size(request.limit));
        let query = Query::Service { key: Key::service(service.clone()), healthy, tag, after, limit };
        let (answer, age, token) = self.ask_list(query, consistency, call.timeout).await?;
        let Answer::Service(page) = answer else { return Err(Problem::unexpected_answer()) };
        let next = page.instances.last().filter(|_| page.more).map(|last| &last.instance);
        let show = |view| if is_brief { ListedInstance::brief(view) } else { ListedInstance::whole(&service, view) };
        age.on(Reply::ok(&Page {
            service: ServiceDoc { service: &service, total: page.total, healthy: page.healthy },
            instances: page.instances.iter().map(show).collect(),
            next,
            revision: page.revision,
            token,
        }))
    }

    pub(crate) async fn get_instance(
        &self,
        service: Name,
        id: Name,
        request: ReadRequest,
        call: &Call<'_>,
    ) -> CallResult {
        let consistency = Consistency::of(request.consistency, request.max_age)?;
        let query = Query::Instance { key: Key::service(service.clone()), instance: id };
        let (answer, age) = self.ask(query, consistency, call.timeout).await?;
        let Answer::Instance(found) = answer else { return Err(Problem::unexpected_answer()) };
        age.on(match found {
            Some(view) => Reply::ok(&InstanceDoc::new(&service, &view)),
            None => Err(missing()),
        })
    }

    async fn read_instance(&self, service: &Name, id: &Name, call: &Call<'_>) -> Result<Option<InstanceView>, Problem> {
        let query = Query::Instance { key: Key::service(service.clone()), instance: id.clone() };
        match self.backend().read(query, call.timeout).await? {
            Answer::Instance(found) => Ok(found),
            _ => Err(Problem::unexpected_answer()),
        }
    }

    pub(crate) async fn register_instance(
        &self,
        service: Name,
        id: Name,
        request: RegisterRequest,
        call: &Call<'_>,
    ) -> CallResult {
        let spec = InstanceSpec {
            address: request.address.0,
            port: request.port.0,
            tags: sorted_tags(request.tags),
            weight: request.weight.value().unwrap_or(1),
            metadata: request.metadata.value().unwrap_or_default(),
        };
        let health = request.health.value().unwrap_or_default();
        let (session, ttl) = (request.session_id.value(), request.ttl.value());
        check_id(&id)?;
        let lifetime = Lifetime::of(session, ttl)?;
        let read = |query, timeout| self.backend().read(query, call.timeout.min(timeout));
        let spelling = self.shared.spellings.check(&service, read).await;
        spelling.map_err(|error| Code::InvalidName.because(error.to_string()))?;
        let key = Key::service(service);
        let about = [key.name.as_str().as_bytes(), id.as_str().as_bytes()];
        let request = call.request("put-instance", &about, &(&spec, health, session, ttl));
        let request = request.unwrap_or_else(|| self.backend().random_key());
        let register = |session, private| {
            let (key, instance, spec) = (key.clone(), id.clone(), spec.clone());
            Register { request, key, instance, session, private, spec, health }
        };
        let (session, done, is_new) = match lifetime {
            Lifetime::Session(session) => {
                // Before cluster version 8, a shard does not say whether an id is new.
                let (command, is_new) = if self.backend().shard_map().roster.cluster_version >= ClusterVersion::LATEST {
                    (Command::StoreInstance(register(session, false)), false)
                } else {
                    let present = self.read_instance(&key.name, &id, call).await?;
                    (Command::Register(register(session, false)), present.is_none())
                };
                match self.backend().write(command, call.timeout).await? {
                    Outcome::InstanceCreated(done) => (session, done, true),
                    Outcome::Registered(done) => (session, done, is_new),
                    other => return Err(outcome::refusal(other)),
                }
            }
            Lifetime::Ttl(ttl) => {
                self.register_for(ttl, &key.name, &id, call, |session| Command::Register(register(session, true)))
                    .await?
            }
        };
        if let Some(replaced) = done.replaced {
            self.close(replaced).await;
        }
        let (private, registered, revision) = (ttl.is_some(), done.registered, done.revision);
        let view = InstanceView {
            instance: id,
            spec,
            session,
            private,
            ttl: ttl.unwrap_or_default(),
            health,
            registered,
            revision,
        };
        let instance = InstanceDoc::new(&key.name, &view).with_ttl(ttl);
        let document = RegisteredDoc { success: true, instance };
        if !is_new {
            return Reply::ok(&document);
        }
        let (service, id) = (segment(&key.name), segment(&view.instance));
        Reply::created(&document, format!("{PREFIX}/services/{service}/instances/{id}"))
    }

    /// Registers an instance with its own session: the one that it has, if it is alive and has this TTL, or a new one.
    /// Also returns whether the id is new.
    async fn register_for(
        &self,
        ttl: Millis,
        service: &Name,
        id: &Name,
        call: &Call<'_>,
        register: impl Fn(SessionId) -> Command,
    ) -> Result<(SessionId, Registered, bool), Problem> {
        let present = self.read_instance(service, id, call).await?;
        let is_new = present.is_none();
        if let Some(InstanceView { session, .. }) = present.filter(|present| present.private && present.ttl == ttl)
            && self.backend().keep_alive(session, call.timeout).await? == KeptAlive::Alive
        {
            match self.backend().write(register(session), call.timeout).await? {
                Outcome::Registered(done) => return Ok((session, done, is_new)),
                // Another client has removed the instance meanwhile, and so closed its session.
                Outcome::NotAttached | Outcome::Closing | Outcome::Ended | Outcome::UnknownSession => {}
                other => return Err(outcome::refusal(other)),
            }
        }
        let session = self.open_for(ttl, service, id, call).await?;
        // If the answer is lost, the instance may be registered with this session. A retry finds out; otherwise the
        // session expires.
        match self.backend().write(register(session), call.timeout).await? {
            // Another client may have registered the id since it was read.
            Outcome::Registered(done) => Ok((session, done, is_new && done.replaced.is_none())),
            other => {
                self.close(session).await;
                Err(outcome::refusal(other))
            }
        }
    }

    async fn open_for(&self, ttl: Millis, service: &Name, id: &Name, call: &Call<'_>) -> Result<SessionId, Problem> {
        let fresh = self.backend().new_session_id();
        // With a key, a retry must get the same session, so the session id is made from the key.
        let about = [service.as_str().as_bytes(), id.as_str().as_bytes()];
        let session = match call.keyed("instance-session", &about) {
            Some(key) => SessionId::new(fresh.incarnation(), key),
            None => fresh,
        };
        let holder = ClientInfo { client_id: client_id(service, id), ttl, metadata: about_instance(service, id) };
        match self.backend().write(Command::OpenSession { session, holder }, call.timeout).await? {
            Outcome::Opened { .. } => Ok(session),
            other => Err(outcome::refusal(other)),
        }
    }

    /// Closes an instance's own session. If that fails, the session expires.
    async fn close(&self, session: SessionId) {
        if let Err(error) = self.backend().finish(Command::CloseSession { session }, CLOSING).await {
            tracing::debug!(%session, %error, "the session of an instance could not be closed and will expire");
        }
    }

    /// Keeps an instance alive. Its health is written only if it has changed.
    pub(crate) async fn send_heartbeat(
        &self,
        service: Name,
        id: Name,
        request: HeartbeatRequest,
        call: &Call<'_>,
    ) -> CallResult {
        let Some(view) = self.read_instance(&service, &id, call).await? else { return Err(missing()) };
        if !view.private {
            let detail = "the instance lives as long as its session; report its health by PUT";
            let problem = Code::SessionBound.because(detail);
            return Err(problem.with("sessionId", view.session.to_string()));
        }
        if self.backend().keep_alive(view.session, call.timeout).await? != KeptAlive::Alive {
            return Err(Code::InstanceEnded.because("it had no heartbeat within its ttl; register it again"));
        }
        let (mut health, mut revision) = (view.health, view.revision);
        if let Some(new) = request.health.value().filter(|new| *new != health) {
            let about = [service.as_str().as_bytes(), id.as_str().as_bytes()];
            let request = call.request("heartbeat", &about, &new).unwrap_or_else(|| self.backend().random_key());
            let (key, instance, session) = (Key::service(service.clone()), id.clone(), view.session);
            let report = Command::ReportHealth { request, key, instance, session, health: new };
            match self.backend().write(report, call.timeout).await? {
                Outcome::HealthReported { revision: at } => (health, revision) = (new, at),
                other => return Err(outcome::refusal(other)),
            }
        }
        Reply::ok(&HeartbeatDoc {
            success: true,
            service: &service,
            instance_id: &id,
            session_id: Text(view.session),
            ttl: Seconds(view.ttl),
            health: health.name(),
            revision,
        })
    }

    pub(crate) async fn deregister_instance(
        &self,
        service: Name,
        id: Name,
        request: DeregisterRequest,
        call: &Call<'_>,
    ) -> CallResult {
        let session = request.session_id.value();
        check_id(&id)?;
        let about = [service.as_str().as_bytes(), id.as_str().as_bytes()];
        let request = call.request("delete-instance", &about, &session);
        let request = request.unwrap_or_else(|| self.backend().random_key());
        let (key, instance) = (Key::service(service.clone()), id.clone());
        match self.backend().write(Command::Deregister { request, key, instance, session }, call.timeout).await? {
            Outcome::Deregistered(Deregistered { revision, private }) => {
                if let Some(private) = private {
                    self.close(private).await;
                }
                Reply::ok(&DeregisteredDoc { success: true, service: &service, instance_id: &id, revision })
            }
            other => Err(outcome::refusal(other)),
        }
    }
}

fn missing() -> Problem {
    outcome::refusal(Outcome::NoInstance)
}

/// The client id of an instance's own session: `service/instance`, cut to the allowed length.
fn client_id(service: &Name, id: &Name) -> String {
    let mut text = format!("{service}/{id}");
    let end = (0..=limits::LABEL_BYTES).rev().find(|at| text.is_char_boundary(*at));
    text.truncate(end.unwrap_or_default());
    text
}

/// The metadata of an instance's own session.
fn about_instance(service: &Name, id: &Name) -> Metadata {
    [("opened-for", "instance"), ("service", service.as_str()), ("instance", id.as_str())]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

fn check_id(id: &Name) -> Result<(), Problem> {
    let (most, length) = (limits::LABEL_BYTES, id.as_str().len());
    if length <= most {
        return Ok(());
    }
    Err(Code::InvalidName.because(format!("an instance's id has at most {most} bytes, not {length}")))
}

/// The tags, sorted and without duplicates.
fn sorted_tags(tags: Option<types::Tags>) -> Vec<String> {
    let mut tags: Vec<String> = tags.value().into_iter().flatten().map(|tag| tag.0).collect();
    tags.sort_unstable();
    tags.dedup();
    tags
}
