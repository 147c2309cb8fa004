//! `wardlock lock run` against a real cluster: the command's environment and exit status. The command must end before
//! another client can hold the lock.

use std::{
    io::Read,
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant, SystemTime},
};

use rustix::process::{Pid, kill_process_group};

use crate::support::{Dev, Signal, place, runs, send, wait_until, wardlock};

const ON_AND_ON: &str = "while :; do sleep 0.05; done";

/// `wardlock lock …` for this cluster.
fn lock(dev: &Dev, arguments: &[&str]) -> Command {
    let mut command = wardlock();
    command.env("WARDLOCK_SERVER", dev.server()).arg("lock").args(arguments).stdin(Stdio::null());
    command
}

/// A shell set up for this cluster. Further arguments become `$0` and `$@` of its script.
fn shell(script: &str, dev: &Dev) -> Command {
    let mut command = Command::new("sh");
    command.env("WARDLOCK_SERVER", dev.server()).args(["-c", script]).stdin(Stdio::null());
    command
}

/// Runs `wardlock lock …` to its end. Returns the exit code and the output.
fn run(dev: &Dev, arguments: &[&str]) -> (Option<i32>, String) {
    let output = lock(dev, arguments).output().unwrap();
    let said = [&output.stdout[..], &output.stderr[..]].concat();
    (output.status.code(), String::from_utf8_lossy(&said).into_owned())
}

/// Starts `lock run` with a script, and waits until the script runs. Also returns the script's process id. The default
/// TTL is long, because a busy machine can delay keep-alives.
fn begin(dev: &Dev, dir: &Path, options: &[&str], name: &str, script: &str) -> (Child, u32) {
    let file = dir.join(format!("{name}.pid"));
    let script = format!("echo $$ > {0}.new; mv {0}.new {0}; {script}", file.display());
    let ttl: &[&str] = if options.contains(&"--ttl") { &[] } else { &["--ttl", "60"] };
    let arguments = [&["run"], ttl, options, &[name, "--", "sh", "-c", &script]].concat();
    let child = lock(dev, &arguments).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    wait_until("the command runs", Duration::from_secs(60), || file.exists());
    (child, std::fs::read_to_string(file).unwrap().trim().parse().unwrap())
}

fn end(mut child: Child, timeout: Duration) -> (Option<i32>, String) {
    wait_until("lock run ends", timeout, || child.try_wait().unwrap().is_some());
    let mut said = String::new();
    child.stdout.take().unwrap().read_to_string(&mut said).unwrap();
    (child.wait().unwrap().code(), said)
}

