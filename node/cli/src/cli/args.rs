//! Arguments that several commands share, with their checks.

use std::time::Duration;

use humantime::format_duration;
use wardlock_client::Lock;
use wardlock_node::config::duration;
use wardlock_protocol::{HierarchyMode, Millis, Mode, Name, limits};

use crate::common::failure::Failure;

/// The name of a lock or an election.
pub(crate) fn name(text: &str) -> Result<Name, String> {
    Name::new(text).map_err(|e| e.to_string())
}

/// A duration of any length. A bare number is seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    duration::parse(text, Duration::from_secs(1))
}

/// A duration up to the longest possible wait.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    within(text, Millis(0), limits::LEASE_MAX)
}

/// The TTL of a session.
pub(crate) fn ttl(text: &str) -> Result<Duration, String> {
    within(text, limits::SESSION_TTL_MIN, limits::SESSION_TTL_MAX)
}

/// The lease of a lock.
pub(crate) fn lease(text: &str) -> Result<Duration, String> {
    within(text, limits::LEASE_MIN, limits::LEASE_MAX)
}

fn within(text: &str, min: Millis, max: Millis) -> Result<Duration, String> {
    let (min, max) = (Duration::from_millis(min.0), Duration::from_millis(max.0));
    let length = Some(duration(text)?).filter(|length| (min..=max).contains(length));
    length.ok_or_else(|| format!("must be between {} and {}", format_duration(min), format_duration(max)))
}

/// The mode of a lock.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct LockModeArgs {
    /// Acquire in shared mode: other shared holders are allowed, exclusive ones are not.
    #[arg(long)]
    shared: bool,

    /// Acquire one of N permits (a semaphore). If holders name different sizes, the smallest counts.
    #[arg(long, value_name = "N", conflicts_with = "shared",
          value_parser = clap::value_parser!(u32).range(1..=limits::HOLDERS as i64))]
    permits: Option<u32>,

    /// Acquire as part of a hierarchy, where locks above and below can conflict. MODE is IS, IX, S, SIX or X (default:
    /// X, or S with --shared). The name must be `{tag}` or `{tag}/part/part…`, with any prefix before the tag.
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_missing_value = "X",
          conflicts_with = "permits", value_parser = tree_mode)]
    tree: Option<HierarchyMode>,
}

/// A mode of a hierarchy, by its letters.
pub(crate) fn tree_mode(text: &str) -> Result<HierarchyMode, String> {
    let known = HierarchyMode::ALL.into_iter().find(|mode| mode.letters().eq_ignore_ascii_case(text));
    known.ok_or_else(|| format!("{text:?} is not one of IS, IX, S, SIX or X"))
}

impl LockModeArgs {
    /// Requests `lock` in this mode.
    pub(crate) fn on(self, lock: Lock<'_>) -> Lock<'_> {
        match self.mode() {
            Mode::Exclusive => lock,
            Mode::Shared => lock.shared(),
            Mode::Semaphore { permits } => lock.permits(permits),
            Mode::Tree(mode) => lock.hierarchy_mode(mode),
        }
    }

    /// The mode.
    pub(crate) fn mode(self) -> Mode {
        match (self.permits, self.tree, self.shared) {
            (Some(permits), ..) => Mode::Semaphore { permits },
            (None, Some(HierarchyMode::Exclusive), true) => Mode::Tree(HierarchyMode::Shared),
            (None, Some(mode), _) => Mode::Tree(mode),
            (None, None, true) => Mode::Shared,
            (None, None, false) => Mode::Exclusive,
        }
    }
}

/// More locks to acquire together with the first.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct MoreLocksArgs {
    /// Also acquire this lock, atomically and in the same mode. May be repeated. Not for hierarchies.
    #[arg(long, value_name = "NAME", value_parser = name, conflicts_with = "tree")]
    also: Vec<Name>,
}

impl MoreLocksArgs {
    /// All names, with the first. `None` if there is only one.
    ///
    /// # Errors
    /// If a name is repeated, or there are too many.
    pub(crate) fn with(&self, first: &Name) -> Result<Option<Vec<Name>>, Failure> {
        let names: Vec<Name> = std::iter::once(first).chain(&self.also).cloned().collect();
        let twice = names.iter().enumerate().find(|(at, name)| names[..*at].contains(name));
        match twice {
            Some((_, name)) => Err(Failure::usage(format!("lock \"{name}\" is given twice"))),
            None if names.len() > limits::SET => {
                Err(Failure::usage(format!("at most {} locks can be acquired together", limits::SET)))
            }
            None => Ok(Some(names).filter(|names| names.len() > 1)),
        }
    }
}

/// How long to wait for a lock.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct Wait {
    /// Exit with 75 immediately instead of waiting.
    #[arg(short = 'n', long)]
    no_wait: bool,

    /// Maximum time to wait, such as 30s, before exiting with 75. [default: no limit]
    #[arg(short = 'w', long, value_name = "DURATION", value_parser = seconds, conflicts_with = "no_wait",
          allow_negative_numbers = true)]
    wait: Option<Duration>,
}

impl Wait {
    /// The longest wait.
    pub(crate) fn length(self) -> Duration {
        match (self.no_wait, self.wait) {
            (true, _) => Duration::ZERO,
            (false, Some(wait)) => wait,
            (false, None) => Duration::from_millis(limits::LEASE_MAX.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_ttls_and_leases_are_bounded() {
        assert_eq!(seconds("1.5"), Ok(Duration::from_millis(1500)));
        for wrong in ["", "-1", "NaN", "inf", "1e300", "100years"] {
            assert!(seconds(wrong).is_err(), "{wrong}");
        }
        assert!(ttl("0.5").is_err(), "below the shortest TTL");
        assert_eq!(ttl("1"), Ok(Duration::from_secs(1)));
        assert!(lease("0.05").is_err(), "below the shortest lease");
    }
}
