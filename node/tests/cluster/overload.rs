//! A flood is refused in time, and other clients pass it.

use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep};
use wardlock_client::Error;
use wardlock_link::memory::LinkConditions;
use wardlock_machine::{Command, Outcome};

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
