//! The web console at `/ui/`.
//!
//! The console is a handler in front of the API's. It serves the pages in `console/ui`, and passes their calls on with
//! the caller's credential, so the nodes decide what each caller sees and does.
//!
//! | request | response |
//! |---|---|
//! | `GET /ui/…` | a file of the pages, from the binary |
//! | `GET /ui/read?CALL` | the response to a read, shared with other open consoles for the request's `max-age` |
//! | `/ui/call?CALL`, any method | the response to a call that is made for this request alone |
//! | `POST /ui/diff` | the difference between two lists of lines |
//!
//! `CALL` is a path below `/api/v1` with its query. It is sent as the query because browsers rewrite the name `..` in a
//! path, even if it is escaped. A read can also name one of the documents in `views`. Neither these nor the routes
//! are in the API's table: a row there is a promise for all later releases, and they change with the pages. Refusals
//! have the API's codes.
//!
//! # Guarantees
//! 1. Nothing is read from the nodes unless a page asks for it.
//! 2. Callers share a response only if they have the same credential, or the cluster has no access control.
//! 3. A read-only console passes no change on.

mod assets;
mod diff;
mod shared;
mod views;

use std::{fmt, str::FromStr, sync::Arc, time::Duration};

use axum_core::response::Response;
use bytes::Bytes;
use futures_util::future::{BoxFuture, Either};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, header, request::Parts};
use http_body_util::{BodyExt, Empty};
use hyper::body::Body;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
};
use wardlock_client::{Client, Error};
use wardlock_wire::access::{Credential, Proof};

use self::{diff::Differ, shared::SharedReads, views::View};
use super::{
    Gateway, Sites, Visitor,
    server::{self, GatewayHandler, RequestHandler},
    socket::handshake::Accepted,
};
use crate::{
    api::{Code, Problem, Reply, path::PREFIX},
    listener::{ServeError, ServerConfig, check_for},
    memory::slow_readers::Unread,
    turnover::Turnover,
};

/// The bounds of the time for which the response to a read is shared.
const MIN_SHARED: Duration = Duration::from_secs(1);
const MAX_SHARED: Duration = Duration::from_secs(10);
/// The timeout of a shared read, in seconds. It is short because a page then falls back to a stale read.
const READ_TIMEOUT: HeaderValue = HeaderValue::from_static("2");

/// The value of the setting `console`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConsoleMode {
    /// The console shows and changes whatever its caller may.
    #[default]
    On,
    /// The console changes nothing.
    ReadOnly,
    /// There is no console.
    Off,
}

impl FromStr for ConsoleMode {
    type Err = String;

    fn from_str(text: &str) -> Result<ConsoleMode, String> {
        match text {
            "on" => Ok(ConsoleMode::On),
            "read-only" => Ok(ConsoleMode::ReadOnly),
            "off" => Ok(ConsoleMode::Off),
            _ => Err("expected on, read-only or off".to_owned()),
        }
    }
}

/// Examines a cluster and returns the document of `wardlock doctor -o json`.
pub type Doctor = fn(Client) -> BoxFuture<'static, Result<serde_json::Value, Error>>;

/// The web console of one gateway.
pub struct Console {
    mode: ConsoleMode,
    doctor: Option<Doctor>,
    key: Option<String>,
}

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Console({:?})", self.mode)
    }
}

impl Console {
    /// Creates a console. Without a `doctor` it shows no findings.
    pub fn new(mode: ConsoleMode, doctor: Option<Doctor>) -> Console {
        Console { mode, doctor, key: None }
    }

    /// Makes the listener private: it serves the console without the API, and only to callers that send `key` in the
    /// header `Wardlock-Console-Key`. They act with the identity of the gateway's client. This keeps the other users of
    /// a machine from an operator's own console.
    pub fn with_key(self, key: String) -> Console {
        Console { key: Some(key), ..self }
    }

