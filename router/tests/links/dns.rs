//! DNS over real sockets, with the services that each test defines.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use hickory_proto::{
    op::{Edns, Message, OpCode, Query, ResponseCode},
    rr::{DNSClass, Name, RData, RecordType},
};
use proptest::prelude::*;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    task::JoinHandle,
    time::timeout,
};
use wardlock_client::Error;
use wardlock_router::dns::{
    Directory, InstanceRecord, Listener, Service, Zone,
    answer::{Over, TCP_BYTES, UDP_BYTES, answer},
    serve,
};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Services by name, and the number of lookups.
#[derive(Clone, Default)]
struct Fake {
    services: Arc<Mutex<BTreeMap<String, Arc<Service>>>>,
    asked: Arc<AtomicUsize>,
    down: bool,
}

impl Fake {
    fn of(service: &str, found: impl IntoIterator<Item = InstanceRecord>) -> Fake {
        let fake = Fake::default();
        let instances = found.into_iter().collect();
        fake.services.lock().unwrap().insert(service.to_owned(), Arc::new(Service::new(service, instances)));
        fake
    }
}

impl Directory for Fake {
    async fn service(&self, label: &str) -> Result<Option<Arc<Service>>, Error> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        if self.down { Err(Error::TooStale) } else { Ok(self.services.lock().unwrap().get(label).cloned()) }
    }

    async fn host(&self, name: &str) -> Vec<IpAddr> {
        let addresses: &[&str] = match name {
            "db-2.example.net" => &["192.0.2.2", "2001:db8::2"],
            "payments.service.wardlock" => &["192.0.2.9"],
            _ => &[],
        };
        addresses.iter().map(|address| address.parse().expect("an address")).collect()
    }
}

fn instance(number: usize, address: &str) -> InstanceRecord {
    let (instance, port) = (format!("i-{number}"), 8_000 + number as u16);
    InstanceRecord { instance, address: address.into(), port, weight: 10, is_healthy: true }
}

fn zone() -> Zone {
    Zone::new("wardlock", 0).expect("a zone")
}

struct Server {
    at: SocketAddr,
    running: JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.running.abort();
    }
}

async fn server(fake: Fake) -> Server {
    server_at("127.0.0.1:0", fake).await
}

async fn server_at(address: &str, fake: Fake) -> Server {
    let listener = Listener::bind(address.parse().expect("an address")).await.expect("a free port");
    let at = listener.local_addr().expect("it is bound");
    Server { at, running: tokio::spawn(serve(listener, zone(), fake)) }
}

