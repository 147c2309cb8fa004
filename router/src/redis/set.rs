//! The forms of `SET`. With `NX` it acquires a lock. Any other form can only change the expiry of a held one.

use bytes::Bytes;
use wardlock_protocol::Millis;

use super::{
    action::{Action, Format},
    command::{PURPOSE, integer, lease, lowercase, millis, unsupported},
    resp::Reply,
};

/// The error for a `SET` that would store data.
pub(super) const NEEDS_CONDITION: &str = "SET needs NX, XX or IFEQ";

/// A `SET` without `NX`.
pub(super) struct Overwrite {
    pub(super) value: Bytes,
    pub(super) condition: Condition,
    pub(super) expiry: Expiry,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Condition {
    Always,
    IfHeld,
    IfEqual,
}

#[derive(Clone, Copy)]
pub(super) enum Expiry {
    Keep,
    /// The key expires at once.
    Past,
    After(Millis),
}

pub(super) fn parse(value: Bytes, options: &[&[u8]]) -> Result<(Action, Format), Reply> {
    let usage = "SET takes NX, XX or IFEQ value; GET; and one of EX, PX, EXAT, PXAT and KEEPTTL";
    let syntax = || Reply::error(format_args!("syntax error: {usage}; {PURPOSE}"));
    let (mut if_free, mut if_held, mut expected, mut format) = (false, false, None, Format::Status);
    let (mut options, mut expiry, mut unit) = (options.iter(), None, None);
    while let Some(option) = options.next().map(|option| lowercase(option)) {
        match option.as_str() {
            "nx" => if_free = true,
            "xx" => if_held = true,
            "get" => format = Format::Previous,
            "ifeq" if expected.is_none() => expected = Some(*options.next().ok_or_else(syntax)?),
            "ifne" | "ifdeq" | "ifdne" => return Err(unsupported(usage)),
            _ if unit.as_ref().is_some_and(|unit| *unit != option) => return Err(syntax()),
            "keepttl" => (expiry, unit) = (Some(Expiry::Keep), Some(option)),
            "ex" | "px" | "exat" | "pxat" => {
                (expiry, unit) = (Some(parse_expiry(options.next().ok_or_else(syntax)?, &option)?), Some(option));
            }
            _ => return Err(syntax()),
        }
    }
    let overwrite = |condition, expiry| Action::Overwrite(Overwrite { value: value.clone(), condition, expiry });
    let action = match (if_free, if_held, expected, expiry) {
        (true, false, None, Some(Expiry::Past)) if format == Format::Previous => Action::Get,
        (true, false, None, Some(Expiry::Past)) => Action::IsFree,
        (true, false, None, Some(Expiry::After(lease))) => Action::Acquire(value, Some(lease)),
        (true, false, None, _) => Action::Acquire(value, None),
        (false, true, None, Some(expiry)) => overwrite(Condition::IfHeld, expiry),
        (false, false, Some(expected), Some(expiry)) if expected == value => overwrite(Condition::IfEqual, expiry),
        (false, true, None, _) | (false, false, Some(_), _) => {
            return Err(unsupported(
                "SET with XX or IFEQ can only renew a lock, so it needs the same value and an expiry",
            ));
        }
        (false, false, None, Some(expiry)) => overwrite(Condition::Always, expiry),
        (false, false, None, None) => return Err(unsupported(NEEDS_CONDITION)),
        _ => return Err(syntax()),
    };
    Ok((action, format))
}

fn parse_expiry(time: &[u8], unit: &str) -> Result<Expiry, Reply> {
    match millis(time, unit)? {
        ..=0 if integer(time)? > 0 => Ok(Expiry::Past),
        millis => lease(millis).map(Expiry::After),
    }
}

impl Overwrite {
    /// Whether the sender holds the key that has the value `held`. `None` if it asks for a new value.
    pub(super) fn is_from_holder(&self, held: Option<&[u8]>) -> Option<bool> {
        match (self.condition, shedlock_host(&self.value)) {
            _ if held == Some(&self.value) => Some(true),
            (Condition::IfEqual, _) => Some(false),
            (Condition::IfHeld, Some(host)) => Some(held.and_then(shedlock_host) == Some(host)),
            _ => None,
        }
    }
}

/// ShedLock renews with `SET XX` and the value `ADDED:time@host`. Older versions put in the current time whenever they
/// do, and never read the value, so the key can keep its first one.
fn shedlock_host(value: &[u8]) -> Option<&[u8]> {
    value.strip_prefix(b"ADDED:")?.splitn(2, |byte| *byte == b'@').nth(1)
}
