//! The features that are measured, and their inputs.

use std::fmt;

/// The callers, the locks, paths, watchers or instances of one operation, and the bytes of each value.
type Inputs = (u32, u32, u32);

/// A feature of `bench`, its title, its usual inputs, and others that nobody tunes to.
const FEATURES: [(&str, &str, &[Inputs], &[Inputs]); 14] = [
    ("lock", "lock and unlock", &[(1, 1, 0), (8, 1, 0), (200, 1, 0)], &[(3, 1, 0), (50, 1, 0)]),
    ("contend", "one lock among all callers", &[(20, 1, 0)], &[(5, 1, 0)]),
    ("lock-set", "several locks at once", &[(1, 5, 0)], &[(4, 12, 0)]),
    ("campaign", "campaign and resign", &[(1, 1, 0)], &[(10, 1, 0)]),
    ("session", "open and close a session", &[(1, 1, 0)], &[(10, 1, 0)]),
    ("register", "register and deregister", &[(1, 1, 0)], &[(10, 1, 0)]),
    ("get", "get", &[(1, 1, 100), (64, 1, 100), (1, 1, 10_000), (1, 1, 500_000)], &[(7, 1, 1_500), (3, 1, 90_000)]),
    (
        "put",
        "put",
        &[(1, 1, 100), (64, 1, 100), (1, 1, 10_000), (16, 1, 10_000), (1, 1, 500_000)],
        &[(7, 1, 1_500), (3, 1, 90_000)],
    ),
    ("txn-put", "a transaction that writes", &[(1, 3, 100), (1, 20, 100)], &[(6, 8, 700)]),
    ("txn-get", "a transaction that reads", &[(1, 5, 100)], &[(6, 30, 700)]),
    ("list", "list paths", &[(1, 20, 100), (1, 10_000, 100)], &[(4, 700, 30)]),
    ("cache", "start a cache", &[(1, 200, 100), (1, 3_000, 10_000)], &[(1, 900, 1_500)]),
    ("watch", "a put reaches its watchers", &[(1, 1, 100), (1, 500, 100)], &[(1, 40, 2_000)]),
    ("lookup", "look up a service", &[(1, 100, 0)], &[(5, 12, 0)]),
];

/// A feature with one set of inputs.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Row {
    pub(super) feature: &'static str,
    pub(super) title: &'static str,
    pub(super) callers: u32,
    pub(super) count: u32,
    pub(super) bytes: u32,
}

/// Shows the row as `bench` reads it, without the seconds.
impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.feature, self.callers, self.count, self.bytes)
    }
}

pub(super) fn features() -> impl Iterator<Item = &'static str> {
    FEATURES.into_iter().map(|(feature, ..)| feature)
}

/// Returns the rows with the usual inputs, or those with the other ones.
pub(super) fn all(has_other_inputs: bool) -> impl Iterator<Item = Row> {
    FEATURES.into_iter().flat_map(move |(feature, title, usual, other)| {
        let inputs = if has_other_inputs { other } else { usual };
        inputs.iter().map(move |&(callers, count, bytes)| Row { feature, title, callers, count, bytes })
    })
}
