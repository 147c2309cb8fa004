//! Services, over HTTP and from a shell. Dead instances expire, and live ones survive leader changes.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::support::{Dev, Signal, TIMEOUT, half_of_the_places, place, wait_until};

/// The TTL of the instances that the test keeps alive itself. It must outlast the delays of a busy machine.
const KEPT: Duration = Duration::from_secs(6);

fn put(dev: &Dev, service: &str, id: &str, bound: &Value) -> crate::support::http::Answer {
    let mut body = json!({"address": "10.0.0.7", "port": 8080, "tags": ["eu"]});
    body.as_object_mut().unwrap().extend(bound.as_object().unwrap().clone());
    dev.call("PUT", &format!("/services/{service}/instances/{id}"), &body.to_string(), &[])
}

/// The ids of a service's instances, or `None` while its shard is unavailable.
fn ids(dev: &Dev, service: &str) -> Option<BTreeSet<String>> {
    let page = dev.get(&format!("/services/{service}?limit=1000"));
    if matches!(page.status, 503 | 504) {
        return None;
    }
    assert_eq!(page.status, 200, "{page:?}");
    let page = page.json();
    let instances = page["instances"].as_array().unwrap();
    Some(instances.iter().map(|one| one["instanceId"].as_str().unwrap().to_owned()).collect())
}

/// A process that keeps an instance registered.
struct Registered {
    child: Child,
}

