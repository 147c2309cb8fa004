//! Child processes that never outlive the suite.

use std::{
    ffi::OsStr,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, ensure};
use rustix::process::{Pid, Signal, kill_process_group, setpriority_pgrp};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout_at},
};

/// The time that a server has to start. It is long, because the machine may be busy.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(90);

/// Returns a command whose process the kernel kills if the suite dies. Of Wardlock's settings it inherits only the
/// number of worker threads.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program).stdin(Stdio::null()).process_group(0);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"WARDLOCK_")) {
        command.env_remove(name);
    }
    command.envs(std::env::vars_os().filter(|(name, _)| name == "WARDLOCK_THREADS"));
    command
}

/// A process group, which is killed when this is dropped.
pub(crate) struct Process {
    pub(crate) child: Child,
    group: Pid,
}

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Result<Process> {
        let child = command.spawn().context("cannot run setpriv, which is part of util-linux")?;
        let group = child.id().and_then(|id| Pid::from_raw(id as i32)).context("the process has no id")?;
        Ok(Process { child, group })
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process_group(self.group, signal)?)
    }

    /// Only root may lower it.
    pub(crate) fn set_niceness(&self, niceness: i32) -> Result<()> {
        Ok(setpriority_pgrp(Some(self.group), niceness)?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Once the child has been waited for, its id may belong to another process.
        if self.child.id().is_some() {
            let _ = self.signal(Signal::KILL);
        }
    }
}

/// Runs a command to its end and returns its stdout. If it fails, the error has its output.
pub(crate) async fn output(command: &mut Command) -> Result<String> {
    let (stdout, stderr) = (tempfile::NamedTempFile::new()?, tempfile::NamedTempFile::new()?);
    // With pipes, a daemon that a build tool leaves behind would keep the output open.
    let status = Process::spawn(command.stdout(stdout.reopen()?).stderr(stderr.reopen()?))?.child.wait().await?;
    let (stdout, stderr) = (log_text(stdout.path()), log_text(stderr.path()));
    let words: Vec<_> = command.as_std().get_args().skip_while(|word| *word != "--").skip(1).collect();
    ensure!(status.success(), "`{}` failed ({status}):\n{stdout}{stderr}", words.join(" ".as_ref()).display());
    Ok(stdout)
}

/// Returns an address on loopback that was free a moment ago, for a server that cannot report its port.
pub(crate) fn free_address() -> Result<SocketAddr> {
    free_addresses().map(|[address]| address)
}

/// Returns several [free addresses](free_address), all different.
pub(crate) fn free_addresses<const N: usize>() -> Result<[SocketAddr; N]> {
    let listeners = (0..N).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<Result<Vec<_>, _>>()?;
    let addresses = listeners.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    Ok(addresses.as_slice().try_into()?)
}

/// Returns what a process has written to a file.
pub(crate) fn log_text(log: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned()
}

/// Repeats `attempt` until it succeeds. After `timeout` it returns the last error, also if an attempt is still running.
pub(crate) async fn retry<T, F: Future<Output = Result<T>>>(timeout: Duration, attempt: impl Fn() -> F) -> Result<T> {
    let deadline = Instant::now() + timeout;
    let mut last = anyhow!("no result within {} s", timeout.as_secs());
    while let Ok(result) = timeout_at(deadline, attempt()).await {
        match result {
            Ok(value) => return Ok(value),
            Err(error) => last = error,
        }
        if Instant::now() >= deadline {
            break;
        }
        sleep(Duration::from_millis(100)).await;
    }
    Err(last)
}
