//! Child processes that run another command of this program: clients for a scenario to kill.
//!
//! A child reads its stdin, and only its parent has the other end. So the child also ends if its parent is killed.

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Context, anyhow};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::mpsc,
    time::timeout,
};

/// How long a killed process may take to end.
const END: Duration = Duration::from_secs(60);

/// The lines that a child prints.
pub(crate) type ChildLines = Lines<BufReader<ChildStdout>>;

/// A child process, seen from its parent. Dropping it kills the process.
pub(crate) struct ChildProcess {
    child: Child,
    stdin: ChildStdin,
}

impl ChildProcess {
    /// Starts a command of this program as a client of a cluster, with further options and their values.
    pub(crate) fn start(
        command: &str,
        (server, certs): (&str, &Path),
        options: &[(&str, String)],
    ) -> anyhow::Result<(ChildProcess, ChildLines)> {
        let mut program = Command::new(std::env::current_exe().context("the path of this binary")?);
        program.arg(command).arg("--server").arg(server).arg("--certs").arg(certs);
        program.args(options.iter().flat_map(|(option, value)| [*option, value]));
        program.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = program.spawn().map_err(|error| anyhow!("`{command}` cannot be started: {error}"))?;
        let stdin = child.stdin.take().context("the child has no stdin")?;
        let stdout = child.stdout.take().context("the child has no stdout")?;
        Ok((ChildProcess { child, stdin }, BufReader::new(stdout).lines()))
    }

    /// Writes a line to the child's stdin.
    pub(crate) async fn write_line(&mut self, line: &str) -> anyhow::Result<()> {
        self.stdin.write_all(format!("{line}\n").as_bytes()).await.context("a child process has exited by itself")
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.child.start_kill().context("a child process cannot be killed")
    }

    /// Waits until the child has ended.
    pub(crate) async fn wait(&mut self) -> anyhow::Result<()> {
        timeout(END, self.child.wait()).await.context("a killed child process does not exit")??;
        Ok(())
    }
}

/// In a child: the lines that its parent writes. The channel closes when the parent ends.
pub(crate) fn parent_lines() -> anyhow::Result<mpsc::Receiver<String>> {
    let (sender, lines) = mpsc::channel(1_000);
    std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
        let mut lines = std::io::stdin().lines().map_while(Result::ok);
        while lines.next().is_some_and(|line| sender.blocking_send(line).is_ok()) {}
    })?;
    Ok(lines)
}

/// In a child: waits until its parent has ended.
pub(crate) async fn parent_ended() -> anyhow::Result<()> {
    let mut lines = parent_lines()?;
    while lines.recv().await.is_some() {}
    Ok(())
}
