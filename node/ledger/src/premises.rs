//! Decides whether an abandoned history is presumed complete: clearing goes on before its logs are read (docs/contributors/design-replication.md). Pure.
//!
//! With class `geo`, the remote nodes together hold every answer, unless somebody in the city has gone on without them. They cannot
//! know that, so the presumption is the statement of those who have confirmed the takeover.
//!
//! Invariants: nothing is presumed without a name; an old log whose tail is answered or unread ends the presumption.

use prost::Message as _;
use tercet_proto::limits::{DRILL_PROBE_JOURNAL, RESERVED_JOURNAL_PREFIX};
use tercet_proto::v1::abandoned_history::State;
use tercet_proto::v1::old_end::Tail;
use tercet_proto::v1::{AbandonedHistory, SalvageReport, TakeoverRequest};

use crate::epoch::{Record, Start};
use crate::ledger::Ledger;
use crate::old_ends::UNREADABLE;
use crate::placement::Policy;

/// The level from which a takeover records who has confirmed it, and the ends of old logs tell of their tails.
pub const LEVEL: u16 = 6;

/// A takeover whose record, and all that is known of the old logs, allow the presumption.
#[derive(Debug)]
pub struct Confirmed {
    /// Each group has to pass [`holds_in_group`] with it.
    pub record: Record,
    /// Who has confirmed its premises.
    pub by: Vec<String>,
}

/// Whether a journal may hold real money. One that looks empty may have got its first payments in the lost city.
#[must_use]
pub fn may_hold_money(journal: &str) -> bool {
    !journal.starts_with(RESERVED_JOURNAL_PREFIX) && journal != DRILL_PROBE_JOURNAL
}

/// The journals with money that were made up to index `last`, and are not known to have had class `geo` at index `committed`.
pub fn city_journals(ledger: &Ledger, last: u64, committed: u64) -> impl Iterator<Item = &str> {
    let journals = ledger.journals(None).filter(move |journal| {
        journal.created_index() <= last && journal.classes().geo_after.is_none_or(|after| after > committed)
    });
    journals.map(|journal| &**journal.name()).filter(|name| may_hold_money(name))
}

/// Judges what group 0 has recorded of a history. None: it is closed, or clearing has to wait for it.
#[must_use]
pub fn confirmed(history: &AbandonedHistory) -> Option<Confirmed> {
    let shows_loss = |report: &SalvageReport| {
        report.pending > 0 || report.sources.iter().any(|source| source.ends_with(UNREADABLE))
    };
    let is_contradicted = history.ends.iter().any(|end| end.tail() != Tail::Unanswered)
        || history.salvage.as_ref().is_some_and(shows_loss);
    if history.state() != State::Open || is_contradicted {
        return None;
    }
    let record = Record::decode(&history.takeover).ok()?;
    let by = TakeoverRequest::decode(record.confirmed_by.as_slice()).ok()?.confirmers;
    (keeps_every_receipt(&record) && !by.is_empty()).then_some(Confirmed { record, by })
}

/// Whether the survivors have every receipt of class `geo`, as far as they can know.
fn keeps_every_receipt(record: &Record) -> bool {
    let has_every_receipt = |Start { contact, .. }: &Start| {
        contact.is_vouched() && contact.degrade_after_ms == 0 && contact.degraded_since == 0
    };
    record.left_out.is_empty() && record.losses.is_empty() && record.groups.iter().all(has_every_receipt)
}

/// The epoch that followed a history, if that takeover may have lost answers of class `geo`: the city may have gone on alone, nobody has
/// read its logs to the end, or a survivor cannot vouch for its directory.
#[must_use]
pub fn lossy_epoch(history: &AbandonedHistory) -> Option<u64> {
    let record = Record::decode(&history.takeover).ok()?;
    let is_lossy = history.state() == State::WrittenOff
        || history.ends.iter().any(|end| end.tail() != Tail::Unanswered)
        || !keeps_every_receipt(&record);
    is_lossy.then(|| record.number())
}

