//! Gives each node its own clocks: `CLOCK_BOOTTIME` and `CLOCK_MONOTONIC` in a time namespace.
//!
//! A node bases no decision on its wall clock, which only labels output for people. It uses the time since its machine
//! started. In a time namespace that time can be anything, and it changes at each start of the node, as if the machine
//! had rebooted. This needs root and `unshare`; without them [`available`] returns an error.

use std::process::Command;

use anyhow::{Context, bail};
use rustix::time::{ClockId, clock_gettime};

use crate::bench::workload::FastRng;

/// How far a clock may be ahead of the machine's, in seconds.
const AHEAD: u64 = 30 * 86_400;
/// The least value of a clock that is behind, in seconds.
const RUN: i64 = 10;
/// The clocks that a time namespace shifts.
const CLOCKS: &[ClockId] = &[
    ClockId::Monotonic,
    #[cfg(target_os = "linux")]
    ClockId::Boottime,
];

/// Returns an error with the reason if this machine does not allow it.
pub(super) fn available() -> anyhow::Result<()> {
    let output = Command::new("unshare").args(arguments(1)).arg("true").output().context("unshare cannot be run")?;
    if !output.status.success() {
        bail!("unshare: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// Draws an offset from the machine's clock, in seconds. Half of the offsets are negative.
pub(super) fn some(rng: &mut FastRng) -> i64 {
    let clock_time = |clock| clock_gettime(clock).tv_sec;
    let behind = CLOCKS.iter().copied().map(clock_time).min().unwrap_or_default() - RUN;
    match u64::try_from(behind) {
        Ok(behind @ 1..) if rng.percent(50.0) => -(rng.below(behind) as i64),
        _ => rng.below(AHEAD) as i64,
    }
}

/// Returns the start of a shell command that gives its program these clocks. The process id stays the same.
pub(super) fn prefix(ahead: i64) -> String {
    format!("unshare {} ", arguments(ahead).join(" "))
}

fn arguments(ahead: i64) -> [String; 3] {
    ["--time".to_owned(), format!("--boottime={ahead}"), format!("--monotonic={ahead}")]
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_clocks_of_its_own_where_the_machine_allows_it() {
        if let Err(error) = available() {
            // Without root there must be a reason.
            return assert!(!error.to_string().is_empty());
        }
        let mut rng = FastRng::new(1);
        for ahead in (0..10).map(|_| some(&mut rng)).chain([86_400]) {
            let script = format!("exec {} cat /proc/uptime", prefix(ahead));
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();
            let text = String::from_utf8(output.stdout).unwrap();
            let uptime: f64 = text.split(' ').next().and_then(|word| word.parse().ok()).unwrap_or(-1.0);
            let expected = clock_gettime(ClockId::Boottime).tv_sec + ahead;
            assert!((uptime - expected as f64).abs() < 5.0, "{ahead}: {uptime}, not {expected}");
        }
    }
}
