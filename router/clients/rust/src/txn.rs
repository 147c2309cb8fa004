//! Transactions: comparisons, then reads and writes. All of it is applied or nothing, over all shards.
//!
//! ```no_run
//! # async fn example(client: &wardlock_client::Client, guard: &wardlock_client::Guard)
//! # -> Result<(), Box<dyn std::error::Error>> {
//! let done = client
//!     .txn()
//!     .holds(guard)
//!     .version("orders/42", 3)
//!     .put("orders/42", "text/plain", b"paid")
//!     .get("orders/limit")
//!     .or_get("orders/42")
//!     .commit()
//!     .await?;
//! println!("paid: {}", done.success);
//! # Ok(())
//! # }
//! ```
//!
//! A transaction within one shard is one command. For any other, this client is the `coordinator` of a two-phase
//! commit, which usually takes one round (`staged`). One that only reads paths usually needs neither (`read_only`).

mod coordinator;
mod plan;
mod read_only;
pub(crate) mod staged;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::join_all};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};
use wardlock_link::random;
use wardlock_placement::ClusterVersion;
use wardlock_protocol::*;

use crate::{
    Client, Error, Guard, Raw,
    error::text::limit_text,
    routing::{
        route_table::{RouteTable, Target},
        unpack::unexpected,
    },
};

/// The default timeout of a transaction.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size in bytes of a transaction in one command to a shard: the largest value, and its surroundings.
const PART_BYTES: usize = limits::CONFIG_VALUE_BYTES + (64 << 10);
/// The maximum size of a transaction that is sent as queries. Unlike large commands, those have no lane of their own.
const READ_ONLY_BYTES: usize = 64 << 10;
/// The limit of concurrent transactions over several shards, in KiB. They go on when their callers disconnect.
pub(crate) const CONCURRENT_KIB: usize = 64 << 10;
/// The bytes that a read counts for in that limit, because its size is not known in advance.
const READ_BYTES: usize = 64 << 10;

/// A transaction in preparation. Its methods add comparisons and operations, and [`commit`](Transaction::commit) runs
/// it.
#[derive(Clone, Debug)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction<'a> {
    client: &'a Client,
    txn: Txn,
    request: Option<u128>,
    timeout: Duration,
    /// The first invalid name, which `commit` reports.
    invalid: Option<String>,
}

/// The result of a committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Whether all comparisons held, and so which branch ran.
    pub success: bool,
    /// The results of that branch's operations, in order.
    pub steps: Vec<TxnStepResult>,
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnStepResult {
    /// The version that was read (0: the path had no value) or written (0: there was no value to delete).
    pub version: Version,
    /// The value that was read. `None` for writes, for paths without a value, and if a retried request reads a version
    /// that is no longer stored.
    pub content: Option<Content>,
}

/// The reason why a transaction was not committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TxnError {
    /// Nothing was changed: the transaction is larger than its limits.
    #[error(
        "the transaction is too large: it can have {steps} comparisons and operations, {bytes} bytes with the values that \
         it reads, and {value} bytes in each value",
        steps = limits::TXN_STEPS,
        bytes = limits::TXN_BYTES,
        value = limits::CONFIG_VALUE_BYTES
    )]
    TooLarge,
    /// Nothing was changed: the transaction is invalid.
    #[error("{0}")]
    Invalid(String),
    /// Nothing was changed: a shard's configuration is at its limit. Delete some paths or values.
    #[error("limit reached: {}; delete some configuration", limit_text(*.0))]
    Full(Limit),
    /// An earlier attempt may have committed the transaction, and its result is no longer stored. Only [`Raw::transact`]
    /// returns this: [`Transaction::commit`] reports it as [`Error::OutcomeUnknown`].
    #[error("the retry came too late, and the first result is no longer stored; check the current state")]
    TooOld,
    /// The call failed. The error says whether anything may have been changed.
    #[error(transparent)]
    Call(#[from] Error),
}

