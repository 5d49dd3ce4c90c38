//! Makes the entry of a payment or a return, or says why none is sent.
//!
//! Invariants: an entry's first posting is its debit; but for its accounts, an entry depends only on its transaction and, for a return,
//! on the payment.

use bytes::Bytes;
use tercet_iso20022::message::{Amount, MessageType, Transaction};
use tercet_proto::canonical::{BusinessDate, CurrencySpec, sha256};
use tercet_proto::limits::MAX_PAYLOAD_BYTES;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use super::calendar::Calendar;
use super::columns::Columns;
use super::held::Unnamed;
use super::input::Instruction;
use super::keys::{Key, Mark};
use super::originals::{ASKED_DATE, Paid, asked_date, transaction_xml};
use super::payload::{Kept, Payload, stand_in};
use super::verdict::Cause;
use crate::participants::Banks;

/// Maximum number of entries of one return. They share a request, and each has the payload.
const MAX_SHARES: usize = 16;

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
        transaction: &Transaction<'_>,
        calendar: &Calendar,
        currencies: &[CurrencySpec],
    ) -> Result<Self, Cause> {
        let (None, Some(date), Some(amount)) = (&transaction.fault, transaction.date, transaction.amount)
        else {
            return Err(Cause::Fault);
        };
        if Some(date) > calendar.today {
            Err(Cause::FutureDate)
        } else if currencies
            .iter()
            .any(|known| known.code == amount.currency.code && *known != amount.currency)
        {
            Err(Cause::OtherDigits)
        } else {
            Ok(Self { date, entry_date: calendar.entry_date(date), amount })
        }
    }
}

/// An entry that is ready to be sent.
#[derive(Debug, Clone)]
pub(super) struct Draft<'a> {
    pub(super) kind: MessageType,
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
    /// Its element, or the other columns of its row, whatever the journal keeps of them.
    pub(super) text: &'a str,
    /// The other columns of its table. None: it is no row.
    pub(super) columns: Option<&'a Columns>,
    /// Whether a changed row counts as the booked payment unless it certainly has another customer.
    pub(super) assumes_same_customers: bool,
    /// Whether its date is only that on which its message was made.
    pub(super) is_date_of_creation: bool,
    /// Whether the operator has said that it repeats nothing.
    pub(super) is_confirmed: bool,
    /// The first date on which 0.3.0 may have imported it.
    pub(super) sent_on: BusinessDate,
    /// The seq of a program's entry that may be the same transaction.
    pub(super) similar: Option<u64>,
    /// The seqs of the returns that it was compared with as a whole. Comparing its first share with them would mislead.
    pub(super) compared: Vec<u64>,
    pub(super) unnamed: Option<Unnamed>,
    /// Whether it is a return that might fit other POSTs of its payment, if the journal finds too little left of these.
    pub(super) has_chosen_posts: bool,
    /// In a journal with unique references: the payments of the other message type that have its UETR.
    pub(super) repeats: Vec<u64>,
    /// The `instruction_id` of the payment that it returns.
    pub(super) returned_instruction_id: String,
    /// The date that it asks for.
    pub(super) date: BusinessDate,
    /// The paying and the receiving bank as the file names them, and the bank to which the file is addressed.
    pub(super) payer: &'a str,
    pub(super) payee: &'a str,
    pub(super) addressee: &'a str,
    pub(super) entry: v1::Entry,
    /// The other entries of a return that is divided among several POSTs. [`Draft::entries`] gives them their keys.
    pub(super) further: Vec<v1::Entry>,
}

