//! Reads a client part in place: no allocation, no copy.
//!
//! Invariant: an [`EntryView`] exists only for bytes that obey every rule of the client part except the balance of debits and
//! credits, so its accessors cannot fail; parsing never panics, whatever the bytes.

use super::extras::{BodyView, Extras, Shape};
use super::rules::{TAG_UETR, currency_code, is_name, is_reference, spells_name};
use super::{BusinessDate, CanonicalError, ENTRY_VERSION, EntryHasher, HASH_BYTES, Reader};
use crate::limits::{
    MAX_ACCOUNT_BYTES, MAX_AMOUNT, MAX_KEY_BYTES, MAX_PAYLOAD_BYTES, MAX_POSTINGS, MIN_POSTINGS,
};
use crate::v1;
use crate::v1::entry::Kind;
use crate::v1::posting::Side;

/// A client's entry, read in place from its canonical bytes.
#[derive(Debug, Clone, Copy)]
pub struct EntryView<'a> {
    client: &'a [u8],
    key: &'a str,
    kind: Kind,
    business_date: BusinessDate,
    posting_count: u8,
    postings: &'a [u8],
    references: &'a [u8],
    extras: &'a [u8],
    payload: &'a [u8],
}

impl<'a> EntryView<'a> {
    /// Parses the client part at the front of `bytes`. Also returns the bytes after it.
    ///
    /// # Errors
    /// Bytes that [`encode_entry`](super::encode_entry) never produces.
    pub fn parse(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), CanonicalError> {
        let (client, rest) = Self::frame(bytes)?;
        let (view, payload_bytes, behind_head) = Self::parse_head(client)?;
        if behind_head.len() != payload_bytes {
            return Err(CanonicalError::Invalid { what: "entry length" });
        }
        Ok((Self { payload: behind_head, ..view }, rest))
    }

    /// Parses what a content hash was computed from: a client part in which the payload is replaced by its hash. The view has no payload.
    ///
    /// # Errors
    /// Bytes that stand for no entry.
    pub fn of_content(content: &'a [u8]) -> Result<Self, CanonicalError> {
        const INVALID: CanonicalError = CanonicalError::Invalid { what: "content" };
        let (view, payload_bytes, behind_head) = Self::parse_head(content)?;
        let total = content.len() - behind_head.len() + payload_bytes;
        let stated = content.get(1..5).and_then(|length| length.try_into().ok()).map(u32::from_le_bytes);
        let hash_bytes = if payload_bytes == 0 { 0 } else { HASH_BYTES };
        let fits = content[0] == ENTRY_VERSION
            && stated == u32::try_from(total).ok()
            && behind_head.len() == hash_bytes;
        if fits { Ok(view) } else { Err(INVALID) }
    }

    /// The client part of the entry at the front of `bytes`, without parsing it, and the bytes after it.
    ///
    /// # Errors
    /// Its length or version is invalid.
    pub fn frame(bytes: &'a [u8]) -> Result<(&'a [u8], &'a [u8]), CanonicalError> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8("entry")?;
        if version != ENTRY_VERSION {
            return Err(CanonicalError::Version { what: "entry", found: version });
        }
        let total = reader.u32("entry length")?;
        let total = usize::try_from(total).map_err(|_| CanonicalError::Invalid { what: "entry length" })?;
        bytes.split_at_checked(total).ok_or(CanonicalError::Truncated { what: "entry" })
    }

    /// Parses everything up to the payload. Returns the view without it, the payload's length, and the bytes that follow.
    fn parse_head(client: &'a [u8]) -> Result<(Self, usize, &'a [u8]), CanonicalError> {
        // Version and length.
        let Some(body) = client.get(5..) else {
            return Err(CanonicalError::Invalid { what: "entry length" });
        };
        let mut reader = Reader::new(body);
        let invalid_kind = CanonicalError::Invalid { what: "kind" };
        let kind = Kind::try_from(i32::from(reader.u8("kind")?)).map_err(|_| invalid_kind)?;
        let shape = Shape::of(kind).ok_or(invalid_kind)?;
        let key_bytes = usize::from(reader.u16("key")?);
        let key = std::str::from_utf8(reader.bytes(key_bytes, "key")?)
            .ok()
            .filter(|key| is_name(key, MAX_KEY_BYTES))
            .ok_or(CanonicalError::Invalid { what: "key" })?;
        let business_date = BusinessDate::from_number(reader.u32("business date")?)?;
        let posting_count = reader.u8("postings")?;
        check_posting_count(shape, posting_count)?;
        let postings =
            measured(&mut reader, |reader| (0..posting_count).try_for_each(|_| RawPosting::check(reader)))?;
        let reference_count = reader.u8("references")?;
        let references = measured(&mut reader, |reader| check_references(reader, reference_count))?;
        let extras = measured(&mut reader, |reader| Extras::check(reader, kind, business_date))?;
        let payload_bytes = usize::try_from(reader.u32("payload")?)
            .ok()
            .filter(|&count| count <= MAX_PAYLOAD_BYTES)
            .ok_or(CanonicalError::Invalid { what: "payload length" })?;
        let payload = &[];
        let view =
            Self { client, key, kind, business_date, posting_count, postings, references, extras, payload };
        if kind == Kind::Settlement {
            view.check_settlement()?;
        }
        Ok((view, payload_bytes, reader.rest()))
    }

