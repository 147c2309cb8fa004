//! The callers of a gateway. The gateway only passes their credentials on: the nodes check them and decide.
//!
//! Each credential gets a backend of its own, so callers share neither the polls of their watches nor their cleanup.

use std::{borrow::Cow, fmt, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wardlock_client::Error;
use wardlock_link::random;
use wardlock_wire::{
    access::{Credential, Introduction, Proof},
    policy::AccessMode,
};

use super::{
    Api, Backend, Call, Problem, Reply, Route,
    call::TIMEOUT,
    entry::has_body,
    measure::{self, Measured},
    read_window::SocketWindows,
};

/// Maximum number of credentials whose backends are kept.
const MAX_CALLERS: usize = 4_096;
/// How long the answer to an introduction is used.
const INTRODUCTION_MAX_AGE: Duration = Duration::from_secs(1);
/// The timeout of an introduction that the gateway can do without.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The backend of one caller.
#[derive(Debug)]
pub(super) struct Acting<B> {
    pub(super) backend: B,
    introduced: Mutex<Option<(Instant, Result<Introduction, Error>)>>,
}

impl<B> Acting<B> {
    pub(super) fn new(backend: B) -> Arc<Acting<B>> {
        Arc::new(Acting { backend, introduced: Mutex::default() })
    }
}

/// The backends of recent callers.
pub(super) type Callers<B> = Mutex<random::Map<Credential, Arc<Acting<B>>>>;

/// The client of a socket. It makes many calls with one credential, whose backend is looked up once.
pub(crate) struct Caller<B> {
    gateway: Api<B>,
    acting: Api<B>,
    credential: Credential,
    windows: SocketWindows,
    closing: CancellationToken,
}

impl<B: Backend> Caller<B> {
    pub(crate) fn new(gateway: &Api<B>, credential: Credential) -> Caller<B> {
        let acting = gateway.acting_for(Credential { address: None, ..credential.clone() });
        Caller {
            gateway: gateway.clone(),
            acting: acting.unwrap_or_else(|| gateway.clone()),
            credential,
            windows: SocketWindows::default(),
            closing: CancellationToken::new(),
        }
    }

    pub(crate) fn gateway(&self) -> &Api<B> {
        &self.gateway
    }

    /// Ends the caller's watches, each with a last page from which it can go on elsewhere.
    pub(crate) fn end_watches(&self) {
        self.closing.cancel();
    }

    /// Does the same as [`Api::call`] with this caller's credential.
    pub(crate) async fn call<'a>(&'a self, route: &Route, call: &mut Call<'a>) -> Reply {
        call.client = Some(self);
        call.socket_windows = Some(&self.windows);
        call.socket_closing = Some(&self.closing);
        if route.is_audited() {
            return Box::pin(self.gateway.call(self.credential.clone(), route.clone(), *call)).await;
        }
        if self.credential.proof == Proof::Nothing
            && let Err(error) = self.acting.check_token().await
        {
            return self.gateway.refuse(call.origin().protocol, error.into());
        }
        call.is_remote = self.credential.proof != Proof::Local;
        let mut measured = Measured::begin(call.origin(), route.request_kind(), call.began);
        let result = measured.run(pin!(self.acting.run(route, call, has_body))).await;
        self.gateway.counted(route.op(), &mut measured, result).unwrap_or_else(Reply::from)
    }

    /// Whether the caller's bearer token has expired or was revoked.
    pub(crate) async fn has_ended(&self) -> bool {
        match self.credential.proof {
            Proof::Nothing => self.acting.check_token().await.is_err_and(|error| error.is_access_error()),
            _ => self.credential.bearer.is_some() && self.acting.check_credential().await.is_err(),
        }
    }
}

impl<B> fmt::Display for Caller<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        measure::write_client(f, &self.credential.proof, self.credential.address)
    }
}

impl<B: Backend> Api<B> {
    /// The caller with this credential as the nodes see it, for a front whose clients log in.
    pub(crate) async fn identify(&self, credential: Credential) -> Result<Introduction, Problem> {
        Ok(self.caller(credential).await?.introduction(TIMEOUT).await?)
    }

