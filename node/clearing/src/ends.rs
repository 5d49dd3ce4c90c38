//! The entries that end a session and a business date.
//!
//! Invariant: every command makes the same entry for the same end, so each gets the receipt of the first.

pub use tercet_ledger::records::cutoff_key;
use tercet_ledger::records::session_end_key;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};

pub fn close_entry(number: u32, date: &str) -> v1::Entry {
    v1::Entry {
        key: session_end_key(number),
        kind: Kind::Session.into(),
        business_date: date.to_owned(),
        body: Some(Body::Session(Box::new(v1::SessionClose { number }))),
        ..v1::Entry::default()
    }
}

pub fn cutoff_entry(closing: &str, next: &str) -> v1::Entry {
    let cutoff = v1::Cutoff { closing: closing.to_owned(), next: next.to_owned(), session: 0 };
    v1::Entry {
        key: cutoff_key(closing),
        kind: Kind::Cutoff.into(),
        business_date: closing.to_owned(),
        body: Some(Body::Cutoff(Box::new(cutoff))),
        ..v1::Entry::default()
    }
}
