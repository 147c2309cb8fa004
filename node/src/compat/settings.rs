//! The released types of a node's settings. Each has a fixed subset of [`Keys`] or [`Config`], and leaves all work to
//! them. A new key changes nothing here.

#![allow(missing_docs, reason = "the fields are those of `Keys` and `Config`, which describe them")]

mod subset;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use figment::{
    Figment,
    providers::{Format, Toml},
    value::Dict,
};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize, de};
use wardlock_link::tls::Identity;
use wardlock_machine::{Millis, limits};
use wardlock_placement::NodeId;
use wardlock_router::{
    http::console::{ConsoleMode, Doctor},
    webhook::Origin,
};

use self::subset::{Subset, subset_of_config, subset_of_keys};
use crate::{
    backup::ScheduleOptions,
    config::{
        BackupSchedule, Disk, Error, LogFormat, Peers, Timing, duration,
        internal::{Config, Keys},
        sources::{read, shape},
    },
    dns, hooks,
    node::{self, Node, StartError},
};

subset_of_keys! {
    /// The settings of 0.2.0, all of them optional. `deploy/CONFIG.md` describes them.
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    Fields;
    #[serde(skip_serializing_if = "Option::is_none")]
    values {
        cluster: String,
        node: u32,
        data_dir: PathBuf,
        listen_quic: SocketAddr,
        advertise_quic: String,
        listen_http: SocketAddr,
        advertise_http: String,
        http_connections: usize,
        http_threads: usize,
        console: ConsoleMode,
        listen_probes: SocketAddr,
        peers: Peers,
        shards: u32,
        threads: usize,
        replicas: u8,
        #[serde(deserialize_with = "duration::deserialize_seconds")]
        replace_after_s: u64,
        certs: PathBuf,
        domain: String,
        #[serde(deserialize_with = "duration::deserialize_milliseconds")]
        heartbeat_ms: u64,
        #[serde(deserialize_with = "duration::deserialize_milliseconds")]
        election_min_ms: u64,
        #[serde(deserialize_with = "duration::deserialize_milliseconds")]
        election_max_ms: u64,
        disk_low_mark_mib: u64,
        disk_reserve_mib: u64,
        backup_dir: PathBuf,
        #[serde(deserialize_with = "duration::deserialize_seconds")]
        backup_every_s: u64,
        backup_keep: usize,
        certs_hint: PathBuf,
        webhook_ca: PathBuf,
        #[serde(deserialize_with = "duration::deserialize_seconds")]
        webhook_retry_s: u64,
        redis_listen: SocketAddr,
        dns_listen: SocketAddr,
        dns_zone: String,
        #[serde(deserialize_with = "duration::deserialize_seconds")]
        dns_ttl: u32,
        dns_beyond_loopback: bool,
    }
    lists { http_origins, join, webhook_targets, webhook_private_targets }
    parts {}
}

subset_of_keys! {
    /// The settings of scheduled backups beyond their directory, interval and number.
    #[derive(Serialize, Deserialize)]
    #[non_exhaustive]
    BackupFields;
    #[serde(skip_serializing_if = "Option::is_none")]
    values {
        backup_compress: bool,
        backup_upload: String,
    }
    lists { backup_recipients }
    parts {}
}

subset_of_keys! {
    /// The settings of 0.4.0, as the file, the environment and the flags give them.
    #[non_exhaustive]
    NodeFields;
    #[doc = "As in `deploy/CONFIG.md`."]
    values {
        key_file: PathBuf,
        etcd_listen: SocketAddr,
        log_format: LogFormat,
        max_session_ttl_s: u64,
        memory_budget_mib: u32,
        background_percent: u8,
    }
    lists {}
    parts { base: Fields, backup: BackupFields }
}

subset_of_config! {
    /// The settings of 0.2.0, after their checks. Only [`Fields::check`] makes them.
    Settings;
    fields {
        cluster: String,
        node: NodeId,
        data_dir: PathBuf,
        listen_quic: SocketAddr,
        advertise_quic: String,
        advertise_http: Option<String>,
        http_connections: usize,
        http_threads: usize,
        console: ConsoleMode,
        doctor: Option<Doctor>,
        http_origins: Vec<Origin>,
        peers: BTreeMap<NodeId, String>,
        seeds: Vec<String>,
        founders: BTreeSet<NodeId>,
        bootstrap_delay: Duration,
        shards: u32,
        threads: usize,
        replicas: u8,
        replace_after: Option<Duration>,
        identity: Identity,
        http_identity: Option<Identity>,
        domain: Option<String>,
        timing: Timing,
        disk: Disk,
        backup: Option<BackupSchedule>,
        webhooks: hooks::Settings,
        dns: Option<dns::Settings>,
    }
    keys {
        listen_http: Option<SocketAddr>,
        listen_probes: Option<SocketAddr>,
        certs_hint: Option<PathBuf>,
        redis_listen: Option<SocketAddr>,
    }
}

