//! The mark of a lost payment or return that a person has left out of a recovery. Pure.
//!
//! It is a NOTE whose payload is that entry and the entries that its identity depends on, each in canonical form and without its payload.
//! The ledger makes their claims, so whatever would have repeated the entry is a doubt.
//!
//! Invariants: only a clearing operator may use its key, which follows from the entry alone; it never makes anything a duplicate.

use tercet_proto::canonical::{EntryHasher, EntryView, encode_stored_entry};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;

use crate::records::{is_left_out_key, left_out_key};

fn is_return(entry: &v1::Entry) -> bool {
    entry.link.as_ref().is_some_and(|link| link.relation() == Relation::Returns)
}

/// The key of an entry's mark. None: only its key identifies such an entry.
#[must_use]
pub fn mark_key(entry: &v1::Entry) -> Option<String> {
    let may_be_repeated = match entry.kind() {
        Kind::Payment | Kind::Hold => entry.references.is_some(),
        kind => kind == Kind::Post || is_return(entry),
    };
    let hasher = may_be_repeated.then(|| EntryHasher::of(entry).ok())??;
    Some(left_out_key(&hasher.content_hash()))
}

/// The mark of an entry, on the open `date`. `related` is the hold of a POST, the whole payment of a part, or what a return gives back,
/// followed by the hold of that.
#[must_use]
pub fn mark(entry: &v1::Entry, related: &[v1::Entry], date: &str) -> Option<v1::Entry> {
    let all = || std::iter::once(entry).chain(related);
    let key = mark_key(entry).filter(|_| is_return(entry) || all().any(|it| it.references.is_some()))?;
    let mut payload = Vec::new();
    for one in all().map(|it| v1::Entry { payload: Default::default(), ..it.clone() }) {
        // The whole payment may have more postings than one entry can.
        if encode_stored_entry(&one, &mut payload).is_err() {
            break;
        }
    }
    let (kind, business_date) = (Kind::Note.into(), date.to_owned());
    Some(v1::Entry { key, kind, business_date, payload: payload.into(), ..Default::default() })
}

/// Whether an entry is a mark. It counts even if a cut-off has refused it, because that uses up its key.
#[must_use]
pub fn is_mark(entry: &EntryView<'_>) -> bool {
    entry.kind() == Kind::Note && is_left_out_key(entry.key())
}

/// The entry in a mark's payload, and the related ones, as far as they can be read.
pub(crate) fn read(mut payload: &[u8]) -> [Option<EntryView<'_>>; 3] {
    std::array::from_fn(|_| {
        let entry;
        (entry, payload) = EntryView::parse(payload).ok()?;
        Some(entry)
    })
}
