//! Lists, counts, histories, errors and events leave out the things that their caller may not read.

use futures_util::FutureExt;
use hickory_proto::rr::RecordType;
use wardlock_client::LockError;
use wardlock_link::random;
use wardlock_protocol::{Key, Kind, Pattern, Query};
use wardlock_router::dns::CachingDirectory;

use super::*;
use crate::{dns::dig, support::paused};

#[test]
fn no_byte_of_an_answer_to_others_has_a_secret_name() {
    paused(async {
        let rules = "[role.a]\nmembers = ['a']\nrules = ['write * open/*', 'write lock {t}/x/*', 'read lock {t}', 'write webhook']";
        let guarded = Guarded::on(rules).await;
        let (admin, client) = (Http::over(guarded.admin.clone()), guarded.client("a").await);
        let serial = |id: &str| guarded.admin.session(id).ttl(Duration::from_secs(600)).serial().open();
        let (holder, waiter) = (serial("secret-holder").await.unwrap(), serial("secret-waiter").await.unwrap());
        let _held = holder.lock("secret/lock").acquire().await.unwrap();
        let _below = holder.lock("{t}/secret").hierarchy().acquire().await.unwrap();
        let _above = holder.lock("{t}/x").hierarchy().acquire().await.unwrap();
        let _leads = holder.election("secret/election").campaign(TIMEOUT).await.unwrap();
        let waits = waiter.clone();
        tokio::spawn(async move { drop(waits.lock("secret/lock").wait(Duration::from_secs(600)).acquire().await) });
        admin.ok("PUT /config/a-secret", json!({"value": "secret"})).await;
        admin.ok("PUT /config/open/1", json!({"value": "1"})).await;
        admin.ok("PUT /services/secret/instances/one", json!({"address": "10.0.0.1", "port": 80, "ttl": 600})).await;
        admin.ok("POST /webhooks", json!({"url": format!("{TARGET}/secret"), "prefix": ""})).await;
        sleep(Duration::from_secs(1)).await;

        let a = Http::over(client.clone());
        for (path, may_be_stale) in [
            ("/locks?limit=100", true),
            (&*format!("/locks?session={}", holder.id()), true),
            ("/locks:top?by=waiters", false),
            ("/locks:top?by=waits", false),
            ("/locks:tree?root=%7Bt%7D", true),
            ("/config?prefix=", true),
            ("/config:snapshot?prefix=", false),
            ("/services?prefix=", true),
            ("/sessions?limit=100", true),
            ("/sessions?tightest=true", false),
            ("/webhooks?limit=100", false),
        ] {
            for path in [path.to_owned()].into_iter().chain(may_be_stale.then(|| format!("{path}&consistency=stale"))) {
                let call = format!("GET {path}");
                let (to_admin, (head, to_other)) =
                    (admin.send(&call, Value::Null).await.1, a.send(&call, Value::Null).await);
                assert!(to_admin.contains("secret"), "{call} could tell nothing: {to_admin}");
                assert!(
                    !to_other.contains("secret") && matches!(head.status.as_u16(), 200 | 404),
                    "{call}: {to_other}"
                );
            }
        }
        assert_eq!(
            a.ok("GET /config?limit=1", Value::Null).await.to_string().matches("open/1").count(),
            2,
            "a page is full"
        );
        for call in
            ["GET /locks/secret/lock", "GET /locks/secret/none", "GET /locks?prefix=secret", "GET /config?prefix=a-"]
        {
            assert_eq!(a.status(call).await, 403, "{call}");
        }
        for (shard, ..) in client.raw().shard_map().shards() {
            assert_eq!(client.admin().shard_waiters(shard, TIMEOUT).await, Ok(Vec::new()));
        }
        let wrong_kind = Query::Tree { key: Key::config(name("open/")) };
        assert!(!format!("{:?}", client.raw().read(wrong_kind, TIMEOUT).await).contains("secret"));

        let own = client.session("a").ttl(Duration::from_secs(600)).serial().open().await.unwrap();
        let blocked = own.lock("{t}/x/y").hierarchy().try_acquire().await.unwrap_err();
        assert!(matches!(&blocked, LockError::Held(by) if by.holders.is_empty()), "{blocked:?}");
        assert!(matches!(own.lock("{t}/x").hierarchy().try_acquire().await, Err(LockError::Call(Error::Denied(_)))));

        // The caller waits last, so it is the victim of a cycle that has a secret lock.
        let other = serial("other").await.unwrap();
        let _first = (other.lock("open/1").acquire().await.unwrap(), own.lock("open/2").acquire().await.unwrap());
        tokio::spawn(async move { drop(other.lock("secret/lock").wait(TIMEOUT).acquire().await) });
        tokio::spawn(async move { drop(holder.lock("open/2").wait(TIMEOUT).acquire().await) });
        sleep(Duration::from_millis(100)).await;
        let ended = own.lock("open/1").wait(TIMEOUT).priority(-1).acquire().await.unwrap_err();
        assert!(matches!(ended, LockError::Deadlock(_)) && !format!("{ended:?}").contains("secret"), "{ended:?}");
    });
}

