//! The etcd front when gateways, leaders and time run out. `router/tests/differential` compares its other answers with
//! etcd's.

use wardlock_placement::{NodeId, hash_name};

use super::*;

impl Gateway {
    /// Campaigns for `a`. Returns its key and its revision.
    async fn campaign(&self) -> (String, i64) {
        let lease = self.lease(600).await;
        let key = format!("a/{lease:x}");
        let response: TxnResponse = self.ok(TXN, create(&key, lease, b"")).await;
        (key, response.header.unwrap().revision)
    }
}

fn native_candidate(client: &Client, priority: i32) -> tokio::task::JoinHandle<i64> {
    let client = client.clone();
    tokio::spawn(async move {
        let ask = lock_request(&client, open_session(&client, 5_000).await, "a", 60_000);
        let ask = Acquire { key: Key::election(key("a").name), value: Some("native".into()), priority, ..ask };
        let Ok(Outcome::Granted(grant)) = client.raw().write(Command::Acquire(ask), SETTLE).await else { panic!() };
        grant.lock_id.token.0 as i64
    })
}

#[test]
fn a_campaign_outlives_its_gateway_and_its_revision_fences() {
    paused(async {
        let (cluster, _, one, two) = start().await;
        let (first, second, third) = (one.campaign().await, one.campaign().await, one.campaign().await);
        assert!(first.1 < second.1 && second.1 < third.1 && third.1 < 100);
        cluster.network.detach_client(901);
        let turns = [two.watch_ahead(second.1).await, two.watch_ahead(third.1).await];
        sleep(SETTLE).await;
        for (mut turn, (leader, next)) in turns.into_iter().zip([(&first, &second), (&second, &third)]) {
            assert!(is_silent(&mut turn).await);
            two.unlock(&leader.0).await;
            assert_eq!(event(&mut turn).await, DELETE);
            assert_eq!(two.read(ahead("a", next.1)).await, None);
        }
    });
}

#[test]
fn no_candidate_leads_with_a_revision_below_an_earlier_leaders_token() {
    paused(async {
        let (_cluster, client, one, _) = start().await;
        let (leader, _) = one.campaign().await;
        let native = native_candidate(&client, 0);
        sleep(SECOND).await;
        let ((leader, revision), ()) = tokio::join!(one.campaign(), async {
            sleep(SECOND).await;
            one.unlock(&leader).await;
        });
        assert!(revision > native.await.unwrap());
        sleep(SETTLE).await;
        assert_eq!(one.read(ahead("a", revision)).await, None);
        let (_, overtaken) = one.campaign().await;
        native_candidate(&client, 1);
        sleep(SECOND).await;
        one.unlock(&leader).await;
        sleep(SETTLE).await;
        assert!(one.error(RANGE, ahead("a", overtaken)).await.contains("overtook"));
        assert_eq!(one.read(first("a")).await, None);
    });
}

#[test]
fn a_key_under_a_new_lease_outlives_the_old_one_and_no_waiter_gets_between() {
    paused(async {
        let (_cluster, client, one, two) = start().await;
        let (old, new) = (one.lease(600).await, one.lease(8).await);
        assert!(one.succeeds(create("a", old, b"running")).await);
        let (_, waiter) = one.mutex(600, false).await;
        let put = PutRequest { key: "a".into(), value: "done".into(), lease: new, ..PutRequest::default() };
        assert_eq!(two.ok::<PutResponse>(PUT_KEY, put).await.header, header(token(&client).await));
        two.ok::<()>(REVOKE, IdRequest { id: old, keys: false }).await;
        let kv = one.read(get("a")).await.unwrap();
        assert_eq!((kv.lease, kv.version, &kv.value[..]), (new, 2, &b"done"[..]));
        sleep(SETTLE).await;
        assert_eq!(one.read(ahead("a", waiter)).await, None);
    });
}

#[test]
fn a_call_ends_at_its_deadline_without_a_reset() {
    paused(async {
        let (_cluster, client, one, mut two) = start().await;
        one.mutex(600, true).await;
        two.channel.headers.push(("grpc-timeout", "1500m"));
        let began = Instant::now();
        assert_eq!(two.error(LOCK, named(one.lease(600).await, b"")).await, "4 context deadline exceeded");
        assert_eq!((began.elapsed().as_secs(), object(&client, key("a")).await.unwrap().queue_count), (1, 0));
    });
}

