//! Compares what a transaction says of its customers with what the journal has kept of the entry that has its references. Pure.
//!
//! Invariant: saving a file again is not taken for a difference. Against a hash, that holds for one of the usual changes at a time.

use std::collections::BTreeMap;

use tercet_iso20022::write::forward::customers;
use tercet_proto::canonical::{Hash, sha256};
use tercet_proto::v1;

use super::originals::transaction_xml;
use super::payload::Kept;

/// A wider row is not compared with a hash that it does not have.
const MOST_TRIED_COLUMNS: usize = 16;
const MOST_LOST_ZEROS: usize = 12;
use crate::participants::bank_name;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Details {
    Same,
    /// The journal has kept too little.
    Unknown,
    Different,
}

/// `text` is the element of a message's transaction, or the other columns of a row.
pub(super) fn compare(text: &str, entry: &v1::Entry) -> Details {
    let is_row = entry.references.as_ref().is_none_or(|ids| ids.message_id.is_empty());
    match Kept::of(transaction_xml(entry)) {
        Kept::Element(kept) | Kept::Columns(kept) if kept == text => Details::Same,
        Kept::Nothing if text.is_empty() => Details::Same,
        Kept::Withheld { hash: Some(hash), .. } if hash == sha256(text.as_bytes()) => Details::Same,
        Kept::Element(kept) => of_elements(text, kept),
        Kept::Columns(kept) => of_rows(text, kept),
        // A row's cells are cleaned before they are hashed, and an element's blanks and prefixes are not.
        Kept::Withheld { hash: Some(hash), .. } if is_row && !text.is_empty() => {
            if was_saved_otherwise(text, &hash) { Details::Unknown } else { Details::Different }
        }
        Kept::Withheld { .. } | Kept::Nothing => Details::Unknown,
    }
}

/// Each with its header.
type Cells = Vec<(String, String)>;

/// Whether a hash is of this row before one column was moved, its headers changed case, or its numbers lost their first zeros.
fn was_saved_otherwise(row: &str, hash: &Hash) -> bool {
    let inner = row.trim_start_matches("{\"").trim_end_matches("\"}");
    let cells = inner.split("\",\"").filter_map(|cell| cell.split_once("\":\""));
    let cells: Cells = cells.map(|(header, cell)| (header.into(), cell.into())).collect();
    if cells.len() > MOST_TRIED_COLUMNS {
        return true;
    }
    let fits = |change: &dyn Fn(&mut Cells)| {
        let mut changed = cells.clone();
        change(&mut changed);
        let pairs = Vec::from_iter(changed.iter().map(|(header, cell)| format!("\"{header}\":\"{cell}\"")));
        sha256(format!("{{{}}}", pairs.join(",")).as_bytes()) == *hash
    };
    let capitalized = |header: &str| {
        let (first, rest) = header.split_at_checked(1).unwrap_or(("", header));
        first.to_uppercase() + &rest.to_lowercase()
    };
    let cases: [fn(&str) -> String; 3] = [str::to_lowercase, str::to_uppercase, capitalized];
    let places = || 0..cells.len();
    let moved = |from, to| {
        fits(&|row| {
            let cell = row.remove(from);
            row.insert(to, cell);
        })
    };
    let padded = |at: usize, zeros| fits(&|row| row[at].1.insert_str(0, &"0".repeat(zeros)));
    cases.iter().any(|case| fits(&|row| row.iter_mut().for_each(|(header, _)| *header = case(header))))
        || places().any(|from| places().any(|to| moved(from, to)))
        || places()
            .any(|at| as_number(&cells[at].1).is_some() && (1..=MOST_LOST_ZEROS).any(|n| padded(at, n)))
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

/// A number without the zeros that a spreadsheet drops.
fn as_number(text: &str) -> Option<&str> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text };
    is_number.then(|| text.trim_start_matches('0'))
}

fn of_rows(ours: &str, theirs: &str) -> Details {
    let [ours, theirs] = [ours, theirs].map(|text| {
        let cells: BTreeMap<String, String> = serde_json::from_str(text).unwrap_or_default();
        BTreeMap::from_iter(cells.into_iter().map(|(header, cell)| (header.to_lowercase(), cell)))
    });
    let differs = |ours: &str, theirs: &str| {
        ours != theirs && as_number(ours).is_none_or(|number| Some(number) != as_number(theirs))
    };
    let [our_cells, their_cells] = [&ours, &theirs].map(|row| {
        let mut cells = Vec::from_iter(row.values());
        cells.sort_unstable();
        cells
    });
    if ours.iter().any(|(header, cell)| theirs.get(header).is_some_and(|kept| differs(cell, kept))) {
        Details::Different
    } else if our_cells == their_cells {
        Details::Same
    } else {
        Details::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::super::payload::{Payload, stand_in};
    use super::Details::{Different, Same, Unknown};
    use super::*;

    #[test]
    fn another_customer_is_never_the_same_payment_whatever_the_journal_keeps() {
        let (row, element) =
            (r#"{"payee":"Freight","account":"007"}"#, "<T><Cdtr><Nm>Freight</Nm></Cdtr></T>");
        // What was booked, what comes now, and the verdicts with the payloads full, hash and none.
        for (booked, text, expected) in [
            (row, row, [Same, Same, Unknown]),
            (row, r#"{"payee":"Bakery","account":"007"}"#, [Different, Different, Unknown]),
            (row, r#"{"account":"007","payee":"Freight"}"#, [Same, Unknown, Unknown]),
            (row, r#"{"PAYEE":"Freight","Account":"007"}"#, [Same, Unknown, Unknown]),
            (row, r#"{"payee":"007","account":"Freight"}"#, [Different, Different, Unknown]),
            (row, r#"{"payee":"Freight","account":"7"}"#, [Unknown; 3]),
            (row, "", [Unknown; 3]),
            ("", row, [Unknown; 3]),
            ("", "", [Same; 3]),
            (element, "<p:T>\n<p:Cdtr> <p:Nm>Freight</p:Nm></p:Cdtr></p:T>", [Same, Unknown, Unknown]),
            (element, "<T><Cdtr><Nm>Bakery</Nm></Cdtr></T>", [Different, Unknown, Unknown]),
        ] {
            let found = [Payload::Full, Payload::Hash, Payload::None].map(|kept| {
                let payload = stand_in("pacs.008", Some(kept), booked).unwrap_or_else(|| booked.to_owned());
                let message_id = if booked == element { "M" } else { "" }.to_owned();
                let references = Some(v1::References { message_id, ..Default::default() });
                compare(text, &v1::Entry { payload: payload.into(), references, ..Default::default() })
            });
            assert_eq!(found, expected, "{booked} {text}");
        }
    }
}
