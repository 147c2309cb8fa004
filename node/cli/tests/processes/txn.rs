//! Transactions, over HTTP and from a shell.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Dev, fleet::Fleet, place};

#[test]
fn a_transaction_over_all_shards_may_have_four_mebibytes() {
    let mut fleet = Fleet::unstarted();
    let peers: Vec<String> = (1..=3).map(|node| format!("{node}={}", fleet.address(node))).collect();
    // A busy node paces large writes, and an unoptimized one then misses the transaction's deadline.
    for node in 1..=3 {
        fleet.start(node, &format!("--peers {} --data-dir d{node} --background-percent 100", peers.join(",")));
    }
    fleet.settle(1, 3);
    let token = fleet.token(1, "orders");
    let holds = |token: u64| json!({"lock": "orders", "fencingToken": token});
    let txn = |body: &Value| fleet.http(1, "POST", "/txn", body);
    let value = |n: usize| char::from(b'a' + n as u8).to_string().repeat(1_040_000);
    // First across all shards, then within one shard.
    for paths in [["a", "b", "c", "d"], ["{x}a", "{x}b", "{x}c", "{x}d"]] {
        let puts: Vec<Value> =
            paths.iter().enumerate().map(|(n, path)| json!({"op": "put", "path": path, "value": value(n)})).collect();
        let done = txn(&json!({"compare": [holds(token)], "success": puts}));
        assert_eq!((done.status, &done.json()["branch"]), (200, &json!("success")), "{:.300}", done.body);
        let gets: Vec<Value> = paths.iter().map(|path| json!({"op": "get", "path": path})).collect();
        let read = txn(&json!({"compare": [holds(token + 1)], "failure": gets}));
        assert_eq!((read.status, &read.json()["branch"]), (200, &json!("failure")), "{:.300}", read.body);
        for (n, result) in read.json()["results"].as_array().unwrap().iter().enumerate() {
            assert_eq!(result["version"], 1);
            assert!(result["value"].as_str() == Some(&value(n)), "{} has another value", paths[n]);
        }
    }
    let gets: Vec<Value> = ["a", "b", "c", "d", "{x}a"].iter().map(|path| json!({"op": "get", "path": path})).collect();
    assert_eq!(txn(&json!({"success": gets})).status, 413, "the reads exceed the size limit");
}

#[test]
fn the_command_line_takes_options_or_a_document() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), &["--shards", "4"]);
    let run = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_wardlock"))
            .args(["txn", "--server", &dev.server()])
            .args(args)
            .output()
            .expect("the binary runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };
    let (code, out, err) = run(&["--expect", "a=0", "--put", "a=1", "--put", "b=x=y", "--get", "c"]);
    let said = "all comparisons succeeded\nc  no value\na  version 1: written\nb  version 1: written\n";
    assert_eq!((code, out.as_str()), (Some(0), said), "{err}");
    let (code, out, err) = run(&["--expect", "a=0", "--put", "a=2", "--or-get", "b"]);
    assert_eq!((code, out.as_str()), (Some(3), "a comparison failed\nb  version 1: x=y\n"), "{err}");
    let file = dir.path().join("txn.json");
    let document = json!({"compare": [{"path": "a", "value": "1"}], "success": [{"op": "delete", "path": "a"}]});
    std::fs::write(&file, document.to_string()).unwrap();
    let (code, out, err) = run(&["-o", "json", file.to_str().unwrap()]);
    assert_eq!(code, Some(0), "{err}");
    let done: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(done, json!({"branch": "success", "results": [{"op": "delete", "path": "a", "version": 2}]}));
    std::fs::write(&file, r#"{"success": [{"op": "add", "path": "a"}]}"#).unwrap();
    for (args, says) in
        [(&[file.to_str().unwrap()][..], "op: must be"), (&[], "required"), (&["--put", "a"], "PATH=VALUE")]
    {
        let (code, _, err) = run(args);
        assert!(code == Some(2) && err.contains(says), "{args:?}: {err}");
    }
}
