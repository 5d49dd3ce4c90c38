//! The floor: the time of the smallest durable append on the bare device, on the same file system in the same run.
//!
//! There are two figures, measured one operation at a time: a 4 KiB write made durable by the disk under the log, in its ring, and
//! one append of one entry to a segment log (which adds a batch's header, table and checksums, and two thread switches).

use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use hdrhistogram::Histogram;
use tercet_proto::topology::DiskSetting;
use tercet_storage::disk::{AlignedBuffer, BLOCK_BYTES, DiskChoice, SegmentWrite, Wait, open_directory};
use tercet_storage::{LogOptions, LogRecord, SegmentLog};

use crate::figures::{Floor, Latency};
use crate::interrupt;
use crate::load::{nanos, new_histogram};
use crate::scratch::below;

/// The name of the floor that measures the bare disk.
pub(crate) const DURABLE_WRITE: &str = "one durable 4 KiB write";
/// Operations before the measured ones.
const WARM_UP: u64 = 200;
/// Longest that one operation may take.
const PATIENCE: Duration = Duration::from_secs(30);
const SEGMENT_BYTES: u64 = 64 << 20;
/// The size of a large write. A segment holds a whole number of them.
pub(crate) const LARGE_BYTES: usize = 1 << 20;

/// The floors of a disk.
#[derive(Debug)]
pub(crate) struct DiskFloor {
    /// The disk's description of itself.
    pub(crate) disk: String,
    /// A durable 4 KiB write.
    pub(crate) write: Floor,
    /// One append of one entry to a segment log.
    pub(crate) append: Floor,
}

/// Measures both for `seconds` each, in new directories below `dir` that are removed afterwards.
pub(crate) fn measure(
    dir: &Path,
    setting: DiskSetting,
    seconds: Duration,
    entry_bytes: usize,
) -> Result<DiskFloor> {
    let (disk, write) = durable_write(dir, setting, seconds)?;
    let log = below(dir, "floor-log")?;
    let append = measure_append(log.path(), choice(setting), seconds, entry_bytes)?;
    Ok(DiskFloor { disk, write, append: floor("segment log, one entry", seconds, &append) })
}

/// Measures only the durable 4 KiB write, in the same way. Also returns the disk's description of itself.
pub(crate) fn durable_write(dir: &Path, setting: DiskSetting, seconds: Duration) -> Result<(String, Floor)> {
    let raw = below(dir, "floor-disk")?;
    let (disk, write) = measure_write(raw.path(), choice(setting), seconds, BLOCK_BYTES)?;
    Ok((disk, floor(DURABLE_WRITE, seconds, &write)))
}

/// Measures durable writes of [`LARGE_BYTES`], which show how much the disk takes in a second.
pub(crate) fn large_write(dir: &Path, setting: DiskSetting, seconds: Duration) -> Result<Floor> {
    let raw = below(dir, "floor-disk")?;
    let (_, write) = measure_write(raw.path(), choice(setting), seconds, LARGE_BYTES)?;
    Ok(floor("one durable 1 MiB write", seconds, &write))
}

fn floor(name: &str, seconds: Duration, histogram: &Histogram<u64>) -> Floor {
    Floor { name: name.to_owned(), seconds: seconds.as_secs_f64(), latency: Latency::of(histogram) }
}

fn choice(setting: DiskSetting) -> DiskChoice {
    match setting {
        DiskSetting::IoUring => DiskChoice::Uring,
        DiskSetting::Portable => DiskChoice::Portable,
        DiskSetting::Auto => DiskChoice::UringOrPortable,
    }
}

fn measure_write(
    dir: &Path,
    choice: DiskChoice,
    seconds: Duration,
    bytes: usize,
) -> Result<(String, Histogram<u64>)> {
    let disk = open_directory(dir, choice)?;
    let mut segment = 1;
    disk.create(segment, SEGMENT_BYTES)?;
    let mut buffer = AlignedBuffer::with_capacity(bytes);
    buffer.set_len(bytes);
    buffer.as_mut_slice().fill(0x5a);
    let mut histogram = new_histogram()?;
    let mut done = Vec::new();
    let mut offset = 0;
    let mut warm = None;
    for token in 0_u64.. {
        interrupt::check()?;
        if token == WARM_UP / (bytes / BLOCK_BYTES) as u64 {
            warm = Some(Instant::now());
        }
        if warm.is_some_and(|warm| warm.elapsed() >= seconds) {
            break;
        }
        if offset == SEGMENT_BYTES {
            disk.remove(segment)?;
            segment += 1;
            disk.create(segment, SEGMENT_BYTES)?;
            offset = 0;
        }
        let begin = Instant::now();
        disk.submit(SegmentWrite { token, segment, offset, buffer })?;
        while done.is_empty() {
            disk.completions(Wait::Forever, &mut done)?;
        }
        let took = begin.elapsed();
        let Some(completion) = done.pop() else { bail!("the disk completed nothing") };
        completion.result?;
        buffer = completion.buffer;
        offset += bytes as u64;
        if warm.is_some() {
            histogram.saturating_record(nanos(took));
        }
    }
    Ok((disk.description(), histogram))
}

fn measure_append(
    dir: &Path,
    choice: DiskChoice,
    seconds: Duration,
    entry_bytes: usize,
) -> Result<Histogram<u64>> {
    let (log, _) = SegmentLog::open(open_directory(&dir.join("log"), choice)?, LogOptions::default())?;
    let payload = Bytes::from(vec![0x5a; entry_bytes]);
    let mut histogram = new_histogram()?;
    let mut warm = None;
    for index in 1_u64.. {
        interrupt::check()?;
        if index == WARM_UP + 1 {
            warm = Some(Instant::now());
        }
        if warm.is_some_and(|warm| warm.elapsed() >= seconds) {
            break;
        }
        let record = LogRecord { index, term: 1, leader: 1, tag: 1, payload: payload.clone() };
        let (sender, receiver) = mpsc::channel();
        let begin = Instant::now();
        log.append(
            0,
            vec![record],
            Box::new(move |result| {
                // This cannot fail: the receiver waits below until it has the result.
                let _ = sender.send(result);
            }),
        )?;
        receiver.recv_timeout(PATIENCE).context("an append to the segment log")??;
        let took = begin.elapsed();
        if warm.is_some() {
            histogram.saturating_record(nanos(took));
        }
    }
    log.close();
    Ok(histogram)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_is_measured_and_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let floor = measure(dir.path(), DiskSetting::Portable, Duration::from_millis(50), 340).unwrap();
        assert!(floor.write.latency.count > 0 && floor.append.latency.count > 0);
        assert!(!floor.disk.is_empty());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
