//! Services: the registration of instances, and their lookup.
//!
//! ```no_run
//! # async fn example(client: wardlock_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let registration = client.register("web", "web-1").address("10.0.0.7").port(8080).tag("eu").open().await?;
//! for instance in client.service("web").healthy().tag("eu").list().await? {
//!     println!("{} at {}:{}", instance.instance, instance.spec.address, instance.spec.port);
//! }
//! registration.deregister().await?;
//! # Ok(())
//! # }
//! ```

mod keeper;
pub(crate) mod lasting;
mod new_instance;
pub(crate) mod registrations;
pub(crate) mod spelling;
pub(crate) mod watch;

use std::{borrow::Cow, fmt, time::Duration};

use wardlock_link::random;
use wardlock_protocol::*;

use self::{
    new_instance::{NewInstance, setters},
    spelling::SpellingError,
};
use crate::{
    Client, Error, Session, SessionState, error::text::limit_text, routing::unpack::unpack,
    session::cleanup::CleanupJob,
};

/// The default timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why an instance could not be registered or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// The string is not a valid name.
    #[error(transparent)]
    Name(#[from] NameError),
    /// Clients could not connect to the address.
    #[error("the address {0}")]
    Address(#[from] AddressError),
    /// Another service has the same DNS label.
    #[error(transparent)]
    Spelling(#[from] SpellingError),
    /// A limit is reached, or a field is outside its limits.
    #[error("limit reached: {}", limit_text(*.0))]
    Limit(Limit),
    /// The session has ended, or may have ended.
    #[error("the session is lost: it was closed, its credential was refused, or no keep-alive was answered in time")]
    SessionLost,
    /// Nothing was changed: the instance is not registered, or another session has registered it since.
    #[error("the instance is not registered by this session: it was removed, or another session has registered it")]
    Taken,
    /// The call failed. The error says whether anything may have been changed.
    #[error(transparent)]
    Call(#[from] Error),
}

/// An instance to register. Its methods set the options, and [`open`](RegistrationBuilder::open) registers it.
#[derive(Clone, Debug)]
#[must_use = "an instance is registered by `open`"]
pub struct RegistrationBuilder<'a> {
    session: &'a Session,
    new: NewInstance,
}

impl Session {
    /// Prepares the registration of `instance` in `service`, for as long as this session lives. If two sessions
    /// register the same instance, the later one replaces the earlier. An instance of [`Client::register`] also
    /// outlasts an outage.
    pub fn register<'a>(
        &'a self,
        service: impl Into<Cow<'a, str>>,
        instance: impl Into<Cow<'a, str>>,
    ) -> RegistrationBuilder<'a> {
        RegistrationBuilder {
            session: self,
            new: NewInstance::new(service.into().into_owned(), instance.into().into_owned()),
        }
    }
}

impl RegistrationBuilder<'_> {
    setters!();

    /// Registers the instance.
    pub async fn open(self) -> Result<Registration, RegisterError> {
        let RegistrationBuilder { session, new: NewInstance { service, instance, spec, health } } = self;
        let (key, instance) = (Key::service(Name::new(&service)?), Name::new(&instance)?);
        InstanceHost::parse(&spec.address)?;
        let client = session.client();
        client.inner.spellings.check(&key.name, |query, timeout| client.raw().read(query, timeout)).await?;
        if session.state() == SessionState::Lost {
            return Err(RegisterError::SessionLost);
        }
        let register = Register {
            request: random::any(),
            key: key.clone(),
            instance: instance.clone(),
            session: session.id(),
            private: false,
            spec,
            health,
        };
        // From here on a drop deregisters the instance, even if the answer is lost or this future is dropped.
        let not_registered_yet = Registered { revision: Revision(0), registered: WallMs(0), replaced: None };
        let mut registration =
            Registration { session: session.clone(), key, instance, registered: not_registered_yet, is_there: true };
        let outcome = tokio::select! {
            biased;
            () = session.liveness().lost().cancelled() => Err(RegisterError::SessionLost),
            outcome = session.client().raw().write(Command::Register(register), TIMEOUT) => outcome.map_err(Into::into),
        };
        match outcome {
            Ok(Outcome::Registered(done)) => {
                registration.registered = done;
                Ok(registration)
            }
            Ok(Outcome::TooOld) => Err(Error::OutcomeUnknown.into()),
            Err(error @ (RegisterError::SessionLost | RegisterError::Call(Error::OutcomeUnknown))) => Err(error),
            Err(error) => {
                registration.is_there = false;
                Err(error)
            }
            Ok(other) => {
                registration.is_there = false;
                Err(session.not_registered(other))
            }
        }
    }
}

impl Session {
    fn not_registered(&self, outcome: Outcome) -> RegisterError {
        match outcome {
            Outcome::Limit(limit) => RegisterError::Limit(limit),
            Outcome::NoInstance | Outcome::ForeignInstance => RegisterError::Taken,
            Outcome::TooOld => RegisterError::Call(Error::OutcomeUnknown),
            // The shard learned this from the session's home.
            Outcome::Closing | Outcome::Ended | Outcome::UnknownSession => {
                self.liveness().lose();
                RegisterError::SessionLost
            }
            Outcome::NotAttached | Outcome::Pending { .. } => {
                RegisterError::Call(Error::unavailable("the session's home does not answer"))
            }
            other => RegisterError::Call(Error::Malformed(format!("unexpected outcome of the request: {other:?}"))),
        }
    }
}

