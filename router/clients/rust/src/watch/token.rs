//! The token of a watch: its revision in each shard, as one opaque text.

use std::{collections::BTreeMap, fmt, str::FromStr};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use wardlock_placement::{GroupId, PLACEMENT, ShardMap, limits};
use wardlock_protocol::{Cursor, Incarnation, Revision, ShardId};

/// The version of the format, in the first byte.
const VERSION: u8 = 1;
/// The longest text that is parsed: longer than any token of the largest cluster.
const TEXT_BYTES: usize = 32 * limits::SHARDS + 64;

/// The number of events in a shard after which a token should be replaced: a quarter of the lock events that a shard
/// keeps.
const FADES: u64 = wardlock_protocol::limits::LOCK_EVENTS as u64 / 4;

/// The position from which any client or gateway of the cluster can resume a watch. The text form is opaque and may
/// change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchToken {
    /// Tells the cluster from others that were bootstrapped at the same addresses. Tokens of version 0.1.0 and of
    /// webhooks lack it.
    pub(crate) cluster: Option<u32>,
    pub(crate) incarnation: Incarnation,
    pub(crate) positions: BTreeMap<GroupId, Revision>,
}

impl WatchToken {
    /// Returns a token for the cluster of `map`, without positions.
    pub(crate) fn of(map: &ShardMap) -> WatchToken {
        let cluster = map.lineage().map(|lineage| lineage.cluster_id as u32);
        WatchToken { cluster, incarnation: Incarnation(map.incarnation), positions: BTreeMap::new() }
    }

    /// Returns whether this token is at or after another of the same cluster, in each of that one's shards.
    pub(crate) fn has_reached(&self, other: &WatchToken) -> bool {
        (self.cluster, self.incarnation) == (other.cluster, other.incarnation)
            && other.positions.iter().all(|(shard, position)| self.positions.get(shard) >= Some(position))
    }

    /// Returns whether so many events lie between this token and a newer one that this one may soon be too old.
    pub fn fades_before(&self, newer: &WatchToken) -> bool {
        let since = |group| self.positions.get(group).map_or(0, |at| at.0);
        newer.positions.iter().any(|(group, at)| at.0.saturating_sub(since(group)) >= FADES)
    }
}

impl From<&WatchToken> for Cursor {
    fn from(token: &WatchToken) -> Cursor {
        let positions = token.positions.iter().map(|(group, at)| (ShardId(group.0), *at)).collect();
        Cursor { incarnation: token.incarnation, positions }
    }
}

impl From<&Cursor> for WatchToken {
    fn from(cursor: &Cursor) -> WatchToken {
        let positions = cursor.positions.iter().map(|(shard, at)| (GroupId(shard.0), *at)).collect();
        WatchToken { cluster: None, incarnation: cursor.incarnation, positions }
    }
}

/// The string is not a valid watch token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a watch token: copy it whole from an event, a page or a list")]
pub struct ParseTokenError;

#[derive(Serialize, Deserialize)]
struct Form {
    version: u8,
    incarnation: u16,
    /// The cluster takes the place of the placement group, which has no events. So version 0.1.0 reads the token, too.
    positions: Vec<(u32, u64)>,
}

/// Detects a text that was cut or mistyped. It does not protect against forgery, because a token gives no rights.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    let hash = bytes.iter().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    hash.to_le_bytes()
}

impl fmt::Display for WatchToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = self.cluster.map(|cluster| (PLACEMENT.0, u64::from(cluster)));
        let positions = cluster.into_iter().chain(self.positions.iter().map(|(group, at)| (group.0, at.0))).collect();
        let form = Form { version: VERSION, incarnation: self.incarnation.0, positions };
        let mut bytes = postcard::to_allocvec(&form).map_err(|_| fmt::Error)?;
        bytes.extend(checksum(&bytes));
        f.write_str(&BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for WatchToken {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<WatchToken, ParseTokenError> {
        if text.len() > TEXT_BYTES {
            return Err(ParseTokenError);
        }
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| ParseTokenError)?;
        let (form, sum) = bytes.split_last_chunk::<4>().ok_or(ParseTokenError)?;
        if checksum(form) != *sum {
            return Err(ParseTokenError);
        }
        let (form, rest) = postcard::take_from_bytes::<Form>(form).map_err(|_| ParseTokenError)?;
        let mut positions: BTreeMap<GroupId, Revision> =
            form.positions.iter().map(|(group, at)| (GroupId(*group), Revision(*at))).collect();
        if form.version != VERSION || !rest.is_empty() || positions.len() != form.positions.len() {
            return Err(ParseTokenError);
        }
        let cluster = positions.remove(&PLACEMENT).map(|at| u32::try_from(at.0)).transpose();
        Ok(WatchToken {
            cluster: cluster.map_err(|_| ParseTokenError)?,
            incarnation: Incarnation(form.incarnation),
            positions,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_token_comes_back_as_it_went(
            cluster in any::<Option<u32>>(),
            incarnation in any::<u16>(),
            positions in proptest::collection::btree_map(1..=u32::MAX, any::<u64>(), 0..70),
        ) {
            let positions = positions.into_iter().map(|(group, at)| (GroupId(group), Revision(at))).collect();
            let token = WatchToken { cluster, incarnation: Incarnation(incarnation), positions };
            let text = token.to_string();
            prop_assert!(text.len() <= TEXT_BYTES);
            prop_assert_eq!(text.parse(), Ok(token));
            for cut in 0..text.len() {
                prop_assert_eq!(text[..cut].parse::<WatchToken>(), Err(ParseTokenError));
            }
        }

        #[test]
        fn any_other_text_is_refused(text in ".{0,80}") {
            prop_assert_eq!(text.parse::<WatchToken>(), Err(ParseTokenError));
        }
    }
}
