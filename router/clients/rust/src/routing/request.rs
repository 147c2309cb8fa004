//! A request to a shard: what is sent, to which shard, and how long its answer may take.

use std::{mem, sync::Arc, time::Duration};

use wardlock_link::requests::trace;
use wardlock_placement::{GroupId, NodeId, Order, PLACEMENT};
use wardlock_protocol::{Command, Outcome, Query, QueryTarget, RangeEpoch, RequestId};
use wardlock_wire::{
    Body, ClientCall, Op, RelayCall, Response, Witness,
    access::{AccessCall, Credential},
    is_urgent, operation,
};

use super::route_table::Target;
use crate::clock::BootTime;

/// How long a node may take to answer a call that it has no reason to hold, before another node is asked. Calls with a
/// short timeout allow less.
pub(crate) const SILENCE: Duration = Duration::from_millis(1_500);
/// The longest timeout, so that deadlines do not overflow.
pub(crate) const FOREVER: Duration = Duration::from_secs(366 * 24 * 3_600);
/// The size above which a value counts as large.
const LARGE: usize = 64 << 10;

/// A request to a group's leader.
#[derive(Debug)]
pub(crate) struct ShardRequest {
    /// The group, epoch and timeout in it are those of the last attempt.
    body: Body,
    /// The group, if the caller named it.
    group: Option<GroupId>,
    /// Whether it finishes earlier work, which an expired token may still do.
    pub(crate) finishes: bool,
    /// The vote that the caller [checks by itself](super::read_shards), and its group.
    expected: Option<Box<(GroupId, Witness)>>,
}

impl ShardRequest {
    fn new(body: Body, group: Option<GroupId>) -> ShardRequest {
        ShardRequest { body, group, finishes: false, expected: None }
    }

    /// A request to the shard of its key, or to its session's home if it has no key.
    pub(crate) fn op(op: Op) -> ShardRequest {
        let (group, epoch) = (GroupId::default(), RangeEpoch::default());
        ShardRequest::new(Body::Shard { group, epoch, timeout_ms: 0, op }, None)
    }

    /// A command that finishes earlier work.
    pub(crate) fn finishing(command: Command) -> ShardRequest {
        ShardRequest { finishes: true, ..ShardRequest::op(Op::Write(command)) }
    }

    /// A request to this group.
    pub(crate) fn op_for(group: GroupId, op: Op) -> ShardRequest {
        ShardRequest { group: Some(group), ..ShardRequest::op(op) }
    }

    /// A request to move a group's leadership to the replica on node `to`.
    pub(crate) fn transfer(group: GroupId, to: NodeId) -> ShardRequest {
        ShardRequest::new(Body::Transfer { group, to }, Some(group))
    }

    /// A request for the progress of the members, with an order.
    pub(crate) fn members(order: Option<Order>) -> ShardRequest {
        ShardRequest::new(Body::Members(order), Some(PLACEMENT))
    }

    /// A request to finalize an upgrade.
    pub(crate) fn finalize() -> ShardRequest {
        ShardRequest::new(Body::Finalize, Some(PLACEMENT))
    }

    /// A request about access control, to the placement group.
    pub(crate) fn access(call: AccessCall) -> ShardRequest {
        ShardRequest::new(Body::Access(Box::new(call)), Some(PLACEMENT))
    }

    /// A copy of this read, for which the caller checks that a replica has this vote.
    pub(super) fn expecting(&self, vote: Option<(GroupId, Witness)>) -> ShardRequest {
        ShardRequest { expected: vote.map(Box::new), ..ShardRequest::new(self.body.clone(), self.group) }
    }

    /// The vote that the caller checks, if it is of this group.
    pub(super) fn expected_in(&self, group: GroupId) -> Option<Witness> {
        self.expected.as_deref().filter(|(of, _)| *of == group).map(|(_, vote)| *vote)
    }

