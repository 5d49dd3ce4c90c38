//! Finds the booked payment of a return: by its key, or else by a search for its references.
//!
//! Invariants: a return is booked only against a payment between its banks; of several such payments none is guessed, and the one for which the
//! return has an entry already comes first.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tercet_iso20022::message::{MessageType, Transaction};
use tercet_ledger::payment::strongest_reference;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::ClientError;
use tercet_proto::limits::{DEFAULT_FIND_DATES, MAX_FIND_REFERENCES};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::books::{Books, concurrently};
use super::causes::Cause;
use super::held::{self, Payment};
use super::input::Instruction;
use super::keys::{Key, is_given};
use super::paid::{Division, Paid};
use crate::holds::{booked_as, linked_key, linking_to};
use crate::participants::Banks;

/// The most returns of one call of [`find`]. Each is searched by two references at most.
pub(super) const MAX_RETURNS: usize = MAX_FIND_REFERENCES / 2;

/// What a search has found, by reference.
#[derive(Default)]
struct Searched {
    legs: HashMap<String, Vec<Paid>>,
    /// The references of payments that no file can return.
    without_legs: BTreeSet<String>,
}

impl Searched {
    /// All POSTs of the payment that this one belongs to, by seq.
    fn parts_of(&self, paid: &Paid) -> Option<Vec<Paid>> {
        let legs = self.legs.get(strongest_reference(&paid.references)).filter(|_| paid.held.is_some())?;
        let mut parts = Vec::from_iter(legs.iter().filter(|it| it.is_part_of_same(paid)).cloned());
        parts.dedup_by_key(|it| it.seq);
        Some(parts)
    }
}

fn leg_of(paid: &Paid) -> [&str; 4] {
    [&paid.key, &paid.debited, &paid.credited, &paid.currency]
}

/// The payment of each return. It disagrees with the return only if that has an entry for it already.
///
/// The result ends before a second return of a payment with several POSTs, whose shares depend on the outcome of the first.
pub(super) async fn find(
    books: &Books<'_>,
    returns: &[&Instruction<'_>],
) -> Result<Vec<Result<Division, Cause>>, ClientError> {
    let keyed = concurrently(returns.iter().map(|back| by_key(books, back)).collect()).await?;
    let is_found = |back: &Instruction<'_>, keyed: &[Paid]| {
        fitting(back, keyed.iter().filter(|paid| paid.disagreement(back).is_none()), &books.banks).is_ok()
    };
    let lost = returns.iter().zip(&keyed).filter(|(back, keyed)| !is_found(back, keyed));
    let searched = search(books, &Vec::from_iter(lost.map(|(back, _)| &back.transaction))).await?;

    let mut payments = Vec::with_capacity(returns.len());
    let mut divided = BTreeSet::new();
    for (back, keyed) in returns.iter().zip(&keyed) {
        let mut candidates: BTreeMap<_, &Paid> = keyed.iter().map(|paid| (leg_of(paid), paid)).collect();
        if !is_found(back, keyed) {
            for paid in searched_references(back).filter_map(|id| searched.legs.get(id)).flatten() {
                candidates.entry(leg_of(paid)).or_insert(paid);
            }
        }
        let lacks_legs = || searched_references(back).any(|id| searched.without_legs.contains(id));
        let named = match fitting(back, candidates.into_values(), &books.banks) {
            Ok(fitting) => one_of(books, back, fitting).await?,
            Err(Cause::NoPayment) if lacks_legs() => Err(Cause::NotReturnable),
            Err(cause) => Err(cause),
        };
        let Ok(named) = &named else {
            payments.extend(named.err().map(Err));
            continue;
        };
        let parts = searched.parts_of(named[0]).unwrap_or_else(|| vec![named[0].clone()]);
        if parts.len() > 1 && !divided.insert(named[0].whole()) {
            break;
        }
        let selected = named.iter().find(|paid| paid.seq.to_string() == back.clearing_system_reference);
        let (payment, named) =
            (Payment::read(books, parts).await?, selected.map_or(&named[..], std::slice::from_ref));
        payments.push(back.amount.map(|it| payment.divide(back, it.minor_units, named)).ok_or(Cause::Fault));
    }
    Ok(payments)
}

/// The booked payments under the keys that an import would have given the payment.
async fn by_key(books: &Books<'_>, back: &Transaction<'_>) -> Result<Vec<Paid>, ClientError> {
    let mut found = Vec::new();
    for (kind, key) in possible_keys(back, &books.banks) {
        found.extend(books.find_attempt(key, Paid::of).await?.map(|paid| Paid { kind: Some(kind), ..paid }));
    }
    Ok(found)
}

