//! Makes the entry of a payment or a return, or says why none is sent.
//!
//! Invariants: an entry's first posting is its debit; but for its accounts, an entry depends only on its transaction and, for a return,
//! on the payment.

use tercet_iso20022::message::{Amount, Transaction};
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use super::calendar::Calendar;
use super::keys::share_key;
use super::payload;
use crate::import::causes::Cause;
use crate::import::paid::Division;
#[cfg(test)]
use crate::import::paid::Paid;
use crate::import::read::input::Instruction;

/// A request ends with the entry whose payload reaches this sum.
pub(crate) const PAYLOAD_BYTES: usize = 1 << 20;

/// Maximum number of entries of one return. They share a request, and each has the payload.
const MAX_SHARES: usize = 256;

/// The date and the amount of a transaction that may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) date: BusinessDate,
    /// The business date of its entry.
    pub(crate) entry_date: BusinessDate,
    pub(crate) amount: Amount,
}

impl Terms {
    /// Checks a transaction against the journal's business date and currencies.
    pub(crate) fn check(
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

    /// The same, with the transaction's objection and the operator's word.
    pub(crate) fn for_instruction(
        it: &Instruction<'_>,
        calendar: &Calendar,
        currencies: &[CurrencySpec],
    ) -> Result<Self, Cause> {
        match (Self::check(it, calendar, currencies), it.objection) {
            _ if it.fault.is_some() => Err(Cause::Fault),
            (Err(_), Some(cause)) => Err(cause),
            // Its date may have closed while it waited for the operator.
            (Ok(terms), _) if it.is_confirmed() => {
                Ok(Self { entry_date: calendar.today.unwrap_or(terms.entry_date), ..terms })
            }
            (terms, _) => terms,
        }
    }
}

/// An entry that is ready to be sent, but for its key.
#[derive(Debug, Clone)]
pub(crate) struct Draft<'a> {
    pub(crate) it: &'a Instruction<'a>,
    /// The date that it asks for.
    pub(crate) date: BusinessDate,
    pub(crate) entry: v1::Entry,
    /// The entries whose references it may use again.
    pub(crate) repeats: Vec<u64>,
    /// The other entries of a return that is divided among several POSTs.
    pub(crate) further: Vec<v1::Entry>,
    /// Whether it returns a payment that has several POSTs, and as in [`Division`].
    pub(crate) is_of_parts: bool,
    pub(crate) has_chosen_posts: bool,
    /// Whether the journal has refused it without a record, for a reason that other POSTs would not mend.
    pub(crate) is_refused: bool,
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
    fn new(it: &'a Instruction<'a>, date: BusinessDate, entry: v1::Entry) -> Self {
        let (repeats, further, is_of_parts, has_chosen_posts, is_refused) = Default::default();
        Self { it, date, entry, repeats, further, is_of_parts, has_chosen_posts, is_refused }
    }

    /// The PAYMENT of a transaction.
    pub(crate) fn of_payment(it: &'a Instruction<'a>, terms: Terms) -> Result<Self, Cause> {
        let [debited, credited] =
            [it.debited_agent, it.credited_agent].map(|bank| it.part.rules.banks.account(bank));
        let accounts = [debited.ok_or(Cause::UnknownPayer)?, credited.ok_or(Cause::UnknownPayee)?];
        let [instruction_id, end_to_end_id, transaction_id, uetr] =
            [it.instruction_id, it.end_to_end_id, it.tx_id, it.uetr].map(str::to_owned);
        let references =
            v1::References { instruction_id, end_to_end_id, transaction_id, uetr, ..Default::default() };
        Ok(Self::new(it, terms.date, entry(it, terms, accounts, references)))
    }

