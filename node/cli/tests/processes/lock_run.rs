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

use crate::{
    is_since,
    support::{Dev, Signal, TIMEOUT, place, runs, send, wait_until, wardlock},
};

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
    let ttl: &[&str] = if options.contains(&"--ttl") { &[] } else { &["--ttl", "600"] };
    let arguments = [&["run"], ttl, options, &[name, "--", "sh", "-c", &script]].concat();
    let child = lock(dev, &arguments).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    wait_until("the command runs", TIMEOUT, || file.exists());
    (child, std::fs::read_to_string(file).unwrap().trim().parse().unwrap())
}

fn end(mut child: Child) -> (Option<i32>, String) {
    wait_until("lock run ends", TIMEOUT, || child.try_wait().unwrap().is_some());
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
    let asked = SystemTime::now();
    let (code, said) = run(&dev, &["run", "jobs/nightly", "--", "sh", "-c", script]);
    assert_eq!(code, Some(7), "{said}");
    let found: Vec<&str> = said.trim().split('|').collect();
    let [name, token, session, expires] = found[..] else { panic!("{said}") };
    assert_eq!(name, "jobs/nightly");
    let first: u64 = token.parse().unwrap();
    assert!(session.len() == 32 && session.bytes().all(|b| b.is_ascii_hexdigit()), "{session}");
    let default_ttl = Duration::from_secs(10);
    assert!(is_since(humantime::parse_rfc3339(expires).unwrap() - default_ttl, asked), "{expires}");
    assert_eq!(dev.get("/locks/jobs/nightly").status, 404, "the lock is released");
    // `lock run` also closes its session. The shards drop the session one after another.
    dev.until(&format!("/sessions/{session}"), TIMEOUT, |shown| shown.status == 410);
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
    let waiting = lock(&dev, &["run", "-w", "600", "taken", "--", "true"]).spawn().unwrap();
    dev.until("/locks/taken", TIMEOUT, |shown| shown.number("queueLength") == 1);
    // TSTP must not stop `lock run`, because the command would then run unsupervised.
    send(holder.id(), Signal::TSTP);
    send(holder.id(), Signal::USR1);
    wait_until("the command receives USR1", TIMEOUT, || heard.exists());
    send(holder.id(), Signal::TERM);
    let (code, said) = end(holder);
    assert_eq!((code, said.trim()), (Some(9), "usr1"));
    assert_eq!(waiting.wait_with_output().unwrap().status.code(), Some(0));

    // Several permits, several holders.
    let (one, _) = begin(&dev, dir.path(), &["--permits", "2"], "gpu", ON_AND_ON);
    assert_eq!(run(&dev, &["run", "-n", "--permits", "2", "gpu", "--", "true"]).0, Some(0));
    send(one.id(), Signal::TERM);
    assert_eq!(end(one).0, Some(128 + 15));

    // An operator breaks the lock.
    let (broken, child) = begin(&dev, dir.path(), &[], "broken", ON_AND_ON);
    let (code, said) = run(&dev, &["break", "broken", "--reason", "a test"]);
    assert_eq!(code, Some(0), "{said}");
    assert_eq!(end(broken).0, Some(76));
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
    wait_until("the worker runs", TIMEOUT, || file.exists());
    let worker = std::fs::read_to_string(file).unwrap().trim().parse().unwrap();
    let took = Instant::now();
    assert_eq!(run(&dev, &["break", "beside", "--reason", "a test"]).0, Some(0));
    wait_until("the leader ends", TIMEOUT, || !runs(leader));
    wait_until("the worker ends", TIMEOUT, || !runs(worker));
    println!("the worker ended {:?} after the lock was taken away", took.elapsed());
    assert_eq!(end(broken).0, Some(76));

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
    wait_until("the command runs", TIMEOUT, || file.exists());
    let child = std::fs::read_to_string(file).unwrap().trim().parse().unwrap();
    assert_eq!(run(&dev, &["break", "unheard", "--reason", "a test"]).0, Some(0));
    wait_until("the command ends", TIMEOUT, || !runs(child));
    assert_eq!(end(unheard).0, Some(76));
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
    nohup.arg(program).args(["lock", "run", "--ttl", "600", "taken", "--", "sh", "-c", &script]);
    let holder = nohup.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    wait_until("the command runs", TIMEOUT, || file.exists());
    send(holder.id(), Signal::HUP);

    // Signal a waiter. If it did not cancel, its request would stay for the TTL of ten minutes.
    let waiting = lock(&dev, &["run", "--ttl", "600", "taken", "--", "true"]).stdout(Stdio::piped()).spawn().unwrap();
    dev.until("/locks/taken", TIMEOUT, |shown| shown.number("queueLength") == 1);
    send(waiting.id(), Signal::TERM);
    assert_eq!(end(waiting).0, Some(128 + 15));
    dev.until("/locks/taken", TIMEOUT, |shown| shown.number("queueLength") == 0);
    wait_until("the waiter's session ends", TIMEOUT, || sessions() == 1);

    // Three candidates: one leads, one loses, and one stops waiting.
    let stand = |options: &[&str]| {
        let mut command = wardlock();
        command.env("WARDLOCK_SERVER", dev.server()).args(["elect", "campaign", "--ttl", "600", "chief"]).args(options);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
    };
    let mut leader = stand(&[]);
    let mut line = [0; 1];
    leader.stdout.as_mut().unwrap().read_exact(&mut line).unwrap();
    wait_until("sessions are down to two", TIMEOUT, || sessions() == 2);
    assert_eq!(end(stand(&["-n"])).0, Some(75));
    let waiting = stand(&[]);
    wait_until("the third session opens", TIMEOUT, || sessions() == 3);
    send(waiting.id(), Signal::INT);
    assert_eq!(end(waiting).0, Some(128 + 2));
    wait_until("sessions are down to two again", TIMEOUT, || sessions() == 2);
    send(leader.id(), Signal::TERM);
    assert_eq!(end(leader).0, Some(0));

    send(holder.id(), Signal::TERM);
    assert_eq!(end(holder).0, Some(9), "HUP ended the holder");
    assert!(dev.stop().success());
}

