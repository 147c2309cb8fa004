//! The operators' calls that only the command line makes.

use std::time::Duration;

use wardlock_placement::NodeId;
use wardlock_wire::internal::{Body, Delays, Response};

use super::{AdminError, Membership};
use crate::{
    Client, Error,
    routing::{request::ShardRequest, unpack::unpack},
};

/// Returns the round trips and fsync times that a node sees. Nodes before 0.4.0 refuse the call.
pub async fn delays(client: &Client, node: NodeId, timeout: Duration) -> Result<Delays, Error> {
    unpack!(Response::Delays, client.router().ask(node, Body::Delays, timeout).await?).map(|delays| *delays)
}

/// Raises the cluster version to the latest, which ends rollback. A retry is safe.
pub async fn finalize(client: &Client, timeout: Duration) -> Result<Membership, AdminError> {
    let replied = client.router().run(ShardRequest::finalize(), timeout).await?;
    unpack!(Response::Members, replied.response)?.map(|progress| *progress).map_err(AdminError::Declined)
}