#[test]
fn commands_run_under_the_lock_and_their_end_is_passed_on() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(&dir.path().join("data"), &["--shards", "4"]);

    // The command's environment variables.
    let script = r#"echo "$WARDLOCK_NAME|$WARDLOCK_TOKEN|$WARDLOCK_SESSION|$WARDLOCK_EXPIRES_AT"; exit 7"#;
    let (code, said) = run(&dev, &["run", "jobs/nightly", "--", "sh", "-c", script]);
    assert_eq!(code, Some(7), "{said}");
    let found: Vec<&str> = said.trim().split('|').collect();
    let [name, token, session, expires] = found[..] else { panic!("{said}") };
    assert_eq!(name, "jobs/nightly");
    let first: u64 = token.parse().unwrap();
    assert!(session.len() == 32 && session.bytes().all(|b| b.is_ascii_hexdigit()), "{session}");
    let left = humantime::parse_rfc3339(expires).unwrap().duration_since(SystemTime::now());
    assert!(left.is_ok_and(|left| left < Duration::from_secs(11)), "{expires}");
    assert_eq!(dev.get("/locks/jobs/nightly").status, 404, "the lock is released");
    // `lock run` also closes its session. The shards drop the session one after another.
    dev.until(&format!("/sessions/{session}"), Duration::from_secs(60), |shown| shown.status == 410);
    let (code, said) = run(&dev, &["run", "jobs/nightly", "--", "sh", "-c", "echo $WARDLOCK_TOKEN"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.trim().parse::<u64>().unwrap() > first, "tokens rise");

    // If a signal ends the command, `lock run` reports it as a shell does.
    assert_eq!(run(&dev, &["run", "jobs/nightly", "--", "sh", "-c", "kill -USR2 $$"]).0, Some(128 + 12));

    // A command that does not exist leaves the lock free.
    let (code, said) = run(&dev, &["run", "absent", "--", "/no/such/command"]);
    assert_eq!(code, Some(127), "{said}");
    assert!(said.contains("/no/such/command"), "{said}");
    assert_eq!(dev.get("/locks/absent").status, 404);

    // If another session holds the lock, -n and -w exit with 75 and never run the command.
    let heard = dir.path().join("heard");
    let script = format!("trap 'exit 9' TERM; trap 'echo usr1; touch {}' USR1; {ON_AND_ON}", heard.display());
    let (holder, _) = begin(&dev, dir.path(), &[], "taken", &script);
    let marker = dir.path().join("ran");
    let marker = marker.to_str().unwrap();
    assert_eq!(run(&dev, &["run", "-n", "taken", "--", "touch", marker]).0, Some(75));
    let asked = Instant::now();
    assert_eq!(run(&dev, &["run", "-w", "1.5", "taken", "--", "touch", marker]).0, Some(75));
    assert!(asked.elapsed() >= Duration::from_millis(1500), "{:?}", asked.elapsed());
    assert!(!Path::new(marker).exists());

    // `lock run` forwards signals to the command. A waiter gets the lock as soon as the command ends.
    let waiting = lock(&dev, &["run", "-w", "60", "taken", "--", "true"]).spawn().unwrap();
    dev.until("/locks/taken", Duration::from_secs(30), |shown| shown.number("queueLength") == 1);
    // TSTP must not stop `lock run`, because the command would then run unsupervised.
    send(holder.id(), Signal::TSTP);
    send(holder.id(), Signal::USR1);
    wait_until("the command receives USR1", Duration::from_secs(60), || heard.exists());
    send(holder.id(), Signal::TERM);
    let (code, said) = end(holder, Duration::from_secs(20));
    assert_eq!((code, said.trim()), (Some(9), "usr1"));
    assert_eq!(waiting.wait_with_output().unwrap().status.code(), Some(0));

    // Several permits, several holders.
    let (one, _) = begin(&dev, dir.path(), &["--permits", "2"], "gpu", ON_AND_ON);
    assert_eq!(run(&dev, &["run", "-n", "--permits", "2", "gpu", "--", "true"]).0, Some(0));
    send(one.id(), Signal::TERM);
    assert_eq!(end(one, Duration::from_secs(20)).0, Some(128 + 15));

    // An operator breaks the lock.
    let (broken, child) = begin(&dev, dir.path(), &[], "broken", ON_AND_ON);
    let (code, said) = run(&dev, &["break", "broken", "--reason", "a test"]);
    assert_eq!(code, Some(0), "{said}");
    assert_eq!(end(broken, Duration::from_secs(20)).0, Some(76));
    assert!(!runs(child));
    assert!(dev.stop().success());
}

#[test]
fn neither_a_dead_leader_nor_a_closed_stderr_lets_anybody_outlive_the_lock() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(&dir.path().join("data"), &["--shards", "4"]);

    // TERM ends the leader of the process group, but not a worker in that group.
    let file = dir.path().join("worker");
    let worker = format!("trap \"\" TERM; echo $$ > {0}.new; mv {0}.new {0}; {ON_AND_ON}", file.display());
    let (broken, leader) = begin(&dev, dir.path(), &[], "beside", &format!("sh -c '{worker}' & wait"));
    wait_until("the worker runs", Duration::from_secs(20), || file.exists());
    let worker = std::fs::read_to_string(file).unwrap().trim().parse().unwrap();
    let took = Instant::now();
    assert_eq!(run(&dev, &["break", "beside", "--reason", "a test"]).0, Some(0));
    wait_until("the leader ends", Duration::from_secs(20), || !runs(leader));
    wait_until("the worker ends", Duration::from_secs(20), || !runs(worker));
    println!("the worker ended {:?} after the lock was taken away", took.elapsed());
    assert_eq!(end(broken, Duration::from_secs(20)).0, Some(76));

    // A lock that ends before its command counts as lost, whatever the command's exit status.
    let script = r#"exec "$0" lock break own --reason "a test""#;
    let program = lock(&dev, &[]).get_program().to_str().unwrap().to_owned();
    let (code, said) = run(&dev, &["run", "own", "--", "sh", "-c", script, &program]);
    assert_eq!(code, Some(76), "{said}");

    // The stderr of `lock run` is closed.
    let file = dir.path().join("unheard");
    let script = format!("trap '' TERM; echo $$ > {0}.new; mv {0}.new {0}; {ON_AND_ON}", file.display());
    let mut command = lock(&dev, &["run", "unheard", "--", "sh", "-c", &script]);
    let mut unheard = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(unheard.stderr.take());
    wait_until("the command runs", Duration::from_secs(20), || file.exists());
    let child = std::fs::read_to_string(file).unwrap().trim().parse().unwrap();
    assert_eq!(run(&dev, &["break", "unheard", "--reason", "a test"]).0, Some(0));
    wait_until("the command ends", Duration::from_secs(20), || !runs(child));
    assert_eq!(end(unheard, Duration::from_secs(20)).0, Some(76));
    assert!(dev.stop().success());
}

