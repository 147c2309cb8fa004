//! The DNS labels of services and instances, whose names can be any case-sensitive strings.
//!
//! A label first stands for the name that equals it in lower case. If no such name exists, it stands for the name that
//! has it as an alias. A name that is not [plain](is_plain) has these aliases, in the order of their precedence:
//!
//! 1. The first 32 hexadecimal digits of its SHA-256. Every name fits into this label, and no two names share it.
//! 2. The name in lower case.
//! 3. The same with `--` for each slash, and `-` for each dot and colon, because most programs look up only host names.
//!
//! An alias that two names share stands for neither, so that no client is sent to the wrong service.

use std::collections::BTreeMap;

use ring::digest::{SHA256, digest};
use wardlock_client::internal::dns_label;
use wardlock_protocol::InstanceHost;

/// Whether a name is its own label in a host name. Labels that start with an underscore have a meaning in RFC 2782.
pub(super) fn is_plain(name: &str) -> bool {
    InstanceHost::is_label(name) && !name.starts_with('_') && !name.bytes().any(|byte| byte.is_ascii_uppercase())
}

/// The aliases of a set of names.
#[derive(Default)]
pub(super) struct Aliases {
    /// For each kind of alias, the name that has it, or `None` if several have.
    kinds: [BTreeMap<String, Option<String>>; 3],
}

impl Aliases {
    /// Adds the aliases of a name.
    pub(super) fn add(&mut self, name: &str) {
        if is_plain(name) {
            return;
        }
        let hash = digest(&SHA256, name.as_bytes()).as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect();
        for (kind, alias) in self.kinds.iter_mut().zip([hash, name.to_ascii_lowercase(), dns_label(name)]) {
            kind.entry(alias).and_modify(|owner| *owner = None).or_insert_with(|| Some(name.to_owned()));
        }
    }

    /// Returns the name that a label in lower case stands for.
    pub(super) fn find(&self, label: &str) -> Option<&str> {
        self.kinds.iter().find_map(|kind| kind.get(label))?.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_stands_for_one_name_or_for_none() {
        let mut aliases = Aliases::default();
        for name in ["web", "OrderService", "search/api", "host:17", "Api-v1", "api.v1", "Twin", "TWIN"] {
            aliases.add(name);
        }
        for (label, name) in [
            ("orderservice", Some("OrderService")),
            ("search--api", Some("search/api")),
            ("host-17", Some("host:17")),
            ("host:17", Some("host:17")),
            ("api-v1", Some("Api-v1")),
            ("twin", None),
            // printf %s Twin | sha256sum | cut -c1-32
            ("eac9f8c23aa505a12eaab123bc29c81c", Some("Twin")),
            ("web", None),
        ] {
            assert_eq!(aliases.find(label), name, "{label}");
        }
    }
}
