//! Transactions over several shards: coordinators that die after each of their steps, shards that lose their leaders, and
//! requests that meet an undecided transaction.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use wardlock_client::{Client, Error, TxnError};
use wardlock_link::random;
use wardlock_placement::{GroupId, hash_name};
use wardlock_protocol::*;
use wardlock_sim::{clients::mortal::Mortal, environment};

use crate::support::{Cluster, TIMEOUT, acquire, holder_count, key, open_session, paused};

fn path(name: &str) -> Key {
    Key::config(Name::new(name).expect("a name"))
}

fn owner(client: &Client, name: &str) -> GroupId {
    let map = client.raw().shard_map();
    map.owner(hash_name(&map.hash_key, name)).expect("every name has a shard")
}

/// Two paths in different shards.
fn apart(client: &Client, name: &str) -> [String; 2] {
    let first = format!("{name}/0");
    let other = (1..100).map(|n| format!("{name}/{n}")).find(|other| owner(client, other) != owner(client, &first));
    [first, other.expect("there are four shards")]
}

fn puts(name: &str) -> Txn {
    let content = Content { content_type: "text/plain".into(), value: Blob::new(b"new") };
    Txn { success: vec![Step { key: path(name), act: Act::Put(content) }], ..Txn::default() }
}

/// A coordinator whose steps a test calls one by one.
struct Coordinator {
    client: Client,
    id: TxnId,
    request: u128,
    paths: [String; 2],
}

impl Coordinator {
    fn new(client: &Client, paths: &[String; 2]) -> Coordinator {
        let id = TxnId::new(WallMs(random::any::<u32>().into()), random::any());
        Coordinator { client: client.clone(), id, request: random::any(), paths: paths.clone() }
    }

    fn part(&self, part: usize, txn: Txn) -> PrepareTxn {
        let (key, record) = (path(&self.paths[part]), path(&self.paths[0]));
        PrepareTxn { id: self.id, part: part as u8, key, record, txn }
    }

    async fn begin(&self, txn: Txn) -> Stamp {
        let (others, prepare) = (vec![path(&self.paths[1])], self.part(0, txn));
        let begin = Command::BeginTxn(BeginTxn { request: self.request, others, bytes: 0, prepare });
        match self.client.raw().write(begin, TIMEOUT).await {
            Ok(Outcome::Prepared(prepared)) => prepared.since,
            other => panic!("{other:?}"),
        }
    }

    async fn prepare(&self, txn: Txn) {
        let outcome = self.client.raw().write(Command::PrepareTxn(self.part(1, txn)), TIMEOUT).await;
        assert!(matches!(outcome, Ok(Outcome::Prepared(_))), "{outcome:?}");
    }

    async fn commit(&self, begun: Stamp) -> Outcome {
        let commit = Some(Ran { success: true, versions: vec![Version(2), Version(2)] });
        let (id, request, record) = (self.id, self.request, path(&self.paths[0]));
        let decide = Command::DecideTxn(DecideTxn { id, request, record, begun, commit });
        self.client.raw().write(decide, TIMEOUT).await.expect("a leader")
    }
}

async fn read(client: &Client, name: &str) -> String {
    let found = client.config(name).timeout(TIMEOUT).get().await.expect("it can be read").expect("it has a value");
    String::from_utf8_lossy(&found.value.expect("a value")).into_owned()
}

