//! Finds the final answers that the journal has. They are replayed before any rule runs.
//!
//! Invariants: an answer depends on no alias, limit or flag of today; a sender that could never debit a bank learns nothing of its
//! payments, and uses up none of its keys; only the operator lifts a rejection, and never one for which the journal has refused an entry,
//! or a tombstone.

use tercet_iso20022::message::MessageType;
use tercet_ledger::identity::Origin;
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::books::{Attempts, Books};
use super::details::{Details, compare, has_references_and_amount_of, outcome_by};
use super::legacy::{self, Earlier};
use super::tombstones::is_tombstone;
use crate::import::causes::Cause;
use crate::import::draft::keys::{LAST_ATTEMPT, Stem, is_given, is_imported, rejected_row_key};
use crate::import::read::columns::without_progress;
use crate::import::read::input::Instruction;
use crate::import::slots::{Outcome, Remark, Slot, State};
use crate::import::verdict::stored_date;

/// The keys under which a transaction's answer may lie.
struct Places {
    stem: Stem,
    /// Its own key, and the one that it had before its status column was named.
    dated: Vec<String>,
    /// Those of a row that came for the first time in a file without a date.
    undated: Vec<String>,
    /// That of the NOTE which says that this sender must not send it.
    refused: String,
    /// That of the NOTE which says that a row was rejected before an edit.
    rejected_row: Option<String>,
    /// Those of releases up to 0.5.0.
    old: Vec<String>,
}

impl Places {
    fn of(slot: &Slot<'_>, is_converted: bool) -> Self {
        let (it, order) = (slot.it, &slot.it.part.rules.order);
        let stem = Stem { origin: Origin { date: it.key_date(), ..slot.stem.origin }, ..slot.stem };
        let has_named_status = it.part.is_table() && order.status_column().is_some();
        let unnamed = has_named_status.then(|| Stem::with_details(it, &without_progress(it.others, None)));
        let stems = || [stem].into_iter().chain(unnamed);
        let stem_of_sender = if it.is_undated() { stem.undated() } else { stem };
        Self {
            stem,
            dated: stems().map(|stem| stem.to_string()).collect(),
            undated: stems().filter(|_| it.part.is_table()).map(|stem| stem.undated().to_string()).collect(),
            refused: stem_of_sender.refused_for(order.sender.as_deref()),
            rejected_row: it.part.is_table().then(|| rejected_row_key(it)),
            old: if it.part.kind == MessageType::Pacs004 {
                Vec::new()
            } else {
                legacy::keys_to_look_up(it, is_converted)
            },
        }
    }

    fn all(&self) -> impl Iterator<Item = &String> {
        self.dated
            .iter()
            .chain(&self.undated)
            .chain(&self.old)
            .chain([&self.refused])
            .chain(&self.rejected_row)
    }
}

/// Decides the open slots that have their answer, and gives the others their keys.
pub(crate) async fn recall(books: &Books<'_>, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
    let open = Vec::from_iter(
        slots
            .iter_mut()
            .filter(|slot| slot.is_open())
            .map(|slot| (Places::of(slot, books.settings.all_rules_from > 1), slot)),
    );
    let found = books.attempts(open.iter().flat_map(|(places, _)| places.all())).await?;
    for (places, slot) in open {
        if let Some(state) = decide(slot, &places, &found) {
            slot.state = state;
        }
    }
    Ok(())
}

fn is_note(stored: &v1::StoredEntry) -> bool {
    stored.entry.as_ref().is_none_or(|entry| entry.kind() == Kind::Note)
}

/// Whether the sender may learn this answer. A former delegate keeps its answers.
pub(crate) fn may_learn(it: &Instruction<'_>, stored: &v1::StoredEntry) -> bool {
    let rules = &it.part.rules;
    match stored.entry.as_ref().and_then(|entry| entry.postings.first()) {
        Some(debit) if !rules.is_stranger_to(&rules.banks.owner(&debit.account)) => true,
        Some(_) if it.debited_agent.is_empty() => false,
        _ => it.debited_agent.is_empty() || !rules.is_stranger_to(it.debited_agent),
    }
}

/// The state of a transaction that has this answer.
pub(crate) fn answered<'a>(it: &Instruction<'_>, stored: &v1::StoredEntry, outcome: Outcome) -> State<'a> {
    if may_learn(it, stored) { State::Decided(outcome) } else { State::Barred(Cause::OtherSender) }
}

