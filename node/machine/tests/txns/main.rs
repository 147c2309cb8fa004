//! Transactions over several shards against a sequential model.
//!
//! There are three shards, a few paths and locks, and coordinators that fail at any step. Messages arrive out of order,
//! twice or late, answers are lost, and replicas restart from their snapshots. The model is a map that runs each
//! transaction as one step at the time of its decision. Every outcome and every read must match the model, and at the
//! end no part and no record is left.
//!
//! `PROPTEST_CASES=100000 cargo test --release -p wardlock-machine --test txns` runs it for longer.

#![allow(clippy::disallowed_methods, reason = "the test reads its environment; the machine does not")]

mod world;

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*, strategy::ValueTree, test_runner::TestRunner};
use wardlock_protocol::*;

use self::world::World;

const SHARDS: usize = 3;
const PATHS: u8 = 6;
const SESSION: SessionId = SessionId((1 << 112) | 7);

/// The next step: its kind, and three choices.
type Act4 = (u8, u8, u8, u8);

fn path(n: u8) -> Name {
    Name::new(&format!("p{}", n % PATHS)).expect("a name")
}

/// The number at the end of the name selects the shard.
fn shard(key: &Key) -> usize {
    usize::from(key.name.as_str().bytes().last().expect("a name")) % SHARDS
}

fn lock(shard: usize) -> Key {
    // '0' is 48, a multiple of three.
    Key::lock(Name::new(&format!("l{shard}")).expect("a name"))
}

/// The last version and value of each path.
type Paths = BTreeMap<Name, (u64, Option<Vec<u8>>)>;

/// The expected state: one transaction after the other.
#[derive(Default)]
struct Model {
    paths: Paths,
    /// The token that holds each shard's lock.
    held: [Option<Token>; SHARDS],
}

impl Model {
    fn current(&self, path: &Name) -> (u64, Option<&[u8]>) {
        match self.paths.get(path) {
            Some((version, Some(value))) => (*version, Some(value)),
            _ => (0, None),
        }
    }

    fn put(&mut self, path: &Name, value: Option<Vec<u8>>) -> u64 {
        let entry = self.paths.entry(path.clone()).or_default();
        *entry = (entry.0 + 1, value);
        entry.0
    }

    fn run(&mut self, txn: &Txn) -> (Ran, Vec<Option<Vec<u8>>>) {
        let holds = |compare: &Compare| match &compare.test {
            Test::Version(version) => self.current(&compare.key.name).0 == version.0,
            Test::Exists(exists) => self.current(&compare.key.name).1.is_some() == *exists,
            Test::Value(value) => self.current(&compare.key.name).1 == Some(&value[..]),
            Test::Token(token) => self.held[shard(&compare.key)] == Some(*token),
            Test::Grant(lock_id) => self.held[shard(&compare.key)] == Some(lock_id.token),
        };
        let success = txn.compare.iter().all(holds);
        let steps = if success { &txn.success } else { &txn.failure };
        let (mut versions, mut found) = (Vec::new(), Vec::new());
        for step in steps {
            let path = &step.key.name;
            let (version, value) = match &step.act {
                Act::Get => (self.current(path).0, self.current(path).1.map(<[u8]>::to_vec)),
                Act::Put(content) | Act::PutKeepingType(content) => {
                    (self.put(path, Some(content.value.to_vec())), None)
                }
                Act::Delete if self.current(path).1.is_none() => (0, None),
                Act::Delete => (self.put(path, None), None),
            };
            versions.push(Version(version));
            found.push(value);
        }
        (Ran { success, versions }, found)
    }
}

/// Counts of what the histories reach.
#[derive(Default, Debug)]
struct Tally {
    committed: usize,
    alone: usize,
    conflicts: usize,
    waits: usize,
    given_up: usize,
    settled: usize,
    late: usize,
    pinned: usize,
    /// Staged transactions: answered by their coordinators, and committed or aborted without them.
    staged: usize,
    recovered: usize,
    refused: usize,
}

fn acts() -> impl Strategy<Value = Vec<Act4>> {
    vec(any::<Act4>(), 50..400)
}

/// The number of histories if the environment does not set it.
const CASES: u32 = 300;

fn config() -> ProptestConfig {
    let default = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { default.cases } else { CASES };
    ProptestConfig { cases, failure_persistence: None, max_shrink_iters: 5_000, ..default }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn transactions_are_serializable(acts in acts()) {
        World::run(&acts);
    }
}

/// The generator is deterministic here. Its histories must reach every kind of conflict.
#[test]
fn the_histories_reach_every_transaction_outcome() {
    let mut runner = TestRunner::deterministic();
    let mut all = Tally::default();
    for _ in 0..100 {
        let tally = World::run(&acts().new_tree(&mut runner).expect("every history is one").current());
        all.committed += tally.committed;
        all.alone += tally.alone;
        all.conflicts += tally.conflicts;
        all.waits += tally.waits;
        all.given_up += tally.given_up;
        all.settled += tally.settled;
        all.late += tally.late;
        all.pinned += tally.pinned;
        all.staged += tally.staged;
        all.recovered += tally.recovered;
        all.refused += tally.refused;
    }
    println!("{all:?}");
    let Tally { committed, alone, conflicts, waits, given_up, settled, late, pinned, staged, recovered, refused } = all;
    for (what, count) in [
        ("committed", committed),
        ("alone", alone),
        ("conflicts", conflicts),
        ("waits", waits),
        ("given up", given_up),
        ("settled", settled),
        ("late", late),
        ("pinned", pinned),
        ("staged", staged),
        ("recovered", recovered),
        ("refused", refused),
    ] {
        assert!(count >= 20, "{what}: only {count}");
    }
}
