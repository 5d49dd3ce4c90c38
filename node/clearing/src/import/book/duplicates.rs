//! What it means for a transaction that the ledger takes its entry for a duplicate, or for a possible one.
//!
//! Invariant: a draft that the ledger has refused as a duplicate goes again only if the operator has confirmed that very transaction.

use tercet_iso20022::message::MessageType;
use tercet_ledger::identity::{Form, Label, Origin};
use tercet_ledger::payment::agrees;
use tercet_ledger::records::is_left_out_key;
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use crate::failure::Failure;
use crate::import::causes::Cause;
use crate::import::draft::entries::Draft;
use crate::import::draft::keys::{Stem, is_imported};
use crate::import::draft::payload::asked_date;
use crate::import::lookup::books::Books;
use crate::import::lookup::details::{Details, compare, has_terms_of, outcome_by};
use crate::import::lookup::recall::answered;
use crate::import::read::input::Instruction;
use crate::import::slots::{Outcome, Slot, State};

/// What the ledger's refusal of a duplicate or a doubt means. A key that is taken looks like a duplicate, until it is looked up.
pub(super) fn repetition<'m>(reason: &str, fact: impl Fn(&str) -> Option<&'m String>) -> Option<Cause> {
    let seq = fact("seq")?.parse().ok()?;
    let is_left_out = fact("may_repeat").is_some_and(|key| is_left_out_key(key));
    let doubt = if is_left_out { Cause::LeftOut } else { Cause::MayRepeat(seq) };
    let causes = [(Reason::KeyConflict, Cause::Duplicate(seq)), (Reason::ConditionFailed, doubt)];
    causes.into_iter().find(|(known, _)| known.as_str() == reason).map(|(_, cause)| cause)
}

/// Whether the operator's word may overrule the ledger: a program's entry with this UETR may be the payment's cover, and a payment and its
/// cover may be returned with one id.
fn may_be_another(draft: &Draft<'_>, first: &v1::Entry) -> bool {
    if let Some((ours, theirs)) = draft.entry.link.as_ref().zip(first.link.as_ref()) {
        return ours.key != theirs.key && !draft.is_of_parts;
    }
    let [own, other] = [&draft.entry, first].map(|entry| draft.it.part.rules.banks.parties(entry));
    !is_imported(first)
        && Label::of(&first.key).is_none()
        && first.references.as_ref().is_some_and(|ids| {
            agrees(draft.it.uetr, &ids.uetr) == Some(true)
                && (!own.has_payee_of(&other) || agrees(draft.it.tx_id, &ids.transaction_id) == Some(false))
        })
}

/// Whether a return with this id and UETR has given back a payment with another TxId, such as this one's cover.
fn returns_another(draft: &Draft<'_>, first: &v1::Entry) -> bool {
    let ids = draft.entry.references.as_ref().zip(first.references.as_ref());
    draft.it.part.kind == MessageType::Pacs004
        && may_be_another(draft, first)
        && ids
            .is_some_and(|(ours, theirs)| agrees(&ours.transaction_id, &theirs.transaction_id) == Some(false))
}

/// The state of a row that the ledger holds back for an earlier entry.
fn beside_row<'a>(it: &Instruction<'_>, first: &v1::StoredEntry) -> Option<State<'a>> {
    let own = Stem::of(it);
    let entry = first.entry.as_ref().filter(|entry| {
        Origin::of(&entry.key)
            .is_some_and(|origin| (origin.form, origin.sender) == (Form::Row, own.origin.sender))
            && asked_date(entry) == it.date
            && entry.references.as_ref().is_some_and(|ids| ids.transaction_id == it.tx_id)
            && entry
                .postings
                .first()
                .is_some_and(|debit| it.part.rules.banks.owns(it.debited_agent, &debit.account))
    })?;
    Some(match has_terms_of(it, entry).then(|| compare(it, entry)) {
        // It has come once with its date, and once without.
        Some(_) if entry.key.contains(&own.hash.to_string()) => answered(it, first, Outcome::known(first)),
        Some(details @ (Details::Changed | Details::Unknown))
            if it.part.rules.order.assumes_same_customers =>
        {
            answered(it, first, outcome_by(details, it, first))
        }
        _ => State::Barred(Cause::ChangedRow(first.seq)),
    })
}

/// Bars the drafts that the journal has not taken, unless the entry that they repeat says otherwise. Returns whether one goes again.
pub(super) async fn bar(books: &Books<'_>, refused: Vec<(&mut Slot<'_>, Cause)>) -> Result<bool, Failure> {
    let needed = |(slot, cause): &(&mut Slot<'_>, Cause)| match *cause {
        Cause::Duplicate(seq) if slot.it.is_confirmed_by_name() => Some(seq),
        Cause::Duplicate(seq) if slot.it.part.kind == MessageType::Pacs004 => Some(seq),
        Cause::MayRepeat(seq) if slot.it.part.is_table() => Some(seq),
        _ => None,
    };
    let (earlier, mut goes_again) = (books.by_seqs(refused.iter().filter_map(needed)).await?, false);
    for (slot, cause) in refused {
        let first = cause.repeated_seq().and_then(|seq| earlier.get(&seq));
        match (cause, first.zip(first.and_then(|it| it.entry.as_ref())), &mut slot.state) {
            (Cause::Duplicate(seq), Some((_, first)), State::Drafted(draft))
                if slot.it.is_confirmed_by_name()
                    && may_be_another(draft, first)
                    && !draft.repeats.contains(&seq) =>
            {
                draft.repeats.push(seq);
                goes_again = true;
            }
            (Cause::Duplicate(seq), Some((_, first)), State::Drafted(draft))
                if returns_another(draft, first) =>
            {
                slot.state = State::Barred(Cause::MayRepeat(seq));
            }
            (Cause::MayRepeat(_), Some((first, _)), _) if slot.it.part.is_table() => {
                slot.state = beside_row(slot.it, first).unwrap_or(State::Barred(cause));
            }
            _ => slot.state = State::Barred(cause),
        }
    }
    Ok(goes_again)
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::Transaction;
    use tercet_proto::canonical::BusinessDate;

    use super::*;
    use crate::import::draft::entries::example_draft;
    use crate::import::read::input::{example, example_instruction};

    #[test]
    fn only_a_row_of_the_same_date_is_taken_for_the_booked_one() {
        let booked = example_draft(MessageType::Pacs008, "", example());
        let entry = booked.entries(&Slot::new(booked.it).key()).pop();
        let first = v1::StoredEntry { seq: 5, entry, ..Default::default() };
        let beside = |row| match beside_row(&example_instruction(MessageType::Pacs008, "", row), &first) {
            Some(State::Decided(outcome)) => Some(outcome.verdict.cause),
            Some(State::Barred(cause)) => Some(Some(cause)),
            _ => None,
        };
        assert_eq!(beside(example()), Some(None));
        assert_eq!(beside(Transaction { debited_agent: "1001", ..example() }), None);
        assert_eq!(
            beside(Transaction { credited_agent: "CCCCCNGZ", ..example() }),
            Some(Some(Cause::ChangedRow(5)))
        );
        assert_eq!(beside(Transaction { date: BusinessDate::parse("2026-02-05"), ..example() }), None);
    }
}
