//! The work of one Redis library during chaos, and the [checks](super) of it.
//!
//! Its program is one of those that `router/tests/redis-clients/lockers.py` describes. It relies on a lock from the grant until it
//! unlocks, but at most for [`EXPIRY`] after it has asked.

use std::{cell::Cell, net::Ipv4Addr, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    net::{TcpListener, TcpStream},
    process::{ChildStdin, ChildStdout},
    time::{Instant, timeout},
};

use super::{
    participant::{History, STUCK, lock_name},
    pause,
};
use crate::{
    api,
    cluster::{Cluster, Gateways},
    process::{self, Process, START_TIMEOUT},
};

/// A lock whose grant or release is lost with a router blocks the others for this long.
const EXPIRY: Duration = Duration::from_secs(5);

pub(super) struct Library<'a> {
    name: &'a str,
    cluster: &'a Cluster,
    _process: Process,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    last_answer: String,
    grants: u64,
    extensions: u64,
}

impl<'a> Library<'a> {
    /// Starts the program of `NAME=COMMAND`, behind a load balancer for both routers.
    pub(super) async fn start(program: &'a str, cluster: &'a Cluster) -> Result<Library<'a>> {
        let (name, script) = program.split_once('=').context("--redis takes NAME=COMMAND")?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let mut command = process::command("sh");
        command.arg("-c").arg(format!("exec {script} {}", listener.local_addr()?.port()));
        tokio::spawn(balance(listener, cluster.redis.clone()));
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let input = process.child.stdin.take().context("no stdin")?;
        let output = BufReader::new(process.child.stdout.take().context("no stdout")?).lines();
        let (last_answer, grants, extensions) = Default::default();
        let mut library = Library { name, cluster, _process: process, input, output, last_answer, grants, extensions };
        // The program has started once it answers.
        let key = lock_name(0.0);
        if library.call("lock", &key).await.with_context(|| name.to_owned())? {
            library.call("unlock", &key).await?;
        }
        Ok(library)
    }

    /// Takes locks until chaos is over and it has extended one, and returns a summary.
    pub(super) async fn work(mut self, history: &History, is_over: &Cell<bool>) -> Result<String> {
        let (name, mut last_fault) = (self.name, Instant::now());
        while !is_over.get() || self.extensions == 0 {
            if !is_over.get() {
                last_fault = Instant::now();
            }
            ensure!(last_fault.elapsed() < STUCK, "{name} never got and extended a lock: {}", self.last_answer);
            self.lock(history).await.with_context(|| name.to_owned())?;
            pause(100..600).await;
        }
        Ok(format!("{name}: {} grants, {} extensions", self.grants, self.extensions))
    }

    async fn lock(&mut self, history: &History) -> Result<()> {
        let (key, until) = (lock_name(0.5), Instant::now() + EXPIRY);
        if !self.call("lock", &key).await? {
            return Ok(());
        }
        self.grants += 1;
        let token = self.rely(history, &key, until).await?;
        token.map(|token| history.add_token(&key, token)).transpose()?;
        // A library may release a lock that it cannot extend, so nothing is relied on meanwhile.
        let until = Instant::now() + EXPIRY;
        if self.call("extend", &key).await? {
            self.extensions += 1;
            let later = self.rely(history, &key, until).await?;
            ensure!(token.zip(later).is_none_or(|(a, b)| a == b), "check 1: {key} went from {token:?} to {later:?}");
        }
        self.call("unlock", &key).await.map(drop)
    }

    /// Relies on the lock for a moment. Returns its fencing token, unless it may have expired.
    async fn rely(&self, history: &History, key: &str, until: Instant) -> Result<Option<u64>> {
        if Instant::now() >= until {
            return Ok(None);
        }
        history.begin_lease(key, self.name, until).await?;
        pause(0..30).await;
        let lock = api::call(self.cluster.api, "GET", &format!("/locks/{key}"), &Value::Null).await?.body;
        if Instant::now() >= until {
            return Ok(None);
        }
        history.end_lease(key);
        ensure!(lock["holder"] == "redis", "check 5: {key} was lost: {lock}");
        lock["fencingToken"].as_u64().context("the lock has no fencing token").map(Some)
    }

    async fn call(&mut self, verb: &str, key: &str) -> Result<bool> {
        self.input.write_all(format!("{verb} {key} {}\n", EXPIRY.as_millis()).as_bytes()).await?;
        let answer = timeout(START_TIMEOUT, self.output.next_line()).await;
        let answer =
            answer.with_context(|| format!("check 5: {verb} does not end"))??.context("the program has ended")?;
        ensure!(answer == "yes" || answer.starts_with("no"), "the program wrote {answer:?}");
        self.last_answer = answer;
        Ok(self.last_answer == "yes")
    }
}

/// Forwards each connection to a random router that accepts it.
async fn balance(listener: TcpListener, routers: Gateways) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut addresses = *routers.lock().unwrap();
        addresses.rotate_left(rand::random_range(0..2));
        // An error closes the connection, and the client sees that.
        tokio::spawn(async move {
            let mut router = TcpStream::connect(&addresses[..]).await?;
            client.set_nodelay(true).and(router.set_nodelay(true))?;
            tokio::io::copy_bidirectional(&mut client, &mut router).await
        });
    }
}
