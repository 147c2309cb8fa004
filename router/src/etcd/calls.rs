//! Routes each gRPC call to its handler, on behalf of its caller.

use std::{future::poll_fn, pin::pin, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::BoxStream,
};
use h2::RecvStream;
use http::{
    HeaderMap, Method, Request,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use wardlock_link::requests::Protocol;
use wardlock_protocol::Secret;
use wardlock_wire::{
    RequestKind,
    access::{BEARER_BYTES, Credential, Proof},
    policy::AccessMode,
};

use super::{
    REFUSALS,
    connection::Connection,
    grpc::{Incoming, MEDIA_TYPE, Outgoing, decode, encode, time_limit},
    health, leases,
    locks::{Locks, TIMEOUT},
    messages::{AuthenticateRequest, AuthenticateResponse, NO_REVISION, header},
    status::{AUTH_FAILED, AUTH_OFF, Code, DEADLINE, GONE, INVALID_TOKEN, NO_QUORUM, STOPPING, Status, unsupported},
    watch,
};
use crate::api::{Backend, Op, Origin};

/// The time that a call waits for the first shard map of a new gateway, because Go's client does not retry a write.
const MAP_TIMEOUT: Duration = Duration::from_secs(3);
const MAP_POLL: Duration = Duration::from_millis(10);
/// A write gives up as much as one backoff before its timeout. With this margin the call ends at its deadline, as in etcd.
const PAST_DEADLINE: Duration = Duration::from_millis(120);

/// The encoded messages of a streaming response.
pub(super) type Responses<'a> = BoxStream<'a, Result<Bytes, Status>>;

type Handler<'a, B> = fn(Locks<'a, B>, Bytes) -> BoxFuture<'a, Result<Bytes, Status>>;

/// A call in flight.
pub(super) struct Call<'a, B> {
    pub(super) connection: &'a Connection<'a, B>,
    /// Whether the client has cancelled the call, or has disconnected.
    pub(super) gone: CancellationToken,
    /// Whether it should fail rather than wait while its shard has no leader.
    pub(super) requires_leader: bool,
    deadline: Option<Instant>,
    credential: Credential,
    headers: &'a HeaderMap,
}

/// The `op` label and the handler of a method with one request and one response.
fn unary<'a, B: Backend>(path: &str) -> Option<(&'static str, Handler<'a, B>)> {
    macro_rules! handler {
        ($name:ident) => {
            Some((concat!("etcd_", stringify!($name)), |locks, request| {
                async move { Ok(encode(&locks.$name(decode(request)?).await?)) }.boxed()
            }))
        };
    }
    match path {
        "/etcdserverpb.KV/Txn" => handler!(txn),
        "/etcdserverpb.KV/Put" => handler!(put),
        "/etcdserverpb.KV/Range" => handler!(range),
        "/etcdserverpb.KV/DeleteRange" => handler!(delete),
        "/etcdserverpb.Lease/LeaseGrant" => handler!(lease_grant),
        "/etcdserverpb.Lease/LeaseRevoke" => handler!(lease_revoke),
        "/etcdserverpb.Lease/LeaseTimeToLive" => handler!(lease_ttl),
        "/etcdserverpb.Maintenance/Status" => handler!(status),
        "/etcdserverpb.Maintenance/Alarm" => handler!(alarm),
        "/v3lockpb.Lock/Lock" => handler!(lock),
        "/v3lockpb.Lock/Unlock" => handler!(unlock),
        "/v3electionpb.Election/Campaign" => handler!(campaign),
        "/v3electionpb.Election/Proclaim" => handler!(proclaim),
        "/v3electionpb.Election/Leader" => handler!(leader),
        "/v3electionpb.Election/Resign" => handler!(resign),
        _ => None,
    }
}

/// The kind of the request with this `op` label. Of the transactions that are served, nearly all are acquires.
fn kind_of(op: &str) -> RequestKind {
    match op {
        "etcd_txn" | "etcd_lock" | "etcd_campaign" => RequestKind::Acquire,
        "etcd_range" | "etcd_lease_ttl" | "etcd_leader" => RequestKind::Read,
        "etcd_keep_alive" => RequestKind::KeepAlive,
        "etcd_watch" | "etcd_observe" | "etcd_status" | "etcd_alarm" | "etcd_other" => RequestKind::Other,
        _ => RequestKind::Write,
    }
}

