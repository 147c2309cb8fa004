//! Every later version reads all the data of a released version, and offers the whole interface of 0.6.0.
//!
//! The samples are in `../data`. A release adds its own files, and changes none of the others.
//!
//! Each archive is a data directory of `wardlock dev --shards 4 --data-dir data`, without the certificates and the
//! preallocated `reserve` files, which each start creates. The JSON file of the same name lists what must be found in
//! it.
//!
//! `0.0.1.tar.gz` has cluster version 1, `0.4.0.tar.gz` and `0.4.0-etcd.tar.gz` have 5, those of 0.5.0 have 6,
//! those of 0.6.0 have 7, `0.7.0.tar.gz` has 8, and the others have 2. In those named `-access`, which have at least 3,
//! the path under `denied` gets 403.
//! `0.4.0-etcd.tar.gz` was written after an etcd lock, a `Put` on it and a waiting campaign. `0.5.0.tar.gz` has two jobs
//! in a snapshot of format 8, and `0.5.0-jobs.tar.gz` has eight there and one that is only in the log. `0.6.0.tar.gz` has
//! a snapshot of format 9, with a job that a session has acquired but not started. `0.6.0-etcd.tar.gz` has
//! nine jobs, an etcd lock and a campaign. `0.7.0.tar.gz` has snapshots of format 10, and a transaction across shards
//! both there and in the log.
//!
//! `0.2.0.backup` is a backup of the cluster `sample`, which `backup.rs` restores. It has `payments/rate` with three
//! versions, a binary value, an empty one, a deleted path, a webhook with an owner and a dead letter, a policy in mode
//! `on`, and the session `nightly-job` with a TTL of 600 seconds and a lock-delay of 30. `0.2.0-config.backup` has 40
//! paths, and `0.2.0-config.json` gives the value and the number of versions of each. `0.3.0-config.backup` is of the
//! same kind, but compressed, and encrypted to the throw-away key `0.3.0-config.identity`. `0.5.0-config.backup` has
//! format 2, and also the jobs of `0.5.0.json`. So has `0.5.0-jobs-config.backup`, with those of `0.5.0-jobs.json`,
//! and so have the two of 0.6.0, with those of `0.6.0.json` and `0.6.0-etcd.json`, and the compressed one of 0.7.0,
//! with those of `0.7.0.json`.
//!
//! `0.6.0.surface.txt` lists the interface of that release, one item a line.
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
    cmp, env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};
use wardlock_placement::ClusterVersion;

use crate::support::{Dev, TIMEOUT, fleet::Fleet, place, wait_until, wardlock};

fn sample(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(file)
}

fn read_json(path: &Path) -> Value {
    let bytes = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&bytes).unwrap()
}

fn each<'a>(holds: &'a Value, kind: &str) -> impl Iterator<Item = (&'a str, &'a Value)> {
    let all = holds[kind].as_object().unwrap_or_else(|| panic!("{kind} is missing: {holds}"));
    assert!(!all.is_empty(), "{kind} is empty");
    all.iter().map(|(name, value)| (name.as_str(), value))
}

/// `jobs` has some fields of each job, or only the names of jobs that have succeeded.
fn assert_jobs(listed: &Value, jobs: &Value) {
    let succeeded = |name: &Value| (name.as_str().unwrap().to_owned(), json!({ "outcome": "succeeded" }));
    let jobs = jobs.as_object().cloned().unwrap_or_else(|| jobs.as_array().unwrap().iter().map(succeeded).collect());
    assert!(!jobs.is_empty(), "no jobs are expected");
    for (name, expected) in &jobs {
        let job = listed["jobs"].as_array().unwrap().iter().find(|job| job["jobName"] == *name);
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(job.map(|job| &job[field]), Some(value), "{field} of {name}: {listed}");
        }
    }
}

/// Checks locks and their last tokens, values and their versions, a leader, an instance, a session and the jobs.
fn assert_contents(dev: &Dev, holds: &Value) {
    let get = |path: &str| dev.until(path, TIMEOUT, |_| true);
    let encoded = |name: &str| name.replace('/', "%2F").replace('{', "%7B").replace('}', "%7D");

    let session = holds["session"].as_str().unwrap();
    assert_eq!(get(&format!("/sessions/{session}")).status, 200);
    for (name, lock_id) in each(holds, "locks") {
        let lock = get(&format!("/locks/{}", encoded(name))).json();
        // A lock id begins with its session, and an etcd lease is a session of its own.
        let holder = lock_id.as_str().unwrap().split('-').next();
        assert_eq!((&lock["lockId"], lock["sessionId"].as_str()), (lock_id, holder), "{name}: {lock}");
    }
    for (name, token) in each(holds, "tokens") {
        let known = get(&format!("/locks/{}?history", encoded(name))).json();
        let last = known["holders"].get(0).or(known["history"].get(0)).unwrap_or_else(|| panic!("{name}: {known}"));
        assert_eq!(&last["fencingToken"], token, "{name}: {known}");
    }
    for (path, expected) in each(holds, "config") {
        let found = get(&format!("/config/{path}")).json();
        assert_eq!(json!([found["version"], found["value"]]), *expected, "{path}: {found}");
    }
    for (election, leader) in each(holds, "leaders") {
        assert_eq!(get(&format!("/leader/{election}")).json()["leaderId"], *leader);
    }
    for (service, instance) in each(holds, "services") {
        let found = get(&format!("/services/{service}")).json();
        assert_eq!(found["instances"][0]["instanceId"], *instance, "{found}");
    }
    if let Some(jobs) = holds.get("jobs") {
        assert_jobs(&get("/jobs").json(), jobs);
    }
    if let Some(path) = holds["denied"].as_str() {
        assert_eq!(get(path).problem(), "access-denied");
    }
}

