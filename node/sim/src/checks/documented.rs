//! A call through a gateway fails only for a reason that the manual gives for its code, in HTTP.md's table of errors.
//! The clients make no mistakes, so any other code is a violation.

use wardlock_client::internal::less_drift;
use wardlock_node::group::waiters::GRACE;

use super::{At, Check, Verdict};
use crate::event::{Circumstances, Event};

/// The end of the last fault.
#[derive(Default)]
pub(super) struct Documented {
    calm_since: Option<At>,
    had_small_budget: bool,
}

impl Documented {
    fn is_explained(&self, at: At, code: &str, circumstances: Circumstances) -> bool {
        let Circumstances { took, wait, session_is_over, lease_is_over, may_be_forgotten } = circumstances;
        let met_fault = self.calm_since.is_none_or(|calm| at < calm + took);
        // The nodes learn of a larger budget with the next report.
        let met_budget =
            self.had_small_budget && self.calm_since.is_none_or(|calm| at < calm + took + At::from_secs(2));
        match code {
            "held" => wait.is_some_and(|wait| wait.is_zero()),
            "wait-timeout" => wait.is_some_and(|wait| !wait.is_zero() && took >= less_drift(wait)),
            "session-ended" | "unknown-session" => session_is_over,
            "expired" => session_is_over || lease_is_over,
            // No gateway has asked for the wait for so long that it has lost its place.
            "cancelled" => met_fault && wait.is_some_and(|wait| !wait.is_zero()) && took >= less_drift(GRACE),
            // Only a retry comes too late, and only a fault causes one.
            "request-too-old" => may_be_forgotten && met_fault,
            "over-quota" => met_budget,
            // One shard can refuse a part of a lock set after another has reserved its own.
            "outcome-unknown" => met_fault || met_budget,
            // A fault can also hold up a write until its shard sheds it.
            "unavailable" | "overloaded" => met_fault,
            _ => false,
        }
    }
}

impl Check for Documented {
    fn name(&self) -> &'static str {
        "errors are documented"
    }

    fn event(&mut self, at: At, event: &Event) -> Verdict {
        match event {
            Event::Fault { .. } => self.calm_since = None,
            Event::MemoryLimited => self.had_small_budget = true,
            Event::Healthy => self.calm_since = Some(at),
            Event::Failed { client, call, code, circumstances } if !self.is_explained(at, code, *circumstances) => {
                return Err(format!("{call} of client {client} fails with {code}: {circumstances:?}"));
            }
            _ => {}
        }
        Ok(())
    }
}
