//! The ways in which a program can use Wardlock, each with the way in which it would use etcd.

/// Where a `bench` reaches Wardlock.
#[derive(Clone, Copy)]
pub(super) enum Listener {
    Http,
    Etcd,
    Redis,
    Dns,
}

pub(super) struct Interface {
    pub(super) name: &'static str,
    /// The client whose `bench` measures both systems.
    pub(super) client: &'static str,
    pub(super) listener: Listener,
    /// The `SYSTEM` of that `bench` for Wardlock, and that for etcd.
    pub(super) systems: [&'static str; 2],
    /// The features that both systems have here, unless they have all.
    only: Option<&'static [&'static str]>,
}

pub(super) const INTERFACES: &[Interface] = &[
    Interface::library("go"),
    Interface::library("rust"),
    Interface::library("java"),
    Interface::library("python"),
    Interface::library("typescript"),
    Interface::in_go("http", Listener::Http, ["wardlock-http", "etcd-http"]),
    Interface::in_go("cli", Listener::Http, ["wardlock-cli", "etcd-cli"])
        .only(&["lock", "contend", "campaign", "session", "get", "put", "txn-put", "txn-get", "list", "lookup"]),
    Interface::in_go("etcd-front", Listener::Etcd, ["etcd", "etcd"])
        .only(&["lock", "contend", "lock-set", "campaign", "session"]),
    Interface::in_go("redis-front", Listener::Redis, ["redis", "etcd"]).only(&["lock"]),
    Interface::in_go("dns-front", Listener::Dns, ["wardlock-dns", "etcd"]).only(&["lookup"]),
];

impl Interface {
    const fn library(name: &'static str) -> Interface {
        Interface { name, client: name, listener: Listener::Http, systems: ["wardlock", "etcd"], only: None }
    }

    const fn in_go(name: &'static str, listener: Listener, systems: [&'static str; 2]) -> Interface {
        Interface { name, client: "go", listener, systems, only: None }
    }

    const fn only(self, features: &'static [&'static str]) -> Interface {
        Interface { only: Some(features), ..self }
    }

    pub(super) fn has(&self, feature: &str) -> bool {
        self.only.is_none_or(|features| features.contains(&feature))
    }
}
