//! Keeps programs of earlier releases compiling. Each function converts the frozen types, and calls its successor.

pub(crate) mod access;
pub(crate) mod group;
pub(crate) mod settings;
