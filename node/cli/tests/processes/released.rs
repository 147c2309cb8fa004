//! Every later version reads all the data of a released version, and offers its whole interface.
//!
//! The samples are in `../data`. A release adds its own files, and changes none of the others.
//!
//! Each archive is a data directory of `wardlock dev --shards 4 --data-dir data`, without the certificates and the
//! preallocated `reserve` files, which each start creates. The JSON file of the same name lists what must be found in
//! it.
//!
//! `0.0.1.tar.gz` has cluster version 1, `0.4.0.tar.gz` and `0.4.0-etcd.tar.gz` have 5, those of 0.5.0 have 6,
//! `0.6.0.tar.gz` has 7, and the others have 2. In those named `-access`, which have at least 3, the path under `denied`
//! gets 403.
//! `0.4.0-etcd.tar.gz` was written after an etcd lock, a `Put` on it and a waiting campaign. `0.5.0.tar.gz` has two jobs
//! in a snapshot of format 8, and `0.5.0-jobs.tar.gz` has eight there and one that is only in the log. `0.6.0.tar.gz` has
//! a snapshot of format 9, with a job that a session has acquired but not started.
//!
//! `0.2.0.backup` is a backup of the cluster `sample`, which `backup.rs` restores. It has `payments/rate` with three
//! versions, a binary value, an empty one, a deleted path, a webhook with an owner and a dead letter, a policy in mode
//! `on`, and the session `nightly-job` with a TTL of 600 seconds and a lock-delay of 30. `0.2.0-config.backup` has 40
//! paths, and `0.2.0-config.json` gives the value and the number of versions of each. `0.3.0-config.backup` is of the
//! same kind, but compressed, and encrypted to the throw-away key `0.3.0-config.identity`. `0.5.0-config.backup` has
//! format 2, and also the jobs of `0.5.0.json`. So has `0.5.0-jobs-config.backup`, with those of `0.5.0-jobs.json`,
//! and `0.6.0-config.backup`, with those of `0.6.0.json`.
//!
//! Each `.surface.txt` lists the interface of its release, one item a line. A flag may live on as a hidden alias.
//!
//! | line | item |
//! |---|---|
//! | `GET /api/v1/locks/{} 200` | a route and one of its statuses |
//! | `GET /api/v1/locks/{} 200 .holders.lockId` | a field of a response |
//! | `GET /api/v1/locks ?prefix` | a query parameter |
//! | `POST /api/v1/sessions takes .ttl` | a field of a request |
//! | `wardlock lock run --wait` | a command and one of its flags |
//! | `wardlock_locks_held` | a metric |

mod surface;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};

use crate::support::{Dev, TIMEOUT, fleet::Fleet, place};

fn sample(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(file)
}

/// Reads the state that a test expects after it opens an archive or restores a backup.
fn contents(name: &str) -> Value {
    serde_json::from_slice(&std::fs::read(sample(&format!("{name}.json"))).unwrap()).unwrap()
}

/// The contents of the directory, and its path.
fn unpack(version: &str, to: &Path) -> (Value, PathBuf) {
    let archive = sample(&format!("{version}.tar.gz"));
    let unpacked = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(to).status().unwrap();
    assert!(unpacked.success(), "tar cannot unpack {}", archive.display());
    (contents(version), to.join("data"))
}

fn each<'a>(holds: &'a Value, kind: &str) -> impl Iterator<Item = (&'a str, &'a Value)> {
    let all = holds[kind].as_object().unwrap_or_else(|| panic!("{kind} is missing: {holds}"));
    assert!(!all.is_empty(), "{kind} is empty");
    all.iter().map(|(name, value)| (name.as_str(), value))
}

fn assert_jobs(listed: &Value, holds: &Value) {
    for (name, expected) in each(holds, "jobs") {
        let job = listed["jobs"].as_array().unwrap().iter().find(|job| job["jobName"] == name);
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(job.map(|job| &job[field]), Some(value), "{field} of {name}: {listed}");
        }
    }
}