/// The time that `date +%s.%N` has printed last.
fn last_date(text: &str) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs_f64(text.lines().last().expect("a date").parse().unwrap())
}

#[test]
fn a_killed_holders_lock_passes_on_after_its_ttl_and_no_sooner() {
    const TTL: Duration = Duration::from_secs(8);
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    // On a busy machine, several nodes can be without a leader for longer than the TTL.
    let dev = Dev::start(&dir.path().join("data"), &["--nodes", "1"]);
    let began = SystemTime::now();
    let (mut holder, child) = begin(&dev, dir.path(), &["--ttl", "8"], "fragile", ON_AND_ON);
    let session = dev.get("/locks/fragile").text("sessionId");
    let next =
        lock(&dev, &["run", "--ttl", "600", "fragile", "--", "date", "+%s.%N"]).stdout(Stdio::piped()).spawn().unwrap();
    dev.until("/locks/fragile", TIMEOUT, |shown| shown.number("queueLength") == 1);
    holder.kill().unwrap();
    holder.wait().unwrap();
    let session = dev.get(&format!("/sessions/{session}")).json();
    assert_eq!(session["ttl"].as_f64(), Some(TTL.as_secs_f64()), "{session}");
    // The leader may not have received a keep-alive yet.
    let heard = session["lastHeartbeat"].as_str().map_or(began, |heard| humantime::parse_rfc3339(heard).unwrap());
    let (code, said) = end(next);
    assert_eq!(code, Some(0));
    assert!(!runs(child));
    let silence = last_date(&said).duration_since(heard).unwrap();
    assert!(silence + Duration::from_millis(50) >= TTL, "the lock passed on {silence:?} after the last keep-alive");
    assert!(dev.stop().success());
}

