//! An append as a node keeps it: its terms, and its entries as canonical bytes.
//!
//! An *ordinary* request has only valid entries that move or hold money, and no conditions or other special terms. It goes from the wire to the
//! canonical bytes in one pass (`wire.rs`), and no message is built for it. Any other request is decoded by prost, and keeps its message.
//!
//! Invariants: both ways give the same submission, and share the one validator of `canonical/encode.rs`; the client parts are handed out
//! only if every entry is valid.

#[cfg(test)]
mod tests;
mod wire;

use std::borrow::Cow;

use bytes::Bytes;
use prost::Message;

use crate::canonical::{AccountNames, BusinessDate, EntryFields, EntryHead, EntryView, encode_fields};
use crate::census::{self, Undecoded};
use crate::limits::{MAX_REQUEST_BYTES, MAX_REQUEST_ENTRIES};
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::text::spelling::is_plain;
use crate::v1;
use crate::v1::append_request::OnRefusal;
use crate::v1::entry::{Body, Kind};

/// A request to append; see the module.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Submission {
    /// As in [`v1::AppendRequest`]. Not checked yet.
    pub journal: String,
    /// As in [`v1::AppendRequest`]. Not checked yet.
    pub durability_class: i32,
    /// As in [`v1::AppendRequest`]. Not checked yet.
    pub on_refusal: i32,
    /// As in [`v1::AppendRequest`].
    pub brief_receipts: bool,
    entry_count: usize,
    encoded: Encoded,
    unusual: Option<Box<Unusual>>,
}

/// The client parts of valid entries, and what a node asks about all of them.
#[derive(Debug, Clone, Default, PartialEq)]
struct Encoded {
    bytes: Vec<u8>,
    /// One bit for each kind.
    kinds: u32,
    link_count: usize,
    key_bytes: usize,
    last_posting_date: Option<BusinessDate>,
    has_odd_names: bool,
}

#[derive(Debug, Clone, PartialEq)]
struct Unusual {
    message: v1::AppendRequest,
    /// The first fault.
    fault: Option<Refusal>,
    /// The first fault other than a hidden character in an account. The entries from there on are not encoded.
    lasting_fault: Option<Refusal>,
}

const fn bit(kind: Kind) -> u32 {
    1 << kind as u32
}

const ORDINARY_KINDS: u32 = bit(Kind::Payment)
    | bit(Kind::Adjustment)
    | bit(Kind::Reversal)
    | bit(Kind::Hold)
    | bit(Kind::Post)
    | bit(Kind::Void);

impl Encoded {
    fn push(&mut self, entry: &EntryFields<'_>, names: AccountNames) -> Result<(), Refusal> {
        let (kind, date) = encode_fields(entry, names, &mut self.bytes)?;
        self.kinds |= bit(kind);
        self.link_count += usize::from(entry.link.is_some());
        self.key_bytes += entry.key.len();
        if !entry.postings.is_empty() {
            self.last_posting_date = self.last_posting_date.max(Some(date));
        }
        let has_plain_rule = match entry.body.as_deref() {
            Some(Body::Account(rule)) => is_plain(&rule.account) && is_plain(&rule.participant),
            _ => true,
        };
        self.has_odd_names |= !(has_plain_rule
            && is_plain(entry.key)
            && entry.postings.iter().all(|posting| is_plain(posting.account))
            && entry.link.as_ref().is_none_or(|link| is_plain(link.key)));
        Ok(())
    }

    const fn has_only_ordinary_kinds(&self) -> bool {
        self.kinds & !ORDINARY_KINDS == 0
    }
}

fn check_size(entry_count: usize, encoded_bytes: usize) -> Result<(), Refusal> {
    if entry_count == 0 {
        return Err(Refusal::new(Reason::RequestEmpty, "entries", "the request has no entries"));
    }
    let message = if entry_count > MAX_REQUEST_ENTRIES {
        format!("{entry_count} entries are more than {MAX_REQUEST_ENTRIES}")
    } else if encoded_bytes > MAX_REQUEST_BYTES {
        format!("{encoded_bytes} bytes encoded are more than {MAX_REQUEST_BYTES}")
    } else {
        return Ok(());
    };
    Err(Refusal::new(Reason::RequestTooLarge, "entries", message))
}

impl Submission {
    /// Decodes an [`v1::AppendRequest`].
    ///
    /// # Errors
    /// As [`census::decode_counted`].
    pub fn decode(bytes: Bytes) -> Result<Self, Undecoded> {
        match wire::read_ordinary(&bytes) {
            Some(ordinary) => Ok(ordinary),
            None => census::decode_counted::<v1::AppendRequest>(bytes).map(Self::from),
        }
    }