    /// This API for the caller with this credential. A remote caller without a certificate is refused, unless the nodes
    /// accept its bearer token.
    pub(super) fn caller(&self, credential: Credential) -> impl Future<Output = Result<Cow<'_, Api<B>>, Problem>> {
        let needs_token = credential.proof == Proof::Nothing;
        let caller = self.acting_for(credential).map_or(Cow::Borrowed(self), Cow::Owned);
        async move {
            if needs_token {
                caller.check_token().await?;
            }
            Ok(caller)
        }
    }

    /// Refuses a caller that has no certificate, unless the nodes accept its bearer token.
    async fn check_token(&self) -> Result<(), Error> {
        let is_known = matches!(
            &*self.acting.introduced.lock(),
            Some((at, Ok(Introduction { identity: Some(_), .. }))) if at.elapsed() < INTRODUCTION_MAX_AGE
        );
        if is_known || Box::pin(self.introduction(TIMEOUT)).await?.identity.is_some() {
            return Ok(());
        }
        Err(Error::Unauthenticated("this gateway needs a client certificate".to_owned()))
    }

    /// Fails if the nodes refuse the caller's credential. It passes while they cannot be asked, because they check each
    /// call anyway.
    pub(super) async fn check_credential(&self) -> Result<(), Error> {
        if !self.has_policy() {
            return Ok(());
        }
        self.introduction(INTRODUCTION_TIMEOUT).await.err().filter(Error::is_access_error).map_or(Ok(()), Err)
    }

    /// `None` if the credential is the gateway's own.
    fn acting_for(&self, credential: Credential) -> Option<Api<B>> {
        if credential == Credential::default() {
            return None;
        }
        let mut callers = self.shared.callers.lock();
        let acting = match callers.get(&credential) {
            Some(acting) => Arc::clone(acting),
            None => {
                // Requests and streams keep their backends. The others cost little to make again.
                if callers.len() >= MAX_CALLERS {
                    callers.clear();
                }
                let acting = Acting::new(self.backend().on_behalf_of(credential.clone()));
                callers.insert(credential, Arc::clone(&acting));
                acting
            }
        };
        Some(Api { shared: Arc::clone(&self.shared), acting })
    }

    /// The caller as the nodes see it, at most a second ago. While no node answers, the last answer stands.
    pub(crate) async fn introduction(&self, timeout: Duration) -> Result<Introduction, Error> {
        let lock = || self.acting.introduced.lock();
        let last = match lock().clone() {
            Some((at, answer)) if at.elapsed() < INTRODUCTION_MAX_AGE => return answer,
            last => last.map(|(_, answer)| answer),
        };
        let asked =
            self.backend().whoami(if last.is_some() { timeout.min(INTRODUCTION_TIMEOUT) } else { timeout }).await;
        let answer = match asked {
            Err(error) if !error.is_access_error() => last.ok_or(error)?,
            answer => answer,
        };
        *lock() = Some((Instant::now(), answer.clone()));
        answer
    }

    /// Whether the cluster has a policy of access control, in any mode.
    pub(crate) fn has_policy(&self) -> bool {
        self.backend().shard_map().roster.has_policy
    }

    /// Whether the cluster has a policy, or the gateway has no map yet that would tell.
    pub(crate) fn may_have_policy(&self) -> bool {
        self.has_policy() || !self.backend().shard_map().is_bootstrapped()
    }

    /// Whether clients may come without a certificate, to bring a token.
    pub(crate) async fn takes_tokens(&self) -> bool {
        self.has_policy() && self.introduction(INTRODUCTION_TIMEOUT).await.is_ok_and(|own| own.mode != AccessMode::Off)
    }

    /// Refuses a caller that may not read the state of the cluster.
    pub(super) async fn check_reads_cluster(&self) -> Result<(), Problem> {
        if !self.has_policy() {
            return Ok(());
        }
        match self.introduction(INTRODUCTION_TIMEOUT).await? {
            Introduction { hides_cluster: false, .. } => Ok(()),
            Introduction { identity, .. } => {
                let identity = identity.map_or("this caller".to_owned(), |identity| identity.to_string());
                Err(Error::Denied(format!("no rule gives {identity} \"read\" on the cluster")).into())
            }
        }
    }
}
