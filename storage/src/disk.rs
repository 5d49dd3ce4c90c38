//! The disk under the segment log: one trait, three implementations.
//!
//! The shape of [`Disk`] lets the committer be a state machine. [`Disk::submit`] accepts one write, which is linked to one
//! fdatasync, and returns at once. [`Disk::completions`] returns finished writes. [`Disk::wake`] ends a wait from another thread.
//! All other operations (creating, removing and reading segments) are synchronous, and happen off the append path.
//! [`open_directory`] opens the disk of a directory, through io_uring or plain system calls. [`SimDisk`] is a disk in memory that
//! can tear, lose and damage written bytes.
//!
//! Invariants of every implementation:
//! - A completion without an error means that these bytes are durable: either the write *and* an fdatasync that began after it have
//!   succeeded, or one synchronous write has. It says nothing about other writes.
//! - A segment appears under its number only when it is complete: at full length, all zero, durable, with a durable directory
//!   entry.
//! - The number of open files does not grow with the log ([`LOG_DESCRIPTORS`]). A shortage of descriptors is reported as such
//!   ([`DiskError::is_shortage`]), and never ends the log.
//! - A submitted buffer is not touched before its completion returns it.

mod alone;
mod buffer;
mod directory;
mod handles;
mod places;
mod portable;
mod sim;
mod uring;

use std::path::Path;

pub use buffer::AlignedBuffer;
pub use portable::PortableDisk;
pub use sim::{PowerLoss, SimDisk};
pub(crate) use uring::slice::shorten as shorten_slices;
pub use uring::{UringDisk, uring_available};

/// The alignment of all writes: their offsets and lengths are multiples of this.
pub const BLOCK_BYTES: usize = 4096;

/// Maximum number of descriptors that the disk of one log keeps open, whatever the log's length: for the directory and the ring
/// (two), for the segments that are written, for segments that are read, and some temporary ones.
pub const LOG_DESCRIPTORS: u64 = 3 + (directory::WRITERS + directory::READERS) as u64 + 4;

/// A segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentFile {
    /// The segment's number.
    pub number: u32,
    /// The file's length.
    pub bytes: u64,
}

/// One write that is to become durable.
#[derive(Debug)]
pub struct SegmentWrite {
    /// A number that the completion returns.
    pub token: u64,
    /// The segment to write to.
    pub segment: u32,
    /// The offset in the segment: a multiple of [`BLOCK_BYTES`].
    pub offset: u64,
    /// The bytes to write: a multiple of [`BLOCK_BYTES`] long.
    pub buffer: AlignedBuffer,
}

/// The result of one [`SegmentWrite`].
#[derive(Debug)]
pub struct Completion {
    /// The write's token.
    pub token: u64,
    /// The write's buffer, which can be used again.
    pub buffer: AlignedBuffer,
    /// Whether the write is durable.
    pub result: Result<(), DiskError>,
}

/// How long [`Disk::completions`] may wait when nothing has finished yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// Not at all.
    No,
    /// At most this many microseconds.
    AtMostUs(u64),
    /// Until something finishes or [`Disk::wake`] is called.
    Forever,
}

/// The segment number of the reserve: a file that is created and recycled like a segment but is not one. It ensures that there is
/// space for one small segment even when the disk is full. [`Disk::segments`] does not list it.
pub const RESERVE: u32 = u32::MAX;

