//! The file with the history of a data directory's [`Starts`].

use std::{fs, io, path::Path};

use wardlock_wire::Starts;

use super::replace_file;

const FILE: &str = "starts";

/// Adds a start with the random id `id`, and returns the history once it is on disk. A missing or damaged file begins a
/// new history.
pub fn record(dir: &Path, id: u64) -> io::Result<Starts> {
    let starts = Starts::after(read(dir), id);
    write(dir, &starts)?;
    Ok(starts)
}

/// Clears the history of a directory that turns out to be a copy, so that every node that has seen the original refuses
/// it from now on.
pub(crate) fn mark_as_copy(dir: &Path) {
    if let Some(Err(error)) = read(dir).map(|starts| write(dir, &starts.cleared())) {
        tracing::warn!("the data directory cannot be marked as a copy, so do not start it again: {error}");
    }
}

fn read(dir: &Path) -> Option<Starts> {
    serde_json::from_slice(&fs::read(dir.join(FILE)).ok()?).ok()
}

fn write(dir: &Path, starts: &Starts) -> io::Result<()> {
    replace_file(dir, FILE, &serde_json::to_vec(starts)?)
}
