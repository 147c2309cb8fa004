//! Services by DNS: live instances are found, and dead ones disappear in time.

use std::time::Duration;

use hickory_proto::{
    op::{Message, MessageType, OpCode, Query},
    rr::{Name as DnsName, RecordType},
};
use tokio::time::Instant;
use wardlock_client::Client;
use wardlock_protocol::{Command, Health, InstanceSpec, Key, Metadata, Name, Outcome, Register, SessionId};
use wardlock_router::dns::{
    CachingDirectory, Zone,
    answer::{Over, answer},
};

use crate::support::{Cluster, TIMEOUT, open_session, paused};

const TTL_MS: u64 = 3_000;

async fn register(client: &Client, session: SessionId, id: usize) {
    let spec = InstanceSpec {
        address: format!("10.0.0.{id}"),
        port: 8_000 + id as u16,
        tags: Vec::new(),
        weight: 10,
        metadata: Metadata::new(),
    };
    let register = Register {
        request: wardlock_link::random::any(),
        key: Key::service(Name::new("payments").expect("a name")),
        instance: Name::new(&format!("i-{id}")).expect("a name"),
        session,
        private: false,
        spec,
        health: Health::Passing,
    };
    let outcome = client.raw().write(Command::Register(register), TIMEOUT).await;
    assert!(matches!(outcome, Ok(Outcome::Registered(_))), "{outcome:?}");
}

/// Returns the data of the answers, sorted, and whether the name exists.
pub(crate) async fn dig(directory: &CachingDirectory, name: &str, kind: RecordType) -> (Vec<String>, bool) {
    let mut message = Message::new(1, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(DnsName::from_ascii(name).expect("a name"), kind));
    let zone = Zone::new("wardlock", 0).expect("a zone");
    let bytes = message.to_vec().expect("it encodes");
    let reply = answer(&zone, directory, &bytes, Over::Tcp).await.expect("an answer");
    let reply = Message::from_vec(&reply).expect("it decodes");
    let mut found: Vec<String> = reply.answers.iter().map(|record| record.data.to_string()).collect();
    found.sort_unstable();
    (found, reply.metadata.response_code == hickory_proto::op::ResponseCode::NoError)
}

#[test]
fn a_dead_instance_disappears_within_a_second_after_its_ttl() {
    paused(async {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let (living, dying) = (open_session(&client, 600_000).await, open_session(&client, TTL_MS).await);
        register(&client, living, 1).await;
        register(&client, dying, 2).await;
        let directory = CachingDirectory::new(client.clone());
        let died = Instant::now();
        tokio::time::sleep(Duration::from_millis(600)).await;
        let (all, _) = dig(&directory, "payments.service.wardlock.", RecordType::SRV).await;
        let srv = |id: usize| format!("0 10 800{id} i-{id}.payments.service.wardlock.");
        assert_eq!(all, [srv(1), srv(2)]);
        assert_eq!(dig(&directory, "payments.service.wardlock.", RecordType::A).await.0, ["10.0.0.1", "10.0.0.2"]);
        assert_eq!(dig(&directory, "i-2.payments.service.wardlock.", RecordType::A).await.0, ["10.0.0.2"]);
        assert!(!dig(&directory, "i-3.payments.service.wardlock.", RecordType::A).await.1);
        assert!(!dig(&directory, "nobody.service.wardlock.", RecordType::SRV).await.1);
        while dig(&directory, "i-2.payments.service.wardlock.", RecordType::A).await.1 {
            assert!(died.elapsed() < Duration::from_millis(TTL_MS + 1_000), "{:?} after it died", died.elapsed());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(died.elapsed() >= Duration::from_millis(TTL_MS - 100), "gone after {:?}", died.elapsed());
        tokio::time::sleep(Duration::from_millis(600)).await;
        assert_eq!(dig(&directory, "payments.service.wardlock.", RecordType::SRV).await.0, [srv(1)]);
    });
}
