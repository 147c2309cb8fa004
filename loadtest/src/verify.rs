//! Checks a cluster's guarantees: [`scenarios`] produce histories, and [`checks`] judge them.

pub(crate) mod checks;
pub(crate) mod scenarios;