/// The settings of 0.4.0, after their checks.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeSettings {
    /// The other settings.
    pub base: Settings,
    /// The address for etcd clients, if the node serves them.
    pub etcd_listen: Option<SocketAddr>,
    /// The longest TTL of a new session, in whole seconds.
    pub max_session_ttl: Millis,
    /// The memory budget in bytes. Without one, it follows the process's limit.
    pub memory_budget: Option<u64>,
    backup_options: ScheduleOptions,
    background_percent: Option<u8>,
}

impl NodeSettings {
    fn config(self) -> Config {
        let mut config = self.base.config(self.backup_options, self.max_session_ttl, self.memory_budget);
        config.keys.etcd_listen = self.etcd_listen;
        config.keys.background_percent = self.background_percent;
        config
    }
}

impl From<Settings> for NodeSettings {
    fn from(base: Settings) -> NodeSettings {
        NodeSettings {
            base,
            etcd_listen: None,
            max_session_ttl: limits::SESSION_TTL_MAX,
            memory_budget: None,
            backup_options: ScheduleOptions::default(),
            background_percent: None,
        }
    }
}

/// Combines the flags (which already have the environment's values), the file and the defaults.
///
/// # Errors
/// [`Error::File`] or [`Error::Shape`].
#[inline]
pub fn layer(file: Option<&Path>, flags: &Fields) -> Result<Fields, Error> {
    layer_subset(&read(file)?, flags)
}

/// Combines the flags, the text of a file and the defaults.
///
/// # Errors
/// [`Error::Shape`].
#[inline]
pub fn layer_text(text: Option<&str>, flags: &Fields) -> Result<Fields, Error> {
    layer_subset(text.unwrap_or_default(), flags)
}

/// Refuses a key that the subset cannot hold, because it would have no effect.
fn layer_subset<S: Subset>(text: &str, flags: &S) -> Result<S, Error> {
    let file: Dict = Figment::from(Toml::string(text)).extract().map_err(shape)?;
    match file.keys().find(|key| !S::names().contains(&key.as_str())) {
        Some(key) => Err(shape(de::Error::unknown_field(key, &[]))),
        None => Ok(S::of(&flags.keys().layer_text(text)?)),
    }
}

impl Fields {
    /// The defaults that depend on no other field. [`Fields::effective`] adds the others.
    pub fn defaults() -> Fields {
        Fields::of(&Keys::defaults())
    }

    /// Adds the defaults that depend on other fields.
    #[must_use]
    pub fn effective(self) -> Fields {
        Fields::of(&self.keys().effective())
    }

    /// The configuration file with the same settings.
    #[inline]
    pub fn to_toml(&self) -> String {
        self.keys().to_toml()
    }

    /// Checks every field and every relation, then loads the certificates.
    ///
    /// # Errors
    /// [`Error::Field`], for the first field that is wrong.
    pub fn check(self) -> Result<Settings, Error> {
        self.check_start(false)
    }

    /// Like [`Fields::check`]. With `bootstrap`, a node with an empty data directory bootstraps a single-node cluster.
    ///
    /// # Errors
    /// [`Error::Field`], for the first field that is wrong.
    pub fn check_start(self, bootstrap: bool) -> Result<Settings, Error> {
        self.keys().check(bootstrap).map(Settings::of)
    }
}

/// Converts the settings in the plan of `wardlock dev`, which is a released type too.
pub fn keys_of(fields: &Fields) -> Keys {
    fields.keys()
}

impl NodeFields {
    /// Combines these flags with the file and the defaults.
    ///
    /// # Errors
    /// [`Error::File`] or [`Error::Shape`].
    #[inline]
    pub fn layer(&self, file: Option<&Path>) -> Result<NodeFields, Error> {
        layer_subset(&read(file)?, self)
    }

    /// The configuration file with these settings, and with the defaults that follow from them.
    #[inline]
    pub fn effective_toml(&self) -> String {
        self.keys().effective().to_toml()
    }

    /// Like [`NodeFields::check_start`], but accepts missing or unusable certificates.
    ///
    /// # Errors
    /// [`Error::Field`], for the first field that is wrong.
    pub fn check_settings(self, bootstrap: bool) -> Result<(), Error> {
        self.keys().check_without_files(bootstrap)
    }

    /// Checks all settings, as [`Fields::check_start`] does.
    ///
    /// # Errors
    /// [`Error::Field`], for the first field that is wrong.
    pub fn check_start(self, bootstrap: bool) -> Result<NodeSettings, Error> {
        let config = self.keys().check(bootstrap)?;
        Ok(NodeSettings {
            etcd_listen: config.keys.etcd_listen,
            max_session_ttl: config.max_session_ttl,
            memory_budget: config.memory_budget,
            backup_options: config.backup_options.clone(),
            background_percent: config.keys.background_percent,
            base: Settings::of(config),
        })
    }
}

impl Node {
    /// Opens the data directory, starts to listen, and recovers every group.
    pub async fn start(settings: Settings) -> Result<Node, StartError> {
        Node::start_with(settings.into()).await
    }

    /// Like [`Node::start`], with all settings.
    pub fn start_with(settings: NodeSettings) -> BoxFuture<'static, Result<Node, StartError>> {
        node::internal::start(settings.config())
    }
}

#[cfg(test)]
mod tests;
