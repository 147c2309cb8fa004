//! Released types and functions that only other programs use. They convert to the internal ones.

pub(crate) mod settings;
