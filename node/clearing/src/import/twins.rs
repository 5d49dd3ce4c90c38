//! Decides whether the journal has a transaction already: under its own key, or as a twin under another one. Pure.
//!
//! A key has only a transaction's strongest reference, and its bank as the file spells it. A twin is a booked entry of the same participant and
//! message type with the same UETR, or the same date and TxId. But payments with two UETRs, or of two branches, may share a TxId if something
//! else tells them apart. A return without RtrId may repeat any other return of the same payment and amount.
//!
//! Invariant: twins share a mark. A mark only leads to candidates, and never decides.

use tercet_iso20022::message::MessageType;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::details::{self, Details};
use super::entries::Draft;
use super::keys::{Key, LAST_ATTEMPT, is_given};
use super::originals::{Paid, asked_date};
use super::verdict::Cause;
use crate::participants::Banks;

/// What the entry that has a draft's key is to the draft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    /// The same transaction of the same message, perhaps saved in another way.
    Same,
    /// A booked row that has changed since, perhaps in its customers.
    Changed,
    /// A refused transaction of another message, or the note that voids a claim. It leaves the next suffix.
    Rejected,
    Other,
}

pub(super) fn holder(draft: &Draft<'_>, stored: &v1::StoredEntry, banks: &Banks) -> Holder {
    let (ours, Some(theirs)) = (&draft.entry, &stored.entry) else { return Holder::Other };
    // The paying bank is in the key. The receiving one may have got another account since, or have been the one that is addressed.
    let has_same_postings = match (&ours.postings[..], &theirs.postings[..]) {
        ([_, ours], [_, theirs]) => {
            (ours.side, ours.amount, &ours.currency) == (theirs.side, theirs.amount, &theirs.currency)
                && (ours.account == theirs.account
                    || [draft.payee, draft.addressee].iter().any(|bank| banks.owns(bank, &theirs.account)))
        }
        _ => false,
    };
    let is_same_date = Some(draft.date) == asked_date(theirs);
    let [our_message, their_message] =
        [ours, theirs].map(|entry| entry.references.as_ref().map_or("", |it| it.message_id.as_str()));
    // A row has no message, so a corrected row is always another one.
    let is_same_message = is_same_date && our_message == their_message && !our_message.is_empty();
    if has_same_postings
        && is_same_date
        && (ours.kind, &ours.references, &ours.link) == (theirs.kind, &theirs.references, &theirs.link)
    {
        let is_booked_payment = stored.refused.is_none() && ours.link.is_none();
        match is_booked_payment.then(|| details::compare(draft.text, draft.columns, theirs)) {
            Some(Details::Different) => Holder::Other,
            Some(Details::Changed) if !draft.assumes_same_customers => Holder::Changed,
            _ => Holder::Same,
        }
    } else if stored.refused.is_some() && !is_same_message || theirs.kind() == Kind::Note {
        Holder::Rejected
    } else {
        Holder::Other
    }
}

/// What a booked entry under another key is to a draft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kinship {
    None,
    /// Another payment, with the same participant, date and TxId.
    SharesTxId,
    /// It cannot be told whether it is the same.
    Doubtful,
    Twin,
}