/// Both types are tried whichever the return names: a pacs.009 that covers a pacs.008 has the same UETR, and may be booked after the return.
fn possible_keys(back: &Transaction<'_>, banks: &Banks) -> Vec<(MessageType, Key)> {
    let mut payers = BTreeSet::from([back.credited_agent, back.original.debtor_agent]);
    payers.extend(banks.account(back.credited_agent).into_iter().flat_map(|account| banks.names(account)));
    let date = back.original.date.filter(|_| is_given(back.tx_id));
    let mut keys = Vec::new();
    for kind in [MessageType::Pacs008, MessageType::Pacs009] {
        for payer in payers.iter().filter(|payer| !payer.is_empty()) {
            keys.extend(is_given(back.uetr).then(|| (kind, Key::by_uetr(kind, payer, back.uetr))));
            keys.extend(date.map(|date| (kind, Key::by_tx_id(kind, payer, date, back.tx_id))));
        }
    }
    keys
}

fn searched_references<'a>(back: &Transaction<'a>) -> impl Iterator<Item = &'a str> {
    [back.uetr, back.tx_id, back.end_to_end_id].into_iter().filter(|reference| is_given(reference)).take(2)
}

/// The booked payments that have a reference of the returns, by each of their references.
async fn search(books: &Books<'_>, returns: &[&Transaction<'_>]) -> Result<Searched, ClientError> {
    let recent = books.find(&references_of(returns), (None, None), 0).await?;
    let (mut entries, mut from_date) = (recent.entries, recent.period.from_date.clone());
    if recent.period.dates.len() >= DEFAULT_FIND_DATES {
        // There may be older dates. A return reaches the date that it names, and as far back as on its own date.
        let first = BusinessDate::parse(&recent.period.from_date);
        let mut older: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for back in returns {
            let dates = match back.original.date {
                date @ Some(_) if date < first => (date, date),
                None if back.date < books.calendar.today => (None, back.date),
                _ => continue,
            };
            older.entry(dates).or_default().push(*back);
        }
        for (dates, returns) in older {
            // The date that a return names may be that of a POST, whose references lie in an earlier date.
            for searched in BTreeSet::from([dates, (None, dates.1)]) {
                let mut found = books.find(&references_of(&returns), searched, 0).await?;
                found.entries.retain(|stored| searched == dates || booked_as(stored, Kind::Hold).is_some());
                if !found.entries.is_empty() {
                    from_date = from_date.min(found.period.from_date);
                }
                entries.extend(found.entries);
            }
        }
    }
    let hold_key = |stored: &v1::StoredEntry| match booked_as(stored, Kind::Hold) {
        Some(hold) => Some(hold.key.clone()),
        None => booked_as(stored, Kind::Post).and(linked_key(stored)).map(str::to_owned),
    };
    let holds = entries.iter().filter_map(hold_key).collect();
    entries.extend(linking_to(books.client, &books.journal, &holds, (&from_date, "")).await?);
    let mut searched = Searched::default();
    for (ids, legs) in held::payments(books, entries).await? {
        for reference in
            [ids.uetr, ids.transaction_id, ids.end_to_end_id].into_iter().filter(|it| is_given(it))
        {
            searched.without_legs.extend(legs.is_empty().then(|| reference.clone()));
            searched.legs.entry(reference).or_default().extend(legs.iter().cloned());
        }
    }
    Ok(searched)
}

fn references_of<'a>(returns: &[&Transaction<'a>]) -> Vec<&'a str> {
    Vec::from_iter(BTreeSet::from_iter(returns.iter().flat_map(|back| searched_references(back))))
}

/// Whether a payment was made to a return's sender by its receiver. A bank that is not named stands for any, and so does a receiver without an
/// account.
pub(super) fn is_between(back: &Transaction<'_>, paid: &Paid, banks: &Banks) -> bool {
    (back.debited_agent.is_empty() || banks.owns(back.debited_agent, &paid.credited))
        && has_paid(back, paid, banks)
}

fn has_paid(back: &Transaction<'_>, paid: &Paid, banks: &Banks) -> bool {
    banks.account(back.credited_agent).is_none() || banks.owns(back.credited_agent, &paid.debited)
}

/// The candidates that the return names, and that are between its banks: at least one.
fn fitting<'p>(
    back: &Transaction<'_>,
    candidates: impl Iterator<Item = &'p Paid>,
    banks: &Banks,
) -> Result<Vec<&'p Paid>, Cause> {
    let named = candidates.filter(|paid| paid.is_named_by(back));
    let (fitting, others): (Vec<_>, Vec<_>) = named.partition(|paid| is_between(back, paid, banks));
    let shares_bank = |it: &&Paid| has_paid(back, it, banks) || banks.owns(back.debited_agent, &it.debited);
    if !fitting.is_empty() {
        Ok(fitting)
    } else if others.iter().any(shares_bank) {
        Err(Cause::NotPaid)
    } else {
        // Each step of a chain of banks has the same references, and this return's step may be yet to come.
        Err(Cause::NoPayment)
    }
}

