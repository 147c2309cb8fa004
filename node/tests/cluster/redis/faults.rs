//! The Redis front when shards or answers are lost.

use futures_util::future::join_all;
use wardlock_placement::{NodeId, hash_name};

use super::*;

#[test]
fn the_watchdog_keeps_the_locks_of_all_shards_that_have_a_majority() {
    paused(async {
        let mut cluster = Cluster::of(5).await;
        let (server, map) = (gateway(&cluster, 901).await, cluster.client().await.raw().shard_map());
        let names = Vec::from_iter((0..100).map(|number| format!("k{number}")));
        for name in &names {
            assert_eq!(ask(&server, &LOCK.replace(" a ", &format!(" {name} "))).await, LOCKED);
        }
        let nodes_of = |name: &str| map.replicas(map.owner(hash_name(&map.hash_key, name)).unwrap()).map(|it| it.node);
        let dead: Vec<NodeId> = nodes_of("k0").take(2).collect();
        for node in &dead {
            cluster.stop_node(*node).await;
        }
        let batch = format!(
            "EVALSHA 6a3d31570dc6f4b0bd32bcdc8e75667747c6f635 100 {} 30000{}",
            names.join(" "),
            " me".repeat(100)
        );
        for _ in 0..5 {
            millis(10_000).await;
            assert_eq!(timeout(Duration::from_secs(2), ask(&server, &batch)).await.unwrap(), "*100");
        }
        let healthy =
            Vec::from_iter(names.iter().filter(|name| nodes_of(name).filter(|it| dead.contains(it)).count() < 2));
        assert!(!healthy.is_empty());
        for name in healthy {
            assert_eq!(ask(&server, &format!("DEL {name}")).await, ":1");
            assert_eq!(ask(&server, &format!("SET {name} v NX EX 80000")).await, "+OK");
        }
    });
}

#[test]
fn a_release_whose_answer_is_lost_never_says_that_the_key_was_gone() {
    paused(async {
        let cluster = Cluster::start().await;
        let server = &gateway(&cluster, 901).await;
        let all = |command: &'static str| {
            join_all(
                (0..600)
                    .map(move |number| async move { ask(server, &command.replace('#', &number.to_string())).await }),
            )
        };
        assert!(all("SETNX {a}# v").await.iter().all(|reply| reply == ":1"));
        let (replies, ()) = tokio::join!(all("DELEX {a}# IFEQ v"), async {
            // The reads are answered, and the releases are being committed.
            millis(6).await;
            cluster.network.mute_client(901);
            millis(100).await;
            cluster.network.unmute_client(901);
        });
        let replies = BTreeSet::from_iter(replies.iter().map(|reply| reply.split(": ").next().unwrap()));
        assert!(replies.contains("-ERR outcome unknown") && !replies.contains(":0"), "{replies:?}");
    });
}
