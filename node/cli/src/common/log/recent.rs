//! Keeps a node's latest log lines in its data directory, because a command in a container cannot read that
//! container's log.
//!
//! The copy is best effort. It has its own thread and is never synced, so a slow or full disk only loses lines of it.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{OnceLock, mpsc},
    time::{Duration, Instant},
};

/// The files, the older one first.
pub(crate) const FILES: [&str; 2] = ["recent.log.1", "recent.log"];
/// The size at which a file is rotated.
const FILE_BYTES: u64 = 512 << 10;
/// Maximum number of lines that wait for the disk.
const BACKLOG: usize = 1_024;
/// How far a slow disk can delay stderr.
const MAX_DELAY: Duration = Duration::from_millis(100);

/// A text, and a channel that closes when it is written.
type Line = (String, mpsc::Sender<()>);

static LINES: OnceLock<mpsc::SyncSender<Line>> = OnceLock::new();
static DIR: OnceLock<PathBuf> = OnceLock::new();

/// Starts to collect lines. They wait in memory for [`write_to`].
pub(crate) fn collect() {
    let (sender, lines) = mpsc::sync_channel::<Line>(BACKLOG);
    let _ = LINES.set(sender);
    let _ = std::thread::Builder::new().name("recent-log".to_owned()).spawn(move || {
        for (text, _written) in lines {
            let _ = append(DIR.wait(), &text);
        }
    });
}

/// Starts to write. The process must have claimed the directory: a refused start leaves nothing in it.
pub(crate) fn write_to(data_dir: &Path) {
    let _ = DIR.set(data_dir.to_owned());
}

/// Queues a copy of the text. The result waits briefly until it is written, so that the last line before an abort is kept.
pub(in crate::common) fn copy(text: &str) -> Option<impl FnOnce() + use<>> {
    let (sender, written) = mpsc::channel();
    LINES.get()?.try_send((text.to_owned(), sender)).ok()?;
    let deadline = DIR.get().map(|_| Instant::now() + MAX_DELAY)?;
    Some(move || {
        let _ = written.recv_timeout(deadline.saturating_duration_since(Instant::now()));
    })
}

fn append(dir: &Path, text: &str) -> io::Result<()> {
    let [older, current] = FILES.map(|name| dir.join(name));
    if fs::metadata(&current).is_ok_and(|file| file.len() >= FILE_BYTES) {
        fs::rename(&current, older)?;
    }
    OpenOptions::new().append(true).create(true).mode(0o600).open(current)?.write_all(text.as_bytes())
}
