//! Decides whether a caller may make a call, before anything is queued.

use std::sync::Arc;

use wardlock_link::{Audience, Replier};
use wardlock_machine::Machine;
use wardlock_placement::{GroupId, hash_name};
use wardlock_protocol::{Acquire, Command, Convert, Mode, OWNER, Query, Reserve};
use wardlock_wire::{
    Body, Op, Refusal,
    access::{AccessCall, Verb},
    backup::BackupCall,
};

use crate::{
    access::{
        Caller,
        needs::{self, ADMINISTER, Demand, Own, READ_CLUSTER},
        quota::Limited,
    },
    group::Group,
    host::context::Context,
};

impl Context {
    /// Decides about a call, and gives its reply the caller.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn admit(&self, caller: Arc<Caller>, body: &mut Body, reply: &mut Replier) -> Result<(), Refusal> {
        // The shard's leader decides which commands finish earlier work.
        if caller.is_finishing() && !matches!(body, Body::Shard { op: Op::Write(_), .. }) {
            return Err(Refusal::CredentialExpired);
        }
        match body {
            Body::Shard { group, op: Op::Backup(call), .. } => check_backup(&caller, *group, *call)?,
            Body::Shard { group, op, .. } => {
                self.check_rules(&caller, *group, op)?;
                if !caller.meters.is_empty() {
                    self.check_quotas(&caller, *group, op, reply.connection())?;
                }
                reply.set_audience(self.fit_to_caller(caller, op));
                return Ok(());
            }
            Body::Transfer { .. } | Body::Members(Some(_)) | Body::Finalize => caller.authorize(&ADMINISTER)?,
            Body::Status
            | Body::Clients
            | Body::Members(None)
            | Body::Health
            | Body::Findings(_)
            | Body::Delays
            | Body::Metrics => {
                caller.authorize(&READ_CLUSTER)?;
            }
            // It shows the client ids of all sessions.
            Body::BusiestClients => caller.authorize_quietly(&ADMINISTER)?,
            // It makes all replicas read their whole state.
            Body::Compare(_) => caller.authorize_quietly(&ADMINISTER)?,
            // A change of the policy gets its line in the audit where it is made.
            Body::Access(call) if !matches!(**call, AccessCall::Introduce | AccessCall::Rights) => {
                caller.authorize_quietly(&ADMINISTER)?
            }
            // No client finds a node without the map.
            Body::Access(_) | Body::Map { .. } => {}
            // A router without the permission is ignored rather than refused, or its heartbeats would fill the audit log.
            Body::RouterHeartbeat(_) => {}
            // A relayed call is checked at its destination, and the read that votes confirm at its leader.
            Body::Relay(..) | Body::Votes(..) => {}
            Body::Raft { .. }
            | Body::Retired3(_)
            | Body::Confirm(_)
            | Body::Hibernating(_)
            | Body::Presence(_)
            | Body::DialBack(_)
            | Body::For(..)
            | Body::Finish(..)
            | Body::Memory(_)
            | Body::Retired21(_)
            | Body::Condition { .. }
            | Body::Relayed(..)
            | Body::RelayClosed(_)
            | Body::Forward(..)
            | Body::Forwarded(..)
            | Body::Witnessed(..)
            | Body::Digest { .. }
            | Body::Compared(_)
            | Body::PolicySync(_) => return Err(only_nodes()),
        }
        reply.set_audience(caller);
        Ok(())
    }

    fn check_rules(&self, caller: &Caller, group: GroupId, op: &Op) -> Result<(), Refusal> {
        let need = match needs::demand(op) {
            Demand::Nodes => return Err(only_nodes()),
            Demand::Each(needs) => return needs.iter().try_for_each(|need| caller.authorize(need)),
            Demand::One(need) => need,
            // The leader records a break of another's session or webhook, when it knows the owner.
            Demand::Either(first, second) if !caller.has(&first) && caller.has(&second) => {
                return caller.authorize_quietly(&second);
            }
            Demand::Either(first, _) => first,
            Demand::Any(first, others) => match others.iter().find(|other| !caller.has(&first) && caller.has(other)) {
                Some(other) => return caller.authorize_quietly(other),
                None => first,
            },
        };
        if need.verb < Verb::Break && caller.allows(&need) {
            return Ok(());
        }
        match needs::own_thing(op) {
            Some(own) if self.is_owner(caller, group, own)? => Ok(()),
            _ => caller.authorize(&need),
        }
    }

    fn is_owner(&self, caller: &Caller, id: GroupId, own: Own<'_>) -> Result<bool, Refusal> {
        let group = self.group(id).ok_or_else(|| self.no_replica())?;
        let owns = |machine: &Machine| {
            let owner = match own {
                Own::Session(session) => machine.session_owner(session),
                Own::Instance(service, instance) => machine.instance_owner(service, instance),
            };
            owner.is_some() && owner == caller.identity()
        };
        // Only the leader's state is sure to have the session. This is read first, because the replica may take over on
        // another thread.
        let is_serving = group.is_serving();
        match group.replica.machine(owns) {
            Some(false) if !is_serving => {
                Err(Refusal::NotLeader { hint: self.leader(&group).and_then(|leader| group.raft.node_of(leader)) })
            }
            owns => Ok(owns == Some(true)),
        }
    }

    fn check_quotas(&self, caller: &Caller, id: GroupId, op: &Op, connection: u64) -> Result<(), Refusal> {
        // Another replica sends the caller on to the leader, where the call counts.
        let answers = |group: &Group| matches!(op, Op::Stale { .. }) || group.is_serving();
        let Some(group) = self.group(id).filter(answers) else { return Ok(()) };
        let is_free = |machine: &Machine| match op {
            // A retry has counted before, and adds nothing.
            Op::Write(command) => machine.is_retry(command),
            // Clients check their own grants with each keep-alive.
            Op::Read(Query::Fence { checks }) => {
                !checks.is_empty() && checks.iter().all(|(_, token)| machine.grant_owner(*token) == caller.identity())
            }
            _ => false,
        };
        if group.replica.machine(is_free) == Some(true) {
            return Ok(());
        }
        let owns = |text: &str| {
            let map = self.map();
            let range = map.groups.get(&id).and_then(|group| group.range);
            range.is_some_and(|range| (range.first..=range.last).contains(&hash_name(&map.hash_key, text)))
        };
        let now = || self.parts.clock.now();
        for meter in &caller.meters {
            if let Op::Write(command) = op
                && let Some(limited) = group.replica.machine(|machine| meter.exceeded_by(command, machine)).flatten()
            {
                return Err(caller.over_quota(meter, limited));
            }
            if !meter.count_watch(op, connection, owns, now) {
                return Err(caller.over_quota(meter, Limited::Watches));
            }
            if !meter.count_request(op, owns, now) {
                return Err(caller.over_quota(meter, Limited::Requests));
            }
        }
        Ok(())
    }

    /// Takes out of an operation the parts that its caller must not choose, and returns the audience of its answer.
    fn fit_to_caller(&self, caller: Arc<Caller>, op: &mut Op) -> Arc<dyn Audience> {
        match op {
            Op::Read(_) => return caller,
            Op::Write(Command::OpenSession { holder, .. }) => drop(holder.metadata.remove(OWNER)),
            Op::Write(
                Command::Acquire(Acquire { metadata, .. })
                | Command::ReplaceHolder { by: Acquire { metadata, .. }, .. }
                | Command::Reserve(Reserve { metadata, .. }),
            ) => {
                metadata.remove(OWNER);
            }
            // The next poll is checked again, so a watch ends with its token.
            Op::Watch { wait_ms, .. } => {
                let left = caller.expires().map(|end| end.0.saturating_sub(self.parts.clock.wall().0));
                *wait_ms = left.map_or(*wait_ms, |left| left.min((*wait_ms).into()) as u32);
            }
            _ => {}
        }
        match op {
            Op::Write(
                Command::Acquire(Acquire { key, mode: Mode::Tree(_), .. })
                | Command::Convert(Convert { key, mode: Mode::Tree(_), .. }),
            ) => caller.below(key),
            _ => caller,
        }
    }
}

/// Decides about a step of a backup. Only the steps without which no data leaves get a line in the audit.
fn check_backup(caller: &Caller, group: GroupId, call: BackupCall) -> Result<(), Refusal> {
    match call {
        BackupCall::Describe => caller.authorize_for(&ADMINISTER, "backup of the policy".to_owned()),
        BackupCall::Cut(..) => caller.authorize_for(&ADMINISTER, format!("backup of shard {group}")),
        BackupCall::Hold(_) | BackupCall::Release(_) | BackupCall::Read(..) | BackupCall::Discard(_) => {
            caller.authorize_quietly(&ADMINISTER)
        }
    }
}

/// Whether a call creates something that belongs to its caller.
pub(super) fn needs_owner(body: &Body) -> bool {
    matches!(body, Body::Shard { op: Op::Write(Command::OpenSession { .. } | Command::SetWebhook(_)), .. })
}

pub(super) fn only_nodes() -> Refusal {
    Refusal::NotAllowed("only nodes may send this".to_owned())
}
