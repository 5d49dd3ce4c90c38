//! The result of a walk through the log: the groups, the place where the log continues, and the report.

use std::collections::BTreeMap;

use super::{Cut, RecoveryReport};
use crate::format::CutRecord;
use crate::log::finding::{Finding, LostRecord};
use crate::log::group::GroupLog;
use crate::log::window::Window;
use crate::types::{GroupId, StoreId};

/// The place where the log continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resume {
    InPlace { segment: u32, block: u32, segment_blocks: u32 },
    NewSegment { segment: u32 },
}

/// The result of a walk.
pub(crate) struct Walked {
    pub(crate) groups: BTreeMap<GroupId, GroupLog>,
    pub(crate) quarantined: Vec<(GroupId, Vec<LostRecord>)>,
    /// Groups whose newest vote is in the last segment less than twice, and the number of copies.
    pub(crate) thin_votes: Vec<(GroupId, u32)>,
    /// Number of lost batches since all groups were last named.
    pub(crate) doubt: u64,
    /// Groups whose end is unknown although the log does not state this yet; and whether the log does not state the doubt yet.
    pub(crate) unstated: (Vec<GroupId>, bool),
    pub(crate) findings: Vec<Finding>,
    pub(crate) lost_batches: u64,
    pub(crate) cut: Option<Cut>,
    pub(crate) cuts: Vec<CutRecord>,
    /// The last segment that has a second copy of its cuts.
    pub(crate) cuts_repeated_in: Option<u32>,
    pub(crate) resume: Resume,
    pub(crate) spare: Option<u32>,
    /// Segments without any data of the log.
    pub(crate) discard: Vec<u32>,
    /// Segments that are kept.
    pub(crate) kept: Vec<u32>,
    /// Segments that may be only in a cache: those of the last batches, and the one that is cut. The latter must not look empty
    /// next to the segment after it.
    pub(crate) sync: Vec<u32>,
    pub(crate) last_number: u64,
    pub(crate) last_crc: u32,
    pub(crate) last_is_idle: bool,
    pub(crate) stated_mark: u64,
    pub(crate) durable_mark: u64,
    pub(crate) window: Option<Window>,
    pub(crate) oldest: Option<u32>,
    pub(crate) segments: u64,
    pub(crate) batches: u64,
    pub(crate) records: u64,
    /// Whether any batch is encrypted, and whether any is encrypted with the key that was given.
    pub(crate) is_encrypted: bool,
    pub(crate) has_key: bool,
}

impl Walked {
    /// The result for a log without any data.
    pub(super) fn nothing() -> Walked {
        Walked {
            groups: BTreeMap::new(),
            quarantined: Vec::new(),
            thin_votes: Vec::new(),
            doubt: 0,
            unstated: (Vec::new(), false),
            findings: Vec::new(),
            lost_batches: 0,
            cut: None,
            cuts: Vec::new(),
            cuts_repeated_in: None,
            resume: Resume::NewSegment { segment: 1 },
            spare: None,
            discard: Vec::new(),
            kept: Vec::new(),
            sync: Vec::new(),
            last_number: 0,
            last_crc: 0,
            last_is_idle: false,
            stated_mark: 0,
            durable_mark: 0,
            window: None,
            oldest: None,
            segments: 0,
            batches: 0,
            records: 0,
            is_encrypted: false,
            has_key: false,
        }
    }

    /// Whether the log has been cut because of rot.
    pub(super) fn ends_in_rot(&self) -> bool {
        self.findings.last().is_some_and(|finding| finding.verdict.is_rot())
    }

    /// The part that is reported.
    pub(crate) fn report(&self, store: StoreId) -> RecoveryReport {
        RecoveryReport {
            store,
            is_new: false,
            segments: self.segments,
            batches: self.batches,
            records: self.records,
            last_batch: self.last_number,
            durable_mark: self.durable_mark,
            findings: self.findings.clone(),
            cut: self.cut,
            lost_batches: self.lost_batches,
            unsettled_batches: self.doubt,
            quarantined: self.quarantined.clone(),
        }
    }
}