    #[cold]
    fn check_settlement(&self) -> Result<(), CanonicalError> {
        match self.extras().body {
            Some(BodyView::Settlement(body)) if self.postings().all(|one| body.allows(&one.currency)) => {
                Ok(())
            }
            _ => Err(CanonicalError::Invalid { what: "settlement" }),
        }
    }

    /// The whole client part.
    #[must_use]
    pub const fn client_part(&self) -> &'a [u8] {
        self.client
    }

    /// The idempotency key.
    #[inline]
    #[must_use]
    pub const fn key(&self) -> &'a str {
        self.key
    }

    /// The kind of the entry.
    #[inline]
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// The business date.
    #[inline]
    #[must_use]
    pub const fn business_date(&self) -> BusinessDate {
        self.business_date
    }

    /// The postings, in the client's order.
    #[inline]
    #[must_use]
    pub const fn postings(&self) -> Postings<'a> {
        Postings { reader: Reader::new(self.postings), left: self.posting_count }
    }

    /// The same with the accounts' names as bytes, which saves checking their UTF-8 again.
    #[inline]
    pub fn raw_postings(&self) -> impl Iterator<Item = RawPosting<'a>> + use<'a> {
        let mut reader = Reader::new(self.postings);
        (0..self.posting_count).map_while(move |_| RawPosting::read(&mut reader).ok())
    }

    /// The references that are present, sorted by tag.
    #[must_use]
    pub const fn references(&self) -> ReferencesIter<'a> {
        ReferencesIter { reader: Reader::new(self.references) }
    }

    /// Its link, expiry date and body.
    #[must_use]
    pub fn extras(&self) -> Extras<'a> {
        // Parsing has read them once.
        Extras::read(&mut Reader::new(self.extras), self.kind, self.business_date).unwrap_or_default()
    }

    /// The payload.
    #[inline]
    #[must_use]
    pub const fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// Hashes the content.
    #[must_use]
    pub fn hasher(&self) -> EntryHasher {
        EntryHasher::new(self.head(), self.payload)
    }

    /// The bytes that its content hash is computed from.
    #[must_use]
    pub fn content(&self) -> Vec<u8> {
        self.hasher().into_content()
    }

    /// The client part without the payload, which is at its end.
    pub(super) fn head(&self) -> &'a [u8] {
        &self.client[..self.client.len().saturating_sub(self.payload.len())]
    }

    /// Its references as a message. None: it has none.
    pub(super) fn references_to_proto(&self) -> Option<v1::References> {
        let mut references = v1::References::default();
        let mut any = false;
        for reference in self.references() {
            any = true;
            let text = reference.text.to_owned();
            match reference.tag {
                1 => references.message_id = text,
                2 => references.instruction_id = text,
                3 => references.end_to_end_id = text,
                4 => references.transaction_id = text,
                5 => references.clearing_system_reference = text,
                _ => references.uetr = text,
            }
        }
        any.then_some(references)
    }

    /// Converts it into the message that a client would send. Without any reference, `references` is absent.
    #[must_use]
    pub fn to_proto(&self) -> v1::Entry {
        let mut entry = v1::Entry {
            key: self.key.to_owned(),
            kind: self.kind.into(),
            business_date: self.business_date.to_string(),
            postings: self.postings().map(|posting| posting.to_proto()).collect(),
            references: self.references_to_proto(),
            payload: bytes::Bytes::copy_from_slice(self.payload),
            ..v1::Entry::default()
        };
        self.extras().to_proto(&mut entry);
        entry
    }
}

/// The first fields of a client part that is known to be valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryHead<'a> {
    /// The idempotency key.
    pub key: &'a str,
    /// The business date.
    pub business_date: BusinessDate,
}

impl<'a> EntryHead<'a> {
    #[inline]
    pub(crate) fn read(client_part: &'a [u8]) -> Result<Self, CanonicalError> {
        let mut reader = Reader::new(client_part);
        reader.array::<6>("version, length and kind")?;
        let key_bytes = usize::from(reader.u16("key")?);
        let key = str::from_utf8(reader.bytes(key_bytes, "key")?)
            .or(Err(CanonicalError::Invalid { what: "key" }))?;
        Ok(Self { key, business_date: BusinessDate::from_number(reader.u32("business date")?)? })
    }
}

