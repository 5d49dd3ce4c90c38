//! Compares what a transaction says of its customers with what the journal has kept of the entry that has its references. Pure.
//!
//! Invariant: neither a new status nor saving a file again is taken for another customer. A row whose hash is kept is restored first, and
//! then compared like one that is kept whole.

use std::collections::BTreeMap;

use tercet_iso20022::write::forward::customers;
use tercet_proto::canonical::sha256;
use tercet_proto::v1;

use super::columns::{Columns, Subject, as_number, cells, is_status_word, may_hide_harmless_change, subject};
use super::payload::{Kept, digest_of_row};
use crate::participants::bank_name;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Details {
    Same,
    /// The journal has kept too little.
    Unknown,
    /// Its text has changed, and that may or may not concern its customers.
    Changed,
    Different,
}

/// `text` is the element of a message's transaction, or the other columns of a row. Only a row has `columns`.
pub(super) fn compare(text: &str, columns: Option<&Columns>, entry: &v1::Entry) -> Details {
    compare_kept(text, columns, entry, Kept::of_entry(entry))
}

/// The same where the answer decides whether a transaction counts as booked: a text that lacks the entry's hash never passes.
pub(super) fn compare_own(text: &str, columns: Option<&Columns>, entry: &v1::Entry) -> Details {
    let digest = digest_of_row(entry).map(|hash| Kept::Withheld { kind: None, hash: Some(hash) });
    let kept = digest.unwrap_or_else(|| Kept::of_entry(entry));
    match (compare_kept(text, columns, entry, kept), kept) {
        // A restored row has the hash.
        (Details::Unknown, Kept::Withheld { hash: Some(_), .. }) if columns.is_none() || text.is_empty() => {
            Details::Changed
        }
        (details, _) => details,
    }
}