#[test]
fn a_coordinator_may_die_after_any_step() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        for steps in 1..=4 {
            let paths = apart(&client, &format!("dies/{steps}"));
            for path in &paths {
                client.config(path.as_str()).put("text/plain", b"old").await.expect("it is written");
            }
            let coordinator = Coordinator::new(&client, &paths);
            let begun = Instant::now();
            let mut since = Stamp(0);
            if steps >= 2 {
                since = coordinator.begin(puts(&paths[0])).await;
            }
            // The first case is a prepared part without a transaction record.
            if steps != 2 {
                coordinator.prepare(puts(&paths[1])).await;
            }
            if steps == 4 {
                assert_eq!(coordinator.commit(since).await, Outcome::Committed { success: true });
            }
            let expected = if steps == 4 { "new" } else { "old" };
            for path in &paths {
                assert_eq!(read(&client, path).await, expected, "{path} after {steps} steps");
                client.config(path.as_str()).put("text/plain", b"next").await.expect("the path is free");
            }
            assert!(begun.elapsed() < Duration::from_secs(5), "it took {:?} after {steps} steps", begun.elapsed());
        }
    });
}

#[test]
fn a_coordinator_that_stages_may_die_after_any_message() {
    paused(async {
        let cluster = Cluster::start().await;
        let (client, process) = (cluster.client().await, Mortal::new(cluster.network.attach_client(7)));
        let coordinator = environment::client(Arc::clone(&process) as _, cluster.seeds(), Arc::clone(&cluster.clock));
        // The record, the other part, the other part's commit, and the decision.
        for messages in 0..=4 {
            let paths = apart(&client, &format!("stages/{messages}"));
            let put = |client: &Client, value: &'static [u8]| {
                let (client, [a, b]) = (client.clone(), paths.clone());
                async move { client.txn().put(&a, "t/t", value).put(&b, "t/t", value).commit().await }
            };
            process.die_after(None);
            put(&coordinator, b"old").await.expect("the coordinator learns the times of the shards");
            sleep(Duration::from_millis(100)).await;

            process.die_after(Some(messages));
            let (began, answer) = (Instant::now(), tokio::spawn(put(&coordinator, b"new")));
            sleep(Duration::from_millis(100)).await;
            let is_staged = messages >= 2;
            assert_eq!(answer.is_finished(), is_staged, "after {messages} messages");
            for path in &paths {
                assert_eq!(read(&client, path).await, if is_staged { "new" } else { "old" }, "{path}");
            }
            put(&client, b"next").await.expect("the paths are free");
            assert!(
                began.elapsed() < Duration::from_secs(2),
                "it took {:?} after {messages} messages",
                began.elapsed()
            );
            assert_eq!(
                answer.await.unwrap().map(drop),
                if is_staged { Ok(()) } else { Err(Error::OutcomeUnknown.into()) }
            );
        }
    });
}

#[test]
fn reads_and_releases_wait_for_an_undecided_transaction() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let session = open_session(&client, 60_000).await;
        let paths = apart(&client, "asked");
        for path in &paths {
            client.config(path.as_str()).put("text/plain", b"old").await.expect("it is written");
        }
        let coordinator = Coordinator::new(&client, &paths);
        // A lock with the name of the first path, so in the same shard.
        let lock = paths[0].clone();
        let outcome = client.raw().write(acquire(&client, session, &lock, 0), TIMEOUT).await;
        let Ok(Outcome::Granted(grant)) = outcome else { panic!("{outcome:?}") };
        let relies = Txn {
            compare: vec![Compare { key: key(&lock), test: Test::Token(grant.lock_id.token) }],
            ..puts(&paths[0])
        };
        let since = coordinator.begin(relies).await;
        coordinator.prepare(puts(&paths[1])).await;
        let decided = Instant::now() + Duration::from_millis(700);
        let check_time = |what: &'static str| {
            let (after, late) = (decided.elapsed(), Instant::now() < decided);
            assert!(!late, "{what} did not wait");
            assert!(after < Duration::from_millis(60), "{what} was answered {after:?} after the decision");
        };
        let reads = async {
            assert_eq!(read(&client, &paths[1]).await, "new");
            check_time("a read");
        };
        let lists = async {
            let query = Query::Configs { prefix: "asked/".into(), after: None, limit: 10 };
            let Ok(Answer::Configs(found)) = client.raw().read(query, TIMEOUT).await else { panic!("no list") };
            assert!(found.iter().all(|found| found.version == Version(2)), "{found:?}");
            check_time("a list");
        };
        let transacts = async {
            let done = client.txn().get(&paths[0]).get(&paths[1]).commit().await.expect("it is read");
            assert!(done.steps.iter().all(|step| step.version >= Version(2)), "{done:?}");
        };
        let releases = async {
            let release =
                Command::Release { request: client.raw().new_request_id(), key: key(&lock), lock_id: grant.lock_id };
            assert_eq!(client.raw().write(release, TIMEOUT).await, Ok(Outcome::Released));
            check_time("a release");
        };
        let decides = async {
            tokio::time::sleep_until(decided).await;
            assert_eq!(holder_count(&client, &lock).await, 1, "the lock is held until the decision");
            assert_eq!(coordinator.commit(since).await, Outcome::Committed { success: true });
        };
        tokio::join!(reads, lists, transacts, releases, decides);
        assert_eq!(holder_count(&client, &lock).await, 0);
    });
}

