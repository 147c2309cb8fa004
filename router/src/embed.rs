//! A gateway without listeners, for the simulator and for tests.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use tokio::io::DuplexStream;
use wardlock_client::Client;
use wardlock_wire::access::{Credential, Proof};

use crate::{
    api::{Api, Caller, GatewayInfo},
    etcd,
    http::socket,
    listener::ServerConfig,
    memory::GatewayMemory,
    redis,
    turnover::Turnover,
    webhook::Targets,
};

/// Serves connections in memory, as those of local clients. The futures are boxed so that the handlers are compiled
/// only in this crate.
pub struct Fronts {
    api: Api<Client>,
    budget: Arc<socket::Budget>,
    redis: Arc<redis::Server<Client>>,
    etcd: Arc<etcd::Server<Client>>,
}

impl Fronts {
    /// Fronts with the default limits, within this memory.
    pub fn new(client: Client, info: GatewayInfo, memory: GatewayMemory) -> Fronts {
        let api = Api::new(client, info, Targets::default(), memory);
        let etcd = etcd::Server::new(api.clone(), ServerConfig::default());
        Fronts {
            etcd,
            redis: redis::Server::new(api.clone(), ServerConfig::default()),
            budget: socket::Budget::new(api.memory()),
            api,
        }
    }

    /// Serves a WebSocket whose handshake is complete.
    pub fn socket(&self, stream: DuplexStream) -> BoxFuture<'_, ()> {
        let caller = Caller::new(&self.api, Credential::of(Proof::Local));
        socket::serve(stream, Bytes::new(), caller, Default::default(), &self.budget).boxed()
    }

    /// Serves a Redis connection until it ends or fails.
    pub fn redis(&self, stream: DuplexStream) -> BoxFuture<'_, ()> {
        self.redis.serve_stream(stream).map(drop).boxed()
    }

    /// Serves an etcd connection until it ends or fails.
    pub fn etcd(&self, stream: DuplexStream) -> BoxFuture<'_, ()> {
        self.etcd.serve_stream(stream).map(drop).boxed()
    }

    /// The controls by which these fronts move their clients on.
    pub fn turnover(&self) -> &Turnover {
        self.api.turnover()
    }

    /// Closes the WebSockets and the etcd connections as a shutdown does.
    pub fn stop(&self) {
        self.api.stopping().cancel();
        self.etcd.stopping.cancel();
    }
}
