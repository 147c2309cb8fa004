//! `wardlock lock`: locks by name.

mod acquire;
mod holders;
mod lease;
mod modes;
mod run;
mod top;
mod tree;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use wardlock_client::Client;
use wardlock_protocol::*;
use wardlock_router::api::documents;

use super::{
    args,
    breaking::BreakArgs,
    connect::{Server, TIMEOUT},
    remote,
    stale::{self, Freshness},
    view,
};
use crate::common::{
    failure::Failure,
    output::{self, Format},
    reader,
};

/// Acquire, inspect and break locks.
#[derive(Args, Debug)]
pub(super) struct LockArgs {
    #[command(flatten)]
    server: Server,

    #[command(subcommand)]
    command: LockCommand,
}

#[derive(Subcommand, Debug)]
enum LockCommand {
    Run(run::Run),
    Acquire(acquire::AcquireArgs),
    Release(OneGrant),
    Renew(lease::Renew),
    Ls(Ls),
    /// Show who holds a lock, and when it is expected to be free.
    #[command(after_help = "\
Exit status: 0, or 1 if the lock is not held.

Examples:
  wardlock lock who deploy/web
  wardlock lock who deploy/web --stale --max-age 2s")]
    Who(holders::OneLock),
    /// Show who is waiting for a lock, and when they are expected to get it.
    #[command(after_help = "\
Exit status: 0, or 1 if no client is waiting.

Example:
  wardlock lock queue deploy/web")]
    Queue(holders::OneLock),
    Break(Break),
    Deadlocks(Deadlocks),
    Tree(tree::Tree),
    Convert(tree::Convert),
    Modes(modes::Modes),
    History(holders::HistoryArgs),
    Top(top::Top),
}

/// List current deadlocks.
///
/// Only serial sessions (`wardlock session open --serial`) are checked: they are deadlocked when they wait for each
/// other in a cycle. The cluster resolves each deadlock within about two seconds by aborting the request with the
/// lowest priority, or the newest one in a tie.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock lock deadlocks")]
struct Deadlocks {}

/// Release a lock.
#[derive(Args, Debug)]
#[command(after_help = "\
Exit status: 0 released, 76 if the lock was already lost; another client may have held it since.

Example:
  wardlock lock release deploy/web 0001b2…-1042-05f6a3c1")]
struct OneGrant {
    /// Lock name.
    #[arg(value_parser = args::name)]
    name: Name,

    /// Lock id, as printed by `acquire`.
    #[arg(value_name = "LOCK_ID")]
    lock_id: LockId,
}

/// List locks.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  wardlock lock ls --prefix orders/ --held")]
struct Ls {
    /// Only names with this prefix.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,

    /// Only locks that are held.
    #[arg(long)]
    held: bool,

    /// Only locks that have waiters.
    #[arg(long, conflicts_with = "held")]
    contended: bool,

    /// Maximum number of results.
    #[arg(long, value_name = "COUNT", default_value_t = 1000,
          value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,

    #[command(flatten)]
    freshness: Freshness,
}

/// Forcibly release a lock from all its holders.
///
/// The holders are notified, but one that is paused or disconnected may still write. Have the resource check the
/// fencing token, which is higher for the next holder. With --lock-id, only that grant is broken, so a client that has
/// acquired the lock since keeps it. Without it, a lock delay ends too.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  wardlock lock break deploy/web --reason 'host web3 is down'
  wardlock lock break deploy/web --reason 'host web3 is down' --lock-id 0001b2…-1042-05f6a3c1")]
struct Break {
    /// Lock name.
    #[arg(value_parser = args::name)]
    name: Name,

    #[command(flatten)]
    options: BreakArgs,
}

/// Runs the command.
pub(super) async fn run(args: LockArgs) -> Result<ExitCode, Failure> {
    let server = &args.server;
    let output = server.output;
    match args.command {
        LockCommand::Run(run) => run::run(run, server).await,
        LockCommand::Acquire(acquire) => acquire::run(acquire, server).await,
        LockCommand::Release(grant) => {
            remote::release(&server.connect().await?, Key::lock(grant.name), grant.lock_id, output).await
        }
        LockCommand::Renew(renew) => lease::renew(&server.connect().await?, renew, output).await,
        LockCommand::Ls(ls) => list(&server.connect().await?, ls, output).await,
        LockCommand::Who(lock) => holders::who(&server.connect().await?, lock, output).await,
        LockCommand::Queue(lock) => holders::queue(&server.connect().await?, lock, output).await,
        LockCommand::History(history) => holders::history(&server.connect().await?, history, output).await,
        LockCommand::Top(args) => {
            reader::while_read(async { top::run(&server.connect().await?, &args, output).await }).await
        }
        LockCommand::Deadlocks(Deadlocks {}) => deadlocks(&server.connect().await?, output).await,
        LockCommand::Tree(tree) => tree::show(&server.connect().await?, tree, output).await,
        LockCommand::Convert(convert) => tree::convert(&server.connect().await?, convert, output).await,
        LockCommand::Modes(modes) => modes::run(modes, output),
        LockCommand::Break(args) => args.options.run(server, Key::lock(args.name)).await,
    }
}

async fn list(client: &Client, args: Ls, output: Format) -> Result<ExitCode, Failure> {
    // `Some(false)` selects the locks with waiters.
    let held = if args.contended { Some(false) } else { args.held.then_some(true) };
    let query =
        Query::List { kind: Kind::Lock, prefix: args.prefix, held, session: None, after: None, limit: args.limit };
    let Answer::List(objects) = args.freshness.read(client, query).await? else { return Err(stale::unexpected()) };
    let document = || json!({ "locks": objects.iter().map(view::object).collect::<Vec<Value>>() });
    let text = || {
        let mut table = output::Table::new(["NAME", "HOLDER", "MODE", "HOLDERS", "WAITERS", "TOKEN", "AGE"]);
        for object in &objects {
            let first = object.holders.first();
            let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
            table.row([
                object.key.name.to_string(),
                or_dash(first.map(|grant| grant.holder.clone())),
                or_dash(first.map(|grant| view::mode(grant.mode))),
                object.holder_count.to_string(),
                object.queue_count.to_string(),
                or_dash(first.map(|grant| grant.lock_id.token.to_string())),
                or_dash(first.map(|grant| view::age(grant.acquired))),
            ]);
        }
        table.lines()
    };
    let shown = output::show(output, document, text)?;
    if output == Format::Table && objects.len() >= args.limit as usize {
        output::complain("wardlock: there may be more results: raise --limit\n");
    }
    Ok(shown)
}

async fn deadlocks(client: &Client, output: Format) -> Result<ExitCode, Failure> {
    let (found, waits) = client.admin().deadlocks(TIMEOUT).await.map_err(Failure::error)?;
    let text = || {
        let mut table = output::Table::new(["VICTIM", "WAITS FOR", "AGE", "LENGTH", "CYCLE"]);
        for deadlock in &found {
            let Some(wait) = waits.0.get(&deadlock.victim) else { continue };
            let (cycle, length) = (deadlock.circle.to_string(), deadlock.circle.length.to_string());
            table.row([wait.holder.clone(), wait.key.name.to_string(), view::age(wait.since), length, cycle]);
        }
        table.lines()
    };
    output::show(output, || documents::deadlocks(&found, &waits), text)
}
