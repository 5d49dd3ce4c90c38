//! Finds the booked payment of a return by the strongest name that it states: the seq, else the UETR, else the TxId or EndToEndId.
//!
//! Invariants: all else that the return states agrees with that payment, and it is between the return's banks; of several such payments none
//! is guessed, and one that is named without its date is looked for on every date.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tercet_iso20022::message::{MessageType, Transaction};
use tercet_ledger::identity::Label;
use tercet_ledger::payment::strongest_reference;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::ClientError;
use tercet_proto::limits::{DEFAULT_FIND_DATES, MAX_FIND_REFERENCES};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::books::{Books, Dates};
use super::held::{self, Payment};
use super::legacy;
use super::originals::stated_seqs;
use crate::holds::{booked_as, linked_key, linking_to};
use crate::import::causes::Cause;
use crate::import::draft::keys::{Key, is_given};
use crate::import::paid::{Division, Paid};
use crate::import::read::input::Instruction;
use crate::participants::Banks;

/// No journal has an earlier business date.
const FIRST_DATE: &str = "1970-01-01";

/// The most returns of one call of [`find`]. Each is searched by two references at most.
pub(crate) const MAX_RETURNS: usize = MAX_FIND_REFERENCES / 2;

/// What a return is for.
pub(crate) enum Found {
    Payment(Division),
    /// The entry that an earlier release has made of it.
    Answer(Box<v1::StoredEntry>),
    Nothing(Cause),
}

/// The payments that the journal has shown.
#[derive(Default)]
struct Searched {
    /// By each of their references, and by their seq in digits.
    legs: HashMap<String, Vec<Arc<Paid>>>,
    /// The same names of the payments that no file can return.
    without_legs: BTreeSet<String>,
    /// Whether the oldest dates could not be searched.
    lacks_dates: bool,
}

/// The names under which [`Searched`] has the payments that a return may mean.
fn names(back: &Transaction<'_>) -> impl Iterator<Item = String> {
    stated_seqs(back).map(|seq| seq.to_string()).chain(searched_references(back).map(str::to_owned))
}

impl Searched {
    async fn from_entries(books: &Books<'_>, entries: Vec<v1::StoredEntry>) -> Result<Self, ClientError> {
        let mut searched = Self::default();
        for (seq, ids, legs) in held::payments(books, entries).await? {
            let legs = Vec::from_iter(legs.into_iter().map(Arc::new));
            let names = [seq.to_string(), ids.uetr, ids.transaction_id, ids.end_to_end_id];
            for name in names.into_iter().filter(|it| is_given(it)) {
                searched.without_legs.extend(legs.is_empty().then(|| name.clone()));
                searched.legs.entry(name).or_default().extend(legs.iter().cloned());
            }
        }
        Ok(searched)
    }

    /// The payments that a return names, by seq.
    fn named(&self, back: &Transaction<'_>) -> Vec<&Paid> {
        let legs = names(back)
            .filter_map(|name| self.legs.get(&name))
            .flatten()
            .filter(|paid| paid.is_named_by(back));
        let legs = legs.map(|paid| ((paid.seq, &paid.debited, &paid.credited, &paid.currency), &**paid));
        BTreeMap::from_iter(legs).into_values().collect()
    }

    /// All POSTs of the payment that this one belongs to, by seq.
    fn parts_of<'s>(&'s self, paid: &'s Paid) -> Vec<&'s Paid> {
        let legs = self.legs.get(strongest_reference(&paid.references)).filter(|_| paid.held.is_some());
        let mut parts =
            Vec::from_iter(legs.into_iter().flatten().filter(|it| it.is_part_of_same(paid)).map(Arc::as_ref));
        parts.dedup_by_key(|it| it.seq);
        if parts.is_empty() { vec![paid] } else { parts }
    }

    /// The only payment of which all that a return says is true. A held one comes as those of its POSTs that the return may mean.
    fn payment(&self, back: &Instruction<'_>) -> Result<Vec<&Paid>, Cause> {
        if self.lacks_dates && dates_of(back) == Some(all_dates()) {
            return Err(Cause::Undated);
        }
        match fitting(back, self.named(back), &back.part.rules.banks) {
            Err(Cause::NoPayment) if names(back).any(|name| self.without_legs.contains(&name)) => {
                Err(Cause::NotReturnable)
            }
            fitting => one_of(back, fitting?),
        }
    }
}

