//! `wardlock kubernetes`: the jobs of the Helm chart, whose image has neither a shell nor `kubectl`.
//!
//! Each command makes one pass and exits, and changes nothing if all is as it should be. Nodes never call the API
//! server, so its outage cannot affect a lock.

mod access;
mod api;
mod certs;
pub(super) mod pod;
mod recover;
mod zone;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use self::api::Api;
use crate::common::{failure::Failure, log};

/// Run a job of the Helm chart.
///
/// These commands run in a pod, and all but `recover` call the API server as the pod's service account.
#[derive(Args, Debug)]
pub(super) struct KubernetesArgs {
    #[command(subcommand)]
    command: KubernetesCommand,
}

#[derive(Subcommand, Debug)]
enum KubernetesCommand {
    Certs(certs::CertsArgs),
    Access(access::AccessArgs),
    Zone(zone::ZoneArgs),
    Recover(recover::RecoverArgs),
}

/// Runs the command.
pub(super) async fn run(KubernetesArgs { command }: KubernetesArgs) -> Result<ExitCode, Failure> {
    log::start(concat!(module_path!(), "=info"));
    match command {
        KubernetesCommand::Certs(args) => certs::renew(&Api::of_pod()?, args).await,
        KubernetesCommand::Access(args) => access::run(&Api::of_pod()?, args).await,
        KubernetesCommand::Zone(args) => zone::run(&Api::of_pod()?, args).await,
        KubernetesCommand::Recover(args) => recover::run(args).await,
    }
}
