//! The link over real sockets: calls, identities, and the loss of connections.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use wardlock_link::{
    CallError, Transport,
    quic::{BindError, DialError, Endpoint, LinkConfig},
    tls::Identity,
};
use wardlock_placement::{GroupId, MapVersion, NodeId};
use wardlock_wire::{Body, Lane, Refusal, Response, Status, Vitals};

use crate::{authority::Authority, support::*};

fn done() -> Body {
    Body::Transfer { group: GroupId(1), to: NodeId(1) }
}

fn numbered(number: u64) -> Body {
    Body::Map { known: MapVersion(number), wait_ms: 0 }
}

#[tokio::test]
async fn a_client_calls_a_node_and_is_no_node() {
    let authority = Authority::new();
    let (server, service) = node(&authority, 7, here());
    let client = client(&authority);
    assert_eq!(client.connect_seed(&address(&server)).await.unwrap(), NodeId(7));
    assert_eq!(client.call(NodeId(7), Lane::Client, done()).await, Ok(Response::Done));
    assert_eq!(service.peers.lock().unwrap()[0].node, None);
    // Clients have no lanes for logs and snapshots.
    assert!(matches!(client.call(NodeId(7), Lane::Bulk, done()).await, Err(CallError::NotSent(_))));
    assert!(matches!(client.call(NodeId(8), Lane::Client, done()).await, Err(CallError::NotSent(_))));
    client.close().await;
    until("the service sees the end", || service.closed.lock().unwrap().len() == 1).await;
}

#[tokio::test]
async fn a_client_has_one_handshake_at_a_time_with_a_slow_node() {
    let slow = tokio::net::UdpSocket::bind(here()).await.unwrap();
    let (client, at) = (client(&Authority::new()), slow.local_addr().unwrap().to_string());
    let (mut handshakes, mut packet) = (BTreeSet::new(), [0; 1_500]);
    let listen = async {
        client.set_peer(NodeId(7), at.clone());
        for _ in 0..4 {
            slow.recv(&mut packet).await.unwrap();
            // The connection id follows the flags, the version and its own length.
            handshakes.insert(packet[6..][..packet[5].into()].to_vec());
        }
    };
    tokio::select! {
        biased;
        _ = join_all([client.connect_seed(&at), client.connect_seed(&at)]) => panic!("the node has not answered"),
        () = listen => assert_eq!(handshakes.len(), 1),
    }
}

#[tokio::test]
async fn ten_thousand_calls_share_a_connection() {
    let authority = Authority::new();
    let (server, service) = node(&authority, 1, here());
    let client = client(&authority);
    client.connect_seed(&address(&server)).await.unwrap();
    let calls = (0..10_000).map(|n| client.call(NodeId(1), Lane::Client, numbered(n)));
    let answers = join_all(calls).await;
    for (number, answer) in (0..).zip(answers) {
        assert_eq!(answer, Err(CallError::Refused(Refusal::NoReplica { map: MapVersion(number) })));
    }
    assert_eq!(service.calls.load(Ordering::Relaxed), 10_000);
    assert_eq!(server.connections(), 1);
}

/// If more replies are due than may wait to be sent, some calls get `Overloaded`, and the connection stays.
#[tokio::test]
async fn large_replies_beyond_the_limit_are_refused_one_by_one() {
    let authority = Authority::new();
    let (server, service) = node(&authority, 1, here());
    let client = client(&authority);
    client.connect_seed(&address(&server)).await.unwrap();
    let calls = (0..100).map(|_| client.call(NodeId(1), Lane::Client, Body::Status));
    let answering = async {
        until("all have asked", || service.held.lock().unwrap().len() == 100).await;
        for reply in std::mem::take(&mut *service.held.lock().unwrap()) {
            let (node, version, groups) = (NodeId(1), "x".repeat(1 << 20), Vec::new());
            reply.send(Ok(Response::Status(Status { node, version, groups, vitals: Vitals::default() })));
        }
    };
    let (answers, ()) = tokio::join!(join_all(calls), answering);
    let refused = answers.iter().filter(|answer| **answer == Err(CallError::Refused(Refusal::Overloaded))).count();
    let answered = answers.iter().filter(|answer| answer.is_ok()).count();
    assert_eq!(answered + refused, 100, "{:?}", answers.iter().find(|answer| answer.is_err()));
    assert!(answered >= 8 && refused > 0, "{answered} were answered");
    assert_eq!(client.call(NodeId(1), Lane::Client, done()).await, Ok(Response::Done));
    assert_eq!(server.connections(), 1);
}

