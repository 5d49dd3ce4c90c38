//! A disk for one node whose power can be cut: the node's own ext4 file system in an image file, on a loop device.
//!
//! Cutting the power is the file system's own shutdown (`EXT4_IOC_SHUTDOWN`, without flushing its journal): from that moment on
//! every write and flush fails, and bytes that were not on the device are lost. Making and mounting needs root.
//!
//! A device behind a loop has no cache of its own that could be lost: direct writes are in the image as soon as they are done, flushed
//! or not. [`Cache::Volatile`] is for disks whose power is cut. There ext4 keeps direct writes in memory, too, until it is told to flush
//! them, because it journals their bytes (`data=journal`).
//!
//! A stall is a freeze (`FIFREEZE`): writes wait, and finish when the file system thaws.
//!
//! Invariants: mounts are made in the harness's own mount namespace, so that they end with it, however it
//! ends; the loop device goes with its mount; the process that freezes a file system also thaws it, without the harness.

use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::FallocateFlags;

use crate::namespace::run;

/// How long a killed process may keep its file system busy.
const UNMOUNT_PATIENCE: Duration = Duration::from_secs(20);
/// `EXT4_IOC_SHUTDOWN` of <linux/fs.h> with `EXT4_GOING_FLAGS_NOLOGFLUSH`, for where xfs_io is not installed.
const SHUTDOWN_IN_PERL: &str = "open(my $dir, '<', $ARGV[0]) or die $!; my $flags = pack('L', 2); ioctl($dir, 0x8004587d, $flags) or die $!;";

/// Freezes $1 for $2 seconds. It ignores the signals that end a whole tree of processes, and so do its children, because nobody else would
/// thaw $1.
const STALL: &str = "trap '' HUP INT QUIT TERM; \
    fsfreeze --freeze \"$1\" || exit 1; sleep \"$2\"; fsfreeze --unfreeze \"$1\"";

/// What becomes of bytes that were written directly and not flushed when the power is cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cache {
    /// They are kept.
    None,
    /// They are lost. All writes are slower, because each is done twice.
    Volatile,
}

impl Cache {
    fn mount_options(self) -> &'static str {
        match self {
            // A barrier would flush the image to the machine's disk, which all nodes share. That keeps nothing more, and can take long.
            Self::None => "loop,nobarrier",
            // By itself ext4 flushes everything every 5 s, which would hide much.
            Self::Volatile => "loop,data=journal,commit=300",
        }
    }
}

/// One node's disk.
#[derive(Debug)]
pub(crate) struct LoopDisk {
    image: PathBuf,
    mount: PathBuf,
    cache: Cache,
}

impl LoopDisk {
    /// Makes an image of `mib` MiB beside `mount`, and mounts it there.
    ///
    /// # Errors
    /// No rights, no room, or no mkfs.ext4.
    pub(crate) fn make(mount: &Path, mib: u64, cache: Cache) -> io::Result<Self> {
        std::fs::create_dir_all(mount)?;
        let image = mount.with_extension("img");
        std::fs::File::create(&image)?.set_len(mib << 20)?;
        run("mkfs.ext4", &["-q".as_ref(), "-F".as_ref(), image.as_os_str()])?;
        let disk = Self { image, mount: mount.to_path_buf(), cache };
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> io::Result<()> {
        let options = self.cache.mount_options().as_ref();
        run("mount", &["-o".as_ref(), options, self.image.as_os_str(), self.mount.as_os_str()])
    }

    /// Begins to cut the power. The file system is down when the returned child has ended.
    ///
    /// # Errors
    /// Neither xfs_io nor perl can be started.
    pub(crate) fn begin_cut(&self) -> io::Result<std::process::Child> {
        let quiet = |command: &mut Command| {
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
        };
        match quiet(Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(&self.mount)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                quiet(Command::new("perl").args(["-e", SHUTDOWN_IN_PERL]).arg(&self.mount))
            }
            begun => begun,
        }
    }

    /// Freezes the file system for `lasts`. The returned child thaws it and then ends, with or without the harness, because a
    /// frozen file system would outlive its mounts. Signals to the harness's process group (Ctrl-C, `timeout`) do not reach it.
    ///
    /// # Errors
    /// No shell.
    pub(crate) fn begin_stall(&self, lasts: Duration) -> io::Result<std::process::Child> {
        Command::new("sh")
            .args(["-c", STALL, "sh"])
            .arg(&self.mount)
            .arg(format!("{:.3}", lasts.as_secs_f64()))
            .stdin(Stdio::null())
            .process_group(0)
            .spawn()
    }