/// What each return is for. The result ends before a second return of a payment with several POSTs, whose shares depend on the outcome of
/// the first.
pub(crate) async fn find(books: &Books<'_>, returns: &[&Instruction<'_>]) -> Result<Vec<Found>, ClientError> {
    let single = Vec::from_iter(returns.iter().copied().filter(|back| back.returned.is_none()));
    let searched = search(books, &single).await?;
    let old_keys = returns.iter().map(|back| {
        let named = || {
            searched
                .named(back)
                .into_iter()
                .flat_map(|paid| searched.parts_of(paid))
                .map(|paid| paid.key.clone())
        };
        let keys = back
            .returned
            .map_or_else(|| Vec::from_iter(BTreeSet::from_iter(named())), |it| it.part_keys.clone());
        legacy::return_keys(back, &keys)
    });
    let old_keys = Vec::from_iter(old_keys);
    let old = books.attempts(old_keys.iter().flatten()).await?;
    let (mut found, mut divided) = (Vec::with_capacity(returns.len()), BTreeSet::new());
    for (back, keys) in returns.iter().zip(&old_keys) {
        let recorded = legacy::recorded_return(back, keys, &old);
        found.push(match (recorded, back.returned, searched.payment(back)) {
            (Some(stored), ..) => Found::Answer(Box::new(stored.clone())),
            (_, Some(division), _) => Found::Payment(division.clone()),
            (.., Err(cause)) => Found::Nothing(cause),
            (.., Ok(named)) => {
                let parts = searched.parts_of(named[0]);
                if parts.len() > 1 && !divided.insert(named[0].whole()) {
                    break;
                }
                let amount = back.amount.map_or(0, |amount| amount.minor_units);
                Found::Payment(
                    Payment::read(books, parts.into_iter().cloned().collect())
                        .await?
                        .divide(back, amount, &named),
                )
            }
        });
    }
    Ok(found)
}

/// The keys that an earlier release may have given a return's payment, which may be too old to have a claim.
fn old_keys(back: &Transaction<'_>, banks: &Banks) -> Vec<String> {
    let mut payers = BTreeSet::from([back.credited_agent, back.original.debtor_agent]);
    payers.extend(banks.account(back.credited_agent).into_iter().flat_map(|account| banks.names(account)));
    payers.retain(|payer| !payer.is_empty() && is_given(back.uetr));
    let of_type = |kind| payers.iter().map(move |payer| Key::by_uetr(kind, payer, back.uetr).old_stem());
    [MessageType::Pacs008, MessageType::Pacs009].into_iter().flat_map(of_type).collect()
}

fn all_dates() -> Dates {
    (BusinessDate::parse(FIRST_DATE), None)
}

/// The dates on which a return's payment is searched for, beside the recent ones. Its seq and its UETR need none.
fn dates_of(back: &Transaction<'_>) -> Option<Dates> {
    match back.original.date {
        // The date may be that of a POST, whose references lie in an earlier date.
        date @ Some(_) => Some((None, date)),
        None => (!is_given(back.uetr) && stated_seqs(back).next().is_none()).then(all_dates),
    }
}

fn searched_references<'a>(back: &Transaction<'a>) -> impl Iterator<Item = &'a str> {
    [back.uetr, back.tx_id, back.end_to_end_id].into_iter().filter(|reference| is_given(reference)).take(2)
}