/// Returns the cluster version that a data directory must reach by itself: its own, but at least the oldest one.
fn due_version(data: &Path) -> Value {
    let stored = read_json(&data.join("node-1/identity"))["format"].take();
    cmp::max_by_key(stored, json!(ClusterVersion::OLDEST), Value::as_u64)
}

/// Waits until the cluster has this version, and each node has recorded that.
fn wait_for_version(data: &Path, version: &Value) {
    // The admin socket also answers under an access policy.
    let socket = format!("unix:{}", data.join("node-1").display());
    wait_until(&format!("the cluster version is {version}"), TIMEOUT, || {
        let shown = wardlock().args(["cluster", "show", "-o", "json", "--server", &socket]).output().unwrap();
        serde_json::from_slice::<Value>(&shown.stdout).is_ok_and(|cluster| cluster["clusterVersion"] == *version)
    });
    for node in 1..=3 {
        let identity = data.join(format!("node-{node}/identity"));
        wait_until(&format!("node {node} has format {version}"), TIMEOUT, || {
            read_json(&identity)["format"] == *version
        });
    }
}

/// Finds the contents of an archive, upgrades it, writes to it, and finds everything again after a restart.
fn opens_whole(archive: &Path) {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let unpacked = Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(dir.path()).status().unwrap();
    assert!(unpacked.success(), "tar cannot unpack {}", archive.display());
    let data = dir.path().join("data");
    let mut holds = read_json(&archive.with_extension("").with_extension("json"));
    let version = due_version(&data);

    let dev = Dev::start(&data, &["--shards", "4"]);
    assert_contents(&dev, &holds);
    wait_for_version(&data, &version);

    // New tokens and events come after the stored ones.
    let taken = dev.acquire("kept%2F1", holds["session"].as_str().unwrap());
    assert!(taken.number("fencingToken") > holds["tokens"]["kept/1"].as_u64().unwrap(), "{taken:?}");
    let taken = taken.json();
    let watch = format!("/watch?prefix=kept/&kind=lock&wait=10&since={}", holds["watch"].as_str().unwrap());
    let told = dev.until(&watch, TIMEOUT, |_| true).json();
    let events: Vec<_> = told["events"].as_array().unwrap().iter().map(|event| &event["lockId"]).collect();
    assert_eq!(events, [&taken["lockId"]], "{told}");
    assert!(dev.stop().success());

    holds["locks"]["kept/1"] = taken["lockId"].clone();
    holds["tokens"]["kept/1"] = taken["fencingToken"].clone();
    let dev = Dev::start(&data, &["--shards", "4"]);
    assert_contents(&dev, &holds);
    wait_for_version(&data, &version);
    assert!(dev.stop().success());
}

#[test]
fn data_of_0_0_1_is_whole() {
    opens_whole(&sample("0.0.1.tar.gz"));
}

#[test]
fn data_of_0_1_0_is_whole() {
    opens_whole(&sample("0.1.0.tar.gz"));
}

#[test]
fn data_of_0_1_0_keeps_its_access_rules() {
    opens_whole(&sample("0.1.0-access.tar.gz"));
}

#[test]
fn data_of_0_2_0_is_whole() {
    opens_whole(&sample("0.2.0.tar.gz"));
}

#[test]
fn data_of_0_2_0_keeps_its_access_rules() {
    opens_whole(&sample("0.2.0-access.tar.gz"));
}

#[test]
fn data_of_0_3_0_is_whole() {
    opens_whole(&sample("0.3.0.tar.gz"));
}

#[test]
fn data_of_0_3_0_keeps_its_access_rules() {
    opens_whole(&sample("0.3.0-access.tar.gz"));
}

#[test]
fn data_of_0_4_0_is_whole() {
    opens_whole(&sample("0.4.0.tar.gz"));
}

#[test]
fn data_of_0_4_0_keeps_its_access_rules() {
    opens_whole(&sample("0.4.0-access.tar.gz"));
}

#[test]
fn data_of_0_4_0_keeps_its_etcd_lock() {
    opens_whole(&sample("0.4.0-etcd.tar.gz"));
}

