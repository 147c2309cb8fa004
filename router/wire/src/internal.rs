//! The messages that Wardlock's own crates use. This module can change in any release.
//!
//! The crate's root has types of the same names, which are frozen.

pub use crate::{
    compat::{command_from_released, outcome_into_released},
    messages::{
        Message,
        call::*,
        comparison::*,
        forward::*,
        legacy,
        level::{latest_form, log_level},
        reply::*,
        requests::*,
    },
    starts::{History, start_id},
};