#[test]
fn a_call_that_reaches_its_deadline_in_an_outage_counts_as_failed_at_once() {
    let failed = || {
        let series = r#"wardlock_requests_total{protocol="etcd",kind="acquire",outcome="failed"} "#;
        wardlock_link::requests::render().lines().find_map(|line| line.strip_prefix(series)?.parse::<u64>().ok())
    };
    paused(async {
        let (mut cluster, _, mut one, _) = start().await;
        let lease = one.lease(600).await;
        for node in [1, 2] {
            cluster.stop_node(NodeId(node)).await;
        }
        one.channel.headers.push(("grpc-timeout", "250m"));
        let before = failed();
        let _ = timeout(SECOND, one.error(LOCK, named(lease, b""))).await;
        assert!(failed() > before);
    });
}

#[test]
fn a_mutex_far_back_in_the_queue_keeps_its_place_when_the_leader_changes() {
    paused(async {
        let (mut cluster, client, one, two) = start().await;
        one.mutex(600, true).await;
        for _ in 0..limits::PAGE {
            let client = client.clone();
            tokio::spawn(async move {
                let waiter = acquire(&client, open_session(&client, 600_000).await, "a", 600_000);
                client.raw().write(waiter, 600 * SECOND).await
            });
        }
        sleep(SECOND).await;
        let (waiter, ticket) = one.mutex(600, false).await;
        let mut turn = two.watch_ahead(ticket).await;
        let map = client.raw().shard_map();
        let shard = map.owner(hash_name(&map.hash_key, "a")).unwrap();
        cluster.stop_node(cluster.leader(shard)).await;
        sleep(SETTLE).await;
        assert!(is_silent(&mut turn).await);
        assert_eq!(object(&client, key("a")).await.unwrap().queue_count as usize, limits::PAGE + 1);
        one.unlock(&waiter).await;
        assert_eq!(event(&mut turn).await, DELETE);
        assert!(two.error(RANGE, ahead("a", ticket)).await.contains("lost its place"));
    });
}

#[test]
fn only_watches_that_require_a_leader_end_without_a_majority() {
    paused(async {
        let (mut cluster, _, one, mut two) = start().await;
        assert_eq!(one.ok::<HealthCheckResponse>("grpc.health.v1.Health/Check", ()).await.status, 1);
        two.channel.headers.push(("hasleader", "true"));
        let (mut patient, mut strict) = (one.watch(b"a", 0).await, two.watch(b"a", 0).await);
        for node in [1, 2] {
            cluster.stop_node(NodeId(node)).await;
        }
        let ended = timeout(SETTLE, strict.next::<()>()).await.unwrap();
        assert_eq!(ended, Err(Ended::Status(14, "etcdserver: no leader".into())));
        assert!(is_silent(&mut patient).await);
    });
}

#[test]
fn a_watch_from_before_the_history_is_compacted() {
    paused(async {
        let (_cluster, _, one, _) = start().await;
        let (oldest, revision) = one.mutex(600, true).await;
        one.unlock(&oldest).await;
        for _ in 0..limits::ENDS_PER_LOCK {
            assert_eq!(event(&mut one.watch(oldest.as_bytes(), revision + 1).await).await, DELETE);
            one.unlock(&one.mutex(600, true).await.0).await;
        }
        let response: WatchResponse = next(&mut one.watch(oldest.as_bytes(), revision + 1).await).await;
        assert!(response.canceled && response.compact_revision > revision);
    });
}

#[test]
fn a_watch_from_a_candidates_revision_gets_the_leaders_deletion_once() {
    paused(async {
        let (_cluster, _, one, _) = start().await;
        let ((leader, _), (successor, revision)) = (one.campaign().await, one.campaign().await);
        let (withdrawn, last) = one.campaign().await;
        let live = one.watch(leader.as_bytes(), revision + 1).await;
        one.unlock(&withdrawn).await;
        one.unlock(&leader).await;
        for mut watch in [live, one.watch(leader.as_bytes(), last).await] {
            let response: WatchResponse = next(&mut watch).await;
            assert_eq!(response.events[0].kind, DELETE);
            let seen = response.events[0].kv.as_ref().unwrap().mod_revision;
            assert!(is_silent(&mut one.watch(leader.as_bytes(), seen + 1).await).await);
        }

        // Without a handover, the history does not tell whether the client has had the deletion.
        let (withdrawn, revision) = one.campaign().await;
        one.unlock(&withdrawn).await;
        one.unlock(&successor).await;
        sleep(SECOND).await;
        one.campaign().await;
        let response: WatchResponse = next(&mut one.watch(successor.as_bytes(), revision + 2).await).await;
        assert!(response.canceled && response.compact_revision > revision);
    });
}
