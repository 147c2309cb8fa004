//! gRPC's health service, for probes and load balancers. Like `/readyz`, it needs no credentials.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::time::sleep;

use super::{
    calls::Responses,
    grpc::{decode, encode},
    messages::{HealthCheckResponse, NameRequest},
    queue::POLL,
    status::{Code, Status},
};
use crate::api::{Api, Backend};

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;

/// The gateway's status, now and after each change.
pub(super) fn changes<B: Backend>(api: &Api<B>, request: Bytes) -> Result<Responses<'_>, Status> {
    if !decode::<NameRequest>(request)?.name.is_empty() {
        return Err(Code::NotFound.with("unknown service"));
    }
    let changes = stream::unfold(None, move |sent| async move {
        loop {
            let status = if api.check_health().is_ok() { SERVING } else { NOT_SERVING };
            if sent != Some(status) {
                return Some((Ok(encode(&HealthCheckResponse { status })), Some(status)));
            }
            sleep(POLL).await;
        }
    });
    Ok(changes.boxed())
}
