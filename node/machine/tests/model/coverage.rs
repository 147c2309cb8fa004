//! Counts of the outcomes, effects and situations in the histories. If one of them is not reached, the test has a hole.

use std::{collections::BTreeMap, fmt};

use wardlock_machine::*;
use wardlock_protocol::*;

use crate::{model::Model, ops::History};

/// The counts by name.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    counts: BTreeMap<String, u64>,
    /// Whether the key of the running command had a queue, and a lock-delay.
    queued: bool,
    closed: bool,
    /// The number of grants whose lease had run out.
    overdue: usize,
}

/// The name of a variant.
fn kind(of: &impl fmt::Debug) -> String {
    let text = format!("{of:?}");
    text.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default().to_owned()
}

/// The least count of each kind in the histories of the fixed seed.
const LEAST: &[(&str, u64)] = &[
    ("Advance → WebhookChanged", 200),
    ("Advance → Limit", 5),
    ("Advance → NoWebhook", 20),
    ("Advance → StaleEpoch", 5),
    ("Advance → StaleWebhook", 20),
    ("DropWebhook → WebhookChanged", 5),
    ("DropWebhook → NoWebhook", 5),
    ("SetWebhook → WebhookChanged", 60),
    ("SetWebhook → Limit", 5),
    ("SettleDead → WebhookChanged", 20),
    ("SettleDead → NoWebhook", 5),
    ("histories about Webhooks", 3),
    ("restored with dead letters", 10),
    ("retried SetWebhook → WebhookChanged", 5),
    ("Acquire → AlreadyHeld", 550),
    ("Acquire → Cancelled", 4),
    ("Acquire → Deadlock", 3),
    ("Acquire → Expired", 100),
    ("Acquire → Granted", 900),
    ("Acquire → Held", 250),
    ("Acquire → Limit", 150),
    ("Acquire → Mismatch", 60),
    ("Acquire → NotAttached", 15),
    ("Acquire → Queued", 700),
    ("Acquire → StaleEpoch", 100),
    ("Acquire → TooOld", 150),
    ("Acquire → WaitTimeout", 2),
    ("Attach → Attached", 18),
    ("Attach → Closing", 2),
    ("Attach → Ended", 16),
    ("Attach → UnknownSession", 15),
    ("Break → Broken", 80),
    ("BreakGrant → Broken", 30),
    ("BreakGrant → Foreign", 3),
    ("BreakGrant → Held", 3),
    ("Break → Limit", 3),
    ("Break → StaleEpoch", 3),
    ("BreakDeadlock → Done", 150),
    ("BreakDeadlock → StaleEpoch", 8),
    ("Cancel → Done", 250),
    ("Retract → Cancelled", 30),
    ("Cancel → StaleEpoch", 14),
    ("Checkpoint → Done", 20),
    ("CloseSession → Closing", 4),
    ("CloseSession → Ended", 17),
    ("CloseSession → UnknownSession", 7),
    ("Configure → Configured", 500),
    ("Configure → Limit", 9),
    ("Configure → NoConfig", 40),
    ("Configure → StaleEpoch", 9),
    ("Configure → VersionMismatch", 50),
    ("FinishAttach → Done", 50),
    ("FinishAttach → Limit", 2),
    ("FinishAttach → NotAttached", 15),
    ("Detached → Done", 50),
    ("Deregister → Deregistered", 60),
    ("Deregister → ForeignInstance", 4),
    ("Deregister → Limit", 30),
    ("Deregister → NoInstance", 50),
    ("Deregister → StaleEpoch", 3),
    ("DropSession → Dropped", 40),
    ("ExpireSessions → Done", 17),
    ("ExpireSessions → StaleTerm", 11),
    ("OpenSession → Closing", 4),
    ("OpenSession → Ended", 14),
    ("OpenSession → IdTaken", 2),
    ("OpenSession → Limit", 2),
    ("OpenSession → Opened", 30),
    ("OpenSession → StaleEpoch", 1),
    ("AdmitSession → Done", 10),
    ("AdmitSession → Limit", 1),
    ("BeginAttach → Done", 100),
    ("BeginAttach → Pending", 50),
    ("Proclaim → Expired", 10),
    ("Proclaim → Foreign", 20),
    ("Proclaim → Limit", 5),
    ("Proclaim → Renewed", 50),
    ("Proclaim → StaleEpoch", 3),
    ("Proclaim → TooOld", 5),
    ("Register → Limit", 30),
    ("Register → NotAttached", 100),
    ("Register → Registered", 350),
    ("Register → StaleEpoch", 20),
    ("Release → Expired", 100),
    ("Release → Foreign", 200),
    ("Release → Released", 1050),
    ("Release → StaleEpoch", 50),
    ("Release → TooOld", 40),
    ("Renew → Expired", 60),
    ("Renew → Foreign", 60),
    ("Renew → Limit", 9),
    ("Renew → Renewed", 200),
    ("Renew → StaleEpoch", 14),
    ("Renew → TooOld", 40),
    ("ReportHealth → ForeignInstance", 8),
    ("ReportHealth → HealthReported", 80),
    ("ReportHealth → NoInstance", 100),
    ("SetRange → Done", 20),
    ("SetRange → Limit", 4),
    ("SetRange → StaleEpoch", 16),
    ("Tick → Done", 700),
    ("AbortAttach → Done", 20),
    ("Withdraw → Cancelled", 90),
    ("broken, in its delay", 3),
    ("broken, many", 9),
    ("cancel → handed over", 8),
    ("closing SessionClosed", 10),
    ("closing SessionExpired", 18),
    ("drop → handed over", 3),
    ("elected at once", 250),
    ("freedoms taken", 90),
    ("full of keyed answers", 20),
    ("full of releases", 600),
    ("granted as the delay was over", 20),
    ("granted from the queue, Exclusive", 150),
    ("granted from the queue, Semaphore", 80),
    ("granted from the queue, Shared", 40),
    ("granted past a queue, by priority", 16),
    ("granted, not exclusive", 350),
    ("histories about Configs", 3),
    ("histories about Crowd", 3),
    ("histories about Everything", 3),
    ("histories about Memory", 2),
    ("histories about Pool", 3),
    ("histories about Retries", 3),
    ("histories about Services", 3),
    ("histories about Sessions", 1),
    ("histories about Time", 3),
    ("kept out by a delay", 90),
    ("limit Field", 150),
    ("lost Broken", 50),
    ("lost LeaseExpired", 150),
    ("lost SessionClosed", 6),
    ("lost SessionExpired", 11),
    ("lost Unfetched", 12),
    ("proclaimed before others", 15),
    ("queued behind others", 200),
    ("queued for a permit", 90),
    ("release → handed over", 200),
    ("renewed while others are overdue", 30),
    ("restored", 150),
    ("restored with a deleted path", 20),
    ("restored with a delay", 40),
    ("restored with a queue of many", 50),
    ("restored with an outbox", 4),
    ("restored with answers", 150),
    ("restored with attempts", 20),
    ("restored with holders", 150),
    ("restored with instances", 200),
    ("retried Acquire → AlreadyHeld", 12),
    ("retried Acquire → Cancelled", 2),
    ("retried Acquire → Expired", 90),
    ("retried Acquire → Granted", 50),
    ("retried Acquire → Held", 30),
    ("retried Acquire → Queued", 20),
    ("retried Acquire → TooOld", 80),
    ("retried Acquire → WaitTimeout", 2),
    ("retried Configure → Configured", 30),
    ("retried Proclaim → Expired", 2),
    ("retried Proclaim → Renewed", 4),
    ("retried Deregister → Deregistered", 5),
    ("retried Register → NotAttached", 8),
    ("retried Register → Registered", 30),
    ("retried Release → Expired", 14),
    ("retried Release → Foreign", 16),
    ("retried Release → Released", 100),
    ("retried Release → TooOld", 14),
    ("retried Renew → Expired", 19),
    ("retried Renew → Foreign", 10),
    ("retried Renew → Renewed", 18),
    ("retried ReportHealth → HealthReported", 5),
    ("retried Renew → TooOld", 30),
    ("session ended", 20),
    ("settled Cancelled", 250),
    ("settled Deadlock", 40),
    ("settled Ended", 5),
    ("settled Granted", 300),
    ("settled WaitTimeout", 100),
    ("tick → handed over", 30),
    ("tick → many lost", 30),
    ("commands", 15_000),
    ("Claim → Claimed", 60),
    ("Claim → Expired", 4),
    ("Claim → Lapsed", 80),
    ("Claim → Queued", 30),
    ("Claim → StaleEpoch", 3),
    ("Reserve → Cancelled", 1),
    ("Reserve → Claimed", 20),
    ("Reserve → Hindered", 100),
    ("Reserve → Limit", 50),
    ("Reserve → Queued", 100),
    ("Reserve → Reserved", 60),
    ("Reserve → StaleEpoch", 5),
    ("histories about Sets", 3),
    ("restored with a reservation", 10),
    ("retried Claim → Claimed", 1),
    ("retried Reserve → Reserved", 3),
    ("settled Claimed", 5),
    ("settled Hindered", 20),
    ("settled Reserved", 20),
    ("Convert → Deadlock", 1),
    ("Convert → Expired", 80),
    ("Convert → Foreign", 60),
    ("Convert → Granted", 200),
    ("Convert → Held", 8),
    ("Convert → Mismatch", 20),
    ("Convert → Queued", 40),
    ("granted from the queue, Tree", 120),
    ("histories about Trees", 8),
    ("NumberWaiter → Done", 100),
    ("NumberWaiter → Numbered", 50),
    ("RecordKey → KeyRecorded", 5),
    ("ReleaseHeld → Expired", 10),
    ("ReleaseHeld → Released", 10),
    ("ReplaceHolder → Expired", 30),
    ("ReplaceHolder → Foreign", 20),
    ("ReplaceHolder → Granted", 100),
    ("ReplaceHolder → Mismatch", 100),
    ("TrimHistory → Done", 100),
    ("granted after skipped tokens", 100),
    ("retried ReplaceHolder → Granted", 3),
];

