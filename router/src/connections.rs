//! The limits on the connections of all listeners, and how full they are.
//!
//! The fronts of a gateway share one [`Connections`]. Each of their sockets is counted in it, so together they stay
//! within the [open files](wardlock_process::open_files) that the process has left for them.

use std::sync::Arc;

use parking_lot::Mutex;
use wardlock_process::findings::{self, Findings};

use crate::{
    capacity::{Capacity, Permit},
    memory::GatewayMemory,
};

/// One in this many connections belongs to the reserve, up to [`RESERVE_MAX`].
const RESERVE_SHARE: usize = 8;
const RESERVE_MAX: usize = 1_024;

/// A limit on open sockets. Only those with a regular slot may stay; the rest of the limit is a reserve for short calls.
#[derive(Debug)]
pub struct Connections {
    /// The label `limit` in the metrics.
    name: &'static str,
    pub(crate) regular: Arc<Capacity>,
    sockets: Mutex<Sockets>,
    memory: GatewayMemory,
}

#[derive(Debug)]
struct Sockets {
    open: usize,
    max: usize,
}

/// An open socket, which is counted until this is dropped.
#[derive(Debug)]
pub struct OpenSocket(Arc<Connections>);

/// An open socket with a regular slot.
pub(crate) type Regular = (OpenSocket, Permit);

/// How many of `max` connections may stay open.
pub(crate) fn regular(max: usize) -> usize {
    (max - max.div_ceil(RESERVE_SHARE).min(RESERVE_MAX)).max(1)
}

impl Connections {
    /// Connections without a limit, until [`Connections::set_max`].
    pub fn new(name: &'static str) -> Arc<Connections> {
        Connections::within(name, GatewayMemory::default())
    }

    /// The same for connections that share the memory of a gateway.
    pub(crate) fn within(name: &'static str, memory: GatewayMemory) -> Arc<Connections> {
        let sockets = Mutex::new(Sockets { open: 0, max: usize::MAX });
        Arc::new(Connections { name, regular: Capacity::new(usize::MAX), sockets, memory })
    }

    /// The limit of a listener beside the gateway. `wardlock doctor` reports it while the source lives.
    pub(crate) fn reported(name: &'static str, max: usize) -> (Arc<Connections>, findings::Source) {
        let connections = Connections::new(name);
        connections.set_max(max);
        let seen = Arc::clone(&connections);
        let source = Findings::process().add_source(move || {
            let act = "find the client that keeps them open (ss -tnp), or raise the hard limit of open files to 8192";
            findings::limit(
                name,
                seen.used(&seen.sockets.lock()),
                "at the limit, new connections wait or are closed",
                act,
            )
        });
        (connections, source)
    }

    /// Sets the limit.
    pub fn set_max(&self, max: usize) {
        self.regular.set_max(regular(max));
        metrics::gauge!("wardlock_connections_max", "limit" => self.name).set(regular(max) as f64);
        let mut sockets = self.sockets.lock();
        sockets.max = max;
        self.show(&sockets);
    }

    /// Counts a socket, unless the limit is reached.
    pub fn open(self: &Arc<Self>) -> Option<OpenSocket> {
        let mut sockets = self.sockets.lock();
        (sockets.open < sockets.max).then(|| {
            sockets.open += 1;
            self.memory.connection_opened();
            self.show(&sockets);
            OpenSocket(Arc::clone(self))
        })
    }

    /// Counts a socket that stays, unless only the reserve is left.
    pub(crate) fn take(self: &Arc<Self>) -> Option<Regular> {
        let permit = self.regular.take()?;
        Some((self.open()?, permit))
    }

    /// The share of the regular slots that the open sockets would fill.
    pub(crate) fn load(&self) -> f64 {
        self.used(&self.sockets.lock())
    }

    fn used(&self, sockets: &Sockets) -> f64 {
        (sockets.open as f64 / self.regular.max() as f64).min(1.0)
    }

    fn show(&self, sockets: &Sockets) {
        metrics::gauge!("wardlock_limit_used_ratio", "limit" => self.name).set(self.used(sockets));
        metrics::gauge!("wardlock_connections", "limit" => self.name).set(sockets.open as f64);
    }
}

impl Drop for OpenSocket {
    fn drop(&mut self) {
        let mut sockets = self.0.sockets.lock();
        sockets.open -= 1;
        self.0.memory.connection_closed();
        self.0.show(&sockets);
    }
}
