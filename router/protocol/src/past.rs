//! Ended grants, as a shard shows them.

use serde::{Deserialize, Serialize};

use crate::{
    ids::*,
    terms::{EndReason, Metadata, Mode},
};

/// A grant that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Sent", into = "Sent")]
pub struct PastGrant {
    /// The grant's id.
    pub lock_id: LockId,
    /// The holder's client id.
    pub holder: String,
    /// The mode of the grant.
    pub mode: Mode,
    /// The wall time of the grant.
    pub acquired: WallMs,
    /// The wall time of its end.
    pub ended: WallMs,
    /// The time for which it was held, by the shard's clock, since the wall clock may have been set meanwhile.
    pub held: Millis,
    /// The time that it waited in the queue.
    pub waited: Millis,
    /// The reason of its end.
    pub reason: EndReason,
    /// The operator's reason, if one ended it.
    pub broken: Option<String>,
    /// For elections: its last value.
    pub value: Option<String>,
    /// The holder's metadata, as far as the history stores it.
    pub metadata: Metadata,
}

/// Metadata entries that carry the fields unknown to 28abafc between two processes.
const HELD: &str = "wardlock/held-ms";
const BROKEN: &str = "wardlock/broken";

/// The encoded form. Nodes and gateways of 28abafc use it, too.
#[derive(Serialize, Deserialize)]
struct Sent {
    lock_id: LockId,
    holder: String,
    mode: Mode,
    acquired: WallMs,
    ended: WallMs,
    waited: Millis,
    reason: EndReason,
    value: Option<String>,
    metadata: Metadata,
}

impl From<PastGrant> for Sent {
    fn from(past: PastGrant) -> Sent {
        let PastGrant { lock_id, holder, mode, acquired, ended, held, waited, reason, broken, value, mut metadata } =
            past;
        // If the wall clocks were right, the two times say it, and it costs no byte.
        if held == by_the_wall(acquired, ended) {
            metadata.remove(HELD);
        } else {
            metadata.insert(HELD.to_owned(), held.to_string());
        }
        match broken {
            Some(broken) => metadata.insert(BROKEN.to_owned(), broken),
            None => metadata.remove(BROKEN),
        };
        Sent { lock_id, holder, mode, acquired, ended, waited, reason, value, metadata }
    }
}

impl From<Sent> for PastGrant {
    fn from(sent: Sent) -> PastGrant {
        let Sent { lock_id, holder, mode, acquired, ended, waited, reason, value, mut metadata } = sent;
        let held = metadata.remove(HELD).and_then(|held| held.parse().ok());
        let held = held.map_or_else(|| by_the_wall(acquired, ended), Millis);
        let broken = metadata.remove(BROKEN);
        PastGrant { lock_id, holder, mode, acquired, ended, held, waited, reason, broken, value, metadata }
    }
}

fn by_the_wall(acquired: WallMs, ended: WallMs) -> Millis {
    Millis(ended.0.saturating_sub(acquired.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message that fits a frame must fit again when it is sent on.
    #[test]
    fn what_came_from_28abafc_goes_on_in_as_many_bytes() {
        let session = SessionId(7);
        let (lock_id, mode) = (LockId { session, token: Token(3), tag: KeyTag(0) }, Mode::Exclusive);
        let (acquired, ended, waited) = (WallMs(1_000), WallMs(3_500), Millis(0));
        let (reason, metadata) = (EndReason::Released, Metadata::new());
        let sent =
            Sent { lock_id, holder: String::new(), mode, acquired, ended, waited, reason, value: None, metadata };
        let bytes = postcard::to_allocvec(&sent).expect("it can be written");
        let past: PastGrant = postcard::from_bytes(&bytes).expect("it can be read");
        assert_eq!(past.held, Millis(2_500));
        assert_eq!(postcard::to_allocvec(&past).expect("it can be written"), bytes);

        let set_back = PastGrant { held: Millis(9_000), ..past };
        let bytes = postcard::to_allocvec(&set_back).expect("it can be written");
        assert_eq!(postcard::from_bytes(&bytes), Ok(set_back));
    }
}