    /// Adds the caller's credential to the message, if there is one.
    pub(crate) fn add_credential(&mut self, credential: Option<&Arc<Credential>>) {
        if let Some(credential) = credential {
            self.change_body(|body| body.on_behalf_of(credential));
        }
    }

    /// Removes the credential that [`ShardRequest::add_credential`] has added.
    pub(crate) fn remove_credential(&mut self) {
        if matches!(self.body, Body::For(..)) {
            self.change_body(|body| if let Body::For(_, call) = body { Body::from(*call) } else { body });
        }
    }

    /// Lends the message to `send`, with the witness if there is one. Only a call to a shard can have a witness.
    pub(super) fn with_witness<T>(&mut self, witness: Option<Witness>, send: impl FnOnce(&Body) -> T) -> T {
        let Some(witness) = witness else { return send(&self.body) };
        self.change_body(|body| Body::Witnessed(witness, RelayCall::of(body).expect("it is a call to a shard")));
        let sent = send(&self.body);
        self.change_body(|body| if let Body::Witnessed(_, call) = body { call.into() } else { body });
        sent
    }

    fn change_body(&mut self, change: impl FnOnce(Body) -> Body) {
        self.body = change(mem::replace(&mut self.body, Body::Status));
    }

    pub(super) fn body(&self) -> &Body {
        &self.body
    }

    /// The message, for a change of its credential.
    pub(crate) fn body_mut(&mut self) -> &mut Body {
        &mut self.body
    }

