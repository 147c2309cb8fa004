//! A leader's part in backups: it holds back changes of the configuration for a moment, and serves the pages of a
//! [`Cut`]. [`wardlock_wire::backup`] has the protocol. Nothing is logged, so a new leader knows no backup.
//!
//! # Invariants
//! 1. While a backup is known here and not released, no change of the configuration has been admitted since its hold
//!    began. An expired hold is forgotten before the first held change goes on.
//! 2. Locks, reads and keep-alives are never held. Neither are the later steps of a transaction that has begun, because
//!    it may pin a grant. Held changes have a queue of their own, so they take no room from other requests.

use std::time::Duration;

use wardlock_link::{Replier, random};
use wardlock_machine::{Cut, Machine};
use wardlock_protocol::{Blob, Command, WallMs};
use wardlock_wire::{
    Op, Refusal, Response,
    backup::{BackupAnswer, BackupCall, BackupId, HOLD, HoldId},
};

use super::{
    super::{ShardRequest, weight},
    Leader, PendingRead,
};

/// The time after which a backup that is not read is forgotten.
const IDLE: Duration = Duration::from_secs(120);
/// Maximum number of backups at a time. A further one replaces the one that was not read for the longest time.
const BACKUPS: usize = 8;
/// Maximum number of held changes. They all join the leader's queue at once, and must leave room there for locks.
const HELD: usize = 4_096;
/// Maximum size of the held changes, as they are [weighed](weight). Further writers retry after a backoff.
const HELD_BYTES: usize = 4 << 20;

/// The backups of one leader.
#[derive(Default)]
pub(super) struct Backups {
    running: Vec<Backup>,
    held: Vec<ShardRequest>,
    pub(super) held_bytes: usize,
    /// The number of commands that the leader has proposed.
    proposed: u64,
    /// The number of these that are applied.
    applied: u64,
}

struct Backup {
    id: BackupId,
    hold: HoldId,
    /// The end of the hold, and after its release the time at which the backup is forgotten.
    expires: Duration,
    stage: Stage,
}

enum Stage {
    /// Waits until this many commands are applied and no transaction has a record here. Then it answers the client.
    Draining(u64, Replier),
    Held,
    Cut(Box<Cut>),
    /// The hold has ended unbroken. The last page is kept with its number, for a retry.
    Released(Box<Cut>, Option<(u32, Blob)>),
}

impl Backup {
    fn is_holding(&self) -> bool {
        !matches!(self.stage, Stage::Released(..))
    }
}

impl Backups {
    /// Whether an operation must wait for the end of a hold.
    pub(super) fn holds_back(&self, machine: &Machine, op: &Op) -> bool {
        self.is_holding() && matches!(op, Op::Write(command) if begins_change(machine, command))
    }

    fn is_holding(&self) -> bool {
        self.running.iter().any(Backup::is_holding)
    }

    /// Keeps a change until all holds have ended.
    pub(super) fn hold(&mut self, request: ShardRequest) {
        let bytes = weight::of(&request.op);
        if self.held.len() >= HELD || self.held_bytes + bytes > HELD_BYTES {
            return request.reply.send(Err(Refusal::Overloaded));
        }
        self.held_bytes += bytes;
        self.held.push(request);
    }

    /// Notes the commands of the next entry, and lets each cut copy the paths that they change.
    pub(super) fn proposing(&mut self, machine: &Machine, commands: &[Command]) {
        self.proposed += commands.len() as u64;
        for backup in &mut self.running {
            if let Stage::Cut(cut) | Stage::Released(cut, _) = &mut backup.stage {
                commands.iter().for_each(|command| cut.preserve(machine, command));
            }
        }
    }

    /// Notes that an entry with this many commands is applied.
    pub(super) fn applied(&mut self, commands: usize) {
        self.applied += commands as u64;
    }

    /// The time at which the next hold or backup expires.
    pub(super) fn next(&self) -> Option<Duration> {
        self.running.iter().map(|backup| backup.expires).min()
    }

    /// Forgets all backups, and refuses the held changes.
    pub(super) fn refuse_all(&mut self, refusal: &Refusal) {
        self.forget(|_| true);
        self.take_held().into_iter().for_each(|request| request.reply.send(Err(refusal.clone())));
    }

    fn take_held(&mut self) -> Vec<ShardRequest> {
        self.held_bytes = 0;
        std::mem::take(&mut self.held)
    }

    fn forget(&mut self, is_over: impl Fn(&Backup) -> bool) {
        for backup in self.running.extract_if(.., |backup| is_over(backup)) {
            if let Stage::Draining(_, reply) = backup.stage {
                answer(reply, BackupAnswer::Interrupted);
            }
        }
    }

    fn find(&mut self, id: BackupId) -> Option<&mut Backup> {
        self.running.iter_mut().find(|backup| backup.id == id)
    }

    /// Starts a hold. `queued` commands were admitted before it, and are not proposed yet.
    fn begin(&mut self, id: BackupId, queued: usize, reply: Replier, now: Duration) {
        match self.find(id) {
            Some(Backup { stage: Stage::Draining(_, waiting), .. }) => *waiting = reply,
            Some(backup) => answer(reply, BackupAnswer::Held(backup.hold)),
            None => {
                if self.running.len() >= BACKUPS {
                    let released = self.running.iter().filter(|backup| !backup.is_holding());
                    let Some(idlest) = released.min_by_key(|backup| backup.expires).map(|backup| backup.id) else {
                        return reply.send(Err(Refusal::Overloaded));
                    };
                    self.forget(|backup| backup.id == idlest);
                }
                let stage = Stage::Draining(self.proposed + queued as u64, reply);
                self.running.push(Backup { id, hold: HoldId(random::any()), expires: now + HOLD, stage });
            }
        }
    }