/// The booked payments that the returns may mean.
async fn search(books: &Books<'_>, returns: &[&Instruction<'_>]) -> Result<Searched, ClientError> {
    let with_uetr = Vec::from_iter(returns.iter().copied().filter(|back| is_given(back.uetr)));
    let uetrs = Vec::from_iter(with_uetr.iter().map(|back| (back.uetr, back.credited_agent)));
    let mut entries = books.paid_by(uetrs).await?;
    let old_keys = Vec::from_iter(returns.iter().flat_map(|back| old_keys(back, &books.banks)));
    let old = books.attempts(old_keys.iter()).await?;
    entries.extend(old_keys.iter().flat_map(|key| old.of(key)).cloned());
    let known = BTreeSet::from_iter(entries.iter().map(|stored| stored.seq));
    let seqs = returns.iter().flat_map(|back| stated_seqs(back)).filter(|seq| !known.contains(seq));
    entries.extend(books.by_seqs(seqs).await?.into_values());

    let named = Searched::from_entries(books, entries.clone()).await?;
    // Another return's seq may have brought one of several payments that have this one's TxId.
    let is_lost = |back: &&&Instruction<'_>| {
        !named.payment(back).is_ok_and(|it| {
            (is_given(back.uetr) || stated_seqs(back).any(|seq| seq == it[0].seq))
                && it[0].held.is_none()
                && Label::of(&it[0].key) != Some(Label::Part)
        })
    };
    let lost = Vec::from_iter(returns.iter().filter(is_lost).map(|back| &back.transaction));
    if lost.is_empty() {
        return Ok(named);
    }
    // The cause of a rejection depends on who else has paid the UETR. The POSTs of a hold are searched for below.
    let holds = entries.iter().filter_map(|stored| booked_as(stored, Kind::Hold)?.references.as_ref());
    let held = BTreeSet::from_iter(holds.map(|references| references.uetr.as_str()));
    let unpaid = with_uetr.iter().filter(|back| !held.contains(back.uetr) && named.payment(back).is_err());
    let unpaid = Vec::from_iter(unpaid.map(|back| back.uetr.to_owned()));
    entries.extend(books.named(unpaid).await?);
    let recent = books.find(&references_of(&lost), (None, None)).await?;
    let (first, mut older, mut lacks_dates) =
        (BusinessDate::parse(&recent.period.from_date), BTreeMap::<_, Vec<_>>::new(), false);
    entries.extend(recent.entries);
    for (dates, back) in lost.iter().filter_map(|back| Some((dates_of(back)?, *back))) {
        older.entry(dates).or_default().push(back);
    }
    let is_searched =
        |(_, to): &Dates| to.is_some() && *to >= first || recent.period.dates.len() < DEFAULT_FIND_DATES;
    for (dates, returns) in older.into_iter().filter(|(dates, _)| !is_searched(dates)) {
        match books.find(&references_of(&returns), dates).await {
            Err(ClientError::Refused(_)) if dates == all_dates() => lacks_dates = true,
            found => entries.extend(found?.entries),
        }
    }
    let hold_key = |stored: &v1::StoredEntry| match booked_as(stored, Kind::Hold) {
        Some(hold) => Some(hold.key.clone()),
        None => booked_as(stored, Kind::Post).and(linked_key(stored)).map(str::to_owned),
    };
    let holds =
        books.named(Vec::from_iter(entries.iter().filter_map(hold_key).collect::<BTreeSet<_>>())).await?;
    let since = holds.iter().map(|hold| hold.accounting_date.clone()).min().unwrap_or_default();
    let keys = holds.iter().filter_map(hold_key).collect();
    entries.extend(linking_to(books.client, &books.journal, &keys, (&since, "")).await?);
    entries.extend(holds);
    Ok(Searched { lacks_dates, ..Searched::from_entries(books, entries).await? })
}

fn references_of<'a>(returns: &[&Transaction<'a>]) -> Vec<&'a str> {
    Vec::from_iter(BTreeSet::from_iter(returns.iter().flat_map(|back| searched_references(back))))
}

/// Whether a payment was made to a return's sender by its receiver. A bank that is not named stands for any, and so does a receiver without an
/// account.
pub(crate) fn is_between(back: &Transaction<'_>, paid: &Paid, banks: &Banks) -> bool {
    (back.debited_agent.is_empty() || banks.owns(back.debited_agent, &paid.credited))
        && has_paid(back, paid, banks)
}

fn has_paid(back: &Transaction<'_>, paid: &Paid, banks: &Banks) -> bool {
    banks.account(back.credited_agent).is_none() || banks.may_have_used(back.credited_agent, &paid.debited)
}

