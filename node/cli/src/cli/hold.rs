//! The steps around a lock, a leadership or a registration that a command holds: connect, open a session, acquire, leave.
//!
//! A session of a command is one of two kinds. A [`Session`] is kept alive by this process and ends with it. A session
//! from [`open_unattended`] lives on after the command, until its TTL runs out or another command keeps it alive.

use std::time::{Duration, Instant};

use wardlock_client::{Client, Error, Guard, LockError, OpenError, Session, WatchError, internal::session_for};
use wardlock_protocol::*;
use wardlock_wire::KeptAlive;

use super::{
    connect::{self, Server, TIMEOUT},
    refusals::{held_by, refused_session},
    remote::{self, millis},
    status_line::with_status_line,
};
use crate::common::{
    failure::{Code, Failure},
    output,
    signals::Signals,
    stderr,
};

/// How long a command that has been told to stop, or that holds nothing, may take to close its session.
pub(super) const LEAVING: Duration = Duration::from_secs(2);
/// How long a further signal has no effect on a cleanup. `timeout` and a closing terminal send theirs twice.
const DUPLICATE_SIGNAL: Duration = Duration::from_millis(500);

/// Connects and opens a session for `name` that this process keeps alive.
///
/// # Errors
/// If the cluster does not answer or refuses the session, or a signal comes.
pub(super) async fn connect(
    server: &Server,
    name: &Name,
    ttl: Duration,
    reason: Option<&str>,
    signals: &mut Signals,
) -> Result<(Client, Session), Failure> {
    let opening = async {
        let client = server.connect().await?;
        let session = open(&client, name, ttl, reason).await?;
        Ok((client, session))
    };
    signals.interrupt(opening).await
}

/// Opens a session for `name` that this process keeps alive.
///
/// # Errors
/// If the cluster does not answer or refuses the session.
pub(super) async fn open(
    client: &Client,
    name: &Name,
    ttl: Duration,
    reason: Option<&str>,
) -> Result<Session, Failure> {
    let mut opening = session_for(client.session(connect::client_id()), name.clone()).ttl(ttl);
    for (key, value) in connect::metadata(reason)? {
        opening = opening.metadata(key, value);
    }
    opening.open().await.map_err(|error| match error {
        // The session may exist, but it holds nothing.
        OpenError::Call(Error::OutcomeUnknown) => {
            Failure::error("cannot open a session: the cluster did not answer in time")
        }
        other => Failure::error(other),
    })
}

/// Runs `acquire`, which acquires something for this session. If it fails or a signal comes, the session is closed.
///
/// # Errors
/// Those of `acquire`, or the signal.
pub(super) async fn acquire<T>(
    session: &Session,
    signals: &mut Signals,
    acquire: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let acquired = signals.interrupt(acquire).await;
    let Err(failure) = acquired else { return acquired };
    let failure = session.refusal().map_or(failure, Failure::error);
    leave(session.clone(), signals).await;
    Err(failure)
}

/// Closes a session that is not needed any more, until that takes too long or another signal comes. Its TTL ends it then.
pub(super) async fn leave(session: Session, signals: &mut Signals) {
    tokio::select! {
        _ = tokio::time::timeout(LEAVING, session.close()) => {}
        () = further_signal(signals) => {}
    }
}

/// Runs `work`, which takes a request out of a queue after a signal. If that fails, takes too long or is ended by another
/// signal, this prints a warning.
pub(super) async fn withdraw<T>(signals: &mut Signals, work: impl Future<Output = Result<T, Failure>>) -> Option<T> {
    let why = tokio::select! {
        done = work => match done {
            Ok(done) => return Some(done),
            Err(failure) => failure.message,
        },
        () = tokio::time::sleep(TIMEOUT) => "the cluster does not answer".to_owned(),
        () = further_signal(signals) => "interrupted again".to_owned(),
    };
    output::warn(&format!("the request may still be granted, because it could not be withdrawn: {why}"));
    None
}

async fn further_signal(signals: &mut Signals) {
    tokio::time::sleep(DUPLICATE_SIGNAL).await;
    signals.next().await;
}

/// Waits for `work`, which queues for these keys, and shows on a terminal who holds the first of them that is held.
pub(super) async fn queue<T>(client: &Client, keys: &[Key], work: impl Future<Output = T>) -> T {
    stderr::never_block();
    let line = async || {
        for key in keys {
            let Some(object) = remote::object(client, key.clone()).await.ok()? else { continue };
            if object.holder_count == 0 && keys.len() > 1 {
                continue;
            }
            let by = held_by(&object.holders, object.holder_count, object.queue_count, object.lock_delay_until);
            return Some(format!("waiting for {}, {by}", output::printable(key.name.as_str())));
        }
        None
    };
    with_status_line(line, work).await
}

