//! Runs a command while a lock or a leadership is held, from its start until the release.

use std::{
    ffi::OsString,
    future::{Future, pending},
    time::Duration,
};

use futures_util::future::select_all;
use serde_json::{Map, Value};
use tokio::time::MissedTickBehavior;
use wardlock_client::{BootClock, Candidate, Clock, Error, Guard, LockError, Session};
use wardlock_protocol::{Key, WallMs};

pub(crate) use super::notice::say;
use super::{
    child::{Exit, Running},
    protocol::{Request, Start},
};
use crate::{
    cli::{hold, nested, remote, view},
    common::{
        failure::Failure,
        output,
        signals::{self, Signals},
    },
};

/// The maximum time between two messages to the guardian.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum time by which KILL precedes the lock's deadline, because processes take a moment to die.
const KILL_AHEAD: Duration = Duration::from_millis(250);

/// The lock or leadership that guards a command.
#[derive(Debug)]
pub(crate) struct GuardedCommand {
    /// Its key.
    pub(crate) key: Key,
    /// The word for it in messages: lock or leadership.
    pub(crate) called: &'static str,
    /// How long it outlives the last keep-alive of its holder.
    pub(crate) ttl: Duration,
    /// How long the command may take to end for a handover, or at its time limit.
    pub(crate) grace: Duration,
}

/// How the command ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandResult {
    /// The exit status.
    pub(crate) code: u8,
    /// It had to end because the lock was being lost.
    pub(crate) lost: bool,
    /// It had to end to hand over to another candidate, or at its time limit.
    pub(crate) handed_over: bool,
    /// A signal came with which people end commands.
    pub(crate) stopped: bool,
}

impl GuardedCommand {
    /// Starts the command and supervises it until it has ended. The first of `guards` gives the command its token. If
    /// `challenged` completes first, the command has to end, to hand over.
    ///
    /// # Errors
    /// If the command cannot be run.
    pub(crate) async fn run(
        &self,
        command: &[OsString],
        guards: &[&Guard],
        challenged: impl Future<Output = Candidate>,
        signals: &mut Signals,
    ) -> Result<CommandResult, Failure> {
        let reason = async {
            let Candidate { candidate, priority, .. } = challenged.await;
            format!("{} waits for the {} with priority {priority}", output::printable(&candidate), self.called)
        };
        self.run_until(command, guards, reason, signals).await
    }

    /// Like [`GuardedCommand::run`], but the command has to end after `limit`.
    pub(in crate::cli) async fn run_at_most(
        &self,
        command: &[OsString],
        guards: &[&Guard],
        limit: Option<Duration>,
        signals: &mut Signals,
    ) -> Result<CommandResult, Failure> {
        let reason = async {
            let Some(limit) = limit else { return pending().await };
            tokio::time::sleep(limit).await;
            format!("the command has run for {} (--at-most)", humantime::format_duration(limit))
        };
        self.run_until(command, guards, reason, signals).await
    }

    /// `must_end` completes with the reason for which the command has to end.
    async fn run_until(
        &self,
        command: &[OsString],
        guards: &[&Guard],
        must_end: impl Future<Output = String>,
        signals: &mut Signals,
    ) -> Result<CommandResult, Failure> {
        let guard = guards.first().ok_or_else(|| Failure::error("nothing is held"))?;
        let mut environment = vec![
            ("WARDLOCK_NAME", self.key.name.to_string()),
            ("WARDLOCK_TOKEN", guard.fencing_token().to_string()),
            ("WARDLOCK_SESSION", guard.session().id().to_string()),
            ("WARDLOCK_EXPIRES_AT", expires_at(guards)),
            nested::variable(guards)?,
        ];
        if guards.len() > 1 {
            let token = |guard: &&Guard| (guard.name().to_owned(), guard.fencing_token().0.into());
            let tokens: Map<String, Value> = guards.iter().map(token).collect();
            environment.push(("WARDLOCK_TOKENS", Value::Object(tokens).to_string()));
        }
        let start = Start { command: command.to_vec(), ttl: self.ttl, valid_until: self.deadline(guards) };
        let child = Running::start(&start, &environment, self.called).await?;
        Ok(self.supervise(child, guards, must_end, signals).await)
    }

