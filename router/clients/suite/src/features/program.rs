//! A client's `bench` for one system. The suite's README describes its input and its output.

use std::{process::Stdio, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use serde::Deserialize;
use tempfile::NamedTempFile;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{ChildStdin, ChildStdout, Command},
    time::timeout,
};

use super::rows::Row;
use crate::process::{self, Process};

/// The time that a program has beyond the measurement itself. A slow client needs much of it to store a row's data.
const GRACE: Duration = Duration::from_mins(5);

/// The line that `bench` prints.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Measurement {
    pub(super) library: String,
    pub(super) operations: f64,
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
}

/// One process measures all rows, so that a JIT compiler's work is done once. After a failure, a new one takes over.
pub(super) struct Program {
    command: Command,
    running: Option<Running>,
}

impl Program {
    pub(super) fn new(command: Command) -> Program {
        Program { command, running: None }
    }

    pub(super) async fn measure(&mut self, row: Row, duration: Duration) -> Result<Measurement> {
        let mut running = self.running.take().map_or_else(|| Running::start(&mut self.command), Ok)?;
        let result = timeout(duration + GRACE, running.measure(row, duration)).await.context("`bench` hangs").flatten();
        let stderr = || process::log_text(running.stderr.path());
        let measurement = result.map_err(|error| anyhow!("{error:#}\n{}", stderr().trim_end()))?;
        self.running = Some(running);
        Ok(measurement)
    }
}

struct Running {
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    stderr: NamedTempFile,
    _process: Process,
}

impl Running {
    fn start(command: &mut Command) -> Result<Running> {
        let stderr = NamedTempFile::new()?;
        let mut process =
            Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr.reopen()?))?;
        let input = process.child.stdin.take().context("the program has no stdin")?;
        let output = BufReader::new(process.child.stdout.take().context("the program has no stdout")?).lines();
        Ok(Running { input, output, stderr, _process: process })
    }

    async fn measure(&mut self, row: Row, duration: Duration) -> Result<Measurement> {
        self.input.write_all(format!("{row} {}\n", duration.as_secs_f64()).as_bytes()).await?;
        let line = self.output.next_line().await?.context("`bench` has ended")?;
        let measurement: Measurement =
            serde_json::from_str(&line).with_context(|| format!("`bench` prints {line:?}"))?;
        ensure!(measurement.operations > 0.0 && measurement.seconds > 0.0, "`bench` has measured nothing: {line}");
        Ok(measurement)
    }
}
