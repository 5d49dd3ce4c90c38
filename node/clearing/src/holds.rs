//! A held payment is several entries. Its POSTs move the money, and may leave their references and payloads to the HOLD.
//!
//! | module | purpose |
//! |---|---|
//! | `cache` | the holds of the POSTs in a range of entries |
//! | `history` | what has become of one hold |

mod cache;
mod history;

use std::collections::BTreeSet;

use tercet_proto::client::ClientError;
use tercet_proto::limits::MAX_FIND_REFERENCES;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;

pub use self::cache::HoldCache;
pub use self::history::{HoldHistory, fate_of};
use crate::context::Journals;
use crate::once;

/// The entry, if it is booked and of this kind.
#[must_use]
pub fn booked_as(stored: &v1::StoredEntry, kind: Kind) -> Option<&v1::Entry> {
    stored.entry.as_ref().filter(|entry| entry.kind() == kind && stored.refused.is_none())
}

/// The key of the entry that this one links to.
#[must_use]
pub fn linked_key(stored: &v1::StoredEntry) -> Option<&str> {
    Some(&stored.entry.as_ref()?.link.as_ref()?.key)
}

/// Gives a POST the references and the payload that only its hold has. The hashes stay those of the stored entry.
pub fn fill(post: &mut v1::StoredEntry, hold: &v1::Entry) {
    post.entry.iter_mut().for_each(|post| tercet_ledger::payment::inherit(post, hold));
}

/// Looks up the hold of a booked POST. Returns None for any other entry.
pub async fn hold_of(
    client: &dyn Journals,
    journal: &str,
    stored: &v1::StoredEntry,
) -> Result<Option<v1::Entry>, ClientError> {
    match booked_as(stored, Kind::Post).and(linked_key(stored)) {
        Some(key) => Ok(once::get(client, journal, By::Key(key.to_owned())).await?.entry),
        None => Ok(None),
    }
}

/// The entries that link to one of `keys`, including refused ones. The dates mean what they mean in FindEntries.
pub async fn linking_to(
    client: &dyn Journals,
    journal: &str,
    keys: &BTreeSet<String>,
    (from_date, to_date): (&str, &str),
) -> Result<Vec<v1::StoredEntry>, ClientError> {
    let mut linking = Vec::new();
    for references in Vec::from_iter(keys.iter().cloned()).chunks(MAX_FIND_REFERENCES) {
        let request = v1::FindEntriesRequest {
            journal: journal.to_owned(),
            references: references.to_vec(),
            from_date: from_date.to_owned(),
            to_date: to_date.to_owned(),
            ..Default::default()
        };
        let found = client.find_entries(&request).await?.entries.into_iter();
        linking.extend(found.filter(|stored| linked_key(stored).is_some_and(|key| keys.contains(key))));
    }
    linking.sort_by_key(|stored| stored.seq);
    linking.dedup_by_key(|stored| stored.seq);
    Ok(linking)
}

/// A hold with the key `hold`, or an entry that links to it.
#[cfg(test)]
fn example(seq: u64, kind: Kind, hold: &str, amount: i64) -> v1::StoredEntry {
    let posting = v1::Posting { account: "A".into(), amount, ..Default::default() };
    let link = v1::Link { key: hold.into(), ..Default::default() };
    let entry = v1::Entry {
        key: if kind == Kind::Hold { hold.into() } else { format!("k{seq}") },
        kind: kind.into(),
        postings: Vec::from_iter((amount > 0).then_some(posting)),
        link: (kind != Kind::Hold).then(|| Box::new(link)),
        ..Default::default()
    };
    v1::StoredEntry { seq, entry: Some(entry), ..Default::default() }
}
