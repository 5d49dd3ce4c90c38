//! Writes a camt.054.001.08, a notification of debits and credits.

use std::io::Write;

use tercet_proto::v1;

use super::WriteError;
use super::camt::{self, Account, ClearingReference};
use super::xml::{Definition, Heading};

const DEFINITION: Definition = Definition { name: "camt.054.001.08", root: "BkToCstmrDbtCdtNtfctn" };

/// What was booked on one account in one currency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification<'a> {
    /// The account.
    pub account: Account<'a>,
    /// Its postings; there may be none. Their `balance` is not used.
    pub lines: Vec<v1::StatementLine>,
}

/// Writes a whole message, with a remark of up to 500 characters as the `AddtlNtfctnInf` of each account.
///
/// # Errors
/// See [`WriteError`].
pub fn write(
    out: &mut impl Write,
    heading: &Heading<'_>,
    notifications: &[Notification<'_>],
    remark: &str,
) -> Result<(), WriteError> {
    if notifications.is_empty() {
        return Err(WriteError::Empty);
    }
    let mut xml = camt::begin(DEFINITION, heading)?;
    for Notification { account, lines } in notifications {
        account.open(&mut xml, "Ntfctn", heading)?;
        account.write(&mut xml, heading.from);
        // A notice is written again under its old `MsgId`, so its bytes must not change.
        for line in lines {
            camt::entry(&mut xml, line, account.digits, ClearingReference::OfSender)?;
        }
        xml.text("AddtlNtfctnInf", remark, 500).close("Ntfctn").write_to(out)?;
    }
    xml.end(DEFINITION, heading).write_to(out)
}
