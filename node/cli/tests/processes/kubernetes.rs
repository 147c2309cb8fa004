//! Tests of the Helm chart's features that need no API server. `deploy/tests/kubernetes` tests the rest.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use wardlock_link::tls::Identity;
use wardlock_node::certs::{Authority, Bundle, Holder, Wanted, make_ca};
use wardlock_placement::NodeId;

use crate::support::wardlock;

const DAY: Duration = Duration::from_secs(86_400);

/// Renews the 90-day certificate of node 1 as if `days` had passed, and returns the files that have changed.
fn renew(authority: &Authority, bundle: &mut Bundle, hosts: &[&str], days: u32) -> Vec<String> {
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    let wanted = [Wanted::new(Holder::Node(NodeId(1)), &hosts)];
    let changes = authority.renewals(bundle, &wanted, 90 * DAY, SystemTime::now() + days * DAY).unwrap();
    bundle.extend(changes.clone());
    Identity::from_pem(&bundle["ca.pem"], &bundle["node-1.pem"], &bundle["node-1.key"]).unwrap().check().unwrap();
    changes.into_keys().collect()
}

#[test]
fn a_renewal_comes_in_the_last_third_and_keeps_the_key_and_the_hosts() {
    let (ca, bundle) = (make_ca("a", 999 * DAY).unwrap(), &mut Bundle::new());
    let hosts = ["Old.example", "192.0.2.1", "2001:db8:0::1"];
    assert_eq!(renew(&ca, bundle, &hosts, 0), ["ca.pem", "node-1.key", "node-1.pem"]);
    assert!(renew(&ca, bundle, &hosts, 59).is_empty());
    assert_eq!(renew(&ca, bundle, &[], 61), ["node-1.pem"]);
    assert_eq!(renew(&ca, bundle, &[], 200), ["node-1.pem"]);
    assert_eq!(renew(&ca, bundle, &["new.example"], 0), ["node-1.pem"]);
    assert!(renew(&ca, bundle, &hosts, 0).is_empty());
    bundle.remove("node-1.key");
    assert_eq!(renew(&ca, bundle, &[], 0), ["node-1.key", "node-1.pem"]);
}

#[test]
fn a_new_ca_signs_only_after_the_cluster_trusts_it() {
    let [old, new] = [(); 2].map(|()| make_ca("Wardlock", 999 * DAY).unwrap());
    let both = old.issued().certificate.clone() + &new.issued().certificate;
    let with_key_of = |ca: &Authority| Authority::from_pem(&both, ca.issued().key()).unwrap();
    let bundle = &mut Bundle::new();
    renew(&old, bundle, &[], 0);
    let early = with_key_of(&new).renewals(bundle, &[], DAY, SystemTime::now()).unwrap_err();
    assert!(early.to_string().contains("does not trust"), "{early}");
    assert_eq!(renew(&with_key_of(&old), bundle, &[], 0), ["ca.pem"]);
    assert_eq!(renew(&with_key_of(&new), bundle, &[], 0), ["node-1.pem"]);
    assert_eq!(renew(&new, bundle, &[], 0), ["ca.pem"]);
}

#[test]
fn the_key_can_be_apart_from_the_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let output = wardlock().current_dir(&dir).args(line.split(' ')).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    run("certs --dir certs --node 1 --node 2");
    fs::rename(dir.path().join("certs/node-1.key"), dir.path().join("own.key")).unwrap();
    fs::write(dir.path().join("node.toml"), "key_file = 'own.key'").unwrap();
    for (flag, expected) in [
        ("--config node.toml", "key_file = \"own.key\""),
        ("--config node.toml --key-file none.key", "key_file: cannot read none.key"),
        ("--key-file certs/node-2.key", "does not match the certificate"),
    ] {
        let said = run(&format!("node --bootstrap --node 1 --certs certs --data-dir data --print-config {flag}"));
        assert!(said.contains(expected), "{flag}: {said}");
    }
}

#[test]
fn a_job_outside_a_pod_says_so() {
    let output = wardlock().env_clear().args(["kubernetes", "access", "access.toml"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("runs only in a pod"));
}
