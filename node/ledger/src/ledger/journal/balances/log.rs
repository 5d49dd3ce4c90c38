//! Stores a journal's balances in sequence. With a row for each balance, as below level 5, nearly every change would rewrite a leaf of the index.
//!
//! Balances are numbered as they appear, and their names are written once, in pages. Each checkpoint appends the totals that have changed
//! to the *current* of two logs. It also *sweeps* as many further balances into that log, in the order of their numbers. When the sweep
//! ends, the log has every balance and becomes the *base*, and the former base is overwritten as the next current log. So a change costs
//! about two sequential writes, and only the checkpoint that converts a journal writes everything.
//!
//! Invariants: the base followed by the current log gives every balance as of the checkpoint; once a journal has a header, its rows for
//! single balances are ignored; chunks are overwritten and never removed, because the index does not free emptied leaves.
//!
//! ```text
//! key (behind the journal)   value
//! B                          the header: balances, swept balances, single rows left, chunks of the base and of the current log, each u32;
//!                            the current log u8; if the opening balances are known, their date u32 and the log index of their last change u64.
//!                            Older programs take it for a damaged balance, and so never see a journal without balances.
//! b  0 or 1, chunk u32       totals, each: the balance's number u32, then debits and credits, each as a length u8 and that many bytes.
//!                            If the opening balances are known, the chunk begins with u32::MAX and their date u32, and each balance has a
//!                            third sum: what that date has added to it, in zigzag form. It counts only if the header has the same date.
//! b  2, page u32             the names of 256 balances, each: length u8, account, 0, currency
//! ```

use std::ops::Range;

use tercet_proto::canonical::{CanonicalError, Reader};

use super::openings::{OpeningsVersion, SinceCutoff};
use super::terms::{Terms, Totals};
use super::{Balances, number_of};
use crate::ledger::storage::order::Order;
use crate::ledger::storage::store::{self, IndexFault, LedgerError, TAG_BALANCE, TAG_BALANCE_LOG};

/// The part of the keys that has the names. The two logs are 0 and 1.
const NAMES: u8 = 2;
const NAMES_PER_PAGE: u32 = 256;
/// Maximum number of totals in a chunk, and of single rows that are removed in one portion.
const PORTION: usize = 1_024;
/// Maximum number of checkpoints in a sweep, however little changes. It bounds the number of small chunks.
const SWEEP_CHECKPOINTS: u32 = 64;
/// Begins a chunk that also has the sums of a business date. No balance has this number.
const DATED: [u8; 4] = [u8::MAX; 4];

const CORRUPT: LedgerError = LedgerError::Corrupt("balance");
const INVALID: CanonicalError = CanonicalError::Invalid { what: "balance" };

#[derive(Default)]
pub(crate) struct BalanceLog {
    /// The number of balances in it. 0: the journal has a row for each balance instead.
    count: u32,
    /// The current log has all balances below this number.
    swept: u32,
    /// The balances below this number still have rows of their own.
    single_rows: u32,
    base_chunks: u32,
    current_chunks: u32,
    current: u8,
    openings: Option<OpeningsVersion>,
    unwritten: Option<Unwritten>,
}

/// What the present checkpoint still has to write, beside the totals and the header.
struct Unwritten {
    pages: Range<u32>,
    removals: Range<u32>,
    /// As it was when the checkpoint began.
    since_cutoff: Option<SinceCutoff>,
}

/// One balance of a chunk.
struct Row {
    number: u32,
    totals: Totals,
    /// What the newest business date has added to it.
    net: i128,
}

fn key_of(part: u8, number: u32) -> Vec<u8> {
    [&[part][..], &number.to_be_bytes()].concat()
}

impl BalanceLog {
    pub(crate) const fn is_used(&self) -> bool {
        self.count > 0
    }

    /// Begins a checkpoint, and freezes the balances for it.
    pub(crate) fn begin(&mut self, balances: &mut Balances, since_cutoff: Option<&SinceCutoff>) {
        let count = number_of(balances.len());
        let changed = number_of(balances.dirty.len());
        let openings = since_cutoff.filter(|_| count > 0).map(|since| since.version);
        if changed > 0 || count > self.count || self.single_rows > 0 || openings != self.openings {
            let step = changed.max(count.div_ceil(SWEEP_CHECKPOINTS));
            let swept = if self.is_used() { count.min(self.swept.saturating_add(step)) } else { count };
            balances.count_as_changed(self.swept..swept);
            let pages = if count > self.count {
                self.count / NAMES_PER_PAGE..count.div_ceil(NAMES_PER_PAGE)
            } else {
                0..0
            };
            let removals = self.single_rows.saturating_sub(step)..self.single_rows;
            self.count = count;
            self.swept = swept;
            self.single_rows = removals.start;
            self.openings = openings;
            self.unwritten = Some(Unwritten { pages, removals, since_cutoff: since_cutoff.cloned() });
        }
        balances.freeze();
    }

