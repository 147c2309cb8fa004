//! What `doctor` and `can-stop` say about real nodes, and the manual's repairs on a cluster that the manual installed.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use rustix::process::Signal;
use serde_json::Value;

use crate::support::{Dev, SLOW_RAFT, TIMEOUT, free_port, place, send, unwrapped, wait_until, wardlock};

fn deploy(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy").join(file)).unwrap()
}

/// The shell blocks below a heading of OPERATIONS.md.
fn blocks(heading: &str) -> Vec<String> {
    let page = deploy("OPERATIONS.md");
    let section = page.split_once(&format!("# {heading}\n")).unwrap().1.split("\n#").next().unwrap();
    section.split("```sh server\n").skip(1).map(|rest| rest.split("```").next().unwrap().to_owned()).collect()
}

/// The exit status and the output of a command.
fn finish(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// The hosts of the manual, each as a directory and a port of this machine.
struct Hosts {
    dir: tempfile::TempDir,
    port: u16,
    flags: &'static [&'static str],
    running: BTreeMap<u16, Child>,
}

impl Hosts {
    fn install(flags: &'static [&'static str]) -> Hosts {
        let mut hosts = Hosts { dir: tempfile::tempdir().unwrap(), port: free_port(), flags, running: BTreeMap::new() };
        let names = (1..=4).map(|n| format!("--node={n}=localhost"));
        assert_eq!(finish(wardlock().args(["certs", "--client", "--dir"]).arg(hosts.certs()).args(names)).0, 0);
        for n in 1..=4 {
            fs::create_dir_all(hosts.root(n).join("etc")).unwrap();
            fs::write(hosts.root(n).join("etc/wardlock.toml"), hosts.adapt(n, &deploy("wardlock.example.toml")))
                .unwrap();
            fs::write(hosts.root(n).join("etc/wardlock.env"), format!("WARDLOCK_NODE={n}\n")).unwrap();
        }
        (1..=3).for_each(|n| hosts.start(n));
        hosts
    }

    fn certs(&self) -> PathBuf {
        self.dir.path().join("certs")
    }

    fn root(&self, n: u16) -> PathBuf {
        self.dir.path().join(format!("wl{n}"))
    }

    /// Replaces the paths and addresses of a host by those on this machine.
    fn adapt(&self, n: u16, text: &str) -> String {
        let (root, at) = (self.root(n), |n: u16| format!("127.0.0.1:{}", self.port + n));
        let text = (1..=4).fold(text.to_owned(), |text, n| text.replace(&format!("wl{n}.example.net:7401"), &at(n)));
        text.replace("/etc/wardlock/certs", self.certs().to_str().unwrap())
            .replace("/etc/wardlock", root.join("etc").to_str().unwrap())
            .replace("/var/lib/wardlock", root.join("data").to_str().unwrap())
            .replace("0.0.0.0:7401", &at(n))
            .replace("127.0.0.1:7400", &at(n))
            .replace("127.0.0.1:7409", &at(n + 4))
    }

    /// Starts a node as its unit does.
    fn start(&mut self, n: u16) {
        let variables = fs::read_to_string(self.root(n).join("etc/wardlock.env")).unwrap();
        let mut node = wardlock();
        node.args(["node", "--config"]).arg(self.root(n).join("etc/wardlock.toml")).args(self.flags).envs(SLOW_RAFT);
        node.envs(variables.lines().filter_map(|line| line.split_once('='))).stdin(Stdio::null()).stderr(Stdio::null());
        self.running.insert(n, node.spawn().unwrap());
    }

    fn kill(&mut self, n: u16) {
        let mut node = self.running.remove(&n).unwrap();
        node.kill().unwrap();
        node.wait().unwrap();
    }

    fn signal(&self, n: u16, signal: Signal) {
        send(self.running[&n].id(), signal);
    }

    /// Waits until a node has stopped cleanly, and returns its number.
    fn next_exit(&mut self) -> u16 {
        let mut ended = None;
        wait_until("a node stops", TIMEOUT, || {
            ended = self.running.iter_mut().find_map(|(n, node)| Some((*n, node.try_wait().unwrap()?)));
            ended.is_some()
        });
        let (n, status) = ended.unwrap();
        assert!(status.success(), "node {n}: {status}");
        self.running.remove(&n);
        n
    }

    /// Gives all hosts the example's configuration, with or without node 4 in `peers`.
    fn list_node_4(&self, is_listed: bool) {
        let table = if is_listed { "\n[peers]\n4 = \"wl4.example.net:7401\"" } else { "\n[peers]" };
        let text = deploy("wardlock.example.toml").replace("\n[peers]", table);
        (1..=4).for_each(|n| fs::write(self.root(n).join("etc/wardlock.toml"), self.adapt(n, &text)).unwrap());
    }

    /// Runs a block of the manual on a host. This machine has neither the unit nor its user.
    fn follow(&mut self, n: u16, block: &str) {
        let program = env!("CARGO_BIN_EXE_wardlock");
        let stubs =
            format!("wardlock() {{ '{program}' \"$@\"; }}; systemctl() {{ echo \"unit $1\"; }}; chown() {{ :; }}");
        let script = format!("{stubs}\n{}", self.adapt(n, block));
        let (status, said) = finish(Command::new("sh").args(["-ec", &script]).current_dir(self.root(n)));
        assert_eq!(status, 0, "{block}{said}");
        if said.contains("unit start") || said.contains("unit enable") {
            self.start(n);
        }
    }

    fn run(&self, words: &str) -> (i32, String) {
        let server = format!("127.0.0.1:{}", self.port + 1);
        finish(wardlock().args(words.split(' ')).env("WARDLOCK_SERVER", server).env("WARDLOCK_CERTS", self.certs()))
    }

    /// Repeats a command until it has this status and its output contains `text`.
    fn until(&self, words: &str, status: i32, text: &str) -> String {
        let mut said = String::new();
        wait_until(&format!("`{words}` says {text:?}"), TIMEOUT, || {
            let ended;
            (ended, said) = self.run(words);
            println!("{words}: {ended}: {said}");
            ended == status && unwrapped(&said).contains(text)
        });
        said
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for node in self.running.values_mut() {
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

#[test]
fn the_manual_repairs_and_grows_the_cluster_that_it_installed() {
    let _place = place();
    let mut hosts = Hosts::install(&[]);
    hosts.until("config set greeting hello", 0, "");
    hosts.until("cluster can-stop 2 --wait", 0, "node 2 can stop");
    assert_eq!(
        hosts.run("cluster can-stop 9"),
        (2, "wardlock: the cluster has no node 9; its nodes are 1, 2, 3\n".into())
    );

    hosts.kill(3);
    assert_eq!(hosts.run("cluster wait --nodes 3 --timeout 1").0, 1, "the last report of node 3 is still fresh");
    let (status, said) = hosts.run("cluster can-stop 2 -o json");
    let answer: Value = serde_json::from_str(&said).unwrap();
    assert_eq!((status, &answer["canStop"]), (1, &Value::Bool(false)), "{said}");
    assert!(said.contains("node 3 is unreachable"), "{said}");

    hosts.kill(2);
    for n in [2, 3] {
        fs::remove_dir_all(hosts.root(n).join("data")).unwrap();
        hosts.start(n);
    }
    let said = hosts.until("doctor", 1, "the data is missing on nodes 2, 3");
    assert!(said.contains("wardlock cluster recover") && !said.contains("unreachable"), "{said}");
    assert!(said.lines().all(|line| line.chars().count() <= 100), "{said}");

    (1..=3).for_each(|n| hosts.kill(n));
    let [inspect, recover, rejoin] = &blocks("Recover from a lost majority")[..] else { panic!("three blocks") };
    for (n, block) in [(1, inspect), (1, recover), (2, rejoin), (3, rejoin)] {
        hosts.follow(n, block);
    }
    hosts.until("cluster wait --nodes 3 --timeout 1m", 0, "no moves are in progress");
    hosts.until("cluster can-stop 1 --wait --timeout 1m", 0, "node 1 can stop");
    assert_eq!(hosts.run("config get greeting").1.trim(), "hello");

    hosts.follow(4, &blocks("Add a node")[1]);
    hosts.until("cluster show", 0, "4 of 4 are reachable");
}

#[test]
fn nodes_that_are_told_to_stop_together_take_turns() {
    let _place = place();
    let mut hosts = Hosts::install(&["--safe-stop"]);
    hosts.until("cluster wait --nodes 3 --timeout 1m", 0, "");
    [2, 3].into_iter().for_each(|n| hosts.signal(n, Signal::TERM));
    let first = hosts.next_exit();
    let second = if first == 2 { 3 } else { 2 };
    hosts.signal(second, Signal::TERM);
    hosts.until("doctor", 1, "it is waiting to stop");
    hosts.until("config set greeting hello", 0, "");

    hosts.start(first);
    assert_eq!(hosts.next_exit(), second);
    hosts.signal(first, Signal::INT);
    assert_eq!(hosts.next_exit(), first);
}

#[test]
fn the_members_follow_the_configuration_file() {
    let _place = place();
    let mut hosts = Hosts::install(&["--safe-stop", "--sync-members"]);
    hosts.until("cluster wait --nodes 3 --timeout 1m", 0, "");
    hosts.list_node_4(true);
    hosts.start(4);
    hosts.until("cluster wait --nodes 4 --timeout 1m", 0, "");

    hosts.list_node_4(false);
    hosts.signal(4, Signal::TERM);
    assert_eq!(hosts.next_exit(), 4);
    hosts.until("cluster wait --nodes 3 --timeout 1m", 0, "");

    hosts.list_node_4(true);
    hosts.until("cluster drain 4", 1, "there is no node 4");
    hosts.start(4);
    hosts.until("cluster wait --nodes 4 --timeout 1m", 0, "");
}

#[test]
fn the_doctor_names_a_limit_that_is_nearly_full() {
    let _place = place();
    let dev = Dev::anywhere(&["--nodes", "1", "--shards", "1"]);
    let session = dev.open("leaky", 600.0);
    for first in (0..8_064).step_by(64) {
        let locks: Vec<Value> =
            (first..first + 64).map(|n| serde_json::json!({ "lockName": format!("n{n}") })).collect();
        let acquired = dev.post("/locks:acquire", &serde_json::json!({ "sessionId": session, "locks": locks }));
        assert_eq!(acquired.status, 200, "{acquired:?}");
    }
    let (status, said) = finish(wardlock().args(["doctor", "--server", &dev.server()]));
    assert!(
        status == 1 && unwrapped(&said).contains("the limit `locks_per_session` is 81 % full in shard 1"),
        "{status}: {said}"
    );
}
