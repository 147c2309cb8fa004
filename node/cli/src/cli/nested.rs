//! Refuses to wait for a lock that an enclosing `lock run` or `elect run` holds, because that waits for this command.

use std::{env, time::Duration};

use wardlock_client::{Client, Guard, internal::own_obstacle};
use wardlock_protocol::{Key, Mode, Token};

use super::{connect::TIMEOUT, refusals};
use crate::common::failure::Failure;

/// The variable in which a command inherits the locks that it runs under.
const VARIABLE: &str = "WARDLOCK_HELD";

type Held = (Key, Mode, Token);

fn inherited() -> Vec<Held> {
    env::var(VARIABLE).ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

/// Returns the variable for a command that runs under these guards.
pub(super) fn variable(guards: &[&Guard]) -> Result<(&'static str, String), Failure> {
    let mut held = inherited();
    held.extend(guards.iter().map(|guard| (guard.key().clone(), guard.grant().mode, guard.fencing_token())));
    Ok((VARIABLE, serde_json::to_string(&held).map_err(Failure::error)?))
}

/// Fails if a request with this `wait` would queue behind an enclosing command.
pub(super) async fn check(client: &Client, keys: &[Key], mode: Mode, wait: Duration) -> Result<(), Failure> {
    let held = if wait.is_zero() { Vec::new() } else { inherited() };
    for key in keys {
        let Some((outer, _, token)) = own_obstacle(&held, |(key, mode, _)| (key, *mode), key, mode) else { continue };
        // A process can outlive the command whose environment it has, as a job of `at` does.
        if client.raw().fence_keys(vec![(outer.clone(), *token)], TIMEOUT).await == Ok(vec![true]) {
            let (subject, outer) = (refusals::subject(key), refusals::subject(outer));
            return Err(Failure::error(format!(
                "{subject} would never be granted: this command runs under {outer}, and locks are not reentrant"
            )));
        }
    }
    Ok(())
}
