//! Damaged snapshots.
//!
//! A machine's snapshot has no checksum, so a flipped bit in a name, a value or a time restores to another valid state.
//! The node refuses such damage before the machine sees it, by a CRC-32C on disk (`disk/snapshots.rs`) and another in
//! transit (`raft/snapshot.rs`). The machine promises only that it never restores an impossible state.

use wardlock_machine::{Machine, RestoreError};

/// Restores a snapshot with every shorter length, with an extra byte, and with each bit flipped in turn.
///
/// A wrong length is always refused. A flipped bit is refused, or gives a valid machine, which `check` gets.
pub(crate) fn restore_damaged(snapshot: &[u8], check: impl Fn(Machine)) {
    for length in 0..snapshot.len() {
        assert!(Machine::restore(&snapshot[..length]).is_err(), "the first {length} bytes were accepted");
    }
    assert_eq!(Machine::restore(&[snapshot, &[0]].concat()), Err(RestoreError::Trailing(1)));

    let (mut impossible, mut valid) = (0, 0);
    for bit in 0..8 * snapshot.len() {
        let mut damaged = snapshot.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        match Machine::restore(&damaged) {
            Err(RestoreError::Broken(_)) => impossible += 1,
            Err(_) => {}
            Ok(machine) => {
                assert_eq!(Machine::restore(&machine.snapshot()).as_ref(), Ok(&machine), "bit {bit}");
                check(machine);
                valid += 1;
            }
        }
    }
    assert!(impossible > 0, "no flipped bit broke an invariant");
    assert!(valid > 0, "no flipped bit was accepted, so `check` never ran");
}
