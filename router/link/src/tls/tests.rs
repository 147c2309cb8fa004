//! Tests of handshakes, and of files that are replaced one after another.

use std::{fs, path::Path, time::SystemTime};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use rustls::{ClientConnection, ServerConnection, crypto::ring::kx_group};
use wardlock_placement::NodeId;

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new(name: &str, days: u32) -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = (SystemTime::now() + days * DAY).into();
        Authority(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Issues a certificate and its key, valid for `days` days from now. With 0 it has just expired.
    fn issue(&self, name: &str, days: u32) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = (SystemTime::now() - 30 * DAY).into();
        params.not_after = (SystemTime::now() + days * DAY).into();
        (params.signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem())
    }
}

fn write(dir: &Path, file: &str, text: &str) {
    fs::write(dir.join(file), text).unwrap();
}

/// Checks the files, and returns whether the identity has taken other certificates.
fn renews(identity: &Identity) -> bool {
    let before = identity.credentials();
    identity.0.take_renewed();
    !Arc::ptr_eq(&before, &identity.credentials())
}

/// Connects a client to node 1. Returns the key exchange, or the reason for which the node refuses the client.
fn handshake(client: ClientConfig, node: &Identity) -> Result<NamedGroup, rustls::Error> {
    let mut client = ClientConnection::new(Arc::new(client), "node-1.wardlock".try_into().unwrap()).unwrap();
    let mut server = ServerConnection::new(Arc::new(node.server_config(&[]).unwrap())).unwrap();
    while server.is_handshaking() {
        let (mut there, mut back) = (Vec::new(), Vec::new());
        assert!(client.write_tls(&mut there).unwrap() > 0, "the handshake is stuck");
        server.read_tls(&mut &there[..]).unwrap();
        server.process_new_packets()?;
        if server.write_tls(&mut back).unwrap() > 0 {
            client.read_tls(&mut &back[..]).unwrap();
            client.process_new_packets().unwrap();
        }
    }
    Ok(server.negotiated_key_exchange_group().unwrap().name())
}

fn node_1() -> Identity {
    let authority = Authority::new("nodes", 100);
    let (certificate, key) = authority.issue("node-1.wardlock", 10);
    Identity::from_pem(authority.0.pem().as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap()
}

#[test]
fn quic_negotiates_x25519_with_any_version_of_rustls() {
    let node = node_1();
    let client = node.quic_client_config().unwrap();
    let offered = &client.crypto_provider().kx_groups;
    assert!(offered.iter().all(|group| group.name() != NamedGroup::secp384r1), "rustls 0.23.49 would select P-384");
    assert_eq!(handshake(client, &node), Ok(NamedGroup::X25519));
}

/// This fails with rustls 0.23.49, so that the lock file does not get that version unnoticed.
#[test]
fn tcp_negotiates_x25519_with_the_locked_version_of_rustls() {
    let node = node_1();
    let negotiated = handshake(node.client_config(&[]).unwrap(), &node);
    assert_eq!(negotiated, Ok(NamedGroup::X25519), "gateways would spend more CPU time on each new connection");
}

#[test]
fn a_client_with_a_single_key_exchange_is_accepted() {
    let node = node_1();
    for group in [kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1] {
        let mut provider = provider();
        Arc::make_mut(&mut provider).kx_groups = vec![group];
        let client = node.credentials().client_config(&[], provider).unwrap();
        assert_eq!(handshake(client, &node), Ok(group.name()));
    }
}

#[test]
fn renewed_files_are_used_once_they_fit_together() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (old, new) = (Authority::new("old", 100), Authority::new("new", 100));
    let put = |(certificate, key): &(String, String)| {
        write(dir, "node-1.pem", certificate);
        write(dir, "node-1.key", key);
    };
    write(dir, "ca.pem", &old.0.pem());
    let first = old.issue("node-1.wardlock", 10);
    put(&first);
    let identity = Identity::from_dir(dir, "node-1").unwrap();
    let clone = identity.clone();
    assert!(!renews(&identity), "the files have not changed");

    let second = old.issue("node-1.wardlock", 20);
    write(dir, "node-1.key", &second.1);
    assert!(!renews(&identity), "the new key has no certificate yet");
    write(dir, "node-1.pem", &second.0[..second.0.len() / 2]);
    assert!(!renews(&identity), "the certificate is incomplete");
    fs::remove_file(dir.join("node-1.pem")).unwrap();
    assert!(!renews(&identity), "there is no certificate");
    write(dir, "node-1.pem", &second.0);
    assert!(renews(&identity));
    assert_eq!(days_left(&clone), 20, "clones are renewed, too");

    for (wrong, why) in [
        (old.issue("node-1.wardlock", 0), "the certificate has expired"),
        (old.issue("node-2.wardlock", 20), "the certificate belongs to another node"),
        (new.issue("node-1.wardlock", 20), "the certificate's authority is not in the file"),
    ] {
        put(&wrong);
        assert!(!renews(&identity), "{why}");
    }

    // Change the authority: first both, then a new certificate, then only the new authority.
    put(&second);
    write(dir, "ca.pem", &(old.0.pem() + &new.0.pem()));
    assert!(renews(&identity));
    put(&new.issue("node-1.wardlock", 30));
    assert!(renews(&identity));
    write(dir, "ca.pem", &new.0.pem());
    assert!(renews(&identity));
    assert_eq!(identity.node(), Some(NodeId(1)));
    assert_eq!(days_left(&identity), 30);
}

