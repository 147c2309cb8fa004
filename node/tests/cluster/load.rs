//! Expensive calls leave room for the others.

use std::{cell::Cell, time::Duration};

use futures_util::{
    FutureExt,
    future::{join, join_all},
};
use tokio::time::{Instant, sleep};
use wardlock_protocol::*;

use crate::support::{Cluster, TIMEOUT, acquire, open_session, paused};

/// The clock stands still while the nodes work, so only the budget makes these writes take time.
#[test]
fn large_writes_are_paced_and_locks_pass_them() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let session = open_session(&client, 600_000).await;
        // A slow commit slows the writers down.
        cluster.network.set_conditions(wardlock_link::memory::LinkConditions {
            delay: Duration::from_millis(10),
            ..Default::default()
        });
        let (value, began, written) = (vec![7; 600_000], Instant::now(), Cell::new(0));
        // More than a shard's queue takes, so some are refused and retried.
        let writes = join_all((0..20).map(async |n| {
            client.config(format!("{{one}}/{n}")).put("text/plain", &value).await.expect("the write is only delayed");
            written.set(written.get() + 1);
        }));
        let lock = async {
            sleep(Duration::from_millis(50)).await;
            let outcome = client.raw().write(acquire(&client, session, "{one}/lock", 0), TIMEOUT).await;
            assert!(matches!(outcome, Ok(Outcome::Granted(_))), "{outcome:?}");
            written.get()
        };
        let (_, before_the_lock) = join(writes, lock).await;
        assert!(before_the_lock <= 2, "{before_the_lock} writes came first");
        assert!(began.elapsed() > Duration::from_secs(1), "{:?}", began.elapsed());
    });
}

/// The leader defers most of them, and must come back to them without another request.
#[test]
fn every_list_of_a_burst_is_answered() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let session = open_session(&client, 600_000).await;
        join_all((0..300).map(|n| client.raw().write(acquire(&client, session, &format!("{{one}}/{n}"), 0), TIMEOUT)))
            .await;
        let (kind, prefix, began) = (Kind::Lock, String::new(), Instant::now());
        let query = Query::List { kind, prefix, held: None, session: None, after: None, limit: 1_000 };
        for page in join_all((0..20).map(|_| client.raw().list(query.clone(), TIMEOUT))).await {
            assert_eq!(page.unwrap().len(), 300);
        }
        assert!(began.elapsed() < Duration::from_millis(200), "{:?}", began.elapsed());
    });
}

#[test]
fn a_watch_that_catches_up_gets_every_value() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let watch = || client.watch().prefix(Kind::Config, "{one}/");
        let token = watch().open().await.unwrap().token();
        for n in 0..120 {
            client.config(format!("{{one}}/{n}")).put("text/plain", &[n; 15_000]).await.unwrap();
        }
        let mut watch = watch().since(token).open().await.unwrap();
        for n in 0..120 {
            // The events exceed one response. A gateway puts only those into a page that the opening has read.
            let event = watch.next().now_or_never().expect("the event has been read").unwrap().event;
            let EventKind::Configured { value, .. } = &event.what else { panic!("{event:?}") };
            assert!(value.as_deref() == Some(&[n; 15_000][..]), "value {n} is missing");
        }
    });
}
