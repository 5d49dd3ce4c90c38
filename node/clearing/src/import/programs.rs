//! Recognises a transaction that a program has booked over gRPC, under a key of its own. Pure.
//!
//! Such an entry names no message type, and may have further legs. So only its references and its POSITION accounts are compared.
//!
//! Invariant: a TxId alone never makes a duplicate, because it is unique only within a sender and a message type.

use tercet_iso20022::message::MessageType;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::fate::State;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use super::entries::Draft;
use super::keys::{Mark, is_given};
use super::originals::asked_date;
use crate::participants::Banks;

/// How a program's entry relates to a draft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    Other,
    /// It may be the same transaction. The draft is booked with a warning.
    Similar,
    Same,
}

fn debited<'a>(entry: &'a v1::Entry, banks: &'a Banks) -> impl Iterator<Item = &'a str> {
    let debits = entry.postings.iter().filter(|posting| posting.side() == Side::Debit);
    debits
        .map(|posting| posting.account.as_str())
        .filter(|account| banks.is_position(account) || banks.account(account).is_some())
}

fn returned_key(entry: &v1::Entry) -> Option<&str> {
    entry.link.as_ref().filter(|link| link.relation() == Relation::Returns).map(|link| link.key.as_str())
}

/// The mark by which a return is found whatever its amount is.
pub(super) fn mark_of_return(entry: &v1::Entry) -> Option<Mark> {
    Some(Mark::of(&["returned", returned_key(entry)?]))
}

/// The marks of a program's entry. They are those that its transaction would have in a file.
pub(super) fn marks(entry: &v1::Entry, banks: &Banks) -> Vec<Mark> {
    let Some(ids) =
        entry.references.as_ref().filter(|_| matches!(entry.kind(), Kind::Payment | Kind::Hold | Kind::Post))
    else {
        return Vec::from_iter(mark_of_return(entry));
    };
    debited(entry, banks)
        .flat_map(|account| Mark::of_payment(&banks.family(account), asked_date(entry), ids))
        .flatten()
        .collect()
}

/// A HOLD has to come with its fate.
pub(super) fn compare(draft: &Draft<'_>, stored: &v1::StoredEntry, banks: &Banks) -> Likeness {
    let (Some(theirs), None, Some(ids), [debit, credit]) =
        (&stored.entry, &stored.refused, &draft.entry.references, &draft.entry.postings[..])
    else {
        return Likeness::Other;
    };
    let their_ids = theirs.references.clone().unwrap_or_default();
    let agrees = |ours: &str, theirs: &str| (is_given(ours) && is_given(theirs)).then(|| ours == theirs);
    let pays_payee =
        |it: &v1::Posting| it.side == credit.side && banks.owner(&it.account) == banks.owner(&credit.account);
    let credits_the_same = theirs
        .postings
        .iter()
        .any(|it| pays_payee(it) && (it.amount, &it.currency) == (credit.amount, &credit.currency));
    if let Some(payment) = returned_key(&draft.entry) {
        // A return that has copied its payment's references has no id of its own.
        let their_id =
            Some(their_ids.instruction_id.as_str()).filter(|id| *id != draft.returned_instruction_id);
        return match agrees(&ids.instruction_id, their_id.unwrap_or_default()) {
            _ if returned_key(theirs) != Some(payment) => Likeness::Other,
            Some(true) => Likeness::Same,
            None if credits_the_same && !is_given(&ids.instruction_id) => Likeness::Same,
            None if credits_the_same => Likeness::Similar,
            _ => Likeness::Other,
        };
    }
    let has_paid_nothing = stored.fate.as_ref().is_some_and(|fate| {
        matches!(fate.state(), State::Voided | State::Expired) && fate.partly_posted == Some(false)
    });
    let is_payment = matches!(theirs.kind(), Kind::Payment | Kind::Hold | Kind::Post) && !has_paid_nothing;
    if !is_payment
        || !debited(theirs, banks).any(|account| banks.owner(account) == banks.owner(&debit.account))
    {
        return Likeness::Other;
    }
    let has_tx_id = agrees(&ids.transaction_id, &their_ids.transaction_id) == Some(true)
        && asked_date(theirs) == Some(draft.date);
    match agrees(&ids.uetr.to_ascii_lowercase(), &their_ids.uetr.to_ascii_lowercase()) {
        // A cover has the UETR of the payment that it covers, and goes to another bank.
        Some(true) if draft.kind == MessageType::Pacs009 && !theirs.postings.iter().any(pays_payee) => {
            Likeness::Similar
        }
        Some(true) => Likeness::Same,
        None if has_tx_id && credits_the_same => Likeness::Same,
        _ if has_tx_id => Likeness::Similar,
        _ => Likeness::Other,
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::Transaction;

    use super::super::entries::example_draft;
    use super::super::input::example;
    use super::*;
    use crate::participants::example_banks;

    const UETR: &str = "6d353b2c-0df8-4806-8ea5-94506cdb2617";
    const OTHER: &str = "7d353b2c-0df8-4806-8ea5-94506cdb2617";

    #[test]
    fn a_payment_of_a_program_is_known_by_its_uetr_and_by_a_tx_id_only_with_payee_and_amount() {
        let banks = example_banks();
        // The file's UETR; the program's UETR, TxId, debited account and amount.
        for (ours, (uetr, tx_id, payer, amount), expected) in [
            (UETR, (UETR, "", "a-2", 7), Likeness::Same),
            (UETR, (UETR, "", "1002", 100), Likeness::Same),
            (UETR, (UETR, "T1", "c", 100), Likeness::Other),
            (UETR, (OTHER, "T1", "a-1", 100), Likeness::Similar),
            (UETR, ("", "T1", "a-1", 100), Likeness::Same),
            ("", ("", "T1", "a-1", 101), Likeness::Similar),
            ("", ("", "T2", "a-1", 100), Likeness::Other),
        ] {
            let draft = example_draft(MessageType::Pacs008, "M", Transaction { uetr: ours, ..example() });
            let references = Some(v1::References {
                uetr: uetr.into(),
                transaction_id: tx_id.into(),
                ..Default::default()
            });
            let mut entry = v1::Entry { key: "own".into(), references, ..draft.entry.clone() };
            entry.postings[0].account = payer.into();
            entry.postings.iter_mut().for_each(|posting| posting.amount = amount);
            let shares_a_mark =
                marks(&entry, &banks).iter().any(|mark| draft.marks().any(|ours| ours == *mark));
            let stored = v1::StoredEntry { entry: Some(entry), ..Default::default() };
            assert_eq!(compare(&draft, &stored, &banks), expected, "{stored:?}");
            assert!(shares_a_mark || expected == Likeness::Other, "{stored:?}");
        }
    }
}
