//! etcd's recipes through several gateways, beside native clients.

mod faults;

use std::{fmt::Debug, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout};
use wardlock_client::Client;
use wardlock_link::memory::LinkConditions;
use wardlock_protocol::{Acquire, Answer, Command, Key, Millis, Object, Outcome, Query, limits};
use wardlock_router::{api::GatewayInfo, embed::Fronts, etcd::test_client::*};

use crate::support::{Cluster, acquire, holder_count, key, lock_request, open_session, paused};

const SECOND: Duration = Duration::from_secs(1);
/// Longer than a leader keeps the request of a gateway that has gone.
const SETTLE: Duration = Duration::from_secs(15);

struct Gateway {
    fronts: Arc<Fronts>,
    channel: Channel,
}

/// A cluster, a native client, and gateways whose numbers in the network are 901 and 902.
async fn start() -> (Cluster, Client, Gateway, Gateway) {
    let cluster = Cluster::start().await;
    let (client, one, two) =
        (cluster.client().await, Gateway::new(&cluster, 901).await, Gateway::new(&cluster, 902).await);
    (cluster, client, one, two)
}

impl Gateway {
    async fn new(cluster: &Cluster, connection: u64) -> Gateway {
        let (ready, metrics) = (Arc::new(|| Ok(())), Arc::new(|_| String::new()));
        let info = GatewayInfo { cluster: "test".to_owned(), certs_hint: None, ready, metrics };
        let fronts = Arc::new(Fronts::new(cluster.client_on(connection).await, info, Default::default()));
        let ((client, stream), serving) = (tokio::io::duplex(1 << 16), Arc::clone(&fronts));
        tokio::spawn(async move { serving.etcd(stream).await });
        Gateway { fronts, channel: Channel::new(client).await.unwrap() }
    }

    async fn ok<R: Message + Default>(&self, method: &str, request: impl Message) -> R {
        next(&mut self.channel.send(method, &request).await.unwrap()).await
    }

    /// The error of a call, as `code message`.
    async fn error(&self, method: &str, request: impl Message + Debug) -> String {
        match self.channel.call::<()>(method, &request).await {
            Err(Ended::Status(code, message)) => format!("{code} {message}"),
            other => panic!("{request:?} gets {other:?}"),
        }
    }

    async fn lease(&self, ttl: i64) -> i64 {
        self.ok::<LeaseResponse>(GRANT, LeaseGrantRequest { ttl, id: 0 }).await.id
    }

    async fn succeeds(&self, txn: TxnRequest) -> bool {
        self.ok::<TxnResponse>(TXN, txn).await.succeeded
    }

    async fn read(&self, range: RangeRequest) -> Option<KeyValue> {
        self.ok::<RangeResponse>(RANGE, range).await.kvs.pop()
    }

    /// Requests the mutex `a` with a new lease. Returns its key and its revision.
    async fn mutex(&self, ttl: i64, holds: bool) -> (String, i64) {
        let lease = self.lease(ttl).await;
        let response: TxnResponse = self.ok(TXN, mutex("a", lease, b"")).await;
        let revision = response.header.unwrap().revision;
        assert_eq!(response.responses[1].range.as_ref().unwrap().kvs[0].create_revision == revision, holds);
        (format!("a/{lease:x}"), revision)
    }

    async fn unlock(&self, key: &str) {
        self.ok::<()>(DELETE_RANGE, delete(key)).await;
    }

    async fn watch(&self, key: &[u8], start: i64) -> Call {
        let mut call = self.channel.send(WATCH, &watch(key, start)).await.unwrap();
        assert!(next::<WatchResponse>(&mut call).await.created);
        call
    }

    async fn watch_ahead(&self, revision: i64) -> Call {
        self.watch(&self.read(ahead("a", revision)).await.unwrap().key, NO_REVISION).await
    }
}

async fn next<R: Message + Default>(call: &mut Call) -> R {
    timeout(2 * SETTLE, call.next()).await.unwrap().unwrap()
}

async fn event(call: &mut Call) -> i32 {
    next::<WatchResponse>(call).await.events[0].kind
}