#[test]
fn when_the_cluster_falls_silent_commands_end_before_their_lock_or_leadership_does() {
    const TTL: Duration = Duration::from_secs(15);
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(&dir.path().join("data"), &["--nodes", "1", "--processes"]);
    // The commands record their own times, because this test may notice their end late.
    let start = |(kind, name, on_term): (&str, &'static str, &str)| {
        let script = format!(
            "trap 'date +%s.%N > {name}.term; {on_term}' TERM; while :; do date +%s.%N >> {name}; sleep 0.1; done"
        );
        let mut command = wardlock();
        command.args([kind, "run", "--ttl", "15", name, "--", "sh", "-c", &script]).current_dir(dir.path());
        command.env("WARDLOCK_SERVER", dev.server()).stdin(Stdio::null()).stdout(Stdio::piped());
        (name, command.spawn().unwrap())
    };
    let holders = [("lock", "obedient", "exit 0"), ("lock", "stubborn", ":"), ("elect", "leader", ":")].map(start);
    wait_until("the commands run", TIMEOUT, || holders.iter().all(|(name, _)| dir.path().join(name).exists()));
    // The silence begins between the first keep-alive and the second.
    std::thread::sleep(TTL / 2);
    let began = SystemTime::now();
    dev.freeze();
    let frozen = SystemTime::now();
    for (name, holder) in holders {
        assert_eq!(end(holder).0, Some(76), "{name}");
        let date = |file: &str| last_date(&std::fs::read_to_string(dir.path().join(file)).expect(file));
        let alive = date(name);
        let told = date(&format!("{name}.term"));
        assert!(told > began, "{name} got TERM while the cluster answered");
        assert!(alive <= frozen + TTL, "{name} ran until {alive:?}, after a silence from {frozen:?} on");
        assert_eq!(alive > told, name != "obedient", "TERM must leave time before KILL: {name}");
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
        wait_until("the workers run", TIMEOUT, started);
        let next = start("60", r#"for pid in $(cat "$0"); do grep -s '^State:.[^ZX]' /proc/$pid/status; done; true"#);
        let guardian = std::fs::read_to_string(file.with_extension("guardian")).unwrap().trim().parse().unwrap();
        match fate {
            "killed" => kill_process_group(Pid::from_child(&holder), Signal::KILL).unwrap(),
            "stopped" => send(holder.id(), Signal::STOP),
            "unguarded" => send(guardian, Signal::KILL),
            _ => std::fs::write(file.with_extension("exit"), "").unwrap(),
        }
        assert_eq!(end(next), (Some(0), String::new()), "{name}");
        send(holder.id(), Signal::CONT);
        assert_eq!(end(holder).0, expected, "{name}");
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
    wait_until("the guardian is known", TIMEOUT, || guardian().is_some());
    send(holder.id(), Signal::STOP);
    send(guardian().unwrap(), Signal::KILL);
    holder.kill().unwrap();
    holder.wait().unwrap();
    wait_until("the command ends", TIMEOUT, || !runs(child));

    // The guardian is transparent: the command has the same stdin, and no signal is blocked or ignored.
    let script = r#"echo in | "$0" lock run plain -- sh -c 'cat; exec grep -E "^Sig(Blk|Ign)" /proc/self/status'"#;
    let output = shell(script, &dev).arg(lock(&dev, &[]).get_program()).output().unwrap();
    let plain = shell(r#"echo in; exec grep -E "^Sig(Blk|Ign)" /proc/self/status"#, &dev).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&plain.stdout));
    assert_eq!(run(&dev, &["run", "plain", "--", "/"]).0, Some(126));
    assert!(dev.stop().success());
}

#[test]
fn a_waiter_that_loses_its_place_queues_again() {
    let _place = place();
    let dev = Dev::anywhere(&[]);
    let session = dev.open("holder", 600.0);
    assert_eq!(dev.acquire("busy", &session).status, 200);
    let commands = [&["run", "busy"][..], &["run", "busy", "--also", "other"]];
    let waiters = commands.map(|command| {
        lock(&dev, command).args(["--ttl", "300", "--", "echo", "ran"]).stdout(Stdio::piped()).spawn().unwrap()
    });
    let await_queue = |length: u64| dev.until("/locks/busy", TIMEOUT, |lock| lock.number("queueLength") == length);
    await_queue(2);
    for (signal, length) in [(Signal::STOP, 0), (Signal::CONT, 2)] {
        waiters.iter().for_each(|waiter| send(waiter.id(), signal));
        await_queue(length);
    }
    assert_eq!(run(&dev, &["break", "busy", "--reason", "test"]).0, Some(0));
    for waiter in waiters {
        assert_eq!(end(waiter), (Some(0), "ran\n".to_owned()));
    }
}

#[test]
fn a_command_that_would_wait_for_the_lock_around_it_fails_at_once() {
    let (_place, dev) = (place(), Dev::anywhere(&["--nodes", "1", "--shards", "1"]));
    let nested = |words: &str| {
        let words = words.split(' ').map(|word| if word == "wardlock" { env!("CARGO_BIN_EXE_wardlock") } else { word });
        run(&dev, &words.collect::<Vec<_>>())
    };
    for words in [
        "run a -- wardlock lock run b -- wardlock lock run -w 20 a -- true",
        "run a --also b -- wardlock lock acquire -w 20 b",
        "run c -- wardlock elect run a -- wardlock elect run -w 20 a -- true",
    ] {
        let (code, said) = nested(words);
        assert!(code == Some(1) && said.contains("would never be granted"), "{words}: {code:?} {said}");
    }
    assert_eq!(nested("run a -- wardlock lock run -n a -- true").0, Some(75));
    assert_eq!(nested("run --shared a -- wardlock lock run --shared a -- true").0, Some(0));

    let (_, outdated) = nested("run a -- printenv WARDLOCK_HELD");
    assert!(lock(&dev, &["run", "a", "--", "true"]).env("WARDLOCK_HELD", outdated).status().unwrap().success());
}

#[test]
fn an_outage_is_no_busy_lock_and_does_not_hold_up_a_command_that_was_stopped() {
    let (_place, dev) = (place(), Dev::anywhere(&["--nodes", "1", "--shards", "1", "--processes"]));
    let dir = tempfile::tempdir().unwrap();
    let (holder, _) = begin(&dev, dir.path(), &[], "a", ON_AND_ON);
    let waiter = lock(&dev, &["run", "--ttl", "3", "a", "--", "true"]).stdout(Stdio::piped()).spawn().unwrap();
    dev.until("/locks/a", TIMEOUT, |answer| answer.json()["queueLength"] == 1);
    dev.signal(1, Signal::STOP);
    let stopped = Instant::now();
    send(holder.id(), Signal::TERM);
    assert_eq!(end(holder).0, Some(143));
    assert!(stopped.elapsed() < Duration::from_secs(9), "{:?}", stopped.elapsed());
    assert_eq!(end(waiter).0, Some(1));
    dev.signal(1, Signal::CONT);
}
