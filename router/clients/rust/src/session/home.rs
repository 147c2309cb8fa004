//! Gives a session that is made for one name its home in that name's shard.
//!
//! Its first request then costs no more than any other, and it depends on no second shard.

use wardlock_placement::{ShardMap, hash_name, hash_session};
use wardlock_protocol::{Name, SessionId};

use super::SessionBuilder;

/// Maximum number of random ids for each shard of the cluster, among which one has the wanted home.
const DRAWS: usize = 32;

/// Draws ids until one has its home in the shard of `name`. If none does, any other works, too.
pub fn session_id_for(map: &ShardMap, name: &Name, draw: impl Fn() -> SessionId) -> SessionId {
    let shard = map.owner(hash_name(&map.hash_key, name.as_str()));
    let mut ids = std::iter::repeat_with(&draw).take(DRAWS * map.groups.len());
    ids.find(|id| map.owner(hash_session(&map.hash_key, id.0)) == shard).unwrap_or_else(&draw)
}

/// Declares that a session is made for this name.
pub fn session_for(builder: SessionBuilder, name: Name) -> SessionBuilder {
    SessionBuilder { made_for: Some(name), ..builder }
}
