//! One test suite for all of Wardlock's clients.
//!
//! Each client has a [driver], which turns commands into calls of its public API. The suite reads [scripts](script) and
//! runs each as a [scenario]: against a [cluster] of real processes, and through a [proxy] that injects faults.

mod api;
mod canary;
mod certs;
mod chaos;
mod client;
mod cluster;
mod deployment;
mod driver;
mod failure;
mod features;
mod mistakes;
mod namespace;
mod outcome;
mod process;
#[path = "../../../link/src/tls/provider.rs"]
#[expect(unreachable_pub, reason = "the file belongs to a library")]
mod provider;
mod proxy;
mod run;
mod scenario;
mod script;
mod settings;
mod tick;
mod work;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use crate::client::Client;

/// Test Wardlock's clients against real processes. Run it inside the repository.
#[derive(Parser)]
struct Cli {
    /// The `wardlock` program
    #[arg(long, global = true, env = "WARDLOCK_BINARY", default_value = "wardlock")]
    binary: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the scenarios
    Run(Selected<run::Options>),
    /// Plant each mistake of `mistakes.toml`, and expect a scenario of its rule to fail
    Mistakes(Selected<mistakes::Options>),
    /// Run the clients side by side while gateways and leaders are killed
    Chaos(Selected<chaos::Options>),
    /// Restart leaders, and run a scheduled job on hosts whose clocks differ
    Work(Selected<work::Options>),
    /// End one of three hosts while they all call `once` for many jobs
    Tick(Selected<tick::Options>),
    /// Run a fleet behind HAProxy and NAT through restarts and faults. Needs root
    Deployment(Selected<deployment::Options>),
    /// Check that the clients and the CLI read the environment in the same way. Needs root
    Settings(settings::Options),
    /// Compare the rate of each feature with etcd's, through each client, HTTP, the CLI and the other fronts
    Features(features::Options),
}

#[derive(Args)]
struct Selected<T: Args> {
    /// The folders in router/clients to test [default: all]
    clients: Vec<String>,
    #[command(flatten)]
    options: T,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    // An interrupt drops the command's future, and with it all processes and temporary directories.
    let result = tokio::select! {
        result = execute(Cli::parse()) => result,
        result = interrupted() => result,
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn execute(Cli { binary, command }: Cli) -> Result<()> {
    process::output(process::command(&binary).arg("--version"))
        .await
        .context("name the `wardlock` program with --binary or WARDLOCK_BINARY")?;
    match command {
        Command::Run(it) => run::run(&binary, &Client::select(&it.clients)?, &it.options).await,
        Command::Mistakes(it) => mistakes::run(&binary, &Client::select(&it.clients)?, &it.options).await,
        Command::Chaos(it) => chaos::run(&binary, &Client::select(&it.clients)?, &it.options).await,
        Command::Work(it) => work::run(&binary, &Client::select(&it.clients)?, &it.options).await,
        Command::Tick(it) => tick::run(&binary, &Client::select(&it.clients)?, &it.options).await,
        Command::Deployment(it) => deployment::run(&binary, &Client::select(&it.clients)?, &it.options).await,
        Command::Settings(options) => settings::run(&binary, &options).await,
        Command::Features(options) => features::run(&binary, &options).await,
    }
}

async fn interrupted() -> Result<()> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
    }
}
