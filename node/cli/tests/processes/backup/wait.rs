//! The length of a restore's wait, and the cap on TTLs that bounds it.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use serde_json::{Value, json};

use super::{file, parse, remote};
use crate::support::fleet::Fleet;

fn start(flags: &str) -> Fleet {
    let mut fleet = Fleet::unstarted();
    fs::write(file(&fleet, "capped.toml"), "max_session_ttl_s = \"2m\"").unwrap();
    fleet.start(1, &format!("--bootstrap --redis-listen {} {flags}", fleet.address(9)));
    fleet.settle(1, 1);
    fleet
}

fn redis(fleet: &Fleet, command: &str) -> String {
    let (mut stream, mut reply) = (TcpStream::connect(fleet.address(9)).unwrap(), String::new());
    stream.write_all(format!("{command}\r\n").as_bytes()).unwrap();
    BufReader::new(stream).read_line(&mut reply).unwrap();
    reply.trim_end().to_owned()
}

#[test]
fn a_restore_waits_for_redis_locks_and_not_for_the_sessions_of_gateways() {
    let fleet = start("--data-dir d1");
    let instance = json!({"address": "10.0.0.1", "port": 80, "ttl": 7_200});
    let registered = fleet.http(1, "PUT", "/services/web/instances/a", &instance);
    assert!(matches!(registered.status, 200 | 201), "{registered:?}");
    for (command, wait, lock) in [
        ("SET job v NX EX 900", 900.0, json!("job")),
        ("DEL job", 60.0, Value::Null),
        ("SET endless v NX", 86_400.0, json!("endless")),
    ] {
        assert!(matches!(&*redis(&fleet, command), "+OK" | ":1"), "{command}");
        let saved = parse(&remote(&fleet, "backup save b -o json"));
        assert_eq!((&saved["restoreWait"], &saved["longestTtlSession"]["lockName"]), (&json!(wait), &lock));
    }
    assert!(fleet.ok("backup inspect b").contains("(redis) held \"endless\""));
    // The drill's comparison, on a cluster without values.
    assert!(remote(&fleet, "backup apply b --prefix= --prune --dry-run").starts_with("0 to create"));
}

#[test]
fn no_client_gets_a_ttl_above_the_cap() {
    let fleet = start("--data-dir d1 --config capped.toml");
    let open = |ttl: f64| fleet.http(1, "POST", "/sessions", &json!({"clientId": "redis", "ttl": ttl}));
    assert_eq!(open(120.0).status, 201);
    let refused = open(120.001);
    assert!(refused.status == 422 && refused.body.contains("at most 120 s"), "{refused:?}");
    assert!(fleet.fails(&format!("lock run job --ttl 121 {} -- true", fleet.at(1))).contains("max_session_ttl_s"));
    for cap in ["0", "25h"] {
        let said = fleet.fails(&format!("node --config capped.toml --max-session-ttl-s {cap}"));
        assert!(said.contains("max_session_ttl_s: must be between"), "{said}");
    }
}