async fn is_silent(call: &mut Call) -> bool {
    timeout(SECOND, call.next::<()>()).await.is_err()
}

async fn object(client: &Client, key: Key) -> Option<Object> {
    let Ok(Answer::Object(object)) = client.raw().read(Query::Object { key }, SETTLE).await else { panic!() };
    object
}

async fn token(client: &Client) -> i64 {
    object(client, key("a")).await.unwrap().holders[0].lock_id.token.0 as i64
}

fn named(lease: i64, value: &[u8]) -> NameRequest {
    NameRequest { name: "a".into(), lease, value: value.to_vec().into() }
}

#[test]
fn a_mutex_is_the_native_lock_and_its_revision_is_the_fencing_token() {
    paused(async {
        let (_cluster, client, one, two) = start().await;
        let (holder, first_revision) = one.mutex(600, true).await;
        let native = acquire(&client, open_session(&client, 600_000).await, "a", 0);
        let Ok(Outcome::Held(by)) = client.raw().write(native, SETTLE).await else { panic!("two holders") };
        assert_eq!(by.holders[0].lock_id.token.0 as i64, first_revision);

        let ((quitter, _), (waiter, ticket)) = (one.mutex(600, false).await, one.mutex(600, false).await);
        let mut turn = two.watch_ahead(ticket).await;
        two.unlock(&quitter).await;
        assert!(is_silent(&mut turn).await && !two.succeeds(is_owner(&waiter, ticket)).await);
        two.unlock(&holder).await;
        assert_eq!(event(&mut turn).await, DELETE);
        assert_eq!(one.read(ahead("a", ticket)).await, None);
        assert_eq!(two.ok::<RangeResponse>(RANGE, get(&waiter)).await.header, header(token(&client).await));
        assert!(
            two.succeeds(is_owner(&waiter, ticket)).await && !two.succeeds(is_owner(&holder, first_revision)).await
        );
    });
}

#[test]
fn only_one_of_two_concurrent_calls_deletes_a_key_or_revokes_a_lease() {
    paused(async {
        let (cluster, _client, one, two) = start().await;
        let ((holder, _), (waiter, _)) = (one.mutex(60, true).await, one.mutex(60, false).await);
        // Both read the state before either changes it.
        cluster
            .network
            .set_conditions(LinkConditions { delay: Duration::from_millis(10), ..LinkConditions::default() });
        for key in [waiter, holder] {
            let deleted =
                async |gateway: &Gateway| gateway.ok::<DeleteRangeResponse>(DELETE_RANGE, delete(&key)).await.deleted;
            let (first, second) = tokio::join!(deleted(&one), deleted(&two));
            assert_eq!(first + second, 1, "{key}");
        }

        let lease = IdRequest { id: one.lease(60).await, keys: false };
        let (first, second) =
            tokio::join!(one.channel.call::<()>(REVOKE, &lease), two.channel.call::<()>(REVOKE, &lease));
        assert_ne!(first.is_ok(), second.is_ok(), "{first:?} and {second:?}");
    });
}

#[test]
fn a_watch_keeps_the_place_of_a_waiter_and_one_without_a_place_gets_an_error() {
    paused(async {
        let (cluster, _, one, two) = start().await;
        let (holder, _) = one.mutex(600, true).await;
        let ((_, absent), (_, expired)) = (one.mutex(600, false).await, two.mutex(1, false).await);
        let (_, watching) = one.mutex(600, false).await;
        cluster.network.detach_client(901);
        let mut turn = two.watch_ahead(watching).await;
        sleep(SETTLE).await;
        two.unlock(&holder).await;
        assert_eq!(event(&mut turn).await, DELETE);
        assert_eq!(two.read(ahead("a", watching)).await, None);
        for ticket in [absent, expired] {
            assert!(two.error(RANGE, ahead("a", ticket)).await.starts_with("10 the key has lost its place"));
        }
    });
}

