//! The task that keeps an instance registered.
//!
//! It reads its own instance every few seconds. A watch would be quicker, but would send each change of a service to all
//! of its instances.
//!
//! # Promises
//! 1. Only the first registration replaces the instance of another process, so two owners of one id do not fight.
//! 2. If the id is free, the instance is registered again with its latest health, unless somebody has deregistered it.
//! 3. Each attempt has a new session, so the cleanup after a failed one cannot remove the instance of a later one.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use wardlock_link::{Backoff, random};
use wardlock_protocol::{EndReason, EventKind, Health, InstanceView, Kind, Metadata, Name, SessionId};

use super::{RegisterError, Registration, RegistrationBuilder, new_instance::NewInstance, registrations::Entry};
use crate::{
    Client, Error, OpenError, Session, SessionState, Watch, WatchError,
    session::{home::session_for, liveness::Liveness},
};

/// The maximum time between two checks of the instance. A shorter TTL takes its place.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// Minimum time between two warnings that the instance cannot be registered.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The instance to register, with the client and the settings for its sessions.
pub(super) struct Plan {
    pub(super) client: Client,
    pub(super) new: Arc<NewInstance>,
    pub(super) session_metadata: Metadata,
    pub(super) health: watch::Receiver<Health>,
    pub(super) warn: Box<dyn Fn(String) + Send + Sync>,
}

/// The state that the task publishes to its handle.
pub(super) struct Status {
    /// The session in which the instance was last registered.
    pub(super) session: Arc<Liveness>,
    pub(super) is_listed: bool,
    pub(super) ended: Option<RegisterError>,
}

pub(super) struct Keeper {
    plan: Plan,
    entry: Entry,
    current: Current,
    state: State,
    /// The session of an attempt that has not succeeded, but may have registered the instance.
    attempt: Option<Session>,
    /// False once the access rules have denied a read. The task then follows only its session.
    may_read: bool,
    warned_at: Option<Instant>,
    status: watch::Sender<Status>,
}

/// The latest registration.
struct Current {
    registration: Registration,
    /// The health that the cluster has, if it is known.
    health: Option<Health>,
    /// The service's events since the instance was last seen. They are read only to explain its absence.
    events: Option<Watch>,
    _listing: watch::Receiver<()>,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Listed,
    Unlisted,
    /// Another process has the id.
    Replaced,
}

impl Plan {
    async fn open_session(&self) -> Result<Session, RegisterError> {
        let builder = session_for(self.client.session(self.client.client_id()), Name::new(&self.new.service)?);
        let builder = self.session_metadata.iter().fold(builder, |builder, (key, value)| builder.metadata(key, value));
        builder.open().await.map_err(|error| match error {
            OpenError::Limit(limit) => RegisterError::Limit(limit),
            OpenError::TooSlow => Error::unavailable(error.to_string()).into(),
            OpenError::Call(error) => error.into(),
        })
    }

    async fn register(&self, session: &Session, may_read: bool) -> Result<Current, RegisterError> {
        let events = if may_read { self.watch().await.ok() } else { None };
        let health = *self.health.borrow();
        let new = NewInstance { health, ..NewInstance::clone(&self.new) };
        let registration = RegistrationBuilder { session, new }.open().await?;
        Ok(Current { registration, health: Some(health), events, _listing: session.begin_listing() })
    }

    async fn watch(&self) -> Result<Watch, WatchError> {
        self.client.watch().name(Kind::Service, &self.new.service).open().await
    }

    async fn read(&self) -> Result<Option<InstanceView>, Error> {
        self.client.service(&self.new.service).instance(&self.new.instance).await
    }
}

impl Keeper {
    /// Makes the first registration.
    pub(super) async fn start(plan: Plan) -> Result<Keeper, RegisterError> {
        let session = plan.open_session().await?;
        let current = plan.register(&session, true).await?;
        let status = watch::Sender::new(Status { session: session.liveness().clone(), is_listed: true, ended: None });
        let entry = plan.client.inner.registrations.enter(&plan.new.service, &plan.new.instance);
        Ok(Keeper {
            plan,
            entry,
            current,
            state: State::Listed,
            attempt: None,
            may_read: true,
            warned_at: None,
            status,
        })
    }

    pub(super) fn status(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    /// Keeps the instance registered until it is stopped or must give up, and then removes it.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), RegisterError> {
        let (client, superseded) = (self.plan.client.clone(), self.entry.superseded.clone());
        let ended = tokio::select! {
            biased;
            () = stop.cancelled() => return self.leave().await,
            () = client.router().closing.closed() => Error::Closed.into(),
            () = superseded.cancelled() => RegisterError::Taken,
            ended = self.keep() => ended,
        };
        self.status.send_modify(|status| status.ended = Some(ended));
        // The caller knows already why this may fail.
        let _ = self.leave().await;
        Ok(())
    }

