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
}