impl Registered {
    fn start(dev: &Dev, service: &str, id: &str, ttl: &str, more: &[&str]) -> Registered {
        let mut command = Command::new(env!("CARGO_BIN_EXE_wardlock"));
        command.args(["service", "--server", &dev.server(), "register", service, "--id", id]);
        command.args(["--address", "127.0.0.1", "--port", "80", "--listen-timeout", "0", "--ttl", ttl]).args(more);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the binary runs");
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert!(line.contains(id), "{line:?}");
        Registered { child }
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Registers ten instances and keeps the first five alive until `over`. A keep-alive may fail while there is no leader,
/// but it must never find its instance gone.
fn keep_half(dev: &Dev, service: &str, registered: &AtomicUsize, over: &CancellationToken) {
    let mut ids = 0..10;
    while !over.is_cancelled() {
        match ids.next() {
            Some(id) => {
                let put = put(dev, service, &id.to_string(), &json!({"ttl": KEPT.as_secs()}));
                assert_eq!((put.status, put.text("boundTo").as_str()), (201, "ttl"), "{put:?}");
                registered.fetch_add(1, Ordering::Relaxed);
            }
            None => std::thread::sleep(KEPT / 20),
        }
        for id in 0..ids.start.min(5) {
            let beat = dev.post(&format!("/services/{service}/instances/{id}/heartbeat"), &json!({}));
            assert!(matches!(beat.status, 200 | 503 | 504), "{service} {id}: {beat:?}");
        }
    }
}

#[test]
#[ignore = "slow: .ci/night runs it"]
fn dead_instances_expire_and_live_ones_survive_the_loss_of_a_node() {
    let _places = half_of_the_places();
    let dev = Dev::anywhere(&["--shards", "8", "--processes"]);
    let session = dev.open("web-1", 600.0);
    let services = ["web-0", "web-1", "web-2", "web-3"];
    let stays = Registered::start(&dev, "web-0", "stays", "10", &[]);
    let mut dies = Registered::start(&dev, "web-0", "dies", "2", &[]);
    let (registered, over) = (AtomicUsize::new(0), CancellationToken::new());
    std::thread::scope(|scope| {
        // A failed assertion ends the threads, too.
        let _over = over.drop_guard_ref();
        let keepers: Vec<_> =
            services.iter().map(|service| scope.spawn(|| keep_half(&dev, service, &registered, &over))).collect();
        for service in services {
            let put = put(&dev, service, "bound", &json!({"sessionId": session}));
            assert_eq!((put.status, put.text("boundTo").as_str()), (201, "session"), "{put:?}");
        }
        let all = 10 * services.len();
        wait_until("all instances register", TIMEOUT, || registered.load(Ordering::Relaxed) == all);

        let killed = Instant::now();
        dies.child.kill().unwrap();
        let gone = loop {
            assert!(killed.elapsed() < TIMEOUT, "the killed instance stays");
            let Some(there) = ids(&dev, "web-0") else { continue };
            assert!(["stays", "bound", "0"].iter().all(|id| there.contains(*id)), "{there:?}");
            if !there.contains("dies") {
                break killed.elapsed();
            }
            std::thread::sleep(Duration::from_millis(20));
        };
        println!("gone {gone:?} after it was killed");

        // The instances without keep-alives expire, too. The others stay.
        let expected: BTreeSet<String> = ["0", "1", "2", "3", "4", "bound"].map(str::to_owned).into();
        wait_until("the silent instances expire", TIMEOUT, || {
            services[1..].iter().all(|service| ids(&dev, service).as_ref() == Some(&expected))
        });
        assert_eq!(dev.post("/services/web-1/instances/7/heartbeat", &json!({})).status, 404);
        assert_eq!(dev.post("/services/web-1/instances/bound/heartbeat", &json!({})).problem(), "session-bound");

        // A node dies, and with it a third of the leaders.
        dev.signal(2, Signal::KILL);
        let until = Instant::now() + KEPT;
        while Instant::now() < until {
            for there in services[1..].iter().filter_map(|service| ids(&dev, service)) {
                assert_eq!(there, expected);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        assert!(ids(&dev, "web-0").is_some_and(|there| there.contains("stays")));
        over.cancel();
        keepers.into_iter().for_each(|keeper| keeper.join().unwrap());
    });
    dev.close(&session);
    wait_until("all instances expire", TIMEOUT, || {
        services[1..].iter().all(|service| ids(&dev, service).is_some_and(|there| there.is_empty()))
    });
    drop(stays);
}

#[test]
fn the_command_line_registers_lists_watches_and_takes_off() {
    let _place = place();
    let dev = Dev::anywhere(&["--shards", "4"]);
    let run = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_wardlock"));
        let output = command.args(["service", "--server", &dev.server()]).args(args).output().expect("wardlock runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };
    // An instance is registered while its command runs. The command's environment names the instance.
    let script = "echo $WARDLOCK_SERVICE $WARDLOCK_INSTANCE; \"$0\" service show pay -o json --tag eu; exit 7";
    let exe = env!("CARGO_BIN_EXE_wardlock");
    let output = Command::new(exe)
        .args(["service", "--server", &dev.server(), "register", "pay", "--id", "i-1", "--address", "h.example"])
        .args(["--port", "443", "--tag", "eu", "--weight", "3", "--meta", "zone=a", "--", "sh", "-c", script, exe])
        .env("WARDLOCK_SERVER", dev.server())
        .output()
        .unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(7), "{out}");
    let (first, rest) = out.split_once('\n').unwrap();
    assert_eq!(first, "pay i-1");
    let instance = &serde_json::from_str::<Value>(rest).unwrap()["instances"][0];
    assert_eq!((&instance["address"], &instance["weight"]), (&json!("h.example"), &json!(3)), "{instance}");
    assert_eq!(run(&["show", "pay"]).0, Some(1), "the instance ends with its command");

    let mut watch = Command::new(exe)
        .args(["service", "--server", &dev.server(), "watch", "pay", "-o", "json"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    assert_eq!(next(), json!({"service": "pay", "instances": []}));
    let kept = Registered::start(&dev, "pay", "i-2", "600", &["--health", "warning"]);
    let told = next();
    assert_eq!(
        (&told["instances"][0]["instanceId"], &told["instances"][0]["health"]),
        (&json!("i-2"), &json!("warning"))
    );
    let (code, out, _) = run(&["ls", "p"]);
    assert_eq!((code, out.lines().nth(1)), (Some(0), Some("pay      1        1")), "{out}");
    let (code, out, _) = run(&["show", "pay", "--healthy"]);
    assert!(code == Some(0) && out.contains("127.0.0.1:80") && out.contains("warning"), "{out}");
    let (code, out, err) = run(&["deregister", "pay", "i-2"]);
    assert_eq!((code, out.as_str()), (Some(0), "deregistered\n"), "{err}");
    assert_eq!(next(), json!({"service": "pay", "instances": []}));
    watch.kill().unwrap();
    watch.wait().unwrap();
    drop(kept);
    for (args, code, says) in [
        (&["deregister", "pay", "i-2"][..], 1, "instance \"i-2\" of service \"pay\" not found"),
        (&["register", "pay", "--port", "80"], 2, "--address"),
        (&["register", "pay", "--address", "h:80", "--port", "80"], 2, "use --port for the port"),
        (&["register", "pay", "--address", "h", "--port", "0"], 2, "--port"),
        (&["register", "pay", "--address", "h", "--port", "80", "--meta", "x"], 2, "KEY=VALUE"),
        (&["register", "pay", "--address", "h", "--port", "80", "--", "/nowhere/x"], 127, "/nowhere/x"),
    ] {
        let (got, _, err) = run(args);
        assert!(got == Some(code) && err.contains(says), "{args:?}: {got:?} {err}");
    }
}
