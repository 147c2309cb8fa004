//! Finds shards without a leader, replicas that do not work, silent nodes and broken links.

use std::collections::{BTreeMap, BTreeSet};

use wardlock_placement::{GroupId, NodeId, PLACEMENT};

use crate::{
    cli::{
        cluster::survey::Survey,
        doctor::diagnosis::{Diagnosis, Observations, list, nodes_named},
    },
    common::cluster_view::ReplicaState,
};

fn shard(id: &GroupId) -> String {
    if *id == PLACEMENT { "the placement group".to_owned() } else { format!("shard {id}") }
}

/// `shard 3 has`, or `the placement group and 3 shards (1, 2, 3) have`.
fn groups_have(groups: &[&GroupId]) -> String {
    match groups {
        [only] => format!("{} has", shard(only)),
        [first, second] => format!("{} and {} have", shard(first), shard(second)),
        [first, shards @ ..] if **first == PLACEMENT => format!("{} and {}", shard(first), groups_have(shards)),
        shards => format!("{} shards ({}) have", shards.len(), list(shards)),
    }
}

/// The groups that cannot elect a leader even if all nodes run, each with the nodes that lack their replica.
pub(super) fn lost_majorities(survey: &Survey) -> BTreeMap<GroupId, Vec<NodeId>> {
    let leaderless = survey.map().groups.iter().filter(|(id, _)| survey.cluster.leader(**id).is_none());
    let lost = leaderless.filter_map(|(id, group)| {
        let is_gone = |state| matches!(state, ReplicaState::Lost | ReplicaState::Missing);
        let gone = group.replicas.iter().filter(|voter| is_gone(survey.state(*id, **voter)));
        let gone: Vec<NodeId> = gone.map(|voter| voter.node).collect();
        (2 * gone.len() >= group.replicas.len()).then_some((*id, gone))
    });
    lost.collect()
}

pub(super) fn leaders(Observations { survey, .. }: &Observations, diagnosis: &mut Diagnosis) {
    if survey.looks().next().is_none() {
        return;
    }
    if survey.map().shards().next().is_none() {
        diagnosis.wrong(
            "no-shards",
            "the cluster has no shards yet".to_owned(),
            "it cannot serve clients until it has finished bootstrapping",
            "start all nodes of `peers`; the log of each node says what it is waiting for".to_owned(),
        );
    }
    let lost = lost_majorities(survey);
    if !lost.is_empty() {
        let nodes: BTreeSet<NodeId> = lost.values().flatten().copied().collect();
        diagnosis.wrong(
            "majority-lost",
            format!("{} lost a majority: the data is missing on {}", list(lost.keys().map(shard)), nodes_named(&nodes)),
            "they are unavailable, and cannot elect a leader or get new replicas on their own",
            "if these nodes have only just started, retry; if their disks still exist, restart them with those; if \
             the data is permanently lost, stop all nodes and run `wardlock cluster recover` (in the Helm chart: \
             `recover.enabled`)"
                .to_owned(),
        );
    }
    let is_leaderless = |id: &&GroupId| survey.cluster.leader(**id).is_none() && !lost.contains_key(id);
    let leaderless: Vec<&GroupId> = survey.map().groups.keys().filter(is_leaderless).collect();
    if leaderless.is_empty() {
        return;
    }
    let nodes = leaderless.iter().flat_map(|id| survey.map().replicas(**id)).map(|replica| replica.node);
    let silent: BTreeSet<NodeId> = nodes.filter(|node| survey.nodes.get(node).is_none_or(Result::is_err)).collect();
    let act = match () {
        () if !silent.is_empty() => format!(
            "restart {}, or repair the network; if the data of a majority is permanently lost, stop all nodes and run \
             `wardlock cluster recover` (in the Helm chart: \
             `recover.enabled`)",
            nodes_named(&silent)
        ),
        () if !survey.broken_links().is_empty() => "repair the broken links between the nodes".to_owned(),
        () => {
            "all their nodes are reachable, so check their logs: a slow disk or CPU can make elections fail".to_owned()
        }
    };
    diagnosis.wrong(
        "no-leader",
        format!("{} no leader", groups_have(&leaderless)),
        "they are unavailable until a majority of their replicas elects a leader",
        act,
    );
}

