//! Makes the entry of a payment or a return, or says why none is sent.
//!
//! Invariants: an entry's first posting is its debit; but for its accounts, an entry depends only on its transaction and, for a return,
//! on the payment.

use tercet_iso20022::message::MessageType;
use tercet_iso20022::message::{Amount, Transaction};
use tercet_ledger::payment::Party;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use super::calendar::Calendar;
use super::causes::Cause;
use super::details::{self, Details};
use super::input::{Instruction, Part};
use super::keys::{Key, Mark, is_given};
use super::paid::{Division, Paid};
use super::payload::{self, asked_date};
use super::repetitions::{self, Fingerprints, Likeness};
use crate::participants::{Banks, bank_name};

/// A request ends with the entry whose payload reaches this sum.
pub(super) const PAYLOAD_BYTES: usize = 1 << 20;

/// Maximum number of entries of one return. They share a request, and each has the payload.
const MAX_SHARES: usize = 256;

/// The date and the amount of a transaction that may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Terms {
    pub(super) date: BusinessDate,
    /// The business date of its entry.
    pub(super) entry_date: BusinessDate,
    pub(super) amount: Amount,
}

impl Terms {
    /// Checks a transaction against the journal's business date and currencies.
    pub(super) fn of(
        it: &Transaction<'_>,
        calendar: &Calendar,
        currencies: &[CurrencySpec],
    ) -> Result<Self, Cause> {
        let (None, Some(date), Some(amount)) = (&it.fault, it.date, it.amount) else {
            return Err(Cause::Fault);
        };
        let has_other_digits = |it: &CurrencySpec| it.code == amount.currency.code && *it != amount.currency;
        if Some(date) > calendar.today {
            Err(Cause::FutureDate)
        } else if currencies.iter().any(has_other_digits) {
            Err(Cause::OtherDigits)
        } else {
            Ok(Self { date, entry_date: calendar.entry_date(date), amount })
        }
    }
}

/// The keys that depend on a transaction. Like all keys, their bytes never change.
impl Key {
    /// The key of a payment that has neither. With the position 0, that of its message as a whole.
    pub(super) fn by_position(part: &Part<'_>, payer: &str, date: BusinessDate, position: usize) -> Self {
        Self::of(&[
            part.kind.name(),
            &bank_name(payer),
            "message",
            &date.to_string(),
            &part.id,
            &position.to_string(),
        ])
    }

    /// The key of a payment, if `payer` is taken to pay it. The row of a table has no `MsgId`.
    pub(super) fn of_payment(payment: &Instruction<'_>, payer: &str, date: BusinessDate) -> Self {
        if !payment.uetr.is_empty() {
            Self::by_uetr(payment.part.kind, payer, payment.uetr)
        } else if is_given(payment.tx_id) || payment.part.id.is_empty() {
            Self::by_tx_id(payment.part.kind, payer, date, payment.tx_id)
        } else {
            Self::by_position(payment.part, payer, date, payment.position)
        }
    }

    /// The key of a return of the payment that is booked under `payment_key`. The payments of a group return have no positions in it.
    pub(super) fn of_return(payment_key: &str, back: &Instruction<'_>) -> Self {
        let kind = MessageType::Pacs004.name();
        if is_given(back.return_id) {
            return Self::of(&[kind, payment_key, "return", back.return_id]);
        }
        let is_of_group =
            back.returned.is_some() || back.part.message().is_some_and(|it| it.group_return().is_some());
        let position = if is_of_group { 0 } else { back.position };
        Self::of(&[kind, payment_key, "message", &back.part.id, &position.to_string()])
    }
}

/// An entry that is ready to be sent.
#[derive(Debug, Clone)]
pub(super) struct Draft<'a> {
    pub(super) it: &'a Instruction<'a>,
    /// The date that it asks for.
    pub(super) date: BusinessDate,
    pub(super) entry: v1::Entry,
    pub(super) key: Key,
    /// The key that it has if the bank that the file names first was taken to pay.
    pub(super) former_key: Option<Key>,
    /// From 1. The entry has the key of this attempt.
    pub(super) attempt: u8,
    pub(super) marks: [Option<Mark>; 2],
    /// The seq of the claim on this attempt's key.
    pub(super) claim: Option<u64>,
    /// Why it must not be sent. If the journal has it all the same, it is known.
    pub(super) bar: Option<Cause>,
    /// Those by which a payment that looks like it holds it back.
    pub(super) prints: Fingerprints,
    /// The entry that may be the same transaction.
    pub(super) similar: Option<Likeness>,
    /// The entries whose references it may use again.
    pub(super) repeats: Vec<u64>,
    /// Empty for a payment.
    pub(super) division: Division,
    /// The other entries of a return that is divided among several POSTs. [`Draft::entries`] gives them their keys.
    pub(super) further: Vec<v1::Entry>,
}

