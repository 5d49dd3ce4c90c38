//! Every size limit of the data model and the interface, by name.
//!
//! Invariant: every limit that a client can reach is defined here once. Validation, documentation and error texts use these
//! constants and no literals.

use std::time::Duration;

/// Longest journal name, in bytes (`[a-z0-9_-]{1,64}`).
pub const MAX_JOURNAL_NAME_BYTES: usize = 64;
/// Names that begin with this character belong to the system.
pub const RESERVED_JOURNAL_PREFIX: char = '_';
/// The journal that drills append to, unless their plan names another. It holds no real money.
pub const DRILL_PROBE_JOURNAL: &str = "drill_probe";
/// Most currencies of one journal.
pub const MAX_CURRENCIES: usize = 16;
/// Length of a currency code, in bytes: three capital letters (ISO 4217).
pub const CURRENCY_CODE_BYTES: usize = 3;
/// Most minor-unit digits of a currency.
pub const MAX_CURRENCY_DIGITS: u32 = 4;

/// Longest idempotency key, in bytes of UTF-8.
pub const MAX_KEY_BYTES: usize = 64;
/// Longest account name, in bytes of UTF-8.
pub const MAX_ACCOUNT_BYTES: usize = 64;
/// Longest name of a participant, in bytes of UTF-8.
pub const MAX_PARTICIPANT_BYTES: usize = 35;
/// Most participants of a journal.
pub const MAX_PARTICIPANTS: usize = 10_000;
/// Maximum number of conditions of one append, and of entries whose references it repeats.
pub const MAX_CONDITIONS: usize = 10_000;
/// Most holds of a journal of which something is left, and most postings of them all.
pub const MAX_OPEN_HOLDS: usize = 1 << 18;
/// The longest time-out of holds. A longer reservation states its `expires_on`.
#[doc(hidden)]
pub const MAX_HOLD_TIMEOUT_SECONDS: u32 = 86_400;
/// See [`MAX_OPEN_HOLDS`].
pub const MAX_HELD_POSTINGS: usize = 1 << 20;
/// Most accounts of a group. An account counts once for each currency in which anything was posted to it, and once more if it was declared.
/// Nodes keep them all in memory. By their layout one takes 230 to 400 bytes: 2 to 3 GB if there are so many (reckoned, not measured).
pub const MAX_ACCOUNTS: usize = 8_000_000;
/// The last fifth of [`MAX_ACCOUNTS`] is kept for journals with fewer accounts than this, because one writer must not shut out the others.
pub const FEW_ACCOUNTS: usize = MAX_ACCOUNTS / 100;
/// The floor that stands for none.
pub const NO_FLOOR: i64 = i64::MIN;
/// The ceiling that removes one.
pub const NO_CEILING: i64 = i64::MAX;
/// Fewest postings of an entry that has any (a note has none).
pub const MIN_POSTINGS: usize = 2;
/// Most postings of an entry.
pub const MAX_POSTINGS: usize = 128;
/// Smallest amount of a posting, in minor units.
pub const MIN_AMOUNT: i64 = 1;
/// Largest amount of a posting, in minor units.
pub const MAX_AMOUNT: i64 = i64::MAX;
/// Longest ISO 20022 reference, in characters (not bytes).
pub const MAX_REFERENCE_CHARS: usize = 35;
/// Length of a UETR, in bytes: a lower-case UUIDv4 with hyphens.
pub const UETR_BYTES: usize = 36;
/// Length of a business date, in bytes: `YYYY-MM-DD`.
pub const BUSINESS_DATE_BYTES: usize = 10;
/// Largest payload of an entry, in bytes.
pub const MAX_PAYLOAD_BYTES: usize = 64 * 1024;

/// Most entries of one append request.
pub const MAX_REQUEST_ENTRIES: usize = 8_192;
/// Largest append request, in bytes as encoded protobuf.
pub const MAX_REQUEST_BYTES: usize = 4 * 1024 * 1024;
/// Most requests of one `AppendMany`.
pub const MAX_MANY_REQUESTS: usize = 1_024;
/// The most bytes that the entries have together which the entries of one append request are about. A proposal holds them, too.
pub const MAX_TARGETS_BYTES: usize = 2 * 1024 * 1024;
/// Largest gRPC message that a node accepts from a client, in bytes. It is above [`MAX_REQUEST_BYTES`], so that most requests that
/// are too large are examined before they are refused. Larger ones are refused unread, with the same reason.
pub const MAX_REQUEST_MESSAGE_BYTES: u32 = 5 * 1024 * 1024;
/// Largest gRPC message that clients accept, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 16 * 1024 * 1024;

/// The slowest line, in bytes per second, on which a large request gets enough time.
const SLOWEST_LINE: u64 = 32_000;

/// How much longer a request may take because of its size. Nodes and clients add it to the time that every request has.
#[must_use]
pub const fn time_for(bytes: usize) -> Duration {
    Duration::from_millis((bytes as u64).saturating_mul(1_000) / SLOWEST_LINE)
}

/// Largest answer, in bytes as encoded protobuf: gRPC clients accept 4 MiB by default.
pub const MAX_RESPONSE_BYTES: usize = 4 * 1024 * 1024 - 4 * 1024;
/// Largest message of a stream of entries, in bytes as encoded protobuf. The largest entry fits. A node holds one or two messages
/// for a reader that takes nothing, so the limit is no larger than good throughput needs.
pub const READ_MESSAGE_BYTES: usize = 120 * 1024;
/// Longest page token, in bytes.
pub const MAX_PAGE_TOKEN_BYTES: usize = 256;

/// Most references of one look-up.
pub const MAX_FIND_REFERENCES: usize = 1_000;
/// How many business dates a look-up searches if it names no first one.
pub const DEFAULT_FIND_DATES: usize = 30;

/// Journals per page when `page_size` is 0.
pub const DEFAULT_JOURNAL_PAGE: u32 = 100;
/// Most journals per page.
pub const MAX_JOURNAL_PAGE: u32 = 1_000;
/// Balances per page when `page_size` is 0.
pub const DEFAULT_BALANCE_PAGE: u32 = 1_000;
/// Accounts per page when `page_size` is 0.
pub const DEFAULT_ACCOUNT_PAGE: u32 = 100;
/// Most accounts per page.
pub const MAX_ACCOUNT_PAGE: u32 = 500;
/// Holds per page when `page_size` is 0.
pub const DEFAULT_HOLD_PAGE: u32 = 100;
/// Most holds per page.
pub const MAX_HOLD_PAGE: u32 = 300;
/// Most balances, or positions, per page.
pub const MAX_BALANCE_PAGE: u32 = 10_000;
