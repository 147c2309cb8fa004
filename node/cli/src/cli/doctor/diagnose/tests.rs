//! Each problem by itself, in a cluster that is healthy otherwise.

mod availability;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use wardlock_client::internal::WaitReport;
use wardlock_placement::{
    Blocked, ClusterVersion, DiskId, Epoch, Group, GroupId, MoveProgress, Node, Progress, Range, Replica, ReplicaId,
    ShardMap,
};
use wardlock_protocol::{
    DeadlockCycle, DeadlockStep, Grant, Key, LockId, Metadata, Mode, Name, Object, Obstacle, Revision, SessionId,
    SessionView, Token, Waiting,
};
use wardlock_wire::{Delays, Finding, GroupStatus, KeepAliveStats, LimitFill, NodeHealth, Status, Vitals};

use super::*;
use crate::cli::{cluster::survey::Survey, doctor::diagnosis::Awaited};

const NOW: WallMs = WallMs(1_765_792_800_000);
const SESSION: SessionId = SessionId(1 << 112 | 7);

/// A cluster as its nodes report it.
struct Scene {
    map: ShardMap,
    reported: BTreeMap<NodeId, Result<Status, String>>,
    /// A node without an entry does not report its health.
    health: BTreeMap<NodeId, NodeHealth>,
    lags: BTreeMap<(GroupId, NodeId), u64>,
    near_expiry: Vec<SessionNearExpiry>,
    crowded: Vec<Object>,
    awaited: Awaited,
    progress: Progress,
    delays: Vec<(NodeId, Delays)>,
    reluctant: BTreeSet<NodeId>,
}

/// Three nodes and six shards with three replicas each. The nodes take turns as leaders.
fn healthy() -> Scene {
    let (nodes, groups) = ([1, 2, 3].map(NodeId), 0..=6_u32);
    let replicas = |group: u32| -> Vec<Replica> {
        (0..3).map(|at| Replica { id: ReplicaId(u64::from(group * 3 + at + 1)), node: NodeId(at + 1) }).collect()
    };
    let range = |group: u32| (group > 0).then_some(Range { first: u64::from(group), last: u64::from(group) });
    let group = |group| (GroupId(group), Group { range: range(group), epoch: Epoch(1), replicas: replicas(group) });
    let node = |node: NodeId| (node, Node { quic: format!("wl{node}:7401"), http: None, domain: None });
    let mut map =
        ShardMap { nodes: nodes.map(node).into(), groups: groups.clone().map(group).collect(), ..ShardMap::default() };
    map.roster.cluster_version = ClusterVersion::LATEST;
    let status = |node: NodeId| {
        let of = |group: u32| GroupStatus {
            group: GroupId(group),
            replica: ReplicaId(u64::from(group * 3 + node.0)),
            term: 2,
            leader: Some(NodeId(group % 3 + 1)),
            last_log: Some(5_000),
            applied: Some(5_000),
            snapshot: None,
            matched: nodes.iter().map(|node| (*node, Some(4_990))).collect(),
        };
        let vitals = Vitals {
            clock: WallMs(NOW.0 - 10),
            disk_free: Some(100 << 30),
            disk_low: Some(256 << 20),
            certificate_ends: Some(NOW.0 / 1_000 + 365 * 86_400),
        };
        Status { node, version: "1".to_owned(), groups: groups.clone().map(of).collect(), vitals }
    };
    let reported = nodes.iter().map(|node| (*node, Ok(status(*node)))).collect();
    Scene {
        map,
        reported,
        health: nodes.map(|node| (node, NodeHealth::default())).into(),
        lags: BTreeMap::new(),
        near_expiry: vec![session(3_500, 100)],
        crowded: Vec::new(),
        awaited: Awaited::default(),
        progress: Progress::default(),
        delays: Vec::new(),
        reluctant: BTreeSet::new(),
    }
}

fn session(silence: u64, silent: u64) -> SessionNearExpiry {
    let session = SessionView {
        session: SESSION,
        client_id: "worker-7".to_owned(),
        ttl: Millis(10_000),
        created: NOW,
        metadata: Metadata::new(),
        shards: Vec::new(),
        closing: false,
    };
    SessionNearExpiry {
        session,
        pulse: KeepAliveStats { last: None, silence: Some(Millis(silence)), silent: Some(Millis(silent)) },
    }
}

