//! A majority that can talk and write sets the pace of elections, whatever the other disks and links do.

use super::*;
use crate::support::DiskFault;

/// A failover with one split vote.
const FAILOVER: Duration = ms(1_500);
/// Enough shards for some votes to split.
const MANY_SHARDS: u32 = 15;
const HOUR: Duration = Duration::from_secs(3_600);

/// A cluster with a replica of each shard on every node.
async fn settled(nodes: u8, shards: u32) -> (Cluster, Client) {
    let shape = Cluster { replicas: nodes, aim: nodes, shards, ..Cluster::unstarted(nodes.into()) };
    let cluster = Cluster { timing: DEFAULTS, fsync: ms(2), ..shape }.started().await;
    let client = cluster.client().await;
    sleep(SETTLE).await;
    (cluster, client)
}

async fn write_for(client: &Client, time: Duration) {
    let until = Instant::now() + time;
    while Instant::now() < until {
        write_all(client).await;
        sleep(ms(250)).await;
    }
}

/// The number of groups that the nodes other than `without` lead.
fn led_groups(cluster: &Cluster, without: NodeId) -> usize {
    let others = cluster.hosts.iter().filter(|(node, _)| **node != without);
    others.map(|(node, (host, _))| host.status().groups.iter().filter(|it| it.leader == Some(*node)).count()).sum()
}

/// Kills one node of five, a short and a long time after another one's fault has begun, and measures each outage.
fn outages_beside(
    fault: impl Fn(&Cluster, NodeId),
    measure: impl AsyncFn(&Cluster, &Client) -> Duration,
) -> Vec<Duration> {
    let outage = |(victim, seconds)| {
        paused(async {
            let (mut cluster, client) = settled(5, MANY_SHARDS).await;
            fault(&cluster, NodeId(5));
            write_for(&client, Duration::from_secs(seconds)).await;
            cluster.stop_node(NodeId(victim)).await;
            measure(&cluster, &client).await
        })
    };
    [(1, 0), (2, 3), (3, 12), (4, 15)].map(outage).to_vec()
}

async fn until_written(_: &Cluster, client: &Client) -> Duration {
    write_all(client).await
}

async fn until_elected(cluster: &Cluster, _: &Client) -> Duration {
    let began = Instant::now();
    while led_groups(cluster, NodeId(0)) < 1 + MANY_SHARDS as usize && began.elapsed() < SETTLE {
        sleep(ms(10)).await;
    }
    began.elapsed()
}

#[test]
fn one_hung_disk_of_five_does_not_delay_a_failover() {
    let hang = |cluster: &Cluster, node| cluster.set_disk_fault(node, DiskFault::HangsUntil(Instant::now() + HOUR));
    let outages = outages_beside(hang, until_written);
    assert!(outages.iter().all(|outage| *outage < FAILOVER), "{outages:?}");
}

#[test]
fn one_slow_disk_of_five_does_not_delay_a_failover() {
    let outages = outages_beside(|cluster, node| cluster.set_disk_fault(node, DiskFault::Slow(ms(900))), until_written);
    assert!(outages.iter().all(|outage| *outage < FAILOVER), "{outages:?}");
}

#[test]
fn one_slow_link_of_five_does_not_delay_a_failover() {
    // A write would also count the round trips that its client spends on asking the distant node for the leader.
    let outages = outages_beside(|cluster, node| cluster.network.delay_node(node, ms(450)), until_elected);
    assert!(outages.iter().all(|outage| *outage < FAILOVER), "{outages:?}");
}

#[test]
fn service_returns_with_the_disks_after_all_have_hung() {
    let delay = |(nodes, hang_ms, loses_node)| {
        paused(async {
            let (mut cluster, client) = settled(nodes, MANY_SHARDS).await;
            write_all(&client).await;
            if loses_node {
                cluster.stop_node(NodeId(1)).await;
            }
            let end = Instant::now() + ms(hang_ms);
            cluster.hosts.keys().for_each(|node| cluster.set_disk_fault(*node, DiskFault::HangsUntil(end)));
            write_all(&client).await;
            // Elections that began during the hang can depose a leader after its first write.
            write_all(&client).await;
            end.elapsed()
        })
    };
    let cases = [(3, 7_000, false), (3, 12_000, false), (3, 12_400, true), (5, 12_700, false), (5, 20_000, true)];
    let delays = cases.map(delay);
    assert!(delays.iter().all(|delay| *delay < FAILOVER), "{delays:?}");
}

#[test]
fn a_node_with_a_hung_disk_hands_over_every_group() {
    paused(async {
        let (cluster, client) = settled(3, SHARDS).await;
        let hung = cluster.leader(PLACEMENT);
        cluster.set_disk_fault(hung, DiskFault::HangsUntil(Instant::now() + HOUR));
        write_for(&client, SETTLE).await;
        assert_eq!(led_groups(&cluster, hung), 1 + SHARDS as usize);
        let before = terms(&cluster);
        write_for(&client, SETTLE).await;
        assert_eq!(terms(&cluster), before, "leaderships swing");
    });
}

/// Each relapse lengthens the time for which a node is avoided, so soon all three are.
#[test]
fn a_node_that_is_slow_now_hands_over_to_one_that_has_recovered() {
    paused(async {
        let (cluster, client) = settled(3, SHARDS).await;
        let mut led = Vec::new();
        for slow in [1, 2, 3, 1, 2, 3, 1, 2, 3].map(NodeId) {
            cluster.set_disk_fault(slow, DiskFault::Slow(ms(150)));
            write_for(&client, Duration::from_secs(12)).await;
            led.push(cluster.leaders()[&slow]);
            cluster.set_disk_fault(slow, DiskFault::Slow(Duration::ZERO));
        }
        assert_eq!(led, [0; 9]);
    });
}

/// After the loss of node 3, both other nodes measure the long round trip, and each transfer stops a shard for seconds.
#[test]
fn no_leadership_returns_to_a_distant_node_that_the_majority_needs() {
    paused(async {
        let (mut cluster, client) = settled(3, SHARDS).await;
        cluster.network.delay_node(NodeId(1), ms(497));
        sleep(Duration::from_secs(20)).await;
        cluster.stop_node(NodeId(3)).await;
        write_all(&client).await;
        sleep(SETTLE).await;
        let before = terms(&cluster);
        write_for(&client, 2 * SETTLE).await;
        assert_eq!((cluster.leaders()[&NodeId(1)], terms(&cluster)), (0, before));
    });
}