impl<'a> Draft<'a> {
    /// The PAYMENT of a transaction.
    pub(super) fn of_payment(
        kind: MessageType,
        message_id: &str,
        payment: &Instruction<'a>,
        terms: Terms,
        banks: &Banks,
    ) -> Result<Self, Cause> {
        let [debited, credited] =
            [payment.debited_agent, payment.credited_agent].map(|bank| banks.account(bank));
        let unknown = debited.ok_or(Cause::UnknownPayer).and(credited.ok_or(Cause::UnknownPayee)).err();
        let bar = payment.objection.or(unknown);
        let may_be_known = || payment.addressed.iter().all(|bank| banks.may_have_entries(bank));
        if let Some(cause) = bar.filter(|_| unknown.is_some() && !may_be_known()) {
            return Err(cause);
        }
        let references = v1::References {
            message_id: message_id.to_owned(),
            instruction_id: payment.instruction_id.to_owned(),
            end_to_end_id: payment.end_to_end_id.to_owned(),
            transaction_id: payment.tx_id.to_owned(),
            clearing_system_reference: payment.clearing_system_reference.to_owned(),
            uetr: payment.uetr.to_owned(),
        };
        let key = |payment: &Transaction<'_>| Key::of_payment(kind, message_id, payment, terms.date);
        let accounts = [debited, credited].map(Option::unwrap_or_default);
        let mut draft = Self::new(kind, key(payment), payment, terms, accounts, references);
        let [debited_agent, _] = payment.addressed;
        if debited_agent != payment.debited_agent && may_be_known() {
            draft.former_key = Some(key(&Transaction { debited_agent, ..payment.transaction.clone() }));
        }
        Ok(Self { bar, marks: marks(&draft.entry, banks), ..draft })
    }

    /// The REVERSAL that returns a payment. It has the payment's references, by which banks know both, and its RtrId as the instruction's.
    pub(super) fn of_return(
        message_id: &str,
        back: &Instruction<'a>,
        terms: Terms,
        paid: &Paid,
        banks: &Banks,
    ) -> Self {
        let references = v1::References {
            message_id: message_id.to_owned(),
            instruction_id: back.return_id.to_owned(),
            clearing_system_reference: back.clearing_system_reference.to_owned(),
            ..paid.references.clone()
        };
        // The payments of a group return have no positions in it.
        let position = if back.returned.is_some() { 0 } else { back.position };
        let key =
            Key::of_return(&paid.key, message_id, &Transaction { position, ..back.transaction.clone() });
        let mut draft =
            Self::new(MessageType::Pacs004, key, back, terms, [&paid.credited, &paid.debited], references);
        draft.returned_instruction_id.clone_from(&paid.references.instruction_id);
        draft.entry.set_kind(Kind::Reversal);
        draft.entry.link = Some(Box::new(v1::Link {
            relation: Relation::Returns.into(),
            key: paid.key.clone(),
            content_hash: paid.content_hash.clone(),
        }));
        Self { bar: back.objection, marks: marks(&draft.entry, banks), ..draft }
    }

    fn new(
        kind: MessageType,
        key: Key,
        transaction: &Instruction<'a>,
        Terms { date, entry_date, amount }: Terms,
        [debited, credited]: [&str; 2],
        references: v1::References,
    ) -> Self {
        let posting = |account: &str, side: Side| v1::Posting {
            account: account.to_owned(),
            side: side.into(),
            amount: amount.minor_units,
            currency: amount.currency.code_text(),
        };
        let mut payload = transaction.payload().into_owned();
        if entry_date != date {
            let noted = ASKED_DATE.join(&date.to_string()).into_bytes();
            let fits = noted.len() + payload.len() <= MAX_PAYLOAD_BYTES;
            payload = [noted, if fits { payload } else { sha256(&payload).to_vec() }].concat();
        }
        let entry = v1::Entry {
            key: key.text(1),
            kind: Kind::Payment.into(),
            business_date: entry_date.to_string(),
            postings: vec![posting(debited, Side::Debit), posting(credited, Side::Credit)],
            references: Some(references),
            payload: Bytes::from(payload),
            ..v1::Entry::default()
        };
        let (payer, payee, addressee) =
            (transaction.debited_agent, transaction.credited_agent, transaction.addressed[1]);
        Self {
            kind,
            key,
            former_key: None,
            attempt: 1,
            marks: [None; 2],
            claim: None,
            bar: None,
            text: transaction.xml,
            columns: transaction.columns,
            assumes_same_customers: false,
            is_date_of_creation: transaction.is_date_of_creation,
            is_confirmed: false,
            sent_on: date,
            similar: None,
            compared: Vec::new(),
            unnamed: None,
            has_chosen_posts: false,
            repeats: Vec::new(),
            returned_instruction_id: String::new(),
            date,
            payer,
            payee,
            addressee,
            entry,
            further: Vec::new(),
        }
    }

