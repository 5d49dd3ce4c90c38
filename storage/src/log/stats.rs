//! Counters of the log.

use hdrhistogram::Histogram;

/// The log's activity since it was opened, and its current state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Durable batches, including idle ones. Each was flushed separately.
    pub batches: u64,
    /// Writes that the disk has completed, in any order. A batch is durable only when all earlier ones are complete, too.
    pub completed_writes: u64,
    /// Batches that were written only to confirm or to announce.
    pub idle_batches: u64,
    /// Records in them.
    pub records: u64,
    /// Bytes of their payloads.
    pub payload_bytes: u64,
    /// Bytes written, including headers, tables and padding.
    pub written_bytes: u64,
    /// Segments in use, including the current one.
    pub segments: u64,
    /// Segments created since the log was opened.
    pub segments_made: u64,
    /// Segments removed or recycled since then.
    pub segments_removed: u64,
    /// Payload bytes held in memory.
    pub cached_bytes: u64,
    /// Payload bytes that wait for a batch.
    pub queued_bytes: u64,
    /// Payload bytes that were handed in and are not durable: those that wait, and those in batches in flight.
    pub unfinished_bytes: u64,
    /// Whether a record waits for the disk to finish its work. If [`LogStats::completed_writes`] does not change meanwhile, the disk
    /// is stalled. Records that wait for space on a full disk do not count.
    pub waits_for_disk: bool,
    /// Whether an append would be refused now with [`crate::LogError::DiskFull`].
    pub disk_full: bool,
    /// Space for further entries if the current segment is the last one, because the disk had no space for another one at the last
    /// attempt; the attempts continue. `None` = there is no such limit.
    pub last_segment_room_bytes: Option<u64>,
    /// Why the next segment cannot be created, if the reason is not a lack of space but of descriptors or memory.
    pub shortage: Option<String>,
    /// Median time from handing a batch to the disk until it was durable, in microseconds.
    pub write_p50_us: u64,
    /// The same, 99th percentile.
    pub write_p99_us: u64,
    /// The longest.
    pub write_max_us: u64,
}

/// The counters while they are updated.
pub(crate) struct Counters {
    pub(crate) batches: u64,
    pub(crate) completed_writes: u64,
    pub(crate) idle_batches: u64,
    pub(crate) records: u64,
    pub(crate) payload_bytes: u64,
    pub(crate) written_bytes: u64,
    pub(crate) segments_made: u64,
    pub(crate) segments_removed: u64,
    write_us: Option<Histogram<u64>>,
    /// The durations of the last three batches.
    recent_us: [u64; 3],
}

impl Counters {
    pub(crate) fn new() -> Counters {
        Counters {
            batches: 0,
            completed_writes: 0,
            idle_batches: 0,
            records: 0,
            payload_bytes: 0,
            written_bytes: 0,
            segments_made: 0,
            segments_removed: 0,
            // Two significant digits, up to a minute: this takes a few kilobytes.
            write_us: Histogram::new_with_bounds(1, 60_000_000, 2).ok(),
            recent_us: [0; 3],
        }
    }

    /// Records the time that one batch took.
    pub(crate) fn wrote(&mut self, us: u64) {
        self.recent_us = [self.recent_us[1], self.recent_us[2], us];
        if let Some(histogram) = &mut self.write_us {
            histogram.saturating_record(us.max(1));
        }
    }

    /// The median duration of the last three batches. One slow flush does not change it, and the two flushes of a vote do.
    pub(crate) fn recent_us(&self) -> u64 {
        let mut sorted = self.recent_us;
        sorted.sort_unstable();
        sorted[1]
    }

    /// The time that this part of the batches took at the most.
    pub(crate) fn write_us(&self, quantile: f64) -> u64 {
        self.write_us.as_ref().map_or(0, |all| all.value_at_quantile(quantile))
    }
}
