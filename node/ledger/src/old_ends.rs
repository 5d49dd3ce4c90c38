//! The ends of an abandoned history's logs, and the rule by which they keep that history open (docs/contributors/design-replication.md).
//!
//! Ends are compared by equality. A smaller end need not be part of a greater one, because machines that were restored from snapshots
//! can write other records at the same positions. Only a salvage, which has the logs, can tell.
//!
//! A record that cannot be read has no digest. Applying takes it for any record at its place, as every release has done. So a salvage
//! decides by [`End::shows`] what it reports.
//!
//! Invariants: an end is never forgotten; a report with evidence closes a history only if all its ends are salvaged; a new end that is
//! not salvaged opens the history again, however it was closed.

use tercet_proto::v1::abandoned_history::State;
use tercet_proto::v1::old_end::{self, State as EndState};
use tercet_proto::v1::{AbandonedHistory, OldEnd, SalvageReport};
use tercet_storage::LogPoint;

use crate::epoch::{Epoch, Record};

/// Follows the name of a source whose log could not be read.
pub const UNREADABLE: &str = " (unreadable)";

/// The name of a data directory among the sources of a salvage.
#[must_use]
pub fn source_name(node: &str, epoch: u64) -> String {
    format!("{node}.epoch-{epoch}")
}

/// Whether the record that was `read` has all that is `known` of a record.
#[must_use]
pub fn shows_record(read: &old_end::Record, known: &old_end::Record) -> bool {
    (read.term, read.index) == (known.term, known.index)
        && (known.digest.is_empty() || read.digest == known.digest)
}

/// Whether nothing tells two records apart. Without both digests, that is no proof.
#[must_use]
pub fn may_be_same_record(one: &old_end::Record, other: &old_end::Record) -> bool {
    shows_record(one, other) || shows_record(other, one)
}

/// Comparisons of ends.
pub trait End {
    fn in_epoch(&self) -> Epoch;
    /// The last record of a group.
    fn record(&self, group: u32) -> old_end::Record;
    fn point(&self, group: u32) -> LogPoint;
    fn is_of_same_directory(&self, other: &OldEnd) -> bool;
    /// Whether each of its last records was read.
    fn has_digests(&self) -> bool;
    /// Whether nothing tells their last records apart.
    fn has_same_records(&self, other: &OldEnd) -> bool;
    /// Whether both are of the same directory, and nothing tells them apart.
    fn is_same(&self, other: &OldEnd) -> bool;
    /// Whether it is the `known` end of the same directory, and lacks none of its digests.
    fn shows(&self, known: &OldEnd) -> bool;
    /// Whether `other` shows that this directory has gone further in some group, or another way.
    fn is_outgrown_by(&self, other: &OldEnd) -> bool;
}

fn groups(one: &OldEnd, other: &OldEnd) -> impl Iterator<Item = u32> {
    (0..).take(one.groups.len().max(other.groups.len()))
}

impl End for OldEnd {
    fn in_epoch(&self) -> Epoch {
        epoch_from(self.epoch, &self.epoch_id)
    }

    fn record(&self, group: u32) -> old_end::Record {
        self.groups.get(group as usize).cloned().unwrap_or_default()
    }

    fn point(&self, group: u32) -> LogPoint {
        let old_end::Record { term, index, .. } = self.record(group);
        LogPoint { term, index }
    }

    fn is_of_same_directory(&self, other: &OldEnd) -> bool {
        (self.in_epoch(), self.node_id, self.incarnation)
            == (other.in_epoch(), other.node_id, other.incarnation)
    }

    fn has_digests(&self) -> bool {
        !self.groups.is_empty() && self.groups.iter().all(|last| last.index == 0 || !last.digest.is_empty())
    }

    fn has_same_records(&self, other: &OldEnd) -> bool {
        self.in_epoch() == other.in_epoch()
            && groups(self, other).all(|group| may_be_same_record(&self.record(group), &other.record(group)))
    }

    fn is_same(&self, other: &OldEnd) -> bool {
        self.is_of_same_directory(other) && self.has_same_records(other)
    }

    fn shows(&self, known: &OldEnd) -> bool {
        self.is_of_same_directory(known)
            && groups(self, known).all(|group| shows_record(&self.record(group), &known.record(group)))
    }

    fn is_outgrown_by(&self, other: &OldEnd) -> bool {
        let has_gone_on = |group| {
            other.point(group) >= self.point(group)
                && !may_be_same_record(&self.record(group), &other.record(group))
        };
        self.is_of_same_directory(other) && groups(self, other).any(has_gone_on)
    }
}

