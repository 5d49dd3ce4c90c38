//! The canonical bytes that are stored, sent between nodes and hashed. `proto/WIRE.md` describes them for auditors.
//!
//! Invariants:
//! - One entry has exactly one encoding: equal content (G3) means equal bytes, so the content hash decides it.
//! - [`EntryView::parse`] accepts only bytes that [`encode_stored_entry`] can produce, except that only encoding checks the balance of
//!   debits and credits; parsing never panics, whatever the bytes.
//! - A stored form never changes under its version byte.
//!
//! ```text
//! client part, little-endian                                        store part
//!  0  version        u8   1                                          0  seq             u64
//!  1  total length   u32  of the client part                         8  recorded_at_us  i64
//!  5  kind           u8   as in tercet.v1.Entry                     16  session         u32
//!  6  key            u16 length, UTF-8                              20  result          u8    0 booked, else why it was refused
//!     business date  u32  yyyymmdd                                      if it was refused: posting u8, detail u64 (result.rs)
//!                                                                       author          u8 length, UTF-8; empty
//!     postings       u8 count, each: side u8 (1 debit, 2 credit), currency 3 bytes, amount u64, account u8 length, UTF-8
//!     references     u8 count, each: tag u8 (ascending), u8 length, UTF-8
//!     extras         link, expiry date, body (extras.rs)
//!     payload        u32 length, bytes
//!
//! head         = the client part up to and with the payload's length
//! content      = head || SHA-256(payload), or the head alone where there is no payload
//! content_hash = SHA-256(content)                                  chain(0) = SHA-256(creation record)
//! entry_hash   = SHA-256(content || store part)                    chain(n) = SHA-256(chain(n-1) || entry_hash(n))
//! ```

mod clearing;
mod creation;
mod date;
mod day;
mod encode;
mod extras;
mod fields;
mod hash;
mod lanes;
pub mod merkle;
mod reader;
mod result;
mod rules;
#[cfg(test)]
mod tests;
mod view;

pub use clearing::{AmendmentView, SealView, SettlementView};
pub use creation::{
    CREATION_MAGIC, CREATION_VERSION, CreationRecord, CurrencySpec, JournalRules, JournalSettings,
    check_journal_name,
};
pub use date::BusinessDate;
pub use day::{DAY_MAGIC, DAY_VERSION, DayRecord, DayRow, Placed};
pub(crate) use encode::encode_fields;
pub use encode::{AccountNames, encode_entry, encode_stored_entry, hidden_accounts};
pub use extras::{AccountLimit, AccountRuleView, BodyView, Extras, LinkView};
pub(crate) use fields::{EntryFields, LinkFields, PostingFields};
pub use hash::{EntryHasher, HASH_BYTES, Hash, Sha256, StorePart, chain, sha256, store_part};
pub use lanes::HashedEntry;
#[doc(hidden)]
pub use lanes::sha256_all;
pub use reader::Reader;
pub use result::{EntryResult, Refused};
pub use view::{EntryHead, EntryView, PostingView, Postings, RawPosting, ReferenceView, ReferencesIter};

/// Version of the client part.
pub const ENTRY_VERSION: u8 = 1;

/// Length of the longest store part, in bytes: a refused entry with an author.
pub const STORE_PART_BYTES_MAX: usize = 22 + 9 + AUTHOR_BYTES_MAX;
/// Longest name of an author, in bytes.
pub const AUTHOR_BYTES_MAX: usize = 72;

/// The bytes are not a valid canonical encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CanonicalError {
    /// A version that this build does not support.
    #[error("{what}: version {found} is not known")]
    Version {
        /// The part that was being read.
        what: &'static str,
        /// The version byte.
        found: u8,
    },
    /// The bytes end too early.
    #[error("{what}: the bytes end too early")]
    Truncated {
        /// The part that was being read.
        what: &'static str,
    },
    /// A field has a value that no encoder writes.
    #[error("{what}: not a value that is ever written")]
    Invalid {
        /// The part that was being read.
        what: &'static str,
    },
}
