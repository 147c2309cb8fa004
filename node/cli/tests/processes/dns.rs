//! DNS of a real cluster: a service that is larger than one read, and names that are no DNS labels.

use std::{collections::BTreeSet, net::UdpSocket};

use hickory_proto::{
    op::{Edns, Message, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};
use serde_json::json;

use crate::support::{Dev, TIMEOUT, place, wait_until};

/// Returns the ports of the SRV records in their order, and whether the answer is truncated.
fn look_up(dev: &Dev, payload: u16) -> (Vec<u16>, bool) {
    look_up_name(dev, "_web._tcp", payload)
}

fn look_up_name(dev: &Dev, name: &str, payload: u16) -> (Vec<u16>, bool) {
    let name = Name::from_ascii(format!("{name}.service.wardlock.")).unwrap();
    let (mut query, mut edns) = (Message::query(), Edns::new());
    edns.set_max_payload(payload);
    query.add_query(Query::query(name, RecordType::SRV)).set_edns(edns);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (mut buffer, mut answer) = (vec![0; usize::from(payload)], Message::query());
    wait_until("the cluster answers", TIMEOUT, || {
        socket.send_to(&query.to_vec().unwrap(), dev.ready["dns"].as_str().unwrap()).unwrap();
        let length = socket.recv(&mut buffer).unwrap();
        answer = Message::from_vec(&buffer[..length]).unwrap();
        answer.metadata.response_code != ResponseCode::ServFail
    });
    let port = |data: &RData| if let RData::SRV(srv) = data { srv.port } else { panic!("{data}") };
    (answer.answers.iter().map(|record| port(&record.data)).collect(), answer.metadata.truncation)
}

fn sorted(ports: &[u16]) -> BTreeSet<u16> {
    ports.iter().copied().collect()
}

#[test]
fn a_large_service_is_answered_steadily_and_follows_its_changes() {
    let _place = place();
    let dev = Dev::anywhere(&["--nodes", "1", "--shards", "1", "--dns-listen", "127.0.0.1:0"]);
    let session = dev.open("fleet", 600.0);
    let put = |port: u16, health: &str| {
        let body = json!({"address": "10.0.0.7", "port": port, "health": health, "sessionId": session});
        let answer = dev.call("PUT", &format!("/services/web/instances/i-{port}"), &body.to_string(), &[]);
        assert!(matches!(answer.status, 200 | 201), "{answer:?}");
    };
    (1..=60).for_each(|port| put(port, "passing"));
    wait_until("all instances are in one answer", TIMEOUT, || sorted(&look_up(&dev, 8_192).0) == (1..=60).collect());
    assert!(!look_up(&dev, 8_192).1);

    let answers: Vec<_> = (0..20).map(|_| look_up(&dev, 1_232)).collect();
    assert!(answers.iter().all(|(ports, is_truncated)| *is_truncated && sorted(ports) == sorted(&answers[0].0)));
    assert!(answers.iter().any(|(ports, _)| ports[0] != answers[0].0[0]), "the first record varies");

    put(61, "passing");
    put(1, "critical");
    assert_eq!(dev.call("DELETE", "/services/web/instances/i-2", "", &[]).status, 200);
    wait_until("the changes arrive", TIMEOUT, || sorted(&look_up(&dev, 8_192).0) == (3..=61).collect());
}

#[test]
fn a_service_is_found_or_refused_whatever_its_name() {
    let _place = place();
    let dev = Dev::anywhere(&["--nodes", "1", "--shards", "3", "--dns-listen", "127.0.0.1:0"]);
    let put = |service: &str, port: u16| {
        let body = json!({"address": "10.0.0.7", "port": port, "ttl": 600});
        dev.call("PUT", &format!("/services/{service}/instances/Host:1"), &body.to_string(), &[])
    };
    let is_found = |name: &str, port| wait_until(name, TIMEOUT, || look_up_name(&dev, name, 1_232).0 == [port]);
    for (port, (service, label)) in (1..).zip([
        ("billing", "Billing"),
        ("OrderService", "oRDERsERVICE"),
        ("search%2Fapi", "_search--api._tcp"),
        ("com.example.Greeter", "host-1.com-example-greeter"),
        // printf %s 'a b' | sha256sum | cut -c1-32
        ("a%20b", "c8687a08aa5d6ed2044328fa6a697ab8"),
    ]) {
        assert_eq!(put(service, port).status, 201, "{service}");
        is_found(label, port);
    }
    for twin in ["Billing", "orderService", "orderservice", "search--api", "com-example-greeter"] {
        assert_eq!(put(twin, 9).problem(), "invalid-name", "{twin}");
    }
    assert_eq!(put("OrderService", 8).status, 200);
    is_found("OrderService", 8);
}
