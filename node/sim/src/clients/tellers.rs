//! Clients that transfer money between accounts in all shards, each time in one transaction, and clients that add up
//! all accounts in one transaction. Some disconnect during a transfer, and some coordinators die at any of their steps.

use std::{sync::Arc, time::Duration};

use rand::RngExt;
use tokio::time::{sleep, timeout};
use wardlock_client::{Client, Error, TxnError};
use wardlock_protocol::Version;

use super::{
    ClientContext, Phase, millis,
    mortal::Mortal,
    observers::{attach, client_on},
};
use crate::{event::Event, run_log::RunLog};

/// How long one transaction may take.
const TIMEOUT: Duration = Duration::from_secs(4);
/// A transfer without conflicts has fewer writes than this.
const WRITES: u32 = 4;
/// The time for which a coordinator stays dead, in which the shards must finish without it.
const DEAD: Duration = Duration::from_millis(2_500);
/// The number of accounts.
pub const ACCOUNTS: u32 = 5;
/// The amount of an account that was never written.
pub const DEPOSIT: i64 = 100;

/// The prefix of the accounts.
pub(super) const PREFIX: &str = "b/";

pub(super) fn account(number: u32) -> String {
    format!("{PREFIX}{number}")
}

/// Works until the end of the run.
pub async fn work(mut ctx: ClientContext) {
    let process = Mortal::new(attach(&mut ctx));
    let client = client_on(&mut ctx, Arc::clone(&process) as _);
    while *ctx.phase.borrow() != Phase::Silent {
        ctx.still().await;
        if ctx.random.random_bool(0.2) {
            audit(&client, &ctx.run_log, TIMEOUT).await;
        } else if ctx.random.random_bool(0.15) {
            process.die_after(Some(ctx.random.random_range(1..WRITES)));
            let _ = timeout(DEAD, transfer(&mut ctx, &client)).await;
            sleep(DEAD).await;
            process.die_after(None);
        } else {
            transfer(&mut ctx, &client).await;
        }
        // Each transfer needs several commits. More of them would crowd out the other clients.
        sleep(millis(&mut ctx.random, 800)).await;
    }
}

/// Reads all accounts in one transaction.
pub async fn audit(client: &Client, run_log: &RunLog, timeout: Duration) -> bool {
    let txn = (0..ACCOUNTS).fold(client.txn().timeout(timeout), |txn, number| txn.get(&account(number)));
    match txn.commit().await {
        Ok(read) => {
            let amounts = read.steps.iter().map(|step| amount(step.content.as_ref().map(|found| &found.value[..])));
            run_log.record(Event::Audited { amounts: amounts.collect() });
            true
        }
        Err(error) => {
            run_log.record(Event::NotAudited { why: error.to_string() });
            false
        }
    }
}

pub(super) fn amount(value: Option<&[u8]>) -> i64 {
    let Some(value) = value else { return DEPOSIT };
    // A value that is no number spoils the sum.
    std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).unwrap_or(i64::MIN / 16)
}

async fn transfer(ctx: &mut ClientContext, client: &Client) {
    let from = ctx.random.random_range(0..ACCOUNTS);
    let to = (from + ctx.random.random_range(1..ACCOUNTS)) % ACCOUNTS;
    let moved = ctx.random.random_range(1..=20);
    let leaves = ctx.random.random_bool(0.1).then(|| millis(&mut ctx.random, 60));
    let (from, to) = (account(from), account(to));
    let run_log = &ctx.run_log;
    let moving = async {
        let read = client.txn().timeout(TIMEOUT).get(&from).get(&to).commit().await?;
        let [one, other] = &read.steps[..] else { return Ok(false) };
        let has = |at: &wardlock_client::TxnStepResult| amount(at.content.as_ref().map(|found| &found.value[..]));
        let version = |Version(version)| version;
        let put = |amount: i64| amount.to_string().into_bytes();
        let txn = client.txn().timeout(TIMEOUT).version(&from, version(one.version));
        let txn = txn.version(&to, version(other.version)).put(&from, "text/plain", &put(has(one) - moved));
        let done = txn.put(&to, "text/plain", &put(has(other) + moved)).commit().await?;
        for (path, step) in [&from, &to].into_iter().zip(&done.steps) {
            // The read waits until the shard knows the decision.
            if let Ok(found) = client.config(path.as_str()).timeout(TIMEOUT).get().await {
                let (written, read) = (step.version.0, found.map_or(0, |found| found.version.0));
                run_log.record(Event::TransferRead { path: path.clone(), written, read });
            }
        }
        Ok(done.success)
    };
    let done = match leaves {
        // The transaction goes on without its client.
        Some(after) => timeout(after, moving).await.unwrap_or(Err(Error::OutcomeUnknown.into())),
        None => moving.await,
    };
    ctx.run_log.record(Event::Transferred {
        client: ctx.number,
        from,
        to,
        moved,
        how: match done {
            Ok(true) => "done".to_owned(),
            Ok(false) => "others were first".to_owned(),
            Err(TxnError::Call(error)) => error.to_string(),
            Err(error) => format!("{error:?}"),
        },
    });
}