fn entry(
    it: &Instruction<'_>,
    terms: Terms,
    [debited, credited]: [&str; 2],
    references: v1::References,
) -> v1::Entry {
    let posting = |account: &str, side: Side| v1::Posting {
        account: account.to_owned(),
        side: side.into(),
        amount: terms.amount.minor_units,
        currency: terms.amount.currency.code_text(),
    };
    let (message_id, clearing_system_reference) =
        (it.part.id.clone(), it.clearing_system_reference.to_owned());
    v1::Entry {
        kind: Kind::Payment.into(),
        business_date: terms.entry_date.to_string(),
        postings: vec![posting(debited, Side::Debit), posting(credited, Side::Credit)],
        references: Some(v1::References { message_id, clearing_system_reference, ..references }),
        payload: payload::of_transaction(it, Some(terms.date).filter(|date| *date != terms.entry_date))
            .into(),
        ..v1::Entry::default()
    }
}

impl<'a> Draft<'a> {
    fn new(it: &'a Instruction<'a>, date: BusinessDate, key: Key, entry: v1::Entry) -> Self {
        let (marks, entry) = (marks(&entry, &it.part.rules.banks), v1::Entry { key: key.text(1), ..entry });
        let (former_key, claim, similar, repeats, division, further) = Default::default();
        let prints = repetitions::of_entry(&entry, &it.part.rules.banks)
            .map(|print| print.filter(|it| it.shared.holds_back()));
        Self {
            prints,
            it,
            date,
            entry,
            key,
            former_key,
            attempt: 1,
            marks,
            claim,
            bar: it.objection,
            similar,
            repeats,
            division,
            further,
        }
    }

    /// The PAYMENT of a transaction.
    pub(super) fn of_payment(it: &'a Instruction<'a>, terms: Terms) -> Result<Self, Cause> {
        let banks = &it.part.rules.banks;
        let [debited, credited] = [it.debited_agent, it.credited_agent].map(|bank| banks.account(bank));
        let unknown = debited.ok_or(Cause::UnknownPayer).and(credited.ok_or(Cause::UnknownPayee)).err();
        let bar = it.objection.or(unknown);
        let may_be_known = || it.addressed.iter().all(|bank| banks.may_have_entries(bank));
        if let Some(cause) = bar.filter(|_| unknown.is_some() && !may_be_known()) {
            return Err(cause);
        }
        let [instruction_id, end_to_end_id, transaction_id, uetr] =
            [it.instruction_id, it.end_to_end_id, it.tx_id, it.uetr].map(str::to_owned);
        let references =
            v1::References { instruction_id, end_to_end_id, transaction_id, uetr, ..Default::default() };
        let entry = entry(it, terms, [debited, credited].map(Option::unwrap_or_default), references);
        let key = |payer| Key::of_payment(it, payer, terms.date);
        let former_key =
            (it.addressed[0] != it.debited_agent && may_be_known()).then(|| key(it.addressed[0]));
        Ok(Self { bar, former_key, ..Self::new(it, terms.date, key(it.debited_agent), entry) })
    }

