//! Reads and writes the file of a sweep: runs of the same workload with several sizes of clusters and loads.
//!
//! # Promises
//! 1. A file with another [`SCHEMA`] is refused, with both numbers in the error.
//! 2. Writing replaces the file atomically, so readers find only complete cells.

use std::{fs, io::Write, os::unix::fs::PermissionsExt, path::Path};

use anyhow::{anyhow, ensure};
use serde::{Deserialize, Serialize};

use crate::{drivers::Protocol, report::Report};

/// The version of the file format.
pub(crate) const SCHEMA: u32 = 1;

/// The content of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Sweep {
    /// [`SCHEMA`].
    pub(crate) schema: u32,
    /// The cells in order of measurement, one for each combination.
    pub(crate) cells: Vec<Cell>,
    /// The measurements of `--gateways`.
    #[serde(default)]
    pub(crate) gateways: Vec<GatewayCell>,
}

/// A run, with the values that the sweep varies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Cell {
    pub(crate) nodes: u32,
    pub(crate) shards: u32,
    pub(crate) clients: u32,
    /// The percentage of reads.
    pub(crate) reads: f64,
    /// The run; of several, the one with the median throughput.
    pub(crate) report: Report,
    /// The CPU time of an operation of the [reference load](crate::capacity::reference) around this run, in microseconds.
    #[serde(default)]
    pub(crate) reference_us: Option<f64>,
}

/// A closed loop through one gateway. CPU times are in microseconds per operation.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct GatewayCell {
    /// HTTP with a connection for each client, or sockets that they share.
    pub(crate) protocol: Protocol,
    pub(crate) nodes: u32,
    pub(crate) shards: u32,
    pub(crate) clients: u32,
    /// The percentage of reads.
    pub(crate) reads: f64,
    pub(crate) throughput_ops_per_s: f64,
    /// The CPU time of all nodes, of the gateway, and of the gateway's busiest thread.
    pub(crate) nodes_us: f64,
    pub(crate) gateway_us: f64,
    pub(crate) busiest_thread_us: f64,
    /// See [`Cell::reference_us`].
    pub(crate) reference_us: Option<f64>,
}

impl Sweep {
    /// Creates a sweep without cells.
    pub(crate) fn new() -> Sweep {
        Sweep { schema: SCHEMA, cells: Vec::new(), gateways: Vec::new() }
    }

    pub(crate) fn cell(&self, nodes: u32, shards: u32, clients: u32, reads: f64) -> Option<&Cell> {
        let same =
            |cell: &&Cell| (cell.nodes, cell.shards, cell.clients) == (nodes, shards, clients) && cell.reads == reads;
        self.cells.iter().find(same)
    }

    /// Replaces the file (promise 2).
    ///
    /// # Errors
    /// If the file cannot be written. The old content then stays.
    pub(crate) fn write(&self, path: &Path) -> anyhow::Result<()> {
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        ensure!(dir.is_dir(), "{} cannot be written: there is no directory {}", path.display(), dir.display());
        let replace = || -> anyhow::Result<()> {
            let mut new = tempfile::NamedTempFile::new_in(dir)?;
            serde_json::to_writer(&mut new, self)?;
            new.write_all(b"\n")?;
            // Only the owner can read a temporary file.
            new.as_file().set_permissions(fs::Permissions::from_mode(0o644))?;
            new.persist(path)?;
            Ok(())
        };
        replace().map_err(|e| anyhow!("{} cannot be written: {e}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::files;

    #[test]
    fn a_sweep_can_be_written_and_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sweep.json");
        let mut sweep = Sweep::new();
        for shards in [4, 16] {
            let report = crate::report::fixture::sample(1_000.0 * f64::from(shards), 5.0);
            sweep.cells.push(Cell { nodes: 3, shards, clients: 64, reads: 80.0, report, reference_us: None });
            sweep.write(&path).unwrap();
        }
        let read = files::sweep(&path).unwrap();
        assert_eq!(read.cells.len(), 2);
        assert_eq!(read.cell(3, 16, 64, 80.0).unwrap().report.throughput_ops_per_s, 16_000.0);
        assert!(read.cell(3, 16, 64, 0.0).is_none());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "no temporary file is left");
        let error = sweep.write(&dir.path().join("nowhere/sweep.json")).unwrap_err().to_string();
        assert!(error.contains("there is no directory"), "{error}");
    }
}
