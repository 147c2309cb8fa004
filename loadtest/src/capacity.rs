//! Finds the limits of a cluster, and sizes one.

mod estimate;
pub(crate) mod headroom;
pub(crate) mod layout;
mod measurement;
pub(crate) mod plan;
pub(crate) mod ramp;
mod reference;
pub(crate) mod setup;
pub(crate) mod state;
pub(crate) mod sweep;
pub(crate) mod sweep_file;
mod trial;
