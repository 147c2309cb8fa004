//! Searches the waits of all sessions for possible deadlocks, for `wardlock doctor` and the web console.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use wardlock_placement::GroupId;
use wardlock_protocol::{Answer, DeadlockCycle, Obstacle, Query, ShardId, WaitPage};
use wardlock_wire::{Op, Response};

use crate::{
    Client, Error,
    deadlock::{WaitId, WaitSnapshot, common_waits, find_possible},
    routing::unpack::unexpected,
};

/// The time for which a cycle must last. Tasks that share sessions form brief cycles all the time.
const LASTING: Duration = Duration::from_secs(1);
/// Maximum number of pages that are read from one shard. A page has about 10,000 waits.
const PAGES: usize = 4;

/// The result of [`search_waits`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitReport {
    /// One cycle for each group of sessions that wait for each other.
    pub cycles: Vec<DeadlockCycle>,
    /// The grants that block waiters at other nodes of hierarchies.
    pub obstacles: Vec<Obstacle>,
    /// The reason why the search may have missed a cycle. It names no lock and no client.
    pub incomplete: Option<String>,
}

/// Finds the cycles among the waiters for the locks that the caller may read.
///
/// # Errors
/// Only if the caller is refused. A shard that does not answer makes the report incomplete.
pub async fn search_waits(client: &Client, timeout: Duration) -> Result<WaitReport, Error> {
    let first = Waits::read(client, timeout).await?;
    if first.partial.is_empty() && find_possible(&first.snapshot).is_empty() {
        return Ok(WaitReport { cycles: Vec::new(), obstacles: first.obstacles, incomplete: first.missing });
    }
    tokio::time::sleep(LASTING).await;
    let second = Waits::read(client, timeout).await?;
    // A wait that has ended meanwhile was in no deadlock, whatever it left out.
    let is_partial = !first.partial.is_disjoint(&second.partial);
    let partial = is_partial.then(|| "a lock has too many holders or waiters to follow them all".to_owned());
    Ok(WaitReport {
        cycles: find_possible(&common_waits(&first.snapshot, second.snapshot)),
        obstacles: second.obstacles,
        incomplete: second.missing.or(first.missing).or(partial),
    })
}

/// One read of all shards.
#[derive(Default)]
struct Waits {
    snapshot: WaitSnapshot,
    obstacles: Vec<Obstacle>,
    partial: BTreeSet<WaitId>,
    /// Names the first shard whose waits are missing, with the reason.
    missing: Option<String>,
}

impl Waits {
    async fn read(client: &Client, timeout: Duration) -> Result<Waits, Error> {
        let map = client.raw().shard_map();
        let shards = map.shards().map(|(id, ..)| async move { (id, read_shard(client, id, timeout).await) });
        let mut all = Waits::default();
        for (id, read) in join_all(shards).await {
            let missing = match read {
                Ok(WaitPage { waits, obstacles, partial, more }) => {
                    all.snapshot.add(ShardId(id.0), waits);
                    all.obstacles.extend(obstacles);
                    all.partial.extend(partial.into_iter().map(|arrival| (ShardId(id.0), arrival)));
                    more.then(|| format!("shard {id} has too many waiters to read them all"))
                }
                Err(error) if error.is_access_error() => return Err(error),
                Err(error) => Some(format!("shard {id} did not list its waiters: {error}")),
            };
            all.missing = all.missing.or(missing);
        }
        Ok(all)
    }
}

/// Joins the first [`PAGES`] of a shard.
async fn read_shard(client: &Client, shard: GroupId, timeout: Duration) -> Result<WaitPage, Error> {
    let mut all = WaitPage::default();
    for _ in 0..PAGES {
        let query = Query::LockWaits { after: all.waits.last().map(|last| last.key.clone()) };
        let page = match client.raw().call(shard, Op::Read(query), timeout).await? {
            Response::Answer(Answer::LockWaits(page)) => page,
            other => return Err(unexpected(&other)),
        };
        all.waits.extend(page.waits);
        all.obstacles.extend(page.obstacles);
        all.partial.extend(page.partial);
        all.more = page.more;
        if !all.more {
            break;
        }
    }
    Ok(all)
}
