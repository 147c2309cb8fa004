//! The time that requests take, in messages and fsyncs: nothing else takes any time here.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::{Instant, sleep};
use wardlock_client::{Client, internal::session_id_for};
use wardlock_link::memory::LinkConditions;
use wardlock_placement::{hash_name, hash_session};
use wardlock_protocol::{ClientInfo, Command, Metadata, Millis, Outcome, SessionId};

use crate::support::{Cluster, TIMEOUT, acquire, holder_count, key, open_session, paused};

/// Opens a session whose home is the shard of `{a}`, or another one.
async fn open_with_home(client: &Client, is_at_home: bool) -> SessionId {
    let map = client.raw().shard_map();
    let shard = map.owner(hash_name(&map.hash_key, "{a}"));
    let draw = || client.raw().new_session_id();
    let session = match is_at_home {
        true => session_id_for(&map, &key("{a}").name, draw),
        false => std::iter::repeat_with(draw).find(|id| map.owner(hash_session(&map.hash_key, id.0)) != shard).unwrap(),
    };
    let holder = ClientInfo { client_id: "test".to_owned(), ttl: Millis(600_000), metadata: Metadata::new() };
    client.raw().write(Command::OpenSession { session, holder }, TIMEOUT).await.unwrap();
    session
}

#[test]
fn a_single_client_never_waits_and_its_first_contact_takes_a_second_entry_only_away_from_home() {
    paused(async {
        let cluster = Cluster::start().await;
        sleep(Duration::from_secs(10)).await;
        let client = cluster.client().await;
        let entries = || cluster.calls.appends.load(Ordering::Relaxed) / 2;
        for round in 0..5 {
            let is_at_home = round % 2 == 0;
            let session = open_with_home(&client, is_at_home).await;
            client.raw().keep_alive(session, TIMEOUT).await.expect("an answer");
            let before = entries();
            client
                .raw()
                .write(acquire(&client, session, &format!("{{a}}/{round}"), 0), TIMEOUT)
                .await
                .expect("a grant");
            assert_eq!(entries() - before, if is_at_home { 1 } else { 2 });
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

#[test]
fn a_leader_that_is_short_of_cores_batches_for_one_follower_and_outlives_the_loss_of_either() {
    paused(async {
        let cluster = Cluster::start().await;
        sleep(Duration::from_secs(10)).await;
        let client = cluster.client().await;
        let session = open_with_home(&client, true).await;
        let map = client.raw().shard_map();
        let leader = cluster.leader(map.owner(hash_name(&map.hash_key, "{a}")).unwrap());
        let followers = Vec::from_iter(cluster.hosts.keys().copied().filter(|node| *node != leader));
        let mut names = (0..).map(|number| format!("{{a}}/{number}"));
        // Returns the appends for this many writes, and the time of the slowest.
        let mut write = async |count| {
            let (before, mut slowest) = (cluster.calls.appends.load(Ordering::Relaxed), Duration::ZERO);
            for name in names.by_ref().take(count) {
                let began = Instant::now();
                client.raw().write(acquire(&client, session, &name, 0), TIMEOUT).await.expect("a grant");
                slowest = slowest.max(began.elapsed());
            }
            (cluster.calls.appends.load(Ordering::Relaxed) - before, slowest.as_millis())
        };
        // One follower misses a commit.
        let mut after_delay = async || {
            cluster.network.hold(followers[1]);
            write(1).await;
            cluster.network.heal();
            write(40).await
        };
        assert_eq!(after_delay().await, (80, 4));

        let began = Instant::now();
        cluster.hosts[&leader].0.watch_thread(Box::new(move || began.elapsed() / 2));
        sleep(Duration::from_secs(1)).await;
        let (appends, slowest) = after_delay().await;
        assert!(appends <= 52 && slowest == 4, "{appends} appends, {slowest} ms");

        for follower in followers {
            cluster.network.cut(leader, follower);
            let (_, slowest) = write(40).await;
            assert!(slowest <= 10, "{slowest} ms without node {follower}");
            cluster.network.heal();
            sleep(Duration::from_secs(2)).await;
            write(40).await;
        }
    });
}

const ROUND_TRIP: Duration = Duration::from_millis(20);
const FSYNC: Duration = Duration::from_millis(7);

/// The round trips and the fsyncs of a call. No other sum of the two gives the same time.
async fn cost<T>(call: impl Future<Output = T>) -> ((u32, u32), T) {
    let began = Instant::now();
    let result = call.await;
    let mut sums = (0..7).flat_map(|trips| (0..7).map(move |syncs| (trips, syncs)));
    let sum = sums.find(|(trips, syncs)| *trips * ROUND_TRIP + *syncs * FSYNC == began.elapsed());
    (sum.unwrap_or_else(|| panic!("a call has waited for something else: {:?}", began.elapsed())), result)
}

#[test]
fn a_call_costs_only_its_round_trips_and_fsyncs_alone_and_among_others() {
    for others in [0, 12] {
        paused(async {
            let cluster = Cluster { fsync: FSYNC, ..Cluster::unstarted(3) }.started().await;
            sleep(Duration::from_secs(10)).await;
            cluster.network.set_conditions(LinkConditions { delay: ROUND_TRIP / 2, ..LinkConditions::default() });
            let client = cluster.client().await;
            for other in 0..others {
                let (session, client) = (open_session(&client, 600_000).await, client.clone());
                tokio::spawn(async move {
                    loop {
                        client
                            .raw()
                            .write(acquire(&client, session, &format!("{{a}}/other/{other}"), 0), TIMEOUT)
                            .await
                            .unwrap();
                        holder_count(&client, "{a}").await;
                    }
                });
            }
            let write = async |command| client.raw().write(command, TIMEOUT).await.unwrap();
            holder_count(&client, "{a}").await;
            for round in 0..5 {
                let (name, holder, waiter) = (
                    format!("{{a}}/{round}"),
                    open_with_home(&client, round % 2 == 0).await,
                    open_session(&client, 600_000).await,
                );
                // Another home is one more round trip away, unless the same node leads it.
                let expected: &[_] = if round % 2 == 0 { &[(2, 1)] } else { &[(3, 2), (4, 2)] };
                let (first_use, _) = cost(write(acquire(&client, holder, "{a}", 0))).await;
                assert!(expected.contains(&first_use), "{first_use:?}");
                let (acquired, Outcome::Granted(grant)) = cost(write(acquire(&client, holder, &name, 0))).await else {
                    panic!()
                };
                assert_eq!(acquired, (2, 1));
                assert_eq!(cost(holder_count(&client, &name)).await, ((2, 0), 1));
                for gateway in cluster.own_clients.values() {
                    holder_count(gateway, &name).await;
                    assert_eq!(cost(holder_count(gateway, &name)).await, ((1, 0), 1));
                }
                let mut waiting = Box::pin(write(acquire(&client, waiter, &name, 10_000)));
                assert!(tokio::time::timeout(8 * ROUND_TRIP, &mut waiting).await.is_err());
                let release = Command::Release {
                    request: client.raw().new_request_id(),
                    key: key(&name),
                    lock_id: grant.lock_id,
                };
                let (handover, (granted, _)) = cost(async { tokio::join!(waiting, write(release)) }).await;
                assert!(handover == (2, 1) && matches!(granted, Outcome::Granted(_)), "{handover:?}");
            }
        });
    }
}
