//! The ids of requests with an idempotency key.
//!
//! Such an id has three parts. Its first 80 bits identify the key and its use, the next 32 are a fingerprint of the
//! rest of the request, and the last 16 mark ids of this form.

use crate::*;

/// The beginning of the names by which the record of an idempotency key selects its shard.
pub const KEY_RECORD: &str = "key-";

/// The last bits of an id with a fingerprint.
pub const MARK: u128 = 0xa7c5;
/// The place of [`MARK`] in an id.
pub const MARK_BITS: u128 = 0xffff;
/// All bits but those of the key.
pub const REST: u128 = (1 << 48) - 1;

/// The id of a request with an idempotency key. `name` is a hash of the key and its use, of which 80 bits count; `rest`
/// is a hash of the rest of the request.
pub fn keyed_request(name: u128, rest: u32) -> u128 {
    name & !REST | u128::from(rest) << 16 | MARK
}

impl Command {
    /// Records the key of a request in the shard that the key selects.
    pub fn record_key(request: u128) -> Command {
        let name = Name::new(&format!("{KEY_RECORD}{:020x}", request >> 48)).expect("a prefix and digits are a name");
        Command::RecordKey { request, key: Key::hook(name) }
    }

    /// The id that identifies a retry. Native clients have numbers instead.
    pub fn keyed_mut(&mut self) -> Option<&mut u128> {
        let request = match self {
            Command::Configure(Configure { request, .. })
            | Command::Register(Register { request, .. })
            | Command::StoreInstance(Register { request, .. })
            | Command::Deregister { request, .. }
            | Command::ReportHealth { request, .. }
            | Command::SetWebhook(SetWebhook { request, .. })
            | Command::DropWebhook { request, .. }
            | Command::RecordKey { request, .. }
            | Command::SettleDead(SettleDead { request, .. }) => return Some(request),
            Command::Acquire(Acquire { request, .. })
            | Command::ReplaceHolder { by: Acquire { request, .. }, .. }
            | Command::Convert(Convert { request, .. })
            | Command::Release { request, .. }
            | Command::ReleaseHeld { request, .. }
            | Command::Retract { request, .. }
            | Command::Renew { request, .. }
            | Command::Proclaim { request, .. } => request,
            _ => return None,
        };
        match request {
            RequestId::Keyed { key } => Some(key),
            RequestId::Native { .. } => None,
        }
    }
}