impl Scene {
    fn change(&mut self, node: u32, change: impl Fn(&mut Status)) {
        change(self.reported.get_mut(&NodeId(node)).unwrap().as_mut().unwrap());
    }

    fn health(&mut self, node: u32) -> &mut NodeHealth {
        self.health.entry(NodeId(node)).or_default()
    }

    /// The other nodes notice that this one is gone.
    fn kill(&mut self, node: u32) {
        self.reported.insert(NodeId(node), Err("no connection".to_owned()));
        self.health.values_mut().for_each(|health| health.unreachable.push((NodeId(node), "gone".to_owned())));
    }

    fn survey(&self) -> Survey {
        let look = |status: Status| {
            let health = self.health.get(&status.node).cloned().ok_or_else(|| "timeout".to_owned());
            Look { status, before: WallMs(NOW.0 - 20), after: NOW, health }
        };
        let nodes = self.reported.iter().map(|(node, status)| (*node, status.clone().map(look))).collect();
        Survey { lags: self.lags.clone(), ..Survey::of(Arc::new(self.map.clone()), nodes) }
    }

    fn diagnosis(self) -> Diagnosis {
        diagnose(&Observations {
            survey: self.survey(),
            near_expiry: Ok(self.near_expiry),
            progress: Some(self.progress.clone()),
            crowded: Ok(self.crowded),
            awaited: Ok(self.awaited),
            delays: self.delays,
            reluctant: self.reluctant,
            now: NOW,
        })
    }

    fn codes(self) -> Vec<String> {
        self.diagnosis().findings.into_iter().map(|finding| finding.code).collect()
    }
}

#[test]
fn a_healthy_cluster_passes_all_checks() {
    let diagnosis = healthy().diagnosis();
    assert_eq!((diagnosis.findings, diagnosis.unseen), (Vec::new(), Vec::new()));
    assert_eq!(diagnosis.fine.len(), 12, "{:?}", diagnosis.fine);
    assert!(
        diagnosis.fine.contains(&"certificates are valid until 2026-12-15 or longer".to_owned()),
        "{:?}",
        diagnosis.fine
    );
}

#[test]
fn a_silent_node_is_reported_with_its_address() {
    let mut scene = healthy();
    scene.kill(2);
    // The other nodes have elected new leaders.
    for node in [1, 3] {
        let led = |status: &mut GroupStatus| {
            status.leader = status.leader.map(|at| if at == NodeId(2) { NodeId(3) } else { at })
        };
        scene.change(node, |status| status.groups.iter_mut().for_each(led));
    }
    let diagnosis = scene.diagnosis();
    let [finding] = diagnosis.findings.as_slice() else { panic!("{diagnosis:?}") };
    assert_eq!(finding.what, "node 2 is unreachable: no connection");
    assert!(finding.why.starts_with("6 shards have one replica fewer"), "{finding:?}");
    assert!(finding.act.contains("wl2:7401"), "{finding:?}");
    assert!(!diagnosis.fine.concat().contains("all replicas"), "{:?}", diagnosis.fine);
}

#[test]
fn a_silent_node_still_leads_the_shards_whose_followers_hear_it() {
    let mut scene = healthy();
    scene.reported.insert(NodeId(2), Err("no connection".to_owned()));
    let diagnosis = scene.diagnosis();
    let [finding] = diagnosis.findings.as_slice() else { panic!("{diagnosis:?}") };
    assert_eq!(finding.what, "node 2 is unreachable: no connection");
    assert!(finding.why.starts_with("other nodes reach it") && !finding.act.contains("remove"), "{finding:?}");
}

#[test]
fn without_answers_no_shard_is_reported() {
    let mut scene = healthy();
    scene.reported.values_mut().for_each(|status| *status = Err("silence".to_owned()));
    let diagnosis = scene.diagnosis();
    assert_eq!(diagnosis.findings.len(), 3, "the nodes, and no shard");
    assert_eq!(diagnosis.unseen.len(), 1);
}

#[test]
fn shards_without_a_leader_or_a_replica_or_with_lag_are_reported() {
    let mut scene = healthy();
    for node in [1, 2, 3] {
        scene.change(node, |status| status.groups[4].leader = None);
    }
    assert_eq!(scene.codes(), ["no-leader"]);
    let mut scene = healthy();
    scene.change(3, |status| drop(status.groups.remove(4)));
    assert_eq!(scene.codes(), ["under-replicated"]);
    let mut scene = healthy();
    scene.lags.insert((GroupId(3), NodeId(3)), 600);
    let diagnosis = scene.diagnosis();
    assert!(diagnosis.findings[0].what.ends_with("shard 3 on node 3 by 600"), "{diagnosis:?}");
}

