//! Collections that keep the state small and its order the same on every replica.

pub(crate) mod small_deque;
pub(crate) mod table;
pub(crate) mod thin_deque;
