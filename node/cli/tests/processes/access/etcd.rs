//! The etcd front with TLS, tokens, owners, quotas and the limit of connections.

use std::path::Path;

use rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio_rustls::TlsConnector;
use wardlock_link::{crypto_provider, tls::Identity};
use wardlock_process::open_files::ETCD_LOGINS;
use wardlock_router::{
    api::GatewayInfo,
    etcd::{
        test_client as etcd,
        test_client::{Channel, Ended, Message},
    },
    front::Front,
    http::Gateway,
    listener::{MutualTls, ServerConfig},
    memory::GatewayMemory,
    webhook::Targets,
};

use super::*;

async fn connect(port: u16, certs: &Path, shows_certificate: bool) -> Channel {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certs.join("ca.pem")).unwrap()).unwrap();
    let builder = rustls::ClientConfig::builder_with_provider(crypto_provider());
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let chain = vec![CertificateDer::from_pem_file(certs.join("client.pem")).unwrap()];
    let mut config = match shows_certificate {
        true => {
            builder.with_client_auth_cert(chain, PemObject::from_pem_file(certs.join("client.key")).unwrap()).unwrap()
        }
        false => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    let socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let stream = TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), socket).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    Channel::new(stream).await.unwrap()
}

/// The message of a call's error, or `ok`.
async fn ask(channel: &Channel, method: &str, request: impl Message) -> String {
    match channel.call(method, &request).await {
        Ok(()) => "ok".to_owned(),
        Err(Ended::Status(_, message)) => message,
        Err(Ended::Broken) => panic!("{method} has no status"),
    }
}

#[test]
fn an_etcd_client_needs_a_token_or_a_certificate_and_controls_only_its_own_locks() {
    const DENIED: &str = "etcdserver: permission denied";
    let guarded = Guarded::on(
        "[role.routers]\nmembers = ['router']\nspeaks_for = ['c']
        [role.a]\nmembers = ['token:a', 'c']\nrules = ['write lock a/*', 'write election e']
        [quota.few]\nprefix = 'a/few/'\nlocks = 1",
    );
    let ([router, c], token) = (["router", "c"].map(|name| guarded.certificate(name)), guarded.token("a"));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (ready, metrics) = (Arc::new(|| Ok(())), Arc::new(|_| String::new()));
        let info = GatewayInfo { cluster: "dev".to_owned(), certs_hint: None, ready, metrics };
        let tls = Some(MutualTls::new(&Identity::from_dir(&router, "client").unwrap()).unwrap());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, gateway) = (
            listener.local_addr().unwrap().port(),
            Gateway::new(guarded.connect(&router).await, info, Targets::default(), GatewayMemory::default()),
        );
        // One of the connections is the reserve for HTTP.
        let config = ServerConfig { tls, connections: 3, ..ServerConfig::default() };
        tokio::spawn(Front::Etcd.serve(listener, gateway, Default::default(), config));

        let (_stranger, mut a) = (connect(port, &c, false).await, connect(port, &c, false).await);
        let login = |password: &str| etcd::AuthenticateRequest { password: password.to_owned() };
        assert_eq!(ask(&a, etcd::RANGE, etcd::get("a/1")).await, "etcdserver: invalid auth token");
        assert!(ask(&a, etcd::AUTHENTICATE, login("wlt_1_2")).await.contains("authentication failed"));
        a.token = a.call::<etcd::AuthenticateResponse>(etcd::AUTHENTICATE, &login(&token)).await.unwrap().token;
        let grant = etcd::LeaseGrantRequest { ttl: 600, id: 0 };
        let lease = a.call::<etcd::LeaseResponse>(etcd::GRANT, &grant).await.unwrap().id;
        let (lock, leader) = (format!("a/1/{lease:x}"), format!("e/{lease:x}"));
        assert_eq!(ask(&a, etcd::TXN, etcd::mutex("a/1", lease, b"")).await, "ok");
        assert_eq!(ask(&a, etcd::TXN, etcd::create(&leader, lease, b"a")).await, "ok");
        assert_eq!(ask(&a, etcd::TXN, etcd::mutex("b/1", lease, b"")).await, DENIED);
        assert_eq!(ask(&a, etcd::RANGE, etcd::get("b/1")).await, DENIED);

        // The nodes add up their counts in the background.
        for n in 0.. {
            let answer = ask(&a, etcd::TXN, etcd::mutex(&format!("a/few/{n}"), lease, b"")).await;
            if n > 0 && answer.starts_with("over-quota") {
                break;
            }
            assert!(answer == "ok" && n < 300, "lock {n} under a quota of 1: {answer}");
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }

        let other = connect(port, &c, true).await;
        assert!(ask(&other, etcd::REVOKE, etcd::IdRequest { id: lease, keys: false }).await.ends_with("not found"));
        for key in [lock, leader] {
            assert_eq!(ask(&other, etcd::DELETE_RANGE, etcd::delete(&key)).await, DENIED);
            assert_eq!(other.call::<etcd::RangeResponse>(etcd::RANGE, &etcd::get(&key)).await.unwrap().count, 1);
            let response: etcd::DeleteRangeResponse = a.call(etcd::DELETE_RANGE, &etcd::delete(&key)).await.unwrap();
            assert_eq!(response.deleted, 1);
        }

        // Silent connections would keep their places for ten seconds.
        let silent = (0..=ETCD_LOGINS.get()).map(|_| std::net::TcpStream::connect(("127.0.0.1", port)).unwrap());
        let (_silent, began) = (Vec::from_iter(silent), std::time::Instant::now());
        assert!(ask(&connect(port, &c, true).await, etcd::GRANT, grant).await.ends_with("limit of connections"));
        assert!(began.elapsed().as_secs() < 9, "{:?}", began.elapsed());
    });
}