/// A malformed id names no epoch that exists.
fn epoch_from(number: u64, id: &[u8]) -> Epoch {
    Epoch { number, id: id.try_into().unwrap_or([u8::MAX; 16]) }
}

/// The position of the history that the logs of an epoch belong to. Epochs are matched by their ids. Only one that the cluster has never
/// heard of is matched by its number.
pub fn owner_of<'h>(
    histories: impl Iterator<Item = &'h AbandonedHistory>,
    cluster_id: &[u8],
    epoch: Epoch,
) -> Option<usize> {
    let rank = |history: &AbandonedHistory| {
        let base = epoch_from(history.epoch, &history.epoch_id);
        let takeover = Record::decode(&history.takeover).ok();
        let has_ended_it = takeover.as_ref().is_some_and(|record| record.follows == epoch);
        let has_missed_it = epoch.number > base.number
            && takeover.is_none_or(|record| epoch.number <= record.number() && epoch != record.epoch());
        [base == epoch, has_ended_it, has_missed_it].iter().position(|fits| *fits)
    };
    let own = histories.enumerate().filter(|(_, history)| history.cluster_id == cluster_id);
    own.filter_map(|(at, history)| Some((rank(history)?, at))).min().map(|(_, at)| at)
}

/// The salvaged ends that nothing tells from this one. A directory with another known end has to match its own: the salvage may have passed
/// over entries because that directory lacked them.
fn salvaged_like<'h>(history: &'h AbandonedHistory, end: &'h OldEnd) -> impl Iterator<Item = &'h OldEnd> {
    let has_own = history.ends.iter().any(|known| known.is_of_same_directory(end));
    let comparable = history.ends.iter().filter(move |known| !has_own || known.is_of_same_directory(end));
    comparable.filter(|known| known.state() == EndState::Salvaged && known.has_same_records(end))
}

/// Whether everything up to an end is salvaged, as far as its digests tell.
#[must_use]
pub fn is_salvaged(history: &AbandonedHistory, end: &OldEnd) -> bool {
    salvaged_like(history, end).next().is_some()
}

/// Whether digests prove that everything up to an end is salvaged.
#[must_use]
pub fn is_proven_salvaged(history: &AbandonedHistory, end: &OldEnd) -> bool {
    end.has_digests() && salvaged_like(history, end).any(End::has_digests)
}

/// Whether recording an end would change nothing.
#[must_use]
pub fn is_recorded(history: &AbandonedHistory, end: &OldEnd) -> bool {
    history.ends.iter().any(|known| known.is_same(end) && known.basis >= end.basis && known.tail >= end.tail)
}

/// Adds an end as an open one, or else keeps the stronger basis. Returns it as it is in the list.
pub fn merge<'e>(ends: &'e mut Vec<OldEnd>, end: &OldEnd) -> &'e mut OldEnd {
    let at = ends.iter().position(|known| known.is_same(end)).unwrap_or_else(|| {
        ends.push(OldEnd { state: EndState::Open.into(), ..end.clone() });
        ends.len() - 1
    });
    let known = &mut ends[at];
    known.tail = known.tail.max(end.tail);
    if end.basis > known.basis {
        known.basis = end.basis;
        known.stated_by.clone_from(&end.stated_by);
    }
    for (known, told) in known.groups.iter_mut().zip(&end.groups).filter(|(known, _)| known.digest.is_empty())
    {
        known.digest.clone_from(&told.digest);
    }
    known
}

/// Applies a change from level 5 on. It has either ends, or a report, or a write-off.
pub(crate) fn apply(history: &mut AbandonedHistory, mut change: AbandonedHistory, now_us: i64) {
    change.ends.iter().for_each(|end| add_end(history, end));
    let state = match change.salvage.take() {
        Some(report) => add_report(history, report, change.state()),
        None if change.state() == State::WrittenOff && history.state() == State::Open => {
            let open = history.ends.iter_mut().filter(|end| end.state() == EndState::Open);
            open.for_each(|end| end.set_state(EndState::WrittenOff));
            State::WrittenOff
        }
        None => return,
    };
    // A write-off keeps its author and reason while later evidence is salvaged.
    let is_new_verdict = match state {
        State::Salvaged => history.state() != State::Salvaged,
        State::Open | State::WrittenOff => history.reason.is_empty() || !change.reason.is_empty(),
    };
    if is_new_verdict {
        history.by = change.by;
        history.reason = change.reason;
        history.at_us = now_us;
    }
    history.set_state(state);
}

