//! Makes correct histories, by simulating clients, messages and one lock that applies one operation at a time.
//! Sessions and leases may end late, but never early.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    time::Duration,
};

use super::{At, History, LockOp, Op, Session, Token};
use crate::bench::workload::FastRng;

/// How long a session lives after its last keep-alive, in milliseconds.
const TTL: u64 = 400;

/// The simulated lock and its users. Times are in milliseconds.
struct Simulation {
    rng: FastRng,
    now: u64,
    serial: u64,
    events: BinaryHeap<Reverse<(u64, u64, usize)>>,
    pending: Vec<Event>,
    last: Token,
    /// The holder's session, its token, and the end of its lease.
    holder: Option<(Session, Token, u64)>,
    sessions: BTreeMap<Session, SessionState>,
    users: Vec<User>,
    history: History,
    left: usize,
    lost_percent: f64,
    token_step: u64,
}

#[derive(Clone, Copy, Default)]
struct SessionState {
    /// The sending time of the last answered keep-alive, and the time at which the lock's side may end the session.
    sent: u64,
    until: u64,
    has_ended: bool,
}

#[derive(Clone, Copy, Default)]
struct User {
    session: Session,
    /// The token that the user believes to hold.
    holds: Option<Token>,
    /// A token that it released or lost.
    past: Option<Token>,
}

#[derive(Clone)]
enum Event {
    /// A user starts an operation.
    Begin(usize),
    /// An operation arrives at the lock. Its answer is lost or arrives later.
    Arrives { user: usize, op: Op, lost: bool },
    /// An answer arrives at the user.
    Returns { user: usize, op: Op },
    /// A session or a grant may end.
    Expire,
}

/// Makes a history of `ops` operations by `users` users. It depends on the seed alone.
pub(super) fn history(seed: u64, users: usize, ops: usize) -> History {
    lossy_history(seed, users, ops, 5.0, 3)
}

/// The same with this percentage of lost answers, and with tokens that rise by up to `token_step`, as they do when a
/// shard has other locks.
pub(super) fn lossy_history(seed: u64, users: usize, ops: usize, lost_percent: f64, token_step: u64) -> History {
    let mut simulation = Simulation {
        rng: FastRng::new(seed),
        now: 1,
        serial: 0,
        events: BinaryHeap::new(),
        pending: Vec::new(),
        last: 0,
        holder: None,
        sessions: BTreeMap::new(),
        users: vec![User::default(); users],
        history: History { name: "simulated".to_owned(), ..History::default() },
        left: ops,
        lost_percent,
        token_step,
    };
    for user in 0..users {
        simulation.reopen(user);
        simulation.after(0, 20, Event::Begin(user));
    }
    while let Some(Reverse((at, _, event))) = simulation.events.pop() {
        simulation.now = at;
        simulation.expire();
        let event = simulation.pending[event].clone();
        simulation.handle(event);
    }
    let sessions = simulation.sessions.iter().map(|(session, state)| (*session, ms(state.sent + TTL)));
    simulation.history.sessions = sessions.collect();
    simulation.history
}

fn ms(ms: u64) -> At {
    Duration::from_millis(ms)
}

impl Simulation {
    fn after(&mut self, least: u64, spread: u64, event: Event) {
        let at = self.now + least + self.rng.below(spread);
        self.pending.push(event);
        self.serial += 1;
        self.events.push(Reverse((at, self.serial, self.pending.len() - 1)));
    }

    fn reopen(&mut self, user: usize) {
        let session = 1 + self.sessions.len() as Session;
        self.sessions.insert(session, SessionState { sent: self.now, until: self.now + TTL, has_ended: false });
        self.users[user] = User { session, past: self.users[user].holds, holds: None };
    }