/// A registered instance. Dropping it deregisters the instance in the background.
#[must_use = "a registration that is dropped removes its instance"]
pub struct Registration {
    session: Session,
    key: Key,
    instance: Name,
    registered: Registered,
    /// Whether a drop has to deregister the instance.
    is_there: bool,
}

impl Registration {
    /// Returns the service's name.
    pub fn service(&self) -> &str {
        self.key.name.as_str()
    }

    /// Returns the instance's id.
    pub fn instance(&self) -> &str {
        self.instance.as_str()
    }

    /// Returns the time of the registration and its revision.
    pub fn registered(&self) -> Registered {
        self.registered
    }

    /// Returns the session that the registration depends on.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Reports the health of the instance. The shard logs only changes.
    pub async fn report(&self, health: Health) -> Result<(), RegisterError> {
        let (request, session) = (random::any(), self.session.id());
        let (key, instance) = (self.key.clone(), self.instance.clone());
        let report = Command::ReportHealth { request, key, instance, session, health };
        match self.session.client().raw().write(report, TIMEOUT).await? {
            Outcome::HealthReported { .. } => Ok(()),
            other => Err(self.session.not_registered(other)),
        }
    }

    /// Removes the instance, unless another session has registered it since.
    pub async fn deregister(mut self) -> Result<(), RegisterError> {
        let outcome = self.session.client().raw().finish(self.deregistration(), TIMEOUT).await?;
        self.is_there = false;
        match outcome {
            Outcome::Deregistered(_) => Ok(()),
            other => Err(self.session.not_registered(other)),
        }
    }

    fn deregistration(&self) -> Command {
        let (request, session) = (random::any(), Some(self.session.id()));
        Command::Deregister { request, key: self.key.clone(), instance: self.instance.clone(), session }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if self.is_there {
            self.session.clean_up(CleanupJob::Write { command: Box::new(self.deregistration()) });
        }
    }
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Registration({:?} of {:?})", self.instance(), self.service())
    }
}

/// A service to look up.
#[derive(Clone, Debug)]
#[must_use = "a service does nothing until one of its calls is made"]
pub struct Service<'a> {
    pub(crate) client: &'a Client,
    pub(crate) service: Cow<'a, str>,
    pub(crate) healthy: bool,
    pub(crate) tag: Option<String>,
    pub(crate) timeout: Duration,
}

impl Client {
    /// Returns the service called `service`.
    pub fn service<'a>(&'a self, service: impl Into<Cow<'a, str>>) -> Service<'a> {
        Service { client: self, service: service.into(), healthy: false, tag: None, timeout: TIMEOUT }
    }

    /// Returns a page of the services that have instances and whose names start with `prefix`, in the order of their
    /// names. At most [`limits::PAGE`] services.
    pub async fn services(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u32,
        timeout: Duration,
    ) -> Result<Vec<ServiceView>, Error> {
        let query = Query::Services { prefix: prefix.to_owned(), after: after.map(str::to_owned), limit };
        unpack!(Answer::Services, self.raw().page(query, timeout).await?)
    }
}

impl Service<'_> {
    /// Selects only healthy instances: those that are not critical.
    pub fn healthy(mut self) -> Self {
        self.healthy = true;
        self
    }

    /// Selects only instances with this tag.
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.tag = Some(tag.into());
        self
    }

    /// Sets the timeout of a call. The default is 5 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Returns the instances in the order of their ids. A service without instances gives an empty list.
    pub async fn list(&self) -> Result<Vec<InstanceView>, Error> {
        Ok(self.pages().await?.0)
    }

    /// Returns a page of at most `limit` instances, after the instance `after`.
    pub async fn page(&self, after: Option<&str>, limit: u32) -> Result<ServicePage, Error> {
        let (healthy, tag) = (self.healthy, self.tag.clone());
        let query = Query::Service { key: self.key()?, healthy, tag, after: after.map(str::to_owned), limit };
        unpack!(Answer::Service, self.client.raw().read(query, self.timeout).await?)
    }

    /// Returns one instance, whatever its tags and its health.
    pub async fn instance(&self, instance: &str) -> Result<Option<InstanceView>, Error> {
        let instance = Name::new(instance).map_err(|error| Error::invalid_name("instance id", error))?;
        unpack!(
            Answer::Instance,
            self.client.raw().read(Query::Instance { key: self.key()?, instance }, self.timeout).await?
        )
    }

    /// Returns at most `count` healthy instances, drawn by weight, whatever their tags. The limit is
    /// [`limits::SAMPLE`].
    pub async fn sample(&self, count: usize) -> Result<Vec<InstanceView>, Error> {
        let (count, seed) = (count.min(limits::SAMPLE) as u32, random::any::<u64>());
        unpack!(
            Answer::Sample,
            self.client.raw().read(Query::Sample { key: self.key()?, count, seed }, self.timeout).await?
        )
    }

    /// Reads all pages. The revision is that of the first page: a watch from there misses no change.
    pub(crate) async fn pages(&self) -> Result<(Vec<InstanceView>, Revision), Error> {
        let page = self.page(None, limits::PAGE as u32).await?;
        let (mut all, mut more, revision) = (page.instances, page.more, page.revision);
        while let (true, Some(last)) = (more, all.last()) {
            let next = self.page(Some(last.instance.as_str()), limits::PAGE as u32).await?;
            more = next.more && !next.instances.is_empty();
            all.extend(next.instances);
        }
        Ok((all, revision))
    }

    fn key(&self) -> Result<Key, Error> {
        Name::new(&self.service).map(Key::service).map_err(|error| Error::invalid_name("service name", error))
    }
}
