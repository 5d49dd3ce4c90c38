//! Writes what banks and the central bank are sent: ISO 20022 messages and CSV.
//!
//! Invariants: the same arguments give the same bytes, because nothing here reads a clock; a message is valid against its schema, or it is
//! refused; a user's text stays text.

pub mod camt;
pub mod camt053;
pub mod camt054;
pub mod csv;
pub mod file;
pub mod forward;
pub mod pacs002;
pub mod pacs009;
pub mod xml;

use tercet_base::hex::encode as hex;
use tercet_proto::canonical::{Hash, Sha256};

/// Why a file cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The output failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The amount, as a decimal. It is never rounded.
    #[error("the amount {0} has more than the 18 digits that ISO 20022 allows")]
    AmountTooLong(String),
    /// A date or a time that the schemas have no form for.
    #[error("{0} is not a date or time of the years 1 to 9999")]
    DateInvalid(String),
    /// The lines of a statement do not lead from its opening to its closing balance.
    #[error("the lines of {account} in {currency} do not add up to its closing balance")]
    Unbalanced {
        /// The account's name.
        account: String,
        /// ISO 4217 code.
        currency: String,
    },
    /// The schemas ask for at least one transaction or account.
    #[error("a message needs at least one transaction")]
    Empty,
}

/// Minor units as a plain decimal, for example `-1707389.50`.
#[must_use]
pub fn decimal(minor: i128, digits: u32) -> String {
    let digits = digits as usize;
    let mut text = format!("{:0>width$}", minor.unsigned_abs(), width = digits + 1);
    if digits > 0 {
        text.insert(text.len() - digits, '.');
    }
    if minor < 0 {
        text.insert(0, '-');
    }
    text
}

fn hash_of(parts: &[&[u8]]) -> Hash {
    let mut hasher = Sha256::default();
    for part in parts {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.finalize()
}

/// An id of 32 hex digits that only these parts give.
#[must_use]
pub fn derived_id(parts: &[&[u8]]) -> String {
    hex(&hash_of(parts)[..16])
}

/// A UETR, in the form of a UUID of version 4, that only these parts give.
#[must_use]
pub fn derived_uetr(parts: &[&[u8]]) -> String {
    let mut hash = hash_of(parts);
    hash[22] = hash[22] & 0x0f | 0x40;
    hash[24] = hash[24] & 0x3f | 0x80;
    [16..20, 20..22, 22..24, 24..26, 26..32].map(|group| hex(&hash[group])).join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_have_all_digits_and_no_separators() {
        for (minor, digits, text) in [
            (0, 2, "0.00"),
            (-5, 2, "-0.05"),
            (170_738_950, 2, "1707389.50"),
            (1_234, 0, "1234"),
            (1, 4, "0.0001"),
        ] {
            assert_eq!(decimal(minor, digits), text);
        }
    }

    /// A central bank recognises a repeated instruction by these, so they never change.
    #[test]
    fn derived_ids_are_fixed_and_tell_parts_apart() {
        assert_eq!(derived_id(&[b"ab", b"c"]), "43ee655579de01ca739b3f95c1c2d3f4");
        assert_eq!(derived_uetr(&[b"ab", b"c"]), "6d353b2c-0df8-4806-8ea5-94506cdb2617");
        assert_ne!(derived_id(&[b"ab", b"c"]), derived_id(&[b"a", b"bc"]));
    }
}
