//! The bytes of a day file: what a node keeps of a frozen business date, to answer for it without reading all its entries.
//!
//! Invariants: everything in it follows from the journal's entries, so it can always be built again; every byte is under a checksum; reading
//! never panics.
//!
//! ```text
//! file     "TCDF", version u8 (1), header length u32, header CRC-32, header, parts
//! header   day record, next date u32,
//!          blocks u32 count, each: root 32, part (its filter), runs u32 count, each: first seq u64, last seq u64
//!          pages u32 count, each: account of its first row text8, part (its rows, as they are hashed)
//! part     offset behind the header u64, length u32, CRC-32
//! ```

use std::ops::RangeInclusive;

use tercet_proto::canonical::{BusinessDate, CanonicalError, DayRecord, DayRow, EntryView, Hash, Reader};

use crate::ledger::storage::filter::Filter;
use crate::ledger::storage::store;

const MAGIC: [u8; 5] = *b"TCDF\x01";

/// The entries in a block, and the rows in a page. A power of two, so that a block is a subtree.
pub const BLOCK_ENTRIES: usize = 1_024;

/// Tags of `v1::References` that a look-up compares: end-to-end id, transaction id, UETR.
const SEARCHED_REFERENCES: [u8; 3] = [3, 4, 6];

/// Something by which a filter finds entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(pub(crate) u64);

impl Term {
    /// FNV-1a with the finaliser of SplitMix64. It must be the same in every process. A collision only costs time.
    fn new(kind: u8, text: &str) -> Self {
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = text.bytes().fold(mix(0xcbf2_9ce4_8422_2325, kind), mix);
        let hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(hash ^ hash >> 31)
    }

    /// Its hash.
    #[must_use]
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// An account with a booked posting.
    #[must_use]
    pub fn account(name: &str) -> Self {
        Self::new(b'A', name)
    }

    /// One of [`Term::references_of`] an entry.
    #[must_use]
    pub fn reference(text: &str) -> Self {
        Self::new(b'R', text)
    }

    /// An entry's UETR, end-to-end id and transaction id, and the key in its link. Its own key is in the index.
    pub fn references_of<'e>(entry: &EntryView<'e>) -> impl Iterator<Item = &'e str> + use<'e> {
        let references = entry.references().filter(|reference| SEARCHED_REFERENCES.contains(&reference.tag));
        references.map(|reference| reference.text).chain(entry.extras().link.map(|link| link.key))
    }
}

/// Where some bytes lie behind the header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    /// From the end of the header.
    pub offset: u64,
    /// Their number.
    pub length: u32,
    crc: u32,
}

impl Part {
    /// Appends bytes to the parts of a file. They are those of one block or page, far less than 4 GiB.
    pub(crate) fn add(parts: &mut Vec<u8>, bytes: &[u8]) -> Self {
        let (offset, length) = (parts.len() as u64, u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        parts.extend_from_slice(bytes);
        Self { offset, length, crc: crc32fast::hash(bytes) }
    }

    fn checked<'b>(&self, bytes: &'b [u8]) -> Option<&'b [u8]> {
        (crc32fast::hash(bytes) == self.crc).then_some(bytes)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.offset.to_le_bytes());
        out.extend([self.length, self.crc].map(u32::to_le_bytes).as_flattened());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        Ok(Self { offset: reader.u64("")?, length: reader.u32("")?, crc: reader.u32("")? })
    }
}

/// [`BLOCK_ENTRIES`] consecutive entries of a date; the last block may have fewer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DayBlock {
    /// The root of their subtree.
    pub root: Hash,
    /// Their Bloom filter.
    pub filter: Part,
    /// Their sequence numbers. Entries of other dates lie between the runs.
    pub runs: Vec<RangeInclusive<u64>>,
}

impl DayBlock {
    /// Whether an entry may have one of these terms, by the bytes of the filter. None: they are damaged.
    #[must_use]
    pub fn may_have(&self, filter: &[u8], terms: &[Term]) -> Option<bool> {
        let filter = Filter::from_bytes(self.filter.checked(filter)?)?;
        Some(terms.iter().any(|term| filter.may_contain(term.0)))
    }

    /// The sequence numbers of its entries.
    pub fn seqs(&self) -> impl Iterator<Item = u64> {
        self.runs.iter().cloned().flatten()
    }

