//! An output that is written in place, because its beginning is of use without its end.

use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use super::sharing::Sharing;
use super::unless_unsupported;
use super::{Access, close, open, parent, sync_dir};

/// A buffered file, pipe or device at a path that the user has named. Links are followed. A drop syncs it, too, but cannot tell of a failure.
#[derive(Debug)]
pub struct Stream {
    file: BufWriter<File>,
    /// The directory of a file, until it is synced.
    dir: Option<PathBuf>,
    is_synced: bool,
}

impl Stream {
    /// Creates the file, or empties it.
    ///
    /// # Errors
    /// The system returned an error.
    pub fn create(path: &Path) -> io::Result<Self> {
        Self::open(path, Access::Ordinary, false)
    }

    /// Creates the file, or writes on at its end.
    ///
    /// # Errors
    /// The system returned an error.
    pub fn append(path: &Path) -> io::Result<Self> {
        Self::open(path, Access::Ordinary, true)
    }

    pub(super) fn open(path: &Path, access: Access, appends: bool) -> io::Result<Self> {
        let flags = OFlags::WRONLY | OFlags::EXCL | if appends { OFlags::APPEND } else { OFlags::empty() };
        let file = match open(path, access, flags) {
            // What exists keeps its owner, and so nothing is given away through a link.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let mut options = File::options();
                options.write(true).create(true).mode(access.file_mode());
                options.append(appends).truncate(!appends).open(path)?
            }
            created => created?,
        };
        // A file that has been removed, which standard output can be, has no directory.
        let real = if file.metadata()?.is_file() { path.canonicalize().ok() } else { None };
        // A file that standard output leads to is the shell's.
        let is_named =
            !["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"].iter().any(|dir| path.starts_with(dir));
        if let Some(real) = real.as_deref().filter(|_| access == Access::Ordinary && is_named) {
            Sharing::of(parent(real), access)?.impose(&file);
        }
        Ok(Self {
            file: BufWriter::new(file),
            dir: real.map(|real| parent(&real).to_owned()),
            is_synced: false,
        })
    }

    /// Makes the file's name durable, and all that was written.
    ///
    /// # Errors
    /// The system returned an error.
    pub fn sync(&mut self) -> io::Result<()> {
        self.is_synced = true;
        self.file.flush()?;
        self.file.get_ref().sync_all().or_else(unless_unsupported)?;
        // Closing any descriptor of a file reports the errors that wait for a close.
        close(self.file.get_ref().try_clone()?)?;
        self.dir.as_deref().map_or(Ok(()), sync_dir)?;
        self.dir = None;
        Ok(())
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.is_synced = false;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if !self.is_synced {
            let _ = self.sync();
        }
    }
}
