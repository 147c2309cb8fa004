//! Nothing stays held: once a gateway has confirmed a cancel or a release, or has refused an acquire, that acquire
//! neither holds a lock nor waits for one.

use std::{collections::BTreeMap, time::Duration};

use super::{At, Check, Verdict};
use crate::event::{Event, Op};

/// How long a cleanup in the background may take in a healthy cluster. The reservations of a dead gateway last 10 s.
const CLEANUP: Duration = Duration::from_secs(15);

/// When each acquire was settled and whether it had to be gone at once, and the end of the last fault.
#[derive(Default)]
pub(super) struct Leftovers {
    settled: BTreeMap<Op, (At, bool)>,
    calm_since: Option<At>,
}

impl Check for Leftovers {
    fn name(&self) -> &'static str {
        "nothing stays held"
    }

    fn event(&mut self, at: At, event: &Event) -> Verdict {
        match event {
            Event::Fault { .. } => self.calm_since = None,
            Event::Healthy => self.calm_since = Some(at),
            Event::Settled { op, at_once } => drop(self.settled.insert(*op, (at, *at_once))),
            Event::Inspected { name, began, holders, waiters } => {
                for op in holders.iter().chain(waiters) {
                    let Some(&(settled, at_once)) = self.settled.get(op) else { continue };
                    let due =
                        if at_once { Some(settled) } else { self.calm_since.map(|calm| calm.max(settled) + CLEANUP) };
                    if due.is_some_and(|due| due < *began) {
                        let does = if holders.contains(op) { "holds" } else { "waits for" };
                        return Err(format!(
                            "request {op} {does} {name}, although a gateway confirmed its end at {settled:?}"
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
