//! The clients of the gateways. Those on the socket follow the nine rules of `router/clients/RULES.md`, which the
//! comments cite by number; the others follow Redlock or etcd's recipes. All compete for the same names, and each has
//! its own drifting clock.
//!
//! Each acquire carries its [`Op`](crate::event::Op) in its metadata or as its value, by which the [`inspector`] knows it.

mod acquire;
mod deadline;
pub(crate) mod etcd;
mod guard;
pub(crate) mod inspector;
mod link;
pub(crate) mod redlock;
mod session;
pub(crate) mod watcher;
pub(crate) mod worker;

use std::{collections::BTreeMap, sync::Arc};

use rand::seq::IndexedRandom;
use tokio::sync::watch;
use wardlock_link::random;
use wardlock_placement::{GroupId, ShardMap, hash_name};

use crate::{clients::Phase, gateways::Gateways, run_log::RunLog};

/// The name of the only election.
const ELECTION: &str = "e/0";

/// The environment that all clients share.
pub(crate) struct Context {
    gateways: Arc<Gateways>,
    run_log: Arc<RunLog>,
    phase: watch::Receiver<Phase>,
    /// The names of the locks, which take turns among the shards.
    names: Vec<String>,
    /// A further name in each shard, for which nobody competes.
    spare_names: Vec<String>,
    /// The latest revision with which an etcd client has held each name.
    revisions: watch::Sender<BTreeMap<String, i64>>,
}

impl Context {
    pub(crate) fn new(
        gateways: Arc<Gateways>,
        run_log: Arc<RunLog>,
        phase: watch::Receiver<Phase>,
        map: &ShardMap,
    ) -> Context {
        let shards: Vec<GroupId> = map.shards().map(|(shard, ..)| shard).collect();
        let mut unused = (0..).map(crate::clients::name);
        let mut name_in =
            |shard: &GroupId| unused.find(|name| map.owner(hash_name(&map.hash_key, name)) == Some(*shard));
        let names = shards.iter().cycle().take(random::within(3..=8)).filter_map(&mut name_in).collect();
        Context {
            gateways,
            run_log,
            phase,
            names,
            spare_names: shards.iter().filter_map(name_in).collect(),
            revisions: watch::Sender::default(),
        }
    }

    /// Draws different names.
    fn draw_names(&self, count: usize) -> Vec<String> {
        self.names.sample(&mut random::Source, count).cloned().collect()
    }

    fn is_busy(&self) -> bool {
        *self.phase.borrow() == Phase::Busy
    }
}
