//! Gives nodes a slower network, a slower disk or less memory than this machine has.

use std::{path::Path, process::Command, time::Duration};

use anyhow::{Context, ensure};

use super::{isolated::quoted, net::LinkConditions};
use crate::args;

/// The emulated delays that the user asks for.
#[derive(clap::Args, Clone, Copy, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Delays {
    /// Round trip between any two nodes, and between a node and the Rust client. [default: loopback's]
    #[arg(long, value_name = "DURATION", value_parser = delay)]
    pub(crate) round_trip: Option<Duration>,
    /// Duration of an fsync. Emulating it needs a C compiler. [default: this disk's]
    #[arg(long, value_name = "DURATION", value_parser = delay)]
    pub(crate) fsync: Option<Duration>,
    /// Percentage of lost packets, in each direction. [default: 0]
    #[arg(long, value_name = "PERCENT", value_parser = args::percent)]
    pub(crate) packet_loss: Option<f64>,
}

impl Delays {
    /// The conditions of each direction, if the network is emulated.
    pub(super) fn link(&self) -> Option<LinkConditions> {
        let (delay, loss) = (self.round_trip.unwrap_or_default() / 2, self.packet_loss.unwrap_or_default());
        Some(LinkConditions { delay, loss, ..LinkConditions::default() })
            .filter(|link| *link != LinkConditions::default())
    }
}

/// Under longer delays, calls do not finish within the clients' default timeouts.
fn delay(text: &str) -> Result<Duration, String> {
    let too_long = "the maximum is 1s; a number without a unit is in seconds";
    Some(args::duration(text)?).filter(|delay| *delay <= Duration::from_secs(1)).ok_or_else(|| too_long.to_owned())
}

/// The hardware that a scenario gives each node. [`Delays`] override it.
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