fn question(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(77, hickory_proto::op::MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    message
}

fn with_edns(mut message: Message, payload: u16) -> Message {
    let mut edns = Edns::new();
    edns.set_max_payload(payload);
    message.set_edns(edns);
    message
}

async fn udp(at: SocketAddr, bytes: &[u8]) -> Option<Message> {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    socket.send_to(bytes, at).await.expect("loopback");
    let mut buffer = [0; 65_535];
    let length = timeout(TIMEOUT, socket.recv(&mut buffer)).await.ok()?.ok()?;
    Some(Message::from_vec(&buffer[..length]).expect("an answer"))
}

async fn tcp(stream: &mut TcpStream, message: &Message) -> Message {
    let bytes = message.to_vec().expect("it encodes");
    stream.write_u16(bytes.len() as u16).await.expect("it is open");
    stream.write_all(&bytes).await.expect("it is open");
    let mut answer = vec![0; usize::from(stream.read_u16().await.expect("an answer"))];
    stream.read_exact(&mut answer).await.expect("the whole answer");
    Message::from_vec(&answer).expect("an answer")
}

/// Answers without sockets.
async fn ask(fake: &Fake, message: &Message, over: Over) -> Message {
    let bytes = answer(&zone(), fake, &message.to_vec().expect("it encodes"), over).await.expect("an answer");
    Message::from_vec(&bytes).expect("it decodes")
}

/// The records of an answer as text, sorted: type and data.
fn records(message: &Message) -> Vec<String> {
    let mut records: Vec<String> =
        message.answers.iter().map(|record| format!("{} {}", record.record_type(), record.data)).collect();
    records.sort_unstable();
    records
}

/// The records of a name below `service.wardlock`, which must exist.
async fn dig(fake: &Fake, name: &str, kind: RecordType) -> Vec<String> {
    let mut asked = question(".", kind);
    let labels = name.split('.').chain(["service", "wardlock"]).map(str::as_bytes);
    asked.queries[0].set_name(Name::from_labels(labels).expect("a name"));
    let answer = ask(fake, &asked, Over::Tcp).await;
    assert_eq!(answer.metadata.response_code, ResponseCode::NoError, "{name} {kind}");
    records(&answer)
}

#[tokio::test]
async fn udp_and_tcp_give_the_same_answer() {
    let fake = Fake::of("payments", [instance(1, "10.0.0.1"), instance(2, "::1"), instance(3, "db.example.net")]);
    let server = server(fake).await;
    let mut stream = TcpStream::connect(server.at).await.expect("it listens");
    let srv = [
        "SRV 0 10 8001 i-1.payments.service.wardlock.",
        "SRV 0 10 8002 i-2.payments.service.wardlock.",
        "SRV 0 10 8003 db.example.net.",
    ];
    let cases: [(&str, RecordType, &[&str]); 6] = [
        ("payments.service.wardlock.", RecordType::SRV, &srv),
        ("payments.service.wardlock.", RecordType::A, &["A 10.0.0.1"]),
        ("PAYMENTS.service.WardLock.", RecordType::AAAA, &["AAAA ::1"]),
        ("i-1.payments.service.wardlock.", RecordType::A, &["A 10.0.0.1"]),
        ("i-2.payments.service.wardlock.", RecordType::SRV, &srv[1..2]),
        ("0a000001.addr.wardlock.", RecordType::A, &["A 10.0.0.1"]),
    ];
    for (name, kind, expected) in cases {
        let asked = question(name, kind);
        let by_udp = udp(server.at, &asked.to_vec().expect("it encodes")).await.expect("an answer");
        assert_eq!(records(&by_udp), expected, "{name} {kind}");
        let by_tcp = tcp(&mut stream, &asked).await;
        assert_eq!((by_udp.metadata, records(&by_udp)), (by_tcp.metadata, records(&by_tcp)), "{name} {kind}");
        assert_eq!((by_udp.metadata.id, by_udp.metadata.response_code), (77, ResponseCode::NoError));
        assert!(by_udp.metadata.authoritative && by_udp.metadata.recursion_desired);
        assert!(!by_udp.metadata.truncation && !by_udp.metadata.recursion_available);
        assert_eq!(by_udp.queries, asked.queries, "the question as it was written");
        assert!(by_udp.answers.iter().all(|record| record.ttl == 0), "resolvers must not cache it");
    }
    let all = ask(
        &Fake::of("p", [instance(1, "10.0.0.1"), instance(2, "::1")]),
        &question("p.service.wardlock.", RecordType::SRV),
        Over::Udp,
    )
    .await;
    let mut beside: Vec<String> =
        all.additionals.iter().map(|record| format!("{} {}", record.name, record.data)).collect();
    beside.sort_unstable();
    assert_eq!(beside, ["i-1.p.service.wardlock. 10.0.0.1", "i-2.p.service.wardlock. ::1"]);
}

#[tokio::test]
async fn a_service_is_found_by_the_name_that_rfc_2782_gives_it() {
    let fake = Fake::of("payments", [instance(1, "10.0.0.1")]);
    for name in
        ["_payments._tcp.service.wardlock.", "_payments._udp.service.wardlock.", "_PayMents._TCP.service.wardlock."]
    {
        let answer = ask(&fake, &question(name, RecordType::SRV), Over::Udp).await;
        assert_eq!(records(&answer), ["SRV 0 10 8001 i-1.payments.service.wardlock."], "{name}");
        assert_eq!(answer.answers[0].name.to_string(), name);
    }
    for (name, code) in [
        ("_unknown._tcp.service.wardlock.", ResponseCode::NXDomain),
        ("_payments._sctp.service.wardlock.", ResponseCode::NXDomain),
        // A resolver that asks label by label must not conclude that there are no names below.
        ("_tcp.service.wardlock.", ResponseCode::NoError),
    ] {
        let answer = ask(&fake, &question(name, RecordType::SRV), Over::Udp).await;
        assert_eq!((answer.metadata.response_code, records(&answer)), (code, vec![]), "{name}");
    }
}

/// RFC 1034, section 3.6.2.
#[tokio::test]
async fn a_host_name_gives_its_addresses_and_no_cname() {
    let addresses = ["unknown.example.net", "db-2.example.net", "10.0.0.3", "payments.service.wardlock"];
    let fake = Fake::of("payments", (1..).zip(addresses).map(|(number, address)| instance(number, address)));
    let cases: [(&str, RecordType, &[&str]); 8] = [
        ("i-2.payments", RecordType::A, &["A 192.0.2.2"]),
        ("I-2.payments", RecordType::AAAA, &["AAAA 2001:db8::2"]),
        ("i-2.payments", RecordType::CNAME, &[]),
        ("i-2.payments", RecordType::SRV, &["SRV 0 10 8002 db-2.example.net."]),
        ("i-1.payments", RecordType::A, &[]),
        ("payments", RecordType::A, &["A 10.0.0.3", "A 192.0.2.2"]),
        ("payments", RecordType::AAAA, &["AAAA 2001:db8::2"]),
        ("payments", RecordType::TXT, &[]),
    ];
    for (name, kind, expected) in cases {
        assert_eq!(dig(&fake, name, kind).await, expected, "{name} {kind}");
    }
}

#[tokio::test]
async fn an_instance_of_weight_0_is_answered_only_if_no_other_can_serve() {
    let spare = InstanceRecord { weight: 0, ..instance(1, "::1") };
    let fake = Fake::of("web", [spare.clone(), instance(2, "10.0.0.2")]);
    assert_eq!(dig(&fake, "web", RecordType::SRV).await, ["SRV 0 10 8002 i-2.web.service.wardlock."]);
    assert_eq!(dig(&fake, "web", RecordType::AAAA).await, [""; 0]);
    assert_eq!(dig(&fake, "i-1.web", RecordType::AAAA).await, ["AAAA ::1"]);

    let critical = InstanceRecord { is_healthy: false, ..instance(2, "10.0.0.2") };
    let fake = Fake::of("web", [spare, critical, instance(3, "0.0.0.0")]);
    assert_eq!(dig(&fake, "web", RecordType::SRV).await, ["SRV 0 0 8001 i-1.web.service.wardlock."]);
    assert_eq!(dig(&fake, "i-2.web", RecordType::A).await, ["A 10.0.0.2"]);
}

#[tokio::test]
async fn addresses_that_only_an_old_release_accepts_are_left_out() {
    let addresses = ["::ffff:10.0.0.1", "0.0.0.0", "::", "10.0.0.256", "db-.example.net", "-db", "224.0.0.1"];
    let fake = Fake::of("web", (1..).zip(addresses).map(|(number, address)| instance(number, address)));
    assert_eq!(dig(&fake, "web", RecordType::SRV).await, ["SRV 0 10 8001 i-1.web.service.wardlock."]);
    assert_eq!(dig(&fake, "web", RecordType::A).await, ["A 10.0.0.1"]);
    assert_eq!(dig(&fake, "web", RecordType::AAAA).await, [""; 0]);
}

#[tokio::test]
async fn an_id_that_is_no_host_name_is_found_and_is_no_target() {
    let long = "f".repeat(64);
    for (id, label) in [
        ("Pod-1", "pod-1"),
        ("pod-", "pod-"),
        ("-pod", "-pod"),
        ("host.example:17", "host-example-17"),
        ("pöd 1", "pöd 1"),
        // printf %s ID | sha256sum | cut -c1-32
        (&long, "df0790f236013511e91fa4532fb7761f"),
    ] {
        let fake = Fake::of("web", [InstanceRecord { instance: id.into(), ..instance(1, "10.0.0.1") }]);
        assert_eq!(dig(&fake, "web", RecordType::SRV).await, ["SRV 0 10 8001 0a000001.addr.wardlock."], "{id}");
        assert_eq!(dig(&fake, &format!("{label}.web"), RecordType::A).await, ["A 10.0.0.1"], "{id}");
    }
}

#[tokio::test]
async fn each_response_repeats_the_question_and_the_do_bit() {
    let fake = Fake::of("web", [instance(1, "10.0.0.1")]);
    for (name, version, op_code) in [
        ("web.service.wardlock.", 0, OpCode::Query),
        ("unknown.service.wardlock.", 0, OpCode::Query),
        ("example.com.", 0, OpCode::Query),
        ("web.service.wardlock.", 1, OpCode::Query),
        ("web.service.wardlock.", 0, OpCode::Notify),
    ] {
        for dnssec_ok in [false, true] {
            let mut asked = with_edns(question(name, RecordType::A), 4_096);
            asked.edns.as_mut().expect("it has it").set_version(version).set_dnssec_ok(dnssec_ok);
            (asked.metadata.op_code, asked.metadata.checking_disabled) = (op_code, dnssec_ok);
            let answer = ask(&fake, &asked, Over::Udp).await;
            let edns = answer.edns.as_ref().expect("EDNS");
            assert_eq!((&answer.queries, edns.version(), edns.flags().dnssec_ok), (&asked.queries, 0, dnssec_ok));
            assert!(answer.metadata.recursion_desired && answer.metadata.checking_disabled == dnssec_ok);
        }
    }
}

/// Only Linux has more than one loopback address by default.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_answer_comes_from_the_address_that_was_asked() {
    for wildcard in ["0.0.0.0:0", "[::]:0"] {
        let server = server_at(wildcard, Fake::default()).await;
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let query = question("wardlock.", RecordType::SOA).to_vec().expect("it encodes");
        let floating = SocketAddr::from(([127, 0, 0, 9], server.at.port()));
        socket.send_to(&query, floating).await.expect("loopback");
        let (_, from) = timeout(TIMEOUT, socket.recv_from(&mut [0; 512])).await.expect("an answer").expect("loopback");
        assert_eq!(from, floating, "{wildcard}");
    }
}