/// Checks locks and their last tokens, values and their versions, a leader, an instance, a session and a watch token.
fn opens_whole(version: &str) {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let (holds, data) = unpack(version, dir.path());
    let dev = Dev::start(&data, &["--shards", "4"]);
    let get = |path: &str| dev.until(path, TIMEOUT, |_| true);
    let encoded = |name: &str| name.replace('/', "%2F").replace('{', "%7B").replace('}', "%7D");

    let session = holds["session"].as_str().unwrap();
    assert_eq!(get(&format!("/sessions/{session}")).status, 200);
    for (name, lock_id) in each(&holds, "locks") {
        let lock = get(&format!("/locks/{}", encoded(name))).json();
        // A lock id begins with its session, and an etcd lease is a session of its own.
        let holder = lock_id.as_str().unwrap().split('-').next();
        assert_eq!((&lock["lockId"], lock["sessionId"].as_str()), (lock_id, holder), "{name}: {lock}");
    }
    for (name, token) in each(&holds, "tokens") {
        let known = get(&format!("/locks/{}?history", encoded(name))).json();
        let last = known["holders"].get(0).or(known["history"].get(0)).unwrap_or_else(|| panic!("{name}: {known}"));
        assert_eq!(&last["fencingToken"], token, "{name}: {known}");
    }
    for (path, expected) in each(&holds, "config") {
        let found = get(&format!("/config/{path}")).json();
        assert_eq!(json!([found["version"], found["value"]]), *expected, "{path}: {found}");
    }
    for (election, leader) in each(&holds, "leaders") {
        assert_eq!(get(&format!("/leader/{election}")).json()["leaderId"], *leader);
    }
    for (service, instance) in each(&holds, "services") {
        let found = get(&format!("/services/{service}")).json();
        assert_eq!(found["instances"][0]["instanceId"], *instance, "{found}");
    }
    if holds.get("jobs").is_some() {
        assert_jobs(&get("/jobs").json(), &holds);
    }
    if let Some(path) = holds["denied"].as_str() {
        assert_eq!(get(path).problem(), "access-denied");
    }

    // New tokens and events come after the stored ones.
    let taken = dev.acquire("kept%2F1", session);
    assert!(taken.number("fencingToken") > holds["tokens"]["kept/1"].as_u64().unwrap(), "{taken:?}");
    let since = holds["watch"].as_str().unwrap();
    let told = get(&format!("/watch?prefix=kept/&kind=lock&wait=10&since={since}")).json();
    let events: Vec<_> = told["events"].as_array().unwrap().iter().map(|event| &event["lockId"]).collect();
    assert_eq!(events, [&taken.json()["lockId"]], "{told}");
    assert!(dev.stop().success());
}

#[test]
fn data_of_0_0_1_is_whole() {
    opens_whole("0.0.1");
}

#[test]
fn data_of_0_1_0_is_whole() {
    opens_whole("0.1.0");
}

#[test]
fn data_of_0_1_0_keeps_its_access_rules() {
    opens_whole("0.1.0-access");
}

#[test]
fn data_of_0_2_0_is_whole() {
    opens_whole("0.2.0");
}

#[test]
fn data_of_0_2_0_keeps_its_access_rules() {
    opens_whole("0.2.0-access");
}

#[test]
fn data_of_0_3_0_is_whole() {
    opens_whole("0.3.0");
}

#[test]
fn data_of_0_3_0_keeps_its_access_rules() {
    opens_whole("0.3.0-access");
}

#[test]
fn data_of_0_4_0_is_whole() {
    opens_whole("0.4.0");
}

#[test]
fn data_of_0_4_0_keeps_its_access_rules() {
    opens_whole("0.4.0-access");
}

#[test]
fn data_of_0_4_0_keeps_its_etcd_lock() {
    opens_whole("0.4.0-etcd");
}

#[test]
fn data_of_0_5_0_is_whole() {
    opens_whole("0.5.0");
}

#[test]
fn data_of_0_5_0_keeps_its_access_rules() {
    opens_whole("0.5.0-access");
}

#[test]
fn data_of_0_5_0_keeps_a_job_that_is_only_in_its_log() {
    opens_whole("0.5.0-jobs");
}

#[test]
fn data_of_0_6_0_is_whole() {
    opens_whole("0.6.0");
}

#[test]
fn a_backup_of_0_2_0_restores_every_value_with_its_versions() {
    restores_whole("0.2.0-config", None);
}

#[test]
fn an_encrypted_backup_of_0_3_0_restores_every_value_with_its_versions() {
    restores_whole("0.3.0-config", Some("0.3.0-config.identity"));
}

#[test]
fn a_backup_of_0_5_0_restores_its_values_and_jobs() {
    for name in ["0.5.0", "0.5.0-jobs"] {
        let fleet = restores_whole(&format!("{name}-config"), None);
        assert_jobs(&fleet.http(1, "GET", "/jobs", &Value::Null).json(), &contents(name));
    }
}

#[test]
fn a_backup_of_0_6_0_restores_its_values_and_jobs() {
    let fleet = restores_whole("0.6.0-config", None);
    let mut holds = contents("0.6.0");
    // A backup has only the jobs that have started.
    holds["jobs"].as_object_mut().unwrap().remove("{cron}/claimed");
    assert_jobs(&fleet.http(1, "GET", "/jobs", &Value::Null).json(), &holds);
}

/// Returns the restored cluster.
fn restores_whole(name: &str, identity: Option<&str>) -> Fleet {
    let mut fleet = Fleet::unstarted();
    std::fs::copy(sample(&format!("{name}.backup")), fleet.dir.path().join("saved")).unwrap();
    let mut source = "saved";
    if let Some(identity) = identity {
        std::fs::copy(sample(identity), fleet.dir.path().join("key")).unwrap();
        source = "saved --identity key";
    }
    let summary: Value = serde_json::from_str(&fleet.ok(&format!("backup inspect {source} -o json"))).unwrap();
    let contents = contents(name);
    let values = contents.as_object().unwrap();
    assert_eq!(summary["values"], values.len());

    fleet.ok(&format!("backup restore {source} --data-dir d1 --stopped-at now --wait 0"));
    fleet.start(1, &format!("--cluster {} --data-dir d1", summary["cluster"].as_str().unwrap()));
    for (path, expected) in values {
        let get = |query: &str| fleet.http(1, "GET", &format!("/config/{path}{query}"), &Value::Null).json();
        let versions = get("?versions")["versions"].as_array().map(Vec::len);
        assert_eq!(json!([get("")["value"], versions]), *expected, "{path}");
    }
    fleet
}