#[test]
fn the_grant_of_a_dead_gateway_stays_exactly_if_a_read_has_shown_it() {
    for read in 0..4 {
        paused(async {
            let (cluster, client, one, two) = start().await;
            let ((holder, _), (waiter, ticket)) = (two.mutex(600, true).await, one.mutex(600, false).await);
            cluster.network.detach_client(901);
            sleep(SECOND).await;
            two.unlock(&holder).await;
            two.read([get("other"), ahead("a", ticket), get(&waiter), first("a")][read].clone()).await;
            sleep(SETTLE).await;
            assert_eq!(holder_count(&client, "a").await, usize::from(read > 0), "read {read}");
        });
    }
}

#[test]
fn a_waiter_beyond_the_first_page_of_the_queue_waits_and_can_leave() {
    paused(async {
        let (_cluster, client, one, two) = start().await;
        one.mutex(600, true).await;
        for _ in 0..limits::PAGE {
            let client = client.clone();
            tokio::spawn(async move {
                let wait = acquire(&client, open_session(&client, 600_000).await, "a", 600_000);
                client.raw().write(wait, 600 * SECOND).await
            });
        }
        sleep(SECOND).await;
        let (waiter, ticket) = one.mutex(600, false).await;
        assert!(two.read(ahead("a", ticket)).await.is_some());
        two.unlock(&waiter).await;
        assert_eq!(object(&client, key("a")).await.unwrap().queue_count as usize, limits::PAGE);
    });
}

#[test]
fn a_lock_with_one_key_waits_for_a_native_holder_and_its_lock_delay() {
    paused(async {
        let (_cluster, client, one, two) = start().await;
        let request = lock_request(&client, open_session(&client, 2_000).await, "a", 0);
        client.raw().write(Command::Acquire(Acquire { lock_delay: Millis(5_000), ..request }), SETTLE).await.unwrap();
        let (began, lease, value) = (Instant::now(), one.lease(600).await, b"\xff\0");
        assert!(one.error(DELETE_RANGE, delete("a")).await.starts_with("9 no etcd client holds"));
        assert!(!one.succeeds(delete_if("a", b"wardlock:native")).await);
        let mut attempts = 0;
        while let TxnResponse { succeeded: false, responses, .. } = one.ok(TXN, create("a", lease, value)).await {
            let start = responses[0].range.as_ref().unwrap().kvs[0].mod_revision + 1;
            assert_eq!(event(&mut two.watch(b"a", start).await).await, DELETE);
            attempts += 1;
        }
        assert!(attempts == 2 && began.elapsed() > 6 * SECOND, "{attempts}");
        let kv = two.read(get("a")).await.unwrap();
        assert_eq!((&kv.value[..], kv.lease), (&value[..], lease));
        assert!(!two.succeeds(delete_if("a", b"other")).await && two.succeeds(delete_if("a", value)).await);
        assert_eq!(event(&mut one.watch(b"a", kv.mod_revision + 1).await).await, DELETE, "a late watch");
    });
}

#[test]
fn an_observer_sees_each_leader_and_value() {
    paused(async {
        let (_cluster, client, one, two) = start().await;
        assert_eq!(one.error(LEADER, named(0, b"")).await, "2 election: no leader");
        let mut observer = two.channel.send(OBSERVE, &named(0, b"")).await.unwrap();
        let mut observed = async || next::<LeaderResponse>(&mut observer).await.kv.unwrap().value;
        let leader = one.ok::<CampaignResponse>(CAMPAIGN, named(one.lease(600).await, &[0xff; 1_024])).await.leader;
        assert_eq!(observed().await, [0xff; 1_024][..]);

        let lease = two.lease(600).await;
        let rival: TxnResponse = two.ok(TXN, create(&format!("a//{lease}"), lease, b"rival")).await;
        let change = LeaderKeyRequest { leader, value: "base64:QQ==".into() };
        two.ok::<()>(PROCLAIM, change.clone()).await;
        assert_eq!(observed().await, change.value);
        two.ok::<()>(RESIGN, change.clone()).await;
        assert_eq!(observed().await, "rival");
        assert_eq!(one.error(PROCLAIM, change).await, "2 election: not leader");

        let revision = rival.header.unwrap().revision;
        assert_eq!(one.read(ahead("a/", revision)).await, None);
        let in_namespace = RangeRequest { key: "a/\0".into(), ..first("a") };
        assert_eq!(one.read(in_namespace).await.unwrap().create_revision, revision);
        let native = object(&client, Key::election(key("a").name)).await.unwrap().holders.remove(0);
        assert!(native.lock_id.token.0 as i64 > revision && native.value.as_deref() == Some("rival"));
    });
}

