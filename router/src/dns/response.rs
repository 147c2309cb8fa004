//! Encodes a response within the size that its client accepts.
//!
//! If the records do not all fit, a client gets the same subset for each query. HAProxy takes a truncated SRV answer for
//! the whole service, so a changing subset would make it drop and add servers all the time. The subset depends on the
//! client's address, so that all instances get traffic, and not on the process, so that all servers agree.
//!
//! The records are written here because `hickory-proto` compresses only the first 120 names of a message. That wastes
//! half of a large answer, and makes its size depend on the order of its records.

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
    net::IpAddr,
};

use hickory_proto::{
    op::Message,
    rr::{
        DNSClass, RData, Record, RecordType,
        rdata::{A, AAAA},
    },
    serialize::binary::{BinEncodable, BinEncoder, NameEncoding},
};
use siphasher::sip::SipHasher13;

/// The offsets of the number of answers, of the number of additional records, and of the query's name.
const ANSWER_COUNT: usize = 6;
const ADDITIONAL_COUNT: usize = 10;
const QUERY_NAME: usize = 12;
/// The length of a compression pointer, and the greatest offset that it can hold (RFC 1035, section 4.1.4).
const POINTER_BYTES: usize = 2;
const MAX_POINTER: usize = 0x3fff;
/// The length of a record's type, class, TTL and data length.
const FIELD_BYTES: usize = 10;
/// The offset of the target in the data of an SRV record.
const SRV_TARGET: usize = 6;

/// A record for the name of the query.
pub(super) struct Answer {
    kind: RecordType,
    ttl: u32,
    data: Vec<u8>,
    /// The address of an SRV record's target, for the additional section.
    pub(super) target_address: Option<IpAddr>,
    /// Whether the instance has weight 0. Such records are the first to be left out.
    pub(super) is_spare: bool,
}

impl Answer {
    /// Returns `None` if the data cannot be encoded.
    pub(super) fn new(ttl: u32, data: &RData) -> Option<Answer> {
        let mut bytes = Vec::new();
        let mut encoder = BinEncoder::new(&mut bytes);
        // The data does not know its place in the message yet.
        encoder.set_name_encoding(NameEncoding::Uncompressed);
        data.emit(&mut encoder).ok()?;
        Some(Answer { kind: data.record_type(), ttl, data: bytes, target_address: None, is_spare: false })
    }

    fn size(&self) -> usize {
        POINTER_BYTES + FIELD_BYTES + self.data.len()
    }

    /// Orders the records for one client. A new record does not change the order of the others.
    fn rank(&self, client: IpAddr) -> (bool, u64) {
        let mut hasher = SipHasher13::new();
        (client.to_canonical(), &self.data).hash(&mut hasher);
        (self.is_spare, hasher.finish())
    }

    fn write(&self, name: &[u8], out: &mut Vec<u8>) {
        out.extend(name);
        out.extend(u16::from(self.kind).to_be_bytes());
        out.extend(u16::from(DNSClass::IN).to_be_bytes());
        out.extend(self.ttl.to_be_bytes());
        out.extend((self.data.len() as u16).to_be_bytes());
        out.extend(&self.data);
    }
}

/// Returns the data of an A or AAAA record.
pub(super) fn address_data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(v4) => RData::A(A(v4)),
        IpAddr::V6(v6) => RData::AAAA(AAAA(v6)),
    }
}

/// Encodes `message` with as many `answers` as fit into `limit` bytes, in their order. The message has its query, and
/// other records only if there are no answers.
pub(super) fn encode(mut message: Message, mut answers: Vec<Answer>, limit: usize, client: IpAddr) -> Option<Vec<u8>> {
    // Instances on one host share an address, and a record must not come twice (RFC 2181, section 5).
    let mut seen = BTreeSet::new();
    answers.retain(|answer| seen.insert(answer.data.clone()));

    let edns = message.edns.take().map(|edns| Record::from(&edns).to_bytes()).transpose().ok()?;
    let limit = limit - edns.as_ref().map_or(0, Vec::len);
    let chosen = choose(&answers, limit.checked_sub(message.to_vec().ok()?.len())?, client);
    // Missing additional records are no truncation, because the client can query them (RFC 2181, section 9).
    message.metadata.truncation = chosen.len() < answers.len();

    let mut out = message.to_vec().ok()?;
    let mut data_offsets = vec![0; answers.len()];
    for &index in chosen.iter().collect::<BTreeSet<_>>() {
        data_offsets[index] = out.len() + POINTER_BYTES + FIELD_BYTES;
        answers[index].write(&pointer(QUERY_NAME), &mut out);
    }
    let written = chosen.iter().map(|&index| (&answers[index], data_offsets[index]));
    let additionals = write_addresses(written, limit, &mut out) + usize::from(edns.is_some());
    out.extend(edns.unwrap_or_default());
    for (offset, count) in [(ANSWER_COUNT, chosen.len()), (ADDITIONAL_COUNT, additionals)] {
        out[offset..offset + 2].copy_from_slice(&(count as u16).to_be_bytes());
    }
    Some(out)
}

/// Returns the indexes of the answers that fit into `room` bytes, by their rank.
fn choose(answers: &[Answer], room: usize, client: IpAddr) -> Vec<usize> {
    let mut ranked: Vec<usize> = (0..answers.len()).collect();
    ranked.sort_by_cached_key(|&index| answers[index].rank(client));
    let mut used = 0;
    ranked.retain(|&index| {
        used += answers[index].size();
        used <= room
    });
    ranked
}

/// Appends the addresses of SRV targets while they fit, and returns their number. Each answer comes with the offset of its
/// data.
fn write_addresses<'a>(answers: impl Iterator<Item = (&'a Answer, usize)>, limit: usize, out: &mut Vec<u8>) -> usize {
    // All names are compressed or none, so that the order of the answers does not decide which addresses fit.
    let can_compress = out.len() <= MAX_POINTER;
    let mut written = BTreeSet::new();
    for (answer, offset) in answers {
        let address = answer.target_address.and_then(|address| Answer::new(answer.ttl, &address_data(address)));
        let Some(address) = address else { continue };
        let (target, compressed) = (&answer.data[SRV_TARGET..], pointer(offset + SRV_TARGET));
        let name = if can_compress { &compressed[..] } else { target };
        if out.len() + name.len() + FIELD_BYTES + address.data.len() > limit {
            break;
        }
        if written.insert(target) {
            address.write(name, out);
        }
    }
    written.len()
}

fn pointer(offset: usize) -> [u8; POINTER_BYTES] {
    (0xc000 | offset as u16).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{OpCode, Query};

    use super::*;

    #[test]
    fn different_clients_get_all_instances_between_them() {
        let subset = |client: u8| {
            let mut message = Message::response(1, OpCode::Query);
            message.add_query(Query::query("web.service.wardlock.".parse().unwrap(), RecordType::A));
            let answers = (0..60).filter_map(|host| Answer::new(0, &address_data([10, 0, 0, host].into())));
            let bytes = encode(message, answers.collect(), 512, [10, 1, 0, client].into()).unwrap();
            Message::from_vec(&bytes).unwrap().answers.into_iter().map(|record| record.data.to_string())
        };
        assert_eq!(subset(0).count(), 29);
        assert_eq!((0..20).flat_map(subset).collect::<BTreeSet<_>>().len(), 60);
    }
}