#[test]
fn a_lost_log_is_reported() {
    let lose = |scene: &mut Scene| {
        // Nodes 1 and 2 lead two of the six shards each, and node 3 acknowledges nothing there.
        for node in [1, 2] {
            let lose = |status: &mut GroupStatus| {
                let at = status.matched.iter().position(|(member, _)| *member == NodeId(3)).unwrap();
                status.matched.insert(at, (NodeId(3), None));
            };
            scene.change(node, |status| status.groups.iter_mut().skip(1).for_each(lose));
        }
    };
    let mut scene = healthy();
    lose(&mut scene);
    let diagnosis = scene.diagnosis();
    let [finding] = diagnosis.findings.as_slice() else { panic!("{diagnosis:?}") };
    assert_eq!(finding.what, "node 3 has lost its log of shard 1, shard 3, shard 4, shard 6");

    let mut scene = healthy();
    scene.map.roster.lost.insert(ReplicaId(6), DiskId(1));
    assert_eq!(scene.diagnosis().findings[0].what, "node 3 has lost its log of shard 1");
}

#[test]
fn moves_are_reported_if_they_are_blocked_or_slow() {
    let mut scene = healthy();
    let moving = |seconds| MoveProgress {
        from: vec![NodeId(1)],
        to: vec![NodeId(4)],
        age: Duration::from_secs(seconds),
        waits_for: "a leader".to_owned(),
    };
    scene.progress.moves.insert(GroupId(2), moving(3));
    let diagnosis = scene.diagnosis();
    assert!(diagnosis.findings.is_empty() && diagnosis.fine.iter().any(|fine| fine.contains("shard 2 are moving")));

    let mut scene = healthy();
    scene.progress.moves.insert(GroupId(3), moving(300));
    scene.progress.blocked.push(Blocked { groups: vec![GroupId(4)], why: "no spare".to_owned() });
    assert_eq!(scene.codes(), ["move-blocked", "move-slow"]);
}

#[test]
fn a_cluster_that_is_not_finalized_is_healthy_and_has_a_note() {
    let mut scene = healthy();
    scene.map.roster.cluster_version = ClusterVersion(ClusterVersion::LATEST.0 - 1);
    let diagnosis = scene.diagnosis();
    let [note] = &diagnosis.notes[..] else { panic!("{diagnosis:?}") };
    assert_eq!(note.code, "upgrade-not-finalized");
    assert_eq!(diagnosis.findings, []);
}

#[test]
fn unbalanced_leaderships_are_reported() {
    let mut scene = healthy();
    for node in [1, 2, 3] {
        scene.change(node, |status| status.groups.iter_mut().for_each(|group| group.leader = Some(NodeId(1))));
    }
    assert_eq!(scene.codes(), ["leaders-bunched"]);
}

#[test]
fn leaders_may_bunch_on_the_only_node_that_does_not_avoid_them() {
    let mut scene = healthy();
    for node in 1..=3 {
        scene.change(node, |status| status.groups.iter_mut().for_each(|group| group.leader = Some(NodeId(1))));
    }
    scene.reluctant = [NodeId(2), NodeId(3)].into();
    assert_eq!(scene.codes(), Vec::<&str>::new());
}

#[test]
fn a_far_node_that_leads_gets_a_suggestion_unless_all_are_far_or_it_avoids_leadership() {
    let notes = |near: u64, far: u64, reluctant: &[u32]| {
        let mut scene = healthy();
        let delays = |from: u32| {
            let round_trip = |to: u32| (NodeId(to), Duration::from_millis(if from.max(to) == 3 { far } else { near }));
            (
                NodeId(from),
                Delays { fsync: None, round_trips: (1..=3).filter(|to| *to != from).map(round_trip).collect() },
            )
        };
        scene.delays = (1..=3).map(delays).collect();
        scene.reluctant = reluctant.iter().copied().map(NodeId).collect();
        let diagnosis = scene.diagnosis();
        assert_eq!(diagnosis.findings, []);
        Vec::from_iter(diagnosis.notes.into_iter().map(|note| note.what))
    };
    assert_eq!(notes(1, 40, &[]), ["node 3 is 40 ms from the other nodes, and leads 2 of 7 groups"]);
    for silent in [notes(1, 40, &[3]), notes(30, 40, &[]), notes(1, 4, &[])] {
        assert_eq!(silent, Vec::<&str>::new());
    }
}