fn add_end(history: &mut AbandonedHistory, end: &OldEnd) {
    let is_first_of_directory = !history.ends.iter().any(|known| known.is_of_same_directory(end));
    // A report without evidence states that it has read this directory, and does not say how far.
    let is_stated = |report: &SalvageReport| {
        report.evidence.is_none() && report.sources.contains(&source_name(&end.node, end.epoch))
    };
    let is_known = history.ends.iter().any(|known| known.is_same(end))
        || is_first_of_directory && history.salvage.as_ref().is_some_and(is_stated);
    let is_salvaged = is_salvaged(history, end);
    let merged = merge(&mut history.ends, end);
    if is_salvaged {
        merged.set_state(EndState::Salvaged);
    } else if !is_known {
        history.set_state(State::Open);
    }
}

/// Stores a report, and returns the state that follows. `proposed` is the leader's verdict on the report alone.
fn add_report(history: &mut AbandonedHistory, report: SalvageReport, proposed: State) -> State {
    if report.evidence.is_none() && history.state() == State::Salvaged {
        return State::Salvaged;
    }
    for end in report.evidence.iter().flat_map(|evidence| &evidence.ends) {
        let known = merge(&mut history.ends, end);
        match (end.state(), report.pending) {
            (EndState::Salvaged, 0) | (EndState::Open, 1..) => known.state = end.state,
            _ => {}
        }
    }
    let has_end_that_is = |state| history.ends.iter().any(|end| end.state() == state);
    let is_covered = report.evidence.is_none()
        || !has_end_that_is(EndState::Open) && !has_end_that_is(EndState::WrittenOff);
    let state = if proposed == State::Salvaged && is_covered {
        State::Salvaged
    } else if !history.reason.is_empty() && report.pending == 0 && !has_end_that_is(EndState::Open) {
        State::WrittenOff
    } else {
        State::Open
    };
    history.salvage = Some(report);
    state
}

/// The checksum by which a salvage says which decisions about a history it has read.
#[must_use]
pub fn decisions_checksum(history: &AbandonedHistory) -> u32 {
    let decisions = history.salvage.iter().flat_map(|report| &report.left);
    crc32fast::hash(&Vec::from_iter(decisions.flat_map(prost::Message::encode_to_vec)))
}

/// Whether a report would replace a decision that its salvage has not read. `read` is the [`decisions_checksum`] of what it has.
#[must_use]
pub fn drops_unread_decision(history: &AbandonedHistory, report: &SalvageReport, read: u32) -> bool {
    let mut decisions = history.salvage.iter().flat_map(|recorded| &recorded.left);
    read != decisions_checksum(history) && decisions.any(|left| !report.left.contains(left))
}

#[cfg(test)]
mod tests {
    use tercet_proto::v1::salvage_report::{Evidence, Left};

    use super::*;

    fn end(node_id: u64, index: u64) -> OldEnd {
        let groups = vec![old_end::Record { term: 1, index, digest: vec![1].into() }];
        OldEnd { node_id, node: format!("n{node_id}"), epoch: 1, groups, ..Default::default() }
    }

    #[test]
    fn a_report_drops_only_the_decisions_that_its_salvage_has_read() {
        let report = |names: &[&str]| {
            let left = names.iter().map(|name| Left { entries: vec![(*name).to_owned()], ..Left::default() });
            SalvageReport { left: left.collect(), ..SalvageReport::default() }
        };
        let history = |names| AbandonedHistory { salvage: Some(report(names)), ..Default::default() };
        for (read, recorded, reported, is_refused) in [
            (&[][..], &["a"][..], &[][..], true),
            (&["a"], &["a", "b"], &["a", "c"], true),
            (&["a"], &["b"], &["a"], true),
            (&[], &["a"], &["a", "b"], false),
            (&["a"], &["a"], &[], false),
        ] {
            let checksum = decisions_checksum(&history(read));
            let drops = drops_unread_decision(&history(recorded), &report(reported), checksum);
            assert_eq!(drops, is_refused, "{read:?} {recorded:?} {reported:?}");
        }
    }