    /// Like [`serve`](super::serve), with the console beside the API.
    ///
    /// # Errors
    /// If the listener is beyond loopback without TLS, or its socket fails.
    pub async fn serve(
        self,
        listener: TcpListener,
        gateway: Gateway<Client>,
        shutdown: impl Future<Output = ()>,
        config: ServerConfig,
    ) -> Result<(), ServeError> {
        check_for(gateway.api(), &listener, &config)?;
        let limit = gateway.api().size_for(config.connections);
        let handler = ConsoleHandler {
            console: self,
            api: GatewayHandler::new(gateway.clone(), &config),
            gateway,
            sites: Sites::new(&config.origins, config.tls.is_some()),
            reads: SharedReads::default(),
            differ: Differ::default(),
        };
        server::listen(listener, Arc::new(handler), limit, shutdown, config).await;
        Ok(())
    }

    /// Whether the console answers the request. A browser's visit to the gateway's root leads to it.
    fn takes<R>(&self, request: &Request<R>) -> bool {
        let wants_page = || {
            let accepted = request.headers().get(header::ACCEPT);
            request.method() == Method::GET && accepted.is_some_and(|types| types.as_bytes().starts_with(b"text/html"))
        };
        match request.uri().path() {
            _ if self.key.is_some() => true,
            "/" => self.mode != ConsoleMode::Off && wants_page(),
            path => path == "/ui" || path.starts_with("/ui/"),
        }
    }
}

/// A path below `/ui/` that is not a file.
#[derive(PartialEq, Eq)]
enum Endpoint {
    Read,
    Call,
    Diff,
}

type ApiHandler = Arc<GatewayHandler<Client>>;

struct ConsoleHandler {
    console: Console,
    api: ApiHandler,
    gateway: Gateway<Client>,
    sites: Sites,
    reads: SharedReads<(Credential, Uri, Duration), Response<Bytes>>,
    differ: Differ,
}

impl RequestHandler for Arc<ConsoleHandler> {
    const UNREAD: Duration = ApiHandler::UNREAD;

    fn unread(&self) -> Arc<Unread> {
        self.api.unread()
    }

    fn answer(
        &self,
        visitor: &Visitor,
        request: Request<impl Body<Data = Bytes, Error: Send> + Send>,
    ) -> impl Future<Output = Response> + Send {
        if !self.console.takes(&request) {
            return Either::Left(self.api.answer(visitor, request));
        }
        // The box keeps the future of the API's requests small.
        Either::Right(Box::pin(async move {
            let answered = self.answer_page(visitor, request).await;
            answered.unwrap_or_else(|problem| close_for_stranger(visitor, self.gateway.refuse(problem)))
        }))
    }

    async fn upgraded(&self, accepted: Accepted, stream: impl AsyncRead + AsyncWrite + Unpin + Send, early: Bytes) {
        self.api.upgraded(accepted, stream, early).await;
    }

    fn turnover(&self) -> Option<&Turnover> {
        self.api.turnover()
    }

    async fn takes_tokens(&self) -> bool {
        self.api.takes_tokens().await
    }

    fn stop(&self) {
        self.api.stop();
    }
}

impl ConsoleHandler {
    async fn answer_page(
        self: &Arc<Self>,
        visitor: &Visitor,
        request: Request<impl Body<Data = Bytes, Error: Send> + Send>,
    ) -> Result<Response, Problem> {
        let (mut head, body) = request.into_parts();
        self.sites.check(&head)?;
        // A socket would carry changes past a read-only console.
        head.headers.remove(header::UPGRADE);
        if self.console.mode == ConsoleMode::Off {
            return Err(Code::UnknownPath.because("this gateway has no console, because its setting `console` is off"));
        }
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        let unknown = || Code::UnknownPath.because("the console has no such file or call; it is at /ui/");
        let endpoint = match head.uri.path() {
            "/ui/read" if is_read => Endpoint::Read,
            "/ui/call" => Endpoint::Call,
            "/ui/diff" if head.method == Method::POST => Endpoint::Diff,
            path => {
                let file = assets::respond(path).filter(|_| is_read).ok_or_else(unknown)?;
                return Ok(close_for_stranger(visitor, file));
            }
        };
        let visitor = match &self.console.key {
            Some(key) => check_key(&head.headers, key)?,
            None => visitor.clone(),
        };
        if endpoint == Endpoint::Diff {
            let reply = self.differ.answer(self.gateway.api(), visitor.credential(&head.headers), body).await;
            return Ok(respond(&visitor, reply));
        }
        head.uri = api_uri(&head.uri).ok_or_else(unknown)?;
        if endpoint == Endpoint::Read {
            return Ok(self.read_shared(visitor, head).await);
        }
        if !is_read && self.console.mode == ConsoleMode::ReadOnly {
            return Err(Code::AccessDenied.because("this console is read-only"));
        }
        let response = self.api.answer(&visitor, Request::from_parts(head, body)).await;
        if !is_read && response.status().is_success() {
            // The next refresh of a page must show the change.
            self.reads.clear();
        }
        Ok(response)
    }

