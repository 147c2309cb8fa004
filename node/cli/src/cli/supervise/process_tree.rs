//! Finds the descendants of this process in `/proc`. Other systems than Linux show none.
//!
//! A process can leave its group and its session, but not its ancestry: if its parent ends, the nearest *subreaper*
//! above it adopts it. So the descendants of a subreaper are all that it has ever started and that still exists.

use std::{collections::BTreeMap, fs, io, path::Path};

use procfs_core::{FromRead, process::Stat};
use rustix::{
    io::Errno,
    process::{Pid, Signal, WaitId, WaitIdOptions, getpid, kill_process, waitid},
};
use wardlock_process::os;

/// A process, as `/proc/PID/stat` shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    /// Its id.
    pub(crate) pid: Pid,
    /// The id of its process group.
    pub(crate) group: i32,
    parent: i32,
}

impl Process {
    fn parse(stat: &[u8]) -> Option<Process> {
        let stat = Stat::from_read(stat).ok()?;
        Some(Process { pid: Pid::from_raw(stat.pid)?, parent: stat.ppid, group: stat.pgrp })
    }

    /// Sends a signal. The process may have ended, or belong to another user.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = kill_process(self.pid, signal);
    }
}

/// Makes this process a subreaper, if the system has them.
///
/// # Errors
/// If the system refuses it, as a sandbox such as gVisor may.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    os::system().adopt_orphans().map(drop)
}

/// Whether this process has children. It takes one system call, while [`descendants`] reads every process of the machine.
pub(crate) fn has_children() -> bool {
    let without_reaping = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    !matches!(waitid(WaitId::All, without_reaping), Err(Errno::CHILD))
}

/// Returns the descendants of this process, parents first, without the `spared` ones and theirs.
pub(crate) fn descendants(spared: &[Process]) -> Vec<Process> {
    let own = getpid().as_raw_nonzero().get();
    let Some(proc) = os::kernel_path("/proc") else { return Vec::new() };
    // The `/proc` of another PID namespace has other processes under these ids.
    if !fs::read_link(proc.join("self")).is_ok_and(|link| link == Path::new(&own.to_string())) {
        return Vec::new();
    }
    let entries = fs::read_dir(proc).into_iter().flatten().flatten();
    let numbered = entries.filter(|entry| entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit));
    let all = numbered.filter_map(|entry| Process::parse(&fs::read(entry.path().join("stat")).ok()?));
    below(own, all.filter(|process| spared.iter().all(|spared| spared.pid != process.pid)))
}

fn below(root: i32, all: impl Iterator<Item = Process>) -> Vec<Process> {
    let mut children = BTreeMap::<i32, Vec<Process>>::new();
    all.for_each(|process| children.entry(process.parent).or_default().push(process));
    let (mut found, mut next) = (children.remove(&root).unwrap_or_default(), 0);
    while let Some(parent) = found.get(next) {
        found.extend(children.remove(&parent.pid.as_raw_nonzero().get()).unwrap_or_default());
        next += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_are_found_in_any_group_and_under_any_name() {
        let stats: [&[u8]; 6] = [
            b"9 (a) S 1 1) R 12 9 9 0 -1",
            b"12 (sh) S 7 12 7 0 -1",
            b"13 (other) S 1 12 7 0 -1",
            b"14 (\xff) S 9 9 9 0 -1",
            b"15 (cut",
            b"7 (root) S 1 7 7 0 -1",
        ];
        let counters = b" 0".repeat(44);
        let found = below(7, stats.into_iter().filter_map(|stat| Process::parse(&[stat, &counters].concat())));
        let found: Vec<_> = found.iter().map(|process| (process.pid.as_raw_nonzero().get(), process.group)).collect();
        assert_eq!(found, [(12, 12), (9, 9), (14, 9)]);
    }
}
