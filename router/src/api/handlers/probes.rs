//! Liveness, readiness, metrics and the OpenAPI document. They ignore their query, to which monitors add parameters.

use serde::Serialize;

use crate::api::{Api, Backend, Call, CallResult, Code, FULL, Names, Reply, openapi};

#[cfg(test)]
pub(crate) mod spec;

impl<B: Backend> Api<B> {
    pub(crate) async fn get_liveness(&self, _: &Call<'_>) -> CallResult {
        self.liveness()
    }

    pub(crate) async fn get_readiness(&self, call: &Call<'_>) -> CallResult {
        // A client that tries a new socket has its slot already, and is no load balancer.
        if call.on_socket { readiness(self.health()) } else { self.readiness() }
    }

    pub(crate) async fn get_metrics(&self, _: &Call<'_>) -> CallResult {
        self.check_reads_cluster().await.map(|()| self.metrics(Names::Shown))
    }

    pub(crate) async fn get_open_api(&self, _: &Call<'_>) -> CallResult {
        Ok(Reply::raw_json(openapi::document().to_vec()))
    }

    pub(crate) fn liveness(&self) -> CallResult {
        Reply::ok(&Health { status: "alive" })
    }

    pub(crate) fn readiness(&self) -> CallResult {
        readiness(if self.is_full() { Err(FULL.to_owned()) } else { self.check_health() })
    }

    /// The metrics, whoever asks.
    pub(crate) fn metrics(&self, names: Names) -> Reply {
        Reply::metrics((self.info().metrics)(names))
    }
}

fn readiness(health: Result<(), String>) -> CallResult {
    health.map_err(|why| Code::NotReady.because(why))?;
    Reply::ok(&Health { status: "ready" })
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Health {
    status: &'static str,
}
