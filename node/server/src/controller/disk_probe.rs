//! Flushes a probe while the log is idle, so that a frozen, slow or failed disk shows before a payment needs it.
//!
//! The probe is one block in a temporary file of the log's folder, so it needs no level. The file keeps its name, because ZFS and older
//! btrfs do not flush one that has none. [`DiskRoom`] judges its timing.
//!
//! Invariants: at most one probe is in flight; a busy log is not probed; a failed write or flush stops the node, as in the log (G9), but a
//! lack of space or descriptors does not.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use tercet_storage::format::BLOCK_BYTES;
use tercet_storage::{SegmentLog, files};

use crate::node::Node;
use crate::room::DiskRoom;

/// Idle time of the log before each probe.
const INTERVAL: Duration = Duration::from_millis(500);
/// If a crash leaves this file behind, every release removes it when it opens the log.
const FILE_NAME: &str = "flush-probe.tmp";

/// Probes the disk until it fails or the future is dropped.
pub(super) async fn run(node: Arc<Node>) {
    let mut probe = Probe { path: node.identity.dir().join("log").join(FILE_NAME), file: None };
    let mut has_warned = false;
    loop {
        let batch = node.log().durable_batch();
        tokio::time::sleep(INTERVAL).await;
        if node.log().durable_batch() != batch || node.log().stats().waits_for_disk {
            continue;
        }
        let room = node.params.room.clone();
        let log = node.log().clone();
        let flushing = tokio::task::spawn_blocking(move || (probe.measure(&room, &log), probe));
        let Ok((result, returned)) = flushing.await else { return };
        probe = returned;
        match result {
            Ok(()) => has_warned = false,
            Err(error) if is_disk_failure(&error) => {
                return node.fail(format!("flush {}: {error}", probe.path.display()));
            }
            Err(error) if !has_warned => {
                tracing::warn!(%error, "the idle disk cannot be probed");
                has_warned = true;
            }
            Err(_) => {}
        }
    }
}

/// Whether the disk is at fault, rather than a lack of resources or a change to the directory.
fn is_disk_failure(error: &io::Error) -> bool {
    const HARMLESS: [Errno; 8] = [
        Errno::NOSPC,
        Errno::DQUOT,
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::NOENT,
        Errno::ACCESS,
        Errno::PERM,
    ];
    Errno::from_io_error(error).is_some_and(|errno| !HARMLESS.contains(&errno))
}

struct Probe {
    path: PathBuf,
    /// None until the file has been created.
    file: Option<File>,
}

impl Probe {
    /// Flushes the block, and tells `room`. Blocks for as long as the disk is frozen.
    fn measure(&mut self, room: &DiskRoom, log: &SegmentLog) -> io::Result<()> {
        room.begin_probe();
        let result = self.flush();
        room.end_probe(log, result.as_ref().ok().copied());
        result.map(drop)
    }

    fn flush(&mut self) -> io::Result<Duration> {
        // Somebody may have cleared temporary files away.
        self.file.take_if(|file| file.metadata().is_ok_and(|found| found.nlink() == 0));
        let file = match &mut self.file {
            Some(file) => file,
            missing => missing.insert(files::open_or_make(&self.path)?),
        };
        // The content changes, because some storage skips a write of zeros or of the same bytes.
        let block: [u8; BLOCK_BYTES] = rand::random();
        let began = Instant::now();
        file.write_all_at(&block, 0)?;
        file.sync_data()?;
        Ok(began.elapsed())
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        if self.file.is_some() {
            drop(std::fs::remove_file(&self.path));
        }
    }
}
