//! First come, first served: without faults, a client that requests clearly later is not granted a lock before one that
//! waits.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
    time::Duration,
};

use wardlock_protocol::{Mode, SessionId};

use super::{At, Check, Verdict};
use crate::event::{Event, Op};

/// A request is clearly later after this time. It is longer than a message, its retries and an attachment take.
const CLEARLY: Duration = Duration::from_secs(3);

struct Request {
    client: u32,
    session: SessionId,
    mode: Mode,
    /// Since when it may have its place in the queue: the time of the session's first request.
    at: At,
    /// Since when it certainly has its place, so that no other request may overtake it. `None` after a request
    /// without an answer: that may have been granted in between and have lost its place.
    waits: Option<At>,
}

/// The requests that may have a place in a queue, and the end of the last fault.
#[derive(Default)]
pub(super) struct Fairness {
    requests: BTreeMap<String, BTreeMap<Op, Request>>,
    calm_since: Option<At>,
    cut_off: BTreeSet<u32>,
}

impl Check for Fairness {
    fn name(&self) -> &'static str {
        "first come, first served"
    }

    fn event(&mut self, at: At, event: &Event) -> Verdict {
        match event {
            Event::Fault { .. } => self.calm_since = None,
            Event::Healthy => self.calm_since = Some(at),
            Event::Requested { client, op, session, name, mode, waits } => {
                let requests = self.requests.entry(name.clone()).or_default();
                // The second request of a session takes over the place of the first one, or gives it up.
                let own = |other: &&Request| other.session == *session && other.mode == *mode && *waits;
                let since = requests.values().filter(own).map(|other| other.at).min().unwrap_or(at);
                let surely = requests.values().filter(own).filter_map(|other| other.waits).min().unwrap_or(at);
                requests.retain(|_, other| other.session != *session);
                // Requests of a client that is cut off do not arrive.
                let waits = (*waits && !self.cut_off.contains(client)).then_some(surely);
                requests.insert(*op, Request { client: *client, session: *session, mode: *mode, at: since, waits });
            }
            // Its session may end, and its places with it, and the client learns that later. If it is reconnected in
            // time, it requests the lock again and has its old place. Until then its places do not protect it from
            // others.
            Event::Disconnected { client } => {
                self.cut_off.insert(*client);
                let requests = self.requests.values_mut().flat_map(BTreeMap::values_mut);
                requests.filter(|request| request.client == *client).for_each(|request| request.waits = None);
            }
            Event::Reconnected { client } => {
                self.cut_off.remove(client);
            }
            Event::Refused { op, name, known, .. } => {
                let requests = self.requests.entry(name.clone()).or_default();
                // Without an answer it may still have its place.
                match requests.get_mut(op) {
                    Some(mine) if !known => mine.waits = None,
                    _ => drop(requests.remove(op)),
                }
            }
            // It does not wait any more, and compatible requests may be granted beside it.
            Event::Converts { op, name } => {
                if let Some(mine) = self.requests.get_mut(name).and_then(|requests| requests.get_mut(op)) {
                    mine.waits = None;
                }
            }
            Event::Granted { op, name, mode, .. } => {
                let requests = self.requests.entry(name.clone()).or_default();
                let (Some(mine), Some(calm)) = (requests.remove(op), self.calm_since) else { return Ok(()) };
                // In a hierarchy a waiter may be blocked by a lock above, or wait for the new holder itself. The
                // tests of the state machine cover that.
                if let Mode::Tree(_) = mode {
                    return Ok(());
                }
                let passed = requests.iter().find(|(_, other)| {
                    // Several compatible requests are granted at once, and their answers arrive in any order.
                    let together = discriminant(&other.mode) == discriminant(mode) && *mode != Mode::Exclusive;
                    let clearly = |since: At| since >= calm && mine.at.saturating_sub(since) > CLEARLY;
                    !together && other.waits.is_some_and(clearly)
                });
                if let Some((other, _)) = passed {
                    return Err(format!("{name} is granted to request {op} before {other}, which waits longer"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use wardlock_protocol::Token;

    use super::*;
    use crate::event::Believes;

    const NAME: &str = "n/1";

    /// Client `n` has session `n`.
    fn request(check: &mut Fairness, second: u64, client: u32, op: Op) {
        let session = SessionId(client.into());
        let request = Event::Requested { client, session, op, name: NAME.into(), mode: Mode::Exclusive, waits: true };
        check.event(At::from_secs(second), &request).expect("a request breaks no promise");
    }

    fn grant(check: &mut Fairness, second: u64, client: u32, op: Op) -> Verdict {
        let (mode, token, believes) = (Mode::Exclusive, Token(1), Believes::new(|| true));
        let granted = Event::Granted { client, op, name: NAME.into(), mode, token, delay: 0, believes };
        check.event(At::from_secs(second), &granted)
    }

    fn calm() -> Fairness {
        Fairness { calm_since: Some(At::ZERO), ..Fairness::default() }
    }

    #[test]
    fn a_clearly_later_request_must_not_overtake() {
        let mut check = calm();
        request(&mut check, 1, 1, 10);
        request(&mut check, 3, 2, 20);
        request(&mut check, 5, 3, 30);
        assert_eq!(grant(&mut check, 6, 2, 20), Ok(()), "a request may overtake on its way");
        let fault = grant(&mut check, 7, 3, 30).expect_err("the first client still waits");
        assert!(fault.contains("request 30 before 10"), "{fault}");
    }

    #[test]
    fn a_client_that_reconnects_in_time_keeps_its_place() {
        let mut check = calm();
        request(&mut check, 1, 1, 10);
        request(&mut check, 2, 2, 20);
        check.event(At::from_secs(3), &Event::Disconnected { client: 1 }).unwrap();
        check.event(At::from_secs(6), &Event::Reconnected { client: 1 }).unwrap();
        request(&mut check, 6, 1, 11);
        assert_eq!(grant(&mut check, 7, 1, 11), Ok(()));
    }

    #[test]
    fn a_request_without_an_answer_keeps_its_place_and_blocks_no_other() {
        let mut check = calm();
        for (second, client, op) in [(1, 1, 10), (2, 2, 20)] {
            request(&mut check, second, client, op);
        }
        let gave_up =
            Event::Refused { client: 1, op: 10, name: NAME.into(), why: String::new(), known: false, proposed: true };
        check.event(At::from_secs(3), &gave_up).unwrap();
        request(&mut check, 6, 3, 30);
        request(&mut check, 6, 1, 11);
        assert_eq!(grant(&mut check, 7, 1, 11), Ok(()), "the place of its first request");
        grant(&mut check, 7, 3, 30).expect_err("the second client waits");
        let refused =
            Event::Refused { client: 2, op: 20, name: NAME.into(), why: String::new(), known: true, proposed: true };
        check.event(At::from_secs(8), &refused).unwrap();
        request(&mut check, 9, 3, 31);
        assert_eq!(grant(&mut check, 9, 3, 31), Ok(()));
    }

    #[test]
    fn a_grant_that_is_converted_blocks_no_other() {
        let mut check = calm();
        request(&mut check, 1, 1, 10);
        check.event(At::from_secs(1), &Event::Converts { op: 10, name: NAME.into() }).unwrap();
        request(&mut check, 5, 2, 20);
        assert_eq!(grant(&mut check, 6, 2, 20), Ok(()));
    }

    #[test]
    fn a_request_without_an_answer_may_have_been_granted() {
        let mut check = calm();
        request(&mut check, 1, 1, 10);
        let gave_up =
            Event::Refused { client: 1, op: 10, name: NAME.into(), why: String::new(), known: false, proposed: true };
        check.event(At::from_secs(2), &gave_up).unwrap();
        request(&mut check, 5, 2, 20);
        // The first request of client 1 was granted in the meantime, and that grant has ended.
        request(&mut check, 6, 1, 11);
        assert_eq!(grant(&mut check, 7, 2, 20), Ok(()));
        request(&mut check, 10, 3, 30);
        grant(&mut check, 11, 3, 30).expect_err("the first client has had its place since second 6");
    }
}
