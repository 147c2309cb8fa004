//! The errors of opening an endpoint and of dialing a node.

use std::{io, net::SocketAddr};

use wardlock_placement::NodeId;

use crate::{
    Rejection,
    tls::{TlsError, holder},
};

/// The reason why an endpoint could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process uses the address.
    #[error("{0} is already in use (UDP)")]
    InUse(SocketAddr),
    /// The address cannot be bound.
    #[error("cannot bind {address} (UDP): {source}")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The reason.
        source: io::Error,
    },
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The certificate belongs to another node.
    #[error(
        "the certificate is for {}, but this process is {}",
        holder(*.certificate),
        holder(*.configured)
    )]
    WrongIdentity {
        /// The node of the certificate, or `None` for that of a client.
        certificate: Option<NodeId>,
        /// The node in the configuration, or `None` for a client.
        configured: Option<NodeId>,
    },
}

/// The reason why a connection could not be made.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The name cannot be resolved.
    #[error("cannot resolve {address}: {source}")]
    Resolve {
        /// The name.
        address: String,
        /// The reason.
        source: io::Error,
    },
    /// No node answers in time.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// One side does not accept the other's certificate.
    #[error("certificate not accepted: {0}")]
    Certificate(String),
    /// One side does not accept the other's hello, or has too many connections.
    #[error("refused: {0}")]
    Refused(String),
    /// The address belongs to this node itself.
    #[error("this is the same node")]
    Myself,
    /// This endpoint is closing.
    #[error("the endpoint is closing")]
    Stopping,
}

impl DialError {
    /// Returns the cause if the node answered and the connection was rejected.
    pub fn rejection(&self) -> Option<Rejection> {
        match self {
            DialError::Certificate(_) => Some(Rejection::Certificate),
            DialError::Refused(_) => Some(Rejection::Refused),
            DialError::Resolve { .. } | DialError::Unreachable(_) | DialError::Myself | DialError::Stopping => None,
        }
    }
}
