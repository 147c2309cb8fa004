//! The whole configuration of a node. [`Fields`] and [`Settings`] are frozen, so further settings go here.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use clap::Args;
use figment::{
    Figment,
    providers::{Format, Serialized, Toml},
    value::Dict,
};
use serde::Deserialize;
use wardlock_machine::{Millis, limits};

use super::{
    BackupFields, Error, Fields, LogFormat, Settings, check_ports, duration, fields::to_toml, layer_over, read,
};
use crate::{backup::ScheduleOptions, pacer::load::BACKGROUND_PERCENT};

const BACKGROUND: &str = "background_percent";
const ETCD_LISTEN: &str = "etcd_listen";
const LOG_FORMAT: &str = "log_format";
const KEY_FILE: &str = "key_file";
const MEMORY_BUDGET: &str = "memory_budget_mib";
const MAX_SESSION_TTL: &str = "max_session_ttl_s";

/// All settings of a node, as the file, the environment and the flags give them.
#[derive(Args, Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct NodeFields {
    /// The other settings.
    #[command(flatten)]
    pub base: Fields,

    /// File with the node's private key, if it is kept apart from the certificates. [default: node-N.key in `certs`]
    #[arg(long, env = "WARDLOCK_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<PathBuf>,

    /// Listen address for etcd lock and election clients. A non-loopback address serves TLS, and requires a client
    /// certificate or a bearer token. [default: none]
    #[arg(long, env = "WARDLOCK_ETCD_LISTEN", value_name = "IP:PORT")]
    pub etcd_listen: Option<SocketAddr>,

    /// Compression, encryption and upload of scheduled backups.
    #[command(flatten)]
    pub backup: BackupFields,

    /// Format of the log on stderr. [default: text]
    #[arg(long, env = "WARDLOCK_LOG_FORMAT", value_name = "FORMAT", ignore_case = true)]
    pub log_format: Option<LogFormat>,

    /// Maximum TTL of a new session, and so of a Redis lock. It bounds how long a dead client keeps its locks, and how
    /// long a restore must wait. Use the same value on each node. [default: 24h]
    #[arg(long, env = "WARDLOCK_MAX_SESSION_TTL_S", value_name = "DURATION", value_parser = duration::seconds::<u64>)]
    pub max_session_ttl_s: Option<u64>,
    /// Memory for locks, sessions and values, at which new ones are refused. The node needs up to four times as much.
    /// [default: under a quarter of the RAM, or of the process's limit]
    #[arg(long, env = "WARDLOCK_MEMORY_BUDGET_MIB", value_name = "MIB")]
    pub memory_budget_mib: Option<u32>,
    /// Minimum share of the time in which snapshots, replica moves and large writes may work. A higher one speeds them up
    /// on a busy node, at the cost of latency. [default: 8]
    #[arg(long, env = "WARDLOCK_BACKGROUND_PERCENT", value_name = "PERCENT")]
    pub background_percent: Option<u8>,
}

/// The keys of the file that [`Fields`] does not know.
#[derive(Deserialize)]
struct Added {
    background_percent: Option<u8>,
    memory_budget_mib: Option<u32>,
    etcd_listen: Option<SocketAddr>,
    log_format: Option<LogFormat>,
    key_file: Option<PathBuf>,
    #[serde(default, deserialize_with = "duration::deserialize_seconds")]
    max_session_ttl_s: Option<u64>,
}

/// All settings of a node, after their checks.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeSettings {
    /// The other settings.
    pub base: Settings,
    /// The address for etcd clients, if the node serves them.
    pub etcd_listen: Option<SocketAddr>,
    pub(crate) backup: ScheduleOptions,
    /// The longest TTL of a new session, in whole seconds.
    pub max_session_ttl: Millis,
    /// The memory budget in bytes. Without one, it follows the process's limit.
    pub memory_budget: Option<u64>,
    pub(crate) background_percent: u8,
}

impl From<Settings> for NodeSettings {
    fn from(base: Settings) -> NodeSettings {
        NodeSettings {
            base,
            etcd_listen: None,
            backup: ScheduleOptions::default(),
            max_session_ttl: limits::SESSION_TTL_MAX,
            memory_budget: None,
            background_percent: BACKGROUND_PERCENT,
        }
    }
}

