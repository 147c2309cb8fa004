//! The file with the history of a data directory's [`Starts`].

use std::{fs, io, path::Path};

use wardlock_wire::Starts;

use super::replace_file;

const FILE: &str = "starts";

/// Adds a start with the random id `id`, and returns the history once it is on disk. A missing or damaged file begins a
/// new history.
pub fn record(dir: &Path, id: u64) -> io::Result<Starts> {
    let before = fs::read(dir.join(FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let starts = Starts::after(before, id);
    replace_file(dir, FILE, &serde_json::to_vec(&starts)?)?;
    Ok(starts)
}