    /// The REVERSALs that return a payment. They have its references, by which banks know both, and the RtrId as the instruction's.
    pub(crate) fn of_return(
        back: &'a Instruction<'a>,
        terms: Terms,
        division: Division,
    ) -> Result<Self, Cause> {
        let mut shares = division.shares.iter().take(MAX_SHARES + 1).map(|(paid, share)| {
            let terms = Terms { amount: Amount { minor_units: *share, ..terms.amount }, ..terms };
            let references =
                v1::References { instruction_id: back.return_id.to_owned(), ..paid.references.clone() };
            let (key, content_hash) = (paid.key.clone(), paid.content_hash.clone());
            let link = Some(Box::new(v1::Link { relation: Relation::Returns.into(), key, content_hash }));
            v1::Entry {
                kind: Kind::Reversal.into(),
                link,
                ..entry(back, terms, [&paid.credited, &paid.debited], references)
            }
        });
        let (first, (paid, _)) = shares.next().zip(division.shares.first()).ok_or(Cause::NoPayment)?;
        let (rules, most) = (&back.part.rules, MAX_SHARES.min(PAYLOAD_BYTES / first.payload.len().max(1)));
        let returner = rules.banks.owner(&paid.credited);
        let bar = [
            rules.forbids(&returner).then_some(Cause::OtherSender),
            division.repetition,
            division.shares.iter().any(|(paid, _)| paid.moves_wallet).then_some(Cause::OfWallet),
            paid.is_payer_unknown.then_some(Cause::PayerUnknown),
            (division.shares.len() > most).then_some(Cause::NotDivisible),
        ];
        bar.into_iter().flatten().next().map_or(Ok(()), Err)?;
        Ok(Self {
            further: shares.collect(),
            is_of_parts: division.is_of_parts,
            has_chosen_posts: division.has_chosen_posts,
            repeats: division.compared,
            ..Self::new(back, terms.date, first)
        })
    }

    /// What is appended for it under a key, all or nothing.
    pub(crate) fn entries(&self, key: &str) -> Vec<v1::Entry> {
        let further = self.further.iter().map(|entry| {
            let post_key = entry.link.as_ref().map_or("", |link| &link.key);
            v1::Entry { key: share_key(key, post_key), ..entry.clone() }
        });
        std::iter::once(v1::Entry { key: key.to_owned(), ..self.entry.clone() }).chain(further).collect()
    }

    /// Whether it needs a request of its own.
    pub(crate) fn goes_alone(&self) -> bool {
        self.is_of_parts || !self.repeats.is_empty()
    }
}

/// The terms of a transaction that is booked on its own date.
#[cfg(test)]
pub(crate) fn example_terms(it: &Transaction<'_>) -> Terms {
    Terms { date: it.date.unwrap(), entry_date: it.date.unwrap(), amount: it.amount.unwrap() }
}

/// The draft of a payment between the example banks.
#[cfg(test)]
pub(crate) fn example_draft<'a>(
    kind: tercet_iso20022::message::MessageType,
    message_id: &str,
    payment: Transaction<'a>,
) -> Draft<'a> {
    let it = Box::leak(Box::new(crate::import::read::input::example_instruction(kind, message_id, payment)));
    Draft::of_payment(it, example_terms(it)).unwrap()
}

/// The draft of a return that gives back an amount of one entry.
#[cfg(test)]
pub(crate) fn example_return(back: Instruction<'_>, paid: Paid, amount: i64) -> Draft<'_> {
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

    use super::*;
    use crate::import::read::input::{example, example_instruction};

    #[test]
    fn a_past_date_is_for_the_journal_to_judge_and_a_future_one_waits() {
        let cause = |today, digits| {
            let calendar = Calendar { today: BusinessDate::parse(today), ..Calendar::default() };
            Terms::check(&example(), &calendar, &[CurrencySpec { code: *b"CNY", digits }]).err()
        };
        assert_eq!(cause("2026-01-05", 2), None);
        assert_eq!(cause("2026-02-01", 2), None);
        assert_eq!(cause("2026-01-04", 2), Some(Cause::FutureDate));
        assert_eq!(cause("2026-01-05", 3), Some(Cause::OtherDigits));
    }

    #[test]
    fn a_return_pays_back_between_the_accounts_of_its_payment() {
        let paid = Paid { key: "p".into(), debited: "a-2".into(), credited: "b-1".into(), ..Paid::default() };
        let back = Transaction { clearing_system_reference: "C", ..example() };
        let Draft { entry, .. } =
            example_return(example_instruction(MessageType::Pacs004, "M", back), paid, 100);
        let postings: Vec<_> = entry.postings.iter().map(|it| (&*it.account, it.side(), it.amount)).collect();
        assert_eq!(postings, [("b-1", Side::Debit, 100), ("a-2", Side::Credit, 100)]);
        assert_eq!(entry.kind(), Kind::Reversal);
        assert_eq!(entry.references.unwrap().clearing_system_reference, "C");
    }
}
