//! Saves backups from within a node, and deletes old ones.
//!
//! A file is named `CLUSTER-ID-nodeN-TIME.backup`. A node deletes only files with its own number and its cluster's id,
//! and only after it has saved a newer one. The id changes when a cluster is bootstrapped again, restored or recovered,
//! so the backups of a new and perhaps empty cluster never push out those of the lost one.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use metrics::counter;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use wardlock_client::Client;
use wardlock_placement::{Lineage, NodeId};
use wardlock_router::findings::{self, Finding, Findings};

use super::{PartialFile, SaveError, partial, save};
use crate::{
    config::BackupSchedule,
    metrics::{Exporter, Source},
};

const EXTENSION: &str = ".backup";
/// The length of the time in a name, such as `20260101T100000Z`.
const TIME_BYTES: usize = 16;
/// The backoff after the first failure, which is common while a cluster starts. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// How long a backup may be missing beyond three intervals, as in the alert `WardlockBackupOld`.
const GRACE: Duration = Duration::from_secs(600);

/// The results of a schedule so far.
struct Status {
    schedule: BackupSchedule,
    started: SystemTime,
    /// The time of the newest backup; the Unix epoch if there is none.
    last_success: SystemTime,
    /// The error of the last attempt.
    failure: Option<String>,
}

impl Status {
    fn finding(&self, now: SystemTime) -> Option<Finding> {
        let dir = self.schedule.dir.display();
        let due = self.started.max(self.last_success + 3 * self.schedule.every) + GRACE;
        let what = match &self.failure {
            Some(error) => format!("scheduled backups into {dir} fail: {error}"),
            None if now > due => format!("the scheduled backup into {dir} is overdue"),
            None => return None,
        };
        let act = "check that `backup_dir` is mounted, writable and not full, and that its storage responds; the node \
                   retries within five minutes. `wardlock backup save` covers the gap";
        Some(Finding::new("backup-failing", what, "a restore would lose all changes since the newest backup", act))
    }
}

/// Saves backups on a thread of its own, because slow storage must not delay heartbeats. It ends with its handle.
pub struct BackupThread {
    status: watch::Receiver<Status>,
    _gauges: Source,
    _stop: DropGuard,
}

impl BackupThread {
    /// Starts the thread. `client` is the node's own, which needs no credential.
    pub fn start(
        schedule: BackupSchedule,
        cluster: String,
        node: NodeId,
        client: Client,
        exporter: &Exporter,
    ) -> io::Result<BackupThread> {
        let (sender, status) = watch::channel(Status {
            schedule: schedule.clone(),
            started: SystemTime::now(),
            last_success: UNIX_EPOCH,
            failure: None,
        });
        let gauges = exporter.add_source({
            let (status, every) = (status.clone(), schedule.every);
            move |sample| {
                let last_success = status.borrow().last_success.duration_since(UNIX_EPOCH).unwrap_or_default();
                sample.max("wardlock_backup_last_success_timestamp_seconds", &[], last_success.as_secs() as f64);
                sample.min("wardlock_backup_interval_seconds", &[], every.as_secs_f64());
            }
        });
        let scheduler = Scheduler { schedule, cluster, node, client, status: sender };
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        // The runtime is made and dropped on its own thread: it must not be dropped on a thread with another one.
        let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => drop(crate::threads::block_on(&runtime, stopped.run_until_cancelled(scheduler.run()))),
            Err(error) => tracing::error!("scheduled backups cannot start: {error}"),
        };
        std::thread::Builder::new().name("backup".to_owned()).spawn(run)?;
        Ok(BackupThread { status, _gauges: gauges, _stop: stop.drop_guard() })
    }

    /// Reports backups that fail or hang, until the result is dropped.
    pub(crate) fn report_to(&self, findings: &Findings) -> findings::Source {
        let status = self.status.clone();
        findings.add_source(move || status.borrow().finding(SystemTime::now()))
    }
}

struct Scheduler {
    schedule: BackupSchedule,
    cluster: String,
    node: NodeId,
    client: Client,
    status: watch::Sender<Status>,
}

