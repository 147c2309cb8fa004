//! Answers a DNS query.

use std::{
    net::{IpAddr, Ipv4Addr},
    pin::pin,
    sync::Arc,
};

use hickory_proto::{
    op::{Query, ResponseCode},
    rr::{DNSClass, RData, Record, RecordType, rdata::SOA},
};
use metrics::counter;
use tokio::time::Instant;
use wardlock_link::requests::Protocol;
use wardlock_wire::{RequestKind, RequestOutcome};

use super::{
    Directory, Service,
    question::{self, Question},
    records::{Answer, RecordSet},
    response,
    zone::{NameKind, Zone},
};
use crate::api::{Origin, measure::Measured};

/// Maximum size of an answer over UDP, whatever the client accepts. It is the greatest size that HAProxy recommends, and
/// it bounds what a query with a forged source address can send to a third party.
pub const UDP_BYTES: usize = 8_192;
/// Maximum size of an answer over UDP for a client without EDNS.
const PLAIN_UDP_BYTES: usize = 512;
/// Maximum size of an answer over TCP. The rest of a message's 64 KiB is for what resolvers add, such as a CNAME.
pub const TCP_BYTES: usize = 65_000;

/// The transport of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Over {
    /// An answer that lacks records is marked as truncated.
    Udp,
    /// An answer has all records, up to [`TCP_BYTES`].
    Tcp,
}

/// Returns the answer to a message, or `None` if it must not be answered.
pub async fn answer<D: Directory>(zone: &Zone, directory: &D, bytes: &[u8], over: Over) -> Option<Vec<u8>> {
    answer_client(zone, directory, bytes, over, Ipv4Addr::UNSPECIFIED.into()).await
}

/// Like [`answer`]. The client's address selects the records if they do not all fit.
pub(super) async fn answer_client<D: Directory>(
    zone: &Zone,
    directory: &D,
    bytes: &[u8],
    over: Over,
    client: IpAddr,
) -> Option<Vec<u8>> {
    let Some(Question { response: mut message, payload }) = question::parse(bytes) else {
        count("invalid", "ignored");
        return None;
    };
    let ([query], ResponseCode::NoError) = (&message.queries[..], message.metadata.response_code) else {
        count("invalid", code_name(message.metadata.response_code));
        return message.to_vec().ok();
    };
    let origin = Origin { protocol: Protocol::Dns, client: None, headers: None };
    let mut measured = Measured::begin(origin, Some(RequestKind::Read), Instant::now());
    let found = measured.run(pin!(look_up(zone, directory, query))).await;
    let code = found.as_ref().err().copied().unwrap_or(ResponseCode::NoError);
    measured.end(outcome(code));
    count(type_name(query.query_type()), code_name(code));

    message.metadata.response_code = code;
    message.metadata.authoritative = matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
    let Some(records) = found.ok().filter(|records| records.len() > 0) else {
        let soa = soa(zone).filter(|_| message.metadata.authoritative);
        message.authorities.extend(soa.map(|soa| Record::from_rdata(zone.origin().clone(), zone.ttl(), soa)));
        return message.to_vec().ok();
    };
    let limit = match over {
        Over::Tcp => TCP_BYTES,
        Over::Udp => usize::from(payload).clamp(PLAIN_UDP_BYTES, UDP_BYTES),
    };
    response::encode(message, &records, limit, over, client).ok()
}

async fn look_up<D: Directory>(zone: &Zone, directory: &D, query: &Query) -> Result<Arc<RecordSet>, ResponseCode> {
    let (meaning, kind) = (zone.meaning(query.name()), query.query_type());
    if meaning == NameKind::Foreign || query.query_class() != DNSClass::IN {
        return Err(ResponseCode::Refused);
    }
    match kind {
        RecordType::AXFR | RecordType::IXFR => return Err(ResponseCode::Refused),
        // Do not answer `ANY`: with a forged source address, a small query would send a large answer to a third party.
        RecordType::ANY => return Err(ResponseCode::NotImp),
        _ => {}
    }
    let if_asked = |data: Option<RData>| {
        let data = data.filter(|data| data.record_type() == kind);
        Arc::new(data.and_then(|data| Answer::new(zone.ttl(), data, 1, None)).into_iter().collect())
    };
    match meaning {
        NameKind::Foreign | NameKind::Nothing => Err(ResponseCode::NXDomain),
        NameKind::Apex => Ok(if_asked(soa(zone))),
        NameKind::Branch => Ok(Arc::default()),
        NameKind::Address(ip) => Ok(if_asked(Some(ip.into()))),
        NameKind::Service(label) => Ok(find_service(directory, &label).await?.records(kind, zone, directory).await),
        NameKind::Instance { service, instance } => {
            let service = find_service(directory, &service).await?;
            service.instance_records(&instance, kind, zone, directory).await.ok_or(ResponseCode::NXDomain)
        }
    }
}

async fn find_service<D: Directory>(directory: &D, label: &str) -> Result<Arc<Service>, ResponseCode> {
    match directory.service(label).await {
        Ok(found) => found.ok_or(ResponseCode::NXDomain),
        Err(error) if error.is_access_error() => Err(ResponseCode::Refused),
        Err(error) => {
            tracing::debug!("a lookup of the service {label:?} failed: {error}");
            Err(ResponseCode::ServFail)
        }
    }
}

/// The record that tells resolvers how long to cache a negative answer: not at all, because the name may be registered
/// soon.
fn soa(zone: &Zone) -> Option<RData> {
    let (primary, person) = (zone.child(&["ns"])?, zone.child(&["hostmaster"])?);
    Some(RData::SOA(SOA::new(primary, person, 1, 3_600, 600, 86_400, 0)))
}

/// Starts the counters of the usual queries at zero.
pub(super) fn start_metrics() {
    for kind in [RecordType::A, RecordType::AAAA, RecordType::SRV] {
        for code in [ResponseCode::NoError, ResponseCode::NXDomain, ResponseCode::ServFail, ResponseCode::Refused] {
            counter!("wardlock_dns_queries_total", "type" => type_name(kind), "code" => code_name(code)).increment(0);
        }
    }
}

fn outcome(code: ResponseCode) -> RequestOutcome {
    match code {
        ResponseCode::NoError | ResponseCode::NXDomain => RequestOutcome::Served,
        ResponseCode::ServFail => RequestOutcome::Failed,
        _ => RequestOutcome::ClientError,
    }
}

fn count(kind: &'static str, code: &'static str) {
    counter!("wardlock_dns_queries_total", "type" => kind, "code" => code).increment(1);
}

fn type_name(kind: RecordType) -> &'static str {
    match kind {
        RecordType::A => "A",
        RecordType::AAAA => "AAAA",
        RecordType::SRV => "SRV",
        RecordType::SOA => "SOA",
        RecordType::NS => "NS",
        RecordType::ANY => "ANY",
        _ => "other",
    }
}

fn code_name(code: ResponseCode) -> &'static str {
    match code {
        ResponseCode::NoError => "NOERROR",
        ResponseCode::FormErr => "FORMERR",
        ResponseCode::ServFail => "SERVFAIL",
        ResponseCode::NXDomain => "NXDOMAIN",
        ResponseCode::NotImp => "NOTIMP",
        ResponseCode::Refused => "REFUSED",
        ResponseCode::BADVERS => "BADVERS",
        _ => "other",
    }
}
