//! A real cluster for the tests of your own code.

use std::{
    ffi::OsStr,
    io::{self, BufRead, BufReader},
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use crate::{
    Client, ClientBuilder, DiscoverError,
    connect::settings::{text_variable, variable},
};

/// The timeout of the start and of the stop. It is generous, because tests often run on busy machines.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two checks whether the cluster has stopped.
const POLL: Duration = Duration::from_millis(10);

/// A cluster with one node, in a process of its own. Dropping it stops the cluster and deletes its data. The cluster also
/// stops if the test process dies.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = wardlock_client::testing::DevCluster::start()?;
/// let client = cluster.client().await?;
/// assert!(client.lock("orders/42").acquire().await?.is_held());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct DevCluster {
    /// `None` for a cluster that was running already.
    process: Option<Child>,
    url: String,
}

impl DevCluster {
    /// Runs the program that `WARDLOCK_BINARY` names, or else `wardlock` from `PATH`. Blocks until the cluster is ready,
    /// which takes about a second.
    ///
    /// If `WARDLOCK_TEST_SERVER` has the URL of a running `wardlock dev`, this uses that cluster, and leaves it running.
    pub fn start() -> io::Result<DevCluster> {
        if let Some(url) = text_variable("WARDLOCK_TEST_SERVER") {
            return Ok(DevCluster { process: None, url });
        }
        DevCluster::start_with(variable("WARDLOCK_BINARY").unwrap_or_else(|| "wardlock".into()))
    }

    /// Like [`DevCluster::start`], with the path of the program.
    pub fn start_with(binary: impl AsRef<OsStr>) -> io::Result<DevCluster> {
        let binary = binary.as_ref();
        let mut command = Command::new(binary);
        command.args(["dev", "--nodes", "1", "--http", "127.0.0.1:0", "--exit-with-stdin"]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(|error| {
            let advice = "add wardlock to PATH, or set WARDLOCK_BINARY to its path";
            io::Error::new(error.kind(), format!("cannot run {}: {error}; {advice}", binary.display()))
        })?;

        let (stdout, (sender, lines)) = (process.stdout.take(), mpsc::channel());
        // The thread reads all output, so that the cluster never blocks on a full pipe.
        thread::spawn(move || {
            for line in stdout.into_iter().flat_map(|stdout| BufReader::new(stdout).lines().map_while(Result::ok)) {
                let _ = sender.send(line);
            }
        });
        let line = lines.recv_timeout(TIMEOUT).unwrap_or_default();
        let url = line.strip_prefix("Wardlock is ready at ").unwrap_or_default();
        let cluster = DevCluster { process: Some(process), url: url.to_owned() };
        if url.is_empty() {
            return Err(io::Error::other(format!("`{} dev` did not start, and printed {line:?}", binary.display())));
        }
        Ok(cluster)
    }

    /// Returns the URL of the gateway.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Connects a new client, with the cluster's own certificates whatever the environment says.
    pub async fn client(&self) -> Result<Client, DiscoverError> {
        ClientBuilder::without_environment().connect_at(&self.url).await
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        let Some(process) = &mut self.process else { return };
        drop(process.stdin.take());
        for _ in 0..TIMEOUT.as_millis() / POLL.as_millis() {
            if !matches!(process.try_wait(), Ok(None)) {
                return;
            }
            thread::sleep(POLL);
        }
        let _ = process.kill();
        let _ = process.wait();
    }
}