#[test]
fn a_call_that_is_cancelled_or_meets_a_shutdown_leaves_the_queue() {
    paused(async {
        let (_cluster, client, one, two) = start().await;
        two.ok::<()>(LOCK, named(0, b"")).await;
        for patience in [0, 1, 2, 3, 5, 8, 1_000] {
            let request = named(one.lease(600).await, b"");
            assert!(timeout(Duration::from_millis(patience), one.channel.call::<()>(LOCK, &request)).await.is_err());
        }
        let mut waiting = two.channel.send(LOCK, &named(two.lease(600).await, b"")).await.unwrap();
        assert!(is_silent(&mut waiting).await);
        assert_eq!(object(&client, key("a")).await.unwrap().queue_count, 1);
        two.fronts.stop();
        assert_eq!(waiting.next::<()>().await, Err(Ended::Broken));
        let lock = object(&client, key("a")).await.unwrap();
        assert_eq!((lock.holder_count, lock.queue_count), (1, 0));
    });
}

#[test]
fn a_lease_outlasts_the_ttl_that_is_counted_from_a_slow_response() {
    paused(async {
        let (cluster, client, one, two) = start().await;
        let lease = IdRequest { id: one.lease(9).await, keys: true };
        assert!(one.succeeds(create("a", lease.id, b"")).await);
        let shown: LeaseTimeToLiveResponse = two.ok(TIME_TO_LIVE, lease.clone()).await;
        assert!(shown.granted_ttl == 9 && shown.ttl == 8 && shown.keys == ["a"], "{shown:?}");

        cluster.network.hold_client(902);
        let mut renewal = two.channel.send(KEEP_ALIVE, &lease).await.unwrap();
        sleep(2 * SECOND).await;
        cluster.network.resume_client(902);
        assert_eq!(next::<LeaseResponse>(&mut renewal).await.ttl, 9);
        assert_eq!(renewal.next::<()>().await, Err(Ended::Status(0, String::new())));
        sleep(Duration::from_millis(10_500)).await;
        assert_eq!(holder_count(&client, "a").await, 1);
        sleep(2 * SECOND).await;
        assert_eq!(holder_count(&client, "a").await, 0);

        assert_eq!(two.ok::<LeaseResponse>(KEEP_ALIVE, lease.clone()).await.ttl, 0);
        assert_eq!(two.ok::<LeaseResponse>(TIME_TO_LIVE, lease.clone()).await.ttl, -1);
        let put = PutRequest { key: "a".into(), lease: lease.id, ..PutRequest::default() };
        for error in [
            two.error(TXN, mutex("a", lease.id, b"")).await,
            two.error(PUT_KEY, put).await,
            two.error(REVOKE, lease).await,
        ] {
            assert_eq!(error, "5 etcdserver: requested lease not found");
        }
    });
}

