//! The seeds of each target: a few good inputs of every kind.

mod gateway;
mod shard;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use wardlock_machine::*;
use wardlock_node::disk::log::inspect::{self, RowRecord};
use wardlock_placement::{
    Change, ClusterVersion, Disk, DiskId, GroupId, HashKey, Lineage, MapVersion, Node, NodeId, Placement, ReplicaId,
    limits as placement_limits,
};
use wardlock_protocol::*;
use wardlock_wire::{
    ANY_CLUSTER, Body, ClientCertificate, Comparison, Finding, GroupStatus, Heat, Hello, IdleGroup, KeptAlive, Lane,
    LeaderAnswer, LeaderQuery, LeadershipClaim, Message, NodeCall, NodeHealth, NodeMessage, Op, Outstanding, Presence,
    Refusal, RelayCall, Report, Response, Skipped, Standing, Status, VERSION, Vitals, Witness,
    access::{AccessCall, Credential, PolicySync, Proof},
    backup::{BackupAnswer, BackupCall, BackupId},
    frame::write,
    policy::{Edit, RulesFile},
    raft::{Entry, LogPos, Members, Payload, RaftReply, RaftRequest, SnapshotMeta, Vote},
};

pub use self::gateway::{http_calls, http_paths, http_streams};
use self::shard::{all_commands, all_queries, events};
use crate::{image, machine};

fn bytes(value: &impl serde::Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("plain data encodes")
}

fn members() -> Members {
    let ids = [1, 2, 3].map(ReplicaId);
    Members {
        configs: vec![BTreeSet::from(ids), BTreeSet::from([ReplicaId(4)])],
        nodes: BTreeMap::from([1, 2, 3, 4].map(|n| (ReplicaId(n), NodeId(n as u32)))),
    }
}

const VOTE: Vote = Vote { term: 5, replica: ReplicaId(2), committed: true };
const POS: LogPos = LogPos { term: 4, index: 300 };

fn requests() -> Vec<RaftRequest> {
    let payloads = [Payload::Blank, Payload::Data(Bytes::from_static(b"data")), Payload::Members(members())];
    let entries = (301..).zip(payloads).map(|(index, payload)| Entry { pos: LogPos { term: 5, index }, payload });
    let meta = SnapshotMeta { last: Some(POS), members_at: Some(POS), members: members() };
    vec![
        RaftRequest::Append { vote: VOTE, prev: Some(POS), commit: Some(POS), entries: entries.collect() },
        RaftRequest::Append { vote: VOTE, prev: None, commit: None, entries: Vec::new() },
        RaftRequest::Vote { vote: VOTE, last: Some(POS), transfer: true },
        RaftRequest::PreVote { vote: VOTE, last: None },
        RaftRequest::Transfer { from: VOTE, to: ReplicaId(3), last: Some(POS) },
        RaftRequest::SnapshotPart { last: Some(POS), offset: 0, data: machine::shard().snapshot().into() },
        RaftRequest::SnapshotEnd { vote: VOTE, meta, checksum: 7 },
    ]
}

fn replies() -> Vec<RaftReply> {
    vec![
        RaftReply::Appended,
        RaftReply::AppendedTo(Some(POS)),
        RaftReply::Conflict,
        RaftReply::HigherVote(VOTE),
        RaftReply::Voted { vote: VOTE, granted: true, last: Some(POS) },
        RaftReply::Transferring,
        RaftReply::TransferRefused("busy".into()),
        RaftReply::Installed(VOTE),
    ]
}

