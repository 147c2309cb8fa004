//! The settings that compress, encrypt and upload scheduled backups.

use clap::Args;
use serde::{Deserialize, Serialize};

use super::Error;
use crate::backup::{
    ScheduleOptions,
    internal::{Packing, Recipient},
};

const RECIPIENTS: &str = "backup_recipients";
const UPLOAD: &str = "backup_upload";

/// The settings of scheduled backups beyond their directory, interval and number.
#[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupFields {
    /// Compress scheduled backups with gzip. [default: false]
    #[arg(long, env = "WARDLOCK_BACKUP_COMPRESS", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_compress: Option<bool>,

    /// Public keys (age1…) to encrypt scheduled backups to. Each of their private keys can decrypt them. [default: none,
    /// so no encryption]
    #[arg(long, env = "WARDLOCK_BACKUP_RECIPIENTS", value_name = "KEY", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_recipients: Option<Vec<String>>,

    /// Command that gets each scheduled backup on its stdin, such as 'rclone rcat s3:bucket/{name}'. It runs without a
    /// shell, and {name} stands for the file's name. Needs `backup_dir`. [default: none]
    #[arg(long, env = "WARDLOCK_BACKUP_UPLOAD", value_name = "COMMAND", hide_env_values = true)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_upload: Option<String>,
}

impl BackupFields {
    pub(super) const KEYS: [&str; 3] = ["backup_compress", RECIPIENTS, UPLOAD];

    /// Takes from `file` what these flags leave out.
    pub(super) fn or(self, file: BackupFields) -> BackupFields {
        BackupFields {
            backup_compress: self.backup_compress.or(file.backup_compress),
            backup_recipients: self.backup_recipients.or(file.backup_recipients),
            backup_upload: self.backup_upload.or(file.backup_upload),
        }
    }

    pub(super) fn check(&self, has_dir: bool) -> Result<ScheduleOptions, Error> {
        let wrong = |field, why: &str| Error::Field { field, why: why.to_owned() };
        let recipients = Recipient::parse_all(self.backup_recipients.as_deref().unwrap_or_default());
        let packing = recipients
            .and_then(|recipients| Packing::new(self.backup_compress.unwrap_or_default(), recipients))
            .map_err(|why| wrong(RECIPIENTS, &why))?;
        let upload = self.backup_upload.as_deref().map(str::parse).transpose().map_err(|why| wrong(UPLOAD, why))?;
        if upload.is_some() && !has_dir {
            return Err(wrong(UPLOAD, "needs backup_dir, where the node saves each backup before it uploads it"));
        }
        Ok(ScheduleOptions { packing, upload })
    }
}
