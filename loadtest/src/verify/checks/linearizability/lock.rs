//! The model of a correct lock.

use std::collections::BTreeMap;

use super::{At, History, LockOp, Model, Op, Session, Step, Token};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LockState {
    /// The last token. New tokens are higher.
    last: Token,
    holder: Option<Holder>,
    /// There is no known holder. But since the last known state, a client whose outcome is unknown may have held the
    /// lock.
    hidden: bool,
    /// The number of acquires with an unknown outcome that were granted. Each is granted once at most.
    hidden_grants: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Holder {
    session: Session,
    /// `None` if no answer has named the token yet. It is at least [`LockState::last`], which this grant raised by
    /// one.
    token: Option<Token>,
    /// The earliest time at which the grant may end by itself.
    ends: At,
}

/// The earliest ends of sessions and grants in a history.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ends {
    sessions: BTreeMap<Session, At>,
    /// The latest end of each renewed grant.
    renewed: BTreeMap<Token, At>,
    /// The sending times of acquires with an unknown outcome, in rising order.
    asked: Vec<At>,
}

impl Ends {
    fn of(history: &History) -> Ends {
        let mut renewed = BTreeMap::new();
        for op in history.ops.iter().filter(|op| op.is_certain()) {
            if let LockOp::Renewed { token, lease: Some(lease) } = op.what {
                let until = renewed.entry(token).or_default();
                *until = op.invoked.saturating_add(lease).max(*until);
            }
        }
        let mut asked: Vec<At> =
            history.ops.iter().filter(|op| op.what == LockOp::Unknown).map(|op| op.invoked).collect();
        asked.sort_unstable();
        Ends { sessions: history.sessions.clone(), renewed, asked }
    }

    fn session(&self, session: Session) -> At {
        self.sessions.get(&session).copied().unwrap_or_default()
    }

    fn grant(&self, op: &Op, token: Token, lease: Option<At>) -> At {
        let renewed = self.renewed.get(&token).copied().unwrap_or_default();
        let lease = lease.map_or(At::MAX, |lease| op.invoked.saturating_add(lease).max(renewed));
        self.session(op.session).min(lease)
    }
}

impl Model for LockOp {
    const KIND: &'static str = "lock";
    type State = LockState;
    type Known = Ends;

    fn prepare(history: &History) -> Ends {
        Ends::of(history)
    }

    fn init(_: &Ends) -> Vec<LockState> {
        vec![LockState::default()]
    }

    fn has_outcome(&self) -> bool {
        *self != LockOp::Unknown
    }

    fn may_change(&self) -> bool {
        matches!(self, LockOp::Granted { .. } | LockOp::Unknown | LockOp::Released { .. })
    }

    fn rank(&self) -> Option<Token> {
        match *self {
            LockOp::Granted { token, .. } => Some(token),
            _ => None,
        }
    }

    fn last(state: &LockState) -> Token {
        state.last
    }

    fn refers_to(&self) -> Option<Token> {
        match *self {
            LockOp::Granted { token, .. }
            | LockOp::Holds { token }
            | LockOp::Renewed { token, .. }
            | LockOp::Released { token }
            | LockOp::Lost { token }
            | LockOp::Refused { by: Some(token) }
            | LockOp::Read { held: Some((_, token)) } => Some(token),
            LockOp::Unknown | LockOp::Refused { by: None } | LockOp::Read { held: None } => None,
        }
    }

    fn relevant_until(op: &Op, certain: &[&Op], tokens: &[Token]) -> Option<usize> {
        // Another client may have seen a grant that the client itself got no answer for.
        let stranger = |token: Token| tokens.binary_search(&token).is_err();
        match op.what {
            // This acquire matters until the last answer that shows its grant. Without such an answer it can be left
            // out: if it was granted, the lock was released again.
            LockOp::Unknown => certain.iter().rposition(|answered| match answered.what {
                LockOp::Refused { by } => by.is_some_and(stranger),
                LockOp::Holds { token } => answered.session == op.session && stranger(token),
                LockOp::Read { held: Some((holder, token)) } => holder == op.session && stranger(token),
                _ => false,
            }),
            // A grant matters only until the last answer that names it, or that refuses without naming a holder.
            LockOp::Granted { token, .. } => certain.iter().rposition(|answered| {
                answered.what == LockOp::Refused { by: None } || answered.what.refers_to() == Some(token)
            }),
            _ => Some(usize::MAX),
        }
    }

