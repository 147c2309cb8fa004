//! The HTTP front of the [API](crate::api).
//!
//! [`serve`] accepts connections. For each request a [`Gateway`] finds the call and its caller, applies the rules for
//! browsers (`sites`), reads the `body` within its limit, lets the API run the call, and writes the `response`.
//!
//! A request cannot allocate more than the limit of its body and those of [`ServerConfig`] allow. If a client
//! disconnects, its call is dropped. A connection can also become a `socket`, which carries many calls at once.
//!
//! [`ServerConfig`]: crate::listener::ServerConfig

mod body;
pub mod console;
pub mod probes;
mod response;
mod server;
mod sites;
pub(crate) mod socket;
mod visitor;
mod wake_filter;

use std::{borrow::Cow, ops::ControlFlow};

use axum_core::response::Response;
use bytes::Bytes;
use http::{HeaderValue, Request, header, request::Parts};
use hyper::body::Body;
use tokio::time::Instant;
use wardlock_link::requests::Protocol;
use wardlock_wire::access::Proof;

pub use self::server::{serve, serve_stream};
use self::{
    sites::Sites,
    socket::handshake::{self, Accepted, Features},
    visitor::Visitor,
};
use crate::{
    api::{self, Api, Backend, Call, GatewayInfo, Op, Problem, Reply, Route},
    memory::GatewayMemory,
    webhook::Targets,
};

/// Answers HTTP requests. Cheap to clone.
#[derive(Debug)]
pub struct Gateway<B>(Api<B>);

impl<B> Clone for Gateway<B> {
    fn clone(&self) -> Gateway<B> {
        Gateway(self.0.clone())
    }
}

impl<B: Backend> Gateway<B> {
    /// A gateway to `backend` that allows webhooks to `targets`, and stays within `memory`.
    pub fn new(backend: B, info: GatewayInfo, targets: Targets, memory: GatewayMemory) -> Gateway<B> {
        Gateway(Api::new(backend, info, targets, memory))
    }

    /// The API behind this gateway. Another front that uses it shares the gateway's limits and callers.
    pub fn api(&self) -> &Api<B> {
        &self.0
    }

    /// Whether the gateway has reached its connection limit, so that it refuses waits and watches on new connections.
    pub fn is_full(&self) -> bool {
        self.0.is_full()
    }

    /// Answers one request. A browser may call for pages of the gateway's own origin only.
    pub async fn handle<R>(&self, request: Request<R>) -> Response
    where
        R: Body<Data = Bytes>,
    {
        self.handle_for(&Sites::default(), &Visitor::default(), request).await
    }

    // This is not an `async fn`, whose future would store the request twice.
    fn handle_for<R>(&self, sites: &Sites, visitor: &Visitor, request: Request<R>) -> impl Future<Output = Response>
    where
        R: Body<Data = Bytes>,
    {
        let (head, body) = request.into_parts();
        let mut unread = Some(body);
        async move {
            let route = match self.find_route(sites, &head) {
                ControlFlow::Continue(route) => route,
                ControlFlow::Break(response) => return without_call(sites, visitor, &head, response),
            };
            let mut credential = visitor.credential(&head.headers);
            if route == Route::FenceAuth {
                // The token belongs to the application that the proxy guards.
                credential.bearer = None;
            }
            let (arrived, mut is_authenticated) = (Instant::now(), false);
            let origin = api::Origin { protocol: Protocol::Http, client: Some(visitor), headers: Some(&head.headers) };
            let served = self.0.serve(credential, Op::of(&route, origin, arrived), |caller| {
                is_authenticated = true;
                run(caller, &route, sites, visitor, &head, arrived, &mut unread)
            });
            let mut response = respond(served.await);
            if !is_authenticated {
                return without_call(sites, visitor, &head, response);
            }
            match route {
                Route::FenceAuth => return response,
                Route::Socket => {
                    let (credential, features) = (visitor.credential(&head.headers), Features::of(&head));
                    handshake::complete(&head, Accepted::Socket { credential, features }, &mut response);
                }
                Route::Tunnel => handshake::complete(&head, Accepted::Tunnel, &mut response),
                _ => {}
            }
            sites.show(&head.headers, &mut response);
            response
        }
    }

    /// Finds the call of a request, or answers a request that has none.
    fn find_route(&self, sites: &Sites, head: &Parts) -> ControlFlow<Response, Route> {
        match api::path::route(&head.method, head.uri.path()) {
            Ok(route) if route == Route::FenceAuth || !sites::is_preflight(head) => ControlFlow::Continue(route),
            Err(why) if !sites::is_preflight(head) => ControlFlow::Break(self.refuse(why.into())),
            _ => ControlFlow::Break(self.preflight(sites, head)),
        }
    }

    fn preflight(&self, sites: &Sites, head: &Parts) -> Response {
        let response = sites.check(head).map_or_else(|problem| respond(Err(problem)), |()| sites::preflight(head));
        self.0.count_without_call(response.status());
        response
    }

    /// Refuses a request whose call is not known.
    fn refuse(&self, problem: Problem) -> Response {
        self.0.refuse(Protocol::Http, problem).into()
    }
}

/// Completes the response to a browser's preflight, an unknown path or an unknown caller.
fn without_call(sites: &Sites, visitor: &Visitor, head: &Parts, mut response: Response) -> Response {
    // A client without a valid credential must not occupy a connection.
    if visitor.proof == Proof::Nothing {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    sites.show(&head.headers, &mut response);
    response
}

/// Checks the headers, reads the body, and runs the call.
async fn run<B: Backend>(
    caller: Cow<'_, Api<B>>,
    route: &Route,
    sites: &Sites,
    visitor: &Visitor,
    head: &Parts,
    arrived: Instant,
    unread: &mut Option<impl Body<Data = Bytes>>,
) -> Result<Reply, Problem> {
    let mut received = Bytes::new();
    let mut call = Call::arrived_at(arrived, head.uri.query().unwrap_or_default(), &[]).with_headers(&head.headers);
    call.path = head.uri.path();
    call.client = Some(visitor);
    call.is_remote = visitor.proof != Proof::Local;
    call.in_reserve = head.extensions.get::<server::InReserve>().is_some();
    call.is_handshake = matches!(route, Route::Socket | Route::Tunnel) && handshake::is_valid(head);
    // A proxy sends the headers of the request that it guards, which are not meant for the gateway.
    if *route != Route::FenceAuth {
        sites.check(head)?;
        call = call.read_headers()?;
    }
    // A configuration value can have any type.
    let (takes_body, takes_any_type) = (route.body_limit().is_some(), matches!(route, Route::PutConfig(_)));
    let (source, kept) = (&mut *unread, &mut received);
    let read_body = |limit| async move {
        body::check_whole(&head.headers)?;
        let Some(body) = source.take() else { return Ok(None) };
        *kept = body::read(body, limit).await?;
        if !kept.is_empty() && !takes_any_type {
            body::check_type(&head.headers)?;
        }
        Ok(Some(&**kept))
    };
    let result = caller.run(route, &mut call, read_body).await;
    if takes_body && let Some(body) = unread.take() {
        Box::pin(body::discard(&head.headers, body)).await;
    }
    result
}

fn respond(result: Result<Reply, Problem>) -> Response {
    result.unwrap_or_else(Reply::from).into()
}