/// Whether the log that a takeover has carried on shows that this group answered nothing without the remote site. `first` is the
/// topology's policy.
#[must_use]
pub fn holds_in_group(ledger: &Ledger, group: u32, record: &Record, first: &Policy) -> bool {
    let before = ledger.epochs().take_while(|opened| opened.record != *record).last();
    let was_alone = before.is_some_and(|opened| !opened.record.lost_zones.is_empty() && !opened.is_closed);
    let opened = ledger.epochs().find(|opened| opened.record == *record);
    opened.zip(record.groups.get(group as usize)).is_some_and(|(opened, start)| {
        !was_alone
            && opened.policies.loosest_ms(first) == 0
            && city_journals(ledger, start.last.index, start.committed).next().is_none()
    })
}

#[cfg(test)]
mod tests {
    use tercet_proto::v1::OldEnd;
    use tercet_storage::LogPoint;

    use super::*;
    use crate::epoch::{Contact, Epoch, Loss};

    fn record() -> Record {
        let contact = Contact { quorum_us: 5, echoed_us: 6, ..Contact::default() };
        let last = LogPoint { term: 1, index: 9 };
        Record {
            cluster_id: [7; 16],
            follows: Epoch::FIRST,
            made_at_us: 8,
            survivors: Vec::new(),
            lost_zones: Vec::new(),
            left_out: Vec::new(),
            groups: vec![Start { last, committed: 9, term: 2, voters: vec![5, 6], contact }; 2],
            losses: Vec::new(),
            confirmed_by: TakeoverRequest { confirmers: vec!["li".into()], ..Default::default() }
                .encode_to_vec(),
        }
    }

    fn end(tail: Tail) -> OldEnd {
        OldEnd { tail: tail.into(), ..Default::default() }
    }

    #[test]
    fn only_a_whole_site_that_has_watched_under_a_strict_policy_is_presumed_to_hold_everything() {
        type Change = fn(&mut Record, &mut AbandonedHistory);
        let rows: [(&str, Change, bool); 13] = [
            ("nothing speaks against it", |_, _| {}, true),
            ("nobody is named", |record, _| record.confirmed_by.clear(), false),
            ("a remote voter is given up", |record, _| record.left_out.push(6), false),
            ("a damaged log is cut", |record, _| record.losses.push(Loss { group: 1, after: 3 }), false),
            ("a survivor was restarted", |record, _| record.groups[1].contact.quorum_us = 0, false),
            ("the policy was adaptive", |record, _| record.groups[1].contact.degrade_after_ms = 1, false),
            ("geo was degraded", |record, _| record.groups[1].contact.degraded_since = 4, false),
            ("an old log has no answers", |_, history| history.ends.push(end(Tail::Unanswered)), true),
            ("the city went on alone", |_, history| history.ends.push(end(Tail::Answered)), false),
            ("an old log is not understood", |_, history| history.ends.push(end(Tail::Unread)), false),
            (
                "an entry is undecided",
                |_, history| history.salvage.get_or_insert_default().pending = 1,
                false,
            ),
            (
                "a disk is unreadable",
                |_, history| history.salvage.get_or_insert_default().sources.push(format!("a1{UNREADABLE}")),
                false,
            ),
            ("it is closed", |_, history| history.set_state(State::Salvaged), false),
        ];
        for (what, change, expected) in rows {
            let (mut record, mut history) = (record(), AbandonedHistory::default());
            change(&mut record, &mut history);
            history.takeover = record.encode().into();
            assert_eq!(confirmed(&history).is_some(), expected, "{what}");
        }
    }

    #[test]
    fn a_takeover_is_lossy_for_good_if_anything_speaks_for_lost_answers() {
        type Change = fn(&mut Record, &mut AbandonedHistory);
        let rows: [(&str, Change, bool); 6] = [
            ("nothing speaks for it", |_, history| history.ends.push(end(Tail::Unanswered)), false),
            ("it is salvaged", |_, history| history.set_state(State::Salvaged), false),
            ("it is written off", |_, history| history.set_state(State::WrittenOff), true),
            ("the city went on alone", |_, history| history.ends.push(end(Tail::Answered)), true),
            ("an old log is not understood", |_, history| history.ends.push(end(Tail::Unread)), true),
            ("a survivor was restarted", |record, _| record.groups[1].contact.quorum_us = 0, true),
        ];
        for (what, change, expected) in rows {
            let (mut record, mut history) = (record(), AbandonedHistory::default());
            change(&mut record, &mut history);
            history.takeover = record.encode().into();
            assert_eq!(lossy_epoch(&history), expected.then_some(2), "{what}");
        }
    }
}
