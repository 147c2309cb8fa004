//! Finds problems in the observations of a cluster. Pure functions, without calls.

mod leaders;
mod members;
mod replicas;
mod reported;
mod risks;
mod waits;

use std::collections::BTreeMap;

use wardlock_placement::NodeId;
use wardlock_protocol::{Millis, SessionId, WallMs};
use wardlock_wire::SessionNearExpiry;

use super::diagnosis::{Diagnosis, NAMED, Observations};
use crate::{
    cli::{cluster::survey::Look, view},
    common::output,
};

/// From this number of waiters on, a lock counts as crowded.
pub(super) const MANY: u32 = 5;
/// How far clocks may differ, in milliseconds, beyond the uncertainty of the measurement.
const SKEW: u64 = 500;
/// A session that had less of its TTL left than this, in thousandths, came close to its end.
const MARGIN: u64 = 250;

/// Runs all checks.
pub(super) fn diagnose(observed: &Observations) -> Diagnosis {
    let mut diagnosis = Diagnosis::default();
    if observed.survey.looks().next().is_none() {
        diagnosis.unseen.push("no node is reachable, so shards could not be checked".to_owned());
    }
    let found = [
        replicas::leaders,
        replicas::nodes,
        replicas::links,
        replicas::replicas,
        members::check,
        reported::findings,
        replicas::readiness,
        risks::check,
        disks,
        reported::limits,
        certificates,
        clocks,
        leaders::balance,
        leaders::distance,
        sessions,
        locks,
        waits::check,
    ];
    found.iter().for_each(|look| look(observed, &mut diagnosis));
    diagnosis
}

/// Restricts a statement about all nodes to those that were seen.
fn of_answering(observed: &Observations, what: &str) -> String {
    let are_all_seen = observed.survey.nodes.values().all(Result::is_ok);
    if are_all_seen { what.to_owned() } else { format!("{what} on the reachable nodes") }
}

fn disks(observed: &Observations, diagnosis: &mut Diagnosis) {
    let before = diagnosis.findings.len();
    let (mut least, mut seen) = (u64::MAX, false);
    for (node, look) in observed.survey.looks() {
        let vitals = look.status.vitals;
        let (Some(free), Some(low)) = (vitals.disk_free, vitals.disk_low) else { continue };
        (least, seen) = (least.min(free), true);
        let mb = |bytes: u64| bytes >> 20;
        let act = format!("free up space on the data disk of node {node}, or use a larger disk");
        if free < low {
            let what = format!("the disk of node {node} is full: {} MB left", mb(free));
            diagnosis.wrong("disk-full", what, "the node refuses new locks, sessions and configuration", act);
        } else if free < 4 * low {
            let what = format!("the disk of node {node} is nearly full: {} MB left", mb(free));
            let why = format!("below {} MB the node refuses new locks, sessions and configuration", mb(low));
            diagnosis.wrong("disk-nearly-full", what, &why, act);
        }
    }
    if seen {
        let left = format!("disks have at least {:.1} GB left", least as f64 / (1u64 << 30) as f64);
        diagnosis.fine_since(before, of_answering(observed, &left));
    }
}

/// The nodes themselves report certificates that expire soon, so this only notes that they have found none.
fn certificates(observed: &Observations, diagnosis: &mut Diagnosis) {
    let first = observed.survey.looks().filter_map(|(_, look)| look.status.vitals.certificate_ends).min();
    let have_all_reported = observed.survey.looks().all(|(_, look)| look.health.is_ok());
    let Some(first) = first.filter(|_| have_all_reported) else { return };
    if !diagnosis.has(|code| code.starts_with("certificate")) {
        let at = view::time(WallMs(first.saturating_mul(1_000)));
        let valid = format!("certificates are valid until {} or longer", at.split('T').next().unwrap_or(&at));
        diagnosis.fine.push(of_answering(observed, &valid));
    }
    if !diagnosis.has(|code| code.contains("certificate")) {
        diagnosis.fine.push("certificates of clients and routers do not expire soon".to_owned());
    }
}