/// The payment that this return has been recorded for, or else the only one of which all that it says is true. A held payment
/// comes as those of its POSTs that the return may mean: at least one.
async fn one_of<'p>(
    books: &Books<'_>,
    back: &Instruction<'_>,
    mut payments: Vec<&'p Paid>,
) -> Result<Result<Vec<&'p Paid>, Cause>, ClientError> {
    payments.sort_by_key(|paid| paid.held.is_some().then_some(paid.seq));
    let first_disagreement = payments.iter().find_map(|paid| paid.disagreement(back));
    // A repetition that was rejected for its RtrId stays so when a second payment comes to fit it.
    let mut repeated = Err(Cause::SeveralPayments);
    if payments.len() > 1 || first_disagreement.is_some() {
        // Another return of another payment may have the same RtrId.
        let is_ours = |stored: &v1::StoredEntry| {
            stored.entry.iter().flat_map(|entry| &entry.references).any(|it| it.message_id == back.part.id)
        };
        let decisive = |it: v1::StoredEntry| (it.refused.is_none() || is_ours(&it)).then_some(it);
        let keys = payments.iter().map(|paid| Key::of_return(&paid.key, back));
        let earlier = concurrently(keys.map(|key| books.find_attempt(key, decisive)).collect()).await?;
        if let Some(at) = earlier.iter().position(|stored| stored.as_ref().is_some_and(is_ours)) {
            // A refused return may come again with a new date and amount, which may need other POSTs of the same payment.
            let (recorded, is_refused) = (payments[at], earlier[at].iter().any(|it| it.refused.is_some()));
            payments.retain(|paid| {
                is_refused && paid.is_part_of_same(recorded) && paid.disagreement(back).is_none()
            });
            return Ok(Ok(if payments.is_empty() { vec![recorded] } else { payments }));
        }
        let is_booked = |it: &Option<_>| it.as_ref().and_then(|it| booked_as(it, Kind::Reversal)).is_some();
        if let Some(at) = earlier.iter().position(is_booked) {
            repeated = Ok(vec![payments[at]]);
        }
    }
    payments.retain(|paid| paid.disagreement(back).is_none());
    if let Some(cause) = first_disagreement.filter(|_| payments.is_empty()) {
        return Ok(Err(cause));
    }
    let named = back.original;
    let is_of_type = |paid: &&Paid| paid.kind.is_some_and(|kind| named.message_type.starts_with(kind.name()));
    if payments.iter().any(is_of_type) {
        payments.retain(is_of_type);
    }
    let is_one =
        |parts: &[&Paid]| parts.first().is_some_and(|first| parts.iter().all(|it| it.is_part_of_same(first)));
    if !is_one(&payments) {
        payments.retain(|paid| is_given(named.message_id) && paid.references.message_id == named.message_id);
    }
    Ok(if is_one(&payments) { Ok(payments) } else { repeated })
}

#[cfg(test)]
mod tests {
    use super::super::input::example;
    use super::*;
    use crate::participants::example_banks;

    fn paid() -> Paid {
        let (uetr, transaction_id, end_to_end_id) = ("u".into(), "T1".into(), "E1".into());
        Paid {
            debited: "A".into(),
            credited: "B".into(),
            references: v1::References { uetr, transaction_id, end_to_end_id, ..Default::default() },
            dates: ["2026-01-04", "2026-01-05"].map(BusinessDate::parse),
            ..Paid::default()
        }
    }

    #[test]
    fn only_the_bank_that_was_paid_returns_a_payment() {
        let accounts = ["A", "B", "C"].map(|name| {
            let (account, participant) = (name.to_owned(), name.to_owned());
            let role = v1::account_rule::Role::Position.into();
            let rule = v1::AccountRule { account, participant, role, ..Default::default() };
            v1::Account { rule: Some(rule), ..Default::default() }
        });
        for (debited_agent, credited_agent, cause) in [
            ("B", "A", None),
            ("B", "TERCET", None),
            ("", "", None),
            ("C", "A", Some(Cause::NotPaid)),
            ("C", "", Some(Cause::NotPaid)),
            ("A", "B", Some(Cause::NotPaid)),
            ("B", "C", Some(Cause::NoPayment)),
            ("C", "B", Some(Cause::NoPayment)),
        ] {
            let back = Transaction { debited_agent, credited_agent, ..example() };
            let found = fitting(&back, [paid()].iter(), &Banks::new(&accounts, "TERCET")).err();
            assert_eq!(found, cause, "{debited_agent} to {credited_agent}");
        }
    }

    #[test]
    fn a_payment_is_looked_for_under_each_alias_and_by_the_strongest_references() {
        let mut back = Transaction { credited_agent: "AAAACNBJ", uetr: "u", end_to_end_id: "E", ..example() };
        back.original.date = back.date;
        let keys = possible_keys(&back, &example_banks());
        for kind in [MessageType::Pacs008, MessageType::Pacs009] {
            assert!(keys.contains(&(kind, Key::by_uetr(kind, "1001", "u"))));
            assert!(keys.contains(&(kind, Key::by_tx_id(kind, "1002", back.date.unwrap(), "T1"))));
        }
        assert!(searched_references(&back).eq(["u", "T1"]));
    }
}