    async fn keep(&mut self) -> RegisterError {
        let interval = self.session().ttl().min(CHECK_INTERVAL);
        let (mut pause, mut backoff) = (interval, BACKOFF);
        loop {
            let lost = self.session().cancelled();
            tokio::select! {
                () = sleep(random::within(pause / 2..=pause)) => {}
                () = lost.cancelled(), if self.state == State::Listed => {}
                Ok(()) = self.plan.health.changed() => {}
            }
            match self.check().await {
                Ok(()) => (pause, backoff) = (interval, BACKOFF),
                Err(error) if self.is_final(&error) => {
                    (self.plan.warn)(match &error {
                        RegisterError::Taken => "the instance was deregistered, and is not registered again".to_owned(),
                        other => format!("the cluster refuses the registration: {other}"),
                    });
                    return error;
                }
                // Only a read has failed. An early retry would add to an overload.
                Err(_) if self.state == State::Listed && self.current.health.is_some() => pause = interval,
                Err(error) => {
                    if self.state != State::Listed && self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                        self.warned_at = Some(Instant::now());
                        (self.plan.warn)(format!("not registered: {error}; retrying"));
                    }
                    pause = backoff.next_delay();
                }
            }
        }
    }

    /// Makes the cluster's instance match the plan. Fails with [`RegisterError::Taken`] if somebody has deregistered it.
    async fn check(&mut self) -> Result<(), RegisterError> {
        if let Some(refusal) = self.session().refusal() {
            return Err(refusal.into());
        }
        if self.state == State::Listed && self.session().state() == SessionState::Lost {
            self.enter(State::Unlisted, "the session was lost; registering the instance again");
        }
        if self.state == State::Listed {
            self.report_health().await?;
        }
        if self.may_read {
            match self.look().await {
                Err(RegisterError::Call(Error::Denied(_))) => self.may_read = false,
                looked => looked?,
            }
        }
        if self.state == State::Unlisted {
            let session = self.attempt.insert(self.plan.open_session().await?);
            self.current = self.plan.register(session, self.may_read).await?;
            (self.attempt, self.warned_at) = (None, None);
            self.status.send_modify(|status| status.session = self.session().liveness().clone());
            self.enter(State::Listed, "the instance is registered again");
        }
        Ok(())
    }

    async fn report_health(&mut self) -> Result<(), RegisterError> {
        let health = *self.plan.health.borrow();
        if self.current.health != Some(health) {
            self.current.health = None;
            match self.current.registration.report(health).await {
                Ok(()) => self.current.health = Some(health),
                // The next look finds the reason.
                Err(RegisterError::Taken) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads the instance, and updates the state.
    async fn look(&mut self) -> Result<(), RegisterError> {
        // The watch opens first, so that no removal can fall between the two.
        let events = if self.state == State::Listed { self.plan.watch().await.ok() } else { None };
        match self.plan.read().await? {
            Some(view) if self.state == State::Listed && view.session == self.session().id() => {
                self.current.health = Some(view.health);
                self.current.events = events.or(self.current.events.take());
            }
            Some(view) if !self.is_own(view.session) => {
                self.enter(
                    State::Replaced,
                    "another process has registered this instance id; waiting until it is free",
                );
            }
            None if self.state == State::Listed && self.was_deregistered().await? => return Err(RegisterError::Taken),
            _ => self.set_state(State::Unlisted),
        }
        Ok(())
    }

    /// Whether a deregistration has removed this very instance, and not one that had replaced it.
    async fn was_deregistered(&mut self) -> Result<bool, Error> {
        let Some(watch) = &mut self.current.events else { return Ok(false) };
        let events = match watch.poll().await {
            Ok(events) => events,
            Err(WatchError::Cluster(error)) => return Err(error),
            Err(_) => return Ok(false),
        };
        let own = &self.current.registration;
        let mut later = events.iter().filter(|event| event.revision > own.registered.revision);
        let first = later.find_map(|event| match &event.what {
            EventKind::Registered { instance, .. } if *instance == own.instance => Some(false),
            EventKind::Deregistered { instance, reason } if *instance == own.instance => {
                Some(*reason == EndReason::Released)
            }
            _ => None,
        });
        Ok(first == Some(true))
    }

    async fn leave(self) -> Result<(), RegisterError> {
        let session = self.session().clone();
        match self.current.registration.deregister().await {
            Ok(()) | Err(RegisterError::SessionLost | RegisterError::Taken) => {}
            Err(error) => return Err(error),
        }
        if let Some(attempt) = self.attempt {
            attempt.close().await?;
        }
        // The session has no instance any more, so a failure does no harm.
        let _ = session.close().await;
        Ok(())
    }

    fn enter(&mut self, state: State, warning: &str) {
        if self.state != state {
            self.set_state(state);
            (self.plan.warn)(warning.to_owned());
        }
    }

    fn set_state(&mut self, state: State) {
        self.state = state;
        self.status.send_modify(|status| status.is_listed = state == State::Listed);
    }

    fn session(&self) -> &Session {
        self.current.registration.session()
    }

    fn is_own(&self, session: SessionId) -> bool {
        session == self.session().id() || self.attempt.as_ref().is_some_and(|attempt| attempt.id() == session)
    }

    /// Whether no retry can help. A token source may yet replace an expired token.
    fn is_final(&self, error: &RegisterError) -> bool {
        match error {
            RegisterError::Taken => true,
            RegisterError::Call(Error::CredentialExpired) => !self.plan.client.router().credentials.is_renewable(),
            RegisterError::Call(error) => error.is_access_error(),
            _ => false,
        }
    }
}
