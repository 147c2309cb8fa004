//! Finds deadlocks, and queues that do not move.

use wardlock_client::deadlock::{self, Deadlock, WaitSnapshot};
use wardlock_machine::{Kind, Wait};

use crate::{
    cli::doctor::diagnosis::{Diagnosis, NAMED, Observations},
    common::output,
};

/// A longer wait is reported, as by the alert `WardlockQueueStands`.
const LONG_WAIT_MS: u64 = 600_000;

pub(super) fn check(observed: &Observations, diagnosis: &mut Diagnosis) {
    let waits = match &observed.waits {
        Ok(waits) => waits,
        Err(why) => return diagnosis.unseen.push(format!("deadlocks could not be checked: {why}")),
    };
    let before = diagnosis.findings.len();
    // Candidates of elections are meant to wait.
    let waits = waits.0.iter().filter(|(_, wait)| wait.key.kind == Kind::Lock);
    // The cluster breaks only the cycles of serial sessions. The others stay, so they count here.
    let waits = WaitSnapshot(waits.map(|(id, wait)| (*id, Wait { serial: true, ..wait.clone() })).collect());
    // Tasks that share a session often wait for each other.
    let spans_sessions =
        |found: &Deadlock| found.circle.steps.windows(2).any(|pair| pair[0].session != pair[1].session);
    for found in deadlock::find(&waits).into_iter().filter(spans_sessions).take(NAMED) {
        diagnosis.wrong(
            "possible-deadlock",
            format!("possible deadlock: {}", found.circle),
            "these clients wait for each other until one of them releases a lock or gives up",
            format!(
                "stop one of them, or run `wardlock lock break {} --reason …`; to prevent it, acquire locks in one order \
                 or as a set",
                output::word(waits.0[&found.victim].key.name.as_str())
            ),
        );
    }
    let age = |wait: &Wait| observed.now.0.saturating_sub(wait.since.0);
    if let Some(wait) = waits.0.values().max_by_key(|wait| age(wait)).filter(|wait| age(wait) > LONG_WAIT_MS) {
        let name = &wait.key.name;
        diagnosis.wrong(
            "queue-stands",
            format!("{} has waited for lock \"{name}\" for {} minutes", wait.holder, age(wait) / 60_000),
            "its holder may hang while it still sends keep-alives",
            format!("check the holder, which `wardlock lock who {}` names", output::word(name.as_str())),
        );
    }
    diagnosis.fine_since(before, "no deadlock and no stuck queue".to_owned());
}