#[test]
fn a_cancelled_wait_leaves_nothing_behind_and_nohup_works() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(&dir.path().join("data"), &["--shards", "4"]);
    let sessions = || {
        let output = wardlock().env("WARDLOCK_SERVER", dev.server()).args(["session", "ls", "-o", "json"]).output();
        let said: serde_json::Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
        said["sessions"].as_array().unwrap().len()
    };

    // A signal that was ignored at the start stays ignored.
    let file = dir.path().join("nohup");
    let script = format!("trap 'exit 9' TERM; touch {}; {ON_AND_ON}", file.display());
    let program = lock(&dev, &[]).get_program().to_owned();
    let mut nohup = shell("trap '' HUP; exec \"$0\" \"$@\"", &dev);
    nohup.arg(program).args(["lock", "run", "--ttl", "60", "taken", "--", "sh", "-c", &script]);
    let holder = nohup.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    wait_until("the command runs", Duration::from_secs(60), || file.exists());
    send(holder.id(), Signal::HUP);

    // Signal a waiter. If it did not cancel, its request would stay for the TTL of a minute.
    let waiting = lock(&dev, &["run", "--ttl", "60", "taken", "--", "true"]).stdout(Stdio::piped()).spawn().unwrap();
    dev.until("/locks/taken", Duration::from_secs(30), |shown| shown.number("queueLength") == 1);
    send(waiting.id(), Signal::TERM);
    assert_eq!(end(waiting, Duration::from_secs(10)).0, Some(128 + 15));
    dev.until("/locks/taken", Duration::from_secs(40), |shown| shown.number("queueLength") == 0);
    wait_until("the waiter's session ends", Duration::from_secs(40), || sessions() == 1);

    // Three candidates: one leads, one loses, and one stops waiting.
    let stand = |options: &[&str]| {
        let mut command = wardlock();
        command.env("WARDLOCK_SERVER", dev.server()).args(["elect", "campaign", "--ttl", "60", "chief"]).args(options);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
    };
    let mut leader = stand(&[]);
    let mut line = [0; 1];
    leader.stdout.as_mut().unwrap().read_exact(&mut line).unwrap();
    wait_until("sessions are down to two", Duration::from_secs(20), || sessions() == 2);
    assert_eq!(end(stand(&["-n"]), Duration::from_secs(20)).0, Some(75));
    let waiting = stand(&[]);
    wait_until("the third session opens", Duration::from_secs(20), || sessions() == 3);
    send(waiting.id(), Signal::INT);
    assert_eq!(end(waiting, Duration::from_secs(10)).0, Some(128 + 2));
    wait_until("sessions are down to two again", Duration::from_secs(40), || sessions() == 2);
    send(leader.id(), Signal::TERM);
    assert_eq!(end(leader, Duration::from_secs(20)).0, Some(0));

    send(holder.id(), Signal::TERM);
    assert_eq!(end(holder, Duration::from_secs(20)).0, Some(9), "HUP ended the holder");
    assert!(dev.stop().success());
}

