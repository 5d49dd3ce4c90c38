//! The files of a log directory, as used by both the io_uring disk and the portable disk.
//!
//! ```text
//! log/STORE            the store's id
//! log/0000002a.seg     segment 42
//! log/*.tmp            something unfinished; removed at the next opening
//! ```
//!
//! After a crash: a segment is created under a `.tmp` name, filled with zeros, fsynced and renamed, then the directory is fsynced.
//! A recycled segment first loses its number in the same way. So every file with a number is complete, and every `.tmp` file can be
//! removed.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Advice, FallocateFlags, OFlags};

use super::handles::Handles;
pub(super) use super::handles::{READERS, WRITERS};
use super::places::Places;
use super::{AlignedBuffer, DiskError, RESERVE, SegmentFile};
use crate::files;

/// File systems whose synchronous writes end with the same flush as an fdatasync: ext2 to ext4, XFS, btrfs.
const KEEP_DSYNC: [rustix::fs::FsWord; 3] = [0xef53, 0x5846_5342, 0x9123_683e];
/// Size of the pieces in which zeros are written.
const ZERO_BYTES: usize = 1 << 20;

/// The files of one log directory.
pub(super) struct Directory {
    path: PathBuf,
    handle: File,
    direct: bool,
    synchronous: bool,
    read_only: bool,
    /// Descriptors for writing are opened with O_DIRECT if the file system supports it, those for reading without.
    handles: Handles,
    pub(super) places: Places,
}

impl Directory {
    /// Opens or creates the directory, and removes unfinished files of a crash.
    pub(super) fn open(path: &Path, want_direct: bool) -> Result<Directory, DiskError> {
        if let Err(error) = fs::DirBuilder::new().mode(0o700).create(path)
            && error.kind() != ErrorKind::AlreadyExists
        {
            return Err(DiskError::opening("create directory", show(path), &error));
        }
        if let Some(parent) = path.parent() {
            let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
            let handle =
                File::open(parent).map_err(|error| DiskError::opening("open", show(parent), &error))?;
            handle.sync_all().map_err(|error| DiskError::io("fsync", show(parent), &error))?;
        }
        let mut directory = Directory::open_existing(path, false)?;
        for name in directory.names()? {
            if name.ends_with(".tmp") {
                let file = path.join(&name);
                fs::remove_file(&file).map_err(|error| DiskError::io("remove", show(&file), &error))?;
            }
        }
        for segment in directory.segments()? {
            directory.places.note(segment.number, directory.segment_path(segment.number))?;
        }
        if want_direct {
            directory.direct = directory.takes_direct_io()?;
        }
        directory.synchronous = directory.honours_dsync();
        Ok(directory)
    }

    /// Opens an existing directory without changing anything.
    pub(super) fn open_existing(path: &Path, read_only: bool) -> Result<Directory, DiskError> {
        let handle = File::open(path).map_err(|error| DiskError::opening("open", show(path), &error))?;
        Ok(Directory {
            path: path.to_path_buf(),
            handle,
            direct: false,
            synchronous: false,
            read_only,
            handles: Handles::default(),
            places: Places::default(),
        })
    }

    /// Whether writes to segments bypass the page cache.
    pub(super) fn is_direct(&self) -> bool {
        self.direct
    }

    /// Whether one synchronous write (RWF_DSYNC) is as durable as a write followed by an fdatasync.
    pub(super) fn is_synchronous(&self) -> bool {
        self.synchronous
    }

    /// Whether the file system is known to make a write with RWF_DSYNC durable before it returns. Others may accept the flag and
    /// ignore it.
    fn honours_dsync(&self) -> bool {
        rustix::fs::fstatfs(&self.handle).is_ok_and(|status| KEEP_DSYNC.contains(&status.f_type))
    }