impl Raw<'_> {
    /// Commits a prepared transaction. A retry with the same `request` does not run it twice, if it comes within
    /// ten minutes.
    pub async fn transact(self, txn: Txn, request: Option<u128>, timeout: Duration) -> Result<Committed, TxnError> {
        check(&txn)?;
        let (is_new, request) = (request.is_none(), request.unwrap_or_else(random::any));
        let until = Instant::now() + timeout;
        self.client.ready(timeout).await?;
        let is_local = txn.bytes() <= PART_BYTES && share_a_shard(&self.router().routes(), &txn);
        let only_reads = txn.only_reads_paths()
            && txn.bytes() <= READ_ONLY_BYTES
            && self.router().routes().map().roster.cluster_version >= ClusterVersion::LATEST;
        if is_local {
            if only_reads && let Some(committed) = self.client.read_without_locks(&txn, until).await? {
                return Ok(committed);
            }
            return self.client.transact_here(txn, request, until.saturating_duration_since(Instant::now())).await;
        }
        let reads = txn.success.iter().chain(&txn.failure).filter(|step| step.act == Act::Get).count();
        let room = (txn.bytes() + reads * READ_BYTES) >> 10;
        let permit = Arc::clone(&self.client.inner.txn_budget).acquire_many_owned(room as u32 + 1);
        let Ok(Ok(permit)) = timeout_at(until, permit).await else { return Err(Error::Overloaded.into()) };
        if only_reads && let Some(committed) = self.client.read_without_locks(&txn, until).await? {
            return Ok(committed);
        }
        let (client, (answer, answered)) = (self.client.clone(), oneshot::channel());
        tokio::spawn(async move {
            let (done, mut rest) = match client.coordinate(txn, request, is_new, until).await {
                Ok((committed, rest)) => (Ok(committed), rest),
                Err(error) => (Err(error), None),
            };
            // The first poll sends the decision, so that it reaches the shards before the caller's next transaction.
            rest.take_if(|rest| rest.now_or_never().is_some());
            let _ = answer.send(done);
            if let Some(rest) = rest {
                rest.await;
            }
            drop(permit);
        });
        answered.await.unwrap_or_else(|_| Err(Error::OutcomeUnknown.into()))
    }
}

impl Client {
    /// Begins a transaction over configuration and held locks.
    pub fn txn(&self) -> Transaction<'_> {
        Transaction { client: self, txn: Txn::default(), request: None, timeout: TIMEOUT, invalid: None }
    }

    /// Commits a transaction whose keys are all in one shard.
    async fn transact_here(&self, txn: Txn, request: u128, timeout: Duration) -> Result<Committed, TxnError> {
        let command = Command::Transact(Transact { request, txn: txn.clone() });
        match self.raw().write(command, timeout).await? {
            Outcome::Transacted { ran, found: Some(found) } => Ok(Committed::of(ran, found)),
            Outcome::Transacted { ran, found: None } => self.rebuild_result(&txn, ran, timeout).await,
            other => Err(refused(other)),
        }
    }

    /// Builds the result of a retried request: the values that were read are looked up in the paths' histories.
    async fn rebuild_result(&self, txn: &Txn, ran: Ran, timeout: Duration) -> Result<Committed, TxnError> {
        let steps = if ran.success { &txn.success } else { &txn.failure };
        if steps.len() != ran.versions.len() {
            return Err(TxnError::Invalid("the request id was used for another transaction".to_owned()));
        }
        let found = steps.iter().zip(&ran.versions).map(async |(step, version)| {
            if step.act != Act::Get || *version == Version(0) {
                return Ok(None);
            }
            let query = Query::Config { key: step.key.clone(), version: Some(*version) };
            match self.raw().read(query, timeout).await? {
                Answer::Config(found) => Ok(found.and_then(|found| {
                    let ConfigView { content_type, value, .. } = found;
                    value.map(|value| Content { content_type, value })
                })),
                other => Err(unexpected(&other)),
            }
        });
        let found = join_all(found).await.into_iter().collect::<Result<Vec<_>, Error>>();
        // The transaction is committed, even if its values cannot be read now.
        let found = found.map_err(|_| Error::OutcomeUnknown)?;
        Ok(Committed::of(ran, found))
    }
}

impl Committed {
    fn of(ran: Ran, found: Vec<Option<Content>>) -> Committed {
        let steps = ran.versions.into_iter().zip(found).map(|(version, content)| TxnStepResult { version, content });
        Committed { success: ran.success, steps: steps.collect() }
    }
}

fn share_a_shard(routes: &RouteTable, txn: &Txn) -> bool {
    let mut groups = txn.keys().map(|key| routes.resolve(Target::Key(key)).map(|(group, _)| group.id));
    let first = groups.next();
    groups.all(|group| Some(group) == first)
}

/// Finds what a shard would refuse, before any shard is asked.
fn check(txn: &Txn) -> Result<(), TxnError> {
    let large = |step: &Step| step.act.content().is_some_and(|new| new.value.len() > limits::CONFIG_VALUE_BYTES);
    let steps = || txn.success.iter().chain(&txn.failure);
    if txn.count() > limits::TXN_STEPS || txn.bytes() > limits::TXN_BYTES || steps().any(large) {
        return Err(TxnError::TooLarge);
    }
    if txn.count() == 0 {
        return Err(TxnError::Invalid("a transaction needs a comparison or an operation".to_owned()));
    }
    for branch in [&txn.success, &txn.failure] {
        let mut paths: Vec<&Key> = branch.iter().map(|step| &step.key).collect();
        paths.sort_unstable();
        if let Some(twice) = paths.windows(2).find(|pair| pair[0] == pair[1]) {
            let name = twice[0].name.as_str();
            return Err(TxnError::Invalid(format!("a branch has two operations on {name:?}; merge them into one")));
        }
    }
    match (Command::Transact(Transact { request: 0, txn: txn.clone() })).is_within_bounds() {
        true => Ok(()),
        false => Err(TxnError::Invalid("a field of the transaction is outside its limits".to_owned())),
    }
}

