//! The memory of sockets.
//!
//! A call is charged from its arrival until its answer is written. Each socket has a limit, and all share another. A
//! small allowance is always available, so a few greedy sockets cannot shut out the others. Calls that must not be
//! refused, and the refusals themselves, overdraw the account; a socket with a large overdraft reads nothing until it
//! is paid back.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use metrics::Gauge;
use tokio::sync::Semaphore;

use crate::memory::GatewayMemory;

/// The limit of all sockets together. Like the others, it is lower if the gateway has little [`memory`].
const GATEWAY_BYTES: usize = 512 << 20;
/// The limit of one socket.
const SOCKET_BYTES: usize = 64 << 20;
/// A socket may use this much even if the gateway is at its limit.
const ALLOWANCE_BYTES: usize = 256 << 10;
/// The overdraft at which a socket stops reading.
const OVERDRAFT_BYTES: usize = 1 << 20;
/// The limit of all large messages that are still arriving.
const ARRIVING_BYTES: usize = 256 << 20;

/// The memory that the sockets of a listener share.
pub(crate) struct Budget {
    used: AtomicUsize,
    limit: usize,
    memory: GatewayMemory,
    ratio: Gauge,
    /// One permit for each byte of a large message that is arriving.
    pub(super) arriving: Arc<Semaphore>,
}

impl Budget {
    pub(crate) fn new(memory: &GatewayMemory) -> Arc<Budget> {
        let ratio = metrics::gauge!("wardlock_limit_used_ratio", "limit" => "socket_memory");
        let arriving = Arc::new(Semaphore::new(ARRIVING_BYTES.min(memory.share())));
        let limit = GATEWAY_BYTES.min(memory.share());
        Arc::new(Budget { used: 0.into(), limit, memory: memory.clone(), ratio, arriving })
    }
}

/// Bytes that are charged to an [`Account`].
#[derive(Clone, Copy, Default)]
#[must_use]
pub(super) struct Charge {
    bytes: usize,
    /// The part of the bytes that is beyond the limits.
    overdraft: usize,
}

impl std::ops::AddAssign for Charge {
    fn add_assign(&mut self, other: Charge) {
        self.bytes += other.bytes;
        self.overdraft += other.overdraft;
    }
}

/// The memory of one socket. Dropping it refunds all charges.
pub(super) struct Account {
    budget: Arc<Budget>,
    total: Charge,
}

impl Account {
    pub(super) fn new(budget: &Arc<Budget>) -> Account {
        Account { budget: Arc::clone(budget), total: Charge::default() }
    }

    /// Charges the bytes if they are within the limits.
    pub(super) fn charge(&mut self, bytes: usize) -> Option<Charge> {
        let own = self.total.bytes + bytes;
        let fits = self.fits_socket(bytes) && self.budget.used.load(Relaxed) + bytes <= self.budget.limit;
        (fits || own <= self.budget.memory.per_connection(ALLOWANCE_BYTES))
            .then(|| self.add(Charge { bytes, overdraft: 0 }))
    }

    /// Whether the bytes are within the socket's own limit, whatever the other sockets use.
    pub(super) fn fits_socket(&self, bytes: usize) -> bool {
        self.total.bytes + bytes <= SOCKET_BYTES
    }

    /// Charges the bytes, beyond the limits if necessary.
    pub(super) fn force(&mut self, bytes: usize) -> Charge {
        self.charge(bytes).unwrap_or_else(|| self.add(Charge { bytes, overdraft: bytes }))
    }

    fn add(&mut self, charge: Charge) -> Charge {
        self.total += charge;
        self.budget.used.fetch_add(charge.bytes, Relaxed);
        charge
    }

    pub(super) fn refund(&mut self, charge: Charge) {
        self.total.bytes -= charge.bytes;
        self.total.overdraft -= charge.overdraft;
        let used = self.budget.used.fetch_sub(charge.bytes, Relaxed) - charge.bytes;
        self.budget.ratio.set((used as f64 / self.budget.limit as f64).min(1.0));
    }

    pub(super) fn is_overdrawn(&self) -> bool {
        self.total.overdraft > 0 && self.total.overdraft >= self.budget.memory.per_connection(OVERDRAFT_BYTES)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.refund(self.total);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_sockets_leave_the_others_their_allowance_and_return_all_when_they_close() {
        let budget = Budget::new(&GatewayMemory::default());
        let mut full: Vec<_> = (0..GATEWAY_BYTES / SOCKET_BYTES).map(|_| Account::new(&budget)).collect();
        for account in &mut full {
            assert!(account.charge(SOCKET_BYTES).is_some());
            assert!(account.charge(1).is_none());
        }
        let mut late = Account::new(&budget);
        assert!(late.charge(ALLOWANCE_BYTES).is_some());
        assert!(late.charge(1).is_none());
        let forced = late.force(OVERDRAFT_BYTES);
        assert!(late.is_overdrawn());
        late.refund(forced);
        assert!(!late.is_overdrawn());
        drop((full, late));
        assert_eq!(budget.used.load(Relaxed), 0);
    }
}
