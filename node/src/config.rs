//! A node's configuration: where the settings come from, and the checks before the node starts.
//!
//! One struct, [`keys::Keys`], defines the file, the flags and the variables, so that the three cannot differ. Its
//! `check` turns it into a [`settings::Config`], where every value has a valid type and all relations between values hold.
//!
//! # Promises
//! 1. An unknown field, in the file or in the environment, is refused with its name.
//! 2. A wrong value is refused with its field's name, before anything is opened or created.
//! 3. No listener accepts connections from beyond loopback without mutual TLS. The node link always has it, and the
//!    HTTP gateway has it unless its address is a loopback one. There are two exceptions, both off by default: DNS,
//!    which cannot have it, and the separate listener for probes and metrics.

mod check;
pub mod duration;
mod keys;
mod log_format;
mod messages;
mod peers;
mod ports;
mod settings;
pub(crate) mod sources;

pub use check::plain_name;
pub use keys::{Keys, SHARDS};
pub use log_format::LogFormat;
pub use messages::plain_type;
pub use peers::Peers;
pub use ports::check_ports;
pub use settings::{Config, Disk};

/// The reasons why a node's configuration cannot be used. Nothing was opened or created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read as text.
    #[error("cannot read {path}: {why}")]
    File {
        /// The file.
        path: String,
        /// The system's reason.
        why: std::io::Error,
    },
    /// The file has an unknown field, or a value of the wrong type. The message names it.
    #[error("{}", messages::describe(.0))]
    Shape(Box<figment::Error>),
    /// A value is impossible, by itself or together with another one.
    #[error("{field}: {why}")]
    Field {
        /// The field's name, as in the file.
        field: &'static str,
        /// The reason.
        why: String,
    },
    /// The environment has a variable for an unknown setting.
    #[error("{0}: unknown setting (see `wardlock node --help`)")]
    Environment(String),
}

/// Refuses a `WARDLOCK_…` variable that is no setting, because a misspelt one would have no effect. Variables that
/// `wardlock lock run` and Kubernetes set for every child process are allowed.
///
/// # Errors
/// [`Error::Environment`], with the variable's name.
pub fn check_environment<'a>(
    names: impl IntoIterator<Item = &'a str>,
    known: &std::collections::BTreeSet<String>,
) -> Result<(), Error> {
    const OTHERS: [&str; 11] = [
        "WARDLOCK_BINARY",
        "WARDLOCK_SERVER",
        "WARDLOCK_CERTS",
        "WARDLOCK_OUTPUT",
        "WARDLOCK_LOG",
        "WARDLOCK_NAME",
        "WARDLOCK_TOKEN",
        "WARDLOCK_TOKENS",
        "WARDLOCK_SESSION",
        "WARDLOCK_EXPIRES_AT",
        "WARDLOCK_HELD",
    ];
    for name in names {
        // For a service with the name `wardlock`, Kubernetes sets WARDLOCK_SERVICE_HOST, WARDLOCK_PORT,
        // WARDLOCK_PORT_7401_UDP_ADDR and so on.
        let service_link = name.ends_with("_PORT") || name.contains("_PORT_") || name.contains("_SERVICE_");
        let other = service_link || name.starts_with("WARDLOCK_TEST_") || OTHERS.contains(&name);
        if name.starts_with("WARDLOCK_") && !other && !known.contains(name) {
            return Err(Error::Environment(name.to_owned()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_misspelt_variable_is_refused_and_a_service_link_is_not() {
        let known: BTreeSet<String> = ["WARDLOCK_SHARDS".to_owned()].into();
        let ok = ["WARDLOCK_SHARDS", "WARDLOCK_TOKEN", "WARDLOCK_PORT_7401_UDP_ADDR", "WARDLOCK_SERVICE_HOST", "HOME"];
        assert!(check_environment(ok, &known).is_ok());
        let error = check_environment(["WARDLOCK_SHARD"], &known).unwrap_err();
        assert!(error.to_string().starts_with("WARDLOCK_SHARD:"), "{error}");
    }
}
