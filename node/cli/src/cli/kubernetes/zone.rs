//! Looks up the zone of a pod's machine, which the downward API has only from Kubernetes 1.35 on.

use std::{fs, path::PathBuf, process::ExitCode, time::Duration};

use clap::Args;
use tokio::time::timeout;

use super::api::{self, Api};
use crate::common::{failure::Failure, output::say};

/// The node's start waits this long for the API server.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Save the zone of a machine in a file.
///
/// If the lookup fails and the file exists, the zone in it stays, so that a node can restart without the API server.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  wardlock kubernetes zone /var/lib/wardlock/zone --machine worker-1")]
pub(super) struct ZoneArgs {
    /// File to write. It is empty if the machine has no zone.
    file: PathBuf,
    /// Name of the Kubernetes Node.
    #[arg(long, value_name = "NAME", value_parser = api::name)]
    machine: String,
    /// Label that has the zone.
    #[arg(long, value_name = "KEY", default_value = "topology.kubernetes.io/zone")]
    label: String,
}

pub(super) async fn run(api: &Api, ZoneArgs { file, machine, label }: ZoneArgs) -> Result<ExitCode, Failure> {
    let saved = fs::read_to_string(&file).ok();
    let lookup = async {
        let answer = timeout(TIMEOUT, api.get(&format!("/api/v1/nodes/{machine}"))).await;
        let node = answer.map_err(|_| Failure::error("the API server does not answer"))??;
        node.ok_or_else(|| Failure::error(format!("there is no machine {machine}")))
    };
    let node = match (lookup.await, &saved) {
        (Ok(node), _) => node,
        (Err(failure), Some(zone)) => {
            tracing::warn!("keeping the zone {zone:?}: {failure}");
            return Ok(ExitCode::SUCCESS);
        }
        (Err(failure), None) => return Err(failure),
    };
    let zone = node["metadata"]["labels"][&label].as_str().unwrap_or_default();
    match zone {
        "" => tracing::warn!("{machine} has no label {label}, so this node has no failure domain"),
        _ => say(&format!("{machine} is in the zone {zone}"))?,
    }
    // A node can start on a full disk, and this must not prevent it.
    if saved.as_deref() != Some(zone)
        && let Err(error) = fs::write(&file, zone)
    {
        tracing::warn!("cannot save the zone in {}: {error}", file.display());
    }
    Ok(ExitCode::SUCCESS)
}
