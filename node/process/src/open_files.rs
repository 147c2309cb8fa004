//! The process's limit of open files, and its division among the parts that open sockets for others.
//!
//! Each listener has a cap, and the caps together stay below the limit. So no number of connections can keep a node
//! from opening its own files, or keep another listener from accepting.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Connections to the probe port.
pub const PROBES: Cap = Cap(256);
/// Connections for DNS over TCP. Each resolver keeps one open.
pub const DNS: Cap = Cap(1_024);
/// Redis connections that have no slot of the gateway: they have not logged in yet, or are being refused.
pub const REDIS_LOGINS: Cap = Cap(256);
/// The same for etcd connections.
pub const ETCD_LOGINS: Cap = Cap(256);
/// Calls through the admin socket of a node: one for each shard, and some more.
pub const ADMIN: Cap = Cap(1_100);
/// Webhook deliveries that a node has in flight.
pub const DELIVERIES: Cap = Cap(256);
/// Maximum number of parallel attempts, because each takes a socket.
pub const ABREAST: usize = 4;
/// Idle connections to webhook targets, in the whole process.
pub const IDLE_WEBHOOKS: Cap = Cap(256);

/// Files of the process itself: standard streams, runtimes, listening sockets, name lookups and `/proc`.
const PROCESS_FILES: usize = 48;
/// Files of a node itself: its log, snapshots, audit file, certificates, runtime and UDP sockets.
const NODE_FILES: usize = 24;
/// No [`Cap`] takes more than one in this many files.
const SHARE: usize = 32;

/// The maximum number of sockets for one purpose.
#[derive(Clone, Copy, Debug)]
pub struct Cap(pub usize);

impl Cap {
    /// The cap under the current limit of open files.
    pub fn get(self) -> usize {
        self.under(limit())
    }

    fn under(self, limit: usize) -> usize {
        self.0.min(limit / SHARE).max(1)
    }
}

/// The parts that a process runs beside its gateway.
#[derive(Clone, Copy, Debug, Default)]
pub struct Beside {
    /// The number of nodes.
    pub nodes: usize,
    /// Whether these nodes may deliver webhooks.
    pub webhooks: bool,
}

impl Beside {
    /// The number of files that are left for the gateway's connections under this limit.
    pub fn leaves(self, limit: usize) -> usize {
        let mut node = NODE_FILES + ADMIN.under(limit);
        let mut process =
            PROCESS_FILES + [PROBES, DNS, REDIS_LOGINS, ETCD_LOGINS].map(|cap| cap.under(limit)).iter().sum::<usize>();
        if self.webhooks && self.nodes > 0 {
            node += DELIVERIES.under(limit) * ABREAST;
            process += IDLE_WEBHOOKS.under(limit);
        }
        limit.saturating_sub(process + self.nodes * node)
    }
}

/// The current soft limit.
pub fn limit() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Raises the soft limit to the hard limit.
///
/// Child processes inherit the limit, and programs that use `select` fail with files beyond 1,024. So only servers call
/// this, never a command that starts a user's program.
pub fn raise() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(u64::MAX).min(crate::os::system().max_open_files());
    if current.is_some_and(|current| current < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
    {
        tracing::warn!("the limit of open files cannot be raised to {wanted}: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gateway_gets_most_files() {
        let (node, dev) = (Beside { nodes: 1, webhooks: true }, Beside { nodes: 3, webhooks: false });
        assert!(node.leaves(65_536) > 50_000);
        assert!(dev.leaves(20_000) > 16_500);
        assert!((620..1_024 - 250).contains(&node.leaves(1_024)), "{}", node.leaves(1_024));
        assert_eq!(dev.leaves(64), 0);
    }
}
