//! The encoded records of one name and type, from which an answer takes as many as fit.
//!
//! If they do not all fit, a client gets the same subset for each query. HAProxy takes a truncated SRV answer for the whole
//! service, so a changing subset would make it drop and add servers all the time. The records lie on a ring in the order
//! of their hashes, and the hash of the client's address says where its subset starts. So all instances get traffic, all
//! servers agree, a new record displaces about one other, and an answer costs nothing for the records that it leaves out.

use std::{
    hash::{Hash, Hasher},
    net::IpAddr,
};

use hickory_proto::{
    rr::{Name, RData, Record},
    serialize::binary::{BinEncodable, BinEncoder, NameEncoding},
};
use siphasher::sip::SipHasher13;
use wardlock_link::random;

/// The length of a compression pointer (RFC 1035, section 4.1.4), which stands for the name of each answer.
pub(super) const POINTER_BYTES: usize = 2;

/// A record for the name of the query.
pub(super) struct Answer {
    /// The record without its name.
    pub(super) body: Vec<u8>,
    /// The same for the address of an SRV record's target, which goes into the additional section.
    pub(super) target_address: Option<Vec<u8>>,
    /// The share of the queries in which it comes first.
    weight: u32,
    /// Its place on the ring.
    position: u64,
}

impl Answer {
    /// Returns `None` if the data cannot be encoded.
    pub(super) fn new(ttl: u32, data: RData, weight: u16, target_address: Option<IpAddr>) -> Option<Answer> {
        let body = encode_body(ttl, data)?;
        let target_address = target_address.and_then(|address| encode_body(ttl, address.into()));
        Some(Answer { position: hash(&body), body, target_address, weight: weight.max(1).into() })
    }

    /// Returns its length in a message.
    pub(super) fn size(&self) -> usize {
        POINTER_BYTES + self.body.len()
    }
}

/// Records in the order of the ring.
#[derive(Default)]
pub(super) struct RecordSet(Vec<Answer>);

impl FromIterator<Answer> for RecordSet {
    fn from_iter<I: IntoIterator<Item = Answer>>(answers: I) -> RecordSet {
        let mut ring = Vec::from_iter(answers);
        ring.sort_unstable_by_key(|answer| answer.position);
        // Instances on one host share an address, and a record must not come twice (RFC 2181, section 5).
        ring.dedup_by(|later, kept| {
            let is_same = later.body == kept.body;
            if is_same {
                kept.weight = kept.weight.saturating_add(later.weight);
            }
            is_same
        });
        RecordSet(ring)
    }
}

impl RecordSet {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the length of all records in a message.
    pub(super) fn size(&self) -> usize {
        self.0.iter().map(Answer::size).sum()
    }

    /// Returns the records for a client that fit into `room` bytes, in the order of the ring.
    pub(super) fn choose(&self, room: usize, client: IpAddr) -> Vec<&Answer> {
        let start = hash(&client.to_canonical());
        let (before, after) = self.0.split_at(self.0.partition_point(|answer| answer.position < start));
        let mut used = 0;
        let fits = |answer: &&Answer| {
            used += answer.size();
            used <= room
        };
        after.iter().chain(before).take_while(fits).collect()
    }
}

/// Returns the indexes of the answers in a random order, in which each comes first in proportion to its weight.
pub(super) fn shuffle_by_weight(answers: &[&Answer]) -> Vec<usize> {
    let mut order = Vec::from_iter(0..answers.len());
    // The least of several exponentially distributed numbers is each one in proportion to its rate. Positive floats have
    // the order of their bits.
    order.sort_by_cached_key(|&index| (random::any::<f64>().ln().abs() / f64::from(answers[index].weight)).to_bits());
    order
}

fn encode_body(ttl: u32, data: RData) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    // The record does not know its place in the message yet.
    encoder.set_name_encoding(NameEncoding::Uncompressed);
    Record::from_rdata(Name::root(), ttl, data).emit(&mut encoder).ok()?;
    // The root's name is one byte.
    Some(bytes[1..].to_vec())
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn record(host: u8, weight: u16) -> Answer {
        Answer::new(0, IpAddr::from([10, 0, 0, host]).into(), weight, None).unwrap()
    }

    #[test]
    fn different_clients_get_all_instances_between_them() {
        let set: RecordSet = (0..60).map(|host| record(host, 1)).collect();
        let subset = |client: u8| set.choose(470, [10, 1, 0, client].into());
        assert_eq!(subset(0).len(), 29);
        assert_eq!((0..20).flat_map(subset).map(|answer| &answer.body).collect::<BTreeSet<_>>().len(), 60);
    }

    #[test]
    fn an_address_comes_first_in_proportion_to_the_weights_of_its_instances() {
        random::seed(1);
        let set: RecordSet = [record(1, 1), record(2, 1), record(2, 2)].into_iter().collect();
        let (answers, heavy) = (set.choose(512, [10, 1, 0, 1].into()), record(2, 0).body);
        let heavy_first = (0..4_000).filter(|_| answers[shuffle_by_weight(&answers)[0]].body == heavy).count();
        assert!((2_850..3_150).contains(&heavy_first), "{heavy_first}");
    }
}
