//! The parts that [`cli`](crate::cli) and [`dev`](crate::dev) share. Nothing here imports either of them.

pub(crate) mod certs;
pub(crate) mod cluster_view;
pub mod failure;
pub mod gateway;
pub(crate) mod log;
pub mod output;
pub(crate) mod reader;
pub(crate) mod record;
pub(crate) mod runtime;
pub mod shutdown;
pub mod signals;
pub(crate) mod stderr;
mod terminal;
pub(crate) mod wrap;
