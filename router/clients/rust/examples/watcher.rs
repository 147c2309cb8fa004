//! Follows a configuration value: prints it now, and again after each change.
//!
//! Start `wardlock dev`, run `cargo run -p wardlock-client --example watcher`, and in another terminal
//! `wardlock config set payments/limit 200`. `WARDLOCK_SERVER` names another cluster.

use std::{env, error::Error};

use wardlock_client::{Client, Kind, WatchError};

const PATH: &str = "payments/limit";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = env::var("WARDLOCK_SERVER").unwrap_or_else(|_| "http://127.0.0.1:7400".to_owned());
    let client = Client::at(&server, None).await?;

    // The watch opens before the first read, so no change can fall between them.
    let mut watch = client.watch().name(Kind::Config, PATH).open().await?;
    loop {
        match client.config(PATH).get().await?.and_then(|entry| entry.value) {
            Some(value) => println!("{PATH} is {}", String::from_utf8_lossy(&value)),
            None => println!("{PATH} is not set"),
        }
        match watch.next().await {
            // `Compacted` means that events were missed. The watch continues, and the next read catches up.
            Ok(_) | Err(WatchError::Compacted { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
}