#[tokio::test]
async fn two_nodes_share_the_connection_that_one_of_them_dialed() {
    let authority = Authority::new();
    let (one, service_one) = node(&authority, 1, here());
    let (two, service_two) = node(&authority, 2, here());
    // Only one of them knows the other's address.
    two.set_peer(NodeId(1), address(&one));
    until("connected", || one.is_connected(NodeId(2)) && two.is_connected(NodeId(1))).await;
    for lane in Lane::ALL {
        assert_eq!(one.call(NodeId(2), lane, done()).await, Ok(Response::Done), "{lane:?}");
        assert_eq!(two.call(NodeId(1), lane, done()).await, Ok(Response::Done), "{lane:?}");
    }
    assert_eq!(service_one.peers.lock().unwrap()[0].node, Some(NodeId(2)));
    assert_eq!(service_two.peers.lock().unwrap()[0].node, Some(NodeId(1)));
    assert_eq!(one.peers(), vec![(NodeId(2), true)]);
    // A node calls its own service without a network.
    assert_eq!(one.call(NodeId(1), Lane::Client, done()).await, Ok(Response::Done));
}

#[tokio::test]
async fn simultaneous_dials_end_in_one_connection() {
    let authority = Authority::new();
    let (one, _) = node(&authority, 1, here());
    let (two, _) = node(&authority, 2, here());
    let (one_at, two_at) = (address(&one), address(&two));
    let (a, b) = tokio::join!(one.connect_seed(&two_at), two.connect_seed(&one_at));
    assert_eq!((a.unwrap(), b.unwrap()), (NodeId(2), NodeId(1)));
    one.set_peer(NodeId(2), address(&two));
    two.set_peer(NodeId(1), address(&one));
    until("one connection", || one.connections() == 1 && two.connections() == 1).await;
    sleep(Duration::from_millis(1_300)).await;
    assert_eq!((one.connections(), two.connections()), (1, 1));
    assert_eq!(one.call(NodeId(2), Lane::Urgent, done()).await, Ok(Response::Done));
    assert_eq!(two.call(NodeId(1), Lane::Urgent, done()).await, Ok(Response::Done));
}

#[tokio::test]
async fn a_large_message_passes_and_does_not_hold_up_the_others() {
    use bytes::Bytes;
    use wardlock_placement::ReplicaId;
    use wardlock_wire::raft::RaftRequest;
    let authority = Authority::new();
    let (one, _) = node(&authority, 1, here());
    let (two, _) = node(&authority, 2, here());
    one.set_peer(NodeId(2), address(&two));
    until("connected", || one.is_connected(NodeId(2))).await;
    let data = Bytes::from(vec![7; 40 << 20]);
    let request = RaftRequest::SnapshotPart { last: None, offset: 0, data };
    let body = Body::Raft { group: GroupId(1), from: ReplicaId(1), to: ReplicaId(2), request };
    let snapshot = one.call(NodeId(2), Lane::Bulk, body.clone());
    assert_eq!(one.call(NodeId(2), Lane::Urgent, done()).await, Ok(Response::Done));
    assert_eq!(snapshot.await, Err(CallError::Refused(Refusal::Overloaded)));
    // A message that does not fit into its lane is not sent, and the connection stays.
    assert!(matches!(one.call(NodeId(2), Lane::Append, body).await, Err(CallError::NotSent(_))));
    assert_eq!(one.call(NodeId(2), Lane::Append, done()).await, Ok(Response::Done));
}

