//! The configuration store, and the transactions that change it.

pub(crate) mod txns;
pub(crate) mod values;
