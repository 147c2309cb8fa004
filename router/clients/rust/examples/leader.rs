//! Campaigns in an election, and leads until a candidate with a higher priority waits or Ctrl-C is pressed.
//!
//! Start `wardlock dev`, then run `cargo run -p wardlock-client --example leader -- alice`, and in another terminal the
//! same with `bob 5`: Alice hands over to Bob. `WARDLOCK_SERVER` names another cluster.

use std::{env, error::Error};

use wardlock_client::{Client, Leadership};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let name = env::args().nth(1).ok_or("usage: leader NAME [PRIORITY]")?;
    let priority = env::args().nth(2).map_or(Ok(0), |priority| priority.parse())?;
    let server = env::var("WARDLOCK_SERVER").unwrap_or_else(|_| "http://127.0.0.1:7400".to_owned());
    let client = Client::at(&server, None).await?.with_client_id(name);

    let result = tokio::select! {
        result = lead(&client, priority) => result,
        result = tokio::signal::ctrl_c() => Ok(result?),
    };
    // Closing the client resigns, so the next candidate need not wait for the TTL.
    client.close().await?;
    result
}

async fn lead(client: &Client, priority: i32) -> Result<(), Box<dyn Error>> {
    // A loss drops this work, and it starts again in the next term.
    let work = async |leadership: &Leadership| {
        println!("{} leads with fencing token {}", client.client_id(), leadership.fencing_token());
        println!("handing over to {}", leadership.outranked().await.candidate);
    };
    Ok(client.election("scheduler").priority(priority).lead(work).await?)
}
