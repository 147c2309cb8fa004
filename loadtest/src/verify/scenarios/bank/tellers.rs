//! A child process of `bank` that transfers money, and is killed in the middle of it.
//!
//! Every second it prints three numbers: the transfers since the last line that were made, that were refused, and that
//! have an unknown outcome. It ends when its stdin ends.

use std::{cell::Cell, path::PathBuf, process::ExitCode, time::Duration};

use clap::Args;
use futures_util::future::join_all;
use wardlock_client::{Client, Error, TxnError};
use wardlock_link::random;
use wardlock_protocol::Version;

use super::account;
use crate::verify::scenarios::child::parent_ended;

/// The largest amount of one transfer.
const MOST: i64 = 100;

/// Transfer money until killed.
#[derive(Args, Debug)]
#[group(id = "process-of-tellers")]
pub(crate) struct TellerArgs {
    #[arg(long)]
    server: String,
    #[arg(long)]
    certs: PathBuf,
    #[arg(long)]
    accounts: u32,
    #[arg(long)]
    concurrency: u32,
}

#[derive(Default)]
struct Counts {
    moved: Cell<u64>,
    refused: Cell<u64>,
    unknown: Cell<u64>,
}

pub(crate) async fn command(options: &TellerArgs) -> anyhow::Result<ExitCode> {
    let client = Client::at(&options.server, Some(&options.certs)).await?;
    let counts = Counts::default();
    let tellers = join_all((0..options.concurrency).map(|_| teller(&client, options.accounts, &counts)));
    let say = async {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            println!("{} {} {}", counts.moved.take(), counts.refused.take(), counts.unknown.take());
        }
    };
    tokio::select! {
        ended = parent_ended() => ended.map(|()| ExitCode::SUCCESS),
        _ = async { tokio::join!(tellers, say) } => Ok(ExitCode::SUCCESS),
    }
}

async fn teller(client: &Client, accounts: u32, counts: &Counts) {
    let count = |of: &Cell<u64>| of.set(of.get() + 1);
    loop {
        let from = random::within(0..accounts);
        let to = (from + random::within(1..accounts)) % accounts;
        match transfer(client, &account(from), &account(to)).await {
            Ok(true) => count(&counts.moved),
            Ok(false) => {}
            Err(TxnError::Call(Error::OutcomeUnknown)) => count(&counts.unknown),
            Err(_) => {
                count(&counts.refused);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Moves a random amount. Returns false if another transfer has changed one of the accounts since they were read.
async fn transfer(client: &Client, from: &str, to: &str) -> Result<bool, TxnError> {
    let read = client.txn().get(from).get(to).commit().await?;
    let amount = |at: usize| -> Option<(Version, i64)> {
        let step = read.steps.get(at)?;
        Some((step.version, std::str::from_utf8(&step.content.as_ref()?.value).ok()?.parse().ok()?))
    };
    let (Some((one, has)), Some((other, gets))) = (amount(0), amount(1)) else { return Ok(false) };
    let moved = random::within(1..=MOST).min(has);
    let put = |amount: i64| amount.to_string().into_bytes();
    let done = client
        .txn()
        .version(from, one.0)
        .version(to, other.0)
        .put(from, "text/plain", &put(has - moved))
        .put(to, "text/plain", &put(gets + moved))
        .commit()
        .await?;
    Ok(done.success)
}