#[tokio::test]
async fn another_authority_is_refused() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let (server, service) = node(&ours, 1, here());
    let stranger = Endpoint::client(&theirs.client(), CLUSTER, LinkConfig::default()).unwrap();
    let refused = stranger.connect_seed(&address(&server)).await;
    assert!(matches!(refused, Err(DialError::Certificate(_))), "{refused:?}");
    assert_eq!((server.connections(), service.calls.load(Ordering::Relaxed)), (0, 0));
}

#[tokio::test]
async fn another_node_at_the_address_is_refused() {
    let authority = Authority::new();
    let (server, _) = node(&authority, 1, here());
    let (dialer, _) = node(&authority, 3, here());
    dialer.set_peer(NodeId(2), address(&server));
    sleep(Duration::from_millis(500)).await;
    assert!(!dialer.is_connected(NodeId(2)) && !dialer.is_connected(NodeId(1)));
    assert_eq!(dialer.peers(), vec![(NodeId(2), false)]);
    // A client's certificate is not valid for a node.
    let taken = Endpoint::bind(
        here(),
        &authority.client(),
        CLUSTER,
        NodeId(2),
        Arc::new(Echo::default()),
        LinkConfig::default(),
    );
    assert!(matches!(taken, Err(BindError::WrongIdentity { .. })));
}

#[tokio::test]
async fn another_cluster_and_oneself_are_refused_with_the_reason() {
    let authority = Authority::new();
    let (server, _) = node(&authority, 1, here());
    let lost = Endpoint::client(&authority.client(), "production", LinkConfig::default()).unwrap();
    match lost.connect_seed(&address(&server)).await {
        Err(DialError::Refused(why)) => assert!(why.contains("production") && why.contains("test"), "{why}"),
        other => panic!("{other:?}"),
    }
    assert!(matches!(server.connect_seed(&address(&server)).await, Err(DialError::Myself)));
    let unresolved = server.connect_seed("no such host").await;
    assert!(matches!(unresolved, Err(DialError::Resolve { .. })), "{unresolved:?}");
}

#[tokio::test]
async fn the_clients_are_limited() {
    let authority = Authority::new();
    let service = Arc::new(Echo::default());
    let config = LinkConfig { clients: 1, ..LinkConfig::default() };
    let server = Endpoint::bind(here(), &authority.node(1), CLUSTER, NodeId(1), service, config).unwrap();
    let (first, second) = (client(&authority), client(&authority));
    first.connect_seed(&address(&server)).await.unwrap();
    assert!(matches!(second.connect_seed(&address(&server)).await, Err(DialError::Refused(_))));
    first.close().await;
    until("the connection has ended", || server.connections() == 0).await;
    second.connect_seed(&address(&server)).await.unwrap();
}

#[tokio::test]
async fn a_port_in_use_is_named() {
    let authority = Authority::new();
    let (server, service) = node(&authority, 1, here());
    let taken = server.local_address().unwrap();
    match Endpoint::bind(taken, &authority.node(1), CLUSTER, NodeId(1), service, LinkConfig::default()) {
        Err(error @ BindError::InUse(_)) => assert!(error.to_string().contains(&taken.to_string())),
        _ => panic!("bound twice"),
    }
}

#[tokio::test]
async fn calls_are_lost_with_their_connection() {
    let authority = Authority::new();
    let (server, service) = node(&authority, 1, here());
    let client = client(&authority);
    client.connect_seed(&address(&server)).await.unwrap();
    let waiting = client.call(NodeId(1), Lane::Client, Body::Status);
    until("arrived", || service.held.lock().unwrap().len() == 1).await;
    drop(server);
    let answer = timeout(AMPLE, waiting).await.unwrap();
    assert_eq!(answer, Err(CallError::Lost));
    until("gone", || !client.is_connected(NodeId(1))).await;
    assert!(matches!(client.call(NodeId(1), Lane::Client, done()).await, Err(CallError::NotSent(_))));
}

