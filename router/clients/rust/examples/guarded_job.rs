//! Runs a job under a lock, and stops it if the lock is lost.
//!
//! Start `wardlock dev`, then run `cargo run -p wardlock-client --example guarded_job` in two terminals: the second job
//! waits for the first. `WARDLOCK_SERVER` names another cluster.

use std::{env, error::Error, time::Duration};

use wardlock_client::{Client, Token};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = env::var("WARDLOCK_SERVER").unwrap_or_else(|_| "http://127.0.0.1:7400".to_owned());
    let client = Client::at(&server, None).await?;

    // If this process dies, the lock is free again after 10 seconds.
    let lock = client.lock("reports/daily").wait(Duration::from_secs(60));
    lock.run(async |guard| write_report(guard.fencing_token()).await).await?;
    Ok(())
}

/// Stands in for real work. Send the fencing token with every write, so that the storage can refuse a former holder.
async fn write_report(token: Token) {
    for page in 1..=3 {
        println!("writing page {page} with fencing token {token}");
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}
