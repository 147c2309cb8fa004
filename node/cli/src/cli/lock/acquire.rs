//! `wardlock lock acquire`: acquires one lock or several, and leaves them held.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use serde_json::Value;
use wardlock_client::{
    Client, Error,
    internal::session_id_for,
    raw::{AcquireSetError, AcquiredSet, LockSetRequest, SetId},
};
use wardlock_link::random;
use wardlock_protocol::*;
use wardlock_router::api::documents;

use super::lease;
use crate::{
    cli::{
        args::{self, LockModeArgs, MoreLocksArgs, Wait},
        connect::{self, Server, TIMEOUT},
        hold, nested,
        refusals::{self, refused},
        remote::millis,
        view,
    },
    common::{
        failure::{Code, Failure},
        output::{self, Table},
        signals::{Signals, die_of},
    },
};

/// Acquire a lock and leave it held.
///
/// Without --session, this opens a new session, which expires after --ttl and releases the lock. By default the
/// session lasts as long as --lease. To hold the lock longer, run `wardlock lock renew` periodically. To hold a lock
/// while a command runs, use `wardlock lock run`.
#[derive(Args, Debug)]
#[command(after_help = "\
Exit status: 0 acquired, 75 held by another client, 1 any other error, such as a lock that the session already holds.

It waits without a limit, unless you give --wait or --no-wait. Ctrl-C, SIGTERM and SIGHUP withdraw a waiting request.

Example:
  wardlock lock acquire -n --ttl 2m deploy/web && ./deploy.sh
  wardlock lock acquire accounts/7 --also accounts/9 -o json    # both, or none")]
pub(super) struct AcquireArgs {
    /// Lock name.
    #[arg(value_parser = args::name)]
    name: Name,

    #[command(flatten)]
    wait: Wait,

    #[command(flatten)]
    mode: LockModeArgs,

    #[command(flatten)]
    also: MoreLocksArgs,

    /// Acquire the lock in this existing session. You must keep the session alive.
    #[arg(long, value_name = "ID", conflicts_with = "ttl")]
    session: Option<SessionId>,

    /// TTL of the new session. [default: 60s, or --lease if that is longer]
    #[arg(long, value_name = "DURATION", value_parser = args::ttl, allow_negative_numbers = true)]
    ttl: Option<Duration>,

    /// Release the lock after this time, even if its session is still alive. [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = args::lease, allow_negative_numbers = true)]
    lease: Option<Duration>,

    /// Reason to show to waiting clients.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// The request for one lock or for a set, with the id by which it can be cancelled.
enum Request {
    One(Acquire),
    Set(LockSetRequest, SetId),
}

/// One lock, or a set of locks.
enum Acquired {
    One(Box<Grant>),
    Set(AcquiredSet),
}

/// Runs the command.
pub(super) async fn run(args: AcquireArgs, server: &Server) -> Result<ExitCode, Failure> {
    if let Mode::Tree(_) = args.mode.mode() {
        check_path(args.name.as_str()).map_err(|e| Failure::usage(e.to_string()))?;
    }
    let names = args.also.with(&args.name)?;
    let metadata = connect::metadata(args.reason.as_deref())?;
    let ttl = args.ttl.map_or_else(|| lease::ttl_for(args.lease.filter(|_| args.session.is_none())), Ok)?;
    let client = &server.connect().await?;
    let mut keys: Vec<Key> = names.unwrap_or_else(|| vec![args.name.clone()]).into_iter().map(Key::lock).collect();
    keys.sort();
    // The given session may be the enclosing command's, whose locks are not in its own way.
    if args.session.is_none() {
        nested::check(client, &keys, args.mode.mode(), args.wait.length()).await?;
    }
    let mut signals = Signals::to_clean_up()?;
    let new_session = || session_id_for(&client.raw().shard_map(), &args.name, || client.raw().new_session_id());
    let session = args.session.unwrap_or_else(new_session);
    let opened = args.session.is_none().then_some(session);
    let request = Request::new(client, &args, session, &keys, metadata.clone());
    let acquire = async {
        let acquiring = hold::queue(client, &keys, request.send(client));
        let outcome = if opened.is_some() {
            let opening = hold::open_unattended(client, session, connect::client_id(), ttl, metadata);
            opening.await.map_err(|mut failure| {
                if args.ttl.is_none() && args.lease == Some(ttl) {
                    failure.message.insert_str(0, "cannot open a session that lasts as long as --lease: ");
                }
                failure
            })?;
            // A session of our own must outlive the wait.
            hold::keep_alive_during(client, session, ttl, acquiring).await?
        } else {
            acquiring.await.map_err(Failure::error)?
        };
        let acquired = outcome.map_err(|outcome| refused(&refusals::subject_of_all(&keys), outcome))?;
        if opened.is_some() || args.lease.is_some() {
            lease::count_ttl_from(client, acquired.first()).await;
        }
        Ok(acquired)
    };
    match signals.interrupt(acquire).await {
        Ok(acquired) => output::show(server.output, || document(&acquired), || text(&acquired, opened, ttl)),
        Err(Failure { code: Code::Signal(signal), .. }) => {
            match opened {
                Some(session) => hold::withdraw(&mut signals, hold::close_unattended(client, session)).await,
                None => hold::withdraw(&mut signals, request.cancel(client)).await,
            };
            Err(die_of(signal))
        }
        Err(failure) => {
            if let Some(session) = opened {
                // If this fails, the TTL ends the session.
                drop(signals.interrupt(hold::close_unattended(client, session)).await);
            }
            Err(failure)
        }
    }
}

impl Request {
    fn new(client: &Client, args: &AcquireArgs, session: SessionId, keys: &[Key], metadata: Metadata) -> Request {
        let (mode, wait, lease) = (args.mode.mode(), args.wait.length(), args.lease.map(millis));
        if let [key] = keys {
            let plain = Acquire::new(session, client.raw().new_request_id(), key.clone());
            return Request::One(Acquire { lease, wait: millis(wait), metadata, mode, ..plain });
        }
        let members = keys.iter().map(|key| Member { key: key.clone(), mode }).collect();
        let set = LockSetRequest { session, members, lease, wait, priority: 0, lock_delay: Millis(0), metadata };
        Request::Set(set, SetId::Keyed(random::any()))
    }