/// RFC 2181, section 5.
#[tokio::test]
async fn no_record_comes_twice() {
    // These ids are no DNS labels, so the targets are named by their addresses.
    let on_one_host =
        [1, 2, 3].map(|number| InstanceRecord { instance: format!("host:{number}"), ..instance(number, "10.0.0.1") });
    let twice = InstanceRecord { instance: "host:4".into(), ..on_one_host[0].clone() };
    let fake = Fake::of("payments", on_one_host.into_iter().chain([twice]));
    let answer = ask(&fake, &question("payments.service.wardlock.", RecordType::SRV), Over::Tcp).await;
    assert_eq!(records(&answer), [8001, 8002, 8003].map(|port| format!("SRV 0 10 {port} 0a000001.addr.wardlock.")));
    let beside: Vec<String> =
        answer.additionals.iter().map(|record| format!("{} {}", record.name, record.data)).collect();
    assert_eq!(beside, ["0a000001.addr.wardlock. 10.0.0.1"]);
}

#[tokio::test]
async fn resolvers_do_not_cache_that_a_name_is_unknown() {
    let fake = Fake::of("payments", [instance(1, "10.0.0.1")]);
    fake.services.lock().unwrap().insert("idle".into(), Arc::new(Service::new("idle", Vec::new())));
    for (name, kind, code) in [
        ("unknown.service.wardlock.", RecordType::SRV, ResponseCode::NXDomain),
        ("i-9.payments.service.wardlock.", RecordType::A, ResponseCode::NXDomain),
        ("elsewhere.wardlock.", RecordType::A, ResponseCode::NXDomain),
        ("payments.service.wardlock.", RecordType::AAAA, ResponseCode::NoError),
        ("payments.service.wardlock.", RecordType::TXT, ResponseCode::NoError),
        ("idle.service.wardlock.", RecordType::SRV, ResponseCode::NoError),
        ("service.wardlock.", RecordType::A, ResponseCode::NoError),
        ("wardlock.", RecordType::NS, ResponseCode::NoError),
    ] {
        let answer = ask(&fake, &question(name, kind), Over::Udp).await;
        assert_eq!((answer.metadata.response_code, records(&answer)), (code, vec![]), "{name} {kind}");
        let RData::SOA(soa) = &answer.authorities[0].data else { panic!("{name} {kind}: {answer:?}") };
        assert_eq!((soa.minimum, answer.authorities[0].ttl), (0, 0), "resolvers must not cache an absence");
    }
    let apex = ask(&fake, &question("wardlock.", RecordType::SOA), Over::Udp).await;
    assert_eq!(apex.answers.len(), 1);
}