    /// Ends expired sessions and grants, most often with a delay.
    fn expire(&mut self) {
        let (now, late) = (self.now, self.rng.percent(70.0));
        if late {
            return;
        }
        for state in self.sessions.values_mut() {
            state.has_ended |= state.until <= now;
        }
        if self.holder.is_some_and(|(session, _, lease)| lease <= now || self.sessions[&session].has_ended) {
            self.holder = None;
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Expire => {}
            Event::Begin(user) => self.begin(user),
            Event::Arrives { user, op, lost } => self.arrives(user, op, lost),
            Event::Returns { user, mut op } => {
                op.returned = Some(ms(self.now));
                let state = &mut self.users[user];
                if state.session == op.session {
                    match op.what {
                        LockOp::Granted { token, .. } | LockOp::Holds { token } => state.holds = Some(token),
                        LockOp::Released { .. } | LockOp::Lost { .. } => {
                            (state.past, state.holds) = (state.holds, None)
                        }
                        _ => {}
                    }
                }
                self.history.ops.push(op);
                self.after(0, 15, Event::Begin(user));
            }
        }
    }

    fn begin(&mut self, user: usize) {
        if self.left == 0 {
            return;
        }
        self.left -= 1;
        if self.rng.percent(4.0) {
            // The user dies and returns with a new session, or falls silent for a while.
            self.reopen(user);
        } else if self.rng.percent(3.0) {
            return self.after(TTL, TTL, Event::Begin(user));
        }
        let User { session, holds, past } = self.users[user];
        self.keep_alive(session);
        let lease = self.rng.percent(30.0).then(|| ms(30 + self.rng.below(200)));
        let token = holds.or(past.filter(|_| self.rng.percent(30.0)));
        let what = match (token, self.rng.below(10)) {
            (_, 0..4) => LockOp::Read { held: None },
            (Some(token), 4..6) => LockOp::Renewed { token, lease },
            (Some(token), 6..10) => LockOp::Released { token },
            _ => LockOp::Granted { token: 0, lease },
        };
        let op = Op { session, invoked: ms(self.now), returned: None, what };
        let lost = self.rng.percent(self.lost_percent);
        self.after(0, 20, Event::Arrives { user, op, lost });
    }

    /// Sends a keep-alive, which is answered at once.
    fn keep_alive(&mut self, session: Session) {
        let state = self.sessions.get_mut(&session).expect("every session has a life");
        if state.until > self.now && !state.has_ended {
            (state.sent, state.until) = (self.now, self.now + TTL);
        }
    }

    fn arrives(&mut self, user: usize, mut op: Op, lost: bool) {
        let request = op.what.clone();
        let has_ended = self.sessions[&op.session].has_ended;
        let holder = self.holder;
        op.what = match op.what {
            LockOp::Read { .. } => LockOp::Read { held: holder.map(|(session, token, _)| (session, token)) },
            LockOp::Renewed { token, .. } if holder.is_none_or(|holder| holder.1 != token) => LockOp::Lost { token },
            LockOp::Released { token } if holder.is_none_or(|holder| holder.1 != token) => LockOp::Lost { token },
            LockOp::Renewed { token, lease } => {
                let until = lease.map_or(u64::MAX, |lease| self.now + lease.as_millis() as u64);
                // Clients never shorten a lease.
                self.holder = holder.map(|(session, token, before)| (session, token, before.max(until)));
                LockOp::Renewed { token, lease }
            }
            LockOp::Released { token } => {
                self.holder = None;
                LockOp::Released { token }
            }
            // The session has ended, so the acquire is refused without an effect.
            LockOp::Granted { .. } if has_ended => {
                self.reopen(user);
                return self.after(0, 15, Event::Begin(user));
            }
            LockOp::Granted { lease, .. } => match holder {
                Some((session, token, _)) if session == op.session => LockOp::Holds { token },
                Some((_, token, _)) => LockOp::Refused { by: self.rng.percent(80.0).then_some(token) },
                None => {
                    self.last += 1 + self.rng.below(self.token_step);
                    let until = lease.map_or(u64::MAX, |lease| self.now + lease.as_millis() as u64);
                    self.holder = Some((op.session, self.last, until));
                    LockOp::Granted { token: self.last, lease }
                }
            },
            other => other,
        };
        self.after(TTL, TTL, Event::Expire);
        match lost {
            false => self.after(0, 20, Event::Returns { user, op }),
            true => {
                op.what = match request {
                    LockOp::Granted { .. } => LockOp::Unknown,
                    request => request,
                };
                self.history.ops.push(op);
                self.after(5, 30, Event::Begin(user));
            }
        }
    }
}