/// Of two authorities in the file, only that of the certificate counts.
#[test]
fn the_end_of_an_old_authority_does_not_concern_new_certificates() {
    let (old, new) = (Authority::new("old", 3), Authority::new("new", 100));
    let both = old.0.pem() + &new.0.pem();
    let left = |(certificate, key): (String, String)| {
        days_left(&Identity::from_pem(both.as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap())
    };
    assert_eq!(left(new.issue("client.wardlock", 50)), 50);
    assert_eq!(left(old.issue("client.wardlock", 50)), 3);
}

/// Clients can have an authority of their own. Their authority's file then names that of the nodes.
#[test]
fn a_certificate_whose_authority_only_the_nodes_know_is_renewed() {
    let dir = tempfile::tempdir().unwrap();
    let (nodes, clients) = (Authority::new("nodes", 100), Authority::new("clients", 100));
    write(dir.path(), "ca.pem", &nodes.0.pem());
    let put = |days| {
        let (certificate, key) = clients.issue("client.wardlock", days);
        write(dir.path(), "client.pem", &certificate);
        write(dir.path(), "client.key", &key);
    };
    put(10);
    let identity = Identity::from_dir(dir.path(), "client").unwrap();
    put(20);
    assert!(renews(&identity));
    put(0);
    assert!(!renews(&identity), "the certificate has expired");
}

fn days_left(identity: &Identity) -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64;
    // The test takes less time than this rounds away.
    (identity.expires().unwrap() - now + 43_200) / 86_400
}

#[test]
fn a_certificate_has_one_identity_or_none() {
    let identity = |names: &[&str]| {
        let name = |name: &&str| match name.contains("://") {
            true => rcgen::SanType::URI((*name).try_into().unwrap()),
            false => rcgen::SanType::DnsName((*name).try_into().unwrap()),
        };
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "admin.client.wardlock");
        params.subject_alt_names = names.iter().map(name).collect();
        client_identity(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der())
            .ok()
            .map(|name| name.to_string())
    };
    for (names, expected) in [
        (&["client.wardlock", "router.test", "other.test"][..], Some("client")),
        (&["Payments-API.client.wardlock"], Some("payments-api")),
        (&["spiffe://prod/api", "a.client.wardlock"], Some("spiffe://prod/api")),
        (&["api.test"], Some("dns:api.test")),
        (&["node-2.wardlock", "admin.client.wardlock"], Some("node:2")),
        (&["spiffe://prod/api", "spiffe://prod/admin"], None),
        (&["a.client.wardlock", "client.wardlock"], None),
        (&["api.p.svc", "api.p.svc.cluster.local"], Some("dns:api.p.svc.cluster.local")),
        (&["*.api.p.svc", "api.p.svc", "api"], Some("dns:api.p.svc")),
        (&["b.test", "a.test"], Some("dns:a.test")),
        (&["https://api.test", "api.test"], Some("dns:api.test")),
        (&["https://api.test"], None),
        (&["token:ci.client.wardlock"], None),
        (&["console.client.wardlock"], None),
        (&[], None),
    ] {
        assert_eq!(identity(names).as_deref(), expected, "{names:?}");
    }
}

#[test]
fn only_the_nodes_authority_makes_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let (of_nodes, of_clients) = (Authority::new("nodes", 100), Authority::new("clients", 100));
    let (certificate, key) = of_nodes.issue("node-1.wardlock", 10);
    write(dir.path(), "ca.pem", &of_nodes.0.pem());
    write(dir.path(), "node.pem", &certificate);
    write(dir.path(), "node.key", &key);
    let node = Identity::from_dir(dir.path(), "node").unwrap();
    let is_accepted = |authority: &Authority, name: &str| {
        let (certificate, key) = authority.issue(name, 10);
        let peer = Identity::from_pem(of_nodes.0.pem().as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap();
        handshake(peer.client_config(&[]).unwrap(), &node).is_ok()
    };
    assert!(!is_accepted(&of_clients, "a.client.wardlock"));
    write(dir.path(), CLIENT_AUTHORITIES, &of_clients.0.pem());
    assert!(renews(&node) && is_accepted(&of_clients, "a.client.wardlock"));
    assert!(is_accepted(&of_nodes, "node-2.wardlock") && !is_accepted(&of_clients, "node-2.wardlock"));
}

#[test]
fn files_are_read_as_tools_and_editors_save_them() {
    let (other, authority) = (Authority::new("other", 100), Authority::new("nodes", 100));
    let (certificate, key) = authority.issue("node-1.wardlock", 10);
    let saved: [fn(&str) -> Vec<u8>; 4] = [
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.trim_end().into(),
        |text| format!("Bag Attributes\n\n  {}", text.replace('\n', "\n  ")).into_bytes(),
    ];
    for save in saved {
        let both = [save(&other.0.pem()), save(&authority.0.pem())].concat();
        Identity::from_pem(&both, &save(&certificate), &save(&key)).unwrap().check().unwrap();
    }
    let (der, key_der) = (read_certificates("", certificate.as_bytes()), read_private_key(key.as_bytes()));
    Identity::from_pem(authority.0.der(), &der.unwrap()[0], key_der.unwrap().secret_der()).unwrap().check().unwrap();
    let encrypted = read_private_key(key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY").as_bytes());
    assert!(encrypted.unwrap_err().to_string().contains("encrypted"));
}

#[test]
fn a_certificate_is_due_in_the_last_fifth_of_its_lifetime() {
    let (hour, day) = (3_600, 86_400);
    for (lifetime, left, is_due) in [
        (hour, hour / 3, false),
        (hour, hour / 6, true),
        (90 * day, 20 * day, false),
        (825 * day, 60 * day, true),
        (3_650 * day, 100 * day, false),
    ] {
        let period = trust::Period { what: "", begins: 0, ends: lifetime };
        assert_eq!(trust::Lifetime(vec![period]).urgent(lifetime - left).is_some(), is_due, "{left} s of {lifetime}");
    }
}
