//! Tests of work that asks for the lock under which it runs.

use std::time::Duration;

use super::fake::{Fake, healthy, map};
use crate::LockError;

const WAIT: Duration = Duration::from_secs(60);

/// The fake grants every request, so each refusal is the client's.
#[tokio::test(start_paused = true)]
async fn work_that_would_wait_for_its_own_lock_fails_at_once() {
    let client = Fake::new(map(1, 1), |_, _, op| healthy(op)).client().await;
    let is_own = |error: Option<LockError>| matches!(error, Some(LockError::AlreadyHeld(_)));
    let inner = async {
        assert!(is_own(client.lock("outer").wait(WAIT).acquire().await.err()));
        assert!(is_own(client.with_client_id("other").lock("inner").shared().wait(WAIT).acquire().await.err()));
        assert!(is_own(client.locks(["free", "outer"]).wait(WAIT).acquire().await.err().map(|error| error.why)));
        assert!(client.election("outer").campaign(WAIT).await.is_ok());

        let client = client.clone();
        let spawned = tokio::spawn(async move { client.lock("outer").wait(WAIT).acquire().await });
        assert!(spawned.await.expect("no panic").is_ok());
    };
    let outer = client.lock("outer").run(async |_| client.lock("inner").run(async |_| inner.await).await);
    assert_eq!(outer.await, Ok(Ok(())));
    assert!(client.lock("outer").wait(WAIT).acquire().await.is_ok());
}
