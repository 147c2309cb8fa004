//! Refuses the requests for which the disk or the memory has no room.

use wardlock_machine::{Machine, added_memory};
use wardlock_protocol::Command;
use wardlock_wire::{Op, Refusal};

use super::{Group, leader::is_large};
use crate::memory::{Ceiling, Charge, Memory};

/// The room of a shard at the start of a runner's turn.
pub(super) struct Room<'a> {
    memory: &'a Memory,
    ceiling: Option<Ceiling>,
    is_disk_low: bool,
    is_log_full: bool,
    /// Counts what the next entry will add.
    reserved: &'a Charge,
}

impl<'a> Room<'a> {
    pub(super) fn of(group: &'a Group, is_disk_low: bool, reserved: &'a Charge) -> Room<'a> {
        let memory = &*group.replica.memory;
        Room { memory, ceiling: memory.ceiling(group.id), is_disk_low, is_log_full: group.is_log_full(), reserved }
    }

    /// Reserves the memory that an operation adds to the state. A retry adds none, and must get its outcome.
    pub(super) fn take(&self, machine: &Machine, op: &Op) -> Result<(), Refusal> {
        let command = match op {
            Op::Write(command) if adds_state(command) => command,
            Op::Watch { wait_ms: 1.., .. } if !self.memory.has_room_for_requests() => return Err(Refusal::Overloaded),
            _ => return Ok(()),
        };
        let refusal = match self.ceiling.filter(|ceiling| self.memory.state.get() >= ceiling.bytes) {
            _ if self.is_disk_low => Refusal::DiskFull,
            Some(ceiling) => ceiling.refusal(),
            None if self.is_log_full || is_large(command) && !self.memory.has_room_for_requests() => {
                Refusal::Overloaded
            }
            None => {
                self.reserved.set(self.reserved.get() + added_memory(command) as u64);
                return Ok(());
            }
        };
        if machine.is_retry(command) { Ok(()) } else { Err(refusal) }
    }
}

/// Another leader's command continues a request that its own shard has accepted.
fn adds_state(command: &Command) -> bool {
    match command.txn() {
        Some(txn) => txn.success.iter().chain(&txn.failure).any(|step| step.act.content().is_some()),
        None => command.grows() && command.is_public(),
    }
}