/// The local times before and after a call bound the clock of a node. Clocks are reported if these bounds exclude
/// agreement.
fn clocks(observed: &Observations, diagnosis: &mut Diagnosis) {
    // How far each clock is ahead of the local one, at least and at most.
    let ahead = |look: &Look| {
        let clock = look.status.vitals.clock.0 as i64;
        (clock - look.after.0 as i64, clock - look.before.0 as i64)
    };
    let all: Vec<(NodeId, (i64, i64))> = observed.survey.looks().map(|(node, look)| (node, ahead(look))).collect();
    let first = all.iter().max_by_key(|(_, (least, _))| *least);
    let last = all.iter().min_by_key(|(_, (_, most))| *most);
    let Some(((first, (least, _)), (last, (_, most)))) = first.zip(last) else { return };
    let apart = u64::try_from(least - most).unwrap_or(0);
    if apart < SKEW {
        return diagnosis.fine.push(of_answering(observed, "clocks are in sync"));
    }
    diagnosis.wrong(
        "clocks-apart",
        format!("the clock of node {first} is {:.1} s ahead of that of node {last}", apart as f64 / 1_000.0),
        "leases do not depend on clocks, but displayed times and forecasts do",
        "synchronize both with a time server (`chronyc tracking`, `timedatectl`)".to_owned(),
    );
}

/// The shortest TTL, in seconds, that survives such a silence with the usual reserve: three keep-alives for each TTL.
fn enough(silence: Millis) -> u64 {
    (3 * silence.0).div_ceil(1_000)
}

fn is_near_expiry(near_expiry: &SessionNearExpiry) -> bool {
    let (ttl, silence) = (near_expiry.session.ttl.0, near_expiry.pulse.silence.unwrap_or_default().0);
    ttl.saturating_sub(silence) * 1_000 < MARGIN * ttl
}

fn seconds(length: Millis) -> String {
    format!("{:.1} s", length.0 as f64 / 1_000.0)
}

fn sessions(observed: &Observations, diagnosis: &mut Diagnosis) {
    let near_expiry = match &observed.near_expiry {
        Ok(near_expiry) => near_expiry,
        Err(why) => return diagnosis.unseen.push(format!("sessions could not be checked: {why}")),
    };
    let near_expiry: Vec<&SessionNearExpiry> =
        near_expiry.iter().filter(|near_expiry| is_near_expiry(near_expiry)).collect();
    for SessionNearExpiry { session, pulse: keep_alives } in near_expiry.iter().take(NAMED) {
        let silence = keep_alives.silence.unwrap_or_default();
        let (client, ttl) = (&session.client_id, seconds(session.ttl));
        diagnosis.wrong(
            "ttl-too-tight",
            format!("the session of {client} has a TTL of {ttl} and recently sent no keep-alive for {}", seconds(silence)),
            "after a slightly longer pause the session expires, and the client loses its locks while it is still working",
            format!(
                "use a TTL of {} s, or find the cause of such pauses: garbage collection, a busy host, a bad network \
                 (session {})",
                enough(silence),
                session.session
            ),
        );
    }
    match near_expiry.len() {
        0 => diagnosis.fine.push("no open session came close to expiring".to_owned()),
        all if all > NAMED => {
            diagnosis.wrong(
                "ttls-too-tight",
                format!("{} more sessions sent no keep-alive for most of their TTL", all - NAMED),
                "if there are many, the cause is often a network or a gateway that they share",
                "list them with `wardlock session ls --near-expiry`".to_owned(),
            );
        }
        _ => {}
    }
}

fn locks(observed: &Observations, diagnosis: &mut Diagnosis) {
    let crowded = match &observed.crowded {
        Ok(crowded) => crowded,
        Err(why) => return diagnosis.unseen.push(format!("queues could not be checked: {why}")),
    };
    let before = diagnosis.findings.len();
    let sessions: BTreeMap<SessionId, &SessionNearExpiry> =
        observed.near_expiry.iter().flatten().map(|near_expiry| (near_expiry.session.session, near_expiry)).collect();
    for lock in crowded {
        let troubled = |grant: &&wardlock_protocol::Grant| {
            let known = sessions.get(&grant.lock_id.session);
            known.is_some_and(|near_expiry| {
                let silent = near_expiry.pulse.silent.unwrap_or_default();
                is_near_expiry(near_expiry) || 2 * silent.0 > near_expiry.session.ttl.0
            })
        };
        let Some(grant) = lock.holders.iter().find(troubled) else { continue };
        let name = &lock.key.name;
        diagnosis.wrong(
            "holder-in-trouble",
            format!("{} clients are waiting for lock \"{name}\", whose holder {} misses keep-alives", lock.queue_count, grant.holder),
            "if the holder is dead, they wait for the rest of its TTL; if it is paused, it may write after it has lost the lock",
            format!(
                "check that client; `wardlock lock break {} --reason …` frees the lock, which is safe if the resource checks \
                 fencing tokens",
                output::word(name.as_str())
            ),
        );
    }
    diagnosis.fine_since(before, "no contended lock has an unresponsive holder".to_owned());
}

#[cfg(test)]
mod tests;
