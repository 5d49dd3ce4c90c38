//! Decides whether the journal has a transaction already: under its own key, or as a twin under another one. Pure.
//!
//! A key has only a transaction's strongest reference, and its bank as the file spells it. A twin is a booked entry of the same payer with
//! the same UETR, unless one of the two covers the other; or with the same date and TxId, unless something else tells them apart. A
//! return's twin has its id. A return without one may repeat any other return of the same payment and amount.
//!
//! Invariants: twins share a mark; a mark only leads to candidates, and never decides; a TxId is unique only within a message type, which a
//! program's entry does not state.

use tercet_iso20022::message::MessageType;
use tercet_iso20022::write::forward::is_cover;
use tercet_ledger::payment::{agrees, is_given, return_id};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::fate::State;
use tercet_proto::v1::link::Relation;
use tercet_storage::mutants::Mutant;

use super::causes::Cause;
use super::details::Details;
use super::entries::Draft;
use super::keys::{Key, LAST_ATTEMPT, is_imported};
use super::paid::Paid;
use super::payload::{Kept, asked_date};
use super::slots::Outcome;

/// What the entry that has a draft's key makes of the draft. None: it leaves the next suffix, because it is a refused transaction of
/// another message, the note that voids a claim, or the return of another payee.
pub(super) fn by_holder(draft: &Draft<'_>, stored: &v1::StoredEntry) -> Option<Outcome> {
    let banks = &draft.it.part.rules.banks;
    let (ours, Some(theirs)) = (&draft.entry, &stored.entry) else { return Some(Cause::KeyTaken.into()) };
    // The paying bank is in the key. The receiving one may have got another account since, or have been the one that is addressed.
    let has_same_postings = match (&ours.postings[..], &theirs.postings[..]) {
        ([_, ours], [_, theirs]) => {
            (ours.side, ours.amount, &ours.currency) == (theirs.side, theirs.amount, &theirs.currency)
                && (ours.account == theirs.account || draft.it.pays_to(&theirs.account))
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
        return Some(match is_booked_payment.then(|| draft.own_details(theirs)) {
            Some(Details::Different) => Cause::KeyTaken.into(),
            Some(Details::Changed) if !draft.it.part.rules.order.assumes_same_customers => {
                Cause::ChangedRow.into()
            }
            _ => Outcome::known(draft, stored),
        });
    }
    let is_of_other_payee = ours.link.is_some() && !banks.parties(ours).has_payer_of(&banks.parties(theirs));
    let leaves_suffix =
        stored.refused.is_some() && !is_same_message || theirs.kind() == Kind::Note || is_of_other_payee;
    (!leaves_suffix).then(|| Cause::KeyTaken.into())
}

/// What a booked entry under another key is to a draft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kinship {
    None,
    /// One of the two covers the other.
    Cover,
    /// It was a twin, but is a hold that has ended with nothing posted.
    Released,
    /// A program's entry that may be the same transaction. The draft waits for the operator.
    Similar,
    /// Another payment, with the same participant, date and TxId.
    SharesTxId,
    /// Only the operator can tell whether it is the same.
    Doubtful,
    Twin,
}

/// The kinship of a return with an earlier return of the same payment and bank. `their_id` is that one's own id.
pub(super) fn of_returns(
    id: &str,
    their_id: Option<&str>,
    has_same_amount: bool,
    is_imported: bool,
) -> Kinship {
    match (is_given(id), their_id) {
        (true, Some(theirs)) if theirs == id => Kinship::Twin,
        (true, None) if has_same_amount && !is_imported => Kinship::Similar,
        (false, _) if has_same_amount => Kinship::Doubtful,
        _ => Kinship::None,
    }
}

/// The RtrId of a booked return. Only a program may have copied it from its payment.
pub(super) fn id_of_return<'e>(entry: &'e v1::Entry, paid: &Paid) -> Option<&'e str> {
    let copied =
        [&*paid.references.instruction_id, paid.held.as_ref().map_or("", |hold| &hold.instruction_id)];
    return_id(&entry.references.as_ref()?.instruction_id, if is_imported(entry) { &[] } else { &copied })
}