/// Stores segments. The module's description lists what an implementation must guarantee.
pub trait Disk: Send + Sync {
    /// A description for people: the backend, and the reason for choosing it.
    fn description(&self) -> String;
    /// The segment files, in ascending order of their numbers, without [`RESERVE`].
    fn segments(&self) -> Result<Vec<SegmentFile>, DiskError>;
    /// Creates a segment: all zero, durable, with a durable directory entry. Replaces an existing one.
    fn create(&self, segment: u32, bytes: u64) -> Result<(), DiskError>;
    /// Turns the file of segment `old` into segment `new`, filled with zeros again. A file with a segment number is never
    /// half-zeroed.
    fn recycle(&self, old: u32, new: u32, bytes: u64) -> Result<(), DiskError>;
    /// Removes a segment, durably. It is not an error if there is none.
    fn remove(&self, segment: u32) -> Result<(), DiskError>;
    /// Makes everything durable that was ever written to the segment.
    fn sync(&self, segment: u32) -> Result<(), DiskError>;
    /// Opens everything that writing to the segment needs, so that a later [`Disk::submit`] opens nothing and cannot run out of
    /// descriptors. Segments from [`Disk::create`] and [`Disk::recycle`] are ready already.
    fn make_ready(&self, _segment: u32) -> Result<(), DiskError> {
        Ok(())
    }
    /// How much space there is for more segments; `None` = unknown.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
    /// Checks that the next opening would find the segments from `first` on, because nobody else has removed, renamed or replaced them.
    fn ensure_in_place(&self, _first: u32) -> Result<(), DiskError> {
        Ok(())
    }
    /// Fills `into` from the segment. It is an error if the file ends before that.
    fn read_at(&self, segment: u32, offset: u64, into: &mut [u8]) -> Result<(), DiskError>;
    /// Drops what the system holds of the segment in memory, as far as it can, so that the next reads show what is on the disk. It is
    /// not an error if there is no such segment.
    fn drop_cached(&self, _segment: u32) -> Result<(), DiskError> {
        Ok(())
    }
    /// Reads a small file next to the segments; `None` if it does not exist.
    fn read_note(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError>;
    /// Replaces a small file next to the segments, atomically and durably.
    fn write_note(&self, name: &str, content: &[u8]) -> Result<(), DiskError>;
    /// Copies bytes into a buffer that will be written. Both have the same length.
    fn fill(&self, target: &mut [u8], bytes: &[u8]) {
        target.copy_from_slice(bytes);
    }
    /// Submits one write. It may begin only with the next call of [`Disk::completions`]. Only one thread may call this.
    fn submit(&self, write: SegmentWrite) -> Result<(), DiskError>;
    /// Appends finished writes to `into`. Returns early, perhaps without any, after a [`Disk::wake`]. Must be called by the thread
    /// that submits. With [`Wait::Forever`] a single write may be done on that thread; then a wake ends the wait only after the
    /// write.
    fn completions(&self, wait: Wait, into: &mut Vec<Completion>) -> Result<(), DiskError>;
    /// Ends the current or the next wait of [`Disk::completions`].
    fn wake(&self);
}

/// The backend that [`open_directory`] uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskChoice {
    /// io_uring, or an error that explains why it is not available.
    Uring,
    /// io_uring, but every write in the ring is linked to an fdatasync, even where one synchronous write would be enough. For
    /// comparisons in measurements.
    UringLinked,
    /// Plain system calls on a separate thread.
    Portable,
    /// io_uring if the system has it, otherwise plain system calls.
    UringOrPortable,
}

/// Opens the disk of a directory. Creates the directory if it does not exist (its parent must).
pub fn open_directory(dir: &Path, choice: DiskChoice) -> Result<Box<dyn Disk>, DiskError> {
    match choice {
        DiskChoice::Uring => Ok(Box::new(UringDisk::open(dir)?)),
        DiskChoice::UringLinked => Ok(Box::new(UringDisk::open_linked(dir)?)),
        DiskChoice::Portable => Ok(Box::new(PortableDisk::open(dir)?)),
        DiskChoice::UringOrPortable => match uring_available() {
            Ok(()) => Ok(Box::new(UringDisk::open(dir)?)),
            Err(reason) if reason.is_shortage() => Err(reason),
            Err(reason) => {
                tracing::warn!(%reason, "no io_uring: falling back to pwrite and fdatasync");
                Ok(Box::new(PortableDisk::open(dir)?))
            }
        },
    }
}

/// Opens the disk of an existing directory for reading only. Operations that would change it are refused.
pub fn open_read_only(dir: &Path) -> Result<Box<dyn Disk>, DiskError> {
    Ok(Box::new(PortableDisk::open_read_only(dir)?))
}

