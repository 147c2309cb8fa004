//! Follows a configuration value: prints it now, and again after each change.
//!
//! Start `wardlock dev`, run `cargo run -p wardlock-client --example watcher`, and in another terminal
//! `wardlock config set payments/limit 200`. `WARDLOCK_SERVER` names another cluster.

use std::{env, error::Error};

use wardlock_client::Client;

const PATH: &str = "payments/limit";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = env::var("WARDLOCK_SERVER").unwrap_or_else(|_| "http://127.0.0.1:7400".to_owned());
    let client = Client::at(&server, None).await?;

    // Reading the cache makes no call. To get every single change as an event, use `client.watch()`.
    let mut settings = client.cache_values(PATH).await?;
    loop {
        match settings.get(PATH).and_then(|entry| entry.value.clone()) {
            Some(value) => println!("{PATH} is {}", String::from_utf8_lossy(&value)),
            None => println!("{PATH} is not set"),
        }
        settings.changed().await?;
    }
}
