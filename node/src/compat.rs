//! What is kept for the programs of earlier releases. Each function converts the frozen types, and calls its successor.

pub(crate) mod access;
pub(crate) mod group;
pub(crate) mod settings;
