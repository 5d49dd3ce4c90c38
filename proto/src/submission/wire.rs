//! Reads an ordinary append from its protobuf bytes, and encodes each entry at once.
//!
//! It judges nothing. At whatever it does not expect, such as an unknown field, a number out of range or an invalid entry, it gives up, and
//! prost decodes the request.
//!
//! Invariants: as in prost, the last value of a field wins, and the parts of a message that comes twice are merged; memory grows only with
//! valid entries, so a flood of empty elements costs none.

use std::borrow::Cow;

use prost::encoding::decode_varint;

use super::{Submission, check_size};
use crate::canonical::{AccountNames, EntryFields, LinkFields, PostingFields};
use crate::limits::{MAX_POSTINGS, MAX_REQUEST_BYTES};
use crate::v1;
use crate::v1::append_request::OnRefusal;
use crate::v1::entry::Body;

/// About how much longer the client part of a payment is than its message.
pub(super) const GROWTH_BYTES: usize = 16;

/// The value of a field, by its wire type.
#[derive(Clone, Copy)]
enum Value<'a> {
    Varint(u64),
    Delimited(&'a [u8]),
}

use Value::{Delimited, Varint};

/// Passes the number and the value of each field to `take`, until that gives up.
#[inline]
fn each_field<'a>(mut message: &'a [u8], mut take: impl FnMut(u64, Value<'a>) -> Option<()>) -> Option<()> {
    while !message.is_empty() {
        let (key, number) = (varint(&mut message)?, varint(&mut message)?);
        let value = match key & 7 {
            0 => Varint(number),
            2 => Delimited(message.split_off(..usize::try_from(number).ok()?)?),
            _ => return None,
        };
        take(key >> 3, value)?;
    }
    Some(())
}

#[inline]
fn varint(bytes: &mut &[u8]) -> Option<u64> {
    match **bytes {
        [first @ 0..0x80, ref rest @ ..] => {
            *bytes = rest;
            Some(first.into())
        }
        _ => decode_varint(bytes).ok(),
    }
}

#[inline]
fn text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok()
}

/// None: the request is not ordinary, or its encoding is not.
pub(super) fn read_ordinary(message: &[u8]) -> Option<Submission> {
    if message.len() > MAX_REQUEST_BYTES {
        return None;
    }
    let mut request = Submission::default();
    request.encoded.bytes.reserve(message.len() + GROWTH_BYTES.max(message.len() / 4));
    each_field(message, |number, value| {
        match (number, value) {
            (1, Delimited(bytes)) => text(bytes)?.clone_into(&mut request.journal),
            (2, Delimited(bytes)) => {
                request.entry_count += 1;
                check_size(request.entry_count, message.len()).ok()?;
                let mut entry = EntryFields::default();
                read_entry(bytes, &mut entry)?;
                request.encoded.push(&entry, AccountNames::New).ok()?;
                request.encoded.has_only_ordinary_kinds().then_some(())?;
            }
            (3, Varint(class)) => request.durability_class = class.try_into().ok()?,
            (4, Varint(rule)) => request.on_refusal = rule.try_into().ok()?,
            (5, Varint(flag)) => request.brief_receipts = flag != 0,
            _ => return None,
        }
        Some(())
    })?;
    let is_conditional = request.on_refusal == OnRefusal::RefuseAllConditional as i32;
    (request.entry_count > 0 && !is_conditional).then_some(request)
}

fn read_entry<'a>(message: &'a [u8], entry: &mut EntryFields<'a>) -> Option<()> {
    each_field(message, |number, value| {
        match (number, value) {
            (1, Delimited(bytes)) => entry.key = text(bytes)?,
            (2, Varint(kind)) => entry.kind = kind.try_into().ok()?,
            (3, Delimited(bytes)) => entry.business_date = text(bytes)?,
            (4, Delimited(bytes)) if entry.postings.len() < MAX_POSTINGS => {
                entry.postings.push(read_posting(bytes)?);
            }
            (5, Delimited(bytes)) => read_references(bytes, &mut entry.references)?,
            (6, Delimited(bytes)) => entry.payload = bytes,
            (7, Delimited(bytes)) => read_link(bytes, entry.link.get_or_insert_default())?,
            (8, Delimited(bytes)) => entry.expires_on = text(bytes)?,
            (17, Delimited(bytes)) if entry.body.is_none() => {
                entry.body = Some(Cow::Owned(Body::Hold(Box::new(read_hold_terms(bytes)?))));
            }
            _ => return None,
        }
        Some(())
    })
}

#[inline]
fn read_posting(message: &[u8]) -> Option<PostingFields<'_>> {
    let mut posting = PostingFields::default();
    each_field(message, |number, value| {
        match (number, value) {
            (1, Delimited(bytes)) => posting.account = text(bytes)?,
            (2, Varint(side)) => posting.side = side.try_into().ok()?,
            (3, Varint(amount)) => posting.amount = amount.try_into().ok()?,
            (4, Delimited(bytes)) => posting.currency = text(bytes)?,
            _ => return None,
        }
        Some(())
    })?;
    Some(posting)
}

fn read_references<'a>(message: &'a [u8], references: &mut [&'a str]) -> Option<()> {
    each_field(message, |number, value| {
        let Delimited(bytes) = value else { return None };
        *references.get_mut(usize::try_from(number).ok()?.checked_sub(1)?)? = text(bytes)?;
        Some(())
    })
}

fn read_link<'a>(message: &'a [u8], link: &mut LinkFields<'a>) -> Option<()> {
    each_field(message, |number, value| {
        match (number, value) {
            (1, Varint(relation)) => link.relation = relation.try_into().ok()?,
            (2, Delimited(bytes)) => link.key = text(bytes)?,
            (3, Delimited(bytes)) => link.content_hash = bytes,
            _ => return None,
        }
        Some(())
    })
}

fn read_hold_terms(message: &[u8]) -> Option<v1::HoldTerms> {
    let mut terms = v1::HoldTerms::default();
    each_field(message, |number, value| {
        let (1, Varint(seconds)) = (number, value) else { return None };
        terms.timeout_seconds = seconds.try_into().ok()?;
        Some(())
    })?;
    Some(terms)
}