    /// The directory's path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Tests whether the file system supports direct I/O: tmpfs and some others return EINVAL, at open or at the first write.
    fn takes_direct_io(&self) -> Result<bool, DiskError> {
        let probe = self.path.join("probe.tmp");
        let result = files::make_anew(&probe, OFlags::DIRECT).and_then(|file| {
            let mut block = AlignedBuffer::with_capacity(super::BLOCK_BYTES);
            block.set_len(super::BLOCK_BYTES);
            file.write_all_at(block.as_slice(), 0)
        });
        match fs::remove_file(&probe) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(DiskError::io("remove", show(&probe), &error));
            }
            _ => {}
        }
        match result {
            Ok(()) => Ok(true),
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::INVAL.raw_os_error()) => Ok(false),
            Err(error) => match DiskError::opening("write", show(&probe), &error) {
                // If the disk is full, an existing segment is used for the test.
                full @ DiskError::Full { .. } => self.reads_directly()?.ok_or(full),
                other => Err(other),
            },
        }
    }

    /// Tests direct I/O with an existing segment, because a full disk has no block for a probe.
    fn reads_directly(&self) -> Result<Option<bool>, DiskError> {
        let Some(segment) = self.segments()?.first().copied() else { return Ok(None) };
        let path = self.segment_path(segment.number);
        let mut block = AlignedBuffer::with_capacity(super::BLOCK_BYTES);
        block.set_len(super::BLOCK_BYTES);
        match files::options(OFlags::DIRECT)
            .read(true)
            .open(&path)
            .and_then(|file| file.read_at(block.as_mut_slice(), 0))
        {
            Ok(_) => Ok(Some(true)),
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::INVAL.raw_os_error()) => {
                Ok(Some(false))
            }
            Err(error) => Err(DiskError::opening("read", show(&path), &error)),
        }
    }

    fn names(&self) -> Result<Vec<String>, DiskError> {
        let entries =
            fs::read_dir(&self.path).map_err(|error| DiskError::opening("list", show(&self.path), &error))?;
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(|error| DiskError::io("list", show(&self.path), &error))?;
            if let Ok(name) = entry.file_name().into_string() {
                names.push(name);
            }
        }
        Ok(names)
    }

    /// The segment files in ascending order.
    pub(super) fn segments(&self) -> Result<Vec<SegmentFile>, DiskError> {
        let mut found = Vec::new();
        for name in self.names()? {
            let Some(number) = parse_name(&name).filter(|number| *number != RESERVE) else { continue };
            let path = self.path.join(&name);
            let metadata = fs::metadata(&path).map_err(|error| DiskError::io("stat", show(&path), &error))?;
            found.push(SegmentFile { number, bytes: metadata.len() });
        }
        found.sort_by_key(|segment| segment.number);
        Ok(found)
    }

    fn segment_path(&self, segment: u32) -> PathBuf {
        self.path.join(segment_name(segment))
    }

    fn writable(&self) -> Result<(), DiskError> {
        if self.read_only { Err(DiskError::ReadOnly) } else { Ok(()) }
    }

    /// The segment's descriptor for writing, opened at the first use.
    pub(super) fn writer(&self, segment: u32) -> Result<Arc<File>, DiskError> {
        self.writable()?;
        self.handles.writer(segment, || self.open_to_write(segment))
    }

    /// The segment's descriptor for reading.
    fn reader(&self, segment: u32) -> Result<Arc<File>, DiskError> {
        let path = self.segment_path(segment);
        let open = || files::options(OFlags::empty()).read(true).open(&path);
        self.handles.reader(segment, || open().map_err(|error| not_opened(segment, &path, &error)))
    }

    fn open_to_write(&self, segment: u32) -> Result<File, DiskError> {
        let path = self.segment_path(segment);
        let opened = files::options(self.direct_flag()).write(true).open(&path);
        opened.map_err(|error| not_opened(segment, &path, &error))
    }

    fn direct_flag(&self) -> OFlags {
        if self.direct { OFlags::DIRECT } else { OFlags::empty() }
    }

    fn sync_directory(&self) -> Result<(), DiskError> {
        self.handle.sync_all().map_err(|error| DiskError::io("fsync", show(&self.path), &error))
    }

    /// See [`super::Disk::create`].
    pub(super) fn create(&self, segment: u32, bytes: u64) -> Result<(), DiskError> {
        self.writable()?;
        let temporary = self.path.join(format!("create-{segment:08x}.tmp"));
        let file = files::make_anew(&temporary, self.direct_flag())
            .map_err(|error| DiskError::opening("create", show(&temporary), &error))?;
        if let Err(error) = zero(&file, &temporary, bytes) {
            // An incomplete file is useless, above all on a full disk. If it cannot be removed, the next opening does it.
            let _ = fs::remove_file(&temporary);
            return Err(error);
        }
        self.name(file, &temporary, segment)
    }

    /// See [`super::Disk::recycle`].
    pub(super) fn recycle(&self, old: u32, new: u32, bytes: u64) -> Result<(), DiskError> {
        self.writable()?;
        let from = self.segment_path(old);
        let temporary = self.path.join(format!("recycle-{new:08x}.tmp"));
        // Before anything is changed: this step may find no descriptor, and is then retried.
        let file = self.open_to_write(old)?;
        self.places.forget(old);
        fs::rename(&from, &temporary).map_err(|error| DiskError::io("rename", show(&from), &error))?;
        self.handles.forget(old);
        self.sync_directory()?;
        if let Err(error) = zero(&file, &temporary, bytes) {
            let _ = fs::remove_file(&temporary);
            return Err(error);
        }
        self.name(file, &temporary, new)
    }

    /// Renames a finished file to its segment number, durably.
    fn name(&self, file: File, temporary: &Path, segment: u32) -> Result<(), DiskError> {
        let path = self.segment_path(segment);
        self.places.forget(segment);
        fs::rename(temporary, &path).map_err(|error| DiskError::io("rename", show(temporary), &error))?;
        self.handles.forget(segment);
        self.sync_directory()?;
        if segment != RESERVE {
            self.places.note(segment, path)?;
            self.handles.made(segment, file);
        }
        Ok(())
    }

    /// See [`super::Disk::remove`].
    pub(super) fn remove(&self, segment: u32) -> Result<(), DiskError> {
        self.writable()?;
        let path = self.segment_path(segment);
        self.places.forget(segment);
        let removed = fs::remove_file(&path);
        self.handles.forget(segment);
        match removed {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(DiskError::io("remove", show(&path), &error))
            }
            _ => self.sync_directory(),
        }
    }

    /// See [`super::Disk::make_ready`].
    pub(super) fn make_ready(&self, segment: u32) -> Result<(), DiskError> {
        self.writer(segment).map(drop)
    }

    /// See [`super::Disk::sync`].
    pub(super) fn sync(&self, segment: u32) -> Result<(), DiskError> {
        self.writer(segment)?
            .sync_data()
            .map_err(|error| DiskError::io("fdatasync", segment_name(segment), &error))
    }

    /// See [`super::Disk::free_bytes`].
    pub(super) fn free_bytes(&self) -> Option<u64> {
        // Some file systems do not report their blocks.
        let status = rustix::fs::fstatvfs(&self.handle).ok().filter(|status| status.f_blocks > 0)?;
        status.f_bavail.checked_mul(status.f_frsize)
    }

    /// See [`super::Disk::read_at`].
    pub(super) fn read_at(&self, segment: u32, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
        self.reader(segment)?
            .read_exact_at(into, offset)
            .map_err(|error| DiskError::opening("read", segment_name(segment), &error))
    }

    /// See [`super::Disk::drop_cached`].
    pub(super) fn drop_cached(&self, segment: u32) -> Result<(), DiskError> {
        match self.reader(segment) {
            Ok(file) => {
                // A system that does not take this advice reads as it did.
                let _ = rustix::fs::fadvise(&*file, 0, None, Advice::DontNeed);
                Ok(())
            }
            Err(DiskError::NoSegment { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// See [`super::Disk::read_note`].
    pub(super) fn read_note(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        let path = self.path.join(name);
        match files::read(&path) {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DiskError::opening("read", show(&path), &error)),
        }
    }

    /// See [`super::Disk::write_note`].
    pub(super) fn write_note(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        self.writable()?;
        let temporary = self.path.join(format!("{name}.tmp"));
        let path = self.path.join(name);
        files::make_anew(&temporary, OFlags::empty())
            .map_err(|error| DiskError::opening("create", show(&temporary), &error))
            .and_then(|mut file| {
                file.write_all(content)
                    .and_then(|()| file.sync_all())
                    .map_err(|error| DiskError::io("write", show(&temporary), &error))
            })?;
        fs::rename(&temporary, &path).map_err(|error| DiskError::io("rename", show(&temporary), &error))?;
        self.sync_directory()
    }
}

/// The file name of a segment.
pub(super) fn segment_name(segment: u32) -> String {
    format!("{segment:08x}.seg")
}

fn parse_name(name: &str) -> Option<u32> {
    let digits = name.strip_suffix(".seg")?;
    if digits.len() != 8 {
        return None;
    }
    let number = u32::from_str_radix(digits, 16).ok()?;
    (segment_name(number) == name).then_some(number)
}

/// Writes zeros over the whole length and fsyncs, so that no later write has to change an extent.
fn zero(file: &File, path: &Path, bytes: u64) -> Result<(), DiskError> {
    file.set_len(bytes).map_err(|error| DiskError::io("set length of", show(path), &error))?;
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // Not every file system supports this. Writing the zeros below allocates the blocks as well.
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {}
        Err(error) => return Err(DiskError::io("allocate", show(path), &error.into())),
    }
    let mut zeros = AlignedBuffer::with_capacity(ZERO_BYTES);
    let mut offset = 0;
    while offset < bytes {
        let piece = usize::try_from(bytes - offset).unwrap_or(ZERO_BYTES).min(ZERO_BYTES);
        zeros.set_len(piece);
        file.write_all_at(zeros.as_slice(), offset)
            .map_err(|error| DiskError::io("zero", show(path), &error))?;
        offset += piece as u64;
    }
    file.sync_all().map_err(|error| DiskError::io("fsync", show(path), &error))
}

fn not_opened(segment: u32, path: &Path, error: &std::io::Error) -> DiskError {
    match error.kind() {
        ErrorKind::NotFound => DiskError::NoSegment { segment },
        _ => DiskError::opening("open", show(path), error),
    }
}

fn show(path: &Path) -> String {
    path.display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_read_back_and_strange_ones_are_left_alone() {
        assert_eq!(parse_name(&segment_name(42)), Some(42));
        assert_eq!(parse_name(&segment_name(u32::MAX)), Some(u32::MAX));
        for strange in
            ["STORE", "1.seg", "+000002a.seg", "0000002A.seg", "0000002a.seg.tmp", "create-0000002a.tmp"]
        {
            assert_eq!(parse_name(strange), None, "{strange}");
        }
    }

    #[test]
    fn a_new_segment_is_whole_and_zero_and_unfinished_files_go_at_opening() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("create-00000001.tmp"), b"half").unwrap();
        let directory = Directory::open(dir.path(), false).unwrap();
        assert_eq!(directory.names().unwrap().len(), 0);
        directory.create(3, 3 * 4096).unwrap();
        assert_eq!(directory.segments().unwrap(), vec![SegmentFile { number: 3, bytes: 12_288 }]);
        let mut content = vec![1; 12_288];
        directory.read_at(3, 0, &mut content).unwrap();
        assert!(content.iter().all(|byte| *byte == 0));
        directory.writer(3).unwrap().write_all_at(&[9; 4096], 4096).unwrap();
        directory.recycle(3, 5, 12_288).unwrap();
        directory.read_at(5, 0, &mut content).unwrap();
        assert!(content.iter().all(|byte| *byte == 0), "a recycled segment is zeroed again");
        assert_eq!(directory.read_at(3, 0, &mut content), Err(DiskError::NoSegment { segment: 3 }));
        directory.remove(5).unwrap();
        directory.remove(5).unwrap();
        assert!(directory.segments().unwrap().is_empty());
        directory.create(RESERVE, 4_096).unwrap();
        assert!(directory.segments().unwrap().is_empty(), "a reserve is no segment");
        directory.recycle(RESERVE, 6, 4_096).unwrap();
        assert_eq!(directory.segments().unwrap(), vec![SegmentFile { number: 6, bytes: 4_096 }]);
    }

    /// Regression: two descriptors per segment were kept for ever. At 28 GiB of log a node with the usual limit had none left, and
    /// ended.
    #[test]
    fn what_is_open_does_not_grow_with_the_log() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let directory = Directory::open(&log, true).unwrap();
        let count = || {
            let open = fs::read_dir("/proc/self/fd")
                .unwrap()
                .filter_map(|file| fs::read_link(file.ok()?.path()).ok());
            open.filter(|to| to.starts_with(&log)).count()
        };
        for segment in 1..=60 {
            directory.create(segment, 4_096).unwrap();
            directory.make_ready(segment).unwrap();
            directory.read_at(segment, 0, &mut [0; 4_096]).unwrap();
            directory.sync(segment).unwrap();
        }
        for segment in 1..=60 {
            directory.read_at(segment, 0, &mut [0; 4_096]).unwrap();
        }
        assert!(count() as u64 <= super::super::LOG_DESCRIPTORS, "{} are open", count());
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&log), mode(&directory.segment_path(60))), (0o700, 0o600));
    }

    /// Regression: the scrubber read what the system still had in memory, for months where that was larger than the log.
    #[test]
    fn what_was_dropped_comes_from_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open(dir.path(), true).unwrap();
        directory.create(1, 64 << 10).unwrap();
        // The system counts what each thread fetches from a disk. Asking whether a page is in memory would itself bring it in.
        let fetched = || {
            let counts = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
            counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap_or(0_u64)
        };
        let comes_from_the_disk = || {
            let before = fetched();
            directory.read_at(1, 0, &mut vec![0; 64 << 10]).unwrap();
            fetched() - before >= 64 << 10
        };
        // A new segment was written past the memory.
        if !directory.is_direct() || !comes_from_the_disk() {
            eprintln!("skipped: this file system is in memory, or its reads are not counted");
            return;
        }
        for _ in 0..3 {
            directory.drop_cached(1).unwrap();
            assert!(comes_from_the_disk());
        }
        directory.drop_cached(2).unwrap();
    }

    #[test]
    fn a_segment_that_another_program_takes_away_is_missed() {
        type Harm = fn(&Path, &Path) -> std::io::Result<()>;
        let cases: [(&str, Harm); 5] = [
            ("removed", |_, segment| fs::remove_file(segment)),
            ("removed", |log, _| fs::remove_dir_all(log)),
            ("renamed", |log, _| fs::rename(log, log.with_file_name("aside"))),
            ("replaced", |log, segment| {
                fs::copy(segment, log.join("copy")).and_then(|_| fs::rename(log.join("copy"), segment))
            }),
            ("cut short", |_, segment| fs::write(segment, b"")),
        ];
        for (what, harm) in cases {
            let dir = tempfile::tempdir().unwrap();
            let log = dir.path().join("log");
            let directory = Directory::open(&log, false).unwrap();
            (1..=3).for_each(|segment| directory.create(segment, 4_096).unwrap());
            directory.remove(1).unwrap();
            directory.recycle(2, 4, 4_096).unwrap();
            assert_eq!(directory.places.ensure(0), Ok(()), "the log's own changes are no loss");
            harm(&log, &directory.segment_path(3)).unwrap();
            assert!(
                directory.places.ensure(0).is_err_and(|error| error.to_string().contains(what)),
                "{what}"
            );
        }
    }

    #[test]
    fn a_read_only_directory_refuses_changes() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open_existing(dir.path(), true).unwrap();
        assert_eq!(directory.create(1, 4096), Err(DiskError::ReadOnly));
        assert_eq!(directory.write_note("STORE", b"x"), Err(DiskError::ReadOnly));
        assert_eq!(directory.read_note("STORE"), Ok(None));
    }
}
