//! A signal leaves nothing of a waiting command behind.

use std::{
    fs,
    os::unix::process::ExitStatusExt,
    process::{Command, ExitStatus, Stdio},
};

use serde_json::json;

use crate::support::{Dev, Signal, TIMEOUT, fleet::Fleet, place, send, wait_until, wardlock};

fn command(dev: &Dev, words: &str) -> Command {
    let mut command = wardlock();
    command.args(words.split(' ')).env("WARDLOCK_SERVER", dev.server()).stdout(Stdio::null());
    command
}

fn has_waiters(dev: &Dev, lock: &str) -> bool {
    let list = command(dev, &format!("lock ls --contended --prefix {lock}")).stdout(Stdio::piped()).output().unwrap();
    assert!(list.status.success());
    String::from_utf8_lossy(&list.stdout).lines().any(|row| row.starts_with(lock))
}

/// Sends a signal to a command that waits for the lock `held`, and waits until its request is gone.
fn interrupt(dev: &Dev, words: &str, signal: Signal) -> ExitStatus {
    let mut child = command(dev, words).spawn().unwrap();
    wait_until("the command waits", TIMEOUT, || has_waiters(dev, "held"));
    send(child.id(), signal);
    let status = child.wait().unwrap();
    wait_until(&format!("`{words}` has left the queue"), TIMEOUT, || !has_waiters(dev, "held"));
    status
}

#[test]
fn an_interrupted_acquire_is_withdrawn_and_dies_of_its_signal() {
    let _place = place();
    let dev = Dev::anywhere(&["--nodes", "1", "--shards", "4"]);
    assert_eq!(dev.acquire("held", &dev.open("holder", 600.0)).status, 200);
    let session = dev.open("waiter", 600.0);
    let other = dev.acquire("other", &session).text("lockId");
    for (flags, signal) in [
        ("--ttl 600".to_owned(), Signal::INT),
        ("--ttl 600".to_owned(), Signal::HUP),
        ("--ttl 600 --also a --also z".to_owned(), Signal::TERM),
        (format!("--session {session}"), Signal::TERM),
        (format!("--session {session} --also a --also z"), Signal::INT),
    ] {
        let status = interrupt(&dev, &format!("lock acquire held {flags}"), signal);
        assert_eq!(status.signal(), Some(signal.as_raw()), "{flags}: {status}");
        assert!(command(&dev, "lock run a --also z --wait 60 -- true").status().unwrap().success(), "{flags}");
    }
    assert_eq!(dev.release("other", &other).status, 200, "a given session keeps its other locks");
}

#[test]
fn an_interrupted_upgrade_keeps_the_old_mode() {
    let _place = place();
    let dev = Dev::anywhere(&["--nodes", "1"]);
    let [own, other] = ["own", "other"].map(|client| {
        dev.post("/locks/held/acquire", &json!({"sessionId": dev.open(client, 600.0), "mode": "shared"})).text("lockId")
    });
    let status = interrupt(&dev, &format!("lock convert held {own} exclusive"), Signal::INT);
    assert_eq!(status.signal(), Some(Signal::INT.as_raw()));
    assert_eq!(dev.release("held", &other).status, 200);
    assert_eq!(dev.release("held", &own).status, 200);
}

#[test]
fn a_hangup_ends_a_campaign_and_a_node_in_order() {
    let mut fleet = Fleet::of(1);
    let at = fleet.at(1);
    let leads = || fleet.command(&format!("elect leader boss {at}")).output().unwrap().status.success();
    let mut leader = fleet.command(&format!("elect campaign boss --ttl 600 {at}")).spawn().unwrap();
    wait_until("the candidate leads", TIMEOUT, leads);
    send(leader.id(), Signal::HUP);
    leader.wait().unwrap();
    wait_until("the leader has resigned", TIMEOUT, || !leads());

    fleet.signal(1, Signal::HUP);
    assert!(fleet.nodes.remove(&1).unwrap().wait().unwrap().success());
}

#[test]
fn ctrl_c_belongs_to_the_editor_and_no_signal_leaves_its_file() {
    let _place = place();
    let (dev, dir) = (Dev::anywhere(&["--nodes", "1"]), tempfile::tempdir().unwrap());
    let edit = |editor: &str| {
        command(&dev, "config edit secret").env("VISUAL", editor).env("TMPDIR", dir.path()).status().unwrap()
    };
    assert!(edit("kill -INT $PPID $$; echo edited >").success());
    assert_eq!(dev.get("/config/secret?raw").body, "edited\n");
    assert!(!edit("kill -TERM $PPID; false").success());
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}