#[test]
fn a_killed_holders_lock_passes_on_after_its_ttl_and_no_sooner() {
    const TTL: Duration = Duration::from_secs(8);
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(&dir.path().join("data"), &["--shards", "4"]);
    let mut passed = Vec::new();
    for round in 0..2 {
        let (name, began) = (format!("fragile-{round}"), SystemTime::now());
        let (mut holder, child) = begin(&dev, dir.path(), &["--ttl", "8"], &name, ON_AND_ON);
        let session = dev.get(&format!("/locks/{name}")).text("sessionId");
        let next = lock(&dev, &["run", "-w", "60", &name, "--", "date", "+%s.%N"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        dev.until(&format!("/locks/{name}"), Duration::from_secs(30), |shown| shown.number("queueLength") == 1);
        holder.kill().unwrap();
        let killed = SystemTime::now();
        holder.wait().unwrap();
        // A new leader has not received a keep-alive yet.
        let heard = dev.get(&format!("/sessions/{session}")).json()["lastHeartbeat"]
            .as_str()
            .map_or(began, |heard| humantime::parse_rfc3339(heard).unwrap());
        let output = next.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(0));
        assert!(!runs(child));
        let at: f64 = String::from_utf8(output.stdout).unwrap().trim().parse().unwrap();
        let at = SystemTime::UNIX_EPOCH + Duration::from_secs_f64(at);
        let (after_kill, after_heard) = (at.duration_since(killed).unwrap(), at.duration_since(heard).unwrap());
        println!("{name}: passed on {after_kill:?} after the kill, {after_heard:?} after the last keep-alive");
        assert!(
            after_heard + Duration::from_millis(50) >= TTL,
            "{name} passed on {after_heard:?} after the last keep-alive"
        );
        passed.push(after_kill);
    }
    // A busy machine can start the next command late, so check the fastest round.
    assert!(*passed.iter().min().unwrap() <= TTL + Duration::from_secs(2), "{passed:?}");
    assert!(dev.stop().success());
}

#[test]
fn when_the_cluster_falls_silent_the_command_ends_before_the_lock_does() {
    const TTL: Duration = Duration::from_secs(20);
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(&dir.path().join("data"), &["--shards", "2", "--processes"]);
    let term = dir.path().join("term");
    let stubborn = format!("trap 'date +%s.%N > {}' TERM; {ON_AND_ON}", term.display());
    let (stubborn, stubborn_child) = begin(&dev, dir.path(), &["--ttl", "20"], "stubborn", &stubborn);
    let obedient = format!("trap 'exit 0' TERM; {ON_AND_ON}");
    let (obedient, obedient_child) = begin(&dev, dir.path(), &["--ttl", "20"], "obedient", &obedient);
    // Wait past the first keep-alives.
    std::thread::sleep(TTL / 2);
    assert!(runs(stubborn_child) && runs(obedient_child));
    dev.freeze();
    let (frozen, began) = (SystemTime::now(), Instant::now());
    wait_until("the obedient command ends", TTL, || !runs(obedient_child));
    let obeyed = began.elapsed();
    wait_until("the stubborn command ends", TTL, || !runs(stubborn_child));
    let ended = began.elapsed();
    let told: f64 = std::fs::read_to_string(&term).expect("KILL came without TERM").trim().parse().unwrap();
    let told = (SystemTime::UNIX_EPOCH + Duration::from_secs_f64(told)).duration_since(frozen).unwrap();
    println!("after the silence began: TERM at {told:?}, obeyed at {obeyed:?}, KILL by {ended:?}; the TTL is {TTL:?}");
    assert!(ended <= TTL, "the command ran until {ended:?} after the last possible keep-alive");
    assert!(told + Duration::from_millis(500) < ended, "TERM at {told:?} left no time before {ended:?}");
    assert!(obeyed < ended, "{obeyed:?}");
    for lost in [stubborn, obedient] {
        assert_eq!(end(lost, Duration::from_secs(30)).0, Some(76));
    }
}

/// Starts three workers that ignore TERM: in the command's group, in a new session, and as an orphan. Each appends its
/// process id to the file `$0`, and so does the command itself.
const WORKERS: &str = r#"trap '' TERM; worker='echo $$ >> "$0"; exec sleep 300'
    sh -c "$worker" "$0" & setsid sh -c "$worker" "$0" & (setsid sh -c "$worker" "$0" &)
    echo $PPID > "$0.guardian"; echo $$ >> "$0"; until [ -e "$0.exit" ]; do sleep 0.05; done; exit 7"#;

#[test]
fn however_a_holder_ends_nothing_that_it_started_meets_the_next_one() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    // On a busy machine, several nodes can be without a leader for longer than the holders' TTL.
    let dev = Dev::start(&dir.path().join("data"), &["--nodes", "1"]);
    let round = |kind: &str, fate: &str, expected: Option<i32>| {
        let (name, file) = (format!("{kind}-{fate}"), dir.path().join(format!("{kind}-{fate}")));
        let start = |ttl: &str, script: &str| {
            let mut command = wardlock();
            command.args([kind, "run", "--ttl", ttl, &name, "--", "sh", "-c", script]).arg(&file).process_group(0);
            command.env("WARDLOCK_SERVER", dev.server()).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap()
        };
        let holder = start("10", WORKERS);
        let started = || std::fs::read_to_string(&file).is_ok_and(|pids| pids.lines().count() == 4);
        wait_until("the workers run", Duration::from_secs(60), started);
        let next = start("60", r#"for pid in $(cat "$0"); do grep -s '^State:.[^ZX]' /proc/$pid/status; done; true"#);
        let guardian = std::fs::read_to_string(file.with_extension("guardian")).unwrap().trim().parse().unwrap();
        match fate {
            "killed" => kill_process_group(Pid::from_child(&holder), Signal::KILL).unwrap(),
            "stopped" => send(holder.id(), Signal::STOP),
            "unguarded" => send(guardian, Signal::KILL),
            _ => std::fs::write(file.with_extension("exit"), "").unwrap(),
        }
        assert_eq!(end(next, Duration::from_secs(60)), (Some(0), String::new()), "{name}");
        send(holder.id(), Signal::CONT);
        assert_eq!(end(holder, Duration::from_secs(60)).0, expected, "{name}");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| round("lock", "killed", None));
        scope.spawn(|| round("elect", "killed", None));
        scope.spawn(|| round("lock", "stopped", Some(76)));
        scope.spawn(|| round("lock", "unguarded", Some(128 + 9)));
        scope.spawn(|| round("lock", "done", Some(7)));
    });

    // If the guardian dies with its parent, the kernel still kills the command.
    let file = dir.path().join("guardian");
    let (mut holder, child) =
        begin(&dev, dir.path(), &[], "both", &format!("echo $PPID > {}; {ON_AND_ON}", file.display()));
    let guardian = || std::fs::read_to_string(&file).ok()?.trim().parse().ok();
    wait_until("the guardian is known", Duration::from_secs(60), || guardian().is_some());
    send(holder.id(), Signal::STOP);
    send(guardian().unwrap(), Signal::KILL);
    holder.kill().unwrap();
    holder.wait().unwrap();
    wait_until("the command ends", Duration::from_secs(20), || !runs(child));

    // The guardian is transparent: the command has the same stdin, and no signal is blocked or ignored.
    let script = r#"echo in | "$0" lock run plain -- sh -c 'cat; exec grep -E "^Sig(Blk|Ign)" /proc/self/status'"#;
    let output = shell(script, &dev).arg(lock(&dev, &[]).get_program()).output().unwrap();
    let plain = shell(r#"echo in; exec grep -E "^Sig(Blk|Ign)" /proc/self/status"#, &dev).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&plain.stdout));
    assert_eq!(run(&dev, &["run", "plain", "--", "/"]).0, Some(126));
    assert!(dev.stop().success());
}