#[test]
fn full_disks_and_wrong_clocks_are_reported() {
    let of = |change: fn(&mut Vitals)| {
        let mut scene = healthy();
        scene.change(2, |status| change(&mut status.vitals));
        scene.codes()
    };
    assert_eq!(of(|vitals| vitals.disk_free = Some(200 << 20)), ["disk-full"]);
    assert_eq!(of(|vitals| vitals.disk_free = Some(500 << 20)), ["disk-nearly-full"]);
    assert_eq!(of(|vitals| vitals.clock.0 += 400), Vec::<&str>::new(), "within the uncertainty of the measurement");
    assert_eq!(of(|vitals| vitals.clock.0 += 2_000), ["clocks-apart"]);
    assert_eq!(of(|vitals| vitals.clock.0 -= 2_000), ["clocks-apart"]);
}

#[test]
fn certificates_are_fine_only_if_the_nodes_say_so() {
    let checks = |change: fn(&mut Scene)| {
        let mut scene = healthy();
        change(&mut scene);
        scene.diagnosis().fine.iter().filter(|fine| fine.starts_with("certificates")).count()
    };
    assert_eq!(checks(|_| {}), 2);
    assert_eq!(checks(|scene| scene.health(2).findings.push(Finding::new("client-certificate-ends", "", "", ""))), 1);
    assert_eq!(checks(|scene| scene.health(2).findings.push(Finding::new("certificate-ends", "", "", ""))), 0);
    assert_eq!(checks(|scene| scene.health.clear()), 0);
}

#[test]
fn a_short_ttl_is_reported_with_a_better_one() {
    let mut scene = healthy();
    scene.near_expiry = vec![session(8_400, 0)];
    let diagnosis = scene.diagnosis();
    assert_eq!(
        diagnosis.findings[0].what,
        "the session of worker-7 has a TTL of 10.0 s and recently sent no keep-alive for 8.4 s"
    );
    assert!(diagnosis.findings[0].act.starts_with("use a TTL of 26 s"), "{diagnosis:?}");
    let mut scene = healthy();
    scene.near_expiry = vec![session(0, 9_000)];
    assert_eq!(scene.codes(), Vec::<&str>::new(), "a client that is silent now may just have ended");
    let mut scene = healthy();
    scene.near_expiry = vec![session(8_400, 0); 7];
    assert_eq!(scene.codes().last().unwrap(), "ttls-too-tight");
}

fn held_by(session: SessionId) -> Object {
    let key = Key::lock(Name::new(&format!("orders/{session}")).unwrap());
    let grant = Grant {
        lock_id: LockId::new(session, Token(1), &key),
        holder: "worker-7".to_owned(),
        mode: Mode::Exclusive,
        lease: None,
        session_ttl: Millis(10_000),
        acquired: NOW,
        expires: None,
        waited: Millis(0),
        value: None,
        metadata: Metadata::new(),
        revision: Revision(1),
    };
    Object {
        intents: None,
        key,
        holders: vec![grant],
        holder_count: 1,
        queue: Vec::new(),
        queue_count: MANY,
        lock_delay_until: None,
        revision: Revision(1),
    }
}

#[test]
fn a_crowded_lock_with_a_silent_holder_is_reported() {
    let lock = held_by(SESSION);
    let with = |near_expiry| {
        let mut scene = healthy();
        (scene.near_expiry, scene.crowded) = (vec![near_expiry], vec![lock.clone()]);
        scene.codes()
    };
    assert_eq!(with(session(0, 6_000)), ["holder-in-trouble"]);
    assert_eq!(with(session(0, 3_000)), Vec::<&str>::new());
}

#[test]
fn limits_that_are_nearly_full_are_reported_with_their_shards() {
    let fill = |group, limit: &str, percent| LimitFill { group: GroupId(group), limit: limit.to_owned(), percent };
    let mut scene = healthy();
    scene.health(1).limits = vec![fill(3, "configuration_bytes", 85), fill(3, "sessions", 80)];
    scene.health(2).limits = vec![fill(4, "configuration_bytes", 100)];
    let diagnosis = scene.diagnosis();
    let [bytes, sessions] = diagnosis.findings.as_slice() else { panic!("{diagnosis:?}") };
    assert_eq!([&bytes.code, &sessions.code], ["limit-full", "limit-nearly-full"]);
    assert_eq!(bytes.what, "the limit `configuration_bytes` is 100 % full in shard 4, 85 % full in shard 3");
    assert!(!diagnosis.fine.concat().contains("limit"), "{:?}", diagnosis.fine);
}