fn all_messages() -> Vec<Message> {
    let group = GroupId(3);
    let session = machine::session(1);
    let addresses = Node { quic: "h:1".into(), http: Some("h:2".into()), domain: None };
    let finding = Finding::new("code", "what", "why", "act");
    let mut bodies: Vec<Body> = vec![
        Body::Map { known: MapVersion(3), wait_ms: 100 },
        Body::Presence(Box::new(Presence {
            report: Report { node: NodeId(1), addresses, leads: vec![group, GroupId(4)], waits: vec![group] },
            cluster_version: ClusterVersion::LATEST,
            disk: Disk { id: DiskId(1), is_original: true },
            moves: Vec::new(),
            forgetful: vec![(group, ReplicaId(8))],
        })),
        Body::Transfer { group, to: NodeId(2) },
        Body::Status,
        Body::Clients,
        Body::Health,
        Body::Findings(vec![finding.clone()]),
        Body::RouterHeartbeat(wardlock_wire::RouterHeartbeat { port: 7400, process: 1, is_stopping: false }),
        Body::Members(Some(wardlock_placement::Order::Move { group, from: NodeId(1), to: NodeId(2) })),
        Body::Confirm(vec![LeadershipClaim { group, to: ReplicaId(8), vote: VOTE }; 2]),
        Body::Hibernating(vec![IdleGroup { claim: LeadershipClaim { group, to: ReplicaId(8), vote: VOTE }, last: 9 }]),
    ];
    let shard = |op| Body::Shard { group, epoch: RangeEpoch(1), timeout_ms: 1_000, op };
    bodies.extend(all_commands().into_iter().map(|command| shard(Op::Write(command))));
    bodies.extend(all_queries().into_iter().map(|query| shard(Op::Read(query))));
    bodies.extend(all_queries().into_iter().map(|query| shard(Op::Stale { query, max_age_ms: Some(500) })));
    bodies.push(shard(Op::ReadIndex));
    bodies.push(shard(Op::Backup(BackupCall::Read(BackupId(7), 1))));
    bodies.push(shard(Op::LeaderQuery(LeaderQuery::Hottest { by: Heat::Waited, limit: 10 })));
    bodies.push(shard(Op::LeaderQuery(LeaderQuery::NearExpiry { limit: 10 })));
    bodies.push(shard(Op::LeaderQuery(LeaderQuery::Load)));
    bodies.push(shard(Op::LeaderQuery(LeaderQuery::Outstanding { webhook: machine::key(0).name })));
    bodies.extend(all_queries().into_iter().filter(Query::is_list).map(|query| shard(Op::Marked(query))));
    bodies.push(shard(Op::KeepAlive { session }));
    bodies.push(shard(Op::Watch { query: events(3, vec![("a", Kind::Lock, true)]), wait_ms: 50 }));
    let credential =
        Credential { bearer: Some(Secret::new("token")), ..Credential::of(Proof::Certificate(machine::key(0).name)) };
    let rules = RulesFile { text: "[role.a]".into(), key_sets: [("keys".into(), "{}".into())].into() };
    let change = Body::Access(Box::new(AccessCall::Policy(Some((7, Edit::Apply { rules, after: 1 })))));
    bodies.extend([shard(Op::KeepAlive { session }), change].map(|body| body.on_behalf_of(&credential.clone().into())));
    bodies.push(Body::PolicySync(PolicySync { known: 1, used: vec![[1; 6]] }));
    bodies.push(Body::Condition { condition: Default::default(), avoids_leadership: true });
    let message = NodeMessage::PolicySync(PolicySync { known: 1, used: vec![[1; 6]] });
    let call = Box::new(NodeCall {
        lineage: Lineage { cluster_id: 7, incarnation: 1 },
        cluster_version: ClusterVersion::LATEST,
        message,
    });
    bodies.extend([Body::Forward(NodeId(1), call.clone()), Body::Forwarded(NodeId(2), call)]);
    let (from, to) = (ReplicaId(7), ReplicaId(8));
    let voter = wardlock_placement::Replica { id: to, node: NodeId(2) };
    let comparison = Comparison::skipped(group, [voter], Skipped::Behind);
    bodies.extend([Body::Compare(group), Body::Digest { group, to, index: 9 }, Body::Compared(comparison)]);
    bodies.push(Body::Votes(wardlock_placement::Lineage { cluster_id: 3, incarnation: 1 }, vec![group]));
    let read = RelayCall::of(shard(Op::Read(Query::Session { session })));
    bodies.extend(read.map(|read| Body::Witnessed(Witness { replica: from, vote: VOTE }, read)));
    bodies.extend(requests().into_iter().map(|request| Body::Raft { group, from, to, request }));

    let furnished = machine::furnished();
    let mut answers: Vec<Response> =
        all_queries().iter().map(|query| Response::Answer(furnished.query(query))).collect();
    answers.extend(replies().into_iter().map(Response::Raft));
    let (mut outcomes, mut machine) = (Vec::new(), furnished);
    let batch = Batch { at: Stamp(40), wall: WallMs(40), epoch: RangeEpoch(1), commands: all_commands() };
    machine.apply(Term(1), batch, &mut outcomes, &mut Effects::default());
    answers.extend(outcomes.into_iter().map(Response::Outcome));
    let status = GroupStatus {
        group,
        replica: to,
        term: 4,
        leader: Some(NodeId(1)),
        last_log: Some(9),
        applied: Some(8),
        snapshot: None,
        matched: vec![(NodeId(1), Some(9)), (NodeId(2), None)],
    };
    answers.extend([
        Response::KeptAlive(KeptAlive::Alive),
        Response::Map(Some(placement().map().clone())),
        Response::map(Some(placement().map().clone())),
        Response::Members(Ok(Box::default())),
        Response::Status(Status {
            node: NodeId(1),
            version: "0.1.0".into(),
            groups: vec![status],
            vitals: Vitals::default(),
        }),
        Response::LeaderAnswer(LeaderAnswer::NearExpiry(Vec::new())),
        Response::LeaderAnswer(LeaderAnswer::Outstanding(Some(Outstanding { events: 3, ..Outstanding::default() }))),
        Response::Done,
        Response::Backup(Box::new(BackupAnswer::Cut { values: 3, highest: 9 })),
        Response::Health(Box::new(NodeHealth { findings: vec![finding], ..NodeHealth::default() })),
        Response::Marked { revision: Revision(9), answer: Answer::Configs(Vec::new()) },
        Response::Confirmed(vec![Standing::Stands, Standing::Deposed, Standing::Unknown]),
        Response::Stale { answer: Answer::Object(None), age_ms: Some(12) },
        Response::ReadIndex(u64::MAX),
        Response::Clients(vec![ClientCertificate { from: ([10, 0, 0, 1], 4242).into(), expires: 1_800_000_000 }]),
    ]);
    let refusals = [
        Refusal::NotLeader { hint: Some(NodeId(2)) },
        Refusal::StaleEpoch { current: RangeEpoch(2), map: MapVersion(7) },
        Refusal::Malformed("why".into()),
        Refusal::OutcomeUnknown,
        Refusal::TooStale,
    ];
    let hello = Hello { version: VERSION, cluster: ANY_CLUSTER.into(), node: Some(NodeId(1)), boot: 77 };
    let calls = (1..).zip(bodies).map(|(id, body)| Message::Call { id, body });
    let good = (1..).zip(answers).map(|(id, answer)| Message::Reply { id, result: Ok(answer) });
    let bad = refusals.into_iter().map(|refusal| Message::Reply { id: 1 << 20, result: Err(refusal) });
    [Message::Hello(hello)].into_iter().chain(calls).chain(good).chain(bad).collect()
}

