//! Tests of snapshots and their updates, over shards with real machines whose transactions each test drives.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::try_join_all;
use proptest::prelude::*;
use tokio::time::{sleep, timeout};
use wardlock_protocol::*;
use wardlock_wire::Op;

use super::{
    fake::Fake,
    watches::{SHARDS, Shards, finalized_map, shard_of},
};
use crate::{Client, snapshot::subscription::Subscription};

const SECOND: Duration = Duration::from_secs(1);

async fn cluster() -> (Arc<Shards>, Client, Arc<Fake>) {
    let shards = Shards::new();
    let answering = Arc::clone(&shards);
    let fake = Fake::new(finalized_map(), move |_, group, op| answering.answer(group, op));
    (shards, fake.client().await, fake)
}

/// A path in each shard.
fn accounts() -> Vec<String> {
    let in_shard = |shard| (0..).map(|number| format!("p/{number}")).find(|path| shard_of(path) == shard).unwrap();
    (1..=SHARDS).map(in_shard).collect()
}

fn key(path: &str) -> Key {
    Key::config(Name::new(path).unwrap())
}

/// Prepares the part of a transaction that puts an amount, or deletes the path for 0.
fn prepare(shards: &Shards, id: u128, path: &str, amount: i64, padding: usize) {
    let value = Blob::new(format!("{amount}{}", " ".repeat(padding)).as_bytes());
    let act = if amount == 0 { Act::Delete } else { Act::Put(Content { content_type: "t/t".into(), value }) };
    let txn = Txn { success: vec![Step { key: key(path), act }], ..Txn::default() };
    let ask = PrepareTxn { id: TxnId(id), part: 0, key: key(path), record: key("record"), txn };
    shards.apply(path, Command::PrepareTxn(ask));
}

fn commit(shards: &Shards, id: u128, path: &str) {
    shards.apply(path, Command::FinishTxn(FinishTxn { id: TxnId(id), key: key(path), success: Some(true) }));
}

fn amounts<'a>(views: impl IntoIterator<Item = &'a ConfigView>) -> BTreeMap<String, i64> {
    let amount = |view: &ConfigView| str::from_utf8(view.value.as_deref().unwrap()).unwrap().trim().parse().unwrap();
    views.into_iter().map(|view| (view.path.to_string(), amount(view))).collect()
}

