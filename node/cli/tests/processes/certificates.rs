//! Certificates of another CA than `wardlock certs` makes, and what a cluster says about its certificates.

use std::{
    fs,
    path::Path,
    process::Output,
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth},
    IsCa, KeyPair, PKCS_ECDSA_P384_SHA384,
};

use crate::support::{Dev, place, wardlock};

const DAY: Duration = Duration::from_secs(86_400);

type Ca = CertifiedIssuer<'static, KeyPair>;

fn ca(name: &str, above: Option<&Ca>) -> Ca {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    match above {
        Some(above) => CertifiedIssuer::signed_by(params, key, above).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn print_config(certs: &Path) -> Output {
    let mut command = wardlock();
    command.args(["node", "--bootstrap", "--node", "1", "--print-config", "--certs"]).arg(certs);
    command.arg("--data-dir").arg(certs.join("data")).output().unwrap()
}

#[track_caller]
fn assert_refused(output: &Output, cause: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(cause), "{cause}: {said}");
}

#[test]
fn a_certificate_that_peers_would_refuse_fails_the_configuration_with_its_cause() {
    let dir = tempfile::tempdir().unwrap();
    let root = ca("root", None);
    let intermediate = ca("issuing", Some(&root));
    let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
    let issue = |by: &Ca, change: fn(&mut CertificateParams)| {
        let mut params = CertificateParams::new(["node-1.wardlock".to_owned()]).unwrap();
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        change(&mut params);
        params.signed_by(&key, by).unwrap()
    };
    let check = |chain: &[u8], key: &[u8]| {
        for (file, content) in [("ca.pem", root.pem().as_bytes()), ("node-1.pem", chain), ("node-1.key", key)] {
            fs::write(dir.path().join(file), content).unwrap();
        }
        print_config(dir.path())
    };
    let (below, own_key) = (issue(&intermediate, |_| ()).pem(), key.serialize_pem());
    assert!(check((below.clone() + &intermediate.pem()).as_bytes(), own_key.as_bytes()).status.success());
    for (chain, cause) in [
        (issue(&root, |it| it.extended_key_usages = vec![ServerAuth]).pem(), "lacks the extended key usage clientAuth"),
        (issue(&root, |it| it.extended_key_usages = vec![ClientAuth]).pem(), "lacks the extended key usage serverAuth"),
        (issue(&root, |it| it.not_after = (SystemTime::now() - DAY).into()).pem(), "has expired"),
        (issue(&root, |it| it.not_before = (SystemTime::now() + DAY).into()).pem(), "not valid yet"),
        (issue(&root, |it| it.subject_alt_names.clear()).pem(), "needs the DNS name node-1.wardlock"),
        (issue(&ca("root", None), |_| ()).pem(), "from another CA"),
        (below, "the issuer \"CN=issuing\" is not in the CA file; if it is an intermediate"),
    ] {
        assert_refused(&check(chain.as_bytes(), own_key.as_bytes()), cause);
    }
    let good = issue(&root, |_| ());
    assert_refused(&check(good.der(), &KeyPair::generate().unwrap().serialize_der()), "key does not match");
    // The ids of the two curves differ in their last byte.
    let on_p521 = |der: &[u8]| {
        let at = der.windows(5).position(|id| id == [0x2b, 0x81, 0x04, 0x00, 0x22]).unwrap();
        [&der[..at + 4], &[0x23], &der[at + 5..]].concat()
    };
    assert_refused(&check(&on_p521(good.der()), &on_p521(&key.serialize_der())), "P-521, which is not supported");
}

#[test]
fn certs_signs_with_a_sec1_key_of_the_second_ca_in_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let (other, own) = (ca("other", None), ca("own", None));
    let sec1 = yasna::parse_der(&own.key().serialize_der(), |reader| {
        reader.read_sequence(|pkcs8| {
            pkcs8.next().read_u8()?;
            pkcs8.next().read_der()?;
            pkcs8.next().read_bytes()
        })
    });
    fs::write(dir.path().join("ca.key"), sec1.unwrap()).unwrap();
    let sign = |cas: String| {
        fs::write(dir.path().join("ca.pem"), cas).unwrap();
        wardlock().args(["certs", "--node", "1", "--dir"]).arg(dir.path()).output().unwrap()
    };
    assert_refused(&sign(other.pem()), "ca.key: the key does not match");
    assert!(sign(other.pem() + &own.pem()).status.success());
    assert!(print_config(dir.path()).status.success());
}

#[test]
fn a_healthy_start_logs_no_warning_about_connections() {
    let _place = place();
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), &["--processes", "--shards", "2"]);
    // A client that names a node twice makes a connection that it does not need.
    let seeds = [dev.seeds(), dev.seeds()].concat().join(",");
    let mut list = wardlock();
    list.args(["lock", "ls", "--server", &seeds, "--certs"]).arg(dir.path().join("certs"));
    assert!(list.output().unwrap().status.success());
    assert!(dev.stop().success());
    for node in 1..=3 {
        let log = fs::read_to_string(dir.path().join(format!("node-{node}.log"))).unwrap();
        // While all nodes stop at once, two of them can briefly disagree about the last start of the third.
        let (running, _) = log.split_once("draining").unwrap_or((&log, ""));
        assert!(running.contains("listens at") && !running.contains("refused a connection"), "{log}");
    }
}