#[test]
fn a_rule_covers_each_event_that_a_watch_tells() {
    paused(async {
        let guarded = Guarded::on("").await;
        let client = guarded.client("a").await;
        let text =
            |least| (0..random::within(least..=2)).map(|_| ['a', 'b', '/'][random::within(0..3)]).collect::<String>();
        let pattern = |prefix: bool| Pattern { kind: Kind::Config, name: text(u8::from(!prefix)), prefix };
        let (mut told, mut hidden, mut refused) = (0, 0, 0);
        for _ in 0..40 {
            let rules: Vec<Pattern> = (0..3).map(|_| pattern(random::any())).collect();
            let line = |rule: &Pattern| format!("read config {}{}", rule.name, if rule.prefix { "*" } else { "" });
            guarded
                .apply(&format!("[role.a]\nmembers = ['a']\nrules = {:?}", rules.iter().map(line).collect::<Vec<_>>()))
                .await;
            let watched = pattern(random::within(0..4) > 0);
            let mut watch = client.watch().pattern(watched.clone()).open().await;
            let mut expected = Vec::new();
            for _ in 0..12 {
                let key = Key::config(name(&(text(1) + &text(0))));
                guarded.admin.config(key.name.as_str()).put("text/plain", b"x").await.unwrap();
                let is_readable = rules.iter().any(|rule| rule.fits(&key));
                hidden += usize::from(watched.fits(&key) && !is_readable && watch.is_ok());
                expected.extend((watched.fits(&key) && is_readable).then_some(key));
            }
            let mut events = Vec::new();
            for _ in 0..5 {
                while let Some(event) = watch.as_mut().ok().and_then(|watch| watch.next().now_or_never()) {
                    events.push(event.unwrap().event.key.clone());
                }
                sleep(Duration::from_millis(50)).await;
            }
            events.sort();
            expected.sort();
            assert_eq!(events, expected, "{rules:?} {watched:?} {watch:?}");
            (told, refused) = (told + events.len(), refused + usize::from(watch.is_err()));
        }
        assert!(told > 20 && hidden > 20 && refused > 0, "{told} {hidden} {refused}");
    });
}

#[test]
fn dns_finds_the_services_below_a_prefix_that_it_may_read_and_no_others() {
    paused(async {
        let guarded = Guarded::on(TEAMS).await;
        let admin = Http::over(guarded.admin.clone());
        for service in ["a%2Fweb", "b%2Fweb", "Secret"] {
            let instance = json!({"address": "10.0.0.1", "port": 80, "ttl": 600});
            admin.ok(&format!("PUT /services/{service}/instances/one"), instance).await;
        }
        let directory = CachingDirectory::new(guarded.client("a").await);
        for (label, expected) in [("a--web", 1), ("one.a--web", 1), ("b--web", 0), ("secret", 0)] {
            sleep(Duration::from_secs(1)).await;
            let (found, _) = dig(&directory, &format!("{label}.service.wardlock."), RecordType::A).await;
            assert_eq!(found.len(), expected, "{label}");
        }
    });
}