#[tokio::test]
async fn a_stopping_node_delivers_what_it_has_answered() {
    let authority = Authority::new();
    let (server, service) = node(&authority, 1, here());
    let client = client(&authority);
    client.connect_seed(&address(&server)).await.unwrap();
    let waiting: Vec<_> = (0..1_000).map(|_| client.call(NodeId(1), Lane::Client, Body::Status)).collect();
    until("arrived", || service.held.lock().unwrap().len() == 1_000).await;
    for reply in service.held.lock().unwrap().drain(..) {
        reply.send(Ok(Response::Done));
    }
    server.close().await;
    for answer in join_all(waiting).await {
        assert_eq!(answer, Ok(Response::Done));
    }
}

/// A node in its own runtime, which a test can kill without a goodbye.
struct KillableNode(tokio::runtime::Runtime, Endpoint);

impl KillableNode {
    fn start(identity: &Identity, at: SocketAddr, peer: Option<(NodeId, String)>) -> KillableNode {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let node = identity.node().unwrap();
        let endpoint = runtime.block_on(async {
            let service = Arc::new(Echo::default());
            // The port of a killed node is free only after its socket is closed.
            let began = Instant::now();
            loop {
                match Endpoint::bind(at, identity, CLUSTER, node, service.clone(), patient()) {
                    Err(BindError::InUse(_)) if began.elapsed() < AMPLE => sleep(Duration::from_millis(5)).await,
                    bound => return bound.unwrap(),
                }
            }
        });
        if let Some((node, address)) = peer {
            endpoint.set_peer(node, address);
        }
        KillableNode(runtime, endpoint)
    }

    /// Like SIGKILL: the tasks vanish, nothing more is sent, and the socket is closed.
    fn kill(self) {
        self.0.shutdown_timeout(AMPLE);
        drop(self.1);
    }
}