    /// Returns where the request goes, or `None` if the caller must name the group.
    pub(crate) fn target(&self) -> Option<Target<'_>> {
        if let Some(group) = self.group {
            return Some(Target::Group(group));
        }
        match self.operation()? {
            Op::Write(command) => match command.key() {
                Some(key) => Some(Target::Key(key)),
                None => command.session().map(Target::Home),
            },
            Op::Read(query) => read_from(query),
            Op::KeepAlive { session } => Some(Target::Home(*session)),
            // These go to a named group, or to any replica.
            Op::Watch { .. } | Op::Marked(_) | Op::ReadIndex | Op::Stale { .. } | Op::LeaderQuery(_) => None,
            Op::Backup(_) => None,
        }
    }

    pub(crate) fn operation(&self) -> Option<&Op> {
        operation(&self.body)
    }

    /// Writes the group, epoch and timeout of the next attempt into the request.
    pub(crate) fn address(&mut self, to: GroupId, by: RangeEpoch, timeout: Duration) -> &Body {
        if let Body::Shard { group, epoch, timeout_ms, .. } = &mut self.body {
            (*group, *epoch, *timeout_ms) = (to, by, millis(timeout));
        } else if let Body::For(_, call) | Body::Finish(_, call) = &mut self.body
            && let ClientCall::Shard(group, epoch, timeout_ms, _) = &mut **call
        {
            (*group, *epoch, *timeout_ms) = (to, by, millis(timeout));
        }
        &self.body
    }

    /// Tells the measurement of the request about an attempt.
    pub(crate) fn note_attempt(&self, group: GroupId, node: NodeId) {
        if let Some(op) = self.operation() {
            trace::attempt(op, group, node);
        }
    }

    /// Tells it how long the request has queued for a lock.
    pub(crate) fn note_end(&self, response: Option<&Response>) {
        if self.operation().is_some_and(Op::may_queue) {
            trace::end_wait(response.and_then(Response::queued_for));
        }
    }

    /// Whether the request may have changed something once it was proposed.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self.operation(), Some(Op::Write(_)))
    }

    /// Whether running the request twice has the same effect as once. This holds for every command with a request id,
    /// or that names what it ends or begins, and so for all but an operator's break.
    pub(crate) fn is_repeatable(&self) -> bool {
        !matches!(
            self.operation(),
            Some(Op::Write(Command::Break { .. } | Command::BreakGrant { .. } | Command::EndLockDelay { .. }))
        )
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.operation().is_some_and(is_urgent)
    }

    pub(crate) fn is_keep_alive(&self) -> bool {
        matches!(self.operation(), Some(Op::KeepAlive { .. }))
    }

    /// Whether the request is large. Sending a large one again makes a slow cluster slower.
    fn is_large(&self) -> bool {
        match self.operation() {
            Some(Op::Write(Command::Configure(ask))) => {
                ask.change.content().is_some_and(|content| content.value.len() > LARGE)
            }
            Some(Op::Write(command)) => command.txn().is_some_and(|txn| txn.bytes() > LARGE),
            _ => false,
        }
    }

    /// Returns the time after which another replica is asked, if the node has no reason to hold the request.
    pub(crate) fn answer_timeout(&self, timeout: Duration) -> Duration {
        match self.is_large() {
            true => (3 * SILENCE).min((timeout * 4 / 5).max(Duration::from_millis(100))),
            false => SILENCE.min((timeout / 3).max(Duration::from_millis(100))),
        }
    }

    /// Returns whether a response ends the call.
    pub(crate) fn is_answered_by(&self, response: &Response) -> bool {
        match response {
            // A caller that names a group handles a stale epoch itself.
            Response::Outcome(Outcome::StaleEpoch { .. }) => self.group.is_some(),
            Response::Outcome(Outcome::Unsupported) => false,
            _ => true,
        }
    }

    /// Returns whether a retry may get this failure because an earlier attempt has succeeded. A busy session soon evicts
    /// the outcome of a keyed release, and the shard then knows only that the grant has ended.
    pub(crate) fn may_be_own_effect(&self, response: &Response) -> bool {
        let Some(Op::Write(Command::Release { request, .. } | Command::ReleaseHeld { request, .. })) = self.operation()
        else {
            return false;
        };
        matches!((request, response), (RequestId::Keyed { .. }, Response::Outcome(Outcome::Expired)))
    }

    /// Whether the request is a change outside a session, whose retry a shard recognizes only for a limited time.
    pub(crate) fn has_expiring_id(&self) -> bool {
        matches!(
            self.operation(),
            Some(Op::Write(
                Command::Configure(_)
                    | Command::Transact(_)
                    | Command::BeginTxn(_)
                    | Command::StageRecord(_)
                    | Command::Register(_)
                    | Command::StoreInstance(_)
                    | Command::Deregister { .. }
                    | Command::ReportHealth { .. }
                    | Command::SetWebhook(_)
                    | Command::DropWebhook { .. }
                    | Command::SettleDead(_)
            ))
        )
    }

    /// Returns how long the leader may hold the request before it answers.
    pub(crate) fn server_wait(&self) -> Duration {
        let held = match self.operation() {
            Some(Op::Write(Command::Acquire(acquire))) => Duration::from_millis(acquire.wait.0),
            Some(Op::Write(Command::Reserve(ask))) => Duration::from_millis(ask.wait.0),
            Some(Op::Write(Command::Convert(ask))) => Duration::from_millis(ask.wait.0),
            Some(Op::Watch { wait_ms, .. }) => Duration::from_millis(u64::from(*wait_ms)),
            _ => Duration::ZERO,
        };
        held.min(FOREVER)
    }
}

/// Returns the shard that a query reads, or `None` if it reads all shards or a named one.
pub(crate) fn read_from(query: &Query) -> Option<Target<'_>> {
    match query.target() {
        QueryTarget::Key(key) => Some(Target::Key(key)),
        QueryTarget::Fence(checks) => checks.first().map(|(key, _)| Target::Key(key)),
        QueryTarget::Txn(txn) => txn.first().map(Target::Key),
        QueryTarget::Home(session) => Some(Target::Home(session)),
        QueryTarget::Each => None,
    }
}

/// Converts a duration to milliseconds.
pub(crate) fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// The response to a request. `sent` is the time at which an answered keep-alive was sent.
#[derive(Debug)]
pub(crate) struct ShardReply {
    pub(crate) response: Response,
    pub(crate) sent: Option<BootTime>,
}
