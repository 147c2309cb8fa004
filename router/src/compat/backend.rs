//! Lets a [`Backend`] with only the released methods serve a gateway. It is like a node of version 0.4.0, so it gets the
//! earlier forms.

#![allow(clippy::disallowed_methods, reason = "the successors' defaults call the released methods")]

use std::time::Duration;

use wardlock_protocol::{
    self as released, SessionId,
    internal::{Acquire, Answer, Command, NotReleased, Outcome, Query},
};
use wardlock_wire::{Pulse, internal::legacy};

use super::ttl_cap;
use crate::{Error, WatchToken, api::Backend};

pub(crate) async fn execute(
    backend: &(impl Backend + ?Sized),
    command: Command,
    timeout: Duration,
) -> Result<Outcome, Error> {
    let read = legacy::outcome_reader(&command);
    match backend.write(earlier_form(command)?, timeout).await {
        Ok(outcome) => Ok(read(outcome.into())),
        Err(error) => Err(ttl_cap::of(&error).map_or(error, |max| Error::TtlTooLong { max })),
    }
}

pub(crate) async fn execute_finishing(
    backend: &(impl Backend + ?Sized),
    command: Command,
    timeout: Duration,
) -> Result<Outcome, Error> {
    let read = legacy::outcome_reader(&command);
    Ok(read(backend.finish(earlier_form(command)?, timeout).await?.into()))
}

pub(crate) fn abandon_acquire(backend: &(impl Backend + ?Sized), acquire: Acquire) {
    // An acquire without a released form was never sent.
    if let Ok(acquire) = acquire.try_into() {
        backend.cancel_acquire(acquire);
    }
}

pub(crate) async fn abandon_acquire_now(
    backend: &(impl Backend + ?Sized),
    acquire: Acquire,
    timeout: Duration,
) -> Result<Outcome, Error> {
    Ok(backend.cancel_acquire_now(acquire.try_into().map_err(too_new)?, timeout).await?.into())
}

pub(crate) async fn query(backend: &(impl Backend + ?Sized), query: Query, timeout: Duration) -> Result<Answer, Error> {
    Ok(backend.read(query.try_into().map_err(too_new)?, timeout).await?.into())
}

pub(crate) async fn query_stale(
    backend: &(impl Backend + ?Sized),
    query: Query,
    max_age: Option<Duration>,
    timeout: Duration,
) -> Result<(Answer, Option<Duration>), Error> {
    let (answer, age) = backend.read_stale(query.try_into().map_err(too_new)?, max_age, timeout).await?;
    Ok((answer.into(), age))
}

pub(crate) async fn query_page(
    backend: &(impl Backend + ?Sized),
    query: Query,
    timeout: Duration,
) -> Result<(Answer, WatchToken), Error> {
    let (answer, token) = backend.list(query.try_into().map_err(too_new)?, timeout).await?;
    Ok((answer.into(), token))
}

pub(crate) async fn query_session(
    backend: &(impl Backend + ?Sized),
    session: SessionId,
    timeout: Duration,
) -> Result<(Answer, Pulse), Error> {
    let (answer, pulse) = backend.session_view(session, timeout).await?;
    Ok((answer.into(), pulse))
}

fn earlier_form(command: Command) -> Result<released::Command, Error> {
    legacy::write_command(&command).unwrap_or(command).try_into().map_err(too_new)
}

fn too_new(_: NotReleased) -> Error {
    Error::NotAllowed("this gateway's backend does not support the call".to_owned())
}

/// The released methods of the client as a backend.
macro_rules! released_methods {
    () => {
        $crate::compat::backend::released_methods! {
            write = write(command: released::Command) -> released::Outcome;
            finish = finish(command: released::Command) -> released::Outcome;
            cancel_acquire_now = cancel_acquire_now(acquire: released::Acquire) -> released::Outcome;
            read = read(query: released::Query) -> released::Answer;
            read_stale = read_stale(query: released::Query, max_age: Option<Duration>) -> (released::Answer, Option<Duration>);
            list = page_with_token(query: released::Query) -> (released::Answer, WatchToken);
            session_view = session_view(session: SessionId) -> (released::Answer, Pulse);
        }

        #[allow(clippy::disallowed_methods, reason = "it is released itself")]
        fn cancel_acquire(&self, acquire: released::Acquire) {
            self.raw().cancel_acquire(acquire);
        }
    };
    ($($name:ident = $raw:ident($($argument:ident: $type:ty),*) -> $result:ty;)+) => {$(
        #[allow(clippy::disallowed_methods, reason = "it is released itself")]
        async fn $name(&self, $($argument: $type,)* timeout: Duration) -> Result<$result, Error> {
            self.raw().$raw($($argument,)* timeout).await
        }
    )+};
}
pub(crate) use released_methods;
