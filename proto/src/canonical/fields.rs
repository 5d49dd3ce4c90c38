//! An entry as its sender has stated it, before any check. The fields are borrowed from a message, or from its bytes on the wire.

use std::borrow::Cow;

use smallvec::SmallVec;

use crate::v1;
use crate::v1::entry::Body;

/// The fields of [`v1::Entry`].
#[derive(Default)]
pub(crate) struct EntryFields<'a> {
    pub(crate) key: &'a str,
    pub(crate) kind: i32,
    pub(crate) business_date: &'a str,
    pub(crate) postings: SmallVec<PostingFields<'a>, 4>,
    /// In the order of their field numbers. Empty means absent, as everywhere in protobuf.
    pub(crate) references: [&'a str; 6],
    pub(crate) payload: &'a [u8],
    pub(crate) link: Option<LinkFields<'a>>,
    pub(crate) expires_on: &'a str,
    pub(crate) body: Option<Cow<'a, Body>>,
}

/// The fields of [`v1::Posting`].
#[derive(Default)]
pub(crate) struct PostingFields<'a> {
    pub(crate) account: &'a str,
    pub(crate) side: i32,
    pub(crate) amount: i64,
    pub(crate) currency: &'a str,
}

/// The fields of [`v1::Link`].
#[derive(Default)]
pub(crate) struct LinkFields<'a> {
    pub(crate) relation: i32,
    pub(crate) key: &'a str,
    pub(crate) content_hash: &'a [u8],
}

impl<'a> From<&'a v1::Entry> for EntryFields<'a> {
    fn from(entry: &'a v1::Entry) -> Self {
        // No `..`: a new field must not be dropped silently.
        let v1::Entry { key, kind, business_date, postings, references, payload, link, expires_on, body } =
            entry;
        let postings = postings.iter().map(|v1::Posting { account, side, amount, currency }| PostingFields {
            account,
            side: *side,
            amount: *amount,
            currency,
        });
        let references = references.as_ref().map(|it| {
            [
                &*it.message_id,
                &it.instruction_id,
                &it.end_to_end_id,
                &it.transaction_id,
                &it.clearing_system_reference,
                &it.uetr,
            ]
        });
        Self {
            key,
            kind: *kind,
            business_date,
            postings: postings.collect(),
            references: references.unwrap_or_default(),
            payload,
            link: link.as_deref().map(|v1::Link { relation, key, content_hash }| LinkFields {
                relation: *relation,
                key,
                content_hash,
            }),
            expires_on,
            body: body.as_ref().map(Cow::Borrowed),
        }
    }
}
