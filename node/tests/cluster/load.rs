//! Expensive calls leave room for the others.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{join, join_all},
};
use tokio::time::{Instant, sleep};
use wardlock_link::{Replier, ReplySink};
use wardlock_machine::*;
use wardlock_node::{
    group::leader::{Leader, Read, Recipient},
    metrics::ShardMetrics,
};
use wardlock_placement::GroupId;
use wardlock_wire::{Refusal, Response};

use crate::support::{Cluster, TIMEOUT, acquire, key, open_session, paused};

/// The clock stands still while the nodes work, so only the budget makes these writes take time.
#[test]
fn large_writes_are_paced_and_locks_pass_them() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let session = open_session(&client, 600_000).await;
        // A slow commit slows the writers down.
        cluster.network.set_conditions(wardlock_link::memory::LinkConditions {
            delay: Duration::from_millis(10),
            ..Default::default()
        });
        let (value, began, written) = (vec![7; 600_000], Instant::now(), Cell::new(0));
        // More than a shard's queue takes, so some are refused and retried.
        let writes = join_all((0..16).map(async |n| {
            client.config(format!("{{one}}/{n}")).put("text/plain", &value).await.expect("the write is only delayed");
            written.set(written.get() + 1);
        }));
        let lock = async {
            sleep(Duration::from_millis(50)).await;
            let outcome = client.raw().write(acquire(&client, session, "{one}/lock", 0), TIMEOUT).await;
            assert!(matches!(outcome, Ok(Outcome::Granted(_))), "{outcome:?}");
            written.get()
        };
        let (_, before_the_lock) = join(writes, lock).await;
        assert!(before_the_lock <= 2, "{before_the_lock} writes came first");
        assert!(began.elapsed() > Duration::from_secs(1), "{:?}", began.elapsed());
    });
}

/// Counts replies.
#[derive(Default)]
struct Replies(AtomicUsize);

impl ReplySink for Replies {
    fn reply(&self, _: u64, result: Result<Response, Refusal>) {
        self.0.fetch_add(usize::from(result.is_ok()), Relaxed);
    }
}

/// A shard in which two sessions hold more than a page of locks each.
fn full_shard() -> (Machine, Leader, [SessionId; 2]) {
    let (epoch, incarnation) = (RangeEpoch(1), Incarnation(1));
    let sessions = [1, 2].map(|n| SessionId::new(incarnation, n));
    let mut commands = vec![Command::SetRange { first: 0, last: u64::MAX, epoch, incarnation }];
    for session in sessions {
        let holder = ClientInfo { client_id: "c".into(), ttl: Millis(10_000), metadata: Metadata::new() };
        commands.push(Command::AdmitSession { session, holder });
        commands.extend((0..1_500).map(|seq| {
            Command::Acquire(Acquire::new(
                session,
                RequestId::Native { seq, low: seq },
                key(&format!("{session}/{seq}")),
            ))
        }));
    }
    let mut machine = Machine::new();
    machine.follow(Term(1), Batch { at: Stamp(0), wall: WallMs(0), epoch, commands });
    let leader = Leader::new(&machine, Term(1), Duration::ZERO, ShardMetrics::new(GroupId(1)));
    (machine, leader, sessions)
}

#[test]
fn a_burst_of_lists_takes_several_turns_and_a_small_read_passes_it() {
    let (machine, mut leader, _) = full_shard();
    let (lists, small) = (Arc::new(Replies::default()), Arc::new(Replies::default()));
    let list =
        Query::List { kind: Kind::Lock, prefix: String::new(), held: None, session: None, after: None, limit: 1_000 };
    let mut reads: Vec<Read> =
        (0..10).map(|id| Read::Query(list.clone(), Replier::new(lists.clone(), id, 1))).collect();
    reads.push(Read::Query(Query::Object { key: key("free") }, Replier::new(small.clone(), 10, 1)));
    leader.serve(&machine, 1, reads, Duration::ZERO);
    assert_eq!((lists.0.load(Relaxed), small.0.load(Relaxed)), (2, 1));
    for served in [4, 6, 8, 10] {
        leader.serve_deferred(&machine, Duration::ZERO);
        assert_eq!((lists.0.load(Relaxed), leader.has_deferred()), (served, served < 10));
    }
}

#[test]
fn the_ends_of_large_sessions_do_not_share_an_entry() {
    let (machine, mut leader, sessions) = full_shard();
    for session in sessions {
        leader.queue(Command::DropSession { session, reason: EndReason::SessionExpired }, Recipient::Nobody);
    }
    let entries = std::iter::from_fn(|| leader.take_batch(&machine));
    assert_eq!(entries.map(|(commands, _)| commands.len()).collect::<Vec<_>>(), [1, 1]);
}

/// The leader defers most of them, and must come back to them without another request.
#[test]
fn every_list_of_a_burst_is_answered() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let session = open_session(&client, 600_000).await;
        join_all((0..300).map(|n| client.raw().write(acquire(&client, session, &format!("{{one}}/{n}"), 0), TIMEOUT)))
            .await;
        let (kind, prefix, began) = (Kind::Lock, String::new(), Instant::now());
        let query = Query::List { kind, prefix, held: None, session: None, after: None, limit: 1_000 };
        for page in join_all((0..20).map(|_| client.raw().list(query.clone(), TIMEOUT))).await {
            assert_eq!(page.unwrap().len(), 300);
        }
        assert!(began.elapsed() < Duration::from_millis(200), "{:?}", began.elapsed());
    });
}

#[test]
fn a_watch_that_catches_up_gets_every_value() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let watch = || client.watch().prefix(Kind::Config, "{one}/");
        let token = watch().open().await.unwrap().token();
        for n in 0..120 {
            client.config(format!("{{one}}/{n}")).put("text/plain", &[n; 15_000]).await.unwrap();
        }
        let mut watch = watch().since(token).open().await.unwrap();
        for n in 0..120 {
            // The events exceed one response. A gateway puts only those into a page that the opening has read.
            let event = watch.next().now_or_never().expect("the event has been read").unwrap().event;
            let What::Configured { value, .. } = &event.what else { panic!("{event:?}") };
            assert!(value.as_deref() == Some(&[n; 15_000][..]), "value {n} is missing");
        }
    });
}
