//! Looks up instances by their names over DNS, like `dig i-17.payments-3.service.wardlock`.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use hickory_proto::{
    op::{Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RecordType},
};
use tokio::{net::UdpSocket, time::timeout};

/// The number of concurrent queries.
const AT_ONCE: usize = 16;
/// The number of attempts, and the timeout of each: datagrams may be lost.
const TRIES: u32 = 10;
const TIMEOUT: Duration = Duration::from_secs(1);
/// The largest answer to a query without EDNS.
const ANSWER_BYTES: usize = 512;

/// A client of the cluster's DNS server.
pub(super) struct Resolver {
    server: SocketAddr,
    services: u32,
}

impl Resolver {
    pub(super) fn new(server: SocketAddr, services: u32) -> Resolver {
        Resolver { server, services }
    }

    /// Returns the instances whose names resolve to an address.
    ///
    /// # Errors
    /// If a query has no answer, or one that is neither an address nor `NXDOMAIN`.
    pub(super) async fn found(&self, instances: &[u32]) -> anyhow::Result<BTreeSet<u32>> {
        let parts = instances.chunks(instances.len().div_ceil(AT_ONCE).max(1)).map(|part| async move {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.context("no socket can be opened")?;
            socket.connect(self.server).await.context("DNS cannot be reached")?;
            let mut found = Vec::new();
            for instance in part {
                if self.is_found(&socket, *instance).await? {
                    found.push(*instance);
                }
            }
            anyhow::Ok(found)
        });
        Ok(try_join_all(parts).await?.into_iter().flatten().collect())
    }

    async fn is_found(&self, socket: &UdpSocket, instance: u32) -> anyhow::Result<bool> {
        let (service, id) = super::service_and_id(instance, self.services);
        let name = Name::from_ascii(format!("{id}.{service}.service.wardlock."))?;
        let mut last = "no answer".to_owned();
        for _ in 0..TRIES {
            let mut query = Message::new(rand::random(), MessageType::Query, OpCode::Query);
            query.add_query(Query::query(name.clone(), RecordType::A));
            socket.send(&query.to_vec()?).await?;
            match timeout(TIMEOUT, read_answer(socket, &query)).await {
                Err(_) => {}
                Ok(Ok(answer)) => match answer.metadata.response_code {
                    ResponseCode::NXDomain => return Ok(false),
                    ResponseCode::NoError => {
                        ensure!(answer.answers.len() == 1, "{name} has {} addresses", answer.answers.len());
                        return Ok(true);
                    }
                    // The shard may have had no leader for a moment.
                    other => last = other.to_string(),
                },
                // The server may not be listening at the moment.
                Ok(Err(error)) => last = error.to_string(),
            }
        }
        bail!("{name} was not resolved in {TRIES} attempts: {last}")
    }
}

/// Waits for the answer to this query, and skips those to earlier ones.
async fn read_answer(socket: &UdpSocket, query: &Message) -> anyhow::Result<Message> {
    let mut bytes = [0; ANSWER_BYTES];
    loop {
        let length = socket.recv(&mut bytes).await?;
        let answer = Message::from_vec(&bytes[..length])?;
        if answer.metadata.id == query.metadata.id && answer.queries == query.queries {
            return Ok(answer);
        }
    }
}
