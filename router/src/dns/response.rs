//! Encodes a response within the size that its client accepts.
//!
//! `hickory-proto` writes the message. Only the names of the records are compressed here, because it compresses no more
//! than the first 120 names. That wastes half of a large answer, and makes its size depend on the order of its records.

use std::{collections::BTreeSet, net::IpAddr};

use hickory_proto::{
    ProtoError,
    op::{Message, emit_message_parts},
    rr::Record,
    serialize::binary::{BinEncodable, BinEncoder},
};

use super::{
    answer::Over,
    records::{Answer, POINTER_BYTES, RecordSet, shuffle_by_weight},
};

/// The offset of the query's name in a message.
const QUERY_NAME: usize = 12;
/// The greatest offset that a compression pointer can hold.
const MAX_POINTER: usize = 0x3fff;
/// The offset of the target in the body of an SRV record.
const SRV_TARGET: usize = 16;

/// A record in a message.
struct Named<'a> {
    name: Owner<'a>,
    body: &'a [u8],
}

enum Owner<'a> {
    /// The offset of an earlier name.
    At(usize),
    Encoded(&'a [u8]),
}

impl BinEncodable for Named<'_> {
    fn emit(&self, encoder: &mut BinEncoder<'_>) -> Result<(), ProtoError> {
        match self.name {
            Owner::At(offset) => encoder.emit_u16(0xc000 | offset as u16)?,
            Owner::Encoded(name) => encoder.emit_vec(name)?,
        }
        encoder.emit_vec(self.body)
    }
}

/// Encodes `message`, which has only its query and EDNS, with as many `records` as fit into `limit` bytes.
pub(super) fn encode(
    mut message: Message,
    records: &RecordSet,
    limit: usize,
    over: Over,
    client: IpAddr,
) -> Result<Vec<u8>, ProtoError> {
    let edns = message.edns.take();
    let end = limit - edns.as_ref().map_or(Ok(Vec::new()), |edns| Record::from(edns).to_bytes())?.len();
    let mut offset = message.to_vec()?.len();
    let chosen = records.choose(end.saturating_sub(offset), client);
    // The flag tells a client to ask again over TCP, so resolvers discard a TCP answer that has it. Missing additional
    // records are no truncation, because the client can query them (RFC 2181, section 9).
    message.metadata.truncation = over == Over::Udp && chosen.len() < records.len();

    let (mut answers, mut offsets) = (Vec::with_capacity(chosen.len()), vec![0; chosen.len()]);
    for index in shuffle_by_weight(&chosen) {
        answers.push(Named { name: Owner::At(QUERY_NAME), body: &chosen[index].body });
        offsets[index] = offset;
        offset += chosen[index].size();
    }
    let additionals = target_addresses(chosen.into_iter().zip(offsets), offset, end);
    let mut bytes = Vec::with_capacity(offset);
    emit_message_parts(
        &message.metadata,
        &mut message.queries.iter(),
        &mut answers.iter(),
        &mut message.authorities.iter(),
        &mut additionals.iter(),
        edns.as_ref(),
        None,
        &mut BinEncoder::new(&mut bytes),
    )?;
    Ok(bytes)
}

/// Returns the addresses of SRV targets that fit between the offsets `start` and `end`. Each answer comes with its offset.
fn target_addresses<'a>(
    answers: impl Iterator<Item = (&'a Answer, usize)>,
    start: usize,
    end: usize,
) -> Vec<Named<'a>> {
    // All names are compressed or none, so that the order of the answers does not decide which addresses fit.
    let can_compress = start <= MAX_POINTER;
    let (mut addresses, mut targets, mut used) = (Vec::new(), BTreeSet::new(), start);
    for (answer, offset) in answers {
        let Some(body) = &answer.target_address else { continue };
        let target = &answer.body[SRV_TARGET..];
        if !targets.insert(target) {
            continue;
        }
        let (name, name_bytes) = if can_compress {
            (Owner::At(offset + POINTER_BYTES + SRV_TARGET), POINTER_BYTES)
        } else {
            (Owner::Encoded(target), target.len())
        };
        used += name_bytes + body.len();
        if used > end {
            break;
        }
        addresses.push(Named { name, body });
    }
    addresses
}
