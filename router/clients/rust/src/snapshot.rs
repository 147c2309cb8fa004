//! Snapshots: states of the configuration under a prefix that have all of each transaction or none of it.
//!
//! Shards apply the parts of a transaction at different moments, so neither their pages nor their events add up to such
//! a state. But once one shard shows a transaction, all its parts are prepared. A reader that meets one therefore asks
//! every shard to answer when its part is done, and adds the events of that transaction to what it has. This follows
//! RAMP (Bailis and others, SIGMOD 2014). No writer waits for a reader, and a reader does not start over because of a
//! writer.
//!
//! | module | job |
//! |---|---|
//! | `pending` | chooses the events that make up a state; pure |
//! | `reader` | asks the shards |
//! | `rows` | merges their pages and events; pure |
//! | `reached` | lets a reader ask each shard only once while no transaction is under way |
//! | `follower` | follows a prefix once for all its caches |
//! | `subscription` | joins one cache to a follower |
//! | `memory` | bounds the bytes that a gateway holds for all this |

pub(crate) mod follower;
pub(crate) mod memory;
mod pending;
pub(crate) mod reached;
mod reader;
mod rows;
pub(crate) mod subscription;

use std::time::Duration;

use wardlock_protocol::{ConfigView, PathList, ScanDetail};

use self::{
    memory::Reservation,
    reader::{Reader, Scope},
};
use crate::{Client, Error, Raw, WatchError, WatchToken};

/// The timeout of each request to a shard, unless the caller has one.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The values under a prefix. They have every change that was complete when the read began, and never half of a
/// transaction.
#[derive(Debug)]
pub struct Snapshot {
    /// The values, in the order of their paths.
    pub values: Vec<ConfigView>,
    /// A watch since this token delivers every later change. It may begin with some that the values already have.
    pub token: WatchToken,
    /// In place of the values, if [`Raw::snapshot`] was asked only for the paths.
    #[doc(hidden)]
    pub paths: PathList,
    _memory: Reservation,
}

impl Snapshot {
    /// A snapshot with these contents, for tests of code that takes one.
    pub fn new(values: Vec<ConfigView>, token: WatchToken) -> Snapshot {
        let paths = values.iter().map(|view| view.path.as_str()).collect();
        Snapshot { values, token, paths, _memory: Reservation::default() }
    }
}

impl Client {
    /// Reads all values whose paths start with `prefix`, in one step.
    ///
    /// ```no_run
    /// # async fn example(client: wardlock_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// for entry in client.snapshot("payments/").await?.values {
    ///     println!("{} has {} bytes", entry.path, entry.size);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn snapshot(&self, prefix: &str) -> Result<Snapshot, WatchError> {
        self.raw().snapshot(prefix, ScanDetail::Values, TIMEOUT).await
    }
}

impl Raw<'_> {
    /// Like [`Client::snapshot`], with this much of each path. The timeout applies to each request to a shard.
    pub async fn snapshot(self, prefix: &str, detail: ScanDetail, timeout: Duration) -> Result<Snapshot, WatchError> {
        let scope = Scope { prefix: prefix.to_owned(), detail, timeout };
        let step = Box::pin(Reader::load(self.client, scope, None, usize::MAX)).await?;
        let (values, paths) = match detail {
            ScanDetail::Paths => (Vec::new(), step.rows.into_paths(&step.path_pages)),
            _ => (step.rows.into_views().filter(|view| !view.deleted).collect(), PathList::default()),
        };
        Ok(Snapshot { values, token: step.token, paths, _memory: step.memory })
    }

    /// A page of the paths, which has no half of a transaction among its own range of paths.
    pub(crate) async fn config_page(
        self,
        prefix: String,
        after: Option<String>,
        limit: usize,
        timeout: Duration,
    ) -> Result<(Vec<ConfigView>, WatchToken), Error> {
        let scope = Scope { prefix, detail: ScanDetail::Versions, timeout };
        match Box::pin(Reader::load(self.client, scope, after, limit)).await {
            Ok(step) => {
                let paths = step.rows.into_views().filter(|view| !view.deleted);
                Ok((paths.take(limit).collect(), step.token))
            }
            Err(WatchError::Cluster(error)) => Err(error),
            Err(WatchError::Malformed(why)) => Err(Error::Malformed(why)),
            Err(other) => Err(Error::unavailable(other.to_string())),
        }
    }
}
