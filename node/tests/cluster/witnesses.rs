//! Reads that bring the vote of another replica, and so need no round.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use tokio::time::{Instant, sleep};
use wardlock_client::Client;
use wardlock_node::raft::Timing;
use wardlock_placement::{GroupId, NodeId, ReplicaId, hash_name};
use wardlock_protocol::{Kind, Outcome, Query, RangeEpoch};
use wardlock_wire::{Body, Lane, Op, RelayCall, Response, Witness, raft::Vote};

use crate::support::{Cluster, TIMEOUT, TIMING, acquire, holder_count, key, open_session, paused};

fn shard_of(cluster: &Cluster, name: &str) -> GroupId {
    let map = cluster.hosts[&NodeId(1)].0.map();
    map.owner(hash_name(&map.hash_key, name)).unwrap()
}

fn call(cluster: &Cluster, name: &str, op: Op) -> Body {
    let group = shard_of(cluster, name);
    let epoch = RangeEpoch(cluster.hosts[&NodeId(1)].0.map().groups[&group].epoch.0);
    Body::Shard { group, epoch, timeout_ms: 1_000, op }
}

/// The replica of a group on a node, and its term.
fn replica(cluster: &Cluster, node: NodeId, group: GroupId) -> (ReplicaId, u64) {
    let status = cluster.hosts[&node].0.status().groups.into_iter().find(|status| status.group == group).unwrap();
    (status.replica, status.term)
}

/// The number of held locks with this name or a longer one, by a read of all shards.
async fn listed(client: &Client, name: &str) -> usize {
    let (kind, prefix) = (Kind::Lock, name.to_owned());
    let query = Query::List { kind, prefix, held: Some(true), session: None, after: None, limit: 10 };
    client.raw().list(query, TIMEOUT).await.unwrap().len()
}

#[test]
fn a_client_that_reads_all_shards_collects_the_votes_in_the_same_round_trip() {
    paused(async {
        let mut cluster = Cluster::start().await;
        sleep(Duration::from_secs(30)).await;
        let client = cluster.client().await;
        for stopped in [None, Some(NodeId(3))] {
            if let Some(node) = stopped {
                cluster.stop_node(node).await;
                sleep(Duration::from_secs(30)).await;
            }
            assert!(cluster.leaders().len() > 1);
            // These reads find the leaders, and then the votes.
            for _ in 0..2 {
                listed(&client, "a").await;
            }
            let (before, began) = (cluster.calls.confirms.load(Relaxed), Instant::now());
            listed(&client, "a").await;
            assert_eq!((cluster.calls.confirms.load(Relaxed), began.elapsed()), (before, Duration::from_millis(2)));
        }
    });
}

#[test]
fn a_witness_spares_the_round_only_if_it_makes_a_quorum() {
    for (nodes, needs_round) in [(3, false), (5, true)] {
        paused(async {
            let cluster =
                Cluster { replicas: nodes as u8, aim: nodes as u8, ..Cluster::unstarted(nodes) }.started().await;
            sleep(Duration::from_secs(10)).await;
            let leader = cluster.leader(shard_of(&cluster, "a"));
            for (node, client) in &cluster.own_clients {
                holder_count(client, "a").await;
                let before = cluster.calls.confirms.load(Relaxed);
                holder_count(client, "a").await;
                assert_eq!(
                    cluster.calls.confirms.load(Relaxed) > before,
                    needs_round || *node == leader,
                    "node {node}"
                );
            }
        });
    }
}

#[test]
fn a_witness_counts_only_from_its_own_node_and_for_the_present_leader() {
    paused(async {
        let mut cluster = Cluster::start().await;
        sleep(Duration::from_secs(10)).await;
        let group = shard_of(&cluster, "a");
        let leader = cluster.leader(group);
        let followers = Vec::from_iter(cluster.hosts.keys().copied().filter(|node| *node != leader));
        let [(leading, term), (own, _), (other, _)] =
            [leader, followers[0], followers[1]].map(|node| replica(&cluster, node, group));
        let vote = Vote { term, replica: leading, committed: true };
        let read = call(&cluster, "a", Op::Read(Query::Object { key: key("a") }));
        let witnessed =
            |replica, vote| Body::Witnessed(Witness { replica, vote }, RelayCall::of(read.clone()).unwrap());

        cluster.stop_node(followers[0]).await;
        let sender =
            cluster.network.attach(followers[0], std::sync::Arc::new(wardlock_node::host::HostService::default()));
        for (replica, vote, counts) in [
            (own, vote, true),
            (other, vote, false),
            (leading, vote, false),
            (own, Vote { term: term + 1, ..vote }, false),
            (own, Vote { term: term - 1, ..vote }, false),
            (own, Vote { replica: own, ..vote }, false),
        ] {
            let before = cluster.calls.confirms.load(Relaxed);
            let answer = sender.call(leader, Lane::Client, witnessed(replica, vote)).await;
            assert!(matches!(answer, Ok(Response::Answer(_))), "{answer:?}");
            assert_eq!(cluster.calls.confirms.load(Relaxed) == before, counts, "{replica} with {vote:?}");
        }
    });
}

/// The old leader has long timeouts, so it still believes in its quorum when the others have a new leader.
#[test]
fn a_deposed_leader_serves_no_stale_read_to_a_former_witness() {
    paused(async {
        let (old, reader) = (NodeId(1), NodeId(2));
        let mut cluster = Cluster::start().await;
        cluster.stop_node(old).await;
        cluster.timing = Timing { election_max: 20 * TIMING.election_max, ..TIMING };
        cluster.start_node(old).await;
        sleep(Duration::from_secs(120)).await;
        let mut names = (0..100).map(|number| number.to_string());
        let name = names.find(|name| cluster.leader(shard_of(&cluster, name)) == old).expect("it leads a shard");
        let group = shard_of(&cluster, &name);
        let client = cluster.client().await;
        let session = open_session(&client, 600_000).await;
        client.raw().write(acquire(&client, session, &format!("{{{name}}}/attach"), 0), TIMEOUT).await.unwrap();
        assert_eq!(holder_count(&cluster.own_clients[&reader], &name).await, 0);
        for _ in 0..3 {
            assert_eq!(listed(&client, &name).await, 0);
        }

        *cluster.calls.without_raft.lock().unwrap() = Some(old);
        let direct = cluster.network.attach_client(5_000);
        let write = call(&cluster, &name, Op::Write(acquire(&client, session, &name, 0)));
        let mut is_granted = false;
        for node in [2, 3].repeat(100) {
            let answer = direct.call(NodeId(node), Lane::Client, write.clone()).await;
            is_granted = matches!(answer, Ok(Response::Outcome(Outcome::Granted(_))));
            if is_granted {
                break;
            }
            sleep(Duration::from_millis(20)).await;
        }
        assert!(is_granted && cluster.leader(group) == old, "two replicas believe that they lead");
        assert_eq!(holder_count(&cluster.own_clients[&reader], &name).await, 1);
        assert_eq!(listed(&client, &name).await, 1);
    });
}