/// Streams of a few frames.
pub fn frames() -> Vec<Vec<u8>> {
    let stream = |messages: &[Message]| {
        let mut stream = BytesMut::new();
        for message in messages {
            write(message, Lane::Bulk.frame_bytes(), &mut stream).expect("a small message");
        }
        stream
    };
    let mut seeds: Vec<Vec<u8>> = all_messages().chunks(3).map(|some| [&[1, 7], &stream(some)[..]].concat()).collect();
    seeds.push([&[4, 3][..], &1_000u32.to_le_bytes(), &[0; 70]].concat());
    seeds
}

/// Messages of every kind.
pub fn messages() -> Vec<Vec<u8>> {
    all_messages().iter().map(bytes).collect()
}

/// Raft's requests and replies.
pub fn raft_messages() -> Vec<Vec<u8>> {
    requests().iter().map(bytes).chain(replies().iter().map(bytes)).collect()
}

fn row() -> Vec<u8> {
    let entries = |first: u64| (first..first + 2).map(|index| image::encoded(1, index, 8)).collect();
    let said = [
        RowRecord::Entries { group: GroupId(1), first: 7, entries: entries(7) },
        RowRecord::Truncate { group: GroupId(1), from: 8 },
        RowRecord::Reset { group: GroupId(2), first: 5, entries: entries(5) },
    ];
    inspect::write(3, &said).expect("a small row")
}