#[test]
fn a_scheduled_job_is_skipped_after_it_has_run_even_if_it_failed() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(&dir.path().join("data"), &["--shards", "4"]);
    assert_eq!(run(&dev, &["run", "--at-least", "1h", "job", "--", "false"]).0, Some(1));
    let (code, said) = run(&dev, &["run", "--at-least", "1h", "job", "--", "true"]);
    assert!(code == Some(75) && said.contains("already run"), "{said}");
    assert_eq!(run(&dev, &["run", "job", "--", "true"]).0, Some(0));
}

#[test]
fn a_waiter_that_loses_its_place_queues_again() {
    let _place = place();
    let dev = Dev::anywhere(&[]);
    let (session, timeout) = (dev.open("holder", 600.0), Duration::from_secs(60));
    assert_eq!(dev.acquire("busy", &session).status, 200);
    let commands = [&["run", "busy"][..], &["run", "busy", "--also", "other"]];
    let waiters = commands.map(|command| {
        lock(&dev, command).args(["--ttl", "300", "--", "echo", "ran"]).stdout(Stdio::piped()).spawn().unwrap()
    });
    let await_queue = |length: u64| dev.until("/locks/busy", timeout, |lock| lock.number("queueLength") == length);
    await_queue(2);
    for (signal, length) in [(Signal::STOP, 0), (Signal::CONT, 2)] {
        waiters.iter().for_each(|waiter| send(waiter.id(), signal));
        await_queue(length);
    }
    assert_eq!(run(&dev, &["break", "busy", "--reason", "test"]).0, Some(0));
    for waiter in waiters {
        assert_eq!(end(waiter, timeout), (Some(0), "ran\n".to_owned()));
    }
}
