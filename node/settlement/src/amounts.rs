//! Reads the amounts in the cluster's answers.

use tercet_proto::v1;

use crate::failure::Failure;

/// The minor-unit digits of a currency in a journal.
pub fn digits_of(journal: &v1::Journal, code: &str) -> u32 {
    journal.currencies.iter().find(|currency| currency.code == code).map_or(0, |currency| currency.digits())
}

/// Parses a 128-bit number from a message.
pub fn minor_units(text: &str) -> Result<i128, Failure> {
    text.parse().map_err(|_| Failure::failed(format!("the cluster sent {text:?} where an amount must be")))
}
