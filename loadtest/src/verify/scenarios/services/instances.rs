//! A child process of `services` with instances, for the parent to kill.
//!
//! It registers its share of the instances, each bound to one of its sessions, prints `registered`, and keeps its
//! sessions alive until its stdin ends.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use wardlock_client::Client;

use crate::{args::nonzero_duration, verify::scenarios::child::parent_ended};

/// The number of instances that share a session.
const PER_SESSION: usize = 50;
/// The number of concurrent registrations.
const AT_ONCE: usize = 32;

/// Register instances, and keep them alive.
#[derive(Args, Debug)]
pub(crate) struct InstancesArgs {
    #[arg(long)]
    server: String,
    #[arg(long)]
    certs: PathBuf,
    #[arg(long, value_parser = nonzero_duration)]
    ttl: Duration,
    #[arg(long)]
    services: u32,
    #[arg(long)]
    from: u32,
    #[arg(long)]
    to: u32,
}

pub(crate) async fn command(options: &InstancesArgs) -> anyhow::Result<ExitCode> {
    let client = Client::at(&options.server, Some(&options.certs)).await?;
    let all: Vec<u32> = (options.from..options.to).collect();
    let mut kept = Vec::new();
    for (number, some) in all.chunks(PER_SESSION).enumerate() {
        let client_id = format!("instances-{}-{number}", options.from);
        let session =
            client.session(client_id).ttl(options.ttl).open().await.context("the session cannot be opened")?;
        let registering = stream::iter(some).map(|instance| {
            let (service, id) = super::service_and_id(*instance, options.services);
            let octets = instance.to_be_bytes();
            let address = format!("10.{}.{}.{}", octets[1], octets[2], octets[3]);
            let session = &session;
            async move { session.register(service, id).address(address).port(8_080).open().await }
        });
        let registered: Vec<_> = registering.buffer_unordered(AT_ONCE).try_collect().await?;
        kept.extend(registered);
    }
    println!("registered");
    parent_ended().await?;
    // The TTL ends the sessions. Do not wait for them to close.
    std::mem::forget(kept);
    Ok(ExitCode::SUCCESS)
}
