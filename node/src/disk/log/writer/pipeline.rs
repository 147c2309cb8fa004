//! Overlaps the syncs of the journal, so that a write does not wait for an earlier fsync before its own.
//!
//! Several workers take turns with the [`LogWriter`]. Each writes a row, and then syncs without holding the writer. A sync
//! covers all rows before it, so confirmations keep their order whichever sync ends first.
//!
//! The number of active workers follows the time of a sync. A fast disk gets one, because larger commits save CPU time.
//! While a worker copies rows into the database, one more is active, so that no commit waits for that.

use std::{fs::File, io, sync::Arc, thread, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use redb::StorageBackend;
use tokio::{sync::watch, time::Instant};

use super::{
    super::{journal::MAX_UNSYNCED, queue::Queue},
    LogWriter, WriteError,
};

/// There is one worker for each such time in a sync. So overlapping causes at most 2,000 syncs a second, which is within
/// the IOPS of common cloud volumes.
const SYNC_INTERVAL: Duration = Duration::from_micros(500);

/// The number of active workers once the log has ended. It stays, so that every worker sees the end.
const ENDED: usize = usize::MAX;

/// Returns the time that a sync takes now.
pub(crate) type Latency = Box<dyn Fn() -> Duration + Send + Sync>;

/// The storage of the log, as a worker waits for it.
trait Device {
    /// Syncs the journal.
    async fn sync(&self) -> io::Result<()>;

    /// Runs before a commit. The database syncs by itself, so a device that does not block spends that time here.
    async fn before_commit(&self, _: &Queue) {}
}

impl Device for File {
    async fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

struct SlowStorage {
    storage: Arc<dyn StorageBackend>,
    latency: Latency,
}

impl SlowStorage {
    async fn wait(&self) {
        let latency = (self.latency)();
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
    }
}

impl Device for SlowStorage {
    async fn sync(&self) -> io::Result<()> {
        self.wait().await;
        Ok(self.storage.sync_data()?)
    }

    async fn before_commit(&self, queue: &Queue) {
        if queue.has_vote() {
            self.wait().await;
        }
    }
}

struct Pipeline {
    writer: Mutex<LogWriter>,
    workers: usize,
    /// The number of active workers.
    depth: watch::Sender<usize>,
}

impl LogWriter {
    /// Runs the writer on threads of its own. They end when the log is closed.
    pub fn spawn_thread(mut self) -> io::Result<thread::JoinHandle<()>> {
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        let named = || thread::Builder::new().name("wardlock-log".into());
        let files = std::mem::take(&mut self.sync_files);
        named().spawn(move || {
            let Some((first, others)) = files.split_first() else { return runtime.block_on(self.run()) };
            let pipeline = Pipeline::new(self, files.len());
            let work = |worker, file: &File| {
                runtime.handle().block_on(pipeline.work(worker, file));
            };
            thread::scope(|scope| {
                for (worker, file) in (1..).zip(others) {
                    if let Err(error) = named().spawn_scoped(scope, move || work(worker, file)) {
                        tracing::warn!("cannot start a thread for the log, so fewer syncs overlap: {error}");
                    }
                }
                work(0, first);
            });
            pipeline.writer.lock().close();
        })
    }

    /// Writes until the log is closed or the disk fails.
    pub async fn run(self) {
        self.run_with_latency(1, Box::new(|| Duration::ZERO)).await;
    }

    /// The same on a simulated disk, where each sync takes this long by tokio's clock.
    pub fn run_simulated(self, fsync: Duration) -> BoxFuture<'static, ()> {
        let workers = if fsync.is_zero() { 1 } else { MAX_UNSYNCED };
        Box::pin(self.run_with_latency(workers, Box::new(move || fsync)))
    }

    /// The same on a simulated disk whose speed changes.
    pub fn run_simulated_with(self, fsync: impl Fn() -> Duration + Send + Sync + 'static) -> BoxFuture<'static, ()> {
        Box::pin(self.run_with_latency(MAX_UNSYNCED, Box::new(fsync)))
    }

    async fn run_with_latency(self, workers: usize, latency: Latency) {
        let disk = SlowStorage { storage: self.journal.storage(), latency };
        let pipeline = Pipeline::new(self, workers);
        join_all((0..pipeline.workers).map(|worker| pipeline.work(worker, &disk))).await;
        pipeline.writer.lock().close();
    }
}

impl Pipeline {
    fn new(mut writer: LogWriter, workers: usize) -> Pipeline {
        writer.flushes_concurrently = workers > 1;
        writer.count_rows();
        Pipeline { writer: Mutex::new(writer), workers, depth: watch::Sender::new(1) }
    }

    async fn work(&self, worker: usize, device: &impl Device) {
        let fsync = metrics::histogram!("wardlock_log_fsync_duration_seconds");
        let batch_entries = metrics::histogram!("wardlock_log_batch_entries");
        let (queue, mut depth) = (self.writer.lock().queue.clone(), self.depth.subscribe());
        let counters = Arc::clone(&self.writer.lock().counters);
        while depth.wait_for(|depth| worker < *depth).await.is_ok() && queue.wait().await {
            // Groups that are about to append get a turn first. On a shared thread this makes the batch larger.
            tokio::task::yield_now().await;
            let started = Instant::now();
            counters.timings.lock().begin_commit(worker, started);
            device.before_commit(&queue).await;
            let committed = self.commit(device).await;
            counters.timings.lock().end_commit(worker, matches!(committed, Ok(Some(_))), Instant::now());
            if let Ok(Some(entries)) = committed {
                fsync.record(started.elapsed().as_secs_f64());
                batch_entries.record(entries as f64);
            }
            if let Err(error) = committed.and_then(|_| self.flush_if_due()) {
                self.writer.lock().fail(&error);
            }
        }
        self.depth.send_replace(ENDED);
    }

    /// Commits the queue. Returns the number of new entries, or `None` if another worker has taken them.
    async fn commit(&self, device: &impl Device) -> Result<Option<u64>, WriteError> {
        let Some(written) = self.writer.lock().write_queue() else { return Ok(None) };
        if let Some(row) = written.unsynced_row {
            let began = Instant::now();
            device.sync().await.map_err(WriteError::Journal)?;
            let (took, mut writer) = (began.elapsed(), self.writer.lock());
            writer.synced(row, took);
            writer.counters.timings.lock().synced(took, began + took);
            // A busy CPU or a queue at the disk lengthens some syncs, and overlapping would help with neither.
            let shortest = writer.counters.timings.lock().shortest_sync(began + took);
            let syncing = (shortest.div_duration_f64(SYNC_INTERVAL) as usize).clamp(1, self.workers);
            let depth = syncing + usize::from(writer.is_flushing);
            self.depth.send_if_modified(|known| *known != ENDED && std::mem::replace(known, depth) < depth);
        }
        Ok(Some(written.entries))
    }

    /// Copies the journal's rows into the database, while the other workers add to the journal.
    fn flush_if_due(&self) -> Result<(), WriteError> {
        let Some(flush) = self.writer.lock().begin_concurrent_flush()? else { return Ok(()) };
        self.depth.send_modify(|depth| *depth = depth.saturating_add(1));
        let flushed = flush.commit()?;
        self.writer.lock().end_concurrent_flush(flushed);
        Ok(())
    }
}
