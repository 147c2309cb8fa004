//! Scheduled jobs, and holders that hang, as an operator meets them.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::{Dev, TIMEOUT, fleet::Fleet, place, wardlock};

fn command(dev: &Dev, words: &str) -> Command {
    let mut command = wardlock();
    command.env("WARDLOCK_SERVER", dev.server()).args(shlex::split(words).unwrap()).stdin(Stdio::null());
    command
}

/// Runs a command, checks its exit status, and returns all its output.
#[track_caller]
fn run(dev: &Dev, status: i32, words: &str) -> String {
    let output = command(dev, words).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{words}: {said}");
    said
}

#[track_caller]
fn says(dev: &Dev, status: i32, words: &str, text: &str) {
    let said = run(dev, status, words);
    assert!(said.contains(text), "{words}: {said}");
}

#[test]
fn a_run_is_recorded_and_the_next_is_skipped_until_it_is_due() {
    let _place = place();
    let dev = Dev::anywhere(&[]);
    run(&dev, 3, "lock run --at-least 30d job -- sh -c 'sleep 0.2; exit 3'");
    run(&dev, 0, "lock run --at-least 1h healthy -- true");
    let unhealthy = run(&dev, 0, "job ls --unhealthy");
    assert!(unhealthy.contains("failed: exit status 3") && !unhealthy.contains("healthy"), "{unhealthy}");
    says(&dev, 75, "lock run --at-least 1h job -- true", "already run");
    assert_eq!(run(&dev, 0, "lock run --at-least 1h --skip-quietly job -- echo ran"), "");
    says(&dev, 0, "job show job", "last skip");
    run(&dev, 0, "lock run job -- true");
    let shown: Value = serde_json::from_str(&run(&dev, 0, "job show job -o json")).unwrap();
    assert_eq!((&shown["failures"], &shown), (&json!(1), &dev.get("/jobs/job").json()));
    assert!(dev.call("GET", "/metrics", "", &[]).body.contains(r#"wardlock_job_failures{name="job"} 1"#));

    says(&dev, 0, "lock run --at-least 100ms job -- echo corrected", "corrected");
    for reset in ["job reset job", "lock break job:once --reason test"] {
        says(&dev, 0, reset, "due now");
        says(&dev, 1, "job show job", "no record");
        says(&dev, 0, "lock run --at-least 1h job -- echo ran", "ran");
    }
    says(&dev, 1, "job reset other", "no record");
    dev.until("/sessions", TIMEOUT, |listed| listed.json()["sessions"] == json!([]));
}

#[test]
fn a_job_that_is_given_back_over_http_goes_to_the_next_host() {
    let _place = place();
    let dev = Dev::anywhere(&[]);
    let [first, second] = ["first", "second"].map(|host| json!({"sessionId": dev.open(host, 600.0), "atLeast": 3600}));
    let post = |verb: &str, body: &Value| dev.post(&format!("/jobs/cron/report/{verb}"), body);
    let lock_id = post("acquire", &first).text("lockId");
    assert_eq!(dev.get("/jobs/cron/report").text("outcome"), "starting");
    assert_eq!(post("start", &json!({"lockId": lock_id, "atLeast": 3600})).status, 200);
    assert_eq!(post("acquire", &second).text("code"), "starting");

    assert_eq!(post("finish", &json!({"lockId": lock_id, "outcome": "not-started"})).status, 200);
    let listed = dev.get("/jobs?unhealthy=true").json();
    assert_eq!((&listed["jobs"][0]["outcome"], &listed["jobs"][0]["failing"]), (&json!("not-started"), &json!(true)));
    assert_eq!(post("acquire", &second).text("code"), "starting", "the lock is still held");
    dev.release("cron/report", &lock_id);

    let mut numbered = second.clone();
    numbered["seq"] = 1.into();
    assert_eq!(post("acquire", &numbered).text("lockId"), post("acquire", &numbered).text("lockId"));
    numbered["cancel"] = true.into();
    assert_eq!(post("acquire", &numbered).json()["cancelled"], true);
    assert_eq!(dev.get("/jobs/cron/report").text("outcome"), "not-started");

    let lock_id = post("acquire", &second).text("lockId");
    assert_eq!(post("start", &json!({"lockId": lock_id, "atLeast": 3600})).status, 200);
    assert_eq!(post("confirm", &json!({"lockId": lock_id})).status, 200);
    assert_eq!(post("acquire", &first).text("code"), "skipped");
    assert_eq!(dev.get("/jobs?unhealthy=true").json()["jobs"], json!([]));
}

#[test]
fn a_command_that_hangs_is_stopped_at_its_limit() {
    let _place = place();
    let dev = Dev::anywhere(&[]);
    says(&dev, 124, "lock run --at-most 200ms a --also b -- sleep 600", "--at-most");
    run(&dev, 124, "lock run --at-least 1s --at-most 500ms job -- sh -c 'trap \"\" TERM; sleep 600'");
    assert_eq!(dev.get("/jobs/job").text("outcome"), "timed-out");
    run(&dev, 7, "lock run -w 0 --at-most 1h job -- sh -c 'exit 7'");
}

#[test]
fn a_hung_run_is_not_skipped_in_silence_and_can_be_broken() {
    let _place = place();
    let dev = Dev::anywhere(&[]);
    let mut hung = command(&dev, "lock run --ttl 600 --at-least 1h job -- sleep 600").spawn().unwrap();
    dev.until("/jobs/job", TIMEOUT, |job| job.status == 200 && job.text("outcome") == "running");
    assert_eq!(run(&dev, 0, "lock run --at-least 1h --skip-quietly job -- echo ran"), "");
    std::thread::sleep(std::time::Duration::from_millis(100));
    says(&dev, 75, "lock run --at-least 100ms --skip-quietly job -- true", "held by");
    says(&dev, 0, "job show job", "lock: held by");
    run(&dev, 0, "lock break job --reason test");
    assert_eq!(hung.wait().unwrap().code(), Some(76));
    dev.until("/jobs/job", TIMEOUT, |job| job.text("outcome") == "lost");

    let mut leader = command(&dev, "elect run --ttl 600 chief -- sleep 600").spawn().unwrap();
    dev.until("/leader/chief", TIMEOUT, |leader| leader.status == 200);
    says(&dev, 1, "lock break chief --reason test", "wardlock elect break");
    says(&dev, 0, "elect break chief --reason test", "taken from");
    assert_eq!(leader.wait().unwrap().code(), Some(76));
}

#[test]
fn a_restore_keeps_a_weekly_job_and_does_not_wait_for_it() {
    let mut fleet = Fleet::unstarted();
    fleet.start(1, "--bootstrap --data-dir old");
    fleet.settle(1, 1);
    let job = format!("lock run --at-least 84h weekly {} -- true", fleet.at(1));
    fleet.ok(&job);
    let saved: Value = serde_json::from_str(&fleet.ok(&format!("backup save b -o json {}", fleet.at(1)))).unwrap();
    assert_eq!(saved["restoreWait"], 60.0);
    fleet.kill(1);

    fleet.ok("backup restore b --data-dir new --shards 5 --stopped-at now --wait 0");
    fleet.start(1, "--data-dir new");
    fleet.settle(1, 1);
    assert!(fleet.fails(&job).contains("already run"));
}