/// Converts an outcome that does not answer a transaction or a part of one.
fn refused(outcome: Outcome) -> TxnError {
    match outcome {
        Outcome::Limit(limit @ (Limit::Configs | Limit::ConfigBytes)) => TxnError::Full(limit),
        Outcome::TooOld => TxnError::TooOld,
        Outcome::Limit(Limit::Txns) => Error::Overloaded.into(),
        Outcome::Limit(Limit::TxnBytes) => TxnError::TooLarge,
        Outcome::Limit(_) => TxnError::Invalid("a field of the transaction is outside its limits".to_owned()),
        other => Error::Malformed(format!("unexpected outcome of a transaction: {other:?}")).into(),
    }
}

impl Transaction<'_> {
    /// Requires that the guard still holds its lock or leads its election.
    pub fn holds(self, guard: &Guard) -> Self {
        let (key, lock_id) = (guard.key().clone(), guard.lock_id());
        self.compare(|_| key, guard.name(), Test::Grant(lock_id))
    }

    /// Requires that the lock is held with this fencing token.
    pub fn held_by(self, lock: &str, token: Token) -> Self {
        self.compare(Key::lock, lock, Test::Token(token))
    }

    /// Requires that the election's leader has this fencing token.
    pub fn led_by(self, election: &str, token: Token) -> Self {
        self.compare(Key::election, election, Test::Token(token))
    }

    /// Requires that the path is at this version; 0 means that it has no value.
    pub fn version(self, path: &str, version: u64) -> Self {
        self.compare(Key::config, path, Test::Version(Version(version)))
    }

    /// Requires that the path has a value, or that it has none.
    pub fn exists(self, path: &str, exists: bool) -> Self {
        self.compare(Key::config, path, Test::Exists(exists))
    }

    /// Requires that the path has this value.
    pub fn value(self, path: &str, value: &[u8]) -> Self {
        self.compare(Key::config, path, Test::Value(Blob::new(value)))
    }

    /// Reads a path if all comparisons hold.
    pub fn get(self, path: &str) -> Self {
        self.step(true, path, Act::Get)
    }

    /// Writes a value to a path if all comparisons hold.
    pub fn put(self, path: &str, content_type: &str, value: &[u8]) -> Self {
        self.step(true, path, Act::Put(Content { content_type: content_type.to_owned(), value: Blob::new(value) }))
    }

    /// Deletes a path's value if all comparisons hold.
    pub fn delete(self, path: &str) -> Self {
        self.step(true, path, Act::Delete)
    }

    /// Reads a path if a comparison fails.
    pub fn or_get(self, path: &str) -> Self {
        self.step(false, path, Act::Get)
    }

    /// Writes a value to a path if a comparison fails.
    pub fn or_put(self, path: &str, content_type: &str, value: &[u8]) -> Self {
        self.step(false, path, Act::Put(Content { content_type: content_type.to_owned(), value: Blob::new(value) }))
    }

    /// Deletes a path's value if a comparison fails.
    pub fn or_delete(self, path: &str) -> Self {
        self.step(false, path, Act::Delete)
    }

    /// Sets the timeout. The default is 5 seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Transaction { timeout, ..self }
    }

    /// Sets a request id. If a transaction with this id was committed in the last ten minutes, its result is returned.
    /// One that only reads paths may read them again instead.
    pub fn request(self, request: u128) -> Self {
        Transaction { request: Some(request), ..self }
    }

    /// Commits the transaction.
    pub async fn commit(self) -> Result<Committed, TxnError> {
        if let Some(invalid) = self.invalid {
            return Err(TxnError::Invalid(invalid));
        }
        match self.client.raw().transact(self.txn, self.request, self.timeout).await {
            Err(TxnError::TooOld) => Err(Error::OutcomeUnknown.into()),
            result => result,
        }
    }

    fn key(&mut self, kind: impl FnOnce(Name) -> Key, name: &str) -> Option<Key> {
        match Name::new(name) {
            Ok(name) => Some(kind(name)),
            Err(error) => {
                self.invalid.get_or_insert(error.to_string());
                None
            }
        }
    }

    fn compare(mut self, kind: impl FnOnce(Name) -> Key, name: &str, test: Test) -> Self {
        if let Some(key) = self.key(kind, name) {
            self.txn.compare.push(Compare { key, test });
        }
        self
    }

    fn step(mut self, success: bool, path: &str, act: Act) -> Self {
        if let Some(key) = self.key(Key::config, path) {
            let branch = if success { &mut self.txn.success } else { &mut self.txn.failure };
            branch.push(Step { key, act });
        }
        self
    }
}