/// Calls `acquire` with the rest of `wait` until the cluster does not cancel it, as it does after a long disconnection.
/// The session must be this process's own, because another user of it could have replaced the request on purpose.
pub(super) async fn requeue<T, E, F: Future<Output = Result<T, E>>>(
    wait: Duration,
    acquire: impl Fn(Duration) -> F,
    cause: impl Fn(&E) -> &LockError,
) -> Result<T, E> {
    let (began, mut rest) = (Instant::now(), wait);
    loop {
        match acquire(rest).await {
            Err(error) if *cause(&error) == LockError::Cancelled && !rest.is_zero() => {
                rest = wait.saturating_sub(began.elapsed());
            }
            result => return result,
        }
    }
}

/// Completes when a guard has lost its lock. A guard itself learns of a break or a revocation by its next keep-alive, but
/// the next holder begins at once, so this also watches the lock.
pub(super) async fn lost(guard: &Guard) {
    tokio::select! {
        () = guard.lost() => {}
        () = ended(guard.session().client(), guard.key(), guard.lock_id()) => {}
    }
}

/// Completes when the cluster reports that a grant has ended, or refuses its holder's credential.
async fn ended(client: &Client, key: &Key, lock_id: LockId) {
    // An outage is no end: the session's own deadline covers it.
    let pause = || tokio::time::sleep(Duration::from_secs(1));
    'open: loop {
        let opening = client.watch().name(key.kind, key.name.as_str()).timeout(TIMEOUT);
        let Ok(mut watch) = opening.open().await else {
            pause().await;
            continue;
        };
        loop {
            // The grant may have ended before the watch began, or in a gap of the watch.
            let Ok(object) = client.object(key.clone(), TIMEOUT).await else {
                pause().await;
                continue;
            };
            let holders = object.map_or_else(Vec::new, |object| object.holders);
            // A full page may leave out our grant.
            if holders.len() < limits::PAGE && !holders.iter().any(|grant| grant.lock_id == lock_id) {
                return;
            }
            loop {
                match watch.next().await {
                    Ok(watched) => match watched.event.what {
                        EventKind::Ended { lock_id: ended, .. } if ended == lock_id => return,
                        _ => {}
                    },
                    Err(WatchError::Compacted { .. }) => break,
                    Err(WatchError::Cluster(Error::Unauthenticated(_))) => return,
                    Err(_) => continue 'open,
                }
            }
        }
    }
}

/// Opens a session that this process does not keep alive.
///
/// # Errors
/// If the cluster does not answer or refuses the session.
pub(super) async fn open_unattended(
    client: &Client,
    session: SessionId,
    client_id: String,
    ttl: Duration,
    metadata: Metadata,
) -> Result<SessionId, Failure> {
    let holder = ClientInfo { client_id, ttl: millis(ttl), metadata };
    match client.raw().write(Command::OpenSession { session, holder }, TIMEOUT).await.map_err(Failure::error)? {
        Outcome::Opened { .. } => Ok(session),
        outcome => Err(refused_session(session, outcome)),
    }
}

/// Closes such a session when it is not needed after all.
///
/// # Errors
/// If the cluster does not answer. The session's TTL ends it then.
pub(super) async fn close_unattended(client: &Client, session: SessionId) -> Result<(), Failure> {
    client.raw().finish(Command::CloseSession { session }, TIMEOUT).await.map(drop).map_err(Failure::error)
}

/// Keeps such a session alive until `work` is done.
///
/// # Errors
/// Those of `work`, or [`Code::Lost`] if the session ends.
pub(super) async fn keep_alive_during<T>(
    client: &Client,
    session: SessionId,
    ttl: Duration,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Failure> {
    tokio::pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return done.map_err(Failure::error),
            () = tokio::time::sleep(ttl / 3) => {
                let kept = tokio::select! {
                    done = &mut work => return done.map_err(Failure::error),
                    kept = client.raw().keep_alive(session, ttl) => kept,
                };
                // Without an answer `work` fails soon, too.
                match kept {
                    Ok(KeptAlive::Ended | KeptAlive::Unknown) => {
                        return Err(Failure::new(Code::Lost, format!("session {session} ended while waiting")));
                    }
                    Err(refusal) if refusal.is_access_error() => return Err(Failure::error(refusal)),
                    _ => {}
                }
            }
        }
    }
}