#[test]
fn requests_outside_the_recipes_are_refused_and_change_nothing() {
    paused(async {
        let (_cluster, client, one, _) = start().await;
        let lease = one.lease(600).await;
        let with = |step: RequestOp| {
            let mut txn = create("a", lease, b"");
            txn.success.push(step);
            txn
        };
        for error in [
            one.error(PUT_KEY, get("a")).await,
            one.error(TXN, create("a", 0, b"")).await,
            one.error(TXN, TxnRequest { compare: Vec::new(), ..create("a", lease, b"") }).await,
            one.error(TXN, with(create("b", lease, b"").success.remove(0))).await,
            one.error(TXN, with(RequestOp { range: Some(first("a")), ..Default::default() })).await,
            one.error(RANGE, RangeRequest { limit: 0, ..first("a") }).await,
            one.error(RANGE, RangeRequest { revision: 3, ..get("a") }).await,
            one.error(RANGE, ahead("a", 1)).await,
            one.error(DELETE_RANGE, DeleteRangeRequest { range_end: "b".into(), ..delete("a") }).await,
            one.error(RANGE, RangeRequest { key: "a".into(), range_end: "b".into(), ..ahead("a", 4) }).await,
            one.error(GRANT, LeaseGrantRequest { ttl: 5, id: 7 }).await,
        ] {
            assert!(error.starts_with("12 ") && error.contains("only etcd's locks and elections"), "{error}");
        }
        assert_eq!(one.error(TXN, create("a", lease, &[0; 1_025])).await, "3 a value may have at most 1024 bytes");
        assert_eq!(one.error(TXN, create("a", lease, &[0; 20_000])).await, "3 etcdserver: request is too large");
        assert!(one.error(GRANT, LeaseGrantRequest { ttl: i64::MAX, id: 0 }).await.ends_with("too large lease TTL"));
        assert_eq!(object(&client, key("a")).await, None);
    });
}

#[test]
fn a_put_that_keeps_a_value_or_lease_fails_as_on_etcd() {
    paused(async {
        let (_cluster, _client, one, _) = start().await;
        let (live, revoked) = (one.lease(600).await, one.lease(600).await);
        assert!(one.succeeds(create("held", live, b"v")).await && one.succeeds(create("gone", revoked, b"v")).await);
        one.ok::<()>(REVOKE, IdRequest { id: revoked, ..IdRequest::default() }).await;
        // Each row has the key, the value and the lease, and then `ignore_value` and `ignore_lease`.
        for (key, value, lease, ignore_value, ignore_lease, expected) in [
            ("gone", "w", 0, false, true, "3 etcdserver: key not found"),
            ("gone", "", 0, true, true, "3 etcdserver: key not found"),
            ("gone", "", 0, true, false, "3 etcdserver: key not found"),
            ("gone", "", live, true, false, "3 etcdserver: key not found"),
            ("gone", "", revoked, true, false, "5 etcdserver: requested lease not found"),
            ("gone", "w", revoked, true, false, "3 etcdserver: value is provided"),
            ("gone", "w", live, false, true, "3 etcdserver: lease is provided"),
            ("held", "", 0, true, false, "12 a Put that removes the lease"),
        ] {
            let put =
                PutRequest { key: key.into(), value: value.into(), lease, prev_kv: false, ignore_value, ignore_lease };
            let compare = Compare { result: LESS, target: VERSION, key: key.into(), version: 9, ..Compare::default() };
            let success = vec![RequestOp { put: Some(put.clone()), ..RequestOp::default() }];
            let txn = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
            for error in [one.error(PUT_KEY, put).await, one.error(TXN, txn).await] {
                assert!(error.starts_with(expected), "expected {expected}, got {error}");
            }
        }
        assert_eq!(one.read(get("gone")).await, None);
        assert_eq!(one.read(get("held")).await.unwrap().lease, live);
    });
}

#[test]
fn a_connection_ends_after_one_more_call_when_the_gateway_is_about_to_stop_but_not_for_its_age() {
    paused(async {
        let (_cluster, _, Gateway { fronts, .. }, _) = start().await;
        fronts.turnover().set_max_age(10 * SECOND);
        let ((client, stream), serving) = (tokio::io::duplex(1 << 16), Arc::clone(&fronts));
        tokio::spawn(async move { serving.etcd(stream).await });
        let gateway = Gateway { fronts, channel: Channel::new(client).await.unwrap() };
        for _ in 0..3 {
            gateway.lease(60).await;
            sleep(10 * SECOND).await;
        }
        gateway.fronts.turnover().announce_stop();
        gateway.lease(60).await;
        sleep(SECOND).await;
        let late = gateway.channel.call::<LeaseResponse>(GRANT, &LeaseGrantRequest { ttl: 60, id: 0 }).await;
        assert!(matches!(late, Err(Ended::Broken)), "{late:?}");
    });
}
