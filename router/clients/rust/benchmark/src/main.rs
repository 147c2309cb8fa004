//! Measures the features of Wardlock and etcd through their Rust clients.
//!
//! The section "The benchmark" of router/clients/suite/README.md describes the input and the output.

mod etcd;
mod measure;
mod system;
mod wardlock;
mod workload;

use std::sync::Arc;

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

use crate::{etcd::Etcd, system::System, wardlock::Wardlock, workload::Workload};

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [system, address] if system == "wardlock" => run::<Wardlock>(address).await,
        [system, address] if system == "etcd" => run::<Etcd>(address).await,
        _ => bail!("usage: bench wardlock|etcd HOST:PORT"),
    }
}

/// Measures each line with a new client, and prints the result once the client is closed.
async fn run<S: System>(address: &str) -> Result<()> {
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let workload = Workload::parse(&line).context("expected FEATURE CALLERS COUNT BYTES SECONDS")?;
        let system = S::connect(&format!("http://{address}")).await?;
        let measurement = measure::measure(&system, Arc::new(workload)).await.context(line)?;
        system.close().await?;
        println!("{}", serde_json::to_string(&measurement)?);
    }
    Ok(())
}
