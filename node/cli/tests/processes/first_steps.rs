//! Mistakes and shortcuts of a first installation.

use std::{path::Path, process::Command};

use crate::support::{Dev, place, wardlock};

/// Runs a command that must succeed, and returns its stderr.
#[track_caller]
fn warnings(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{command:?}: {said}");
    said
}

fn init(dir: &Path, hosts: &str) -> String {
    warnings(wardlock().args(["init", hosts, "--dir"]).arg(dir))
}

#[test]
fn the_files_of_init_pass_the_check_where_they_are() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(init(dir.path(), "a.test,192.0.2.2,2001:db8::3"), "");
    for host in ["a.test", "192.0.2.2", "2001:db8::3"] {
        let file = dir.path().join("hosts").join(host).join("wardlock.toml");
        warnings(wardlock().args(["node", "--check", "--config"]).arg(file));
    }
    assert!(init(&dir.path().join("two"), "a.test,b.test").contains("replicas = 1"));
}

#[test]
fn a_value_that_should_be_json_and_is_not_gets_a_warning() {
    let _place = place();
    let dev = Dev::anywhere(&[]);
    let set =
        |arguments: &[&str]| warnings(wardlock().args(["config", "set", "--server", &dev.server()]).args(arguments));
    assert_eq!(set(&["limits", r#"{"limit": 2}"#, "--type", "Application/JSON; charset=utf-8"]), "");
    assert!(set(&["limits", r#"{"limit": 2,}"#]).contains("not valid JSON"));
    assert!(set(&["other.json", "\u{feff}{}"]).contains("byte order mark"));
    assert_eq!(set(&["text", "{,"]), "");
}

#[test]
fn only_an_insecure_cluster_hands_out_its_client_certificate() {
    let _place = place();
    assert!(Dev::anywhere(&["--nodes", "1"]).get("/cluster").json().get("clientCertificate").is_none());
    let dev = Dev::anywhere(&["--nodes", "1", "--insecure"]);
    let cluster = dev.get("/cluster").json();
    assert!(cluster["clientCertificate"]["key"].is_string() && cluster.get("certs").is_none(), "{cluster}");
    warnings(wardlock().args(["lock", "run", "--server", &dev.server(), "a", "--", "true"]));
}
