//! Judges the tail of an old log: its records beyond those that a takeover has carried on.
//!
//! The verdict holds if every journal with money had class `geo` when the two logs parted. An append is then answered only after the
//! remote site has it, unless an earlier record of the tail has changed that.
//!
//! Invariant: a record that cannot be read or understood is never taken for harmless.

use tercet_ledger::premises::may_hold_money;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::old_end::Tail;
use tercet_storage::{LogPoint, LogRecord, SegmentLog};

use super::salvage::OldLog;
use super::salvage::commands::{Remedy, remedy};
use crate::codec::{TAG_BLANK, TAG_MEMBERSHIP, TAG_PROPOSAL};
use crate::epoch::{Epoch, Record};
use crate::ledger::{Command, CommandView, ProposalView};

/// Whether the city has answered a command by itself, or could answer others because of it.
fn is_answered_alone(command: &Command) -> bool {
    match command {
        Command::CreateJournal(settings) | Command::CreateJournalWithPlainNames(settings) => {
            settings.class != DurabilityClass::Geo && may_hold_money(&settings.name)
        }
        Command::SetPolicy { .. }
        | Command::SetRegime { .. }
        | Command::DegradedFor { .. }
        | Command::OpenEpoch(_) => true,
        other => !matches!(remedy(other), Remedy::Obsolete),
    }
}

/// None: it is not understood.
fn is_answered(record: &LogRecord) -> Option<bool> {
    match record.tag {
        TAG_BLANK => Some(false),
        // Other voters may have taken the place of the remote ones.
        TAG_MEMBERSHIP => Some(true),
        TAG_PROPOSAL => {
            let mut is_answered = false;
            for command in ProposalView::parse(&record.payload).ok()?.commands() {
                is_answered |=
                    matches!(command.ok()?, CommandView::Other(other) if is_answered_alone(&other));
            }
            Some(is_answered)
        }
        _ => None,
    }
}

/// The three things that the verdict needs of an intact log, by group.
trait Log {
    fn last_index(&self, group: u32) -> u64;
    fn point_at(&self, group: u32, index: u64) -> Option<LogPoint>;
    fn record_at(&self, group: u32, index: u64) -> Option<LogRecord>;
}

impl Log for SegmentLog {
    fn last_index(&self, group: u32) -> u64 {
        self.state(group).last.map_or(0, |last| last.index)
    }

    fn point_at(&self, group: u32, index: u64) -> Option<LogPoint> {
        self.point(group, index)
    }

    fn record_at(&self, group: u32, index: u64) -> Option<LogRecord> {
        self.read(group, index..index.saturating_add(1), 0).ok()?.pop().filter(|record| record.index == index)
    }
}

impl Log for OldLog {
    fn last_index(&self, group: u32) -> u64 {
        self.log.range(group).map_or(0, |(_, last)| last)
    }

    fn point_at(&self, group: u32, index: u64) -> Option<LogPoint> {
        self.log.point(group, index)
    }

    fn record_at(&self, group: u32, index: u64) -> Option<LogRecord> {
        self.log.read(group, index).ok()?
    }
}

fn judge(log: &dyn Log, epoch: Epoch, takeover: &Record) -> Tail {
    if epoch != takeover.follows {
        return Tail::Unread;
    }
    for (group, start) in (0..).zip(&takeover.groups) {
        let has_kept_end = log.point_at(group, start.last.index) == Some(start.last);
        let shared = if has_kept_end { start.last.index } else { start.committed };
        for index in shared.saturating_add(1)..=log.last_index(group) {
            match log.record_at(group, index).as_ref().and_then(is_answered) {
                Some(false) => {}
                Some(true) => return Tail::Answered,
                None => return Tail::Unread,
            }
        }
    }
    Tail::Unanswered
}

/// The tail of a fenced node's own log, which is intact and of `epoch`. It blocks.
#[must_use]
pub fn of_own_log(log: &SegmentLog, epoch: Epoch, takeover: &Record) -> Tail {
    judge(log, epoch, takeover)
}

/// The tail of an old log of `epoch`. It blocks.
#[must_use]
pub fn of_old_log(old: &OldLog, epoch: Epoch, takeover: &Record) -> Tail {
    if old.is_intact() { judge(old, epoch, takeover) } else { Tail::Unread }
}