/// Runs a call to its end.
pub(super) async fn answer<'a, B: Backend>(
    connection: &'a Connection<'a, B>,
    request: Request<RecvStream>,
    mut outgoing: Outgoing,
) {
    let (head, body) = request.into_parts();
    let answered = async {
        // No web page can send this type without a preflight.
        let is_grpc = head.headers.get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(MEDIA_TYPE.as_bytes()));
        if head.method != Method::POST || !is_grpc {
            return Err(Code::InvalidArgument.with("this port serves only gRPC"));
        }
        let credential = Credential { bearer: bearer(&head.headers)?, ..Credential::of(connection.proof.clone()) };
        let requires_leader = head.headers.get("hasleader").is_some_and(|value| value == "true");
        let deadline = time_limit(&head.headers).and_then(|limit| Instant::now().checked_add(limit));
        let call = Call {
            connection,
            requires_leader,
            deadline,
            gone: CancellationToken::new(),
            credential,
            headers: &head.headers,
        };
        let result = call.run(head.uri.path(), Incoming::new(body), &mut outgoing).await;
        result.map_err(|status| if requires_leader && status.lacks_leader() { NO_QUORUM } else { status })
    };
    let result = answered.await;
    outgoing.finish(result);
}

fn bearer(headers: &HeaderMap) -> Result<Option<Secret>, Status> {
    let Some(value) = headers.get("token").or_else(|| headers.get(AUTHORIZATION)) else { return Ok(None) };
    let text = value.to_str().or(Err(INVALID_TOKEN))?;
    let token =
        text.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map_or(text, |it| it.1);
    match token.len() {
        0 => Ok(None),
        1..=BEARER_BYTES => Ok(Some(Secret::new(token))),
        _ => Err(INVALID_TOKEN),
    }
}