/// Those of the payments that a return names which are between its banks: at least one.
fn fitting<'p>(back: &Transaction<'_>, named: Vec<&'p Paid>, banks: &Banks) -> Result<Vec<&'p Paid>, Cause> {
    let (fitting, others): (Vec<_>, Vec<_>) =
        named.into_iter().partition(|paid| is_between(back, paid, banks));
    // A number that is meant as another reference may be the seq of any payment.
    let shares_bank = |it: &&Paid| {
        stated_seqs(back).next().is_none()
            && (has_paid(back, it, banks) || banks.owns(back.debited_agent, &it.debited))
    };
    if !fitting.is_empty() {
        Ok(fitting)
    } else if others.iter().any(shares_bank) {
        Err(Cause::NotPaid)
    } else {
        // Each step of a chain of banks has the same references, and this return's step may be yet to come.
        Err(Cause::NoPayment)
    }
}

/// The only one of some payments of which all that a return says is true, or at least one of its POSTs.
fn one_of<'p>(back: &Instruction<'_>, mut payments: Vec<&'p Paid>) -> Result<Vec<&'p Paid>, Cause> {
    let mut first_disagreement = None;
    payments.retain(|paid| {
        paid.disagreement(back).map(|cause| first_disagreement.get_or_insert(cause)).is_none()
    });
    let is_one =
        |parts: &[&Paid]| parts.first().is_some_and(|first| parts.iter().all(|it| it.is_part_of_same(first)));
    // What agrees with the return comes before what merely does not say.
    let (named, banks) = (back.original, &back.part.rules.banks);
    let preferences: [&dyn Fn(&Paid) -> bool; 2] = [
        &|paid| {
            paid.message_type(banks).is_some_and(|kind| named.message_type.starts_with(kind.name()))
                && is_given(back.uetr)
        },
        &|paid| is_given(named.message_id) && paid.references.message_id == named.message_id,
    ];
    for is_preferred in preferences {
        if !is_one(&payments) && payments.iter().any(|paid| is_preferred(paid)) {
            payments.retain(|paid| is_preferred(paid));
        }
    }
    match first_disagreement {
        _ if is_one(&payments) => Ok(payments),
        Some(cause) if payments.is_empty() => Err(cause),
        _ => Err(Cause::SeveralPayments),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::read::input::{example, example_instruction};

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
            let found = fitting(&back, vec![&paid()], &Banks::new(&accounts, "TERCET")).err();
            assert_eq!(found, cause, "{debited_agent} to {credited_agent}");
        }
    }

    #[test]
    fn a_return_means_the_seq_that_it_states_or_nothing() {
        let of = |seq, tx_id: &str, own: &str| {
            let (transaction_id, clearing_system_reference) = (tx_id.into(), own.into());
            let references =
                v1::References { transaction_id, clearing_system_reference, ..Default::default() };
            Paid {
                seq,
                key: format!("k{seq}"),
                debited: "a-1".into(),
                credited: "BBBBCNSH".into(),
                references,
                ..paid()
            }
        };
        let mut searched = Searched::default();
        for paid in [of(8, "T1", ""), of(9, "T2", ""), of(10, "T2", ""), of(11, "", ""), of(12, "T3", "8")] {
            for name in [paid.seq.to_string(), paid.references.transaction_id.clone()] {
                searched.legs.entry(name).or_default().push(paid.clone().into());
            }
        }
        for (tx_id, clearing_system_reference, expected) in [
            ("T1", "", Ok(8)),
            ("", "8", Ok(8)),
            ("T2", "8", Err(Cause::WrongReference)),
            ("T2", "10", Ok(10)),
            ("T2", "", Err(Cause::SeveralPayments)),
            ("T1", "77", Err(Cause::WrongReference)),
            ("TERCET-11", "", Ok(11)),
            ("TERCET-11", "8", Err(Cause::WrongReference)),
            ("T3", "8", Ok(12)),
        ] {
            let (debited_agent, credited_agent) = ("BBBBCNSH", "AAAACNBJ");
            let back =
                Transaction { tx_id, clearing_system_reference, debited_agent, credited_agent, ..example() };
            let found = searched.payment(&example_instruction(MessageType::Pacs004, "M", back));
            assert_eq!(found.map(|it| it[0].seq), expected, "{tx_id} {clearing_system_reference}");
        }
        let back =
            Transaction { debited_agent: "BBBBCNSH", credited_agent: "AAAACNBJ", uetr: "v", ..example() };
        let found = searched.payment(&example_instruction(MessageType::Pacs004, "M", back));
        assert_eq!(found.err(), Some(Cause::WrongReference), "the payment with its TxId lacks its UETR");
    }
}
