//! The payments of the cases and of the client that pays beside them.

use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::{self, Entry};

use crate::clearing::{entry, transfer};
use crate::switch::journal::uetr;

pub(super) const AMOUNT: i64 = 100;

pub(super) fn payment(number: usize, banks: usize) -> Entry {
    let references = Some(v1::References { uetr: uetr(number), ..Default::default() });
    Entry {
        postings: transfer(number, banks, AMOUNT),
        references,
        ..entry(format!("pay-{number}"), Kind::Payment)
    }
}