impl<'a, B: Backend> Call<'a, B> {
    /// Passes one request through the API, and reports it if it is refused.
    pub(super) async fn serve<T, F: Future<Output = Result<T, Status>>>(
        &'a self,
        op: &'static str,
        request: impl FnOnce(Locks<'a, B>) -> F,
    ) -> Result<T, Status> {
        let Connection { server, address, .. } = self.connection;
        let arrived = Instant::now();
        let origin = Origin { protocol: Protocol::Etcd, client: Some(address), headers: Some(self.headers) };
        let op = Op::named(op, kind_of(op), origin, arrived);
        let served = server.api.serve(self.credential.clone(), op, |api| async move {
            while !api.backend().shard_map().is_bootstrapped() && arrived.elapsed() < MAP_TIMEOUT {
                sleep(MAP_POLL).await;
            }
            Ok(match self.connection.admit() {
                Ok(()) => {
                    let mut running = pin!(request(Locks { api: api.into_owned(), call: self }));
                    poll_fn(|context| {
                        if self.gone.is_cancelled() {
                            op.give_up();
                        }
                        running.as_mut().poll(context)
                    })
                    .await
                }
                Err(full) => Err(full),
            })
        });
        served.await?.inspect_err(|status| self.report(status))
    }

    /// Logs and counts an error that the program would not get from etcd.
    fn report(&self, status: &Status) {
        if !status.is_refusal() {
            return;
        }
        metrics::counter!(REFUSALS).increment(1);
        let Connection { server, address, .. } = self.connection;
        if let Some(suppressed) = server.refusals.allow(address, &status.message) {
            tracing::warn!(client = address, error = &*status.message, suppressed, "an etcd call was refused");
        }
    }

    async fn run(&'a self, path: &str, incoming: Incoming, outgoing: &mut Outgoing) -> Result<(), Status> {
        if let Some((op, handler)) = unary(path) {
            let request = self.request(incoming).await?;
            let mut served = pin!(self.serve(op, move |locks| handler(locks, request)));
            tokio::select! {
                biased;
                () = outgoing.cancelled() => self.gone.cancel(),
                Some(()) = self.expired() => self.gone.cancel(),
                response = &mut served => return outgoing.send(response?),
            }
            if kind_of(op) == RequestKind::Read {
                return Err(DEADLINE);
            }
            // The handler may have to leave a queue.
            return served.await.map_or(Err(DEADLINE), |response| outgoing.send(response));
        }
        self.run_other(path, incoming, outgoing).boxed().await
    }

    async fn run_other(&'a self, path: &str, incoming: Incoming, outgoing: &mut Outgoing) -> Result<(), Status> {
        let mut responses = match path {
            "/etcdserverpb.Lease/LeaseKeepAlive" => leases::keep_alives(self, incoming),
            "/etcdserverpb.Watch/Watch" => watch::watches(self, incoming),
            "/v3electionpb.Election/Observe" => {
                let request = decode(self.request(incoming).await?)?;
                self.serve("etcd_observe", |locks| locks.observe(request)).await?
            }
            "/grpc.health.v1.Health/Check" => {
                health::changes(&self.connection.server.api, self.request(incoming).await?)?.take(1).boxed()
            }
            "/grpc.health.v1.Health/Watch" => {
                health::changes(&self.connection.server.api, self.request(incoming).await?)?
            }
            "/etcdserverpb.Auth/Authenticate" => {
                let request = decode(self.request(incoming).await?)?;
                return outgoing.send(encode(&self.authenticate(request).await?));
            }
            _ => {
                let refusal = unsupported(format_args!("{:.80}", path.trim_start_matches('/')));
                // Some clients miss the status of a call that ends before they have sent its request.
                let _ = self.request(incoming).await;
                return self.serve("etcd_other", |_| async { Err(refusal) }).await;
            }
        };
        loop {
            outgoing.ready().await?;
            tokio::select! {
                biased;
                () = outgoing.cancelled() => return Err(GONE),
                Some(()) = self.expired() => return Err(DEADLINE),
                () = self.connection.server.stopping.cancelled() => return Err(STOPPING),
                response = responses.next() => match response {
                    Some(response) => outgoing.send(response?)?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// The timeout of a write, by which the leader refuses one that it cannot commit before the deadline.
    pub(super) fn timeout(&self) -> Duration {
        self.deadline.map_or(TIMEOUT, |at| TIMEOUT.min(at.saturating_duration_since(Instant::now()) + PAST_DEADLINE))
    }

    /// Waits for the deadline, if there is one. The client's own reset at that time may never arrive.
    fn expired(&self) -> OptionFuture<Sleep> {
        self.deadline.map(sleep_until).into()
    }

    /// The only request of a call.
    async fn request(&self, mut incoming: Incoming) -> Result<Bytes, Status> {
        let request = timeout(self.connection.server.config.header_timeout, incoming.next()).await;
        let request = request.unwrap_or(Ok(None)).inspect_err(|status| self.report(status))?;
        request.ok_or(Code::InvalidArgument.with("the call has no request"))
    }

    /// The password is a bearer token. It also becomes the client's etcd token, which every gateway therefore accepts.
    async fn authenticate(&self, request: AuthenticateRequest) -> Result<AuthenticateResponse, Status> {
        let (api, token) = (&self.connection.server.api, request.password.trim());
        if self.credential.proof != Proof::Nothing && !api.may_have_policy() {
            return Err(AUTH_OFF);
        }
        if token.len() > BEARER_BYTES {
            return Err(AUTH_FAILED);
        }
        let credential = Credential { bearer: Some(Secret::new(token)), ..self.credential.clone() };
        match api.identify(credential).await.map_err(Status::from) {
            // Clients with tokens go on working while an operator has switched access control off.
            Ok(caller) if caller.identity.is_some() || caller.mode == AccessMode::Off => self.connection.admit()?,
            Err(status) if status != INVALID_TOKEN => return Err(status),
            _ => return Err(AUTH_FAILED),
        }
        Ok(AuthenticateResponse { header: header(NO_REVISION), token: token.to_owned() })
    }
}