impl Coverage {
    fn count(&mut self, what: impl Into<String>) {
        *self.counts.entry(what.into()).or_default() += 1;
    }

    pub(crate) fn history(&mut self, history: &History) {
        self.count("histories");
        self.count(format!("histories about {:?}", history.theme));
    }

    pub(crate) fn before(&mut self, model: &Model, command: &Command) {
        let key = command.key();
        self.queued = key.is_some_and(|key| !model.queue(key).is_empty());
        self.closed = key.is_some_and(|key| model.delay(key).is_some());
        self.overdue = model.held.iter().filter(|held| held.until().is_some_and(|until| until < model.now)).count();
    }

    pub(crate) fn after(&mut self, model: &Model, command: &Command, outcome: &Outcome, effects: &Effects) {
        self.count("commands");
        self.count(format!("{} → {}", kind(command), kind(outcome)));
        if let Outcome::Limit(limit) = outcome {
            self.count(format!("limit {limit:?}"));
        }
        for settled in &effects.settled {
            self.count(format!("settled {}", kind(&settled.outcome)));
        }
        for reason in &effects.lost {
            self.count(format!("lost {reason:?}"));
        }
        for (_, reason) in &effects.closing {
            self.count(format!("closing {reason:?}"));
        }
        for _ in &effects.ended {
            self.count("session ended");
        }
        let mode = |settled: &AnsweredWaiter| match &settled.outcome {
            Outcome::Granted(grant) => Some(grant.mode),
            _ => None,
        };
        for mode in effects.settled.iter().filter_map(mode) {
            self.count(format!("granted from the queue, {}", kind(&mode)));
        }
        for shard_session in &model.shard_sessions {
            if shard_session.released_tokens.len() == limits::RELEASED_PER_SESSION {
                self.count("full of releases");
            }
            let keyed = shard_session.answers.iter().filter(|answer| matches!(answer.request, RequestId::Keyed { .. }));
            if keyed.count() == limits::KEYS_PER_SESSION {
                self.count("full of keyed answers");
            }
        }
        let granted = effects.settled.iter().filter(|settled| matches!(settled.outcome, Outcome::Granted(_))).count();
        match (command, outcome) {
            (Command::Acquire(ask), Outcome::Granted(grant)) => {
                if ask.spaced {
                    self.count("granted after skipped tokens");
                }
                if ask.mode != Mode::Exclusive {
                    self.count("granted, not exclusive");
                }
                if self.queued && grant.waited == Millis(0) && model.queue(&ask.key).iter().any(|_| true) {
                    self.count("granted past a queue, by priority");
                }
                if self.closed {
                    self.count("granted as the delay was over");
                }
                if ask.key.kind == Kind::Election {
                    self.count("elected at once");
                }
            }
            (
                Command::Acquire(Acquire { mode: Mode::Semaphore { permits }, key, .. }),
                Outcome::Queued { position: 1 },
            ) if model.holders(key).count() == *permits as usize => {
                self.count("queued for a permit");
            }
            (Command::Acquire(_), Outcome::Queued { position: 2.. }) => self.count("queued behind others"),
            (Command::Acquire(_), Outcome::Queued { .. } | Outcome::Held(_)) if self.closed => {
                self.count("kept out by a delay");
            }
            (Command::Release { .. }, Outcome::Released) if granted > 0 => self.count("release → handed over"),
            (Command::Release { .. }, Outcome::Released) if granted > 1 => self.count("release → handed over to many"),
            (Command::Break { .. }, Outcome::Broken(grants)) if grants.len() > 1 => self.count("broken, many"),
            (Command::Break { .. }, Outcome::Cleared) => self.count("broken, in its delay"),
            (Command::Renew { .. }, Outcome::Renewed(_)) if self.overdue > 0 => {
                self.count("renewed while others are overdue")
            }
            (Command::Proclaim { .. }, Outcome::Renewed(_)) if self.queued => self.count("proclaimed before others"),
            (Command::Tick, _) if granted > 0 => self.count("tick → handed over"),
            (Command::Tick, _) if effects.lost.len() > 1 => self.count("tick → many lost"),
            (Command::DropSession { .. }, _) if granted > 0 => self.count("drop → handed over"),
            (Command::Cancel { .. }, _) if granted > 0 => self.count("cancel → handed over"),
            _ => {}
        }
    }

