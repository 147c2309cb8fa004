//! The child of `lock run`, as this process sees it: through its [guardian](super::guardian).
//!
//! The child has a process group of its own, which gets the forwarded signals. If stdin is a terminal and this process
//! is in its foreground, the child's group is put there, so that it can read and gets Ctrl-C itself. A child that the
//! terminal suspends (Ctrl-Z) is continued at once, because a suspended holder would keep others waiting.

use std::io;

use nix::unistd::{Pid as TerminalPid, getpgrp, tcgetpgrp, tcsetpgrp};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, waitpgid, waitpid};

use super::{
    guardian::{GUARDIAN, KILL_INTERVAL, own_binary},
    notice::say,
    process_tree::{Process, adopt_orphans, descendants, has_children},
    protocol::{Channel, Report, Request, Start},
    supervisor::Order,
};
use crate::common::{
    failure::{Code, Failure},
    signals::{with_ttou, without_ttou},
};

/// The running child. If it is dropped before its end, the guardian ends it.
#[derive(Debug)]
pub(crate) struct Running {
    channel: Channel,
    guardian: Pid,
    /// The command's process group, once it runs.
    group: Option<Pid>,
    terminal: Option<Terminal>,
    /// The descendants that this process had before, as after `server & exec wardlock …`.
    inherited: Vec<Process>,
    /// The word for the held thing in messages.
    called: &'static str,
}

/// The end of a child and of all that it started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exit {
    /// The exit status for this process.
    pub(crate) code: u8,
    /// Whether the child had to end because of the lock.
    pub(crate) lost: bool,
}

impl Running {
    /// Starts the command without a shell, with these variables added to its environment. One that cannot be run ends
    /// with [`Code::NotFound`] or [`Code::CannotRun`].
    ///
    /// # Errors
    /// If the guardian cannot be started.
    pub(crate) async fn start(
        start: &Start,
        environment: &[(&str, String)],
        called: &'static str,
    ) -> Result<Running, Failure> {
        let (terminal, inherited) = (Terminal::ours(), if has_children() { descendants(&[]) } else { Vec::new() });
        // If a sandbox refuses this, the command's process group is still supervised, as it is on macOS.
        let _ = adopt_orphans();
        let spawn = || {
            let (channel, stdin) = Channel::pair()?;
            let mut guardian = own_binary(GUARDIAN)?;
            guardian.envs(environment.iter().map(|(name, value)| (name, value))).stdin(stdin);
            with_ttou(|| guardian.spawn()).flatten().map(|guardian| (channel, Pid::from_child(&guardian)))
        };
        let (mut channel, guardian) =
            spawn().map_err(|e| Failure::new(Code::CannotRun, format!("cannot start the command's guardian: {e}")))?;
        channel.send(start).await;
        Ok(Running { channel, guardian, group: None, terminal, inherited, called })
    }

    /// Sends a request to the guardian.
    pub(crate) async fn request(&mut self, request: Request) {
        self.reap_orphans();
        // A stopped guardian would let the command outlive the lock.
        let _ = kill_process(self.guardian, Signal::CONT);
        self.channel.send(&request).await;
    }

    /// Waits for the guardian's next report, for [`Running::handle`]. `None` if it has ended. Cancel-safe.
    pub(crate) async fn report(&mut self) -> Option<Report> {
        self.channel.receive().await
    }

    /// Acts on a report. Returns the exit once nothing that the command started is left.
    pub(crate) async fn handle(&mut self, report: Option<Report>) -> Option<Exit> {
        let called = self.called;
        let line = match report {
            Some(Report::WantsTerminal(group)) => {
                self.group = Pid::from_raw(group);
                if let Some((terminal, group)) = self.terminal.as_ref().zip(self.group) {
                    terminal.give_to(group);
                    // The child may have read from the terminal before it was in the foreground, and been stopped.
                    self.request(Request::Signal(Signal::CONT.as_raw())).await;
                }
                return None;
            }
            Some(Report::Done { code, lost }) => {
                let _ = kill_process(self.guardian, Signal::KILL);
                let _ = waitpid(Some(self.guardian), WaitOptions::empty());
                return Some(Exit { code, lost });
            }
            None => return Some(self.kill_orphans().await),
            Some(Report::LeftBehind) => "the command has exited and left processes running".to_owned(),
            Some(Report::Unkillable(pid)) => format!("cannot kill process {pid}; waiting for it to exit"),
            Some(Report::Ordered { order, lost }) => match (order, lost) {
                (Order::Terminate, true) => format!("the {called} is about to be lost; sending SIGTERM to the command"),
                (Order::Kill, true) => format!("the {called} is lost; killing the command"),
                (Order::Terminate, false) => "sending SIGTERM to the command".to_owned(),
                (Order::Kill, false) => "the command did not exit in time; killing it".to_owned(),
            },
        };
        drop(say(line));
        None
    }

    /// Reaps the ended orphans of the command's group, which the guardian would take for running processes. This process
    /// has some if it is a container's first one, and the guardian cannot adopt them.
    fn reap_orphans(&self) {
        let Some(group) = self.group else { return };
        while let Ok(Some(_)) = waitpgid(group, WaitOptions::NOHANG) {}
    }

    /// Kills the processes that a dead guardian has left to this one.
    async fn kill_orphans(&self) -> Exit {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, Signal::KILL);
        }
        loop {
            let orphans = descendants(&self.inherited);
            if orphans.is_empty() {
                drop(say("the command's guardian has exited, so the command was killed"));
                return Exit { code: Code::Signal(Signal::KILL).status(), lost: false };
            }
            for orphan in orphans {
                orphan.signal(Signal::KILL);
                let _ = waitpid(Some(orphan.pid), WaitOptions::NOHANG);
            }
            tokio::time::sleep(KILL_INTERVAL).await;
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(terminal) = &self.terminal {
            terminal.give_to(terminal.group);
        }
    }
}

/// The terminal on stdin, if this process's group is in its foreground.
#[derive(Debug)]
struct Terminal {
    /// This process's group, which gets the terminal back at the end.
    group: Pid,
}

impl Terminal {
    fn ours() -> Option<Terminal> {
        // The id is 0 if the group is outside this PID namespace, which rustix's `getpgrp` does not allow for.
        let group = Pid::from_raw(getpgrp().as_raw())?;
        let foreground = tcgetpgrp(io::stdin()).ok()?;
        (foreground.as_raw() == group.as_raw_nonzero().get()).then_some(Terminal { group })
    }

    /// Puts a group into the foreground. From the background this raises TTOU, which would stop this process unless
    /// it is blocked. Errors are ignored: a terminal that was closed has no foreground.
    fn give_to(&self, group: Pid) {
        let _ = without_ttou(|| tcsetpgrp(io::stdin(), TerminalPid::from_raw(group.as_raw_nonzero().get())));
    }
}
