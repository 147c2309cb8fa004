//! Reports deadlocks, and finds queues that do not move.

use wardlock_client::internal::WaitReport;
use wardlock_protocol::{Object, Obstacle, Waiting, WallMs};

use crate::{
    cli::doctor::diagnosis::{Awaited, Diagnosis, NAMED, Observations},
    common::output,
};

/// A longer wait, or a longer hold with waiters, is reported, as by the alert `WardlockQueueStands`.
const LONG_WAIT_MS: u64 = 600_000;

/// A request, and the lock that it waits for.
type Wait<'a> = (&'a Object, &'a Waiting);

fn waits(locks: &[Object]) -> impl Iterator<Item = Wait<'_>> {
    locks.iter().flat_map(|lock| lock.queue.iter().filter(|waiter| !waiter.reserved).map(move |waiter| (lock, waiter)))
}

pub(super) fn check(observed: &Observations, diagnosis: &mut Diagnosis) {
    let Awaited { locks, has_more, search } = match &observed.awaited {
        Ok(awaited) => awaited,
        Err(why) => return diagnosis.unseen.push(format!("deadlocks could not be checked: {why}")),
    };
    let before = diagnosis.findings.len();
    deadlocks(search, diagnosis);
    if let Some((lock, what)) = longest_wait(locks, observed.now).or_else(|| longest_hold(locks, observed.now)) {
        diagnosis.wrong(
            "queue-stands",
            what,
            "its holder may hang while it still sends keep-alives",
            format!("check the holder, which `wardlock lock who {}` names", output::word(lock.key.name.as_str())),
        );
    }
    if let Some(why) = &search.incomplete {
        diagnosis.unseen.push(format!("the search for deadlocks was incomplete: {why}"));
    }
    if *has_more {
        diagnosis
            .unseen
            .push(format!("only the first {} locks with waiters were checked for stuck queues", locks.len()));
    }
    if search.incomplete.is_none() && !has_more {
        diagnosis.fine_since(before, "no deadlock and no stuck queue".to_owned());
    }
}

fn deadlocks(WaitReport { cycles, obstacles, .. }: &WaitReport, diagnosis: &mut Diagnosis) {
    for (at, cycle) in cycles.iter().enumerate().take(NAMED) {
        let Some(awaited) = cycle.steps.first().map(|step| &step.key.name) else { continue };
        // In a hierarchy, the lock to break can be above or below the awaited one.
        let is_in_cycle = |obstacle: &&Obstacle| cycle.steps.iter().any(|step| step.session == obstacle.session);
        let obstacle = obstacles.iter().filter(is_in_cycle).find(|obstacle| obstacle.awaited == *awaited);
        let unnamed = if at + 1 == NAMED { cycles.len() - NAMED } else { 0 };
        let more = if unnamed > 0 { format!("; there are {unnamed} more") } else { String::new() };
        diagnosis.wrong(
            "possible-deadlock",
            format!("possible deadlock: {cycle}{more}"),
            "these clients wait for each other until one of them releases a lock or gives up",
            format!(
                "stop one of them, or run `wardlock lock break {} --reason …`; to prevent it, acquire locks in one order \
                 or as a set",
                output::word(obstacle.map_or(awaited, |obstacle| &obstacle.held).as_str())
            ),
        );
    }
}

fn longest_wait(locks: &[Object], now: WallMs) -> Option<(&Object, String)> {
    let (lock, wait) = waits(locks).min_by_key(|(_, wait)| wait.since)?;
    let minutes = minutes_if_long(wait.since, now)?;
    Some((lock, format!("{} has waited for lock \"{}\" for {minutes} minutes", wait.holder, lock.key.name)))
}

/// Waiters that time out and retry never grow old, but the grant in their way does.
fn longest_hold(locks: &[Object], now: WallMs) -> Option<(&Object, String)> {
    let awaited = locks.iter().filter(|lock| !lock.queue.is_empty());
    let grants = awaited.filter_map(|lock| Some((lock, lock.holders.iter().max_by_key(|grant| grant.acquired)?)));
    let (lock, grant) = grants.min_by_key(|(_, grant)| grant.acquired)?;
    let minutes = minutes_if_long(grant.acquired, now)?;
    Some((
        lock,
        format!("{} has held lock \"{}\" for {minutes} minutes while others wait", grant.holder, lock.key.name),
    ))
}

fn minutes_if_long(since: WallMs, now: WallMs) -> Option<u64> {
    Some(now.0.saturating_sub(since.0)).filter(|age| *age > LONG_WAIT_MS).map(|age| age / 60_000)
}