pub(super) fn kinship(draft: &Draft<'_>, stored: &v1::StoredEntry, banks: &Banks) -> Kinship {
    let ours = &draft.entry;
    let (Some(theirs), None, Some(ids)) = (&stored.entry, &stored.refused, &ours.references) else {
        return Kinship::None;
    };
    if ours.link.is_some() {
        let target = |entry: &v1::Entry| entry.link.as_ref().map(|link| link.key.clone());
        let is_alike = !is_given(&ids.instruction_id)
            && target(ours) == target(theirs)
            && ours.postings == theirs.postings;
        return if is_alike { Kinship::Doubtful } else { Kinship::None };
    }
    let Some(their_ids) = &theirs.references else { return Kinship::None };
    let agrees = |ours: &str, theirs: &str| (is_given(ours) && is_given(theirs)).then(|| ours == theirs);
    let uetr = agrees(&ids.uetr, &their_ids.uetr);
    let has_tx_id = agrees(&ids.transaction_id, &their_ids.transaction_id) == Some(true)
        && asked_date(theirs) == Some(draft.date);
    // A bank may give a repetition a new UETR, but it passes the customer's own reference on unchanged.
    let has_own_ids =
        uetr == Some(false) && agrees(&ids.end_to_end_id, &their_ids.end_to_end_id) == Some(false);
    // A file may give one TxId to all its payments, so this case is decided without reading the entry any further.
    let amount = |entry: &v1::Entry| entry.postings.first().map(|posting| posting.amount);
    if uetr == Some(false)
        && has_tx_id
        && (has_own_ids || amount(ours) != amount(theirs))
        && Key::parse(&theirs.key)
            .is_some_and(|(key, _)| key == Key::by_uetr(draft.kind, draft.payer, &their_ids.uetr))
    {
        return Kinship::SharesTxId;
    }
    let Some(paid) = (uetr == Some(true) || has_tx_id).then(|| Paid::of(stored.clone())).flatten() else {
        return Kinship::None;
    };
    // A branch that has its own account now may have used that of its head office.
    let keyed = paid.kind_by_key(draft.payer);
    let is_of_sender = (keyed.is_some() || banks.participant(draft.payer) == banks.owner(&paid.debited))
        && keyed.or_else(|| paid.message_type(banks)).is_none_or(|kind| kind == draft.kind);
    let pays_alike = ours.postings.iter().all(|it| (it.amount, &it.currency) == (paid.minor_units, &paid.currency))
            && [draft.payee, draft.addressee].iter().any(|bank| banks.owns(bank, &paid.credited))
            // The parties of a pacs.009 are banks, which have several names.
            && (draft.kind == MessageType::Pacs009 || matches!(details::compare(draft.text, draft.columns, theirs), Details::Same | Details::Unknown));
    match uetr {
        _ if !is_of_sender => Kinship::None,
        Some(true) => Kinship::Twin,
        None if keyed.is_some() => Kinship::Twin,
        _ if pays_alike && !has_own_ids => Kinship::Doubtful,
        _ => Kinship::SharesTxId,
    }
}

/// What some entries mean for a draft.
#[derive(Debug, PartialEq)]
pub(super) enum Finding<'s> {
    Known(&'s v1::StoredEntry),
    Duplicate(Cause),
    /// It may be sent with the suffix of this attempt.
    Free(u8),
    /// The same, but 0.3.0 took it for a duplicate.
    FreeSinceRelease(u8),
}

