//! The released types parse, layer and check their own keys.

use clap::{CommandFactory, Parser};

use super::*;
use crate::certs::{self, Holder};

#[derive(Parser)]
struct Program {
    #[command(flatten)]
    fields: NodeFields,
}

/// A program with its own flag, whose name a later release has taken.
#[derive(Parser)]
struct EarlierProgram {
    #[arg(long)]
    key_file: Option<u8>,
    #[command(flatten)]
    fields: Fields,
}

#[test]
fn each_type_has_only_its_own_flags() {
    Program::command().debug_assert();
    let words = "program --heartbeat-ms 1s --join a:1,b:1 --backup-compress --key-file key".split(' ');
    let Program { fields } = Program::parse_from(words);
    assert_eq!(fields.base.heartbeat_ms, Some(1_000));
    assert_eq!(fields.base.join, Some(vec!["a:1".to_owned(), "b:1".to_owned()]));
    assert_eq!(fields.backup.backup_compress, Some(true));
    assert_eq!(fields.key_file, Some("key".into()));

    let earlier = EarlierProgram::parse_from("program --key-file 7 --shards 2".split(' '));
    assert_eq!(earlier.key_file, Some(7));
    assert_eq!(earlier.fields, Fields { shards: Some(2), ..Fields::default() });
}

#[test]
fn flags_win_over_the_file_and_a_later_key_is_refused() {
    let flags = Fields { shards: Some(2), ..Fields::default() };
    let fields = layer_text(Some("shards = 9\nreplace_after_s = '1m'"), &flags).unwrap();
    assert_eq!(fields, Fields { shards: Some(2), replace_after_s: Some(60), ..Fields::defaults() });
    assert_eq!(layer_text(Some(&fields.to_toml()), &Fields::default()).unwrap(), fields);
    assert_eq!(serde_json::to_string(&flags).unwrap(), r#"{"shards":2}"#);
    let error = layer_text(Some("key_file = 'key'"), &flags).unwrap_err().to_string();
    assert!(error.starts_with("key_file: unknown setting"), "{error}");
}

#[test]
fn checked_settings_survive_both_conversions() {
    let dir = tempfile::tempdir().unwrap();
    let life = Duration::from_secs(3_600);
    let ca = certs::make_ca("test", life).unwrap();
    certs::write_dir(dir.path(), "ca", ca.issued(), false).unwrap();
    certs::write_dir(dir.path(), "node-1", &ca.issue(Holder::Node(NodeId(1)), life, &[]).unwrap(), false).unwrap();
    let file = dir.path().join("node.toml");
    let text = "data_dir = 'data'\nredis_listen = '127.0.0.1:1'\netcd_listen = '127.0.0.1:2'\nmemory_budget_mib = 3\n\
                background_percent = 4\nmax_session_ttl_s = 5";
    std::fs::write(&file, text).unwrap();
    let mut flags = NodeFields::default();
    flags.base.certs = Some(dir.path().to_owned());
    let mut settings = flags.layer(Some(&file)).unwrap().check_start(true).unwrap();
    settings.base.shards = 7;

    let config = settings.config();
    assert_eq!((config.node, config.shards), (NodeId(1), 7));
    assert_eq!(config.keys.redis_listen, "127.0.0.1:1".parse().ok());
    assert_eq!(config.keys.etcd_listen, "127.0.0.1:2".parse().ok());
    assert_eq!(config.memory_budget, Some(3 << 20));
    assert_eq!(config.keys.background_percent, Some(4));
    assert_eq!(config.max_session_ttl, Millis(5_000));
}
