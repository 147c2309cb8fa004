//! The client against a real cluster. `check` runs the tests that need the `wardlock` program.

use std::{net::TcpStream, time::Duration};

use tokio::time::timeout;
use wardlock_client::{Cache, LockError, testing::DevCluster};

const MINUTE: Duration = Duration::from_secs(60);

async fn until<T>(cache: &mut Cache<T>, holds: impl Fn(&Cache<T>) -> bool) {
    while !holds(cache) {
        timeout(MINUTE, cache.changed()).await.expect("the cache changes").expect("the client is open");
    }
}

#[tokio::test]
#[ignore = "needs the wardlock program"]
async fn two_tasks_of_one_client_exclude_each_other_and_the_cluster_stops() {
    let cluster = DevCluster::start().unwrap();
    let client = cluster.client().await.unwrap().with_session_ttl(MINUTE);
    let first = client.lock("orders/42").acquire().await.unwrap();
    let Err(LockError::Held(by)) = client.lock("orders/42").acquire().await else { panic!("the lock is held") };
    assert_eq!(by.holders[0].holder, client.client_id());

    let token = first.fencing_token();
    let (second, released) = tokio::join!(client.lock("orders/42").wait(MINUTE).acquire(), first.release());
    assert_eq!(released, Ok(()));
    assert!(second.unwrap().fencing_token() > token);

    let address = cluster.url().trim_start_matches("http://").to_owned();
    drop(cluster);
    assert!(TcpStream::connect(address).is_err());
}

#[tokio::test]
#[ignore = "needs the wardlock program"]
async fn caches_follow_locks_and_services_until_their_client_closes() {
    let cluster = DevCluster::start().unwrap();
    let (client, reader) = (cluster.client().await.unwrap().with_session_ttl(MINUTE), cluster.client().await.unwrap());
    let session = client.session("web-1").open().await.unwrap();
    let _first = client.lock("jobs/a").shared().acquire().await.unwrap();
    let mut locks = reader.cache_locks("jobs/").await.unwrap();
    let mut services = reader.cache_services("").await.unwrap();
    assert_eq!(locks.get("jobs/a").unwrap().len(), 1);

    let _second = client.lock("jobs/a").shared().acquire().await.unwrap();
    let _instance = session.register("web", "web-1").address("10.0.0.7").port(8080).open().await.unwrap();
    until(&mut locks, |locks| locks.get("jobs/a").is_some_and(|holders| holders.len() == 2)).await;
    until(&mut services, |services| services.get("web").is_some_and(|web| web[0].spec.port == 8080)).await;

    client.close().await.unwrap();
    until(&mut locks, |locks| locks.snapshot().is_empty()).await;
    until(&mut services, |services| services.snapshot().is_empty()).await;
}

#[test]
fn a_missing_program_is_named() {
    let error = DevCluster::start_with("/no/such/wardlock").unwrap_err().to_string();
    assert!(error.contains("/no/such/wardlock") && error.contains("WARDLOCK_BINARY"), "{error}");
}
