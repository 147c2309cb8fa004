//! `wardlock elect run` against a real cluster. The leader hands over to a candidate with a higher priority, and its
//! command ends first. `lock_run.rs` tests the loss of the cluster for both commands.

use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Instant,
};

use crate::support::{Dev, Signal, TIMEOUT, place, runs, send, wait_until, wardlock};

/// `wardlock elect …` for this cluster.
fn elect(dev: &Dev, arguments: &[&str]) -> Command {
    let mut command = wardlock();
    command.env("WARDLOCK_SERVER", dev.server()).arg("elect").args(arguments).stdin(Stdio::null());
    command
}

/// A candidate, and the file to which its command writes its process id at each start.
struct Candidate {
    child: Child,
    file: PathBuf,
}

impl Candidate {
    fn stands(dev: &Dev, dir: &Path, name: &str, options: &[&str], script: &str) -> Candidate {
        let file = dir.join(format!("{name}.pid"));
        let script = format!("echo $$ > {0}.new; mv {0}.new {0}; {script}", file.display());
        let command = ["chief", "--", "sh", "-c", &script];
        // Use a long TTL by default, because a busy machine can delay keep-alives.
        let ttl: &[&str] = if options.contains(&"--ttl") { &[] } else { &["--ttl", "600"] };
        let arguments = [&["run", "--candidate", name][..], ttl, options, &command].concat();
        let mut command = elect(dev, &arguments);
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        Candidate { child, file }
    }

    /// Waits for the next start of the candidate's command.
    fn leads(&self) -> u32 {
        wait_until("the command runs", TIMEOUT, || self.file.exists());
        let process = std::fs::read_to_string(&self.file).unwrap().trim().parse().unwrap();
        std::fs::remove_file(&self.file).unwrap();
        process
    }

    fn ends(mut self) -> Option<i32> {
        wait_until("elect run ends", TIMEOUT, || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap().code()
    }
}

const ON_AND_ON: &str = "while :; do sleep 0.05; done";

#[test]
fn the_office_passes_to_a_higher_priority_by_handover_and_back_again() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(&dir.path().join("data"), &["--shards", "4"]);
    let leader = || dev.get("/leader/chief");
    let run = |arguments: &[&str]| {
        let output = elect(&dev, arguments).output().unwrap();
        let said = [&output.stdout[..], &output.stderr[..]].concat();
        (output.status.code(), String::from_utf8_lossy(&said).into_owned())
    };