/// A HOLD has to come with its fate.
pub(super) fn kinship(draft: &Draft<'_>, stored: &v1::StoredEntry) -> Kinship {
    let (Some(theirs), None) = (&stored.entry, &stored.refused) else { return Kinship::None };
    if draft.entry.link.is_none() && is_imported(theirs) {
        return of_imported(draft, stored).unwrap_or(Kinship::None);
    }
    let [own, other] = [&draft.entry, theirs].map(|entry| draft.it.part.rules.banks.parties(entry));
    if let Some(link) = draft.entry.link.as_ref().filter(|_| own.has_payer_of(&other)) {
        let is_of_payment =
            theirs.link.iter().any(|it| it.key == link.key && it.relation() == Relation::Returns);
        let their_id = draft.division.shares.first().and_then(|(paid, _)| id_of_return(theirs, paid));
        let found = of_returns(draft.it.return_id, their_id, own.pays_like(&other), is_imported(theirs));
        return if is_of_payment { found } else { Kinship::None };
    }
    let is_payment =
        matches!(theirs.kind(), Kind::Payment | Kind::Hold | Kind::Post) && own.has_payer_of(&other);
    let Some(their_ids) = theirs.references.as_ref().filter(|_| is_payment) else { return Kinship::None };
    let has_tx_id = shares_tx_id(draft, theirs);
    let is_transfer = draft.it.part.kind == MessageType::Pacs009;
    let found = match agrees(draft.it.uetr, &their_ids.uetr) {
        // A cover may go to another bank than its payment. If it goes to the same one, the program's entry may be this very cover.
        Some(true) if is_transfer && !own.has_payee_of(&other) => Kinship::Similar,
        Some(true) if is_transfer && is_cover(draft.it.xml) => Kinship::Doubtful,
        Some(true) => Kinship::Twin,
        None if has_tx_id && own.pays_like(&other) => Kinship::Twin,
        Some(false) if !own.pays_like(&other) => Kinship::None,
        _ if has_tx_id => Kinship::Similar,
        _ => Kinship::None,
    };
    let is_released = |fate: &v1::Fate| {
        matches!(fate.state(), State::Voided | State::Expired) && fate.partly_posted == Some(false)
    };
    match stored.fate.as_ref().is_some_and(is_released) {
        true if found >= Kinship::Doubtful => Kinship::Released,
        true => Kinship::None,
        false => found,
    }
}

fn shares_tx_id(draft: &Draft<'_>, theirs: &v1::Entry) -> bool {
    theirs.references.iter().any(|it| agrees(draft.it.tx_id, &it.transaction_id) == Some(true))
        && asked_date(theirs) == Some(draft.date)
}

/// The kinship of a payment with an imported entry, whose key and payload tell more than a program's.
fn of_imported(draft: &Draft<'_>, stored: &v1::StoredEntry) -> Option<Kinship> {
    let (ours, theirs, banks) = (&draft.entry, stored.entry.as_ref()?, &draft.it.part.rules.banks);
    let their_ids = theirs.references.as_ref()?;
    let (uetr, has_tx_id) = (agrees(draft.it.uetr, &their_ids.uetr), shares_tx_id(draft, theirs));
    // A bank may give a repetition a new UETR, but it passes the customer's own reference on unchanged.
    let has_own_ids =
        uetr == Some(false) && agrees(draft.it.end_to_end_id, &their_ids.end_to_end_id) == Some(false);
    // A file may give one TxId to all its payments, so this case is decided without reading the entry any further.
    let amount = |entry: &v1::Entry| entry.postings.first().map(|it| (it.amount, it.currency.clone()));
    if uetr == Some(false)
        && has_tx_id
        && (has_own_ids || amount(ours) != amount(theirs))
        && Key::parse(&theirs.key)?.0
            == Key::by_uetr(draft.it.part.kind, draft.it.debited_agent, &their_ids.uetr)
    {
        return Some(Kinship::SharesTxId);
    }
    let paid = (uetr == Some(true) || has_tx_id).then(|| Paid::of(stored.clone()))??;
    // A branch that has its own account now may have used that of its head office.
    let keyed = paid.kind_by_key(draft.it.debited_agent);
    if keyed.is_none() && banks.participant(draft.it.debited_agent) != banks.owner(&paid.debited) {
        return None;
    }
    let has_payee = draft.it.pays_to(&paid.credited);
    let is_transfer = draft.it.part.kind == MessageType::Pacs009;
    if keyed.or_else(|| paid.message_type(banks)).is_some_and(|kind| kind != draft.it.part.kind) {
        return (uetr == Some(true)).then(|| {
            match if is_transfer { Kept::Element(draft.it.xml) } else { Kept::of_entry(theirs) } {
                _ if !has_payee || Mutant::TransferTakenForCover.is_planted() => Kinship::Cover,
                Kept::Element(transfer) if is_cover(transfer) => Kinship::Cover,
                Kept::Element(_) => Kinship::Twin,
                _ => Kinship::Doubtful,
            }
        });
    }
    // The parties of a pacs.009 are banks, which have several names.
    let may_have_customers =
        || is_transfer || matches!(draft.details(theirs), Details::Same | Details::Unknown);
    Some(match uetr {
        Some(true) => Kinship::Twin,
        None if keyed.is_some() => Kinship::Twin,
        _ if amount(ours) == amount(theirs) && has_payee && !has_own_ids && may_have_customers() => {
            Kinship::Doubtful
        }
        _ => Kinship::SharesTxId,
    })
}

