//! A backup file that gets its name only when it is complete, on disk, and read back without an error.

use std::{
    fs::File,
    io::{self, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

use super::{SaveError, Target};

/// The end of the name of an incomplete file. The name begins with a dot and the final name.
pub(super) const SUFFIX: &str = ".partial";

/// A backup file that is being written. Only its owner can read it, and it is deleted when it is dropped.
#[derive(Debug)]
pub struct PartialFile {
    file: NamedTempFile,
    path: PathBuf,
}

impl PartialFile {
    /// Creates a hidden file beside `path`.
    pub fn create(path: &Path) -> io::Result<PartialFile> {
        let name = path.file_name().ok_or_else(|| io::Error::other("the path has no file name"))?;
        // The name must leave room for the random part.
        let prefix: String =
            ".".chars().chain(name.to_string_lossy().chars().filter(char::is_ascii).take(200)).collect();
        // `tempfile_in` would put the hidden name into its errors, which means nothing to the user.
        let create = |hidden: &Path| File::options().read(true).write(true).create_new(true).mode(0o600).open(hidden);
        let file = tempfile::Builder::new().prefix(&(prefix + ".")).suffix(SUFFIX).make_in(directory(path), create)?;
        Ok(PartialFile { file, path: path.to_owned() })
    }

    /// Syncs and checks the file, and then gives it its name. It replaces a file of that name.
    pub fn publish(mut self) -> Result<(), SaveError> {
        let file = self.file.as_file_mut();
        file.sync_all()?;
        file.rewind()?;
        super::read(file, drop)?;
        self.file.persist(&self.path).map_err(|failed| failed.error)?;
        Ok(File::open(directory(&self.path))?.sync_all()?)
    }
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

impl Write for PartialFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.as_file_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.as_file_mut().flush()
    }
}

impl Target for PartialFile {
    fn reset(&mut self) -> io::Result<()> {
        self.file.as_file().set_len(0)?;
        self.file.as_file_mut().rewind()
    }
}
