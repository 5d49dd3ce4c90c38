//! A real directory.
//!
//! Invariants: no path leads out of it; a descriptor that is kept for reading is forgotten when its name is replaced or removed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, IoSliceMut, Seek as _};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::fs::{Advice, OFlags};
use rustix::io::ReadWriteFlags;
use tercet_base::durable;

use super::direct::Direct;
use super::{Folder, Listed, Writer, is_within, parent};
use crate::files;

/// How many files stay open for reading, unless the owner says otherwise.
const READERS: usize = 64;
/// Announcing a read costs half as much as a cached read itself. So of many, one in so many is tried first.
const CACHE_SAMPLE: usize = 16;

/// The files that were read last, each with the number of its last use.
#[derive(Default)]
struct Readers {
    open: BTreeMap<String, (Arc<File>, u64)>,
    uses: u64,
}

/// A directory of the file system, whose files only their owner can access.
pub struct DirFolder {
    root: PathBuf,
    readers: Mutex<Readers>,
    readers_max: usize,
}

impl DirFolder {
    /// Touches nothing.
    pub fn new(root: &Path) -> Self {
        Self::with_readers(root, READERS)
    }

    /// Like [`DirFolder::new`], but at most this many files stay open for reading.
    pub fn with_readers(root: &Path, readers_max: usize) -> Self {
        Self { root: root.to_path_buf(), readers: Mutex::default(), readers_max }
    }

    fn at(&self, path: &str) -> io::Result<PathBuf> {
        if Path::new(path).components().all(|part| matches!(part, Component::Normal(_))) {
            Ok(self.root.join(path))
        } else {
            Err(io::Error::new(ErrorKind::InvalidInput, format!("{path:?} is no path within the directory")))
        }
    }

    /// Like `at`, for a name that is about to be made.
    fn prepare(&self, path: &str) -> io::Result<PathBuf> {
        files::make_dir(&self.at(parent(path))?)?;
        self.at(path)
    }

    fn readers(&self) -> MutexGuard<'_, Readers> {
        self.readers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn forget(&self, top: &str) {
        // The last descriptor of a removed file frees its blocks, which takes long: it is closed outside the lock.
        let closed: Vec<_> = self.readers().open.extract_if(.., |path, _| is_within(path, top)).collect();
        drop(closed);
    }

    fn reader(&self, path: &str) -> io::Result<Arc<File>> {
        let mut readers = self.readers();
        readers.uses += 1;
        let now = readers.uses;
        if let Some((file, used)) = readers.open.get_mut(path) {
            *used = now;
            return Ok(file.clone());
        }
        if readers.open.len() >= self.readers_max {
            let oldest = readers.open.values().map(|(_, used)| *used).min();
            readers.open.retain(|_, (_, used)| Some(*used) != oldest);
        }
        // Under the lock, so that a file that is replaced meanwhile is forgotten after this, and not before.
        let file = Arc::new(files::options(OFlags::empty()).read(true).open(self.at(path)?)?);
        readers.open.insert(path.to_owned(), (file.clone(), now));
        Ok(file)
    }
}

/// Whether a byte can be read without waiting. False where the file system cannot tell.
fn is_cached(file: &File, offset: u64) -> bool {
    rustix::io::preadv2(file, &mut [IoSliceMut::new(&mut [0])], offset, ReadWriteFlags::NOWAIT) == Ok(1)
}

impl Writer for File {
    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}

impl Folder for DirFolder {
    fn list(&self, dir: &str) -> io::Result<Vec<Listed>> {
        let entries = match fs::read_dir(self.at(dir)?) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut listed = Vec::new();
        for entry in entries {
            let entry = entry?;
            let bytes = match entry.metadata() {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                found => found.map(|found| (!found.is_dir()).then_some(found.len()))?,
            };
            listed.push(Listed { name: entry.file_name().to_string_lossy().into_owned(), bytes });
        }
        listed.sort();
        Ok(listed)
    }

    fn create(&self, path: &str) -> io::Result<Box<dyn Writer>> {
        let file = files::make_anew(&self.prepare(path)?, OFlags::empty());
        self.forget(path);
        Ok(Box::new(file?))
    }

    fn create_uncached(&self, path: &str) -> io::Result<Box<dyn Writer>> {
        let file = files::make_anew(&self.prepare(path)?, OFlags::empty());
        self.forget(path);
        Ok(Box::new(Direct::new(file?)))
    }

    fn read_uncached(&self, path: &str) -> io::Result<Box<dyn io::Read + Send>> {
        let file = files::options(OFlags::empty()).read(true).open(self.at(path)?)?;
        // For a file system without direct I/O.
        let _ = rustix::fs::fadvise(&file, 0, None, Advice::DontNeed);
        Ok(Box::new(Direct::new(file)))
    }

    fn resume(&self, path: &str, keep: u64) -> io::Result<Box<dyn Writer>> {
        let mut file = files::options(OFlags::empty()).write(true).open(self.at(path)?)?;
        file.set_len(keep)?;
        file.seek(io::SeekFrom::Start(keep))?;
        Ok(Box::new(file))
    }

    fn len(&self, path: &str) -> io::Result<u64> {
        Ok(fs::symlink_metadata(self.at(path)?)?.len())
    }

    fn read_at(&self, path: &str, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.reader(path)?.read_exact_at(into, offset)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let renamed = fs::rename(self.at(from)?, self.prepare(to)?);
        self.forget(from);
        self.forget(to);
        renamed
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let linked = fs::hard_link(self.at(from)?, self.prepare(to)?);
        self.forget(to);
        linked
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let at = self.at(path)?;
        let removed = if at.is_dir() { fs::remove_dir_all(at) } else { fs::remove_file(at) };
        self.forget(path);
        removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        durable::sync_dir(&self.at(dir)?)
    }

    fn drop_cached(&self, path: &str) {
        self.forget(path);
        if let Ok(file) = self.reader(path) {
            // Only advice: a system that does not take it shows its cache.
            let _ = rustix::fs::fadvise(&*file, 0, None, Advice::DontNeed);
        }
    }

    fn will_read(&self, path: &str, ranges: &[Range<u64>]) {
        // Only advice: the read itself reports what is wrong.
        let Ok(file) = self.reader(path) else { return };
        let mut samples = ranges.iter().step_by(CACHE_SAMPLE);
        if samples.len() > 2 && samples.all(|range| is_cached(&file, range.start)) {
            return;
        }
        for range in ranges.iter().filter(|range| !range.is_empty()) {
            let length = NonZeroU64::new(range.end - range.start);
            let _ = rustix::fs::fadvise(&*file, range.start, length, Advice::WillNeed);
        }
    }

    fn free_bytes(&self) -> Option<u64> {
        let space = rustix::fs::statvfs(&self.root).ok()?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }
}
