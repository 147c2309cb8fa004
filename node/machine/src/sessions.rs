//! Sessions: those at home in this shard, their clients, and the stored outcomes that make retries harmless.

pub(crate) mod dedup;
pub(crate) mod home;
pub(crate) mod packed_client;