impl Scheduler {
    async fn run(self) {
        let (every, series) = (self.schedule.every, self.series().await);
        // The schedule continues over a restart, so that a node that keeps restarting does not push out older files.
        if let Some(newest) = series.newest() {
            self.note_success(newest);
            sleep(every.saturating_sub(newest.elapsed().unwrap_or_default())).await;
        }
        let mut backoff = BACKOFF_MIN;
        loop {
            let began = Instant::now();
            match self.save(&series).await {
                Ok(()) => {
                    backoff = BACKOFF_MIN;
                    sleep_until(began + every).await;
                }
                Err(error) => {
                    self.status.send_modify(|status| status.failure = Some(error.to_string()));
                    counter!("wardlock_backup_failures_total").increment(1);
                    tracing::warn!("scheduled backup into {} failed: {error}", series.dir.display());
                    sleep(backoff.min(every)).await;
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
            }
        }
    }

    /// Waits until the node has a cluster with shards.
    async fn series(&self) -> Series {
        loop {
            let map = self.client.raw().shard_map();
            if let Some(Lineage { founding, incarnation }) = map.lineage().filter(|_| map.shards().next().is_some()) {
                let id = (founding as u32).wrapping_add(incarnation.into());
                let prefix = format!("{}-{id:08x}-node{}-", self.cluster, self.node);
                return Series { dir: self.schedule.dir.clone(), prefix };
            }
            sleep(BACKOFF_MIN).await;
        }
    }

    async fn save(&self, series: &Series) -> Result<(), SaveError> {
        DirBuilder::new().recursive(true).mode(0o700).create(&series.dir)?;
        series.delete_partial_files()?;
        let path = series.path(SystemTime::now());
        let mut file = PartialFile::create(&path)?;
        let summary = save(&self.client, &mut file, drop).await?;
        file.publish()?;
        self.note_success(SystemTime::now());
        tracing::info!(
            "saved a backup of {} values, {} bytes: {}",
            summary.counts.values,
            summary.bytes,
            path.display()
        );
        if let Err(error) = series.prune(&path, self.schedule.keep) {
            tracing::warn!("old backups in {} cannot be deleted: {error}", series.dir.display());
        }
        Ok(())
    }

    fn note_success(&self, at: SystemTime) {
        self.status.send_modify(|status| (status.last_success, status.failure) = (at, None));
    }
}

/// The files of one node of one cluster.
struct Series {
    dir: PathBuf,
    prefix: String,
}

impl Series {
    fn path(&self, at: SystemTime) -> PathBuf {
        let time = humantime::format_rfc3339_seconds(at).to_string().replace(['-', ':'], "");
        self.dir.join(format!("{}{time}{EXTENSION}", self.prefix))
    }

    /// The complete files, oldest first. A file that an operator has renamed is not among them.
    fn files(&self) -> io::Result<Vec<PathBuf>> {
        self.matching(|name| {
            let time = name.strip_prefix(&self.prefix).and_then(|rest| rest.strip_suffix(EXTENSION));
            time.is_some_and(|time| time.len() == TIME_BYTES)
        })
    }

    fn matching(&self, matches: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
        let entries =
            fs::read_dir(&self.dir)?.flatten().filter(|entry| entry.file_name().to_str().is_some_and(&matches));
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.sort_unstable();
        Ok(paths)
    }

    /// The time at which the newest file was written.
    fn newest(&self) -> Option<SystemTime> {
        self.files().ok()?.last()?.metadata().ok()?.modified().ok()
    }

    /// Deletes the files that a killed node has left.
    fn delete_partial_files(&self) -> io::Result<()> {
        let start = format!(".{}", self.prefix);
        let partial = self.matching(|name| name.starts_with(&start) && name.ends_with(partial::SUFFIX))?;
        partial.into_iter().try_for_each(fs::remove_file)
    }

    /// Deletes the oldest files until `keep` are left. The file just `saved` stays even if the clock went back.
    fn prune(&self, saved: &Path, keep: usize) -> io::Result<()> {
        let others = self.files()?.into_iter().filter(|path| path != saved);
        others.rev().skip(keep.saturating_sub(1)).try_for_each(fs::remove_file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_hangs_becomes_a_finding() {
        let at = |minutes: u64| UNIX_EPOCH + Duration::from_secs(60 * (1_000_000 + minutes));
        for (last_success, due) in [(UNIX_EPOCH, 10), (at(5), 195)] {
            let schedule = BackupSchedule { dir: "backups".into(), every: Duration::from_secs(3_600), keep: 1 };
            let status = Status { schedule, started: at(0), last_success, failure: None };
            assert_eq!([due, due + 1].map(|now| status.finding(at(now)).is_some()), [false, true]);
        }
    }
}
