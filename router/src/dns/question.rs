//! Parses a query, and begins its response. Invalid ones are refused before anything is allocated for them.

use hickory_proto::{
    op::{Edns, Header, Message, MessageType, Metadata, OpCode, ResponseCode},
    serialize::binary::BinDecodable,
};

/// Maximum number of records in a query: that of EDNS, and a few more.
const RECORDS: usize = 4;
/// The supported version of EDNS.
const EDNS: u8 = 0;
/// The size of a query that this server announces to accept: packets of this size are not fragmented.
const ANNOUNCED_BYTES: u16 = 1_232;

/// A parsed message.
pub(super) struct Question {
    /// The response without records. Unless it has an error code, it has exactly one query.
    pub(super) response: Message,
    /// The largest answer that the client accepts over UDP.
    pub(super) payload: u16,
}

/// Returns `None` for a response, which must not be answered, and for less than a header.
pub(super) fn parse(bytes: &[u8]) -> Option<Question> {
    let Header { metadata, counts } = Header::from_bytes(bytes).ok()?;
    if metadata.message_type == MessageType::Response {
        return None;
    }
    // The counts come first, because the library allocates for as many records as the message claims.
    let records: usize = [counts.answers, counts.authorities, counts.additionals].map(usize::from).iter().sum();
    let request = (counts.queries <= 1 && records <= RECORDS).then(|| Message::from_vec(bytes).ok()).flatten();

    let mut response = Message::response(metadata.id, metadata.op_code);
    response.metadata = Metadata::response_from_request(&metadata);
    response.metadata.response_code = match &request {
        Some(request) if request.version() > EDNS => ResponseCode::BADVERS,
        _ if metadata.op_code != OpCode::Query => ResponseCode::NotImp,
        Some(_) if (counts.queries, counts.answers, counts.authorities) == (1, 0, 0) => ResponseCode::NoError,
        _ => ResponseCode::FormErr,
    };
    let payload = request.as_ref().map_or(0, Message::max_payload);
    if let Some(request) = request {
        // Even an error has the question and EDNS (RFC 6891, section 7), and repeats the DO bit (RFC 3225, section 3).
        response.queries = request.queries;
        response.edns = request.edns.map(|asked| {
            let mut edns = Edns::new();
            edns.set_max_payload(ANNOUNCED_BYTES).set_dnssec_ok(asked.flags().dnssec_ok);
            edns
        });
    }
    Some(Question { response, payload })
}
