//! The time that requests take, in messages: each takes a millisecond here, and nothing else takes any time.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::{Instant, sleep};
use wardlock_machine::Outcome;

use crate::support::{Cluster, TIMEOUT, acquire, holder_count, open_session, paused};

#[test]
fn a_single_client_never_waits_and_its_first_contact_takes_two_entries() {
    paused(async {
        let cluster = Cluster::start().await;
        sleep(Duration::from_secs(10)).await;
        let client = cluster.client().await;
        let entries = || cluster.calls.appends.load(Ordering::Relaxed) / 2;
        for round in 0..5 {
            let session = open_session(&client, 600_000).await;
            client.raw().keep_alive(session, TIMEOUT).await.expect("an answer");
            let before = entries();
            client
                .raw()
                .write(acquire(&client, session, &format!("{{a}}/{round}"), 0), TIMEOUT)
                .await
                .expect("a grant");
            assert_eq!(entries() - before, 2);
            let (name, began) = (format!("{{a}}/{round}/next"), Instant::now());
            let outcome = client.raw().write(acquire(&client, session, &name, 0), TIMEOUT).await;
            assert!(matches!(outcome, Ok(Outcome::Granted(_))), "{outcome:?}");
            assert_eq!(holder_count(&client, &name).await, 1);
            assert_eq!(began.elapsed(), Duration::from_millis(8), "four messages each");
        }
    });
}

#[test]
fn a_read_asks_one_follower_and_the_other_if_that_is_silent() {
    paused(async {
        let cluster = Cluster::start().await;
        sleep(Duration::from_secs(10)).await;
        let client = cluster.client().await;
        holder_count(&client, "a").await;
        let asked = || cluster.calls.confirms.load(Ordering::Relaxed);
        let nodes: Vec<_> = cluster.hosts.keys().copied().collect();
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            cluster.network.cut(nodes[one], nodes[other]);
            let (before, began) = (asked(), Instant::now());
            for _ in 0..10 {
                holder_count(&client, "a").await;
            }
            assert!(asked() - before <= 11, "{} messages", asked() - before);
            assert!(began.elapsed() <= Duration::from_millis(45), "{:?}", began.elapsed());
            cluster.network.heal();
        }
    });
}