async fn calls_succeed(from: &Endpoint, to: NodeId) {
    let flows = async {
        while from.call(to, Lane::Client, done()).await != Ok(Response::Done) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(AMPLE, flows).await.expect("all calls fail");
}

#[tokio::test]
async fn a_killed_and_restarted_node_is_noticed_by_clients_before_the_idle_timeout() {
    let authority = Authority::new();
    let identity = authority.node(1);
    let start = move |at| {
        let identity = identity.clone();
        tokio::task::spawn_blocking(move || KillableNode::start(&identity, at, None))
    };
    let first = start(here()).await.unwrap();
    let at = first.1.local_address().unwrap();
    let client = client(&authority);
    client.set_peer(NodeId(1), at.to_string());
    until("connected", || client.is_connected(NodeId(1))).await;
    let waiting = client.call(NodeId(1), Lane::Client, Body::Status);
    // This call follows the other one on its lane, so both have arrived.
    calls_succeed(&client, NodeId(1)).await;

    tokio::task::spawn_blocking(move || first.kill()).await.unwrap();
    let second = start(at).await.unwrap();
    calls_succeed(&client, NodeId(1)).await;
    assert_eq!(timeout(AMPLE, waiting).await.expect("not noticed"), Err(CallError::Lost));
    tokio::task::spawn_blocking(move || second.kill()).await.unwrap();
}

#[tokio::test]
async fn a_call_to_a_slow_node_waits() {
    let authority = Authority::new();
    // On this thread, the node cannot be starved while the client runs.
    let (server, service) = node(&authority, 1, here());
    let client = client(&authority);
    client.connect_seed(&address(&server)).await.unwrap();
    // The service holds this call back, while QUIC goes on.
    let mut waiting = client.call(NodeId(1), Lane::Client, Body::Status);
    until("arrived", || service.held.lock().unwrap().len() == 1).await;
    let early = timeout(Duration::from_secs(2), &mut waiting).await;
    assert!(early.is_err(), "a slow answer must not time out: {early:?}");
    service.held.lock().unwrap().remove(0).send(Ok(Response::Done));
    assert_eq!(waiting.await, Ok(Response::Done));
}

/// The unit tests of `peer_timeout.rs` check the exact time.
#[tokio::test]
async fn a_call_to_a_frozen_node_ends_before_the_idle_timeout() {
    let authority = Authority::new();
    let identity = authority.node(1);
    let started = tokio::task::spawn_blocking(move || KillableNode::start(&identity, here(), None));
    let peer = started.await.unwrap();
    let client = client(&authority);
    client.set_peer(NodeId(1), peer.1.local_address().unwrap().to_string());
    calls_succeed(&client, NodeId(1)).await;
    let waiting = client.call(NodeId(1), Lane::Client, Body::Status);

    // Its only thread hangs until the call has ended.
    let (resume, frozen) = std::sync::mpsc::channel::<()>();
    peer.0.spawn(async move { frozen.recv() });
    assert_eq!(timeout(AMPLE, waiting).await.expect("not noticed"), Err(CallError::Lost));
    drop(resume);
    calls_succeed(&client, NodeId(1)).await;
    tokio::task::spawn_blocking(move || peer.kill()).await.unwrap();
}

#[tokio::test]
async fn a_killed_and_restarted_node_is_noticed_by_nodes_before_the_idle_timeout() {
    let authority = Authority::new();
    for (mine, its) in [(1, 2), (2, 1)] {
        let (own, _) = node(&authority, mine, here());
        let (identity, own_at) = (authority.node(its), address(&own));
        let start = move |at| {
            let (identity, peer) = (identity.clone(), (NodeId(mine), own_at.clone()));
            tokio::task::spawn_blocking(move || KillableNode::start(&identity, at, Some(peer)))
        };
        let first = start(here()).await.unwrap();
        let at = first.1.local_address().unwrap();
        own.set_peer(NodeId(its), at.to_string());
        calls_succeed(&own, NodeId(its)).await;
        tokio::task::spawn_blocking(move || first.kill()).await.unwrap();
        // Long enough for the longest pause between attempts.
        sleep(Duration::from_millis(1_500)).await;
        let second = start(at).await.unwrap();
        calls_succeed(&own, NodeId(its)).await;
        calls_succeed(&second.1, NodeId(mine)).await;
        tokio::task::spawn_blocking(move || second.kill()).await.unwrap();
    }
}

#[tokio::test]
async fn a_node_whose_name_does_not_resolve_is_dialed_at_its_last_address() {
    let authority = Authority::new();
    let ((node, _), client) = (node(&authority, 1, here()), client(&authority));
    client.connect_seed(&address(&node)).await.unwrap();
    client.remove_peer(NodeId(1));
    assert!(!client.is_connected(NodeId(1)));
    // The empty label fails the lookup without a query.
    client.set_peer(NodeId(1), "no..name:1".to_owned());
    until("it connects again", || client.is_connected(NodeId(1))).await;
}

#[tokio::test]
async fn a_probe_that_another_process_answers_refuses_the_connected_one() {
    let authority = Authority::new();
    let [member, original, copy] = [1, 2, 2].map(|id| node(&authority, id, here()).0);
    copy.set_peer(NodeId(1), address(&member));
    until("the copy is connected", || member.is_connected(NodeId(2))).await;
    assert_eq!(member.probe(NodeId(2), address(&copy)).await, Ok(()));
    assert!(member.is_connected(NodeId(2)));
    let why = format!("node 2 runs already, at {}", address(&original));
    assert!(member.probe(NodeId(2), address(&original)).await.unwrap_err().contains(&why));
    let refusal = timeout(AMPLE, copy.refused_as_duplicate()).await;
    assert!(refusal.unwrap().contains(&why));
}
