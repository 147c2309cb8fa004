//! `wardlock kubernetes`: the jobs of the Helm chart, whose image has neither a shell nor `kubectl`.
//!
//! Each command makes one pass and exits, and changes nothing if all is as it should be. Nodes never call the API
//! server, so its outage cannot affect a lock.

mod access;
mod api;
mod certs;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use self::api::Api;
use crate::common::failure::Failure;

/// Run a job of the Helm chart.
///
/// These commands run in a pod, and call the API server as the pod's service account.
#[derive(Args, Debug)]
pub(super) struct KubernetesArgs {
    #[command(subcommand)]
    command: KubernetesCommand,
}

#[derive(Subcommand, Debug)]
enum KubernetesCommand {
    Certs(certs::CertsArgs),
    Access(access::AccessArgs),
}

/// Runs the command.
pub(super) async fn run(KubernetesArgs { command }: KubernetesArgs) -> Result<ExitCode, Failure> {
    let api = Api::of_pod()?;
    match command {
        KubernetesCommand::Certs(args) => certs::renew(&api, args).await,
        KubernetesCommand::Access(args) => access::run(&api, args).await,
    }
}
