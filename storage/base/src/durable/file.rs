//! A file that is whole or absent.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, OFlags, RenameFlags, renameat_with};
use rustix::io::Errno;

use super::owner::open_as;
use super::sharing::Seen;
use super::{Access, Stream, acl, close, finish, parent, part_beside, sync_dir};

const BUFFER_BYTES: usize = 32 * 1024;

/// A file that appears under its name when it is committed, in place of any file or link there. Until then it is `.tercet-*.part` in the
/// same directory, which a drop removes.
///
/// It is buffered, and open only while it writes, so that a thousand can be written side by side.
#[derive(Debug)]
pub struct NewFile {
    path: PathBuf,
    access: Access,
    via: Option<PathBuf>,
    may_replace: bool,
    /// The temporary file, while it exists.
    part: Option<PathBuf>,
    buffer: Vec<u8>,
}

impl NewFile {
    /// Touches nothing. The directory must exist.
    pub fn new(path: impl Into<PathBuf>, access: Access) -> Self {
        Self { path: path.into(), access, via: None, may_replace: true, part: None, buffer: Vec::new() }
    }

    /// Names the temporary file, for a path with one writer: what a killed one has left there is removed.
    #[must_use]
    pub fn via(mut self, temporary: impl Into<PathBuf>) -> Self {
        self.via = Some(temporary.into());
        self
    }

    /// Makes the commit fail with `AlreadyExists` if the name is taken.
    #[must_use]
    pub fn never_replacing(mut self) -> Self {
        self.may_replace = false;
        self
    }

    /// The name that it will have.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The file whose place this one takes, unless a stranger may have put it there.
    fn replaced(&self) -> Option<Seen> {
        let found = Seen::from(&self.path.symlink_metadata().ok().filter(fs::Metadata::is_file)?);
        let is_shared = || fs::metadata(parent(&self.path)).is_ok_and(|dir| Seen::from(&dir).is_shared());
        (found.uid == rustix::process::geteuid().as_raw() || !is_shared()).then_some(found)
    }

    fn begin(&mut self) -> io::Result<File> {
        if let Some(Err(error)) = self.via.as_ref().map(fs::remove_file)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(error);
        }
        let replaced = self.replaced();
        let model = replaced.filter(|_| self.access == Access::Open);
        let mode = if model.is_some() { Access::Private } else { self.access }.file_mode();
        let file = loop {
            let part = self.via.clone().unwrap_or_else(|| part_beside(&self.path));
            match open_as(&part, self.access, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL, mode, replaced)
            {
                Err(error) if error.kind() == ErrorKind::AlreadyExists && self.via.is_none() => {}
                created => break created.inspect(|_| self.part = Some(part))?,
            }
        };
        if let Some(Seen { uid, gid, mode }) = model {
            let made = file.metadata()?;
            let was_given = uid == 0 && made.uid() != 0;
            // Another group gets no more than everybody.
            let has_group = made.gid() == gid || !was_given && fchown(&file, None, Some(gid)).is_ok();
            let mut mode = if has_group { mode } else { mode & 0o707 | (mode & 0o007) << 3 };
            // Without the list, its mask would become the rights of the owning group.
            if !(has_group && acl::copy(&self.path, &file).is_ok()) && acl::exists(&self.path).unwrap_or(true)
            {
                mode &= 0o707;
            }
            // Some file systems have no modes. On any other, the file stays private if this fails.
            let _ = file.set_permissions(Permissions::from_mode(mode & 0o777 | 0o200));
        }
        Ok(file)
    }

    fn spill(&mut self, more: &[u8]) -> io::Result<File> {
        let mut file = match &self.part {
            Some(part) => {
                File::options().append(true).custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(part)?
            }
            None => self.begin()?,
        };
        file.write_all(&self.buffer)?;
        self.buffer.clear();
        file.write_all(more)?;
        Ok(file)
    }

    /// Writes the rest of the file, and commits it.
    ///
    /// # Errors
    /// Those of [`NewFile::commit`].
    pub fn put(mut self, bytes: &[u8]) -> io::Result<()> {
        self.place(bytes)?;
        sync_dir(parent(&self.path))
    }

    /// Syncs the file, gives it its name, and syncs its directory.
    ///
    /// # Errors
    /// The system returned an error.
    pub fn commit(self) -> io::Result<()> {
        self.put(&[])
    }

    /// Like [`NewFile::commit`], for one of many in a directory: the name is durable only after the caller's [`sync_dir`].
    ///
    /// # Errors
    /// The system returned an error.
    pub fn commit_one_of_many(mut self) -> io::Result<()> {
        self.place(&[])
    }

    fn place(&mut self, rest: &[u8]) -> io::Result<()> {
        finish(self.spill(rest)?)?;
        if let Some(part) = &self.part {
            if self.may_replace { fs::rename(part, &self.path) } else { rename_if_free(part, &self.path) }?;
        }
        self.part = None;
        Ok(())
    }
}

fn rename_if_free(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Err(error) if error != Errno::EXIST => link_if_free(from, to),
        renamed => Ok(renamed?),
    }
}

/// For file systems whose renames always replace, such as NFS. A link never does, but some removable media have no links either.
pub(super) fn link_if_free(from: &Path, to: &Path) -> io::Result<()> {
    match fs::hard_link(from, to) {
        Ok(()) => fs::remove_file(from),
        Err(_) if to.symlink_metadata().is_ok() => Err(Errno::EXIST.into()),
        Err(_) => fs::rename(from, to),
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() + bytes.len() > BUFFER_BYTES {
            close(self.spill(bytes)?)?;
        } else {
            self.buffer.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    /// Nobody reads the file before [`NewFile::commit`], which writes the rest.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if let Some(part) = &self.part {
            let _ = fs::remove_file(part);
        }
    }
}

/// Writes an output whose path the user has named, as a [`NewFile`]. What a rename would destroy or cannot replace is written in place: a
/// link, a pipe, a device, a file that is mounted, or one in a directory that this user may not change.
///
/// # Errors
/// The system returned an error.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_as(path, Access::Ordinary, bytes)
}

/// Like [`write()`], for other readers.
///
/// # Errors
/// The system returned an error.
pub fn write_as(path: &Path, access: Access, bytes: &[u8]) -> io::Result<()> {
    use ErrorKind::{PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    let found = path.symlink_metadata().ok();
    if found.as_ref().is_none_or(fs::Metadata::is_file) {
        match NewFile::new(path, access).put(bytes) {
            Err(error)
                if found.is_some()
                    && matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | ResourceBusy) => {}
            written => return written,
        }
    }
    let mut stream = Stream::open(path, access, false)?;
    stream.write_all(bytes)?;
    stream.sync()
}