fn compare_kept(text: &str, columns: Option<&Columns>, entry: &v1::Entry, kept: Kept<'_>) -> Details {
    let is_row = entry.references.as_ref().is_none_or(|ids| ids.message_id.is_empty());
    match kept {
        Kept::Element(kept) | Kept::Columns(kept) if kept == text => Details::Same,
        Kept::Nothing if text.is_empty() => Details::Same,
        Kept::Withheld { hash: Some(hash), .. } if hash == sha256(text.as_bytes()) => Details::Same,
        Kept::Element(kept) => of_elements(text, kept),
        Kept::Columns(kept) if columns.is_some() => of_rows(text, kept),
        // A row's cells are cleaned before they are hashed, and an element's blanks and prefixes are not.
        Kept::Withheld { hash: Some(hash), .. } if is_row && !text.is_empty() => {
            match columns.map(|columns| columns.restore(text, &hash)) {
                Some(Some(booked)) => of_rows(text, &booked),
                Some(None) if may_hide_harmless_change(text) => Details::Changed,
                _ => Details::Different,
            }
        }
        Kept::Columns(_) | Kept::Withheld { .. } | Kept::Nothing => Details::Unknown,
    }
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

/// Whether the old and the new cell of a column are both statuses.
fn is_status(header: &str, pair: [&str; 2]) -> bool {
    let subjects = pair.map(|cell| subject(header, cell));
    let fits = |(cell, subject): (&str, Subject)| {
        cell.is_empty() || matches!(subject, Subject::Status | Subject::PerhapsStatus)
    };
    subjects.contains(&Subject::Status) && pair.into_iter().zip(subjects).all(fits)
}

fn of_rows(ours: &str, theirs: &str) -> Details {
    // By header: our cell and theirs. A missing one is empty.
    let mut columns = BTreeMap::<String, [&str; 2]>::new();
    for (side, row) in [ours, theirs].into_iter().enumerate() {
        for (header, cell) in cells(row) {
            columns.entry(header.to_lowercase()).or_default()[side] = cell;
        }
    }
    let is_customer = |header: &str| subject(header, "") == Subject::Customer;
    columns.retain(|header, pair| !is_status(header, *pair));

    let differs = |one: &str, other: &str| {
        !one.is_empty()
            && one != other
            && as_number(one).is_none_or(|number| Some(number) != as_number(other))
    };
    let edited = columns.iter().filter(|(_, [ours, theirs])| differs(ours, theirs) && !theirs.is_empty());
    // `invoice_paid` has a customer's word, and may still be a status.
    let of_customers =
        edited.map(|(header, pair)| is_customer(header) && !pair.iter().all(|cell| is_status_word(cell)));
    if let Some(is_of_customer) = of_customers.max() {
        return if is_of_customer { Details::Different } else { Details::Changed };
    }
    // A customer may also have been replaced under another header.
    let [gained, lost] = [0, 1].map(|side| {
        let is_unmatched = |cell| columns.values().all(|pair| differs(cell, pair[1 - side]));
        let unmatched = columns.iter().filter(|(_, pair)| is_unmatched(pair[side]));
        unmatched.map(|(header, _)| is_customer(header)).max()
    });
    let [our_cells, their_cells] = [0, 1].map(|side| {
        let mut cells = Vec::from_iter(columns.values().map(|pair| pair[side]));
        cells.sort_unstable();
        cells
    });
    match gained.zip(lost) {
        Some((true, _) | (_, true)) => Details::Changed,
        _ if our_cells == their_cells => Details::Same,
        _ => Details::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::table::{Options, read_whole_payments};

    use super::super::payload::{Payload, stand_in};
    use super::Details::{Changed, Different, Same, Unknown};
    use super::*;

    /// The verdict on `text` if `booked` was imported with this `--payload`.
    fn verdict(booked: &str, kept: Payload, text: &str, columns: Option<&Columns>) -> Details {
        let payload = stand_in("pacs.008", Some(kept), booked).unwrap_or_else(|| booked.to_owned());
        let message_id = if columns.is_none() { "M" } else { "" }.to_owned();
        let references = Some(v1::References { message_id, ..Default::default() });
        compare(text, columns, &v1::Entry { payload: payload.into(), references, ..Default::default() })
    }

    /// The first row and the columns of a table, which is given as its other headers and cells, with `|` between the lines.
    fn table(lines: &str) -> (String, Columns) {
        let starts = ["id,date,from,to,amount,currency"].into_iter().chain(["1,2026-01-05,A,B,1,CNY"; 2]);
        let file =
            String::from_iter(starts.zip(lines.split('|')).map(|(start, rest)| format!("{start},{rest}\n")));
        let payments = read_whole_payments(file.as_bytes(), &Options::default(), &[]).unwrap();
        (payments.others(2).to_owned(), Columns::from_table(&payments))
    }

    #[test]
    fn a_new_status_is_never_another_customer_and_another_customer_is_never_the_same_payment() {
        let plain = "payee,account|Li,007";
        // What was booked, what comes now, and the verdicts with the payloads full and hash.
        for (booked, now, expected) in [
            (plain, plain, [Same; 2]),
            (plain, "payee,account|Wu,007", [Different; 2]),
            (plain, "account,payee|007,Li", [Same; 2]),
            (plain, "PAYEE,ACCOUNT|Li,007", [Same; 2]),
            (plain, "payee,account|007,Li", [Different; 2]),
            (plain, "payee,account|Li,7", [Unknown; 2]),
            (plain, "payee,account|,", [Unknown; 2]),
            (plain, "beneficiary,account|Wu,007", [Changed, Different]),
            (plain, "payee,account,status,sent_at|Li,007,x1,10:00", [Same; 2]),
            (plain, "payee,account,batch|Li,007,4", [Unknown; 2]),
            ("payee|", plain, [Unknown; 2]),
            ("payee|", "payee|", [Same; 2]),
            ("status|new", "status|paid", [Same; 2]),
            (r#"payee,Payment Status|"L"",",NEW"#, r#"payee,Payment Status|"L"",",PAID"#, [Same; 2]),
            ("状态,收款人|待处理,王", "状态,收款人|已发送,王", [Same; 2]),
            ("state,payee|Sent,Li", "state,payee|,Li", [Same; 2]),
            ("payee,step,paidOn|Li,open,", "payee,step,paidOn|Li,done,Monday", [Same; 2]),
            ("payee,status|Li,S10", "payee,status|Li,S20|Wu,S10", [Same; 2]),
            ("payee,status|Li,S10", "payee,status|Li,S20", [Same, Changed]),
            ("payee,state|Li,pending", "payee,state|Li,in progress", [Same; 2]),
            ("payee,status|Li,on hold", "payee,status|Li,pending", [Same, Changed]),
            ("payee,invoice_paid|Li,no", "payee,invoice_paid|Li,yes", [Changed; 2]),
            ("payee,account balance|Li,990", "payee,account balance|Li,980", [Changed; 2]),
            ("payee,iban,status|Li,,new", "payee,iban,status|Li,DE02,new", [Unknown; 2]),
            ("payee,state|Revenue,NY", "payee,state|Revenue,NJ|Wu,NY", [Changed; 2]),
            ("payer,remark|6222,salary Li", "payer,remark|6222,salary Wu|6222,salary Li", [Changed; 2]),
            ("prestador|Silva", "prestador|Costa|Silva", [Changed; 2]),
            ("statutory_name|Acme", "statutory_name|Bolt|Acme", [Different; 2]),
            ("payee,status|Li,new", "payee,status|Wu,new|Li,new", [Different; 2]),
            ("payee,status|Li,new", "payee,status|Wu,paid|Li,new", [Different, Changed]),
            ("payee|Ready", "payee|Open", [Changed; 2]),
            ("paid_to|Li", "paid_to|Wu|Li", [Changed; 2]),
            ("note|Li", "note|Wu", [Changed; 2]),
            ("an|Open", "an|Wu", [Changed; 2]),
        ] {
            let (booked, _) = table(booked);
            let (text, columns) = table(now);
            let found =
                [Payload::Full, Payload::Hash].map(|kept| verdict(&booked, kept, &text, Some(&columns)));
            assert_eq!(found, expected, "{booked} {now}");
            assert!(booked.is_empty() || verdict(&booked, Payload::None, &text, Some(&columns)) == Unknown);
        }
    }

    #[test]
    fn the_customers_of_a_message_are_compared_only_if_it_is_kept_whole() {
        let booked = "<T><Cdtr><Nm>Freight</Nm></Cdtr></T>";
        for (text, expected) in [
            ("<p:T>\n<p:Cdtr> <p:Nm>Freight</p:Nm></p:Cdtr></p:T>", [Same, Unknown, Unknown]),
            ("<T><Cdtr><Nm>Bakery</Nm></Cdtr></T>", [Different, Unknown, Unknown]),
        ] {
            let found =
                [Payload::Full, Payload::Hash, Payload::None].map(|kept| verdict(booked, kept, text, None));
            assert_eq!(found, expected, "{text}");
        }
    }
}
