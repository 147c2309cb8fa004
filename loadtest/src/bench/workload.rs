//! The workload of a load test, resolved from the command line.
//!
//! A [`ResolvedWorkload`] has a value for every setting. An explicit option overrides the [profile], and the profile
//! overrides the defaults of the workload.

mod fast_rng;
mod names;
pub(crate) mod profile;

use std::{fmt, str::FromStr, time::Duration};

pub(crate) use self::{
    fast_rng::FastRng,
    names::{Distribution, Names},
};
use crate::{args::duration, bench::run::RunArgs, drivers::AcquireOptions};

/// The operations of the clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Read, acquire and release locks.
    #[default]
    Mix,
    /// Acquire and release locks.
    Locks,
    /// Send keep-alives for one session after the other.
    Keepalive,
    /// Queue for the same few locks, and pass them on.
    Handoff,
}

/// The schedule of operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Schedule {
    /// At equal intervals.
    #[default]
    Fixed,
    /// At random, like independent users: with exponential gaps.
    Poisson,
}

/// How long a lock is held.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Hold {
    /// Until the client's next write, which releases it.
    Next,
    /// For this time, and then until any client's next write.
    Fixed(Duration),
    /// Like `Fixed`, for an exponentially distributed time with this mean.
    Exponential(Duration),
}

impl FromStr for Hold {
    type Err = String;

    fn from_str(text: &str) -> Result<Hold, String> {
        match text.split_once(':') {
            None if text == "next" => Ok(Hold::Next),
            None => duration(text).map(Hold::Fixed),
            Some(("exp", mean)) => duration(mean).map(Hold::Exponential),
            Some(_) => Err(format!("{text:?} is not next, a duration or exp:DURATION")),
        }
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Hold::Next => f.write_str("next"),
            Hold::Fixed(length) => write!(f, "{}", length.as_secs_f64() * 1e3),
            Hold::Exponential(mean) => write!(f, "exp {}", mean.as_secs_f64() * 1e3),
        }
    }
}

/// A workload with all of its settings.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedWorkload {
    pub(crate) kind: Kind,
    pub(crate) schedule: Schedule,
    /// Operations per second; `None` in a closed loop.
    pub(crate) rate: Option<f64>,
    pub(crate) clients: u32,
    pub(crate) sessions: u32,
    pub(crate) ttl: Duration,
    pub(crate) names: u64,
    pub(crate) distribution: Distribution,
    /// The percentage of reads.
    pub(crate) reads: f64,
    /// The percentage of acquires in shared mode.
    pub(crate) shared: f64,
    pub(crate) hold: Hold,
    pub(crate) wait: Duration,
    pub(crate) lease: Option<Duration>,
    /// The number of values that are stored before the load, and the bytes of each.
    pub(crate) values: u32,
    pub(crate) value_size: u32,
    pub(crate) warmup: Duration,
    pub(crate) duration: Duration,
}

/// The default rate of an open loop.
pub(crate) const RATE: f64 = 10_000.0;

impl ResolvedWorkload {
    /// Resolves the command-line options.
    pub(crate) fn of(options: &RunArgs) -> ResolvedWorkload {
        let profile = options.profile.map(profile::Profile::options).unwrap_or_default();
        let kind = options.workload.unwrap_or_default();
        let handoff = kind == Kind::Handoff;
        // Clients that queue for one lock cannot keep to a schedule.
        let closed = options.closed_loop || (handoff && options.rate.is_none());
        let rate = options.rate.or(profile.rate).unwrap_or(RATE);
        let clients = options.clients.unwrap_or(if handoff { 50 } else { 1_000 });
        let reads = options.reads.or(profile.reads).unwrap_or(80.0);
        ResolvedWorkload {
            kind,
            schedule: options.schedule,
            rate: (!closed).then_some(rate),
            clients,
            sessions: options.sessions.or(profile.sessions).unwrap_or(clients),
            ttl: options.session_ttl.or(profile.ttl).unwrap_or(Duration::from_secs(30)),
            names: options.names.or(profile.names).unwrap_or(if handoff { 1 } else { 1_000 }),
            distribution: options.distribution,
            reads: if kind == Kind::Mix { reads } else { 0.0 },
            shared: options.shared,
            hold: options.hold.or(profile.hold).unwrap_or(Hold::Next),
            wait: options.wait.unwrap_or(Duration::from_secs(if handoff { 60 } else { 0 })),
            lease: options.lease,
            values: options.values,
            value_size: options.value_size,
            warmup: options.warmup,
            duration: options.duration,
        }
    }

    /// Draws the options of an acquire.
    pub(crate) fn acquire_options(&self, rng: &mut FastRng) -> AcquireOptions {
        AcquireOptions { shared: self.shared > 0.0 && rng.percent(self.shared), wait: self.wait, lease: self.lease }
    }

    /// Draws how long a lock is held; `None` means until the client's next write.
    pub(crate) fn hold(&self, rng: &mut FastRng) -> Option<Duration> {
        match self.hold {
            Hold::Next => None,
            Hold::Fixed(length) => Some(length),
            Hold::Exponential(mean) => Some(rng.exponential(mean)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::run::tests::options;

    #[test]
    fn options_override_the_profile_and_the_profile_overrides_defaults() {
        let plain = ResolvedWorkload::of(&options(&[]));
        assert_eq!((plain.rate, plain.sessions, plain.names), (Some(RATE), 1_000, 1_000));
        let fleet = ResolvedWorkload::of(&options(&["--profile", "fleet", "--clients", "500"]));
        assert_eq!((fleet.clients, fleet.sessions, fleet.reads), (500, 10_000, 80.0));
        assert_eq!(fleet.rate, Some(100_000.0));
        let less = ResolvedWorkload::of(&options(&[
            "--profile",
            "fleet",
            "--rate",
            "5000",
            "--sessions",
            "10",
            "--hold",
            "next",
        ]));
        assert_eq!((less.rate, less.sessions, less.hold), (Some(5_000.0), 10, Hold::Next));
        assert_eq!(ResolvedWorkload::of(&options(&["--profile", "fleet", "--closed-loop"])).rate, None);
    }

    #[test]
    fn a_handoff_is_a_closed_loop_unless_a_rate_is_given() {
        let handoff = ResolvedWorkload::of(&options(&["--workload", "handoff"]));
        assert_eq!((handoff.rate, handoff.clients, handoff.names, handoff.reads), (None, 50, 1, 0.0));
        assert!(handoff.wait > Duration::ZERO);
        assert_eq!(ResolvedWorkload::of(&options(&["--workload", "handoff", "--rate", "100"])).rate, Some(100.0));
    }

    #[test]
    fn hold_times_are_parsed() {
        assert_eq!("next".parse(), Ok(Hold::Next));
        assert_eq!("20ms".parse(), Ok(Hold::Fixed(Duration::from_millis(20))));
        assert_eq!("exp:1.5".parse(), Ok(Hold::Exponential(Duration::from_millis(1_500))));
        for wrong in ["", "exp", "exp:", "exp:-1", "later", "norm:1"] {
            assert!(wrong.parse::<Hold>().is_err(), "{wrong}");
        }
    }
}
