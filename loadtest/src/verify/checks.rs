//! Checkers: they compare what clients saw with what a correct cluster would have answered.

pub(crate) mod linearizability;
pub(crate) mod online;
pub(crate) mod watches;
