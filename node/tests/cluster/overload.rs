//! A flood is refused in time, and other clients pass it.

use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep};
use wardlock_client::Error;
use wardlock_link::memory::LinkConditions;
use wardlock_protocol::{Command, Outcome};

use crate::support::{Cluster, TIMEOUT, acquire, heavy_acquire, holder_count, key, open_session, paused};

/// With a round trip of 100 ms, the shard takes a few hundred of these acquires in its first second.
#[test]
fn a_flood_delays_neither_a_modest_client_nor_a_release() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        sleep(TIMEOUT).await;
        let (flood, modest) = (open_session(&client, 600_000).await, open_session(&client, 600_000).await);
        let write = async |command| client.raw().write(command, TIMEOUT).await.unwrap();
        write(acquire(&client, modest, "{one}/first", 0)).await;
        let Outcome::Granted(held) = write(acquire(&client, flood, "{one}/held", 0)).await else { panic!() };
        cluster
            .network
            .set_conditions(LinkConditions { delay: Duration::from_millis(50), ..LinkConditions::default() });

        let name = |n| format!("{{one}}/{n}");
        let flooding = join_all(
            (0..3_000).map(|n| client.raw().write(heavy_acquire(&client, flood, &name(n)), Duration::from_secs(2))),
        );
        let others = async {
            sleep(Duration::from_millis(50)).await;
            let (began, request) = (Instant::now(), client.raw().new_request_id());
            let release = write(Command::Release { request, key: key("{one}/held"), lock_id: held.lock_id });
            let both = join(release, write(acquire(&client, modest, "{one}/modest", 0))).await;
            assert!(matches!(both, (Outcome::Released, Outcome::Granted(_))), "{both:?}");
            assert!(began.elapsed() < Duration::from_millis(450), "{:?}", began.elapsed());
        };
        let (outcomes, ()) = join(flooding, others).await;
        let refused = Vec::from_iter((0..3_000).filter(|n| outcomes[*n] == Err(Error::Overloaded)));
        assert!(!refused.is_empty() && outcomes.iter().flatten().count() > 100, "the last got {:?}", outcomes.last());
        let holders = join_all(refused.iter().map(async |n| holder_count(&client, &name(*n)).await)).await;
        assert_eq!(holders.iter().sum::<usize>(), 0, "a refused acquire is never proposed");
    });
}

#[test]
fn with_slow_disks_a_write_that_would_commit_too_late_is_refused() {
    paused(async {
        let cluster = Cluster { fsync: Duration::from_millis(200), ..Cluster::unstarted(3) }.started().await;
        sleep(Duration::from_secs(20)).await;
        let client = cluster.client().await;
        let session = open_session(&client, 600_000).await;
        let write = async |n: u64, timeout_ms| {
            sleep(Duration::from_millis(50 * n)).await;
            let command = acquire(&client, session, &format!("{{a}}{n}-{timeout_ms}"), 0);
            client.raw().write(command, Duration::from_millis(timeout_ms)).await
        };
        let (patient, hasty) =
            join(join_all((0..100).map(|n| write(n, 2_000))), join_all((60..90).map(|n| write(n, 150)))).await;
        assert!(patient.iter().all(|outcome| matches!(outcome, Ok(Outcome::Granted(_)))), "{patient:?}");
        assert!(hasty.iter().all(|outcome| *outcome == Err(Error::Overloaded)), "{hasty:?}");
    });
}

#[test]
fn disks_that_are_slower_than_the_lease_depose_no_leader() {
    paused(async {
        let cluster = Cluster { fsync: Duration::from_millis(700), ..Cluster::unstarted(3) }.started().await;
        sleep(Duration::from_secs(20)).await;
        let client = cluster.client().await;
        let terms =
            || Vec::from_iter(cluster.hosts.values().flat_map(|(host, _)| host.status().groups).map(|it| it.term));
        let (before, session) = (terms(), crate::support::open_session(&client, 600_000).await);
        for number in 0..10 {
            let outcome = client
                .raw()
                .write(crate::support::acquire(&client, session, &format!("{{a}}{number}"), 0), TIMEOUT)
                .await;
            assert!(matches!(outcome, Ok(Outcome::Granted(_))), "{outcome:?}");
        }
        assert_eq!(terms(), before);
    });
}