    fn step(state: &LockState, op: &Op, ends: &Ends, horizon: At) -> Step<LockState> {
        state.step(op, ends, horizon)
    }

    fn is_past(state: &LockState, op: &Op, _: &Ends) -> bool {
        state.is_past(op)
    }

    fn describe(&self, known: bool) -> String {
        super::text::of_lock(self, known)
    }
}

impl LockState {
    fn step(&self, op: &Op, ends: &Ends, horizon: At) -> Step<LockState> {
        // The grant of an unknown acquire must be named by an answer before it ends. One that no answer names explains
        // no more than a hidden grant does, and the search would try every subset of such acquires.
        let free = self.holder.as_ref().is_none_or(|holder| holder.token.is_some() && holder.ends <= horizon);
        let token = self.holder.as_ref().and_then(|holder| holder.token);
        match op.what {
            LockOp::Granted { token, lease } if free && token > self.last => {
                let holder = Holder { session: op.session, token: Some(token), ends: ends.grant(op, token, lease) };
                Step::To(LockState { last: token, holder: Some(holder), hidden: false, ..*self })
            }
            // A grant whose client got no answer is released at any time.
            LockOp::Unknown if free && self.may_have_hidden_grant(ends, horizon) => {
                let holder = Some(Holder { session: op.session, token: None, ends: op.invoked });
                Step::To(LockState {
                    last: self.last + 1,
                    holder,
                    hidden: false,
                    hidden_grants: self.hidden_grants + 1,
                })
            }
            LockOp::Refused { by: None } if self.holder.is_some() || self.hidden => Step::Observed,
            LockOp::Refused { by: None } if self.may_have_hidden_grant(ends, horizon) => Step::To(LockState {
                last: self.last + 1,
                holder: None,
                hidden: true,
                hidden_grants: self.hidden_grants + 1,
            }),
            LockOp::Refused { by: Some(by) } => self.named(None, by),
            LockOp::Holds { token } => self.named(Some(op.session), token),
            LockOp::Renewed { token: granted, .. } if token == Some(granted) => Step::Observed,
            LockOp::Released { token: granted } if token == Some(granted) => Step::To(self.released()),
            LockOp::Lost { token: granted } if token != Some(granted) => Step::Observed,
            LockOp::Lost { .. } if free => Step::To(self.released()),
            LockOp::Read { held: None } if self.holder.is_none() && !self.hidden => Step::Observed,
            LockOp::Read { held: None } if free => Step::To(self.released()),
            LockOp::Read { held: Some((session, token)) } => self.named(Some(session), token),
            _ => Step::Impossible,
        }
    }

    /// Whether the token of the operation is outdated.
    fn is_past(&self, op: &Op) -> bool {
        match op.what {
            LockOp::Granted { token, .. } => token <= self.last,
            LockOp::Released { token } => match &self.holder {
                Some(holder) if token == self.last => holder.token.is_some_and(|held| held != token),
                _ => token <= self.last,
            },
            _ => false,
        }
    }

    /// Whether another acquire with an unknown outcome can have been granted by now.
    fn may_have_hidden_grant(&self, ends: &Ends, horizon: At) -> bool {
        ends.asked.partition_point(|asked| *asked <= horizon) > self.hidden_grants
    }

    fn released(&self) -> LockState {
        LockState { holder: None, hidden: false, ..*self }
    }

    /// An answer names this grant as the holder, and perhaps its session. If the token was not known before, its
    /// client got no answer, so the lock may still be released at any time.
    fn named(&self, session: Option<Session>, token: Token) -> Step<LockState> {
        let Some(holder) = &self.holder else { return Step::Impossible };
        if session.is_some_and(|session| session != holder.session) {
            return Step::Impossible;
        }
        match holder.token {
            Some(known) if known == token => Step::Observed,
            None if token >= self.last => {
                let holder = Holder { token: Some(token), ..holder.clone() };
                Step::To(LockState { last: token, holder: Some(holder), ..*self })
            }
            _ => Step::Impossible,
        }
    }
}