    async fn read_shared(self: &Arc<Self>, visitor: Visitor, head: Parts) -> Response {
        // The nodes do not look at the address of a reader.
        let credential = Credential { address: None, ..visitor.credential(&head.headers) };
        let is_open = !self.gateway.api().may_have_policy() && visitor.proof != Proof::Nothing;
        let max_age = max_age(&head.headers);
        let key = (if is_open { Credential::default() } else { credential.clone() }, head.uri.clone(), max_age);
        let view = View::at(head.uri.path());

        // Only the credential is passed on: other headers, such as conditions, would change the response for all.
        let mut request = Request::new(Empty::new());
        *request.uri_mut() = head.uri;
        *request.extensions_mut() = head.extensions;
        let passed = head.headers.iter().filter(|(name, _)| [header::HOST, header::AUTHORIZATION].contains(name));
        request.headers_mut().extend(passed.map(|(name, value)| (name.clone(), value.clone())));
        request.headers_mut().insert("x-wardlock-timeout", READ_TIMEOUT);

        let handler = Arc::clone(self);
        let read = async move {
            let response = match view {
                None => handler.api.answer(&visitor, request).await,
                Some(view) => respond(&visitor, view.answer(&handler.console, handler.gateway.api(), credential).await),
            };
            buffer(response).await
        };
        // Pages retry a failed read every second.
        let lifetime =
            move |response: &Response<Bytes>| if response.status().is_server_error() { MIN_SHARED } else { max_age };
        self.reads.get(key, lifetime, Box::pin(read)).await.map(Into::into)
    }
}

/// The time for which a page accepts a shared response. It is the page's refresh interval, so that any number of pages
/// cause the reads of one.
fn max_age(headers: &HeaderMap) -> Duration {
    let seconds = || headers.get(header::CACHE_CONTROL)?.to_str().ok()?.strip_prefix("max-age=")?.parse().ok();
    Duration::from_secs(seconds().unwrap_or(0)).clamp(MIN_SHARED, MAX_SHARED)
}

/// The address of the API call that is in the query of `uri`.
fn api_uri(uri: &Uri) -> Option<Uri> {
    format!("{PREFIX}{}", uri.query().filter(|call| call.starts_with('/'))?).parse().ok()
}

/// Returns a visitor without a credential of its own, for whom the gateway's client calls in its own name.
fn check_key(headers: &HeaderMap, key: &str) -> Result<Visitor, Problem> {
    // The time that a comparison of digests takes says nothing about the key.
    let hash = |bytes| digest(&SHA256, bytes);
    match headers.get("wardlock-console-key") {
        Some(sent) if hash(sent.as_bytes()).as_ref() == hash(key.as_bytes()).as_ref() => Ok(Visitor::default()),
        _ => {
            Err(Code::AccessDenied
                .because("this console needs its key: open the address that `wardlock console` printed"))
        }
    }
}

/// The response to a request that the console has answered by itself.
fn respond(visitor: &Visitor, reply: Reply) -> Response {
    if reply.problem().is_some() { close_for_stranger(visitor, reply.into()) } else { reply.into() }
}

/// A client without a valid credential must not occupy a connection.
fn close_for_stranger(visitor: &Visitor, mut response: Response) -> Response {
    if visitor.proof == Proof::Nothing {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Reads a response into memory, so that it can be sent many times.
async fn buffer(mut response: Response) -> Response<Bytes> {
    if response.headers().get(header::CONTENT_TYPE).is_some_and(|media_type| media_type == "text/event-stream") {
        response = Reply::from(Code::UnknownPath.because("a stream cannot be shared: use /ui/call")).into();
    }
    let (head, body) = response.into_parts();
    Response::from_parts(head, body.collect().await.map(|body| body.to_bytes()).unwrap_or_default())
}