    /// Whether it has this entry.
    #[must_use]
    pub fn contains(&self, seq: u64) -> bool {
        self.runs.iter().any(|run| run.contains(&seq))
    }
}

/// [`BLOCK_ENTRIES`] consecutive rows of balances; the last page may have fewer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DayPage {
    /// The account of the first.
    pub first_account: String,
    /// Their bytes.
    pub rows: Part,
}

impl DayPage {
    /// Decodes its rows. None: the bytes are damaged.
    #[must_use]
    pub fn decode(&self, bytes: &[u8]) -> Option<Vec<DayRow>> {
        let mut reader = Reader::new(self.rows.checked(bytes)?);
        std::iter::from_fn(|| (!reader.is_empty()).then(|| DayRow::read(&mut reader).ok())).collect()
    }
}

/// What a node keeps of a frozen date in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DaySummary {
    /// Its record.
    pub record: DayRecord,
    /// The date that its cut-off has opened.
    pub next_date: BusinessDate,
}

/// The beginning of a day file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DayHeader {
    /// The date.
    pub summary: DaySummary,
    /// Its entries.
    pub blocks: Vec<DayBlock>,
    /// Its rows.
    pub pages: Vec<DayPage>,
}

impl DayHeader {
    /// The bytes before the header.
    pub const PREFIX_BYTES: usize = MAGIC.len() + 8;

    /// The length of the header behind this prefix. None: it is no day file of this version.
    #[must_use]
    pub fn length(prefix: &[u8]) -> Option<u32> {
        Reader::new(prefix.strip_prefix(&MAGIC)?).u32("").ok()
    }

    /// Decodes the header behind this prefix. None: one of them is damaged.
    #[must_use]
    pub fn decode(prefix: &[u8], header: &[u8]) -> Option<Self> {
        fn list<T>(
            reader: &mut Reader<'_>,
            read: impl Fn(&mut Reader<'_>) -> Result<T, CanonicalError>,
        ) -> Result<Vec<T>, CanonicalError> {
            (0..reader.u32("")?).map(|_| read(reader)).collect()
        }
        prefix.ends_with(&crc32fast::hash(header).to_le_bytes()).then_some(())?;
        let read = store::read_all(header, "day file", |reader| {
            let (record, next_date) = (DayRecord::read(reader)?, BusinessDate::from_number(reader.u32("")?)?);
            let blocks = list(reader, |reader| {
                let (root, filter) = (reader.array("")?, Part::read(reader)?);
                Ok(DayBlock {
                    root,
                    filter,
                    runs: list(reader, |reader| Ok(reader.u64("")?..=reader.u64("")?))?,
                })
            })?;
            let pages = list(reader, |reader| {
                Ok(DayPage { first_account: reader.short_text("")?.to_owned(), rows: Part::read(reader)? })
            })?;
            Ok(Self { summary: DaySummary { record, next_date }, blocks, pages })
        });
        read.ok()
    }

    /// The whole file, with these parts.
    pub(crate) fn to_file(&self, parts: &[u8]) -> Vec<u8> {
        // 2^32 blocks would have four million million entries.
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes();
        let mut header = self.summary.record.to_bytes();
        header.extend(self.summary.next_date.number().to_le_bytes());
        header.extend(count(self.blocks.len()));
        for block in &self.blocks {
            header.extend(block.root);
            block.filter.put(&mut header);
            header.extend(count(block.runs.len()));
            header.extend(
                block.runs.iter().flat_map(|run| [*run.start(), *run.end()]).flat_map(u64::to_le_bytes),
            );
        }
        header.extend(count(self.pages.len()));
        for page in &self.pages {
            store::put_short(&mut header, &page.first_account);
            page.rows.put(&mut header);
        }
        [&MAGIC[..], &count(header.len()), &crc32fast::hash(&header).to_le_bytes(), &header, parts].concat()
    }

    /// The pages that may have rows of an account.
    #[must_use]
    pub fn pages_of(&self, account: &str) -> &[DayPage] {
        let before = self.pages.partition_point(|page| page.first_account.as_str() < account);
        let through = self.pages.partition_point(|page| page.first_account.as_str() <= account);
        self.pages.get(before.saturating_sub(1)..through).unwrap_or_default()
    }
}