impl NodeFields {
    /// Combines these flags with the file and the defaults.
    ///
    /// # Errors
    /// [`Error::File`] or [`Error::Shape`].
    #[inline]
    pub fn layer(&self, file: Option<&Path>) -> Result<NodeFields, Error> {
        let shape = |error| Error::Shape(Box::new(error));
        let file = Figment::from(Toml::string(&read(file)?.unwrap_or_default()));
        let added: Added = file.extract().map_err(shape)?;
        let mut others: Dict = file.extract().map_err(shape)?;
        others.remove(LOG_FORMAT);
        others.remove(KEY_FILE);
        others.retain(|key, _| !BackupFields::KEYS.contains(&key.as_str()));
        others.remove(ETCD_LISTEN);
        others.remove(MAX_SESSION_TTL);
        others.remove(MEMORY_BUDGET);
        others.remove(BACKGROUND);
        Ok(NodeFields {
            base: layer_over(Figment::from(Serialized::defaults(others)), &self.base)?,
            etcd_listen: self.etcd_listen.or(added.etcd_listen),
            backup: self.backup.clone().or(file.extract().map_err(shape)?),
            log_format: self.log_format.or(added.log_format),
            key_file: self.key_file.clone().or(added.key_file),
            max_session_ttl_s: self.max_session_ttl_s.or(added.max_session_ttl_s),
            memory_budget_mib: self.memory_budget_mib.or(added.memory_budget_mib),
            background_percent: self.background_percent.or(added.background_percent),
        })
    }

    /// The configuration file with these settings, and with the defaults that follow from them.
    #[inline]
    pub fn effective_toml(&self) -> String {
        let added = self.max_session_ttl_s.map(|seconds| format!("{MAX_SESSION_TTL} = {seconds}\n"));
        let key_file =
            self.key_file.as_ref().map(|path| format!("{KEY_FILE} = {}\n", serde_json::json!(path.to_string_lossy())));
        let format = self.log_format.map(|format| format!("{LOG_FORMAT} = {}\n", serde_json::json!(format)));
        let etcd = self.etcd_listen.map(|address| format!("{ETCD_LISTEN} = \"{address}\"\n"));
        let budget = self.memory_budget_mib.map(|mib| format!("{MEMORY_BUDGET} = {mib}\n"));
        let background = self.background_percent.map(|percent| format!("{BACKGROUND} = {percent}\n"));
        added.unwrap_or_default()
            + &background.unwrap_or_default()
            + &budget.unwrap_or_default()
            + &etcd.unwrap_or_default()
            + &format.unwrap_or_default()
            + &key_file.unwrap_or_default()
            + &to_toml(&self.backup)
            + &self.base.clone().effective().to_toml()
    }

    /// Like [`NodeFields::check_start`], but accepts missing or unusable certificates.
    ///
    /// # Errors
    /// [`Error::Field`], for the first field that is wrong.
    pub fn check_settings(self, bootstrap: bool) -> Result<(), Error> {
        let names_certs = self.base.certs.is_some();
        match self.check_start(bootstrap) {
            Err(Error::Field { field: "certs" | KEY_FILE | "webhook_ca", .. }) if names_certs => Ok(()),
            checked => checked.map(drop),
        }
    }

    /// Checks all settings, as [`Fields::check_start`] does.
    ///
    /// # Errors
    /// [`Error::Field`], for the first field that is wrong.
    pub fn check_start(self, bootstrap: bool) -> Result<NodeSettings, Error> {
        let max_session_ttl =
            self.max_session_ttl_s.map_or(limits::SESSION_TTL_MAX, |seconds| Millis(seconds.saturating_mul(1_000)));
        if !(limits::SESSION_TTL_MIN..=limits::SESSION_TTL_MAX).contains(&max_session_ttl) {
            return Err(Error::Field {
                field: MAX_SESSION_TTL,
                why: "must be between 1 second and 24 hours".to_owned(),
            });
        }
        if self.memory_budget_mib == Some(0) {
            return Err(Error::Field {
                field: MEMORY_BUDGET,
                why: "must be at least 1; leave it out for the default".to_owned(),
            });
        }
        let background_percent = self.background_percent.unwrap_or(BACKGROUND_PERCENT);
        if !(1..=100).contains(&background_percent) {
            return Err(Error::Field { field: BACKGROUND, why: "must be between 1 and 100".to_owned() });
        }
        let Fields { listen_quic, listen_http, listen_probes, redis_listen, dns_listen, .. } = self.base;
        check_ports(&[("listen_quic", listen_quic), ("dns_listen", dns_listen)])?;
        check_ports(&[
            ("listen_http", listen_http),
            ("listen_probes", listen_probes),
            ("redis_listen", redis_listen),
            (ETCD_LISTEN, self.etcd_listen),
            ("dns_listen", dns_listen),
        ])?;
        let backup = self.backup.check(self.base.backup_dir.is_some())?;
        Ok(NodeSettings {
            base: self.base.check_with_key(bootstrap, self.key_file.as_deref())?,
            etcd_listen: self.etcd_listen,
            backup,
            max_session_ttl,
            memory_budget: self.memory_budget_mib.map(|mib| u64::from(mib) << 20),
            background_percent,
        })
    }
}
