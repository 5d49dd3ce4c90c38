//! Prints listings that come in pages.
//!
//! Invariant: a listing that is not known to show one moment says so, on standard error and in its data.

use prost::Message;
use tercet_clearing::Notice;
use tercet_proto::client::Listing;
use tercet_proto::json::to_json;

use crate::common::exit::Failure;
use crate::common::output::{notify, print};

/// Prints a row a line. `message_name` is their type. Rows of different moments get the field `asOfSeq`.
///
/// # Errors
/// The output cannot be written.
pub(crate) fn print_json<T: Message>(listing: &Listing<T>, message_name: &str) -> Result<(), Failure> {
    for (row, seq) in listing.with_seqs() {
        let line = to_json(row, message_name).map_err(|error| Failure::failed(error.to_string()))?;
        match line.strip_suffix('}').filter(|_| !listing.is_one_moment()) {
            Some(fields) => print(&format!(r#"{fields},"asOfSeq":"{seq}"}}"#))?,
            None => print(&line)?,
        }
    }
    warn_of_moments(listing);
    Ok(())
}

/// Prints the table of a listing.
///
/// # Errors
/// The output cannot be written.
pub(crate) fn print_table<T>(listing: &Listing<T>, table: &str) -> Result<(), Failure> {
    print(table)?;
    if !listing.is_one_moment() {
        print(&format!("({})", moments(listing)))?;
    }
    warn_of_moments(listing);
    Ok(())
}

fn warn_of_moments<T>(listing: &Listing<T>) {
    if !listing.is_one_moment() {
        let advice = "so totals need not add up; list fewer rows, or repeat it while nothing is appended";
        notify(Notice::SeveralMoments, &format!("{}, {advice}", moments(listing)));
    }
}

fn moments<T>(listing: &Listing<T>) -> String {
    match listing.seqs() {
        Some((first, last)) => {
            format!("the pages of this listing show different seqs, from {first} to {last}")
        }
        None => "the pages of this listing may show different seqs: a node of an older version does not say"
            .to_owned(),
    }
}
