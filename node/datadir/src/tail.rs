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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::epoch::{Contact, Start};

    /// The term and the tag of each record, from index 0.
    impl Log for Vec<(u64, u8)> {
        fn last_index(&self, _: u32) -> u64 {
            self.len() as u64 - 1
        }

        fn point_at(&self, group: u32, index: u64) -> Option<LogPoint> {
            self.record_at(group, index).map(|record| LogPoint { term: record.term, index })
        }

        fn record_at(&self, _: u32, index: u64) -> Option<LogRecord> {
            let (term, tag) = *self.get(usize::try_from(index).ok()?)?;
            Some(LogRecord { index, term, leader: 1, tag, payload: Default::default() })
        }
    }

    #[test]
    fn the_tail_begins_where_the_two_logs_may_have_parted() {
        let last = LogPoint { term: 1, index: 2 };
        let takeover = Record {
            cluster_id: [7; 16],
            follows: Epoch::FIRST,
            made_at_us: 0,
            survivors: Vec::new(),
            lost_zones: Vec::new(),
            left_out: Vec::new(),
            groups: vec![Start { last, committed: 1, term: 1, voters: vec![5], contact: Contact::default() }],
            losses: Vec::new(),
            confirmed_by: Vec::new(),
        };
        let (blank, change) = ((1, TAG_BLANK), (1, TAG_MEMBERSHIP));
        for (what, rest, expected) in [
            ("the survivor has the change", vec![change, blank], Tail::Unanswered),
            ("the change follows its log", vec![blank, change], Tail::Answered),
            ("a later leader has replaced its last record", vec![(2, TAG_MEMBERSHIP)], Tail::Answered),
            ("a record is not understood", vec![blank, (1, TAG_PROPOSAL)], Tail::Unread),
        ] {
            let log = [vec![blank, change], rest].concat();
            assert_eq!(judge(&log, Epoch::FIRST, &takeover), expected, "{what}");
        }
    }
}
