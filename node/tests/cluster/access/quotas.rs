//! Quotas hold over all nodes, and never keep a caller from giving something up.

use wardlock_machine::Kind;
use wardlock_wire::KeptAlive;

use super::*;
use crate::support::{key, paused};

const SECOND: Duration = Duration::from_secs(1);

#[track_caller]
fn assert_over<T: std::fmt::Debug>(result: T, what: &str) {
    let text = format!("{result:?}");
    assert!(text.contains("OverQuota") && text.contains(what), "{text}");
}

#[test]
fn each_limit_refuses_more_and_has_room_again_after_a_release() {
    paused(async {
        let quotas = "[quota.a]\nidentity = 'a'\nsessions = 2\nlocks = 6\nwaiters = 1\nwatches = 2
            [quota.both]\nprefix = 'both/'\nlocks = 3\nbytes = 100";
        let guarded = Guarded::on(&format!("{TEAMS}{quotas}")).await;
        let (a, b) = (guarded.client("a").await, guarded.client("b").await);
        let ((first, grant), second) = (hold(&a, "a/0").await, open_session(&a, 600_000).await);
        let wait = |session, lock: &str| {
            let (a, command) = (a.clone(), acquire(&a, session, lock, 600_000));
            tokio::spawn(async move { a.write(command, 600 * SECOND).await })
        };
        let waiter = wait(second, "a/0");
        sleep(SECOND).await;
        assert_over(a.session("third").open().await, "2 sessions");
        for n in 1..6 {
            granted(&a, acquire(&a, first, &format!("a/{n}"), 1_000)).await;
            if n == 1 {
                assert_over(wait(second, "a/1").await, "1 waiters");
            }
        }
        sleep(SECOND).await;
        let http = Http::over(a.clone());
        let (head, body) = http.send("POST /locks/a/6/acquire", json!({"sessionId": first.to_string()})).await;
        assert!(head.status == 429 && head.headers["retry-after"] == "1" && body.contains("6 locks"), "{body}");
        let (other, _) = hold(&b, "b/0").await;
        let release = Command::Release { request: a.random_request(), key: key("a/0"), lock_id: grant.lock_id };
        assert_eq!(a.write(release, TIMEOUT).await, Ok(Outcome::Released));
        assert!(matches!(waiter.await.unwrap(), Ok(Outcome::Granted(_))));
        a.write(Command::CloseSession { session: first }, TIMEOUT).await.unwrap();
        sleep(SECOND).await;
        hold(&a, "both/0").await;

        for lock in ["both/1", "both/2"] {
            granted(&b, acquire(&b, other, lock, 0)).await;
        }
        for n in 0..4 {
            b.config(format!("both/{n}")).put("text/plain", &[0; 25]).await.unwrap();
        }
        let mut watch = a.watch().prefix(Kind::Lock, "a/").name(Kind::Config, "a/x").open().await.unwrap();
        tokio::spawn(async move { watch.next().await });
        sleep(SECOND).await;
        assert_over(b.write(acquire(&b, other, "both/3", 0), TIMEOUT).await, "3 locks");
        assert_over(b.config("both/4").put("text/plain", b"x").await, "100 bytes");
        assert_over(
            b.txn().put("b/x", "text/plain", b"x").put("both/4", "text/plain", b"x").commit().await,
            "100 bytes",
        );
        assert_over(a.watch().name(Kind::Lock, "a/y").open().await, "2 watches");
        b.config("both/0").delete().await.unwrap();
        sleep(SECOND).await;
        b.config("both/4").put("text/plain", b"x").await.unwrap();
    });
}

#[test]
fn the_rate_holds_over_all_nodes_and_spares_keep_alives() {
    paused(async {
        let guarded = Guarded::on(&format!("{TEAMS}[quota.a]\nidentity = 'a'\nrequests_per_second = 40")).await;
        let a = guarded.client("a").await;
        let session = open_session(&a, 600_000).await;
        let (mut timer, mut passed) = (tokio::time::interval(Duration::from_millis(10)), 0);
        for n in 0..1_500 {
            timer.tick().await;
            let read = a.object(key(&format!("a/{n}")), TIMEOUT).await;
            // Each node begins with a full bucket.
            passed += usize::from(n >= 500 && read.is_ok());
            assert_eq!(a.keep_alive(session, TIMEOUT).await, Ok(KeptAlive::Alive));
        }
        assert!((340..=460).contains(&passed), "{passed} requests in 10 seconds");
    });
}
