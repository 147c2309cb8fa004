//! The first look of a node with an empty data directory at its seeds, so that a mistake ends the start with a message.
//!
//! It comes before the node listens, over a socket of its own. Otherwise the node could not tell another process with
//! its number from itself.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::time::timeout;
use wardlock_placement::{MapVersion, ShardMap};
use wardlock_router::link::{
    CallError, Transport,
    quic::{DialError, Endpoint, LinkConfig},
};
use wardlock_wire::{Body, Lane};

use crate::{config::Settings, host::HostService};

/// How long a seed may take to accept a connection, and then to send its map.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How often a seed is asked that closes the connection. A seed keeps one connection for each number, so a running node
/// with this one's number takes it back at once, maybe before the answer.
const ATTEMPTS: usize = 20;

/// Returns whether a seed has a cluster. Seeds that do not answer may start later, so they are no error.
pub(super) async fn ask_seeds(settings: &Settings) -> Result<bool, String> {
    let seeds = &settings.seeds;
    if seeds.is_empty() {
        return Ok(false);
    }
    let (address, service) = (SocketAddr::new(settings.listen_quic.ip(), 0), Arc::new(HostService::default()));
    let config = LinkConfig { handshake_timeout: TIMEOUT, ..LinkConfig::default() };
    let endpoint = Endpoint::bind(address, &settings.identity, &settings.cluster, settings.node, service, config);
    let endpoint = endpoint.map_err(|error| error.to_string())?;
    let mut answers: FuturesUnordered<_> = seeds.iter().map(|seed| ask(&endpoint, settings, seed)).collect();
    let mut verdict = Ok(false);
    while let Some(answer) = answers.next().await {
        match answer {
            // The first map is enough, so that a dead seed costs no time.
            Ok(Some(map)) => {
                verdict = check(&endpoint, settings, &map).await.map(|()| true);
                break;
            }
            Ok(None) => {}
            Err(why) => verdict = Err(why),
        }
    }
    drop(answers);
    endpoint.close().await;
    verdict
}

async fn ask(endpoint: &Endpoint, settings: &Settings, seed: &str) -> Result<Option<ShardMap>, String> {
    let mut verdict = Ok(None);
    for _ in 0..ATTEMPTS {
        let node = match endpoint.connect_seed(seed).await {
            Ok(node) => node,
            Err(DialError::Myself) => return Err(taken(settings, seed)),
            Err(DialError::Certificate(why)) => {
                return Err(format!(
                    "{seed} and this node do not accept each other's certificates ({why}); make the node's certificate \
                     with `wardlock certs` in the directory that has the cluster's ca.key"
                ));
            }
            Err(DialError::Refused(why)) => {
                verdict = Err(format!("{seed} refuses it: {why}"));
                continue;
            }
            Err(_) => return Ok(None),
        };
        let question = endpoint.call(node, Lane::Client, Body::Map { known: MapVersion(0), wait_ms: 0 });
        match timeout(TIMEOUT, question).await {
            Ok(Ok(answer)) => return Ok(answer.into_map().ok().flatten()),
            Ok(Err(CallError::Refused(_))) | Err(_) => return Ok(None),
            Ok(Err(CallError::Lost | CallError::NotSent(_))) => {
                verdict =
                    Err(format!("{seed} keeps dropping the connection: does node {} run already?", settings.node));
            }
        }
    }
    verdict
}

async fn check(endpoint: &Endpoint, settings: &Settings, map: &ShardMap) -> Result<(), String> {
    let node = settings.node;
    if map.roster.removed.contains(&node) {
        return Err(wardlock_placement::Rejected::Removed(node).to_string());
    }
    match map.nodes.get(&node).filter(|known| known.quic != settings.advertise_quic) {
        Some(known) if matches!(endpoint.connect_seed(&known.quic).await, Err(DialError::Myself)) => {
            Err(taken(settings, &known.quic))
        }
        _ => Ok(()),
    }
}

fn taken(settings: &Settings, address: &str) -> String {
    format!("node {} runs already, at {address}; make a certificate for another number", settings.node)
}