    /// Fills the disk to the last byte.
    ///
    /// # Errors
    /// The ballast cannot be written.
    pub(crate) fn fill(&self) -> io::Result<()> {
        let mut ballast = std::fs::File::create(self.ballast())?;
        // Almost all of it is only allocated, which takes no time. Writing it would take long, with five such disks on one device.
        let mut offset = 0;
        for piece in [64_u64 << 20, 1 << 20] {
            while rustix::fs::fallocate(&ballast, FallocateFlags::empty(), offset, piece).is_ok() {
                offset += piece;
            }
        }
        ballast.seek(SeekFrom::Start(offset))?;
        let chunk = vec![0x5a; 1 << 20];
        loop {
            match ballast.write_all(&chunk) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return ballast.sync_all(),
                Err(error) => return Err(error),
            }
        }
    }

    /// Frees what [`LoopDisk::fill`] took.
    ///
    /// # Errors
    /// The ballast cannot be removed.
    pub(crate) fn free(&self) -> io::Result<()> {
        std::fs::remove_file(self.ballast())
    }

    fn ballast(&self) -> PathBuf {
        self.mount.join("ballast")
    }

    /// Restores the power: mounts the file system as it was on the device and replays its journal. The node must have ended.
    ///
    /// # Errors
    /// It cannot be unmounted in time, or not mounted.
    pub(crate) fn restore(&self) -> io::Result<()> {
        let deadline = Instant::now() + UNMOUNT_PATIENCE;
        while let Err(error) = run("umount", &[self.mount.as_os_str()]) {
            if Instant::now() >= deadline {
                return Err(error);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        self.mount()
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // Lazily, because a process that is being killed may still use it. If this fails, the end of the namespace unmounts it.
        if let Err(error) = run("umount", &["--lazy".as_ref(), self.mount.as_os_str()]) {
            tracing::warn!(mount = %self.mount.display(), %error, "not unmounted");
        }
    }
}

/// The reason why no such disk can be made here; none if it can.
pub fn why_not(scratch: &Path) -> Option<String> {
    let probe = scratch.join("probe");
    let tried = LoopDisk::make(&probe, 16, Cache::None).and_then(|disk| {
        std::fs::remove_file(&disk.image)?;
        let cut = disk.begin_cut()?.wait()?;
        if cut.success() { Ok(()) } else { Err(io::Error::other(format!("its shutdown: {cut}"))) }
    });
    // The probe's directory is no longer needed, whether it exists or not.
    let _ = std::fs::remove_dir(&probe);
    tried.err().map(|error| format!("a file system of each node's own cannot be made here: {error}"))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::os::unix::fs::{FileExt, OpenOptionsExt};

    use rustix::process::{Pid, Signal, kill_process_group};

    use super::*;

    const BLOCK: usize = 4096;

    /// Writes a block directly, as the log does, into a file that is complete on the disk. Returns what is there after a power cut.
    fn found_after_a_cut(disk: &LoopDisk, flush: bool) -> io::Result<u8> {
        let path = disk.mount.join("segment");
        std::fs::write(&path, [0; BLOCK])?;
        std::fs::File::open(&path)?.sync_all()?;
        let direct = i32::try_from(rustix::fs::OFlags::DIRECT.bits()).unwrap();
        let file = std::fs::File::options().write(true).custom_flags(direct).open(&path)?;
        let twice = [7; 2 * BLOCK];
        let block = &twice[twice.as_ptr().align_offset(BLOCK)..][..BLOCK];
        file.write_all_at(block, 0)?;
        if flush {
            file.sync_data()?;
        }
        drop(file);
        assert!(disk.begin_cut()?.wait()?.success());
        disk.restore()?;
        Ok(std::fs::read(&path)?[0])
    }

    /// Regression: direct writes were in the image before any flush, so the scenario `power-loss` passed with a log that never flushed.
    #[test]
    fn a_power_cut_takes_what_was_not_flushed() {
        let dir = tempfile::tempdir().unwrap();
        if let Some(why) = why_not(dir.path()) {
            println!("SKIPPED: {why}");
            return;
        }
        let disk = LoopDisk::make(&dir.path().join("disk"), 16, Cache::Volatile).unwrap();
        // Any `sync` on this machine flushes this disk, too.
        assert!((0..5).any(|_| found_after_a_cut(&disk, false).unwrap() == 0), "not flushed");
        assert_eq!(found_after_a_cut(&disk, true).unwrap(), 7, "flushed");
    }

    /// Regression: a supervisor that terminated the whole tree of processes also ended the shell that was to thaw the disk. The disk stayed
    /// frozen for good, with every process that used it.
    #[test]
    fn a_terminated_stall_still_thaws_the_disk() {
        let stall = format!("fsfreeze() {{ echo \"$1\"; }}; {STALL}");
        let mut shell = Command::new("sh")
            .args(["-c", &stall, "sh", "disk", "0.2"])
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let mut said = BufReader::new(shell.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert_eq!(said.next().as_deref(), Some("--freeze"));
        kill_process_group(Pid::from_raw(shell.id().cast_signed()).unwrap(), Signal::TERM).unwrap();
        assert_eq!(said.next().as_deref(), Some("--unfreeze"));
        assert!(shell.wait().unwrap().success());
    }
}
