//! Stores configuration values before a load, so that the cluster's snapshots have a realistic size.

use anyhow::{Context, ensure};
use wardlock_protocol::limits::{CONFIG_BYTES, CONFIGS};

use super::run::RunArgs;
use crate::{capacity::state::StateSize, drivers::PREFIX, verify::scenarios::config::fill};

/// The number of concurrent writes.
const AT_ONCE: usize = 64;

/// Stores the values of `--values`. It uses the Rust client, whatever the protocol of the load.
pub(super) async fn store(options: &RunArgs) -> anyhow::Result<()> {
    let RunArgs { values, value_size, ref target_args, .. } = *options;
    if values == 0 {
        return Ok(());
    }
    let is_peer = matches!(target_args.target.split_once("://"), Some(("etcd" | "zookeeper" | "redis", _)));
    ensure!(!is_peer, "--values needs a Wardlock cluster");
    let client = target_args.client().await?;
    let shards = client.raw().shard_map().shards().count();
    ensure!(
        StateSize { values, value_size, held_locks: 0 }.full_shards() <= shards as f64,
        "{values} values of {value_size} bytes do not fit: the cluster has {shards} shards, and each holds {CONFIGS} \
         values or {} MiB",
        CONFIG_BYTES >> 20
    );
    eprintln!("storing {values} values of {value_size} bytes");
    let content = |number| (format!("{PREFIX}{number}"), fill::value(number, 1, value_size));
    fill::put_all(&[client], values, AT_ONCE, content).await.context("a value cannot be stored")
}