/// Why a disk operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// The system returned an error.
    #[error("{operation} {subject}: {message}")]
    Io {
        /// The failed operation.
        operation: &'static str,
        /// Its file.
        subject: String,
        /// The system's error number, if there is one.
        errno: Option<i32>,
        /// The system's error text.
        message: String,
    },
    /// There is no space left.
    #[error("{operation} {subject}: no space left")]
    Full {
        /// The failed operation.
        operation: &'static str,
        /// Its file.
        subject: String,
    },
    /// The system has no descriptor or memory left for opening a file, or no permission to create one. This says nothing about the
    /// disk, and may pass.
    #[error("{operation} {subject}: {message}")]
    NoResources {
        /// The failed operation.
        operation: &'static str,
        /// Its file.
        subject: String,
        /// The system's error text.
        message: String,
    },
    /// There is no such segment.
    #[error("segment {segment} does not exist")]
    NoSegment {
        /// The segment's number.
        segment: u32,
    },
    /// Another program has taken a segment's file away.
    #[error("{path} was {what} while it was in use: put it back, or replace the node")]
    Displaced {
        /// Where the file was.
        path: String,
        /// What has happened to it.
        what: &'static str,
    },
    /// This system has no io_uring, or lacks some of its operations.
    #[error("io_uring is not available: {reason}")]
    UringUnavailable {
        /// Why, and what to do.
        reason: String,
    },
    /// The ring was set up, but later the system no longer permits entering it.
    #[error(
        "io_uring_enter is not permitted any more ({message}): a filter of system calls came after the start; set `[storage] disk = \"portable\"` in the topology, or let io_uring_enter pass"
    )]
    UringForbidden {
        /// The system's error text.
        message: String,
    },
    /// The disk was opened for reading only.
    #[error("the disk was opened for reading only")]
    ReadOnly,
    /// The simulated disk has been stopped.
    #[error("the simulated disk has stopped")]
    Stopped,
}

impl DiskError {
    /// Converts a system error. A full disk gets its own variant.
    pub(crate) fn io(
        operation: &'static str,
        subject: impl Into<String>,
        error: &std::io::Error,
    ) -> DiskError {
        let errno = error.raw_os_error();
        if errno == Some(rustix::io::Errno::NOSPC.raw_os_error())
            || errno == Some(rustix::io::Errno::DQUOT.raw_os_error())
        {
            return DiskError::Full { operation, subject: subject.into() };
        }
        DiskError::Io { operation, subject: subject.into(), errno, message: error.to_string() }
    }

    /// Converts the error of an operation that needs a descriptor or memory (opening, creating, listing). A shortage gets its own
    /// variant.
    pub(crate) fn opening(
        operation: &'static str,
        subject: impl Into<String>,
        error: &std::io::Error,
    ) -> DiskError {
        if is_shortage(error) {
            let message = error.to_string();
            return DiskError::NoResources { operation, subject: subject.into(), message };
        }
        DiskError::io(operation, subject, error)
    }

    /// Converts a refusal to create or remove a file into a transient error if the permission is missing: a mistake with a
    /// directory's owner must not end every node at once.
    pub(crate) fn of_housekeeping(self) -> Self {
        use rustix::io::Errno;
        match self {
            DiskError::Io { operation, subject, errno: Some(errno), message }
                if [Errno::ACCESS, Errno::PERM].iter().any(|refused| refused.raw_os_error() == errno) =>
            {
                DiskError::NoResources { operation, subject, message }
            }
            other => other,
        }
    }

    /// Whether the system was short of descriptors or memory. The operation can be retried, and neither the disk nor the data is
    /// damaged.
    pub fn is_shortage(&self) -> bool {
        matches!(self, DiskError::NoResources { .. })
    }

    /// Whether there is nothing to read: the segment does not exist, or ends before.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, DiskError::NoSegment { .. } | DiskError::Io { operation: "read", errno: None, .. })
    }

    /// Whether the medium could not be read (EIO).
    pub fn is_unreadable(&self) -> bool {
        matches!(self, DiskError::Io { errno, .. } if *errno == Some(rustix::io::Errno::IO.raw_os_error()))
    }
}

/// Whether this process (EMFILE), the system (ENFILE) or memory (ENOMEM) does not allow another open file.
pub(crate) fn is_shortage(error: &std::io::Error) -> bool {
    use rustix::io::Errno;
    let shortages = [Errno::MFILE, Errno::NFILE, Errno::NOMEM];
    error.raw_os_error().is_some_and(|code| shortages.iter().any(|errno| errno.raw_os_error() == code))
}