#[test]
fn a_closed_session_keeps_a_lock_until_the_transaction_that_relies_on_it_has_ended() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let session = open_session(&client, 60_000).await;
        let paths = apart(&client, "ends");
        let outcome = client.raw().write(acquire(&client, session, &paths[1], 0), TIMEOUT).await;
        let Ok(Outcome::Granted(grant)) = outcome else { panic!("{outcome:?}") };
        let coordinator = Coordinator::new(&client, &paths);
        let since = coordinator.begin(puts(&paths[0])).await;
        let test = Test::Grant(grant.lock_id);
        let relies = Txn { compare: vec![Compare { key: key(&paths[1]), test }], ..puts(&paths[1]) };
        coordinator.prepare(relies).await;
        client.raw().write(Command::CloseSession { session }, TIMEOUT).await.expect("it is closed");
        sleep(Duration::from_millis(800)).await;
        assert_eq!(holder_count(&client, &paths[1]).await, 1, "the lock changed hands before the decision");
        assert_eq!(coordinator.commit(since).await, Outcome::Committed { success: true });
        let ended = Instant::now();
        while holder_count(&client, &paths[1]).await > 0 {
            assert!(ended.elapsed() < Duration::from_secs(2), "the lock outlives its session");
            sleep(Duration::from_millis(20)).await;
        }
    });
}

/// The leader of a prepared shard dies before it gets the decision. The next leader has the prepared part in its state.
#[test]
fn a_new_leader_applies_the_decision() {
    paused(async {
        let mut cluster = Cluster::start().await;
        let client = cluster.client().await;
        for (round, decided_first) in [(0, true), (1, false)] {
            let paths = apart(&client, &format!("leader/{round}"));
            let coordinator = Coordinator::new(&client, &paths);
            let since = coordinator.begin(puts(&paths[0])).await;
            coordinator.prepare(puts(&paths[1])).await;
            let of = owner(&client, &paths[usize::from(decided_first)]);
            let leads = |node, host: &wardlock_node::host::Host| {
                host.status().groups.iter().any(|group| group.group == of && group.leader == Some(node))
            };
            let leader = cluster.hosts.iter().find(|(node, (host, _))| leads(**node, host)).map(|(node, _)| *node);
            let leader = leader.expect("every shard has a leader");
            if decided_first {
                assert_eq!(coordinator.commit(since).await, Outcome::Committed { success: true });
                cluster.stop_node(leader).await;
            } else {
                cluster.stop_node(leader).await;
                // The new leader of the record's shard has the record too.
                let outcome = coordinator.commit(since).await;
                assert!(matches!(outcome, Outcome::Committed { .. } | Outcome::TxnOver), "{outcome:?}");
                if outcome == Outcome::TxnOver {
                    cluster.start_node(leader).await;
                    continue;
                }
            }
            for path in &paths {
                assert_eq!(read(&client, path).await, "new", "{path}");
            }
            cluster.start_node(leader).await;
            sleep(Duration::from_secs(5)).await;
        }
    });
}

