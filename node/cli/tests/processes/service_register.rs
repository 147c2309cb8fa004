//! The life of an instance under `wardlock service register`: it is healthy exactly while it can serve.
//!
//! The tests open the port themselves, so that they decide when the command seems to listen.

use std::{
    fs,
    net::TcpListener,
    process::{Child, Stdio},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Dev, Signal, TIMEOUT, free_port, place, runs, send, wait_until, wardlock};

const INSTANCE: &str = "/services/web/instances/i";
const ON_AND_ON: &str = "while :; do sleep 0.05; done";

/// `service register` with a script as its command.
struct Server {
    child: Child,
    dir: TempDir,
}

impl Server {
    /// Starts it, and waits until the script has run `setup`.
    fn start(dev: &Dev, port: u16, options: &str, setup: &str) -> Server {
        let dir = tempfile::tempdir().unwrap();
        let words = format!("service register web --id i --address 127.0.0.1 --port {port} {options}");
        let script = format!("{setup}\necho $$ > pid\n{ON_AND_ON}");
        let mut command = wardlock();
        command.args(words.split_whitespace()).args(["--", "sh", "-c", &script]);
        command.env("WARDLOCK_SERVER", dev.server()).current_dir(&dir).stdin(Stdio::null());
        let child = command.stderr(fs::File::create(dir.path().join("stderr")).unwrap()).spawn().unwrap();
        let server = Server { child, dir };
        server.wait_for("pid", "\n");
        server
    }

    /// Waits until a file contains `text`, and returns all of it.
    fn wait_for(&self, file: &str, text: &str) -> String {
        let read = || fs::read_to_string(self.dir.path().join(file)).unwrap_or_default();
        wait_until(&format!("{file} has {text:?}"), TIMEOUT, || read().contains(text));
        read()
    }

    fn command(&self) -> u32 {
        self.wait_for("pid", "\n").trim().parse().unwrap()
    }

    fn stop(&mut self, signal: Signal) -> Option<i32> {
        send(self.child.id(), signal);
        self.child.wait().unwrap().code()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn cluster() -> Dev {
    Dev::anywhere(&["--nodes", "1", "--shards", "1"])
}

/// Waits until a field of the instance has this value, and returns the instance.
fn until(dev: &Dev, field: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    dev.until(INSTANCE, TIMEOUT, |answer| answer.json()[field] == value).json()
}

#[test]
fn an_instance_is_healthy_only_while_its_port_is_open_and_its_command_runs() {
    let (_place, dev, port) = (place(), cluster(), free_port());
    let listen = || TcpListener::bind(("127.0.0.1", port)).unwrap();
    let server = Server::start(&dev, port, "--health warning", "");
    assert_eq!(dev.get(INSTANCE).text("health"), "critical");
    let listener = listen();
    until(&dev, "health", "warning");
    drop(listener);
    until(&dev, "health", "critical");
    let _listener = listen();
    until(&dev, "health", "warning");

    send(server.command(), Signal::STOP);
    until(&dev, "health", "critical");
    send(server.command(), Signal::CONT);
    until(&dev, "health", "warning");

    send(server.command(), Signal::KILL);
    dev.until(INSTANCE, TIMEOUT, |answer| answer.status == 404);
}

#[test]
fn a_command_that_never_opens_the_port_is_listed_after_the_timeout() {
    let (_place, dev) = (place(), cluster());
    let server = Server::start(&dev, free_port(), "--listen-timeout 0.2", "");
    until(&dev, "health", "passing");
    server.wait_for("stderr", "--listen-timeout");
}

#[test]
fn an_instance_is_removed_before_its_command_has_stopped_but_not_for_a_reload() {
    let (_place, dev) = (place(), cluster());
    // The command drains until the test lets it go.
    let setup =
        "trap 'echo reload > got' HUP; trap 'echo stop > got; until [ -e go ]; do sleep 0.05; done; exit 3' TERM";
    let mut server = Server::start(&dev, free_port(), "--listen-timeout 0 --ttl 600", setup);
    send(server.child.id(), Signal::HUP);
    server.wait_for("got", "reload");
    assert_eq!(dev.get(INSTANCE).text("health"), "passing");

    send(server.child.id(), Signal::TERM);
    server.wait_for("got", "stop");
    dev.until(INSTANCE, TIMEOUT, |answer| answer.status == 404);
    fs::write(server.dir.path().join("go"), "").unwrap();
    assert_eq!(server.child.wait().unwrap().code(), Some(3));
}

#[test]
fn an_instance_is_removed_while_the_processes_that_its_command_left_are_stopped() {
    let (_place, dev) = (place(), cluster());
    let setup = format!("(trap '' TERM; echo ready > left; {ON_AND_ON}) &");
    let mut server = Server::start(&dev, free_port(), "--listen-timeout 0 --ttl 600", &setup);
    server.wait_for("left", "ready");
    send(server.command(), Signal::KILL);
    dev.until(INSTANCE, TIMEOUT, |answer| answer.status == 404);
    assert!(!server.wait_for("stderr", "left processes running").contains("killing it"));
    assert_eq!(server.child.wait().unwrap().code(), Some(137));
}

#[test]
fn an_id_returns_to_its_earlier_owner_but_not_after_an_operator_has_removed_it() {
    let (_place, dev, port) = (place(), cluster(), free_port());
    let first = Server::start(&dev, port, "--listen-timeout 0", "");
    let mut second = Server::start(&dev, port + 1, "--listen-timeout 0", "");
    first.wait_for("stderr", "another process has registered this instance id");
    assert_eq!(dev.get(INSTANCE).json()["port"], port + 1);
    assert_eq!(second.stop(Signal::TERM), Some(143));
    until(&dev, "port", port);

    assert_eq!(dev.call("DELETE", INSTANCE, "", &[]).status, 200);
    first.wait_for("stderr", "is not registered again");
    assert_eq!((dev.get(INSTANCE).status, runs(first.command())), (404, true));
}

#[test]
fn an_instance_returns_after_an_outage_and_its_command_can_be_stopped_in_one() {
    let (_place, dev) = (place(), Dev::anywhere(&["--nodes", "1", "--shards", "1", "--processes"]));
    let mut server = Server::start(&dev, free_port(), "--listen-timeout 0 --ttl 3", "");
    let (session, command) = (dev.get(INSTANCE).text("sessionId"), server.command());
    dev.signal(1, Signal::STOP);
    server.wait_for("stderr", "the session was lost");
    dev.signal(1, Signal::CONT);
    dev.until(INSTANCE, TIMEOUT, |answer| answer.status == 200 && answer.text("sessionId") != session);

    dev.signal(1, Signal::STOP);
    send(server.child.id(), Signal::TERM);
    wait_until("the command ends", TIMEOUT, || !runs(command));
    dev.signal(1, Signal::CONT);
    assert_eq!(server.child.wait().unwrap().code(), Some(143));
    dev.until(INSTANCE, TIMEOUT, |answer| answer.status == 404);
}

#[test]
fn a_killed_cli_leaves_neither_its_command_nor_its_instance() {
    let (_place, dev) = (place(), cluster());
    let mut server = Server::start(&dev, free_port(), "--listen-timeout 0 --ttl 2", "");
    server.stop(Signal::KILL);
    wait_until("the command ends", TIMEOUT, || !runs(server.command()));
    dev.until(INSTANCE, TIMEOUT, |answer| answer.status == 404);
}