pub(super) fn replicas(Observations { survey, .. }: &Observations, diagnosis: &mut Diagnosis) {
    let (map, beyond_repair) = (survey.map(), lost_majorities(survey));
    let (mut missing, mut behind, mut are_all_working) = (Vec::new(), Vec::new(), true);
    let mut lost: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
    for (id, group) in &map.groups {
        for voter in &group.replicas {
            let (state, node) = (survey.state(*id, *voter), voter.node);
            are_all_working &= state == ReplicaState::Working;
            match (state, survey.lags.get(&(*id, node))) {
                // These are part of the findings about the group and the node.
                _ if beyond_repair.contains_key(id) => {}
                (ReplicaState::Silent, _) => {}
                (ReplicaState::Lost, _) => lost.entry(node).or_default().push(*id),
                _ if map.is_moving(*id, voter.id) => {}
                (ReplicaState::Missing, _) => missing.push(format!("{} on node {node}", shard(id))),
                (_, Some(lag)) => behind.push(format!("{} on node {node} by {lag}", shard(id))),
                (_, None) => {}
            }
        }
    }
    for (node, groups) in lost {
        let can_move = groups.iter().chain([&PLACEMENT]).all(|id| survey.cluster.leader(*id).is_some());
        let act = match can_move {
            true => {
                "wait: it recovers automatically if all nodes run this version; `wardlock cluster wait` shows the progress"
            }
            false => "it can recover only when these shards and the placement group have a leader: fix that first",
        };
        diagnosis.wrong(
            "log-lost",
            format!("node {node} has lost its log of {}", list(groups.iter().map(shard))),
            "it started without its data, or with an old copy; until it has new replicas, these shards stop serving at \
             the next failure",
            act.to_owned(),
        );
    }
    if !missing.is_empty() {
        diagnosis.wrong(
            "under-replicated",
            format!("{} replicas are missing: {}", missing.len(), list(&missing)),
            "these shards stop serving at the next failure or two",
            "read the log of these nodes: they could not open these replicas, or have just started without their data"
                .to_owned(),
        );
    }
    if !behind.is_empty() {
        diagnosis.wrong(
            "replica-lags",
            format!("{} replicas lag behind, in log entries: {}", behind.len(), list(&behind)),
            "until they catch up they cannot lead, and writes wait for the other replicas",
            "check the network of these nodes, and their disk and load (`wardlock_log_fsync_duration_seconds`)"
                .to_owned(),
        );
    }
    let sizes: Vec<usize> = map.shards().map(|(.., group)| group.replicas.len()).collect();
    let Some(&least) = sizes.iter().min().filter(|_| are_all_working) else { return };
    diagnosis.fine.push(match map.roster.aim.map(usize::from).filter(|aim| least < *aim) {
        None => format!("{} shards have a leader and all replicas, without lag", sizes.len()),
        Some(aim) => {
            let until = if map.active().count() < aim { "more nodes join" } else { "the new replicas are added" };
            format!("{} shards have a leader and no lag, with {least} of {aim} replicas until {until}", sizes.len())
        }
    });
}

pub(super) fn nodes(Observations { survey, .. }: &Observations, diagnosis: &mut Diagnosis) {
    let (before, map) = (diagnosis.findings.len(), survey.map());
    for (node, why) in survey.nodes.iter().filter_map(|(node, look)| Some((*node, look.as_ref().err()?))) {
        let address = map.nodes.get(&node).map_or("its address", |node| node.quic.as_str());
        let mut healths = survey.looks().filter_map(|(_, look)| look.health());
        let (effect, act) = if healths.any(|health| health.unreachable.iter().all(|(other, _)| *other != node)) {
            (
                "other nodes reach it, but clients on this machine cannot use the shards that it leads".to_owned(),
                format!("unless it is just starting or stopping, check that {address} is reachable from here over UDP"),
            )
        } else {
            let effect = match map.shards().filter(|(.., shard)| shard.replicas.iter().any(|r| r.node == node)).count()
            {
                0 => "it has no replica of a shard, but cannot take one over".to_owned(),
                shards => {
                    format!("{shards} shards have one replica fewer, and stop serving if they lose their majority")
                }
            };
            let act = format!(
                "check whether its process runs and {address} is reachable over UDP; if not, restart it; if it is \
                 permanently lost, add another node and run `wardlock cluster remove {node}`"
            );
            (effect, act)
        };
        // Only this node was asked, so the client's words would read as an outage of all.
        let why = why.trim_start_matches("no node answers: ");
        diagnosis.wrong("node-silent", format!("node {node} is unreachable: {why}"), &effect, act);
    }
    diagnosis.fine_since(before, format!("{} nodes are reachable", survey.nodes.len()));
}

pub(super) fn links(Observations { survey, .. }: &Observations, diagnosis: &mut Diagnosis) {
    let broken = survey.broken_links();
    for (&(from, to), why) in &broken {
        let what = match broken.contains_key(&(to, from)) {
            true if from > to => continue,
            true => format!("nodes {from} and {to} cannot reach each other: {why}"),
            false => format!("node {from} cannot reach node {to}: {why}"),
        };
        let address = |node| survey.map().nodes.get(&node).map_or("its address", |node| node.quic.as_str());
        diagnosis.wrong(
            "link-broken",
            what,
            "neither can replicate the shards that the other leads, so these shards stop serving if another node stops",
            format!(
                "check that UDP passes in both directions between {} and {}, and read the logs of both nodes; restart no \
                 other node until then",
                address(from),
                address(to)
            ),
        );
    }
    let are_all_known = survey.nodes.values().all(|look| look.as_ref().is_ok_and(|look| look.health().is_some()));
    if broken.is_empty() && are_all_known && survey.nodes.len() > 1 {
        diagnosis.fine.push("all nodes reach each other".to_owned());
    }
}

/// Runs after the checks above, and reports what none of them explains.
pub(super) fn readiness(Observations { survey, .. }: &Observations, diagnosis: &mut Diagnosis) {
    if !diagnosis.findings.is_empty() {
        return;
    }
    for (node, why) in survey.looks().filter_map(|(node, look)| Some((node, look.health()?.not_ready.as_ref()?))) {
        diagnosis.wrong(
            "node-not-ready",
            format!("node {node} is not ready: {why}"),
            "it cannot take over from another node, and load balancers send it no requests",
            "wait if it has just started; otherwise read its log".to_owned(),
        );
    }
}
