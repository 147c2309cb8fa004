//! The queries of a shard and their answers, and the views that answers are made of.

mod size;
mod views;

pub use size::ENTRY_FIXED_BYTES;
pub use views::*;

pub use crate::compat::{Answer, Query};
