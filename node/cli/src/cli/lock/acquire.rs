//! `wardlock lock acquire`: acquires one lock or several, and leaves them held.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use serde_json::Value;
use wardlock_client::{
    Client, Error,
    internal::session_id_for,
    raw::{AcquireSetError, AcquiredSet, LockSetRequest},
};
use wardlock_machine::internal::*;
use wardlock_router::http::documents;

use crate::{
    cli::{
        args::{self, LockModeArgs, MoreLocksArgs, Wait},
        connect::{self, Server, TIMEOUT},
        hold,
        refusals::{self, refused},
        remote::millis,
        view,
    },
    common::{
        failure::Failure,
        output::{self, Table},
    },
};

/// Acquire a lock and leave it held.
///
/// Without --session, this opens a new session, which expires after --ttl and releases the lock. To hold the lock
/// longer, run `wardlock session keepalive` periodically. To hold a lock while a command runs, use `wardlock lock run`.
#[derive(Args, Debug)]
#[command(after_help = "\
Exit status: 0 acquired, 75 held by another client, 1 any other error, such as a lock that the session already holds.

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

    /// TTL of the new session.
    #[arg(long, value_name = "DURATION", default_value = "60", value_parser = args::ttl, allow_negative_numbers = true)]
    ttl: Duration,

    /// Release the lock after this time, even if its session is still alive. [default: no limit]
    #[arg(long, alias = "timeout", value_name = "DURATION", value_parser = args::lease, allow_negative_numbers = true)]
    lease: Option<Duration>,

    /// Reason to show to waiting clients.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// One lock, or a set of locks. They differ in the request and in the output.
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
    let client = &server.connect().await?;
    let (session, opened) = match args.session {
        Some(session) => (session, None),
        None => {
            let id = session_id_for(&client.raw().shard_map(), &args.name, || client.raw().new_session_id());
            let session = hold::open_unattended(client, id, connect::client_id(), args.ttl, metadata.clone()).await?;
            (session, Some(session))
        }
    };
    let mut keys: Vec<Key> = names.unwrap_or_else(|| vec![args.name.clone()]).into_iter().map(Key::lock).collect();
    keys.sort();
    let acquiring = hold::queue(client, &keys, acquire(client, &args, session, &keys, metadata));
    // A session of our own must outlive the wait. Its TTL counts from the grant on.
    let outcome = match opened {
        Some(session) => hold::keep_alive_during(client, session, args.ttl, acquiring).await,
        None => acquiring.await.map_err(Failure::error),
    };
    match outcome.and_then(|acquired| acquired.map_err(|outcome| refused(&refusals::subject_of_all(&keys), outcome))) {
        Ok(acquired) => output::show(server.output, || document(&acquired), || text(&acquired, opened, args.ttl)),
        Err(failure) => {
            if let Some(session) = opened {
                hold::close_unattended(client, session).await;
            }
            Err(failure)
        }
    }
}

/// Acquires the locks. The inner error is the outcome that refused them.
async fn acquire(
    client: &Client,
    args: &AcquireArgs,
    session: SessionId,
    keys: &[Key],
    metadata: Metadata,
) -> Result<Result<Acquired, Outcome>, Error> {
    let (mode, wait, lease) = (args.mode.mode(), args.wait.length(), args.lease.map(millis));
    if let [key] = keys {
        let (request, key) = (client.raw().new_request_id(), key.clone());
        let acquire = Acquire { lease, wait: millis(wait), metadata, mode, ..Acquire::new(session, request, key) };
        return Ok(match client.shards().write(Command::Acquire(acquire), wait + TIMEOUT).await? {
            Outcome::Granted(grant) => Ok(Acquired::One(Box::new(grant))),
            outcome => Err(outcome),
        });
    }
    let members = keys.iter().map(|key| Member { key: key.clone(), mode }).collect();
    let request = LockSetRequest { session, members, lease, wait, priority: 0, lock_delay: Millis(0), metadata };
    match client.raw().acquire_set(request, None).await {
        Ok(set) => Ok(Ok(Acquired::Set(set))),
        Err(AcquireSetError::Refused(outcome)) => Ok(Err(outcome.into())),
        Err(AcquireSetError::Gone) => Ok(Err(Outcome::Expired)),
        Err(AcquireSetError::Call(error)) => Err(error),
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