#[tokio::test]
async fn only_questions_about_the_zone_are_answered() {
    let fake = Fake::of("payments", [instance(1, "10.0.0.1")]);
    let code = async |message: &Message| {
        let answer = ask(&fake, message, Over::Udp).await;
        assert!(answer.answers.is_empty() && !answer.metadata.authoritative, "{answer:?}");
        answer.metadata.response_code
    };
    let here = "payments.service.wardlock.";
    assert_eq!(code(&question("example.com.", RecordType::A)).await, ResponseCode::Refused);
    assert_eq!(code(&question(".", RecordType::NS)).await, ResponseCode::Refused);
    assert_eq!(code(&question(here, RecordType::AXFR)).await, ResponseCode::Refused);
    assert_eq!(code(&question(here, RecordType::ANY)).await, ResponseCode::NotImp);
    let mut other = question(here, RecordType::SRV);
    other.queries[0].set_query_class(DNSClass::CH);
    assert_eq!(code(&other).await, ResponseCode::Refused);
    let mut update = question(here, RecordType::SOA);
    update.metadata.op_code = OpCode::Update;
    assert_eq!(code(&update).await, ResponseCode::NotImp);
    let mut two = question(here, RecordType::SRV);
    two.add_query(two.queries[0].clone());
    assert_eq!(code(&two).await, ResponseCode::FormErr);
    let mut future = with_edns(question(here, RecordType::SRV), 1_232);
    future.edns.as_mut().expect("it has it").set_version(1);
    let answered = ask(&fake, &future, Over::Udp).await;
    // BADVERS, which shares its number with BADSIG.
    assert_eq!(u16::from(answered.metadata.response_code), 16);
    assert_eq!(fake.asked.load(Ordering::Relaxed), 0, "the cluster is not asked");
    let down = Fake { down: true, ..Fake::default() };
    assert_eq!(
        ask(&down, &question(here, RecordType::SRV), Over::Udp).await.metadata.response_code,
        ResponseCode::ServFail
    );
}