    fn from_message(message: Cow<'_, v1::AppendRequest>) -> Self {
        // No `..`: a new term must not be dropped silently.
        let v1::AppendRequest {
            journal,
            entries,
            durability_class,
            on_refusal,
            brief_receipts,
            net_limits,
            conditions,
            repeats_references_of,
            not_repeated,
        } = &*message;
        let (mut encoded, encoded_bytes) = (Encoded::default(), message.encoded_len());
        let mut fault = None;
        let lasting_fault = check_size(entries.len(), encoded_bytes).and_then(|()| {
            encoded.bytes.reserve(encoded_bytes + entries.len() * wire::GROWTH_BYTES);
            entries.iter().map(EntryFields::from).enumerate().try_for_each(|(at, entry)| {
                let Err(refusal) = encoded.push(&entry, AccountNames::New) else { return Ok(()) };
                let within = |refusal: Refusal| refusal.within(&format!("entries[{at}]"));
                fault.get_or_insert_with(|| within(refusal));
                encoded.push(&entry, AccountNames::Stored).map_err(within)
            })
        });
        let lasting_fault = lasting_fault.err();
        let fault = fault.or_else(|| lasting_fault.clone());
        let has_special_terms = *net_limits
            || *not_repeated
            || !conditions.is_empty()
            || !repeats_references_of.is_empty()
            || *on_refusal == OnRefusal::RefuseAllConditional as i32;
        let is_unusual = has_special_terms || fault.is_some() || !encoded.has_only_ordinary_kinds();
        Self {
            journal: journal.clone(),
            durability_class: *durability_class,
            on_refusal: *on_refusal,
            brief_receipts: *brief_receipts,
            entry_count: entries.len(),
            encoded,
            unusual: is_unusual
                .then(|| Box::new(Unusual { message: message.into_owned(), fault, lasting_fault })),
        }
    }

    /// The message of a request that is not ordinary. Checks that pass every ordinary request begin here.
    #[must_use]
    pub fn unusual(&self) -> Option<&v1::AppendRequest> {
        self.unusual.as_ref().map(|unusual| &unusual.message)
    }

    /// The request as a message. That of an ordinary one is built now.
    #[must_use]
    pub fn message(&self) -> Cow<'_, v1::AppendRequest> {
        let build = || v1::AppendRequest {
            journal: self.journal.clone(),
            entries: self.entries().map(|entry| entry.to_proto()).collect(),
            durability_class: self.durability_class,
            on_refusal: self.on_refusal,
            brief_receipts: self.brief_receipts,
            ..Default::default()
        };
        self.unusual().map_or_else(|| Cow::Owned(build()), Cow::Borrowed)
    }

    /// The client parts of all entries, one after the other.
    ///
    /// # Errors
    /// The request is empty or too large, or a [`Refusal`] names the first field at fault, e.g. `entries[3].postings[0].amount`.
    pub fn client_parts(&self, names: AccountNames) -> Result<&[u8], Refusal> {
        let fault = self.unusual.as_ref().and_then(|unusual| match names {
            AccountNames::New => unusual.fault.clone(),
            AccountNames::Stored => unusual.lasting_fault.clone(),
        });
        fault.map_or(Ok(&self.encoded.bytes), Err)
    }

    /// The number of entries, valid or not.
    #[must_use]
    pub const fn entry_count(&self) -> usize {
        self.entry_count
    }

    fn frames(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &*self.encoded.bytes;
        std::iter::from_fn(move || {
            let client_part;
            (client_part, rest) = EntryView::frame(rest).ok()?;
            Some(client_part)
        })
    }

    /// The entries. This and the following methods leave out those from the first invalid one on: such a request is refused anyway.
    pub fn entries(&self) -> impl Iterator<Item = EntryView<'_>> {
        self.frames().map_while(|client_part| Some(EntryView::parse(client_part).ok()?.0))
    }

    /// The entries' keys and dates, which costs less than [`Submission::entries`].
    pub fn heads(&self) -> impl Iterator<Item = EntryHead<'_>> {
        self.frames().map_while(|client_part| EntryHead::read(client_part).ok())
    }

    /// The entries' keys.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.heads().map(|head| head.key)
    }

    /// Whether an entry has this kind.
    #[must_use]
    pub const fn has(&self, kind: Kind) -> bool {
        self.encoded.kinds & bit(kind) != 0
    }

    /// How many entries have a link.
    #[must_use]
    pub const fn link_count(&self) -> usize {
        self.encoded.link_count
    }

    /// For each entry, the key that its link names.
    pub fn links(&self) -> impl Iterator<Item = Option<&str>> {
        self.entries().map(|entry| entry.extras().link.map(|link| link.key))
    }

    /// The length of all keys together.
    #[must_use]
    pub const fn key_bytes(&self) -> usize {
        self.encoded.key_bytes
    }

    /// The latest business date of an entry with postings.
    #[must_use]
    pub const fn last_posting_date(&self) -> Option<BusinessDate> {
        self.encoded.last_posting_date
    }

    /// Whether a key, an account or a participant is not [plain](is_plain).
    #[must_use]
    pub const fn has_odd_names(&self) -> bool {
        self.encoded.has_odd_names
    }

    /// The class that it asks for. An unknown one counts as unspecified.
    #[must_use]
    pub fn class(&self) -> v1::DurabilityClass {
        self.durability_class.try_into().unwrap_or_default()
    }

    /// Whether refused entries are to be recorded.
    #[must_use]
    pub const fn records_refusals(&self) -> bool {
        self.on_refusal == OnRefusal::Record as i32
    }
}

impl From<v1::AppendRequest> for Submission {
    fn from(message: v1::AppendRequest) -> Self {
        Self::from_message(Cow::Owned(message))
    }
}

impl From<&v1::AppendRequest> for Submission {
    fn from(message: &v1::AppendRequest) -> Self {
        Self::from_message(Cow::Borrowed(message))
    }
}
