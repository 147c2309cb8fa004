//! Changes of the cluster's membership: operators' orders, and their progress.

use std::time::Duration;

use wardlock_placement::{Order, Progress};
use wardlock_wire::Response;

use super::{Client, request::ShardRequest, unpack::unexpected};
use crate::Error;

/// The reason why an order was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OrderError {
    /// The cluster has declined it, for this reason. Nothing was changed.
    #[error("{0}")]
    Declined(String),
    /// The call failed. The order may stand all the same; to repeat it does no harm.
    #[error(transparent)]
    Call(#[from] Error),
}

impl Client {
    /// Gives the cluster an order, such as to drain a node. Returns once the order is logged: the cluster executes it
    /// by itself, and [`Client::progress`] shows how far it has come.
    pub async fn order(&self, order: Order, timeout: Duration) -> Result<Progress, OrderError> {
        self.members(Some(order), timeout).await?.map_err(OrderError::Declined)
    }

    /// Returns the states of the nodes, the moves of replicas, and the changes that cannot begin.
    pub async fn progress(&self, timeout: Duration) -> Result<Progress, Error> {
        self.members(None, timeout).await?.map_err(Error::Malformed)
    }

    async fn members(&self, order: Option<Order>, timeout: Duration) -> Result<Result<Progress, String>, Error> {
        match self.router().run(ShardRequest::members(order), timeout).await?.response {
            Response::Members(answer) => Ok(answer.map(|progress| *progress)),
            other => Err(unexpected(&other)),
        }
    }
}
