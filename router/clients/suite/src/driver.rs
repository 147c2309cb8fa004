//! A client's driver: a process that takes commands on stdin, and writes responses and events to stdout.

use std::{
    collections::HashMap,
    process::Stdio,
    sync::atomic::{AtomicU64, Ordering},
};

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{ChildStderr, ChildStdin, ChildStdout},
    sync::{mpsc, watch},
};

use crate::{client::Client, outcome::Outcome, process::Process};

/// The number of lines of stderr that a failure shows.
const SHOWN_LINES: usize = 20;

/// The id of a command, which is also the handle of the object that it creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize)]
pub(crate) struct Handle(u64);

pub(crate) struct Driver {
    process: Process,
    commands: mpsc::UnboundedSender<String>,
    output: watch::Receiver<Output>,
    next_id: AtomicU64,
}

/// All that the driver has written.
#[derive(Default)]
struct Output {
    responses: HashMap<Handle, Outcome>,
    events: HashMap<Handle, Vec<Outcome>>,
    stderr: Vec<String>,
    /// The reason why no more responses will come.
    failure: Option<String>,
}

impl Driver {
    pub(crate) fn start(client: &Client) -> Result<Driver> {
        let mut command = client.command("driver")?;
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
        let (commands, queued) = mpsc::unbounded_channel();
        let (written, output) = watch::channel(Output::default());
        tokio::spawn(write_commands(process.child.stdin.take().context("no stdin")?, queued));
        tokio::spawn(read_stdout(process.child.stdout.take().context("no stdout")?, written.clone()));
        tokio::spawn(read_stderr(process.child.stderr.take().context("no stderr")?, written));
        Ok(Driver { process, commands, output, next_id: AtomicU64::new(1) })
    }

    /// Sends a command without waiting for its response. `fields` is an object.
    pub(crate) fn send(&self, op: &str, of: Option<Handle>, mut fields: Value) -> Handle {
        let handle = Handle(self.next_id.fetch_add(1, Ordering::Relaxed));
        fields["id"] = json!(handle);
        fields["op"] = json!(op);
        if let Some(of) = of {
            fields["of"] = json!(of);
        }
        // If the driver is gone, the wait for the response reports that.
        let _ = self.commands.send(format!("{fields}\n"));
        handle
    }

    /// Sends a command to an object, and waits for the response.
    pub(crate) async fn call(&self, op: &str, of: Handle, fields: Value) -> Result<Outcome> {
        self.response(self.send(op, Some(of), fields)).await
    }

    pub(crate) async fn response(&self, handle: Handle) -> Result<Outcome> {
        self.wait_for(|output| output.responses.get(&handle).cloned()).await
    }

    /// Returns the response if it has arrived.
    pub(crate) fn try_response(&self, handle: Handle) -> Option<Outcome> {
        self.output.borrow().responses.get(&handle).cloned()
    }

    /// Waits for an object's event with this index.
    pub(crate) async fn event(&self, handle: Handle, index: usize) -> Result<Outcome> {
        self.wait_for(|output| output.events.get(&handle)?.get(index).cloned()).await
    }

    /// Returns an object's events so far.
    pub(crate) fn events(&self, handle: Handle) -> Vec<Outcome> {
        self.output.borrow().events.get(&handle).cloned().unwrap_or_default()
    }

    async fn wait_for(&self, find: impl Fn(&Output) -> Option<Outcome>) -> Result<Outcome> {
        let mut output = self.output.clone();
        let output = output.wait_for(|output| output.failure.is_some() || find(output).is_some()).await?;
        match &output.failure {
            Some(failure) => bail!("{failure}"),
            None => find(&output).context("the outcome has disappeared"),
        }
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        self.process.signal(signal)
    }

    /// Returns the number of lines on stderr so far.
    pub(crate) fn stderr_len(&self) -> usize {
        self.output.borrow().stderr.len()
    }

    /// Describes the end of stderr for a failure, without its first `skipped` lines.
    pub(crate) fn stderr_report(&self, skipped: usize) -> String {
        let output = self.output.borrow();
        match &output.stderr[skipped.max(output.stderr.len().saturating_sub(SHOWN_LINES))..] {
            [] => String::new(),
            lines => format!("\nthe driver's stderr, which other scenarios may share:\n  {}", lines.join("\n  ")),
        }
    }
}

async fn write_commands(mut stdin: ChildStdin, mut commands: mpsc::UnboundedReceiver<String>) {
    while let Some(command) = commands.recv().await
        && stdin.write_all(command.as_bytes()).await.is_ok()
    {}
}

async fn read_stdout(stdout: ChildStdout, output: watch::Sender<Output>) {
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        output.send_modify(|output| {
            if let Err(error) = output.record(&line) {
                output.failure.get_or_insert(format!("the driver wrote {line:.300?}: {error}"));
            }
        });
    }
    output.send_modify(|output| _ = output.failure.get_or_insert("the driver has exited".to_owned()));
}

async fn read_stderr(stderr: ChildStderr, output: watch::Sender<Output>) {
    let mut lines = BufReader::new(stderr).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        output.send_modify(|output| output.stderr.push(String::from_utf8_lossy(&line).into_owned()));
    }
}

impl Output {
    fn record(&mut self, line: &str) -> Result<()> {
        let line: Value = serde_json::from_str(line)?;
        let handle = Handle(line["id"].as_u64().context("it has no id")?);
        let response = match (line["event"].as_str(), line["error"].as_str(), line.get("ok")) {
            (Some(event), _, _) => {
                self.events.entry(handle).or_default().push(Outcome::new(event, line.clone()));
                return Ok(());
            }
            (_, Some(code), _) => Outcome::new(code, json!({"message": line["message"]})),
            (_, _, Some(body)) => Outcome::ok(body.clone()),
            _ => bail!("it has none of ok, error and event"),
        };
        match self.responses.insert(handle, response) {
            Some(first) => bail!("the command already has the response {first}"),
            None => Ok(()),
        }
    }
}