#[test]
fn conflicting_transfers_all_finish_and_keep_the_total() {
    const ACCOUNTS: u32 = 4;
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let account = |number: u32| format!("account/{number}");
        for number in 0..ACCOUNTS {
            client.config(account(number)).put("text/plain", b"100").await.expect("it is written");
        }
        let began = Instant::now();
        let tellers = (0..8_u32).map(|teller| {
            let client = client.clone();
            async move {
                let mut moved = 0;
                for turn in 0..30_u32 {
                    let (from, to) = (account((teller + turn) % ACCOUNTS), account((teller + 2 * turn + 1) % ACCOUNTS));
                    if from == to {
                        continue;
                    }
                    let read = client.txn().get(&from).get(&to).commit().await.expect("it is read");
                    let amount = |at: usize| -> i64 {
                        let value = &read.steps[at].content.as_ref().expect("a value").value;
                        std::str::from_utf8(value).expect("a number").parse().expect("a number")
                    };
                    let txn =
                        client.txn().version(&from, read.steps[0].version.0).version(&to, read.steps[1].version.0);
                    let txn = txn.put(&from, "text/plain", (amount(0) - 1).to_string().as_bytes());
                    let txn = txn.put(&to, "text/plain", (amount(1) + 1).to_string().as_bytes());
                    moved += u32::from(txn.commit().await.expect("it is decided").success);
                }
                moved
            }
        });
        let moved: u32 = join_all(tellers).await.into_iter().sum();
        assert!(moved > 20, "only {moved} transfers were made");
        assert!(began.elapsed() < Duration::from_secs(60), "it took {:?}", began.elapsed());
        let all = (0..ACCOUNTS).fold(client.txn(), |txn, number| txn.get(&account(number)));
        let all = all.commit().await.expect("it is read").steps;
        let amounts =
            all.iter().map(|step| String::from_utf8_lossy(&step.content.as_ref().unwrap().value).into_owned());
        assert_eq!(amounts.map(|amount| amount.parse::<i64>().unwrap()).sum::<i64>(), 400);
    });
}

#[test]
fn a_transaction_that_only_reads_sees_one_moment() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let paths = apart(&client, "pair");
        let early =
            (0..).take(100).map(|n| format!("early/{n}")).find(|it| owner(&client, it) != owner(&client, &paths[1]));
        let early = early.expect("there are four shards");
        for name in paths.iter().chain([&early]) {
            client.config(name).put("text/plain", b"old").await.expect("it is written");
        }
        // After this, the client knows revisions at which the paths had their old values.
        client.txn().get(&early).get(&paths[1]).commit().await.expect("it is read");
        // The undecided transaction holds back the read of its path, while the other path is read and then changed.
        let coordinator = Coordinator::new(&client, &paths);
        let since = coordinator.begin(puts(&paths[0])).await;
        coordinator.prepare(puts(&paths[1])).await;
        let writes = async {
            sleep(Duration::from_millis(200)).await;
            client.config(&early).put("text/plain", b"new").await.expect("it is written");
            assert_eq!(coordinator.commit(since).await, Outcome::Committed { success: true });
        };
        let (read, ()) = tokio::join!(client.txn().get(&early).get(&paths[1]).commit(), writes);
        let versions: Vec<_> = read.expect("it is read").steps.iter().map(|step| step.version).collect();
        assert_eq!(versions, [Version(2), Version(2)]);
    });
}

#[test]
fn a_transaction_that_only_reads_takes_values_beyond_one_answer() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        for paths in [["{one}/a", "{one}/b", "{one}/c"], ["a", "b", "c"]] {
            for path in paths {
                client.config(path).put("t/t", &vec![7; limits::CONFIG_VALUE_BYTES]).await.expect("it is written");
            }
            let txn = paths.iter().fold(client.txn().exists(paths[0], false), |txn, path| txn.or_get(path));
            let read = txn.commit().await.expect("it is read");
            let sizes: Vec<_> = read.steps.iter().map(|step| step.content.as_ref().map(|it| it.value.len())).collect();
            assert_eq!((read.success, sizes), (false, vec![Some(limits::CONFIG_VALUE_BYTES); 3]));
        }
    });
}

