//! A gateway at its limit of connections, and under a low limit of open files.

use std::{
    io::Read,
    net::TcpStream,
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::json;

use crate::support::{Dev, exchange, free_port, http::begin, place, unwrapped, wait_until, wardlock};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: &str = "/api/v1/watch?config=x&wait=120";

/// The program under a soft limit of 100 open files, and a hard limit of 400.
fn with_few_files() -> Command {
    let mut command = Command::new("sh");
    command.env_clear().args(["-c", r#"ulimit -Sn 100 && ulimit -Hn 400 && exec "$@""#, "sh"]);
    command.arg(wardlock().get_program());
    command
}

fn soft_limit(pid: u32) -> String {
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).unwrap();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    files.split_whitespace().next().unwrap().to_owned()
}

fn status(port: u16, path: &str) -> Option<u16> {
    exchange(port, "GET", path, b"", &[]).ok().map(|answer| answer.status)
}

/// Sends more polls than the gateway can take. The last one is refused at once.
fn fill(port: u16, polls: usize) -> Vec<TcpStream> {
    let polls: Vec<TcpStream> = (0..polls).map(|_| begin(port, "GET", POLL, b"", &[]).unwrap()).collect();
    let mut refusal = String::new();
    polls.last().unwrap().read_to_string(&mut refusal).unwrap();
    assert!(refusal.starts_with("HTTP/1.1 503") && refusal.contains("too-many-connections"), "{refusal}");
    polls
}

pub(crate) fn doctor_says(port: u16, text: &str) {
    wait_until(&format!("doctor says {text:?}"), TIMEOUT, || {
        let doctor = wardlock().args(["doctor", "--server", &format!("http://127.0.0.1:{port}")]).output().unwrap();
        unwrapped(&String::from_utf8_lossy(&doctor.stdout)).contains(text) && !doctor.status.success()
    });
}

#[test]
fn a_holder_keeps_its_lock_beside_more_connections_than_the_process_has_files() {
    let _place = place();
    let dev = Dev::anywhere_by(with_few_files, &[]);
    assert_eq!(soft_limit(dev.child.id()), "400");
    let session = dev.open("holder", 60.0);
    let lock_id = dev.acquire("a", &session).text("lockId");

    let polls = fill(dev.port, 420);
    let silent: Vec<TcpStream> = (0..50).map(|_| TcpStream::connect(("127.0.0.1", dev.port)).unwrap()).collect();
    assert_eq!(dev.post(&format!("/sessions/{session}/keepalive"), &json!({})).status, 200);
    assert_eq!(status(dev.port, "/livez"), Some(200));
    assert!(dev.get("/readyz").text("detail").contains("limit of connections"));
    let metrics = dev.get("/metrics").body;
    assert!(metrics.contains("wardlock_limit_used_ratio{limit=\"http_connections\"} 1\n"), "{metrics}");
    let open = std::fs::read_dir(format!("/proc/{}/fd", dev.child.id())).unwrap().count();
    assert!(open < 350, "{open} of 400 files are open");
    doctor_says(dev.port, "hard limit of 400 open files");
    assert_eq!(dev.release("a", &lock_id).status, 200);

    drop((polls, silent));
    wait_until("the gateway is ready again", TIMEOUT, || status(dev.port, "/readyz") == Some(200));
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn nodes_and_routers_take_the_setting_and_report_that_they_are_full() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let (port, certs) = (free_port(), dir.path().join("certs"));
    let made = wardlock().args(["certs", "--node", "1=127.0.0.1", "--client", "--dir"]).arg(&certs).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let at = |offset: u16| format!("127.0.0.1:{}", port + offset);
    let mut node = with_few_files();
    node.args(["node", "--bootstrap", "--shards", "1", "--disk-low-mark-mib", "16", "--disk-reserve-mib", "1"]);
    node.args(["--listen-quic", &at(0), "--listen-http", &at(1), "--listen-probes", &at(2)]);
    node.arg("--data-dir").arg(dir.path().join("data")).arg("--certs-hint").arg(&certs);
    let mut router = with_few_files();
    router.args(["router", "--seed", &at(0), "--http", &at(3), "--listen-probes", &at(4)]);
    let mut running = Vec::new();
    for (mut command, http, connections) in [(node, port + 1, 16), (router, port + 3, 24)] {
        command.args(["--http-connections", &connections.to_string(), "--certs"]).arg(&certs).stderr(Stdio::null());
        let process = Killed(command.spawn().unwrap());
        wait_until("it is ready", TIMEOUT, || status(http + 1, "/readyz") == Some(200));
        assert_eq!(soft_limit(process.0.id()), "400");
        let _polls = fill(http, connections);
        assert_eq!((status(http + 1, "/readyz"), status(http, "/livez")), (Some(503), Some(200)));
        doctor_says(port + 1, &format!("limit of {connections} connections"));
        running.push(process);
    }
}
