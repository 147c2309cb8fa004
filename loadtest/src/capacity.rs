//! Finds how much load a cluster carries, and which cluster a load needs.

pub(crate) mod plan;
pub(crate) mod ramp;
mod reference;
pub(crate) mod state;
pub(crate) mod sweep;
pub(crate) mod sweep_file;
