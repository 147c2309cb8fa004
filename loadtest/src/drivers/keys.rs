//! Converts the numbers of locks and grants to Wardlock's names and ids.

use std::io::Write;

use wardlock_protocol::{Key, LockId, Name, SessionId, Token};

use super::{Grant, PREFIX};

/// The length of the longest name: the prefix and the digits of a `u64`.
pub(crate) const NAME_BYTES: usize = PREFIX.len() + 20;

/// Writes the name of a lock into `into`, without an allocation.
pub(crate) fn name_of(name: u64, into: &mut [u8; NAME_BYTES]) -> &str {
    let mut left = into.as_mut_slice();
    // The array has space for any number.
    let _ = write!(left, "{PREFIX}{name}");
    let length = NAME_BYTES - left.len();
    std::str::from_utf8(&into[..length]).unwrap_or(PREFIX)
}

/// Returns the key of a lock.
pub(crate) fn key(name: u64) -> Key {
    let mut text = [0; NAME_BYTES];
    Key::lock(Name::new(name_of(name, &mut text)).expect("short and not empty"))
}

/// Returns the key and the lock id of a grant.
pub(crate) fn held(name: u64, grant: Grant) -> (Key, LockId) {
    let key = key(name);
    let lock_id = LockId::new(SessionId(grant.id), Token(grant.token), &key);
    (key, lock_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_a_prefix_and_a_number() {
        let mut text = [0; NAME_BYTES];
        assert_eq!(name_of(0, &mut text), "load/0");
        assert_eq!(name_of(u64::MAX, &mut text), "load/18446744073709551615");
        assert_eq!(key(42).name.as_str(), "load/42");
    }

    #[test]
    fn a_grant_yields_its_lock_id() {
        let (key, lock_id) = held(42, Grant { token: 7, id: 9 });
        assert_eq!(lock_id, LockId::new(SessionId(9), Token(7), &key));
    }
}