#[test]
fn findings_of_nodes_and_routers_are_shown_once_and_notes_are_no_problem() {
    let (full, note) = (Finding::new("full", "it is full", "why", "act"), Finding::new("old-ca-in-use", "old", "", ""));
    let mut scene = healthy();
    for node in [1, 3] {
        scene.health(node).findings = vec![full.clone(), note.clone()];
        scene.health(node).routers = vec![("router at 10.0.0.9".to_owned(), full.clone())];
    }
    let diagnosis = scene.diagnosis();
    let whats: Vec<&str> = diagnosis.findings.iter().map(|finding| finding.what.as_str()).collect();
    assert_eq!(whats, ["nodes 1, 3: it is full", "router at 10.0.0.9: it is full"]);
    assert_eq!(diagnosis.notes.iter().map(|note| &note.code).collect::<Vec<_>>(), ["old-ca-in-use"]);
}

#[test]
fn a_node_that_is_not_ready_for_no_other_reason_is_reported() {
    let mut scene = healthy();
    scene.health(2).not_ready = Some("it has no policy".to_owned());
    assert_eq!(scene.codes(), ["node-not-ready"]);
}

#[test]
fn a_deadlock_is_reported_with_a_lock_that_is_held() {
    let [awaited, held] = ["{t}", "{t}/1"].map(|name| Name::new(name).unwrap());
    let step = DeadlockStep { session: SESSION, holder: "ann".to_owned(), key: Key::lock(awaited.clone()) };
    let obstacle = Obstacle { awaited, held, session: SESSION, holder: "ann".to_owned(), acquired: NOW };
    let cycles = vec![DeadlockCycle { steps: vec![step; 2], length: 2 }];
    let search = WaitReport { cycles, obstacles: vec![obstacle], incomplete: None };
    let diagnosis = Scene { awaited: Awaited { search, ..Awaited::default() }, ..healthy() }.diagnosis();
    let [finding] = diagnosis.findings.as_slice() else { panic!("{diagnosis:?}") };
    assert_eq!(finding.code, "possible-deadlock");
    assert!(finding.act.contains("{t}/1"), "{finding:?}");
}

#[test]
fn an_incomplete_search_does_not_rule_out_deadlocks_and_stuck_queues() {
    let search = WaitReport { incomplete: Some("too many".to_owned()), ..WaitReport::default() };
    for awaited in [Awaited { search, ..Awaited::default() }, Awaited { has_more: true, ..Awaited::default() }] {
        let diagnosis = Scene { awaited, ..healthy() }.diagnosis();
        assert_eq!(diagnosis.unseen.len(), 1);
        assert!(!diagnosis.fine.concat().contains("no deadlock"), "{:?}", diagnosis.fine);
    }
}

#[test]
fn long_waits_for_locks_are_reported() {
    let locks = |seconds: u64, edges: &[(u128, u128)]| -> Vec<Object> {
        let waiter = |session: u128| Waiting {
            session: SessionId(session),
            holder: session.to_string(),
            mode: Mode::Exclusive,
            priority: 0,
            since: WallMs(NOW.0 - seconds * 1_000),
            metadata: Metadata::new(),
            value: None,
            reserved: false,
        };
        edges.iter().map(|(from, to)| Object { queue: vec![waiter(*from)], ..held_by(SessionId(*to)) }).collect()
    };
    let codes = |locks| Scene { awaited: Awaited { locks, ..Awaited::default() }, ..healthy() }.codes().join(" ");
    assert_eq!(codes(locks(600, &[(1, 2), (2, 3), (4, 4)])), "");
    assert_eq!(codes(locks(601, &[(1, 2)])), "queue-stands");
    for (seconds, expected) in [(600, ""), (601, "queue-stands")] {
        let mut retried = locks(5, &[(1, 2)]);
        retried[0].holders[0].acquired = WallMs(NOW.0 - seconds * 1_000);
        assert_eq!(codes(retried), expected);
    }
}