    /// Acquires the locks. The inner error is the outcome that refused them.
    async fn send(&self, client: &Client) -> Result<Result<Acquired, Outcome>, Error> {
        match self {
            Request::One(acquire) => {
                let timeout = Duration::from_millis(acquire.wait.0) + TIMEOUT;
                Ok(match client.raw().write(Command::Acquire(acquire.clone()), timeout).await? {
                    Outcome::Granted(grant) => Ok(Acquired::One(Box::new(grant))),
                    outcome => Err(outcome),
                })
            }
            Request::Set(set, id) => match client.raw().acquire_set_once(set.clone(), *id).await {
                Ok(set) => Ok(Ok(Acquired::Set(set))),
                Err(AcquireSetError::Refused(outcome)) => Ok(Err(outcome)),
                Err(AcquireSetError::Gone) => Ok(Err(Outcome::Expired)),
                Err(AcquireSetError::Call(error)) => Err(error),
            },
        }
    }

    /// Returns when the request neither waits nor holds a lock. The session keeps its other locks.
    async fn cancel(&self, client: &Client) -> Result<(), Failure> {
        match self {
            Request::One(acquire) => {
                client.raw().cancel_acquire_now(acquire.clone(), TIMEOUT).await.map(drop).map_err(Failure::error)
            }
            Request::Set(set, id) => match client.raw().cancel_set(set.clone(), *id).await {
                Err(AcquireSetError::Call(error)) => Err(Failure::error(error)),
                // A session that has ended has no requests.
                Ok(()) | Err(AcquireSetError::Refused(_) | AcquireSetError::Gone) => Ok(()),
            },
        }
    }
}

impl Acquired {
    fn first(&self) -> &Grant {
        match self {
            Acquired::One(grant) => grant,
            Acquired::Set(set) => &set.locks[0].grant,
        }
    }
}

fn document(acquired: &Acquired) -> Value {
    match acquired {
        Acquired::One(grant) => view::grant(grant),
        Acquired::Set(set) => {
            let mut document = documents::granted_set(set);
            document["sessionId"] = set.locks[0].grant.lock_id.session.to_string().into();
            document
        }
    }
}

fn text(acquired: &Acquired, opened: Option<SessionId>, ttl: Duration) -> String {
    let mut text = match acquired {
        Acquired::One(grant) => format!("lock id  {}\ntoken    {}\n", grant.lock_id, grant.lock_id.token),
        Acquired::Set(set) => {
            let mut table = Table::new(["NAME", "TOKEN", "LOCK ID"]);
            for lock in &set.locks {
                let lock_id = lock.grant.lock_id;
                table.row([lock.key.name.to_string(), lock_id.token.to_string(), lock_id.to_string()]);
            }
            table.lines()
        }
    };
    if let Some(session) = opened {
        text += &format!("session  {session}\nThe session expires in {} s. To keep it alive:\n", ttl.as_secs_f64());
        text += &format!("  wardlock session keepalive {session}\n");
    }
    text
}
