//! Appends the one entry of a verb so that the verb can be repeated, and shows its receipt.

pub(crate) use tercet_clearing::once::{
    append, append_named, booked, get, is_key_used, is_refused_as, newest, receipt_of,
};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::json::to_json;
use tercet_proto::v1;

use crate::common::exit::Failure;
use crate::common::output::print;

/// Full name of [`v1::Receipt`].
const RECEIPT: &str = "tercet.v1.Receipt";

/// Checks a date on the command line.
pub(crate) fn parse_date(text: &str) -> Result<String, String> {
    BusinessDate::parse(text)
        .map(|_| text.to_owned())
        .ok_or_else(|| "it is not a calendar date written YYYY-MM-DD".into())
}

/// Prints the receipt, or `what` it says for people.
///
/// # Errors
/// The output cannot be written.
pub(crate) fn show(receipt: &v1::Receipt, json: bool, what: &str) -> Result<(), Failure> {
    if json {
        return print(&to_json(receipt, RECEIPT).map_err(|error| Failure::failed(error.to_string()))?);
    }
    let is_degraded = !receipt.replayed && receipt.attestation.as_ref().is_some_and(|it| it.degraded);
    let degraded = if is_degraded { " (degraded: only one site has it yet)" } else { "" };
    print(&format!("{what}{}", if receipt.replayed { " (it was done before)" } else { degraded }))
}