    /// Passes the next portion of the checkpoint to `write`: a tag, the key behind the journal, and the value. False: there is none.
    pub(crate) fn fill(
        &mut self,
        balances: &mut Balances,
        write: &mut impl FnMut(u8, &[u8], Option<Vec<u8>>),
    ) -> bool {
        let Some(Unwritten { pages, removals, since_cutoff }) = &mut self.unwritten else { return false };
        if let Some(totals) = balances.take_frozen(PORTION) {
            if !totals.is_empty() {
                write(
                    TAG_BALANCE_LOG,
                    &key_of(self.current, self.current_chunks),
                    Some(encode_chunk(&totals, since_cutoff.as_ref())),
                );
                self.current_chunks += 1;
            }
        } else if let Some(page) = pages.next() {
            write(TAG_BALANCE_LOG, &key_of(NAMES, page), Some(encode_names(balances, self.numbers_on(page))));
        } else if removals.start < removals.end {
            removals.take(PORTION).for_each(|number| write(TAG_BALANCE, balances.key(number), None));
        } else {
            if self.swept == self.count {
                self.base_chunks = std::mem::take(&mut self.current_chunks);
                self.current ^= 1;
                self.swept = 0;
            }
            write(TAG_BALANCE, &[], Some(self.encode_header()));
            self.unwritten = None;
        }
        true
    }

    fn numbers_on(&self, page: u32) -> Range<u32> {
        let first = page * NAMES_PER_PAGE;
        first..self.count.min(first.saturating_add(NAMES_PER_PAGE))
    }

    fn encode_header(&self) -> Vec<u8> {
        let numbers = [self.count, self.swept, self.single_rows, self.base_chunks, self.current_chunks];
        let mut value = Vec::from_iter(numbers.into_iter().flat_map(u32::to_le_bytes).chain([self.current]));
        if let Some(OpeningsVersion { date, changed_index }) = self.openings {
            value.extend(date.to_le_bytes());
            value.extend(changed_index.to_le_bytes());
        }
        value
    }

    pub(crate) fn from_header(value: &[u8]) -> Result<Self, LedgerError> {
        let log = store::read_all(value, "balance", |reader| {
            Ok(Self {
                count: reader.u32("")?,
                swept: reader.u32("")?,
                single_rows: reader.u32("")?,
                base_chunks: reader.u32("")?,
                current_chunks: reader.u32("")?,
                current: reader.u8("")?,
                openings: if reader.is_empty() {
                    None
                } else {
                    Some(OpeningsVersion { date: reader.u32("")?, changed_index: reader.u64("")? })
                },
                unwritten: None,
            })
        })?;
        let is_valid = log.swept < log.count && log.single_rows <= log.count && log.current < NAMES;
        if is_valid { Ok(log) } else { Err(CORRUPT) }
    }