    /// The REVERSALs that return a payment. They have its references, by which banks know both, and the RtrId as the instruction's.
    pub(super) fn of_return(
        back: &'a Instruction<'a>,
        terms: Terms,
        division: Division,
    ) -> Result<Self, Cause> {
        let mut shares = division.shares.iter().take(MAX_SHARES + 1).map(|(paid, share)| {
            let terms = Terms { amount: Amount { minor_units: *share, ..terms.amount }, ..terms };
            let references =
                v1::References { instruction_id: back.return_id.to_owned(), ..paid.references.clone() };
            let Paid { key, content_hash, .. } = paid.clone();
            let link = Some(Box::new(v1::Link { relation: Relation::Returns.into(), key, content_hash }));
            v1::Entry {
                kind: Kind::Reversal.into(),
                link,
                ..entry(back, terms, [&paid.credited, &paid.debited], references)
            }
        });
        let (first, (paid, _)) = shares.next().zip(division.shares.first()).ok_or(Cause::NoPayment)?;
        let returner = back.part.rules.banks.owner(&paid.credited);
        let objection = back.part.rules.forbids(&returner).then_some(Cause::OtherSender).or(back.objection);
        if back.part.rules.is_stranger_to(&returner) {
            return Err(Cause::OtherSender);
        } else if let Some(cause) =
            division.duplicate.filter(|it| it.doubt().is_none() || !back.is_confirmed())
        {
            return Err(objection.unwrap_or(cause));
        }
        let most = MAX_SHARES.min(PAYLOAD_BYTES / first.payload.len().max(1));
        let bar = objection.or(paid.disagreement(back));
        let bar =
            bar.or(division.shares.iter().any(|(paid, _)| paid.moves_wallet).then_some(Cause::OfWallet));
        let bar = bar.or(paid.is_payer_unknown.then_some(Cause::PayerUnknown));
        let bar = bar.or((division.shares.len() > most).then_some(Cause::NotDivisible));
        let draft =
            Self::new(back, terms.date, division.key.unwrap_or(Key::of_return(&paid.key, back)), first);
        // All returns without RtrId of one held payment and amount claim this mark.
        let amount = terms.amount.minor_units.to_string();
        let unnamed = |first: &Paid| Mark::of(&[&["unnamed return", &amount], &first.whole()[..]].concat());
        let marks = [draft.marks[0], division.unnamed.as_ref().map(unnamed)];
        Ok(Self {
            bar,
            marks,
            further: shares.collect(),
            similar: division.similar.map(Likeness::Similar),
            division,
            ..draft
        })
    }

    /// What is appended for it, all or nothing.
    pub(super) fn entries(&self) -> impl Iterator<Item = v1::Entry> {
        let further = self.further.iter().map(|entry| {
            let post_key = entry.link.as_ref().map_or("", |link| &link.key);
            v1::Entry { key: Key::of_share(&self.entry.key, post_key).text(1), ..entry.clone() }
        });
        std::iter::once(self.entry.clone()).chain(further)
    }

    /// Compares its customers with those of an entry.
    pub(super) fn details(&self, entry: &v1::Entry) -> Details {
        details::compare(self.it.xml, self.it.part.columns(), entry)
    }

    /// The same for the entry that has its own key.
    pub(super) fn own_details(&self, entry: &v1::Entry) -> Details {
        details::compare_own(self.it.xml, self.it.part.columns(), entry)
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = Mark> + Clone + use<> {
        self.marks.into_iter().flatten()
    }

    /// Gives it the key of an attempt. Another key needs another claim.
    pub(super) fn set_attempt(&mut self, attempt: u8) {
        if attempt != self.attempt {
            (self.attempt, self.claim, self.entry.key) = (attempt, None, self.key.text(attempt));
        }
    }
}

/// The marks of an imported entry.
pub(super) fn marks(entry: &v1::Entry, banks: &Banks) -> [Option<Mark>; 2] {
    let (Some(ids), Some(debit)) = (&entry.references, entry.postings.first()) else { return [None; 2] };
    if let Some(link) = &entry.link {
        return [Some(Mark::of(&["return", &link.key, &debit.amount.to_string()])), None];
    }
    Mark::of_payment(&banks.family(&debit.account), asked_date(entry), ids)
}

/// The mark by which a program's return is found, whatever its amount is.
pub(super) fn mark_of_return(entry: &v1::Entry) -> Option<Mark> {
    let link = entry.link.as_ref().filter(|link| link.relation() == Relation::Returns)?;
    Some(Mark::of(&["returned", &link.key]))
}

/// The marks of a program's entry. They are those that its transaction would have in a file.
pub(super) fn marks_of_program(entry: &v1::Entry, banks: &Banks) -> Vec<Mark> {
    let is_payment = matches!(entry.kind(), Kind::Payment | Kind::Hold | Kind::Post);
    let Some(ids) = entry.references.as_ref().filter(|_| is_payment) else {
        return Vec::from_iter(mark_of_return(entry));
    };
    let of_payer = |payer: &Party<'_>| Mark::of_payment(&banks.family(payer.account), asked_date(entry), ids);
    banks.parties(entry).payers.iter().flat_map(of_payer).flatten().collect()
}

/// The terms of a transaction that is booked on its own date.
#[cfg(test)]
pub(super) fn example_terms(it: &Transaction<'_>) -> Terms {
    Terms { date: it.date.unwrap(), entry_date: it.date.unwrap(), amount: it.amount.unwrap() }
}

/// The draft of a payment between the example banks.
#[cfg(test)]
pub(super) fn example_draft<'a>(
    kind: tercet_iso20022::message::MessageType,
    message_id: &str,
    payment: Transaction<'a>,
) -> Draft<'a> {
    let it = Box::leak(Box::new(super::input::example_instruction(kind, message_id, payment)));
    Draft::of_payment(it, example_terms(it)).unwrap()
}

