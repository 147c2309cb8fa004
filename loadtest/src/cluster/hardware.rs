//! Gives nodes a slower disk or less memory than this machine has.

use std::{path::Path, process::Command, time::Duration};

use anyhow::{Context, ensure};

use super::isolated::quoted;

/// The hardware of each node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hardware {
    pub(crate) fsync: Duration,
    /// The disk's throughput in MiB a second; 0 is unlimited.
    pub(crate) disk_mib: u32,
    pub(crate) memory_mib: Option<u32>,
}

impl Hardware {
    /// The words in front of a node's shell command. The program that they need is built in `dir`.
    pub(super) fn prefix(&self, dir: &Path) -> anyhow::Result<String> {
        let memory = self.memory_mib.map(|mib| format!("prlimit --data={} ", u64::from(mib) << 20)).unwrap_or_default();
        if self.fsync.is_zero() && self.disk_mib == 0 {
            return Ok(memory);
        }
        // It is written in C, because seccomp's notifications have no safe interface in Rust.
        let (source, program) = (dir.join("slow_disk.c"), dir.join("slow_disk"));
        std::fs::write(&source, include_str!("slow_disk.c"))?;
        let built = Command::new("cc").arg("-O").arg("-o").args([&program, &source]).output();
        let built = built.context("an emulated disk needs a C compiler, `cc`")?;
        ensure!(built.status.success(), "cannot build the emulated disk: {}", String::from_utf8_lossy(&built.stderr));
        Ok(format!("{memory}{} {} {} ", quoted(&program), self.fsync.as_micros(), u64::from(self.disk_mib) << 20))
    }
}