#[test]
fn data_of_0_5_0_is_whole() {
    opens_whole(&sample("0.5.0.tar.gz"));
}

#[test]
fn data_of_0_5_0_keeps_its_access_rules() {
    opens_whole(&sample("0.5.0-access.tar.gz"));
}

#[test]
fn data_of_0_5_0_keeps_a_job_that_is_only_in_its_log() {
    opens_whole(&sample("0.5.0-jobs.tar.gz"));
}

#[test]
fn data_of_0_6_0_is_whole() {
    opens_whole(&sample("0.6.0.tar.gz"));
}

#[test]
fn data_of_0_6_0_keeps_its_access_rules() {
    opens_whole(&sample("0.6.0-access.tar.gz"));
}

#[test]
fn data_of_0_6_0_keeps_its_etcd_lock() {
    opens_whole(&sample("0.6.0-etcd.tar.gz"));
}

#[test]
fn data_of_0_7_0_is_whole() {
    opens_whole(&sample("0.7.0.tar.gz"));
}

#[test]
fn a_backup_of_0_2_0_restores_every_value_with_its_versions() {
    restores_whole(&sample("0.2.0-config.backup"));
}

#[test]
fn an_encrypted_backup_of_0_3_0_restores_every_value_with_its_versions() {
    restores_whole(&sample("0.3.0-config.backup"));
}

#[test]
fn a_backup_of_0_5_0_restores_its_values_and_jobs() {
    restores_whole(&sample("0.5.0-config.backup"));
    restores_whole(&sample("0.5.0-jobs-config.backup"));
}

#[test]
fn a_backup_of_0_6_0_restores_its_values_and_jobs() {
    restores_whole(&sample("0.6.0-config.backup"));
    restores_whole(&sample("0.6.0-etcd-config.backup"));
}

#[test]
fn a_backup_of_0_7_0_restores_its_values_and_jobs() {
    restores_whole(&sample("0.7.0-config.backup"));
}

/// Opens each archive and backup in the directory `OLD_DATA`, or else in `../data`.
#[test]
#[ignore = "slow: .ci/night runs it"]
fn every_sample_in_a_directory_is_whole() {
    let dir = env::var_os("OLD_DATA").map_or_else(|| sample(""), PathBuf::from);
    let mut opened = 0;
    for path in fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()) {
        let check = match path.extension().and_then(|extension| extension.to_str()) {
            Some("gz" | "xz") => opens_whole,
            // That one has no list of its contents, and `backup.rs` restores it.
            Some("backup") if path != sample("0.2.0.backup") => restores_whole,
            _ => continue,
        };
        println!("{}", path.display());
        check(&path);
        opened += 1;
    }
    assert!(opened > 0, "{} has no samples", dir.display());
}

/// The file beside `NAME.backup` that is named `NAME.backup.EXTENSION`, or else `NAME.EXTENSION`.
fn beside(backup: &Path, extension: &str) -> Option<PathBuf> {
    let candidates = [backup.with_extension(format!("backup.{extension}")), backup.with_extension(extension)];
    candidates.into_iter().find(|path| path.exists())
}

/// Checks the values and their versions, and the jobs of the archive from which the backup was made.
fn restores_whole(backup: &Path) {
    let mut fleet = Fleet::unstarted();
    fs::copy(backup, fleet.dir.path().join("saved")).unwrap();
    let mut source = "saved";
    if let Some(identity) = beside(backup, "identity") {
        fs::copy(identity, fleet.dir.path().join("key")).unwrap();
        source = "saved --identity key";
    }
    let summary: Value = serde_json::from_str(&fleet.ok(&format!("backup inspect {source} -o json"))).unwrap();
    let contents = read_json(&beside(backup, "json").expect("the backup has a list of its contents"));
    let values = contents.as_object().unwrap();
    assert_eq!(summary["values"], values.len());

    fleet.ok(&format!("backup restore {source} --data-dir d1 --stopped-at now --wait 0"));
    fleet.start(1, &format!("--cluster {} --data-dir d1", summary["cluster"].as_str().unwrap()));
    for (path, expected) in values {
        let get = |query: &str| fleet.http(1, "GET", &format!("/config/{path}{query}"), &Value::Null).json();
        let versions = get("?versions")["versions"].as_array().map(Vec::len);
        assert_eq!(json!([get("")["value"], versions]), *expected, "{path}");
    }

    let name = backup.file_stem().unwrap().to_str().unwrap().trim_end_matches("-config");
    if let Some(jobs) = read_json(&backup.with_file_name(format!("{name}.json"))).get_mut("jobs") {
        // A backup has only the jobs that have started.
        if let Some(jobs) = jobs.as_object_mut() {
            jobs.remove("{cron}/claimed");
        }
        assert_jobs(&fleet.http(1, "GET", "/jobs", &Value::Null).json(), jobs);
    }
}
