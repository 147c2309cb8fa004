//! Converts the numbers of locks and grants to Wardlock's names and ids.

use std::io::Write;

use wardlock_protocol::{Key, LockId, Name, SessionId, Token};

use super::Grant;

/// The maximum lengths of `--prefix` and `--namespace`.
const PREFIX_BYTES: usize = 64;
const NAMESPACE_BYTES: usize = 16;
/// The length of the longest name, with a slash and the digits of a `u64`.
pub(crate) const NAME_BYTES: usize = PREFIX_BYTES + NAMESPACE_BYTES + 21;

/// The lock names of one run. Its namespace is random by default, so no application and no other run has them.
#[derive(Clone, Debug)]
pub(crate) struct Keys(String);

/// Parses `--prefix`. Its characters need no escapes in a URL or in JSON.
pub(crate) fn prefix(text: &str) -> Result<String, String> {
    let is_plain = |part: &str| {
        part.starts_with(|first: char| first.is_ascii_alphanumeric())
            && part.chars().all(|next| next.is_ascii_alphanumeric() || "._-".contains(next))
    };
    let path = text.strip_suffix('/').unwrap_or(text);
    match path.len() < PREFIX_BYTES && path.split('/').all(is_plain) {
        true => Ok(format!("{path}/")),
        false => Err(format!("must be like team/load/, of at most {PREFIX_BYTES} letters, digits and . _ - /")),
    }
}

/// Parses `--namespace`.
pub(crate) fn namespace(text: &str) -> Result<String, String> {
    let is_word = (1..=NAMESPACE_BYTES).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_word.then(|| text.to_owned()).ok_or_else(|| format!("must be 1 to {NAMESPACE_BYTES} letters and digits"))
}

impl Keys {
    pub(crate) fn new(prefix: &str, namespace: &str) -> Keys {
        Keys(format!("{prefix}{namespace}/"))
    }

    /// Writes the name of a lock into `into`, without an allocation.
    pub(crate) fn name<'a>(&self, name: u64, into: &'a mut [u8; NAME_BYTES]) -> &'a str {
        let mut left = into.as_mut_slice();
        write!(left, "{}{name}", self.0).expect("the array has space for any name");
        let length = NAME_BYTES - left.len();
        str::from_utf8(&into[..length]).expect("a name is text")
    }

    pub(crate) fn key(&self, name: u64) -> Key {
        Key::lock(Name::new(self.name(name, &mut [0; NAME_BYTES])).expect("short and not empty"))
    }

    /// Returns the key and the lock id of a grant.
    pub(crate) fn held(&self, name: u64, grant: Grant) -> (Key, LockId) {
        let key = self.key(name);
        let lock_id = LockId::new(SessionId(grant.id), Token(grant.token), &key);
        (key, lock_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_the_prefix_the_namespace_and_a_number() {
        assert_eq!(Keys::new(&prefix("a/load").unwrap(), "0f").key(42).name.as_str(), "a/load/0f/42");
        let longest = Keys::new(&prefix(&"p".repeat(PREFIX_BYTES - 1)).unwrap(), "abcdef");
        assert!(longest.key(u64::MAX).name.as_str().ends_with("/abcdef/18446744073709551615"));
        for wrong in ["", "/", "a b/", "a//b", "../", "{a}/", "é/", &"p".repeat(PREFIX_BYTES)] {
            assert!(prefix(wrong).is_err(), "{wrong}");
        }
    }
}