    fn cut(&mut self, machine: &Machine, id: BackupId, hold: HoldId) -> Option<BackupAnswer> {
        let backup = self.find(id).filter(|backup| backup.hold == hold)?;
        match backup.stage {
            Stage::Held => backup.stage = Stage::Cut(Box::new(Cut::new(machine))),
            Stage::Cut(_) => {}
            Stage::Draining(..) | Stage::Released(..) => return None,
        }
        Some(BackupAnswer::Cut { values: machine.counts().configs, highest: machine.highest_number() })
    }

    /// Ends a hold, and returns whether it has lasted since before the cut.
    fn release(&mut self, id: BackupId, now: Duration) -> bool {
        let Some(backup) = self.find(id) else { return false };
        backup.stage = match std::mem::replace(&mut backup.stage, Stage::Held) {
            Stage::Cut(cut) => Stage::Released(cut, None),
            released @ Stage::Released(..) => released,
            Stage::Draining(..) | Stage::Held => {
                self.forget(|backup| backup.id == id);
                return false;
            }
        };
        backup.expires = now + IDLE;
        true
    }

    fn read(&mut self, machine: &Machine, id: BackupId, number: u32, now: Duration) -> Option<BackupAnswer> {
        let Backup { stage: Stage::Released(cut, last), expires, .. } = self.find(id)? else { return None };
        if number == last.as_ref().map_or(0, |(last, _)| last + 1) {
            let page = postcard::to_allocvec(&cut.next_page(machine)?).expect("plain data in memory always encodes");
            *last = Some((number, Blob::new(&page)));
        }
        *expires = now + IDLE;
        last.as_ref().filter(|(last, _)| *last == number).map(|(_, page)| BackupAnswer::Page(page.clone()))
    }

    /// Answers the holds whose earlier changes are over.
    fn answer_drained(&mut self, machine: &Machine) {
        for backup in &mut self.running {
            let is_drained = matches!(backup.stage, Stage::Draining(commands, _) if commands <= self.applied);
            if is_drained
                && !machine.has_txn_records()
                && let Stage::Draining(_, reply) = std::mem::replace(&mut backup.stage, Stage::Held)
            {
                answer(reply, BackupAnswer::Held(backup.hold));
            }
        }
    }
}

impl Leader {
    /// Takes a call of a backup.
    pub(super) fn admit_backup(&mut self, machine: &Machine, call: BackupCall, reply: Replier, now: Duration) {
        let backups = &mut self.queues.backups;
        match call {
            BackupCall::Hold(id) => {
                backups.begin(id, self.queues.commands.len(), reply, now);
                // Large writes may wait for their budget for longer than a hold lasts.
                if backups.is_holding() {
                    let large = self.queues.large.take_where(|command| begins_change(machine, command));
                    large.into_iter().for_each(|write| backups.hold(write));
                }
            }
            BackupCall::Cut(id, hold) => {
                answer(reply, backups.cut(machine, id, hold).unwrap_or(BackupAnswer::Interrupted));
            }
            BackupCall::Release(id) => match backups.release(id, now) {
                // A deposed leader may have held and cut an old state. The round rules that out.
                true => self.queue_read(PendingRead::Confirm(reply), 0, false),
                false => answer(reply, BackupAnswer::Interrupted),
            },
            BackupCall::Read(id, number) => {
                answer(reply, backups.read(machine, id, number, now).unwrap_or(BackupAnswer::Interrupted));
            }
            BackupCall::Discard(id) => {
                backups.forget(|backup| backup.id == id);
                reply.send(Ok(Response::Done));
            }
            BackupCall::Describe => {
                reply.send(Err(Refusal::Malformed("only the placement group describes the cluster".to_owned())));
            }
        }
    }

    /// Answers the holds that are complete, forgets the expired ones, and admits the held changes once no hold is left.
    pub(crate) fn advance_backups(&mut self, machine: &Machine, now: Duration, wall: WallMs) {
        self.queues.backups.forget(|backup| backup.expires <= now);
        self.queues.backups.answer_drained(machine);
        if self.queues.backups.is_holding() {
            return;
        }
        for request in self.queues.backups.take_held() {
            match request.until <= now {
                // The caller has stopped waiting, and nothing was done.
                true => request.reply.send(Err(Refusal::Overloaded)),
                false => self.admit(machine, request, now, wall),
            }
        }
    }
}

/// Whether a command may begin a change of the configuration. A transaction over several shards may, even if its part
/// here only reads; its retry does not, once it has a record.
fn begins_change(machine: &Machine, command: &Command) -> bool {
    match command {
        Command::Configure(_) => true,
        Command::Transact(ask) => ask.txn.paths().any(|(_, writes)| writes),
        _ => command.txn_record().is_some_and(|ask| !machine.has_txn_record(ask.prepare.id)),
    }
}

fn answer(reply: Replier, answer: BackupAnswer) {
    reply.send(Ok(Response::Backup(Box::new(answer))));
}
