//! The parts of error messages that describe limits, modes and holders.

use wardlock_protocol::{Blocked, Limit, Mode, limits};

/// Describes a reached limit, and what to do about it.
pub fn limit_text(limit: Limit) -> String {
    let shard = |most: usize, things: &str| format!("the shard already has {} {things}", grouped(most));
    match limit {
        Limit::Field => "a field is too long, too short or outside its range".to_owned(),
        Limit::Holders => format!("the lock already has {} holders; retry later", grouped(limits::HOLDERS)),
        Limit::Waiters => format!("the lock already has {} waiters; retry later", grouped(limits::WAITERS)),
        Limit::GrantsPerSession => {
            let most = grouped(limits::GRANTS_PER_SESSION);
            format!("the session already holds or waits for {most} locks in one shard; release some")
        }
        Limit::Sessions => shard(limits::SESSIONS, "sessions"),
        Limit::Configs => shard(limits::CONFIGS, "configuration paths"),
        Limit::ConfigBytes => shard(limits::CONFIG_BYTES >> 20, "MiB of configuration"),
        Limit::Instances => shard(limits::INSTANCES, "service instances"),
        Limit::InstanceBytes => shard(limits::INSTANCE_BYTES >> 20, "MiB of service instances"),
        Limit::Hooks => shard(limits::HOOKS, "webhooks"),
        Limit::HookBytes => shard(limits::HOOK_BYTES >> 20, "MiB of webhooks"),
        Limit::Txns => "the shard has too many transactions in flight; retry later".to_owned(),
        Limit::TxnBytes => format!("a transaction reads at most {} MiB", limits::TXN_BYTES >> 20),
        Limit::Tokens => "the shard has no fencing tokens left".to_owned(),
    }
}

/// Names a mode as the API does: `semaphore(4)`.
pub(crate) fn mode_text(mode: Mode) -> String {
    match mode {
        Mode::Exclusive => "exclusive".to_owned(),
        Mode::Shared => "shared".to_owned(),
        Mode::Semaphore { permits } => format!("semaphore({permits})"),
        Mode::Tree(mode) => format!("part of a hierarchy ({})", mode.letters()),
    }
}

/// Says what keeps a lock from being granted: `is held by web1 and 2 more`.
pub fn blocked_text(by: &Blocked) -> String {
    match by.holders.first() {
        Some(first) => {
            let more = by.holder_count.saturating_sub(1);
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            format!("is held by {}{more}", printable(&first.holder))
        }
        None if by.lock_delay_until.is_some() => "is in its lock-delay, because its last holder lost it".to_owned(),
        None => "has other waiters".to_owned(),
    }
}

/// Escapes control characters, because other clients choose these texts and terminals obey them.
pub(crate) fn printable(text: &str) -> String {
    let mut all = String::with_capacity(text.len());
    for char in text.chars() {
        if char.is_control() { all.extend(char.escape_default()) } else { all.push(char) }
    }
    all
}

/// Writes a number with a comma between thousands.
fn grouped(number: usize) -> String {
    let digits = number.to_string();
    let mut all = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            all.push(',');
        }
        all.push(digit);
    }
    all
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::WallMs;

    use super::*;

    #[test]
    fn numbers_have_commas_between_thousands() {
        assert_eq!([0, 999, 1_000, 20_000, 1_234_567].map(grouped), ["0", "999", "1,000", "20,000", "1,234,567"]);
    }

    #[test]
    fn texts_of_other_clients_have_no_control_characters() {
        assert_eq!(printable("wéb\u{1b}[2J\n"), "wéb\\u{1b}[2J\\n");
    }

    #[test]
    fn a_lock_without_holders_can_be_blocked() {
        let mut by = Blocked { holders: Vec::new(), holder_count: 0, waiters: 1, lock_delay_until: None };
        assert_eq!(blocked_text(&by), "has other waiters");
        by.lock_delay_until = Some(WallMs(1));
        assert!(blocked_text(&by).starts_with("is in its lock-delay"));
    }
}
