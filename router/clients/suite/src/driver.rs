//! A client's driver: a process that takes commands on stdin, and writes responses and events to stdout.
//!
//! # The protocol
//!
//! A driver is a small program that uses only the public API of its client. It reads one JSON command from each line of
//! stdin, and writes one JSON object to each line of stdout, flushed at once. It exits when stdin ends. Logs go to
//! stderr.
//!
//! ```text
//! → {"id":1,"op":"connect","addresses":["http://127.0.0.1:4001"],"clientId":"a","ttlMs":4000}
//! ← {"id":1,"ok":{}}
//! → {"id":2,"op":"lock","of":1,"name":"orders/42","waitMs":5000}
//! ← {"id":2,"ok":{"token":7}}
//! ← {"id":2,"event":"lost"}
//! → {"id":3,"op":"unlock","of":2}
//! ← {"id":3,"error":"lock-lost","message":"the lock \"orders/42\" is lost: its session has expired"}
//! ```
//!
//! - Each command gets one response, `ok` or `error`. `error` is the client's error code, and `message` its text.
//! - **Commands run concurrently**, up to 2,500 at a time: start each in its own task or thread. One driver has many
//!   clients.
//! - The `id` of a command is also the handle of the object that it creates. `of` is such a handle. Objects stay known
//!   after they are released or closed. Events carry the `id` of their object, and may come before its `ok`.
//! - Durations are whole milliseconds, and values are strings of the type `text/plain`. A field with `?` may be absent.
//!
//! | `op` | `of` | Fields | `ok` | Events |
//! |---|---|---|---|---|
//! | `connect` | | `addresses?`, `clientId`, `ttlMs`, `inOrder?`, `stopTimeoutMs?`, `certs?`, `tokenFile?` | | |
//! | `close` | client | | | |
//! | `lock` | client | `name`, `waitMs?`, `mode?`, `permits?`, `hierarchy?`, `leaseMs?`, `priority?` | `token` | `lost` |
//! | `lockAll` | client | `names`, `waitMs?` | `tokens`, in the order of `names` | `lost` |
//! | `campaign` | client | `name`, `candidate` | `token`, once it leads | `lost` |
//! | `run`, `lead`, `once` | client | `name`, `runMs`, `stopMs`, `closes?`; for `run`, `nested?`, `spawned?`; for `once`, `atLeastMs`, `atMostMs?`, `fails?` | for `once`, `ran`, also if the job `fails` | `began`, `nested`, `finished` |
//! | `order` | client | `name`, `deadlineMs`, `workMs?` | `outcome`, `tookMs` | |
//! | `resetJob` | client | `name` | | |
//! | `state` | guard or registration | | `state`: `held`, `jeopardy` or `lost` | |
//! | `renew` | guard of `lock` | `leaseMs` | | |
//! | `proclaim` | guard of `campaign` | `value` | | |
//! | `unlock` | guard or registration | | | |
//! | `cancel` | a running `lock`, `lockAll` or `campaign` | | | |
//! | `leader` | client | `name` | `leader`: its id, or `null` | |
//! | `put` | client | `path`, `value`, `expectedVersion?` | `version` | |
//! | `get` | client | `path` | `value` and `version`; without a value `null` and 0 | |
//! | `snapshot` | client | `prefix` | `entries`, `token` | |
//! | `copy` | client | `from`, `to` | `same` | |
//! | `edit` | client | `path`, `value` | | |
//! | `delete` | client | `path` | | |
//! | `txn` | client | `path`, `version`, `value`, `guard?` | `succeeded` | |
//! | `register` | client | `service`, `instance`, `address`, `port`, `health?` | | `lost` |
//! | `setHealth` | registration | `health` | | |
//! | `instances` | client | `service` | `instances`: their ids | |
//! | `watch` | client | `kind`, `prefix`, `since` | | each event of the API with its `name`; `gap` |
//! | `cache` | client | `kind`, `prefix` | once it is loaded | |
//! | `view` | cache | | `entries`, `ageMs` | |
//! | `audit` | client | `prefix` | once its cache is loaded | |
//! | `view` | audit | | `cached`, `read`, `torn`, `entries` | |
//!
//! - `connect` may connect at once or at the first call: the runner accepts an error from either. `certs` is a
//!   directory. For the Rust client, `addresses` are `HOST:PORT` of QUIC, and the object `relays` maps each node's
//!   address to the one to dial. With `inOrder`, a socket client tries its addresses in the listed order, and otherwise
//!   in random order. The Rust client ignores it. Without `addresses`, all these settings come from the environment.
//!   The language's own error for a wrong argument is `invalid`.
//! - `lock` and `lockAll` wait without a limit if `waitMs` is absent. With 0 they only try, and fail with `held`;
//!   otherwise they fail with `wait-timeout`. `mode` is `exclusive`, `shared` or `semaphore`. Calls other than these
//!   have 60 s.
//! - `lost` comes from the client's own notification, not from polling. After `unlock` the runner ignores it.
//! - The function of `run`, `lead` and `once` closes its client if `closes` is true, works for `runMs` or until it is
//!   told to stop, and then takes `stopMs` to end. Its events have the Unix time in `atMs`.
//! - With `nested`, the function first takes the lock of that name, with a function that does nothing. The event `nested`
//!   has the `code`, which is `ok` or that of the error. With `spawned`, an independent task does that instead.
//! - `order` is one request of a service. Under the language's usual deadline, it runs a function under the lock that
//!   works for `workMs`. Where the deadline is not the wait, the wait is 60 % of it. `outcome` is `done` if the work has
//!   ended, and else the code of the error, which is `unavailable` for the language's own timeout.
//! - `state` asks the guard at that moment. A set is `lost` if one of its locks is.
//! - `unlock` releases, resigns or deregisters. For a lost guard, both `ok` and `lock-lost` are accepted.
//! - `cancel` uses the language's usual way: a context, a task, a future or a signal. It can arrive right after the
//!   command that it cancels, so register that command before you read the next line. The command fails with
//!   `cancelled`, unless it has already succeeded.
//! - `txn` puts `value` if `path` is at `version` and, with `guard`, if that lock is still held.
//! - `copy` reads `from`. A transaction then compares `from` with what was read, and puts that at `to`, with its type.
//!   `same` says whether the comparison has held.
//! - `edit` puts text without naming a type, in the way that keeps the type of the path.
//! - `audit` checks each state of a cache of values, and reads snapshots with pauses of 20 ms, until its client is closed.
//!   It ignores failed reads. `cached` and `read` count these states, and `torn` those whose values, as integers, do not
//!   add up to 0. `entries` are the cache's.
//! - `register` keeps the instance registered. `lost` says that the registration has ended for good.
//! - `watch` starts from the watch token `since`, and responds at once. `kind` is `lock`, `election`, `config` or
//!   `service`. An event looks like `{"id":5,"event":"put","name":"a/b","version":2,"value":"x"}`; `granted` and `ended` have
//!   `token` instead of `version`. After `{"id":5,"event":"gap"}` the driver continues from `resume`. A watch ends with
//!   its client, without a message.
//! - `entries` is an object. For `config` it maps each path to its value, for `lock` each held lock to its highest
//!   fencing token, and for `service` each `SERVICE/INSTANCE` to its port.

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
    process::{ChildStderr, ChildStdin, ChildStdout, Command},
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
        Driver::spawn(&mut client.command("driver")?)
    }

    pub(crate) fn spawn(command: &mut Command) -> Result<Driver> {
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

    /// Waits until this many commands have had an event, or more than this many a response.
    pub(crate) async fn progress(&self, commands: usize) -> Result<()> {
        let is_reached = |output: &Output| output.events.len() >= commands || output.responses.len() > commands;
        self.wait_for(|output| is_reached(output).then_some(Outcome::ok(Value::Null))).await.map(drop)
    }

    /// Waits until the driver has exited or failed, so that no more events will come.
    pub(crate) async fn exited(&self) {
        let _ = self.wait_for(|_| None).await;
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        self.process.signal(signal)
    }

    pub(crate) fn set_niceness(&self, niceness: i32) -> Result<()> {
        self.process.set_niceness(niceness)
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