/// `kind · position · key · value`, for a value without its checksum and for the complete one.
fn sealed(key: u8, value: &[u8]) -> Vec<Vec<u8>> {
    let body = &value[..value.len() - 4];
    vec![[&[0, 3, key], body].concat(), [&[1, 3, key], value].concat()]
}

/// Rows.
pub fn log_rows() -> Vec<Vec<u8>> {
    let mut seeds = sealed(3, &row());
    seeds.push([&[0, 0, 3][..], &[1]].concat());
    seeds
}

/// Marks.
pub fn log_marks() -> Vec<Vec<u8>> {
    let all = [(Some(VOTE), Some(POS), Some(POS)), (None, None, None), (Some(VOTE), None, None)];
    all.iter().flat_map(|marks| sealed(3, &inspect::seal(3, &[vec![1], bytes(marks)].concat()))).collect()
}

/// The records of snapshots.
pub fn snapshot_records() -> Vec<Vec<u8>> {
    let meta = SnapshotMeta { last: Some(POS), members_at: None, members: members() };
    let record = [vec![1], bytes(&(meta, 3u32, 700_000u64, 0xdead_beefu32))].concat();
    sealed(3, &inspect::seal(3, &record))
}

/// Bytes from which structures are built. Any bytes will do.
fn mixed(count: usize, length: usize) -> Vec<Vec<u8>> {
    let mut random = crate::random::Random::new(7);
    (0..count).map(|_| (0..length).map(|_| random.below(256) as u8 >> (random.below(3) * 2)).collect()).collect()
}

/// Rows for a journal.
pub fn log_replay() -> Vec<Vec<u8>> {
    mixed(24, 160)
}

/// Changes to a file.
pub fn log_images() -> Vec<Vec<u8>> {
    mixed(24, 24)
}

/// Entries of a shard's log.
pub fn batches() -> Vec<Vec<u8>> {
    let batch = |at: u64, commands: Vec<Command>| {
        bytes(&Batch { at: Stamp(at), wall: WallMs(at), epoch: RangeEpoch(1), commands })
    };
    let mut seeds: Vec<Vec<u8>> = all_commands().into_iter().map(|command| batch(50, vec![command])).collect();
    let mut commands = all_commands();
    commands.rotate_right(4);
    seeds.push([batch(10, commands), batch(20_000, vec![Command::Tick])].concat());
    seeds
}

/// Histories of commands.
pub fn commands() -> Vec<Vec<u8>> {
    mixed(32, 400)
}

/// Queries.
pub fn queries() -> Vec<Vec<u8>> {
    all_queries().iter().map(bytes).collect()
}

/// Snapshots of shards.
pub fn machine_snapshots() -> Vec<Vec<u8>> {
    vec![Machine::new().snapshot(), machine::shard().snapshot(), machine::furnished().snapshot()]
}

fn placement() -> Placement {
    let mut placement = Placement::default();
    for change in all_changes() {
        placement.apply(change).expect("a good change");
    }
    placement
}

