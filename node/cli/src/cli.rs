//! The command line: one binary with all commands.
//!
//! Each command has its own module with its arguments, its help and its code. All commands share how they fail
//! ([`failure`](crate::common::failure)), print ([`output`](crate::common::output)) and connect ([`connect`]).
//!
//! # Promises
//! 1. Each exit status has one meaning; [`Code`] lists them.
//! 2. A failure is one line on stderr. Stdout has only the answer.
//! 3. Hidden characters in names that other people chose are escaped.

mod access;
mod address_space;
mod args;
mod audit;
mod backup;
mod breaking;
mod certs;
mod check;
mod cluster;
mod command_line;
mod completions;
mod config;
mod confirm;
mod connect;
mod console;
mod doctor;
mod elect;
mod environment;
mod events;
mod help;
mod history;
mod hold;
mod init;
mod job;
mod kubernetes;
mod local_node;
mod lock;
mod log_format;
mod man;
mod nested;
mod node;
mod old_holders;
mod redis;
mod refusals;
mod remote;
mod router;
mod service;
mod session;
mod stale;
mod status_line;
mod supervise;
mod support_bundle;
mod text_file;
mod txn;
mod view;
mod watch;
mod webhook;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::common::{
    failure::{Code, Failure},
    log, reader,
    runtime::block_on,
    stderr,
};

/// A sharded, strongly consistent lock service.
#[derive(Parser, Debug)]
#[command(
    name = "wardlock",
    version,
    propagate_version = true,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = "\
Exit status: 0 success, 1 error, 2 invalid usage, 3 comparison failed, 75 lock not acquired, 76 lock lost, 141 stdout \
closed by its reader.

The global options of client commands, such as --server, --certs and --output, go before or after the command.

Durations take a unit (500ms, 5s, 10m, 1h30m, 30d). A bare number is seconds, unless the flag's name ends in -ms.

Start here:
  wardlock dev
  wardlock lock run orders/42 -- sh -c 'echo fencing token $WARDLOCK_TOKEN'"
)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Dev(crate::dev::DevArgs),
    Node(Box<node::NodeArgs>),
    Router(router::RouterArgs),
    Init(init::InitArgs),
    Certs(certs::CertsArgs),
    Kubernetes(kubernetes::KubernetesArgs),
    Lock(lock::LockArgs),
    Elect(elect::ElectArgs),
    Job(job::JobArgs),
    Config(config::ConfigArgs),
    Txn(Box<txn::TxnArgs>),
    Service(service::ServiceArgs),
    Watch(watch::WatchArgs),
    Webhook(webhook::WebhookArgs),
    Redis(redis::RedisArgs),
    Session(session::SessionArgs),
    Cluster(cluster::ClusterArgs),
    Backup(backup::BackupArgs),
    Access(access::AccessArgs),
    Audit(audit::AuditArgs),
    #[command(alias = "status", alias = "health")]
    Doctor(doctor::DoctorArgs),
    SupportBundle(support_bundle::SupportBundleArgs),
    Console(console::ConsoleArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
}

/// Runs the command line and returns the exit status.
pub fn main() -> ExitCode {
    let status = supervise::guardian::main().unwrap_or_else(run).unwrap_or_else(|failure| failure.report());
    // The exit status reports a loss, which must not wait for a reader.
    if status != Code::Lost.into() || !stderr::is_stalled() {
        wardlock_link::log_queue::flush();
    }
    status
}

fn run() -> Result<ExitCode, Failure> {
    let mut root = help::grouped(environment::trim_variables(Cli::command()));
    let words = command_line::normalize(std::env::args_os().collect(), &root);
    log::set_format(log_format::requested(&words).unwrap_or_default());
    let parsed = root.try_get_matches_from_mut(&words);
    let mut matches = match parsed.map_err(|error| command_line::suggest_time_limits(error, &words, &root)) {
        Err(error) if error.use_stderr() && log::is_json() => {
            stderr::complain(&error.to_string());
            return Ok(Code::Usage.into());
        }
        matches => matches.unwrap_or_else(|error| error.exit()),
    };
    let cli = Cli::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.exit());
    kubernetes::pod::check_namespace()?;
    match cli.command {
        Command::Dev(_) | Command::Node(_) => address_space::fit(address_space::NODE_MIN)?,
        Command::Router(_) => address_space::fit(address_space::ROUTER_MIN)?,
        _ => {}
    }
    match cli.command {
        Command::Dev(args) => crate::dev::run(&args, doctor::report),
        Command::Node(args) => node::run(*args),
        Command::Router(args) => router::run(args),
        Command::Init(args) => init::run(&args),
        Command::Certs(args) => certs::run(&args),
        Command::Kubernetes(args) => block_on(kubernetes::run(args)),
        Command::Lock(args) => block_on(lock::run(args)),
        Command::Elect(args) => block_on(elect::run(args)),
        Command::Job(args) => block_on(job::run(args)),
        Command::Config(args) => block_on(config::run(args)),
        Command::Txn(args) => block_on(txn::run(*args)),
        Command::Service(args) => block_on(service::run(args)),
        Command::Watch(args) => block_on(reader::while_read(watch::run(args))),
        Command::Webhook(args) => block_on(webhook::run(args)),
        Command::Redis(args) => redis::run(args),
        Command::Session(args) => block_on(session::run(args)),
        Command::Cluster(args) => block_on(cluster::run(args)),
        Command::Backup(args) => block_on(backup::run(args)),
        Command::Access(args) => block_on(access::run(args)),
        Command::Audit(args) => block_on(reader::while_read(audit::run(args))),
        Command::Doctor(args) => block_on(doctor::run(args)),
        Command::SupportBundle(args) => block_on(support_bundle::run(args)),
        Command::Console(args) => block_on(console::run(args)),
        Command::Completions(args) => completions::run(&args, Cli::command()),
        Command::Man(args) => man::run(&args, Cli::command()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }
}
