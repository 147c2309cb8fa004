//! Registrations that outlast their sessions. A [task](super::keeper) keeps each of them.

use std::{fmt, sync::Arc};

use tokio::{sync::watch, task::JoinHandle};
use tokio_util::sync::{CancellationToken, DropGuard};
use wardlock_protocol::{Health, Metadata, SessionId};

use super::{
    RegisterError,
    keeper::{Keeper, Plan, Status},
    new_instance::{NewInstance, setters},
};
use crate::{Client, Error, SessionState};

/// An instance to keep registered. Its methods set the options, and [`open`](Self::open) registers it.
#[derive(Clone, Debug)]
#[must_use = "an instance is registered by `open`"]
pub struct LastingRegistrationBuilder {
    client: Client,
    new: NewInstance,
}

impl Client {
    /// Prepares a registration of `instance` in `service` that lasts as long as its handle, through any outage. It has a
    /// session of its own, with the client's [TTL](Client::with_session_ttl).
    pub fn register(&self, service: impl Into<String>, instance: impl Into<String>) -> LastingRegistrationBuilder {
        LastingRegistrationBuilder { client: self.clone(), new: NewInstance::new(service.into(), instance.into()) }
    }
}

impl LastingRegistrationBuilder {
    setters!();

    /// Registers the instance, and replaces any other with its id. If this fails, the client does not keep trying.
    pub async fn open(self) -> Result<LastingRegistration, RegisterError> {
        let (service, instance) = (self.new.service.clone(), self.new.instance.clone());
        let warn = move |message: String| {
            let (service, instance) = (service.clone(), instance.clone());
            wardlock_link::log_queue::emit(move || tracing::warn!(service, instance, "{message}"));
        };
        open_registration(self, Metadata::new(), warn).await
    }
}

/// Like [`LastingRegistrationBuilder::open`], with metadata for the sessions and another receiver of the warnings.
pub async fn open_registration(
    builder: LastingRegistrationBuilder,
    session_metadata: Metadata,
    warn: impl Fn(String) + Send + Sync + 'static,
) -> Result<LastingRegistration, RegisterError> {
    let LastingRegistrationBuilder { client, new } = builder;
    let (runtime, new) = (client.inner.runtime.clone(), Arc::new(new));
    let (health, wanted_health) = watch::channel(new.health);
    let plan = Plan {
        client: client.clone(),
        new: Arc::clone(&new),
        session_metadata,
        health: wanted_health,
        warn: Box::new(warn),
    };
    let keeper = Keeper::start(plan).await?;
    let (status, stop) = (keeper.status(), CancellationToken::new());
    let task = runtime.spawn(keeper.run(stop.clone()));
    Ok(LastingRegistration { client, new, health, status, task, stop: stop.drop_guard() })
}

/// An instance that the client keeps registered. Dropping it deregisters the instance in the background.
///
/// If its session is lost, the client logs a warning and registers the instance again, for as long as that takes. If
/// another process registers the same id, the client waits until the id is free again, which it notices within 5 seconds.
/// If the same client registers it, this registration ends.
#[must_use = "a registration that is dropped removes its instance"]
pub struct LastingRegistration {
    client: Client,
    new: Arc<NewInstance>,
    health: watch::Sender<Health>,
    status: watch::Receiver<Status>,
    task: JoinHandle<Result<(), RegisterError>>,
    stop: DropGuard,
}

impl LastingRegistration {
    /// Returns the service's name.
    pub fn service(&self) -> &str {
        &self.new.service
    }

    /// Returns the instance's id.
    pub fn instance(&self) -> &str {
        &self.new.instance
    }

    /// Returns the id of the session in which the instance was last registered.
    pub fn session_id(&self) -> SessionId {
        self.status.borrow().session.id
    }

    /// Returns [`SessionState::Healthy`] while the instance is listed, and [`SessionState::Lost`] once the registration has
    /// [ended](Self::ended). It is in jeopardy during an outage, and while another process has its id.
    pub fn state(&self) -> SessionState {
        let status = self.status.borrow();
        if status.ended.is_some() || self.client.router().closing.is_closed() {
            SessionState::Lost
        } else if status.is_listed {
            status.session.state().min(SessionState::Jeopardy)
        } else {
            SessionState::Jeopardy
        }
    }

    /// Sets the health of the instance. The client reports it in the background, after an outage if necessary.
    pub fn set_health(&self, health: Health) {
        self.health.send_if_modified(|wanted| std::mem::replace(wanted, health) != health);
    }

    /// Completes when the client has given up the registration for good, and returns the reason: the client is closed, the
    /// cluster refuses its credential, or the instance is [taken](RegisterError::Taken) because somebody has deregistered it
    /// or the same client has registered its id again.
    pub fn ended(&self) -> impl Future<Output = RegisterError> + Send + use<> {
        let mut status = self.status.clone();
        async move {
            let ended = status.wait_for(|status| status.ended.is_some()).await;
            ended.ok().and_then(|status| status.ended.clone()).unwrap_or(RegisterError::Taken)
        }
    }

    /// Removes the instance, unless another process has registered it since. After an error the client goes on removing it
    /// in the background.
    pub async fn deregister(self) -> Result<(), RegisterError> {
        drop(self.stop);
        self.task.await.unwrap_or(Err(Error::Closed.into()))
    }
}

impl fmt::Debug for LastingRegistration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LastingRegistration({:?} of {:?})", self.instance(), self.service())
    }
}
