//! Notices a payment that is no duplicate by the rules, although it looks like an earlier one. Pure.
//!
//! Invariant: this never rejects a payment, because banks may use these references again. It waits for the operator.

use std::hash::{DefaultHasher, Hash, Hasher};

use tercet_proto::canonical::BusinessDate;
use tercet_proto::v1;

use super::input::Instruction;
use super::keys::{Mark, is_given};
use super::payload::asked_date;
use crate::participants::Banks;

/// What two payments between the same banks share beside their amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Shared {
    InstructionIds,
    MessageAndId,
    DateAndTxId,
}

impl Shared {
    /// Whether the later payment waits for the operator. The duplicate rules themselves tell two payments with one TxId apart, or reject one.
    pub(super) const fn holds_back(self) -> bool {
        !matches!(self, Self::DateAndTxId)
    }

    pub(super) const fn words(self) -> &'static str {
        match self {
            Self::InstructionIds => "the same InstrId, EndToEndId and amount, in another message",
            Self::MessageAndId => "the same MsgId, reference and amount, on another date",
            Self::DateAndTxId => "the same date, TxId and amount, with another UETR",
        }
    }
}

/// A booked entry that may be the same transaction as a draft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Likeness {
    /// A program's entry with this seq.
    Similar(u64),
    /// The imported payment with this seq.
    Repeats(u64, Shared),
}

/// A hash of what is shared, and one of what has to differ, or the duplicate rules would have decided. They are never stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint {
    pub(super) shared: Shared,
    pub(super) same: u64,
    other: u64,
}

impl Fingerprint {
    pub(super) fn repeats(self, earlier: Self) -> bool {
        self.same == earlier.same && self.other != earlier.other
    }

    pub(super) const fn mark(self) -> Mark {
        let [a, b, c, d, e, ..] = self.same.to_le_bytes();
        Mark([a, b, c, d, e])
    }
}

pub(super) type Fingerprints = [Option<Fingerprint>; 3];

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The reference that tells a payment from the others of its message.
pub(super) fn reference_in_message<'a>(tx_id: &'a str, end_to_end_id: &'a str) -> &'a str {
    if is_given(tx_id) { tx_id } else { end_to_end_id }
}

fn of(
    banks: impl FnOnce() -> [String; 2],
    amount: (i64, &[u8]),
    date: Option<BusinessDate>,
    ids: [&str; 5],
) -> Fingerprints {
    let [message, instruction, end_to_end, tx, uetr] = ids;
    let (reference, date) = (reference_in_message(tx, end_to_end), date.map(BusinessDate::number));
    let applies = [
        is_given(instruction) && is_given(end_to_end),
        is_given(message) && is_given(reference),
        is_given(tx) && is_given(uetr),
    ];
    let payment = if applies.contains(&true) { hash((banks(), amount)) } else { return [None; 3] };
    let print =
        |shared, same: u64, other: u64| Fingerprint { shared, same: hash((shared, payment, same)), other };
    [
        applies[0].then(|| print(Shared::InstructionIds, hash([instruction, end_to_end]), hash(message))),
        applies[1].then(|| print(Shared::MessageAndId, hash([message, reference]), hash(date))),
        applies[2].then(|| print(Shared::DateAndTxId, hash((date, tx)), hash(uetr))),
    ]
}

/// Those of an imported payment.
pub(super) fn of_entry(entry: &v1::Entry, banks: &Banks) -> Fingerprints {
    let (Some(ids), [debit, credit], None) = (&entry.references, &entry.postings[..], &entry.link) else {
        return [None; 3];
    };
    let ids = [&ids.message_id, &ids.instruction_id, &ids.end_to_end_id, &ids.transaction_id, &ids.uetr]
        .map(String::as_str);
    of(
        || [debit, credit].map(|it| banks.family(&it.account)),
        (debit.amount, debit.currency.as_bytes()),
        asked_date(entry),
        ids,
    )
}

/// Those of a payment in a file.
pub(super) fn of_payment(it: &Instruction<'_>) -> Fingerprints {
    let (Some(amount), banks) = (it.amount, &it.part.rules.banks) else { return [None; 3] };
    let ids = [&it.part.id, it.instruction_id, it.end_to_end_id, it.tx_id, it.uetr];
    of(
        || [it.debited_agent, it.credited_agent].map(|bank| banks.family(bank)),
        (amount.minor_units, &amount.currency.code),
        it.date,
        ids,
    )
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::{MessageType, Transaction};

    use super::super::entries::example_draft;
    use super::super::input::{example, example_instruction};
    use super::*;
    use crate::participants::example_banks;

    #[test]
    fn only_a_payment_with_the_same_bank_amount_and_references_looks_repeated() {
        let first = Transaction { instruction_id: "I", end_to_end_id: "E", uetr: "u", ..example() };
        let tomorrow = BusinessDate::parse("2026-01-06");
        let booked =
            of_entry(&example_draft(MessageType::Pacs008, "M", first.clone()).entry, &example_banks());
        for (message, second, expected) in [
            ("M", first.clone(), None),
            ("N", Transaction { tx_id: "", uetr: "", ..first.clone() }, Some(Shared::InstructionIds)),
            ("N", Transaction { tx_id: "", uetr: "", instruction_id: "J", ..first.clone() }, None),
            ("M", Transaction { date: tomorrow, uetr: "", ..first.clone() }, Some(Shared::MessageAndId)),
            ("N", Transaction { date: tomorrow, uetr: "", instruction_id: "", ..first.clone() }, None),
            ("M", Transaction { uetr: "v", ..first.clone() }, Some(Shared::DateAndTxId)),
            ("N", Transaction { debited_agent: "CCCCCNGZ", ..first.clone() }, None),
            ("N", Transaction { credited_agent: "CCCCCNGZ", ..first.clone() }, None),
        ] {
            let prints = of_payment(&example_instruction(MessageType::Pacs008, message, second.clone()));
            let found = prints
                .into_iter()
                .zip(booked)
                .find_map(|(ours, theirs)| ours.filter(|ours| theirs.is_some_and(|it| ours.repeats(it))));
            assert_eq!(found.map(|it| it.shared), expected, "{message} {second:?}");
        }
    }
}
