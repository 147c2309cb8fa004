//! Network namespaces without a name or a link to the machine's network. Each ends with its last process.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::process::{self, Process, START_TIMEOUT, retry};

/// A network namespace, and the process that keeps it alive.
pub(crate) struct Namespace {
    pub(crate) pid: u32,
    _keeper: Process,
}

impl Namespace {
    pub(crate) async fn create() -> Result<Namespace> {
        let allowed = process::output(process::command("unshare").args(["--net", "true"])).await;
        allowed.context("this command needs root, to create network namespaces")?;
        let keeper = Process::spawn(process::command("unshare").args(["--net", "sleep", "infinity"]))?;
        let namespace = Namespace { pid: keeper.child.id().context("the process has no id")?, _keeper: keeper };
        let own = fs::read_link("/proc/thread-self/ns/net")?;
        retry(START_TIMEOUT, async || {
            ensure!(fs::read_link(namespace.path())? != own, "`unshare` has created no namespace");
            Ok(())
        })
        .await?;
        Ok(namespace)
    }

    /// Moves the calling thread into this namespace.
    #[cfg(target_os = "linux")]
    pub(crate) fn enter(&self) -> Result<()> {
        use std::os::fd::AsFd;

        use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

        Ok(move_into_link_name_space(fs::File::open(self.path())?.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn enter(&self) -> Result<()> {
        anyhow::bail!("network namespaces need Linux")
    }

    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/{}/ns/net", self.pid).into()
    }
}

/// Runs `ip`, which `command` names.
pub(crate) async fn ip(mut command: Command, arguments: &str) -> Result<()> {
    process::output(command.args(arguments.split(' '))).await.map(drop)
}