    pub(crate) fn times(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or_default()
    }

    /// Counts a retry.
    pub(crate) fn retried(&mut self, command: &Command, outcome: &Outcome) {
        if matches!(
            command,
            Command::Acquire(_)
                | Command::Release { .. }
                | Command::Renew { .. }
                | Command::Configure(_)
                | Command::Proclaim { .. }
                | Command::Register(_)
                | Command::StoreInstance(_)
                | Command::Deregister { .. }
                | Command::ReportHealth { .. }
                | Command::SetWebhook(_)
                | Command::SettleDead(_)
                | Command::Reserve(_)
                | Command::Claim { .. }
                | Command::Withdraw { .. }
                | Command::Convert(_)
                | Command::ReplaceHolder { .. }
        ) {
            self.count(format!("retried {} → {}", kind(command), kind(outcome)));
        }
    }

    pub(crate) fn restored(&mut self, model: &Model) {
        self.count("restored");
        for (what, there) in [
            ("restored with holders", !model.held.is_empty()),
            ("restored with a queue of many", model.waiting.len() > 1),
            ("restored with a delay", !model.delays.is_empty()),
            (
                "restored with answers",
                model.shard_sessions.iter().any(|shard_session| !shard_session.answers.is_empty()),
            ),
            ("restored with a deleted path", model.past.has_deletions()),
            ("restored with instances", !model.registry.listed.is_empty()),
            ("restored with attempts", !model.asking.is_empty()),
            ("restored with dead letters", model.webhooks.has_letters()),
            ("restored with a reservation", model.waiting.iter().any(|waiter| waiter.reserved)),
            ("restored with an outbox", model.home.iter().any(|open| open.closing.is_some())),
        ] {
            if there {
                self.count(what);
            }
        }
    }

    pub(crate) fn freedoms(&mut self, taken: u64) {
        *self.counts.entry("freedoms taken".to_owned()).or_default() += taken;
    }

    /// The kinds that occurred too seldom.
    pub(crate) fn missing(&self) -> Vec<String> {
        let count = |what: &str| self.counts.get(what).copied().unwrap_or_default();
        let seldom = LEAST.iter().filter(|(what, least)| count(what) < *least);
        seldom.map(|(what, least)| format!("{what}: {} of {least}", count(what))).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counts.iter().try_for_each(|(what, count)| writeln!(f, "{count:>9}  {what}"))
    }
}
