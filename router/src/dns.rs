//! Service discovery by DNS, for programs that have no other client.
//!
//! | name | types | answer |
//! |---|---|---|
//! | `payments.service.wardlock` | SRV, A, AAAA | the healthy instances of `payments`, shuffled by weight for each query |
//! | `_payments._tcp.service.wardlock`, `_udp` | the same | the same, by the name of RFC 2782 |
//! | `i-1.payments.service.wardlock` | SRV, A, AAAA | the instance `i-1`, healthy or not |
//! | `7f000001.addr.wardlock` | A, AAAA | the address in the name: a target for instances whose own name is too long, or no host name |
//!
//! An SRV record has the instance's weight and port. Its target is the instance's name, with the address as an
//! additional record, or the host name that the instance registered as its address. A and AAAA records have the addresses
//! of such hosts too, and no name has a CNAME.
//!
//! # Promises
//! 1. The instances in an answer are at most [`MAX_AGE`] old, and resolvers cache them for a second at most.
//! 2. Only queries about the zone are answered. No input causes a panic, or an allocation beyond the limits of
//!    [`server`].
//! 3. No answer is larger than the client accepts: a longer one is cut, and over UDP marked as truncated. It then has the
//!    same records for each query of that client, until the service changes.
//! 4. While a service does not change, an answer costs about its own size.
//!
//! # Modules
//! - [`server`] and `udp` own the sockets.
//! - [`answer`](answer::answer) has `question` parse a query, `zone` interpret its name, and `response` encode the result.
//! - `directory` finds a service by its `labels`, `source` reads it from the cluster, and `hosts` resolves its host names.
//! - `service` turns instances into `records`.

pub mod answer;
mod directory;
mod hosts;
mod labels;
mod question;
mod recent;
mod records;
mod response;
pub mod server;
mod service;
mod source;
mod udp;
mod zone;

use std::{net::IpAddr, sync::Arc, time::Duration};

use wardlock_client::Error;

pub use self::{
    directory::CachingDirectory,
    server::{Listener, serve},
    service::Service,
    zone::{Zone, ZoneError},
};

/// The greatest age of the data in an answer.
pub const MAX_AGE: Duration = Duration::from_millis(500);
/// How long queries share one read from the cluster.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a read from the cluster.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The data of an instance that DNS needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceRecord {
    /// The instance's id.
    pub instance: String,
    /// The IP address or host name.
    pub address: String,
    /// The port.
    pub port: u16,
    /// The share of this instance in weighted samples.
    pub weight: u16,
    /// Whether clients may use it.
    pub is_healthy: bool,
}

/// The source of services, and of the addresses of their hosts.
pub trait Directory: Send + Sync + 'static {
    /// Returns the service that a label in lower case stands for, or `None` if it has no instance at all.
    fn service(&self, label: &str) -> impl Future<Output = Result<Option<Arc<Service>>, Error>> + Send;

    /// Returns the addresses of a host, or none if its name does not resolve.
    fn host(&self, name: &str) -> impl Future<Output = Vec<IpAddr>> + Send;
}