    /// What is appended for it, all or nothing.
    pub(super) fn entries(&self) -> impl Iterator<Item = v1::Entry> {
        let further = self.further.iter().map(|entry| {
            let post_key = entry.link.as_ref().map_or("", |link| &link.key);
            v1::Entry { key: Key::of_share(&self.entry.key, post_key).text(1), ..entry.clone() }
        });
        std::iter::once(self.entry.clone()).chain(further)
    }

    /// Adds the further shares of a return. Delivery finds a withheld text by its amount, which no share has.
    pub(super) fn add_shares(&mut self, shares: impl Iterator<Item = Self>, payload: Option<Payload>) {
        self.further.extend(shares.map(|share| share.entry));
        let is_withheld = payload.is_some_and(|kept| kept != Payload::Full && !self.text.is_empty())
            || matches!(Kept::of(transaction_xml(&self.entry)), Kept::Withheld { .. });
        if self.further.len() >= MAX_SHARES || is_withheld && !self.further.is_empty() {
            self.bar.get_or_insert(Cause::NotDivisible);
        }
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = Mark> + Clone + use<> {
        self.marks.into_iter().flatten()
    }

    /// Why it is rejected if another entry has booked its transaction.
    pub(super) fn as_duplicate(&self) -> Cause {
        let has_id =
            self.entry.references.as_ref().is_some_and(|ids| super::keys::is_given(&ids.instruction_id));
        match self.entry.link {
            None => Cause::Twin,
            Some(_) if has_id => Cause::ReturnedById,
            Some(_) => Cause::ReturnedAlike,
        }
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

/// Takes a transaction's text out of its draft, if that is asked for. Of a row, nothing is kept unless that is asked for.
pub(super) fn withhold(draft: &mut Draft<'_>, asked: Option<Payload>) {
    let is_row = draft.entry.references.as_ref().is_some_and(|ids| ids.message_id.is_empty());
    let nothing = || (is_row && asked.is_none() && !draft.text.is_empty()).then(String::new);
    let Some(note) = stand_in(draft.kind, asked, draft.text).or_else(nothing) else { return };
    let date = &draft.entry.payload[..draft.entry.payload.len() - transaction_xml(&draft.entry).len()];
    draft.entry.payload = [date, note.as_bytes()].concat().into();
}

/// The terms of a transaction that is booked on its own date.
#[cfg(test)]
pub(super) fn example_terms(it: &Transaction<'_>) -> Terms {
    Terms { date: it.date.unwrap(), entry_date: it.date.unwrap(), amount: it.amount.unwrap() }
}

/// The draft of a payment between the example banks.
#[cfg(test)]
pub(super) fn example_draft<'a>(kind: MessageType, message_id: &str, payment: Transaction<'a>) -> Draft<'a> {
    let (terms, banks) = (example_terms(&payment), crate::participants::example_banks());
    Draft::of_payment(kind, message_id, &Instruction::plain(payment), terms, &banks).unwrap()
}

#[cfg(test)]
mod tests {
    use super::super::held::Division;
    use super::super::input::example;
    use super::*;
    use crate::participants::example_banks;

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
            let mut it = Instruction::plain(Transaction { debited_agent, credited_agent, ..example() });
            it.addressed[0] = first;
            let draft =
                Draft::of_payment(MessageType::Pacs008, "M", &it, example_terms(&it), &example_banks());
            assert_eq!(draft.map(|it| (it.bar, it.former_key)), expected, "{it:?}");
        }
    }

    #[test]
    fn a_return_pays_back_between_the_accounts_of_its_payment_and_keeps_its_bar() {
        let paid = Paid { key: "p".into(), debited: "a-2".into(), credited: "b-1".into(), ..Paid::default() };
        let back = Transaction { clearing_system_reference: "C", ..example() };
        let back = Instruction { objection: Some(Cause::OtherSender), ..Instruction::plain(back) };
        let Draft { entry, bar, marks, .. } =
            Draft::of_return("M", &back, example_terms(&back), &paid, &example_banks());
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
            let back = Instruction { returned, ..Instruction::plain(Transaction { position, ..example() }) };
            Draft::of_return("M", &back, example_terms(&back), &paid, &example_banks()).key
        };
        assert_eq!(key(1, Some(&division)), key(2, Some(&division)));
        assert_ne!(key(1, None), key(2, None));
    }
}