#[test]
fn a_put_keeps_the_type_of_its_path_in_every_part() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        for paths in [apart(&client, "typed"), ["{one}/a".to_owned(), "{one}/b".to_owned()]] {
            for types in [["a/b", "c/d"], [Content::BYTES, "c/d"]] {
                for (name, content_type) in paths.iter().zip(types) {
                    client.config(name).put(content_type, b"old").await.expect("it is written");
                }
                let content = Content { content_type: Content::TEXT.into(), value: Blob::new(b"new") };
                let step = |name: &String| Step { key: path(name), act: Act::PutKeepingType(content.clone()) };
                let txn = Txn { success: paths.iter().map(step).collect(), ..Txn::default() };
                client.raw().transact(txn, None, TIMEOUT).await.expect("it is committed");
                for (name, before) in paths.iter().zip(types) {
                    let stored = client.config(name).get().await.expect("it is read").expect("it has a value");
                    let expected = if before == Content::BYTES { Content::TEXT } else { before };
                    assert_eq!((stored.content_type.as_str(), stored.value.as_deref()), (expected, Some(&b"new"[..])));
                }
            }
        }
    });
}

#[test]
fn a_retry_over_several_shards_gets_the_first_answer() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let paths = apart(&client, "again");
        client.config(paths[1].as_str()).put("text/plain", b"one").await.expect("it is written");
        let ask = || client.txn().get(&paths[1]).put(&paths[0], "text/plain", b"x").request(7).commit();
        let first = ask().await.expect("it is done");
        assert_eq!(first.steps[0].content.as_ref().map(|content| content.value.to_vec()), Some(b"one".to_vec()));
        client.config(paths[1].as_str()).put("text/plain", b"two").await.expect("it is written");
        assert_eq!(ask().await, Ok(first));
        assert_eq!(read(&client, &paths[0]).await, "x");
        // The client refuses invalid transactions itself.
        let twice = client.txn().get("a").delete("a").commit().await;
        assert!(matches!(twice, Err(TxnError::Invalid(_))), "{twice:?}");
        let many = (0..129).fold(client.txn(), |txn, number| txn.get(&number.to_string()));
        assert_eq!(many.commit().await, Err(TxnError::TooLarge));
        // A timeout before the decision is no unknown outcome.
        let short = client.txn().put(&paths[0], "t", b"y").put(&paths[1], "t", b"y").timeout(Duration::ZERO).commit();
        assert!(matches!(short.await, Err(TxnError::Call(error)) if error != Error::OutcomeUnknown));
    });
}

#[test]
fn the_token_of_a_leader_counts_only_for_its_election() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let session = open_session(&client, 600_000).await;
        let boss = Name::new("boss").expect("a name");
        let Command::Acquire(ask) = acquire(&client, session, "boss", 0) else { panic!("not an acquire") };
        let campaign = Command::Acquire(Acquire { key: Key::election(boss.clone()), value: Some("me".into()), ..ask });
        let outcome = client.raw().write(campaign, TIMEOUT).await;
        let Ok(Outcome::Granted(grant)) = outcome else { panic!("{outcome:?}") };
        let token = grant.lock_id.token;

        assert_eq!(client.fence_leaders(vec![(boss.clone(), token)], TIMEOUT).await, Ok(vec![true]));
        assert_eq!(client.fence(vec![(boss, token)], TIMEOUT).await, Ok(vec![false]));
        assert!(client.txn().led_by("boss", token).commit().await.expect("a result").success);
        assert!(!client.txn().held_by("boss", token).commit().await.expect("a result").success);
    });
}