    // The command can proclaim with its environment alone. `elect run` passes on its exit status and resigns.
    let script = format!(
        r#"[ "$WARDLOCK_NAME" = chief ] && [ -n "$WARDLOCK_TOKEN$WARDLOCK_EXPIRES_AT" ] || exit 8
        "{0}" elect proclaim chief --session "$WARDLOCK_SESSION" 'up and ready' && exec "{0}" elect leader chief -o json"#,
        wardlock().get_program().to_str().unwrap()
    );
    let (code, said) = run(&["run", "chief", "--candidate", "first", "--", "sh", "-c", &script]);
    assert!(code == Some(0) && said.contains(r#""leaderId":"up and ready""#), "{code:?} {said}");
    assert_eq!(run(&["run", "chief", "--", "sh", "-c", "exit 7"]).0, Some(7));
    assert_eq!(leader().status, 404);

    // A candidate with the same priority waits. The leader hands over to one with a higher priority.
    let common = Candidate::stands(&dev, dir.path(), "common", &["--again"], ON_AND_ON);
    let process = common.leads();
    let token = leader().number("fencingToken");
    assert_eq!(run(&["run", "-n", "chief", "--", "true"]).0, Some(75));
    let equal = Candidate::stands(&dev, dir.path(), "equal", &[], ON_AND_ON);
    dev.until("/leader/chief", TIMEOUT, |shown| shown.number("candidateCount") == 1);
    let began = Instant::now();
    let preferred = Candidate::stands(&dev, dir.path(), "preferred", &["--priority", "5"], ON_AND_ON);
    let own = preferred.leads();
    println!("the handover took {:?}, with the start of two processes", began.elapsed());
    assert!(!runs(process), "the old leader's command ends first");
    assert_eq!(leader().text("leaderId"), "preferred");
    assert!(leader().number("fencingToken") > token, "each leadership has a higher token");
    // The old leader campaigns again, behind the candidate with the same priority.
    let shown = dev.until("/leader/chief", TIMEOUT, |shown| shown.number("candidateCount") == 2);
    let waiting: Vec<_> =
        shown.json()["candidates"].as_array().unwrap().iter().map(|c| c["candidateId"].clone()).collect();
    assert_eq!(waiting, ["equal", "common"]);

    // Any client with the leader's lock id can proclaim.
    let lock_id = leader().text("lockId");
    assert_eq!(run(&["proclaim", "chief", "--lock-id", &lock_id, "half done"]).0, Some(0));
    assert_eq!(leader().text("leaderId"), "half done");

    // `elect run` forwards a signal to the command. The waiting candidates then lead in order.
    send(preferred.child.id(), Signal::TERM);
    assert_eq!(preferred.ends(), Some(128 + 15));
    assert!(!runs(own));
    let (code, said) = run(&["proclaim", "chief", "--lock-id", &lock_id, "done"]);
    assert_eq!(code, Some(76), "{said}");
    equal.leads();
    send(equal.child.id(), Signal::TERM);
    assert_eq!(equal.ends(), Some(128 + 15));
    common.leads();

    // With `--no-handoff` the candidate with the higher priority waits.
    send(common.child.id(), Signal::TERM);
    assert_eq!(common.ends(), Some(128 + 15), "no new campaign after TERM");
    let done = dir.path().join("done");
    let script = format!("until [ -e {} ]; do sleep 0.05; done; sleep 1; exit 3", done.display());
    let stays = Candidate::stands(&dev, dir.path(), "stays", &["--no-handoff"], &script);
    stays.leads();
    let waits = Candidate::stands(&dev, dir.path(), "waits", &["--priority", "5"], "exit 4");
    dev.until("/leader/chief", TIMEOUT, |shown| shown.number("candidateCount") == 1);
    std::fs::write(done, "").unwrap();
    assert_eq!(stays.ends(), Some(3));
    assert_eq!(waits.ends(), Some(4));

    // `elect run` kills a command that does not end within the grace period.
    let deaf = Candidate::stands(&dev, dir.path(), "deaf", &["--grace", "1"], &format!("trap '' TERM; {ON_AND_ON}"));
    let process = deaf.leads();
    let next = Candidate::stands(&dev, dir.path(), "next", &["--priority", "5"], "exit 6");
    assert_eq!(deaf.ends(), Some(128 + 9));
    assert!(!runs(process));
    assert_eq!(next.ends(), Some(6));

    // An operator ends the leadership. A candidate with `--again` campaigns again.
    let again = Candidate::stands(&dev, dir.path(), "again", &["--again"], ON_AND_ON);
    let process = again.leads();
    let once = Candidate::stands(&dev, dir.path(), "once", &[], ON_AND_ON);
    dev.until("/leader/chief", TIMEOUT, |shown| shown.number("candidateCount") == 1);
    let gone = leader().text("lockId");
    assert_eq!(run(&["resign", "chief", &gone]).0, Some(0));
    once.leads();
    wait_until("the command ends", TIMEOUT, || !runs(process));
    dev.until("/leader/chief", TIMEOUT, |shown| shown.number("candidateCount") == 1);
    assert_eq!(run(&["resign", "chief", &leader().text("lockId")]).0, Some(0));
    assert_eq!(once.ends(), Some(76));
    again.leads();
    // Do not use INT: a shell ignores it for tests that it starts in the background.
    send(again.child.id(), Signal::TERM);
    assert_eq!(again.ends(), Some(128 + 15));
    assert!(dev.stop().success());
}

#[test]
fn a_candidate_that_loses_its_place_campaigns_again() {
    let _place = place();
    let (dev, dir) = (Dev::anywhere(&[]), tempfile::tempdir().unwrap());
    let leader = Candidate::stands(&dev, dir.path(), "leader", &[], ON_AND_ON);
    leader.leads();
    let standby = Candidate::stands(&dev, dir.path(), "standby", &["--ttl", "300"], "exit 4");
    let await_queue = |count: u64| dev.until("/leader/chief", TIMEOUT, |shown| shown.number("candidateCount") == count);
    await_queue(1);
    for (signal, count) in [(Signal::STOP, 0), (Signal::CONT, 1)] {
        send(standby.child.id(), signal);
        await_queue(count);
    }
    send(leader.child.id(), Signal::TERM);
    assert_eq!(leader.ends(), Some(128 + 15));
    assert_eq!(standby.ends(), Some(4));
}
