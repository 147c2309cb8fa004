//! A node's or a router's report of its own health, for `wardlock doctor`. It decides nothing.

use serde::{Deserialize, Serialize};
use wardlock_placement::{GroupId, NodeId};

/// A problem, as `wardlock doctor` shows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Finding {
    /// A stable name for programs, such as `disk-full`.
    pub code: String,
    /// What is wrong.
    pub what: String,
    /// Why it matters.
    pub why: String,
    /// The remedy.
    pub act: String,
}

impl Finding {
    /// Maximum number of findings that one process reports.
    pub const MAX_COUNT: usize = 16;
    /// Maximum length of each field in a router's report, in bytes.
    pub const MAX_BYTES: usize = 1_024;

    /// Creates a finding from its fields, in their order.
    pub fn new(code: &str, what: impl Into<String>, why: impl Into<String>, act: impl Into<String>) -> Finding {
        Finding { code: code.to_owned(), what: what.into(), why: why.into(), act: act.into() }
    }

    /// This finding with each field cut to [`Finding::MAX_BYTES`].
    pub fn truncated(self) -> Finding {
        let cut = |text: String| text.chars().scan(0, take_bytes).collect();
        Finding { code: cut(self.code), what: cut(self.what), why: cut(self.why), act: cut(self.act) }
    }
}

fn take_bytes(bytes: &mut usize, next: char) -> Option<char> {
    *bytes += next.len_utf8();
    (*bytes <= Finding::MAX_BYTES).then_some(next)
}

/// The answer to [`Body::Health`](crate::Body::Health).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    /// The reason why the node is not ready, if it is not.
    pub not_ready: Option<String>,
    /// The other members that did not answer a call of this node just now, each with the reason.
    pub unreachable: Vec<(NodeId, String)>,
    /// The limits that are nearly full in the shards that the node leads.
    pub limits: Vec<LimitFill>,
    /// The node's own findings.
    pub findings: Vec<Finding>,
    /// The findings of connected routers, each with the router's identity and address.
    pub routers: Vec<(String, Finding)>,
}

/// The use of one hard limit in one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitFill {
    /// The shard.
    pub group: GroupId,
    /// The limit's name in the metrics.
    pub limit: String,
    /// The share in use, rounded to whole percent.
    pub percent: u8,
}

impl LimitFill {
    /// The share from which a limit counts as nearly full, as in the alert `WardlockLimitNear`.
    pub const NEARLY_FULL: f64 = 0.8;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_field_is_cut_between_characters() {
        let cut = Finding::new("code", "€".repeat(1_000), "why", "x".repeat(2_000)).truncated();
        assert_eq!(cut, Finding::new("code", "€".repeat(341), "why", "x".repeat(1_024)));
    }
}
