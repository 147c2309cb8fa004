//! The HTTP front of the [API](crate::api).
//!
//! [`server`] accepts connections. For each request a [`Gateway`] finds the call and its caller, applies the rules for
//! browsers (`sites`), reads the `body` within its limit, lets the API run the call, and writes the `response`.
//!
//! A request cannot allocate more than the limit of its body and those of [`ServerConfig`] allow. If a client
//! disconnects, its call is dropped. A connection can also become a `socket`, which carries many calls at once.

mod body;
mod compat;
pub mod console;
pub mod probes;
mod response;
pub mod server;
mod sites;
mod socket;
mod visitor;

use std::{borrow::Cow, ops::ControlFlow};

use axum_core::response::Response;
use bytes::Bytes;
use http::{HeaderValue, Request, header, request::Parts};
use hyper::body::Body;
use tokio::time::Instant;
use wardlock_wire::access::Proof;

#[doc(hidden)]
pub use self::compat::{input, path, problem};
pub use self::server::{MutualTls, ServeError, ServerConfig, check, serve};
use self::{
    sites::Sites,
    socket::handshake::{self, Accepted},
    visitor::Visitor,
};
pub use crate::api::{Backend, EventSource, GatewayInfo, backend, documents, documents::moves::MovesDoc, openapi};
use crate::{
    api::{self, Api, Call, NO_OP, Problem, Reply, Route},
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
    /// A gateway to `backend` that refuses webhooks.
    pub fn new(backend: B, info: GatewayInfo) -> Gateway<B> {
        Gateway::with_webhooks(backend, info, Targets::default())
    }

    /// A gateway that allows webhooks to `targets`.
    pub fn with_webhooks(backend: B, info: GatewayInfo, targets: Targets) -> Gateway<B> {
        Gateway(Api::new(backend, info, targets))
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

    async fn handle_for<R>(&self, sites: &Sites, visitor: &Visitor, request: Request<R>) -> Response
    where
        R: Body<Data = Bytes>,
    {
        let started = Instant::now();
        let (head, body) = request.into_parts();
        let (op, mut response) = match self.identify(sites, visitor, &head).await {
            ControlFlow::Continue((route, caller)) => {
                (route.op(), respond(run(&caller, route, sites, visitor, &head, body).await))
            }
            ControlFlow::Break(mut response) => {
                // A client without a valid credential must not occupy a connection.
                if visitor.proof == Proof::Nothing {
                    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
                }
                (NO_OP, response)
            }
        };
        if op == Route::Socket.op() {
            handshake::complete(&head, Accepted::Socket(visitor.credential(&head.headers)), &mut response);
        } else if op == Route::Tunnel.op() {
            handshake::complete(&head, Accepted::Tunnel, &mut response);
        }
        if op != Route::FenceAuth.op() {
            sites.show(&head.headers, &mut response);
        }
        self.0.record(op, response.status(), started);
        response
    }

    /// Finds the call and its caller. A browser's preflight, an unknown path and an unknown caller end here.
    async fn identify(
        &self,
        sites: &Sites,
        visitor: &Visitor,
        head: &Parts,
    ) -> ControlFlow<Response, (Route, Cow<'_, Api<B>>)> {
        let refuse = |problem| ControlFlow::Break(respond(Err(problem)));
        let route = match api::path::route(&head.method, head.uri.path()) {
            Ok(Route::FenceAuth) => Route::FenceAuth,
            _ if sites::is_preflight(head) => {
                return sites.check(head).map_or_else(refuse, |()| ControlFlow::Break(sites::preflight(head)));
            }
            Ok(route) => route,
            Err(why) => return refuse(why.into()),
        };
        let mut credential = visitor.credential(&head.headers);
        if route == Route::FenceAuth {
            // The token belongs to the application that the proxy guards.
            credential.bearer = None;
        }
        self.0
            .authenticate(credential, &route)
            .await
            .map_or_else(refuse, |caller| ControlFlow::Continue((route, caller)))
    }

    /// Refuses a request whose call is not known.
    fn refuse(&self, problem: Problem) -> Response {
        self.0.refuse(problem).into()
    }
}

/// Checks the headers, reads the body, and runs the call.
async fn run<B: Backend>(
    caller: &Api<B>,
    route: Route,
    sites: &Sites,
    visitor: &Visitor,
    head: &Parts,
    body: impl Body<Data = Bytes>,
) -> Result<Reply, Problem> {
    let mut call = Call::new(head.uri.query().unwrap_or_default(), &[]).with_headers(&head.headers);
    call.is_remote = visitor.proof != Proof::Local;
    call.in_reserve = head.extensions.get::<server::InReserve>().is_some();
    call.is_handshake = matches!(route, Route::Socket | Route::Tunnel) && handshake::is_valid(head);
    // A proxy sends the headers of the request that it guards, which are not meant for the gateway.
    if route != Route::FenceAuth {
        sites.check(head)?;
        call = call.read_headers()?;
    }
    let Some(limit) = route.body_limit() else {
        let _permit = caller.admit(&route, &mut call).await?;
        return caller.dispatch(route, &call)?.await;
    };
    let admitted = async {
        body::check_whole(&head.headers)?;
        caller.admit(&route, &mut call).await
    };
    let _permit = match admitted.await {
        Ok(permit) => permit,
        Err(problem) => {
            Box::pin(body::discard(&head.headers, body)).await;
            return Err(problem);
        }
    };
    let body = body::read(body, limit).await?;
    // A configuration value can have any type.
    if !body.is_empty() && !matches!(route, Route::PutConfig(_)) {
        body::check_type(&head.headers)?;
    }
    caller.dispatch(route, &call.with_body(&body))?.await
}

fn respond(result: Result<Reply, Problem>) -> Response {
    result.unwrap_or_else(Reply::from).into()
}
