//! Collections that keep the state small, its order the same on every replica, and a snapshot of it cheap.

mod hash_index;
pub(crate) mod shared_map;
pub(crate) mod shared_queue;
pub(crate) mod shared_vec;
pub(crate) mod small_deque;
pub(crate) mod table;
pub(crate) mod thin_deque;