/// The draft of a return that gives back an amount of one entry.
#[cfg(test)]
pub(super) fn example_return(back: Instruction<'_>, paid: Paid, amount: i64) -> Draft<'_> {
    let back = Box::leak(Box::new(back));
    Draft::of_return(
        back,
        example_terms(back),
        Division { shares: vec![(paid, amount)], ..Division::default() },
    )
    .unwrap()
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::MessageType;

    use super::super::input::{example, example_instruction};
    use super::*;

    #[test]
    fn a_past_date_is_for_the_journal_to_judge_and_a_future_one_waits() {
        let cause = |today, digits| {
            let calendar = Calendar { today: BusinessDate::parse(today), ..Calendar::default() };
            Terms::of(&example(), &calendar, &[CurrencySpec { code: *b"CNY", digits }]).err()
        };
        assert_eq!(cause("2026-01-05", 2), None);
        assert_eq!(cause("2026-02-01", 2), None);
        assert_eq!(cause("2026-01-04", 2), Some(Cause::FutureDate));
        assert_eq!(cause("2026-01-05", 3), Some(Cause::OtherDigits));
    }

    #[test]
    fn a_payment_of_an_unknown_bank_is_at_most_looked_up() {
        let (a, b) = ("AAAACNBJ", "BBBBCNSH");
        let key_of_a = example_draft(MessageType::Pacs008, "M", example()).key;
        // The first agent that it names, its banks, and its bar and former key.
        for (first, debited_agent, credited_agent, expected) in [
            (a, a, b, Ok((None, None))),
            ("Z", "Z", b, Err(Cause::UnknownPayer)),
            (a, a, "Z", Err(Cause::UnknownPayee)),
            (a, a, "CITIBANKLDN", Ok((Some(Cause::UnknownPayee), None))),
            (a, "Z", b, Ok((Some(Cause::UnknownPayer), Some(key_of_a)))),
            ("TERCET", a, b, Ok((None, None))),
        ] {
            let mut it = example_instruction(
                MessageType::Pacs008,
                "M",
                Transaction { debited_agent, credited_agent, ..example() },
            );
            it.addressed[0] = first;
            let draft = Draft::of_payment(&it, example_terms(&it));
            assert_eq!(draft.map(|it| (it.bar, it.former_key)), expected, "{it:?}");
        }
    }

    #[test]
    fn a_return_pays_back_between_the_accounts_of_its_payment_and_keeps_its_bar() {
        let paid = Paid { key: "p".into(), debited: "a-2".into(), credited: "b-1".into(), ..Paid::default() };
        let back = Transaction { clearing_system_reference: "C", ..example() };
        let back = Instruction {
            objection: Some(Cause::OtherSender),
            ..example_instruction(MessageType::Pacs004, "M", back)
        };
        let Draft { entry, bar, marks, .. } = example_return(back.clone(), paid, 100);
        let postings: Vec<_> = entry.postings.iter().map(|it| (&*it.account, it.side(), it.amount)).collect();
        assert_eq!(postings, [("b-1", Side::Debit, 100), ("a-2", Side::Credit, 100)]);
        assert_eq!((entry.kind(), bar), (Kind::Reversal, back.objection));
        assert_eq!(marks, [Some(Mark::of(&["return", "p", "100"])), None]);
        assert_eq!(entry.references.unwrap().clearing_system_reference, "C");
    }

    #[test]
    fn the_keys_of_a_group_return_do_not_depend_on_the_order_of_its_payments() {
        let (paid, division) = (Paid::default(), Division::default());
        let key = |position, returned| {
            let back = example_instruction(MessageType::Pacs004, "M", Transaction { position, ..example() });
            example_return(Instruction { returned, ..back }, paid.clone(), 100).key
        };
        assert_eq!(key(1, Some(&division)), key(2, Some(&division)));
        assert_ne!(key(1, None), key(2, None));
    }
}
