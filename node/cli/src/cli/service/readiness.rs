//! Decides whether an instance can serve: its port is open, and its command is not suspended.
//!
//! The port counts only if the address belongs to this machine. Even then it may never open here, as when the kernel
//! forwards it to a container. So the user can limit the wait for its first opening.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use wardlock_process::os;

use super::sockets::LocalPort;
use crate::common::output;

/// The time between two checks while the port has yet to open, and afterwards.
const STARTING_INTERVAL: Duration = Duration::from_millis(100);
const INTERVAL: Duration = Duration::from_millis(500);
/// The time after which a port that has yet to open is reported.
const SLOW_START: Duration = Duration::from_secs(30);

pub(super) struct Readiness {
    port: Option<LocalPort>,
    listen_timeout: Duration,
    state: Mutex<State>,
}

struct State {
    phase: Phase,
    /// The time of the first check.
    began: Option<Instant>,
    /// The command's process id, once it runs.
    command: Option<i32>,
    is_suspended: bool,
}

/// The state of the port at the last check.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    /// It has yet to open.
    Starting,
    /// It has yet to open, after a long time.
    Late,
    /// It has not opened in time, or cannot be seen from here.
    Unseen,
    Open,
    /// It has been open.
    Closed,
}

impl Phase {
    fn next(self, is_open: bool, waited: Duration, listen_timeout: Duration) -> Phase {
        match self {
            _ if is_open => Phase::Open,
            Phase::Starting | Phase::Late if waited >= listen_timeout => Phase::Unseen,
            Phase::Starting if waited >= SLOW_START => Phase::Late,
            Phase::Open => Phase::Closed,
            other => other,
        }
    }
}

impl Readiness {
    pub(super) fn new(address: &str, port: u16, listen_timeout: Duration) -> Readiness {
        let port = LocalPort::of(address, port);
        let phase = if port.is_some() && !listen_timeout.is_zero() { Phase::Starting } else { Phase::Unseen };
        let state = Mutex::new(State { phase, began: None, command: None, is_suspended: false });
        Readiness { port, listen_timeout, state }
    }

    pub(super) fn follow_command(&self, pid: i32) {
        self.state.lock().command = Some(pid);
    }

    /// Returns the time until the next check.
    pub(super) fn interval(&self) -> Duration {
        if self.state.lock().phase == Phase::Starting { STARTING_INTERVAL } else { INTERVAL }
    }

    /// Returns whether the instance can serve now, and reports what is unusual on stderr.
    pub(super) fn check(&self) -> bool {
        let mut state = self.state.lock();
        if let Some(port) = &self.port {
            let waited = state.began.get_or_insert_with(Instant::now).elapsed();
            let phase = state.phase.next(port.is_open(), waited, self.listen_timeout);
            let number = port.number;
            match (std::mem::replace(&mut state.phase, phase), phase) {
                (Phase::Starting, Phase::Late) => say(&format!(
                    "port {number} is not open after {} s, so the instance stays critical; if the port is forwarded to a \
                     container, add --listen-timeout 0",
                    SLOW_START.as_secs()
                )),
                (Phase::Starting | Phase::Late, Phase::Unseen) => say(&format!(
                    "port {number} is not open after {}, so the instance counts as ready without it (--listen-timeout)",
                    humantime::format_duration(self.listen_timeout)
                )),
                (Phase::Open, Phase::Closed) => say(&format!("port {number} is closed, so the instance is critical")),
                (Phase::Closed, Phase::Open) => say(&format!("port {number} is open again")),
                _ => {}
            }
        }
        let is_suspended = state.command.is_some_and(is_suspended);
        if !std::mem::replace(&mut state.is_suspended, is_suspended) && is_suspended {
            say("the command is suspended, so the instance is critical");
        }
        matches!(state.phase, Phase::Open | Phase::Unseen) && !is_suspended
    }
}

/// Whether a signal has stopped the process. Its state follows its name, which may contain any character.
fn is_suspended(pid: i32) -> bool {
    let stat = os::kernel_text(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T'))
}

fn say(line: &str) {
    output::complain(&format!("wardlock: {line}\n"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timeout_ends_the_wait_for_a_closed_port() {
        let day = 2_880 * SLOW_START;
        assert_eq!(Phase::Starting.next(false, SLOW_START, Duration::MAX), Phase::Late);
        assert_eq!(Phase::Late.next(false, day, Duration::MAX), Phase::Late);
        assert_eq!(Phase::Late.next(true, day, Duration::MAX), Phase::Open);
        assert_eq!(Phase::Late.next(false, day, day), Phase::Unseen);
    }
}