/// Instances with different addresses.
fn fleet(count: usize) -> Vec<InstanceRecord> {
    (0..count).map(|number| instance(number, &format!("10.0.{}.{}", number / 256, number % 256))).collect()
}

#[tokio::test]
async fn an_answer_fills_the_size_that_its_client_takes() {
    let fake = Fake::of("payments", fleet(2_000));
    let srv = question("payments.service.wardlock.", RecordType::SRV);
    for (asked, over, most) in [
        (srv.clone(), Over::Udp, 512),
        (with_edns(srv.clone(), 100), Over::Udp, 512),
        (with_edns(srv.clone(), 900), Over::Udp, 900),
        (with_edns(srv.clone(), 4_096), Over::Udp, 4_096),
        (with_edns(srv.clone(), u16::MAX), Over::Udp, UDP_BYTES),
        (with_edns(srv.clone(), 900), Over::Tcp, TCP_BYTES),
    ] {
        let bytes = answer(&zone(), &fake, &asked.to_vec().expect("it encodes"), over).await.expect("an answer");
        assert!((most - 60..=most).contains(&bytes.len()), "{} of {most}", bytes.len());
        let cut = Message::from_vec(&bytes).expect("it decodes");
        // Resolvers discard an answer that is marked as truncated over TCP.
        assert_eq!((cut.metadata.truncation, cut.edns.is_some()), (over == Over::Udp, asked.edns.is_some()), "{most}");
    }
}

#[tokio::test]
async fn an_answer_has_every_instance_that_fits() {
    for (count, kind, over, has_all_addresses) in [
        (60, RecordType::SRV, Over::Udp, true),
        (150, RecordType::SRV, Over::Udp, false),
        (500, RecordType::A, Over::Udp, false),
        (600, RecordType::SRV, Over::Tcp, true),
        (1_200, RecordType::SRV, Over::Tcp, false),
        (4_000, RecordType::A, Over::Tcp, false),
    ] {
        let (fleet, asked) = (fleet(count), with_edns(question("payments.service.wardlock.", kind), 8_192));
        let all = ask(&Fake::of("payments", fleet.clone()), &asked, over).await;
        // An answer is not truncated if only its additional records do not fit.
        assert_eq!((all.answers.len(), all.metadata.truncation), (count, false));
        assert_eq!(all.additionals.len() == count, has_all_addresses, "{count}");
        let addresses: BTreeMap<String, String> = fleet
            .into_iter()
            .map(|one| (format!("{}.payments.service.wardlock.", one.instance), one.address))
            .collect();
        assert!(all.additionals.iter().all(|record| addresses[&record.name.to_string()] == record.data.to_string()));
    }
}

#[tokio::test]
async fn shorter_targets_make_room_for_1500_instances() {
    let fake = Fake::of("payments", fleet(1_500));
    let all = dig(&fake, "payments", RecordType::SRV).await;
    assert_eq!((all.len(), all[0].as_str()), (1_500, "SRV 0 10 8000 0a000000.addr.wardlock."));
}