/// Judges a draft by entries that share a mark or a key with it. Its own entry comes first, so a first answer stays.
pub(super) fn judge<'s>(draft: &Draft<'_>, entries: &[&'s v1::StoredEntry], banks: &Banks) -> Finding<'s> {
    let own = entries.iter().filter_map(|stored| {
        let (_, attempt) = Key::parse(&stored.entry.as_ref()?.key).filter(|(key, _)| *key == draft.key)?;
        Some((attempt, holder(draft, stored, banks), *stored))
    });
    let own: Vec<_> = own.collect();
    if let Some((.., stored)) = own.iter().find(|(_, holder, _)| *holder == Holder::Same) {
        return Finding::Known(stored);
    }
    for (found, cause) in [(Holder::Changed, Cause::ChangedRow), (Holder::Other, Cause::KeyTaken)] {
        if own.iter().any(|(_, holder, _)| *holder == found) {
            return Finding::Duplicate(cause);
        }
    }
    let as_free = match entries.iter().map(|stored| kinship(draft, stored, banks)).max() {
        Some(Kinship::Twin) => return Finding::Duplicate(draft.as_duplicate()),
        Some(Kinship::Doubtful) if !draft.is_confirmed => {
            return Finding::Duplicate(if draft.entry.link.is_some() {
                Cause::ReturnedAlike
            } else {
                Cause::TwinOrBranch
            });
        }
        Some(Kinship::SharesTxId) if !draft.is_confirmed => Finding::FreeSinceRelease,
        _ => Finding::Free,
    };
    let free = (draft.attempt..=LAST_ATTEMPT).find(|attempt| own.iter().all(|(taken, ..)| taken != attempt));
    free.map_or(Finding::Duplicate(Cause::KeysUsedUp), as_free)
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::MessageType::{Pacs008, Pacs009};
    use tercet_iso20022::message::Transaction;
    use tercet_proto::canonical::BusinessDate;

    use super::super::claims::void;
    use super::super::entries::{example_draft as draft, example_terms};
    use super::super::input::{Instruction, example};
    use super::*;
    use crate::participants::example_banks;

    fn stored(entry: v1::Entry, is_refused: bool) -> v1::StoredEntry {
        v1::StoredEntry {
            entry: Some(entry),
            refused: is_refused.then(Default::default),
            ..Default::default()
        }
    }

    #[test]
    fn only_a_refused_entry_of_another_message_leaves_the_next_suffix() {
        type Change = fn(&mut v1::Entry);
        let saved_again: Change = |entry| entry.payload = "<a/>".into();
        let other_account: Change = |entry| entry.postings[1].account = "b-1".into();
        let other_bank: Change = |entry| entry.postings[1].account = "c".into();
        let other_amount: Change = |entry| entry.postings.iter_mut().for_each(|posting| posting.amount += 1);
        let other_date: Change = |entry| entry.business_date = "2026-01-04".into();
        // Our message and theirs, how their entry differs, and what it is if it is booked and if it is refused.
        for (ours, theirs, change, expected) in [
            ("M", "M", saved_again, [Holder::Same, Holder::Same]),
            ("M", "M", other_account, [Holder::Same, Holder::Same]),
            ("M", "M", other_bank, [Holder::Other, Holder::Other]),
            ("M", "M", other_amount, [Holder::Other, Holder::Other]),
            ("M", "M", other_date, [Holder::Other, Holder::Rejected]),
            ("M", "N", saved_again, [Holder::Other, Holder::Rejected]),
            ("", "M", saved_again, [Holder::Other, Holder::Rejected]),
            ("", "", other_amount, [Holder::Other, Holder::Rejected]),
        ] {
            let [ours, Draft { mut entry, .. }] = [ours, theirs].map(|id| draft(Pacs008, id, example()));
            change(&mut entry);
            let found = [false, true]
                .map(|is_refused| holder(&ours, &stored(entry.clone(), is_refused), &example_banks()));
            assert_eq!(found, expected, "{entry:?}");
        }
    }

    #[test]
    fn a_booked_payment_repeats_by_its_uetr_or_its_date_and_tx_id() {
        let booked = draft(
            Pacs008,
            "M",
            Transaction { uetr: "u", end_to_end_id: "E", xml: "<CdtTrfTxInf/>", ..example() },
        );
        for (kind, debited_agent, uetr, tx_id, day, repeats) in [
            (Pacs008, "AAAACNBJ", "", "T1", 5, true),
            (Pacs008, "AAAACNBJ002", "u", "T2", 6, true),
            (Pacs008, "1001", "", "T1", 5, true),
            (Pacs008, "AAAACNBJ", "v", "T2", 5, false),
            (Pacs008, "AAAACNBJ", "", "T1", 6, false),
            (Pacs008, "AAAACNBJ001", "u", "T1", 5, false),
            (Pacs008, "CCCCCNGZ", "u", "T1", 5, false),
            (Pacs009, "AAAACNBJ", "u", "T1", 5, false),
            (Pacs009, "1001", "u", "T1", 5, false),
            (Pacs009, "AAAACNBJ", "v", "T1", 5, false),
        ] {
            let date = BusinessDate::parse(&format!("2026-01-0{day}"));
            let ours = draft(
                kind,
                "N",
                Transaction { debited_agent, uetr, tx_id, date, end_to_end_id: "E", ..example() },
            );
            let is_free = |is_refused| {
                judge(&ours, &[&stored(booked.entry.clone(), is_refused)], &example_banks())
                    == Finding::Free(1)
            };
            assert_eq!((is_free(false), is_free(true)), (!repeats, true), "{ours:?}");
            assert!(
                !repeats || ours.marks().any(|mark| booked.marks().any(|other| other == mark)),
                "{ours:?}"
            );
        }
    }

    #[test]
    fn another_uetr_or_branch_may_use_a_tx_id_for_another_payment() {
        let booked = stored(draft(Pacs008, "M", Transaction { uetr: "u", ..example() }).entry, false);
        // Its bank, UETR and payee, and the findings without and with the operator's word.
        for (debited_agent, uetr, credited_agent, expected) in [
            ("AAAACNBJ", "v", "CCCCCNGZ", [Finding::FreeSinceRelease(1), Finding::Free(1)]),
            ("AAAACNBJ", "v", "BBBBCNSH", [Finding::Duplicate(Cause::TwinOrBranch), Finding::Free(1)]),
            ("AAAACNBJ002", "", "CCCCCNGZ", [Finding::FreeSinceRelease(1), Finding::Free(1)]),
            ("AAAACNBJ002", "", "BBBBCNSH", [Finding::Duplicate(Cause::TwinOrBranch), Finding::Free(1)]),
            (
                "AAAACNBJ002",
                "u",
                "CCCCCNGZ",
                [Finding::Duplicate(Cause::Twin), Finding::Duplicate(Cause::Twin)],
            ),
            ("AAAACNBJ", "", "CCCCCNGZ", [Finding::Duplicate(Cause::Twin), Finding::Duplicate(Cause::Twin)]),
        ] {
            let ours = draft(Pacs008, "N", Transaction { debited_agent, uetr, credited_agent, ..example() });
            let found = [false, true].map(|is_confirmed| {
                judge(&Draft { is_confirmed, ..ours.clone() }, &[&booked], &example_banks())
            });
            assert_eq!(found, expected, "{ours:?}");
        }
        // Each message type has its own TxIds, as 0.3.0 knew, too.
        let mut cover = draft(Pacs009, "N", Transaction { uetr: "v", ..example() });
        cover.entry.postings.iter_mut().for_each(|posting| posting.amount += 1);
        assert_eq!(judge(&cover, &[&booked], &example_banks()), Finding::Free(1));
    }

    #[test]
    fn a_first_answer_stays_and_a_rejected_payment_can_be_resent_eight_times() {
        let sent = |id, attempt, is_refused| {
            let mut draft = draft(Pacs008, id, example());
            draft.set_attempt(attempt);
            stored(draft.entry, is_refused)
        };
        let ours = draft(Pacs008, "M", example());
        let rejected: Vec<_> = (1..=9).map(|attempt| sent("N", attempt, true)).collect();
        let resent = [sent("M", 1, true), sent("N", 2, false)];
        for (entries, expected) in [
            (&resent[..], Finding::Known(&resent[0])),
            (&resent[1..], Finding::Duplicate(Cause::KeyTaken)),
            (&[stored(void((ours.key, 1), ours.date), false)], Finding::Free(2)),
            (&rejected[..8], Finding::Free(9)),
            (&rejected, Finding::Duplicate(Cause::KeysUsedUp)),
        ] {
            assert_eq!(judge(&ours, &Vec::from_iter(entries), &example_banks()), expected);
        }
    }

    #[test]
    fn a_return_without_an_id_repeats_one_of_the_same_payment_and_amount() {
        let banks = example_banks();
        let back = |message_id, return_id, key: &str, minor_units| {
            let back = Instruction::plain(Transaction { return_id, ..example() });
            let mut terms = example_terms(&back);
            terms.amount.minor_units = minor_units;
            Draft::of_return(message_id, &back, terms, &Paid { key: key.into(), ..Paid::default() }, &banks)
        };
        let booked = stored(back("M", "R1", "p", 30).entry, false);
        for (ours, expected) in [
            (back("M", "R1", "p", 30), Finding::Known(&booked)),
            (back("N", "R1", "p", 30), Finding::Duplicate(Cause::KeyTaken)),
            (back("N", "", "p", 30), Finding::Duplicate(Cause::ReturnedAlike)),
            (back("N", "R2", "p", 30), Finding::Free(1)),
            (back("N", "", "q", 30), Finding::Free(1)),
            (back("N", "", "p", 31), Finding::Free(1)),
        ] {
            assert_eq!(judge(&ours, &[&booked], &banks), expected, "{ours:?}");
        }
    }
}
