//! Compares a transaction with the entry that an import has made. Pure.
//!
//! Invariant: neither a new status nor saving a file again is taken for another customer, if the journal has kept the text.

use tercet_iso20022::write::forward::customers;
use tercet_proto::canonical::sha256;
use tercet_proto::v1;

use crate::import::causes::Cause;
use crate::import::draft::payload::Kept;
use crate::import::read::columns::{canonical, cells, names_customer, without_progress};
use crate::import::read::input::Instruction;
use crate::import::slots::{Outcome, Remark};
use crate::participants::bank_name;

/// What the text of a transaction is to the one that the journal has kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Details {
    Same,
    /// The journal has kept too little.
    Unknown,
    /// It has changed, and that may or may not concern its customers.
    Changed,
    /// It names another customer.
    Different,
}

pub(crate) fn compare(it: &Instruction<'_>, entry: &v1::Entry) -> Details {
    let table = &it.part.rules.order.table;
    // Releases up to 0.5.0 have kept a row's status, too, and have taken some encodings for another.
    let misread = table.encoding.and_then(|encoding| encoding.misread_as_gb18030(it.others));
    let mut texts =
        [it.xml, if it.part.is_table() { it.others } else { it.xml }].into_iter().chain(misread.as_deref());
    match Kept::of_entry(entry) {
        Kept::Element(kept) | Kept::Columns(kept) if texts.clone().any(|text| text == kept) => Details::Same,
        Kept::Withheld { hash: Some(hash), .. } if texts.any(|text| hash == sha256(text.as_bytes())) => {
            Details::Same
        }
        Kept::Nothing if it.xml.is_empty() => Details::Same,
        Kept::Element(kept) => of_elements(it.xml, kept),
        Kept::Columns(kept) => of_rows(it.xml, &without_progress(kept, it.part.rules.order.status_column())),
        Kept::Withheld { hash: Some(_), .. } => Details::Changed,
        Kept::Withheld { .. } | Kept::Nothing => Details::Unknown,
    }
}

/// Whether an entry has the references, the amount and the payee of a payment. The payee may have got another account since.
pub(crate) fn has_terms_of(it: &Instruction<'_>, entry: &v1::Entry) -> bool {
    let is_paid = |bank: &&str| {
        entry.postings.last().is_some_and(|credit| it.part.rules.banks.may_have_used(bank, &credit.account))
    };
    has_references_and_amount_of(it, entry) && [it.credited_agent, it.addressed[1]].iter().any(is_paid)
}

pub(crate) fn has_references_and_amount_of(it: &Instruction<'_>, entry: &v1::Entry) -> bool {
    let (Some(ids), [_, credit], Some(amount)) = (&entry.references, &entry.postings[..], it.amount) else {
        return false;
    };
    let misread =
        |text| it.part.rules.order.table.encoding.and_then(|encoding| encoding.misread_as_gb18030(text));
    let ours = [&*it.part.id, it.instruction_id, it.end_to_end_id, it.tx_id, it.uetr];
    let theirs = [&ids.message_id, &ids.instruction_id, &ids.end_to_end_id, &ids.transaction_id, &ids.uetr];
    ours.into_iter()
        .zip(theirs)
        .all(|(ours, theirs)| ours == theirs || misread(ours).is_some_and(|it| it == *theirs))
        && (credit.amount, credit.currency.as_bytes()) == (amount.minor_units, &amount.currency.code[..])
}

fn of_elements(ours: &str, theirs: &str) -> Details {
    let plain = |element| {
        let mut texts = Vec::from_iter(
            customers(element)?.into_iter().map(|(party, text)| (party, bank_name(&text).into_owned())),
        );
        texts.sort_unstable();
        Some(texts)
    };
    match plain(ours).zip(plain(theirs)) {
        Some((ours, theirs)) if ours == theirs => Details::Same,
        Some(_) => Details::Different,
        None => Details::Unknown,
    }
}

fn of_rows(ours: &str, theirs: &str) -> Details {
    let is_replaced = |(header, cell): (&str, &str)| {
        names_customer(header)
            && cells(theirs).any(|(other, kept)| other.eq_ignore_ascii_case(header) && kept != cell)
    };
    if canonical(ours) == canonical(theirs) {
        Details::Same
    } else if cells(ours).any(is_replaced) {
        Details::Different
    } else {
        Details::Changed
    }
}

/// The answer to a payment that has the key of a booked entry. A message's key does not have its customers.
pub(crate) fn outcome_by(details: Details, it: &Instruction<'_>, stored: &v1::StoredEntry) -> Outcome {
    match details {
        Details::Same => Outcome::known(stored),
        Details::Different => Cause::OtherCustomers.into(),
        Details::Changed if !it.part.rules.order.assumes_same_customers => Cause::ChangedMessage.into(),
        Details::Changed | Details::Unknown => {
            Outcome { remark: Some(Remark::Uncompared), ..Outcome::known(stored) }
        }
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::{MessageType, Transaction};

    use super::Details::{Changed, Different, Same, Unknown};
    use super::*;
    use crate::import::draft::payload::{Payload, stand_in};
    use crate::import::read::input::{example, example_instruction};

    #[test]
    fn another_customer_is_never_the_same_payment() {
        let (row, element) =
            (r#"{"payee":"Li","note":"x","status":"new"}"#, "<T><Cdtr><Nm>Li</Nm></Cdtr></T>");
        // The results with the payloads full, hash and none.
        for (booked, now, expected) in [
            (row, row, [Same, Same, Unknown]),
            (row, r#"{"Note":"x","payee":"Li","status":"paid"}"#, [Same, Changed, Unknown]),
            (row, r#"{"payee":"Li","note":"y"}"#, [Changed, Changed, Unknown]),
            (row, r#"{"payee":"Wu","note":"x"}"#, [Different, Changed, Unknown]),
            (element, "<p:T>\n<p:Cdtr> <p:Nm>Li</p:Nm></p:Cdtr></p:T>", [Same, Changed, Unknown]),
            (element, "<T><Cdtr><Nm>Wu</Nm></Cdtr></T>", [Different, Changed, Unknown]),
        ] {
            let (message_id, xml) =
                if booked == row { ("", without_progress(now, None)) } else { ("M", now.to_owned()) };
            let it =
                example_instruction(MessageType::Pacs008, message_id, Transaction { xml: &xml, ..example() });
            let it = Instruction { others: if booked == row { now } else { "" }, ..it };
            let found = [Payload::Full, Payload::Hash, Payload::None].map(|kept| {
                let payload = stand_in("pacs.008", Some(kept), booked).unwrap_or_else(|| booked.to_owned());
                compare(&it, &v1::Entry { payload: payload.into(), ..Default::default() })
            });
            assert_eq!(found, expected, "{now}");
        }
    }
}