    /// Completes the balances, after the header or else all single rows were loaded. `get` reads a chunk or a page by its key behind the
    /// journal, and `terms` tells what restricts the balance with a key. Returns the sums of the newest date, if they are stored.
    pub(crate) fn load(
        &mut self,
        balances: &mut Balances,
        get: &impl Fn(&[u8]) -> Result<Option<Vec<u8>>, IndexFault>,
        terms: &impl Fn(&[u8]) -> Option<Terms>,
    ) -> Result<Option<SinceCutoff>, LedgerError> {
        let mut since_cutoff = self.openings.map(SinceCutoff::new);
        let date = self.openings.map(|openings| openings.date);
        if self.is_used() {
            for page in 0..self.count.div_ceil(NAMES_PER_PAGE) {
                store::read_all(&get(&key_of(NAMES, page))?.ok_or(CORRUPT)?, "balance", |reader| {
                    self.numbers_on(page).try_for_each(|_| {
                        let key = read_short(reader)?;
                        balances.load(key, Totals::default(), terms(key)).then_some(()).ok_or(INVALID)
                    })
                })?;
            }
            let mut is_loaded = vec![false; balances.len()];
            let base = (0..self.base_chunks).map(|chunk| key_of(self.current ^ 1, chunk));
            for key in base.chain((0..self.current_chunks).map(|chunk| key_of(self.current, chunk))) {
                let chunk = get(&key)?.ok_or(CORRUPT)?;
                for Row { number, totals, net } in
                    store::read_all(&chunk, "balance", |reader| read_chunk(reader, date))?
                {
                    *is_loaded.get_mut(number as usize).ok_or(CORRUPT)? = true;
                    balances.table.value_mut(number as usize).totals = totals;
                    if let Some(since) = &mut since_cutoff {
                        since.load(number as usize, net);
                    }
                }
            }
            if is_loaded.contains(&false) {
                return Err(CORRUPT);
            }
        } else if get(&key_of(NAMES, 0))?.is_some() {
            // The header is lost.
            return Err(CORRUPT);
        } else {
            self.single_rows = number_of(balances.len());
        }
        balances.order = Order::new(balances.table.iter().map(|(key, _)| key).zip(0..));
        Ok(since_cutoff)
    }
}

impl Balances {
    /// Lets the next checkpoint take these balances, too.
    fn count_as_changed(&mut self, numbers: Range<u32>) {
        for number in numbers {
            let slot = self.table.value_mut(number as usize);
            if std::mem::replace(&mut slot.checkpoint, self.checkpoint) != self.checkpoint {
                self.dirty.push(number);
            }
        }
    }
}

fn put_short(value: &mut Vec<u8>, bytes: &[u8]) {
    let Ok(length) = u8::try_from(bytes.len()) else { unreachable!("names and sums are short") };
    value.push(length);
    value.extend_from_slice(bytes);
}

fn read_short<'v>(reader: &mut Reader<'v>) -> Result<&'v [u8], CanonicalError> {
    let length = reader.u8("")?;
    reader.bytes(length.into(), "")
}

fn encode_names(balances: &Balances, numbers: Range<u32>) -> Vec<u8> {
    let mut value = Vec::new();
    numbers.for_each(|number| put_short(&mut value, balances.key(number)));
    value
}

fn encode_chunk(totals: &[(u32, Totals)], since_cutoff: Option<&SinceCutoff>) -> Vec<u8> {
    let mut value = Vec::with_capacity(totals.len() * 20);
    if let Some(since) = since_cutoff {
        value.extend(DATED);
        value.extend(since.version.date.to_le_bytes());
    }
    for &(number, Totals { debits, credits }) in totals {
        value.extend_from_slice(&number.to_le_bytes());
        put_sum(&mut value, debits);
        put_sum(&mut value, credits);
        if let Some(net) = since_cutoff.map(|since| since.net(number as usize)) {
            put_sum(&mut value, ((net << 1) ^ (net >> 127)).cast_unsigned());
        }
    }
    value
}

/// A chunk is never empty. One from before the newest date shows balances to which that date has added nothing yet.
fn read_chunk(reader: &mut Reader<'_>, newest_date: Option<u32>) -> Result<Vec<Row>, CanonicalError> {
    let mut rows = Vec::with_capacity(PORTION);
    let mut date = None;
    while rows.is_empty() || !reader.is_empty() {
        let number = reader.array("")?;
        if number == DATED {
            date = Some(reader.u32("")?);
            continue;
        }
        let totals = Totals { debits: read_sum(reader)?, credits: read_sum(reader)? };
        let zigzag = if date.is_some() { read_sum(reader)? } else { 0 };
        let net =
            if date == newest_date { (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed() } else { 0 };
        rows.push(Row { number: u32::from_le_bytes(number), totals, net });
    }
    Ok(rows)
}

fn put_sum(value: &mut Vec<u8>, sum: u128) {
    let length = (u128::BITS - sum.leading_zeros()).div_ceil(u8::BITS);
    put_short(value, &sum.to_le_bytes()[..length as usize]);
}

fn read_sum(reader: &mut Reader<'_>) -> Result<u128, CanonicalError> {
    let stored = read_short(reader)?;
    let mut bytes = [0; 16];
    bytes.get_mut(..stored.len()).ok_or(INVALID)?.copy_from_slice(stored);
    Ok(u128::from_le_bytes(bytes))
}