#[tokio::test]
async fn a_truncated_answer_keeps_its_instances_when_another_is_added() {
    let srv = with_edns(question("payments.service.wardlock.", RecordType::SRV), 1_232);
    let subset = async |count| records(&ask(&Fake::of("payments", fleet(count).split_off(10)), &srv, Over::Udp).await);
    for count in 60..80 {
        let (before, after) = (subset(count).await, subset(count + 1).await);
        assert!(before.iter().filter(|record| !after.contains(record)).count() <= 1, "{count}");
    }
}

#[tokio::test]
async fn a_small_answer_costs_no_more_for_a_large_service() {
    let query = question("payments.service.wardlock.", RecordType::SRV).to_vec().expect("it encodes");
    // The fastest of many answers is not disturbed by other processes.
    let fastest = async |count| {
        let (zone, fake, mut fastest) = (zone(), Fake::of("payments", fleet(count)), Duration::MAX);
        for _ in 0..200 {
            let began = std::time::Instant::now();
            answer(&zone, &fake, &query, Over::Udp).await.expect("an answer");
            fastest = fastest.min(began.elapsed());
        }
        fastest
    };
    let (small, large) = (fastest(40).await, fastest(4_000).await);
    assert!(large < 5 * small, "{small:?} for 40 instances, {large:?} for 4,000");
}

#[tokio::test]
async fn a_connection_that_announces_too_long_a_query_is_closed() {
    let server = server(Fake::default()).await;
    let mut stream = TcpStream::connect(server.at).await.expect("it listens");
    stream.write_u16(u16::MAX).await.expect("it is open");
    assert!(timeout(TIMEOUT / 2, stream.read_u8()).await.expect("it is closed soon").is_err());
}

#[tokio::test]
async fn answers_and_garbage_get_no_answer() {
    let server = server(Fake::of("payments", [instance(1, "10.0.0.1")])).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let asked = question("payments.service.wardlock.", RecordType::A);
    let mut reply = asked.clone();
    reply.metadata.message_type = hickory_proto::op::MessageType::Response;
    for nothing in [reply.to_vec().expect("it encodes"), Vec::new(), vec![0; 11], vec![0xff; 4_000]] {
        socket.send_to(&nothing, server.at).await.expect("loopback");
    }
    socket.send_to(&asked.to_vec().expect("it encodes"), server.at).await.expect("loopback");
    let mut buffer = [0; 512];
    let length = timeout(TIMEOUT, socket.recv(&mut buffer)).await.expect("an answer").expect("loopback");
    let first = Message::from_vec(&buffer[..length]).expect("an answer");
    assert_eq!(records(&first), ["A 10.0.0.1"], "nothing else was answered");
}

/// A question with some bytes changed, cut off or appended.
fn almost() -> impl Strategy<Value = Vec<u8>> {
    let kinds = prop::sample::select(vec![RecordType::SRV, RecordType::A, RecordType::AAAA, RecordType::SOA]);
    let names = prop::sample::select(vec!["payments.service.wardlock.", "i-1.payments.service.wardlock.", "."]);
    let changes = prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..6);
    (kinds, names, changes, any::<prop::sample::Index>(), prop::collection::vec(any::<u8>(), 0..20)).prop_map(
        |(kind, name, changes, cut, more)| {
            let mut bytes = with_edns(question(name, kind), 1_232).to_vec().expect("it encodes");
            for (at, byte) in changes {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            if more.is_empty() {
                bytes.truncate(cut.index(bytes.len()));
            }
            bytes.extend(more);
            bytes
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn any_input_gets_a_valid_message_or_no_answer(
        bytes in prop_oneof![prop::collection::vec(any::<u8>(), 0..600), almost()],
        by_tcp in any::<bool>(),
    ) {
        let fake = Fake::of("payments", (0..32).map(|number| instance(number, "10.0.0.1")));
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let over = if by_tcp { Over::Tcp } else { Over::Udp };
        if let Some(reply) = runtime.block_on(answer(&zone(), &fake, &bytes, over)) {
            let message = Message::from_vec(&reply).expect("an answer decodes");
            prop_assert_eq!(message.metadata.id, u16::from_be_bytes([bytes[0], bytes[1]]));
            prop_assert!(by_tcp || reply.len() <= UDP_BYTES);
        }
    }
}