    /// When the command must have ended, unless a keep-alive is answered.
    fn deadline(&self, guards: &[&Guard]) -> Duration {
        let valid_until = guards.iter().map(|guard| guard.valid_until().0).min().unwrap_or_default();
        valid_until.saturating_sub((self.ttl / 20).min(KILL_AHEAD))
    }

    async fn supervise(
        &self,
        mut child: Running,
        guards: &[&Guard],
        must_end: impl Future<Output = String>,
        signals: &mut Signals,
    ) -> CommandResult {
        let (mut lost, mut handed_over, mut stopped) = (false, false, false);
        let mut gone = select_all(guards.iter().map(|guard| Box::pin(hold::lost(guard))));
        tokio::pin!(must_end);
        let mut update = tokio::time::interval((self.ttl / 20).min(UPDATE_INTERVAL));
        update.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let request = tokio::select! {
                report = child.report() => match child.handle(report).await {
                    Some(Exit { code, lost }) => return CommandResult { code, lost, handed_over, stopped },
                    None => continue,
                },
                signal = signals.next() => {
                    stopped |= signals::ends(signal);
                    Request::Signal(signal.as_raw())
                }
                _ = &mut gone, if !lost => {
                    lost = true;
                    Request::Lost
                }
                reason = &mut must_end, if !handed_over => {
                    handed_over = true;
                    drop(say(reason));
                    Request::HandOverBy(BootClock.now().0 + self.grace)
                }
                _ = update.tick() => Request::ValidUntil(self.deadline(guards)),
            };
            child.request(request).await;
        }
    }
}

/// How a release went.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReleaseResult {
    /// The lock was held until then, as far as this process knows.
    pub(crate) held: bool,
    /// A signal came meanwhile.
    pub(crate) interrupted: bool,
}

/// Releases the lock and closes the session, until both are done or a signal comes. In the latter case the TTL ends
/// them. If the command `was_stopped` by a signal or its time limit, a stalled cluster delays its exit only briefly.
pub(crate) async fn release(
    session: Session,
    release: impl Future<Output = Result<(), LockError>>,
    called: &str,
    was_stopped: bool,
    signals: &mut Signals,
) -> ReleaseResult {
    let (mut held, mut refusal) = (true, session.refusal());
    let releasing = async {
        match release.await {
            Ok(()) => {}
            Err(LockError::Expired | LockError::SessionLost) => held = false,
            // The revocation of an identity also ends its sessions.
            Err(LockError::Call(e @ Error::Unauthenticated(_))) => (held, refusal) = (false, Some(e)),
            Err(e) => drop(say(format!("could not release the {called}, so it expires with its session: {e}"))),
        }
        let closed = session.close().await;
        if let Some(refusal) = refusal.or(closed.err().filter(|e| !held && e.is_access_error())) {
            drop(say(format!("the {called} is lost: {refusal}")));
        }
    };
    let interrupted = tokio::select! {
        () = releasing => false,
        () = tokio::time::sleep(hold::LEAVING), if was_stopped => {
            drop(say(format!("the cluster does not answer, so the {called} may stay held until its session expires")));
            false
        }
        _ = signals.next() => true,
    };
    ReleaseResult { held, interrupted }
}

/// When the lock would be free if this process ended now, as wall time.
fn expires_at(guards: &[&Guard]) -> String {
    let remaining = guards.iter().map(|guard| guard.remaining()).min().unwrap_or_default();
    view::time(WallMs(view::wall_now().0.saturating_add(remote::millis(remaining).0)))
}