fn all_changes() -> Vec<Change> {
    let node = |n: u32| Node { quic: format!("h{n}:1"), http: Some(format!("h{n}:2")), domain: Some("d".into()) };
    let nodes = [1, 2, 3].map(NodeId);
    let mut all = vec![Change::Bootstrap { hash_key: HashKey([9; 16]), incarnation: 1, placement: nodes.to_vec() }];
    all.extend(nodes.map(|id| Change::Register { node: id, info: node(id.0) }));
    all.push(Change::CreateShards { assignments: vec![nodes.to_vec(), nodes.to_vec(), vec![NodeId(3)]] });
    all
}

/// Changes of the shard map.
pub fn changes() -> Vec<Vec<u8>> {
    let framed = |change: &Change| {
        let bytes = change.encode();
        [&(bytes.len() as u16).to_le_bytes()[..], &bytes].concat()
    };
    let all: Vec<Vec<u8>> = all_changes().iter().map(framed).collect();
    let mut seeds: Vec<Vec<u8>> = all.iter().map(|one| [&[3], &one[..]].concat()).collect();
    seeds.push([vec![0], all.concat()].concat());
    let many = Change::CreateShards { assignments: vec![vec![NodeId(1)]; placement_limits::SHARDS] };
    seeds.push([vec![3], framed(&many)].concat());
    seeds
}

/// Snapshots of maps.
pub fn maps() -> Vec<Vec<u8>> {
    let bytes = placement().snapshot();
    let empty = Placement::default().snapshot();
    vec![[&[0], &bytes[9..]].concat(), [&[1], &bytes[..]].concat(), [&[0], &empty[9..]].concat()]
}

/// Names, ids, addresses, peers.
pub fn names() -> Vec<Vec<u8>> {
    let key = machine::key(0);
    let mut texts: Vec<String> =
        ["orders/42", "{orders}/42", "a{}{b}c", "é{ü}", "h:7401", "[::1]:7401", "1=a:1, 2=[::1]:2"]
            .map(Into::into)
            .to_vec();
    texts.push(machine::session(1).to_string());
    texts.push(LockId::new(machine::session(1), Token(17), &key).to_string());
    texts.push("x".repeat(limits::NAME_BYTES));
    texts.into_iter().map(String::into_bytes).collect()
}

/// Configuration files.
pub fn config() -> Vec<Vec<u8>> {
    let small = "cluster = \"c\"\nnode = 1\ndata_dir = \"d\"\ncerts = \"certs\"\n[peers]\n1 = \"a:7401\"\n";
    let large = "node = 2\ncluster = \"prod-1\"\ndata_dir = \"/var/lib/wardlock\"\nlisten_quic = \"0.0.0.0:7401\"\n\
                 advertise_quic = \"b:7401\"\nlisten_http = \"[::1]:7400\"\nadvertise_http = \"b:7400\"\nshards = 64\n\
                 replicas = 3\ncerts = \"/c\"\ndomain = \"r1\"\nheartbeat_ms = 100\nelection_min_ms = 300\n\
                 election_max_ms = 500\ndisk_low_mark_mib = 100\ndisk_reserve_mib = 10\ncerts_hint = \"h\"\n\
                 [peers]\n1 = \"a:7401\"\n2 = \"b:7401\"\n3 = \"[::1]:7401\"\n";
    [small, large, "shards = 0x10", "peers = { 1 = 'a:1' }\nnode = 1_0\n"].map(|text| text.as_bytes().to_vec()).to_vec()
}

/// Certificates of nodes and of clients, and one without a name.
pub fn certificates() -> Vec<Vec<u8>> {
    let names: [&[&str]; 4] = [
        &["localhost", "node-7.wardlock"],
        &["client.wardlock", "127.0.0.1"],
        &["node-1.wardlock", "node-2.wardlock"],
        &["node-007.wardlock"],
    ];
    let made = names.map(|names| {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        rcgen::generate_simple_self_signed(names).expect("a certificate")
    });
    let mut seeds: Vec<Vec<u8>> = made.iter().map(|made| made.cert.der().to_vec()).collect();
    seeds.push(format!("{}{}", made[0].cert.pem(), made[0].signing_key.serialize_pem()).into_bytes());
    seeds
}