    #[test]
    fn an_end_that_any_reader_has_found_answered_stays_so() {
        let read = |tail: old_end::Tail| OldEnd { tail: tail.into(), ..end(1, 5) };
        let mut ends = vec![read(old_end::Tail::Unanswered)];
        for tail in [old_end::Tail::Answered, old_end::Tail::Unanswered] {
            assert_eq!(merge(&mut ends, &read(tail)).tail(), old_end::Tail::Answered);
        }
    }

    fn fenced(end: OldEnd) -> AbandonedHistory {
        AbandonedHistory { ends: vec![end], ..Default::default() }
    }

    /// A salvage that has reached these ends. None: one of release 0.4.0.
    fn salvage(verdict: State, reached: Option<&[OldEnd]>) -> AbandonedHistory {
        let salvaged = |end: &OldEnd| OldEnd { state: EndState::Salvaged.into(), ..end.clone() };
        let evidence =
            reached.map(|ends| Evidence { ends: ends.iter().map(salvaged).collect(), ..Default::default() });
        let report = SalvageReport { sources: vec!["n1.epoch-1".into()], evidence, ..Default::default() };
        AbandonedHistory {
            state: verdict.into(),
            salvage: Some(report),
            by: "clerk".into(),
            ..Default::default()
        }
    }

    #[test]
    fn an_end_without_a_digest_proves_nothing() {
        let with = |digest: &[u8]| {
            let mut end = end(1, 9);
            end.groups[0].digest = digest.to_vec().into();
            end.set_state(EndState::Salvaged);
            end
        };
        // Whether the copy shows the salvaged end, and whether it is proven to be salvaged.
        for (copy, salvaged, expected) in [
            (with(&[1]), with(&[1]), (true, true)),
            (with(&[2]), with(&[1]), (false, false)),
            (with(&[]), with(&[1]), (false, false)),
            (with(&[1]), with(&[]), (true, false)),
            (with(&[]), with(&[]), (true, false)),
        ] {
            let found = (copy.shows(&salvaged), is_proven_salvaged(&fenced(salvaged.clone()), &copy));
            assert_eq!(found, expected, "{copy:?} {salvaged:?}");
        }
    }

    #[test]
    fn a_history_is_closed_only_while_its_known_ends_are_salvaged_or_written_off() {
        use State::{Open, Salvaged, WrittenOff};
        let close = |ends: &[OldEnd]| salvage(Salvaged, Some(ends));
        let write_off = || AbandonedHistory {
            state: WrittenOff.into(),
            by: "head".into(),
            reason: "burnt".into(),
            ..Default::default()
        };
        let mut forked = end(1, 9);
        forked.groups[0].digest = vec![2].into();
        let rows = [
            ("a whole copy", vec![fenced(end(1, 9)), close(&[end(1, 9)])], Salvaged),
            ("a copy that is cut short", vec![fenced(end(1, 9)), close(&[end(1, 5)])], Open),
            ("the same end again", vec![close(&[end(1, 9)]), fenced(end(1, 9)), fenced(end(2, 9))], Salvaged),
            ("the node ran again", vec![close(&[end(1, 9)]), fenced(end(1, 12))], Open),
            ("it wrote something else", vec![close(&[end(1, 9)]), fenced(forked)], Open),
            ("it held what it seemed to lack", vec![close(&[end(1, 9), end(2, 5)]), fenced(end(2, 9))], Open),
            (
                "a statement",
                vec![fenced(end(2, 9)), salvage(Salvaged, None), fenced(end(2, 9)), fenced(end(1, 9))],
                Salvaged,
            ),
            ("a disk that the statement lacks", vec![salvage(Salvaged, None), fenced(end(2, 9))], Open),
            ("a write-off", vec![fenced(end(1, 9)), write_off(), fenced(end(1, 9))], WrittenOff),
            (
                "a disk after it",
                vec![write_off(), fenced(end(1, 9)), salvage(Open, Some(&[end(1, 5)]))],
                Open,
            ),
            (
                "which is salvaged",
                vec![write_off(), fenced(end(1, 9)), salvage(Open, Some(&[end(1, 9)]))],
                WrittenOff,
            ),
            ("an end that stays lost", vec![fenced(end(1, 9)), write_off(), close(&[end(2, 5)])], WrittenOff),
        ];
        for (what, changes, expected) in rows {
            let mut history = AbandonedHistory::default();
            changes.into_iter().for_each(|change| apply(&mut history, change, 1));
            assert_eq!(history.state(), expected, "{what}");
            assert!(expected != WrittenOff || history.by == "head", "{what}");
        }
    }
}