/// None: its state stays.
fn decide<'a>(slot: &mut Slot<'a>, places: &Places, found: &Attempts) -> Option<State<'a>> {
    let it = slot.it;
    let under = |keys: &[String]| {
        keys.iter().map(|key| found.of(key)).find(|all| !all.is_empty()).unwrap_or_default()
    };
    let (mut own, mut bar) = (under(&places.dated), None);
    slot.stem = places.stem;
    slot.has_rejected_row = places.rejected_row.iter().any(|key| !found.of(key).is_empty());
    // A row that states today's date may have been rejected as the duplicate of this one.
    let is_known_by_uetr = is_given(it.uetr) && !under(&places.undated).is_empty();
    if it.is_undated() && (own.is_empty() || is_known_by_uetr) {
        // On another date the same row may be meant again. Only a UETR shows that it is not.
        match under(&places.undated) {
            [first, ..] if stored_date(first) != it.date && !is_given(it.uetr) => {
                bar = (!it.is_confirmed()).then_some(Cause::MayRepeat(first.seq));
            }
            all => (own, slot.stem) = (all, places.stem.undated()),
        }
    } else if let ([], all @ [first, ..]) = (own, under(&places.undated))
        && stored_date(first) == it.date
        && first.refused.is_none()
        && !is_note(first)
    {
        own = all;
    }
    if let Some(booked) = own.iter().find(|stored| stored.refused.is_none() && !is_note(stored)) {
        let details = match booked.entry.as_ref().filter(|_| it.part.kind != MessageType::Pacs004) {
            // Any writer can take a key.
            Some(entry) if !has_references_and_amount_of(it, entry) => Details::Different,
            Some(entry) if !it.part.is_table() => compare(it, entry),
            _ => Details::Same,
        };
        return Some(answered(it, booked, outcome_by(details, it, booked)));
    }
    match legacy::earlier(it, places.old.iter().flat_map(|key| found.of(key))) {
        Some(Earlier::Answer(stored, outcome)) => return Some(answered(it, stored, outcome)),
        Some(Earlier::Obstacle(cause)) => bar = bar.or(Some(cause)),
        None => {}
    }
    if let Some(last) = own.last() {
        if !(is_note(last) && !is_tombstone(last) && it.is_confirmed_by_name() && own.len() < LAST_ATTEMPT) {
            return Some(answered(it, last, Outcome::known(last)));
        }
        (slot.attempt, slot.lifted) =
            (own.len() + 1, may_learn(it, last).then(|| Box::new(Outcome::known(last))));
    }
    if !found.of(&places.refused).is_empty()
        && (!it.is_confirmed() || it.objection == Some(Cause::OtherSender))
    {
        return Some(State::Decided(Outcome { is_known: true, ..Cause::OtherSender.into() }));
    }
    let is_edited = slot.has_rejected_row && !it.is_confirmed();
    let bar = bar.or(is_edited.then_some(Cause::ChangedRejection));
    bar.filter(|_| it.objection.is_none()).map(State::Barred)
}

/// A bank knows of its returns, so only what a program or an operator has undone is worth a remark.
pub(crate) async fn drop_remarks_on_returns(
    books: &Books<'_>,
    slots: &mut [Slot<'_>],
) -> Result<(), ClientError> {
    let reversed = slots.iter_mut().filter_map(|slot| match &mut slot.state {
        State::Decided(Outcome { remark: remark @ Some(_), .. }) => {
            if let Some(Remark::Reversed(seq)) = *remark { Some((seq, remark)) } else { None }
        }
        _ => None,
    });
    let reversed = Vec::from_iter(reversed);
    let last = books.by_seqs(reversed.iter().map(|(seq, _)| *seq)).await?;
    for (seq, remark) in reversed {
        if last.get(&seq).and_then(|stored| stored.entry.as_ref()).is_none_or(is_imported) {
            *remark = None;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tercet_proto::canonical::{EntryResult, Refused};
    use tercet_proto::reason::Reason;

    use super::*;
    use crate::import::Order;
    use crate::import::draft::entries::example_draft;
    use crate::import::read::input::{Rules, example, example_under};
    use crate::import::verdict::Verdict;

    #[test]
    fn a_final_answer_stands_unless_it_is_a_note_that_the_operator_lifts() {
        let entry = example_draft(MessageType::Pacs008, "M", example()).entry;
        let stored = |entry| v1::StoredEntry { seq: 5, entry: Some(entry), ..Default::default() };
        let payload = Verdict::rejection(&example(), Cause::Duplicate(3)).into();
        let note = stored(v1::Entry { kind: Kind::Note.into(), payload, ..Default::default() });
        let refused =
            EntryResult::recorded(Refused::new(Reason::BusinessDateClosed)).and_then(EntryResult::to_proto);
        let (booked, refused) = (stored(entry.clone()), v1::StoredEntry { refused, ..stored(entry.clone()) });
        let foreign = stored(v1::Entry { references: None, ..entry });
        // The attempts, whether the operator has confirmed it, and its status or else its next attempt.
        for (attempts, is_confirmed, expected) in [
            (vec![], false, Err(1)),
            (vec![note.clone()], false, Ok("RJCT")),
            (vec![note.clone()], true, Err(2)),
            (vec![note.clone(); LAST_ATTEMPT], true, Ok("RJCT")),
            (vec![refused], true, Ok("RJCT")),
            (vec![note, booked], false, Ok("ACSP")),
            (vec![foreign], false, Ok("RJCT")),
        ] {
            let order = Order { not_repeated: vec![String::new(); is_confirmed.into()], ..Order::default() };
            let it = example_under(
                Rules { order: order.into(), ..Rules::default() },
                MessageType::Pacs008,
                "M",
                example(),
            );
            let mut slot = Slot::new(&it);
            let (places, found) = (Places::of(&slot, false), Attempts([(slot.key(), attempts)].into()));
            let status = match decide(&mut slot, &places, &found) {
                Some(State::Decided(outcome)) => Ok(outcome.verdict.status().code()),
                _ => Err(slot.attempt),
            };
            assert_eq!(status, expected, "{:?}", found.0);
        }
    }
}