fn check_posting_count(shape: Shape, count: u8) -> Result<(), CanonicalError> {
    let fits = match count {
        0 => shape.may_be_empty,
        _ => shape.has_postings && (MIN_POSTINGS..=MAX_POSTINGS).contains(&usize::from(count)),
    };
    if fits { Ok(()) } else { Err(CanonicalError::Invalid { what: "postings" }) }
}

fn check_references(reader: &mut Reader<'_>, count: u8) -> Result<(), CanonicalError> {
    let mut previous_tag = 0;
    for _ in 0..count {
        let reference = ReferenceView::read(reader)?;
        if reference.tag <= previous_tag || !is_reference(reference.tag, reference.text) {
            return Err(CanonicalError::Invalid { what: "references" });
        }
        previous_tag = reference.tag;
    }
    Ok(())
}

/// Returns the bytes that `read` has consumed.
fn measured<'a>(
    reader: &mut Reader<'a>,
    read: impl FnOnce(&mut Reader<'a>) -> Result<(), CanonicalError>,
) -> Result<&'a [u8], CanonicalError> {
    let before = reader.rest();
    read(reader)?;
    Ok(&before[..before.len() - reader.rest().len()])
}

/// One debit or credit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PostingView<'a> {
    /// Debit or credit.
    pub side: Side,
    /// ISO 4217 code.
    pub currency: [u8; 3],
    /// Minor units, 1 to 2^63-1.
    pub amount: u64,
    /// The account's name.
    pub account: &'a str,
}

/// A [`PostingView`] with its account's name as bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RawPosting<'a> {
    /// Debit or credit.
    pub side: Side,
    /// ISO 4217 code.
    pub currency: [u8; 3],
    /// Minor units, 1 to 2^63-1.
    pub amount: u64,
    /// The account's name, in UTF-8.
    pub account: &'a [u8],
}

impl<'a> RawPosting<'a> {
    #[inline]
    fn read(reader: &mut Reader<'a>) -> Result<Self, CanonicalError> {
        let side = match reader.u8("side")? {
            1 => Side::Debit,
            2 => Side::Credit,
            _ => return Err(CanonicalError::Invalid { what: "side" }),
        };
        let (currency, amount) = (reader.array("currency")?, reader.u64("amount")?);
        let length = reader.u8("account")?;
        Ok(Self { side, currency, amount, account: reader.bytes(length.into(), "account")? })
    }

    /// Reads a posting and checks its values.
    fn check(reader: &mut Reader<'a>) -> Result<(), CanonicalError> {
        let posting = Self::read(reader)?;
        let what = if currency_code(&posting.currency).is_none() {
            "currency"
        } else if posting.amount == 0 || posting.amount > MAX_AMOUNT.unsigned_abs() {
            "amount"
        } else if !spells_name(posting.account, MAX_ACCOUNT_BYTES) {
            "account"
        } else {
            return Ok(());
        };
        Err(CanonicalError::Invalid { what })
    }
}

impl PostingView<'_> {
    /// Converts it into the message that a client would send.
    #[must_use]
    pub fn to_proto(&self) -> v1::Posting {
        v1::Posting {
            account: self.account.to_owned(),
            side: self.side.into(),
            // Parsing has checked the limit.
            amount: i64::try_from(self.amount).unwrap_or(MAX_AMOUNT),
            currency: String::from_utf8_lossy(&self.currency).into_owned(),
        }
    }
}

/// The postings of an entry.
#[derive(Debug, Clone)]
pub struct Postings<'a> {
    reader: Reader<'a>,
    left: u8,
}

impl<'a> Iterator for Postings<'a> {
    type Item = PostingView<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let RawPosting { side, currency, amount, account } = RawPosting::read(&mut self.reader).ok()?;
        Some(PostingView { side, currency, amount, account: str::from_utf8(account).ok()? })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (usize::from(self.left), Some(usize::from(self.left)))
    }
}

impl ExactSizeIterator for Postings<'_> {}

/// One ISO 20022 reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReferenceView<'a> {
    /// The field's number in `tercet.v1.References`.
    pub tag: u8,
    /// Its value.
    pub text: &'a str,
}

impl<'a> ReferenceView<'a> {
    /// Whether this is the UETR.
    #[must_use]
    pub const fn is_uetr(&self) -> bool {
        self.tag == TAG_UETR
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, CanonicalError> {
        let tag = reader.u8("reference tag")?;
        let text = reader.short_text("reference")?;
        Ok(Self { tag, text })
    }
}

/// The references of an entry that are present.
#[derive(Debug, Clone)]
pub struct ReferencesIter<'a> {
    reader: Reader<'a>,
}

impl<'a> Iterator for ReferencesIter<'a> {
    type Item = ReferenceView<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        ReferenceView::read(&mut self.reader).ok()
    }
}