#[tokio::test(start_paused = true)]
async fn nothing_shows_a_transaction_before_its_last_shard_does() {
    let ((shards, client, _), paths) = (cluster().await, accounts());
    let cache = client.cache_values("p/").await.unwrap();
    prepare(&shards, 1, &paths[0], 5, 0);
    prepare(&shards, 1, &paths[1], -5, 0);
    commit(&shards, 1, &paths[0]);
    let finish = async {
        sleep(SECOND).await;
        assert!(cache.snapshot().is_empty());
        commit(&shards, 1, &paths[1]);
        sleep(SECOND).await;
    };
    let (paths, page) =
        (client.raw().snapshot("p/", ScanDetail::Paths, 5 * SECOND), client.configs("p/", None, 10, 5 * SECOND));
    let (snapshot, paths, page, ()) = tokio::join!(client.snapshot("p/"), paths, page, finish);
    assert_eq!(paths.unwrap().paths.len(), 2);
    assert_eq!((snapshot.unwrap().values.len(), page.unwrap().len(), cache.snapshot().len()), (2, 2, 2));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_asks_each_shard_once_unless_a_transaction_runs_meanwhile() {
    let (shards, paths, interferes) = (Shards::new(), accounts(), Arc::new(AtomicBool::new(false)));
    let (answering, pair, armed) = (Arc::clone(&shards), paths[..2].to_vec(), Arc::clone(&interferes));
    let fake = Fake::new(finalized_map(), move |_, group, op| {
        // The whole transaction runs after the page of its first shard, and before that of its second.
        if group.0 == 2 && armed.swap(false, Ordering::Relaxed) {
            pair.iter().for_each(|path| prepare(&answering, 1, path, 5, 0));
            pair.iter().for_each(|path| commit(&answering, 1, path));
        }
        answering.answer(group, op)
    });
    let client = fake.client().await;
    let read = async || {
        let before = fake.ops().len();
        let values = client.snapshot("p/").await.unwrap().values.len();
        (values, (fake.ops().len() - before) / SHARDS as usize)
    };
    assert_eq!(read().await, (0, 1));
    interferes.store(true, Ordering::Relaxed);
    let (values, rounds) = read().await;
    assert!(values == 2 && rounds > 1, "{values} values in {rounds} rounds");
    read().await;
    assert_eq!(read().await, (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_plain_put_costs_all_caches_no_read_and_waits_for_no_transaction() {
    let ((shards, client, fake), paths) = (cluster().await, accounts());
    let caches = try_join_all((0..50).map(|_| client.cache_values("p/"))).await.unwrap();
    prepare(&shards, 1, &paths[0], 5, 0);
    let reads = || fake.ops().iter().filter(|(_, op)| !matches!(op, Op::Watch { .. })).count();
    let before = reads();
    shards.put("p/plain");
    sleep(SECOND).await;
    assert!(caches.iter().all(|cache| cache.get("p/plain").is_some()));
    assert_eq!(reads(), before);

    commit(&shards, 1, &paths[0]);
    sleep(SECOND).await;
    assert!(caches.iter().all(|cache| cache.get(&paths[0]).is_some()));
    assert_eq!(reads(), before + SHARDS as usize);
}

#[tokio::test(start_paused = true)]
async fn a_subscription_that_nobody_reads_catches_up_by_itself() {
    let (shards, client, _) = cluster().await;
    let mut subscription = Subscription::new(&client, "p/".into(), None);
    assert!(subscription.next().await.unwrap().replaces);
    for _ in 0..200 {
        shards.put_value("p/large", &[1; 10_000]);
        sleep(SECOND / 10).await;
    }
    let update = subscription.next().await.unwrap();
    assert_eq!((update.replaces, update.changes.len(), update.changes[0].version), (false, 1, Version(200)));

    (0..=limits::EVENTS).for_each(|_| shards.put("p/large"));
    assert!(Subscription::new(&client, "p/".into(), Some(update.token)).next().await.unwrap().replaces);
}

#[tokio::test(start_paused = true)]
async fn pages_have_every_path_once_however_unevenly_the_shards_have_them() {
    let (shards, client, _) = cluster().await;
    let mut expected: Vec<String> = (0..700).flat_map(|n| [format!("p/{{one}}{n}"), format!("p/{n}")]).collect();
    expected.iter().for_each(|path| shards.put(path));
    expected.sort();
    for limit in [1, 90, 1_000] {
        let mut all: Vec<String> = Vec::new();
        while all.len().is_multiple_of(limit) && all.len() < expected.len() {
            let page = client.configs("p/", all.last().map(String::as_str), limit as u32, SECOND).await.unwrap();
            assert!(!page.is_empty());
            all.extend(page.iter().map(|view| view.path.to_string()));
        }
        assert_eq!(all, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cache_works_before_the_upgrade_is_finalized_and_sends_only_what_the_previous_release_reads() {
    let shards = Shards::new();
    let (client, fake) = shards.client().await;
    (0..2 * limits::PAGE).for_each(|path| shards.put(&format!("p/{path}")));
    let cache = client.cache_values("p/").await.unwrap();
    shards.put("p/new");
    sleep(5 * SECOND).await;
    assert_eq!(cache.snapshot().len(), 2 * limits::PAGE + 1);
    assert!(cache.snapshot().iter().all(|(path, view)| view.value.as_deref() == Some(path.as_bytes())));
    for (_, op) in fake.ops() {
        let (Op::Read(query) | Op::Marked(query) | Op::Watch { query, .. }) = op else { panic!("{op:?}") };
        assert!(!matches!(query, Query::Values { .. } | Query::Changes { .. }), "{query:?}");
    }
}

/// Two accounts, an amount, the pauses in milliseconds before the commit of each part, and whether the values are large.
type Transfer = (usize, usize, i64, [u64; 2], bool);

/// Makes the transfers. Each begins as soon as its accounts are free, so parts of earlier ones can be outstanding.
async fn transfer_all(shards: &Arc<Shards>, transfers: Vec<Transfer>) -> BTreeMap<String, i64> {
    let (paths, mut balances) = (accounts(), [0; SHARDS as usize]);
    let locks: Vec<_> = paths.iter().map(|_| Arc::new(tokio::sync::Mutex::new(()))).collect();
    for (id, (from, step, moved, pauses, is_large)) in (1..).zip(transfers) {
        let mut parts = Vec::new();
        for (account, change) in [(from, -moved), ((from + step) % paths.len(), moved)] {
            parts.push((paths[account].clone(), Arc::clone(&locks[account]).lock_owned().await));
            balances[account] += change;
            prepare(shards, id, &paths[account], balances[account], usize::from(is_large) * 70_000);
        }
        for ((path, lock), pause) in parts.into_iter().zip(pauses) {
            let shards = Arc::clone(shards);
            tokio::spawn(async move {
                sleep(Duration::from_millis(pause)).await;
                commit(&shards, id, &path);
                drop(lock);
            });
        }
    }
    sleep(10 * SECOND).await;
    paths.into_iter().zip(balances).filter(|(_, balance)| *balance != 0).collect()
}

async fn check_states(transfers: Vec<Transfer>) {
    let (shards, client, _) = cluster().await;
    let check = |state: &BTreeMap<String, i64>| assert_eq!(state.values().sum::<i64>(), 0, "{state:?}");
    let mut cache = client.cache_values("p/").await.unwrap();
    let watched = cache.clone();
    let cached = async {
        while cache.changed().await.is_ok() {
            check(&amounts(cache.snapshot().values().map(Arc::as_ref)));
        }
    };
    let read = async {
        loop {
            check(&amounts(&client.snapshot("p/").await.unwrap().values));
            sleep(SECOND / 100).await;
        }
    };
    // As a client of a gateway that reconnects all the time.
    let mut resumed: BTreeMap<Name, ConfigView> = BTreeMap::new();
    let resume = async {
        let mut token = None;
        loop {
            let mut subscription = Subscription::new(&client, "p/".into(), token.clone());
            let mut limit = 5 * SECOND;
            while let Ok(update) = timeout(std::mem::replace(&mut limit, SECOND / 50), subscription.next()).await {
                let update = update.unwrap();
                resumed.extend(update.changes.into_iter().map(|view| (view.path.clone(), view)));
                resumed.retain(|_, view| !view.deleted);
                check(&amounts(resumed.values()));
                token = Some(update.token);
            }
        }
    };
    let last = tokio::select! {
        biased;
        last = transfer_all(&shards, transfers) => last,
        _ = async { tokio::join!(cached, read, resume) } => unreachable!(),
    };
    assert_eq!(amounts(watched.snapshot().values().map(Arc::as_ref)), last);
    assert_eq!(amounts(resumed.values()), last);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_state_lies_between_whole_transactions(
        transfers in prop::collection::vec((0..4_usize, 1..4_usize, 1..3_i64, [0..9_u64, 0..9], prop::bool::weighted(0.1)), 150),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(check_states(transfers));
    }
}