/// Why a draft is rejected for an entry of this kinship, if it is.
pub(super) fn rejection(draft: &Draft<'_>, stored: &v1::StoredEntry, kinship: Kinship) -> Option<Cause> {
    let mut their_ids = stored.entry.iter().flat_map(|entry| &entry.references);
    Some(match (kinship, draft.entry.link.is_some()) {
        (Kinship::Twin, false) => Cause::Twin,
        (Kinship::Twin, true) => Cause::ReturnedById,
        _ if kinship != Kinship::Doubtful || draft.it.is_confirmed() => return None,
        (_, true) => Cause::ReturnedAlike,
        _ if their_ids.any(|ids| agrees(&ids.uetr, draft.it.uetr) == Some(true)) => Cause::TwinOrCover,
        _ => Cause::TwinOrBranch,
    })
}

/// Why a draft is rejected that the ledger has refused for the entry `first`. None: it may use that entry's reference again.
pub(super) fn judge_refusal(draft: &Draft<'_>, first: &v1::StoredEntry) -> Option<Cause> {
    let (kinship, theirs) = (kinship(draft, first), first.entry.clone().unwrap_or_default());
    let banks = &draft.it.part.rules.banks;
    let [own, other] = [&draft.entry, &theirs].map(|entry| banks.parties(entry));
    let may_repeat = match draft.entry.link.as_ref().zip(theirs.link.as_ref()) {
        // A payment and its cover are returned separately.
        Some((ours, theirs)) => {
            !own.has_payer_of(&other)
                || ours.key != theirs.key && [ours, theirs].iter().all(|it| Key::parse(&it.key).is_some())
        }
        // Before the payment rules, a payee that paid the fee made a claim, too.
        None if kinship == Kinship::None => {
            other.is_fee()
                || !own.has_payer_of(&other)
                    && other.payees.iter().any(|it| banks.owns(draft.it.debited_agent, it.account))
        }
        None => true,
    };
    let is_excused = may_repeat && !draft.repeats.contains(&first.seq);
    rejection(draft, first, if is_excused { kinship } else { Kinship::Twin })
}

/// What some entries mean for a draft.
#[derive(Debug, PartialEq)]
pub(super) enum Finding {
    Known(Outcome),
    Duplicate(Cause),
    /// It may be sent with the suffix of this attempt. These entries, by seq, are akin to it all the same.
    Free(u8, Vec<(Kinship, u64)>),
}

/// Judges a draft by entries that share a mark or a key with it. Its own entry comes first, so a first answer stays.
pub(super) fn judge(draft: &Draft<'_>, entries: &[&v1::StoredEntry]) -> Finding {
    let own = Vec::from_iter(entries.iter().filter_map(|stored| {
        let (_, attempt) = Key::parse(&stored.entry.as_ref()?.key).filter(|(key, _)| *key == draft.key)?;
        Some((attempt, by_holder(draft, stored)))
    }));
    let outcomes = own.iter().filter_map(|(_, outcome)| outcome.as_ref());
    match outcomes.min_by_key(|it| (!it.is_known, it.verdict.cause == Some(Cause::KeyTaken))) {
        Some(known) if known.is_known => return Finding::Known(known.clone()),
        Some(other) => return Finding::Duplicate(other.verdict.cause.unwrap_or(Cause::KeyTaken)),
        None => {}
    }
    let mut kin = Vec::from_iter(entries.iter().map(|stored| (kinship(draft, stored), *stored)));
    kin.retain(|(kinship, _)| *kinship != Kinship::None);
    let closest = kin.iter().max_by_key(|(kinship, _)| *kinship);
    let free = (draft.attempt..=LAST_ATTEMPT).find(|attempt| own.iter().all(|(taken, _)| taken != attempt));
    match (closest.and_then(|(kinship, stored)| rejection(draft, stored, *kinship)), free) {
        (None, Some(attempt)) => Finding::Free(attempt, kin.iter().map(|(it, by)| (*it, by.seq)).collect()),
        (cause, _) => Finding::Duplicate(cause.unwrap_or(Cause::KeysUsedUp)),
    }
}

#[cfg(test)]
mod tests;
