//! A table's filter: a split block Bloom filter of 16 bits a key, in the pages behind the rows.
//!
//! A hash selects a block of 32 bytes, and one bit in each of its eight words, so a probe touches one cache line or one page. Blocks
//! follow the order of the hashes. So a writer that gets sorted rows finishes one page after the other, and each page can name the
//! rows that belong to it.
//!
//! Where memory is short, only the first words of each block are loaded. Such a *thin* filter denies fewer hashes, and the page is asked
//! about the others.
//!
//! Invariants: the filter passes every hash of the table; a [`Place`] lies within the table's rows.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use super::error::TableError;
use super::page::{BODY_BYTES, Emit, Kind, PAGE_BYTES, Scan, TableFile, take_u64};
use super::rows::{self, KeyHash, Place, scale, scale_index};

/// Odd multipliers that map 32 bits of the hash to one bit of each word: those of the Parquet specification.
const SALT: [u32; 8] =
    [0x47b6_137b, 0x4497_4d91, 0x8824_ad5b, 0xa2b7_289d, 0x7054_95c7, 0x2df1_424b, 0x9efc_4947, 0x5c6b_fb31];

/// The words of a whole block.
pub const FILTER_WORDS: usize = SALT.len();

const BLOCK_BYTES: usize = size_of::<Block>();
/// Behind a page's blocks stand two numbers of rows.
const BLOCKS_PER_PAGE: usize = (BODY_BYTES - 16) / BLOCK_BYTES;
const KEYS_PER_PAGE: u64 = (BLOCKS_PER_PAGE * BLOCK_BYTES / 2) as u64;

/// The pages of the filter of a table with so many keys.
pub(super) const fn pages_of(keys: u64) -> Range<u64> {
    let first = rows::pages_for(keys);
    first..first + count_for(keys)
}

const fn count_for(keys: u64) -> u64 {
    keys.div_ceil(KEYS_PER_PAGE)
}

#[derive(Clone, Copy, Default)]
#[repr(align(32))]
struct Block([u32; SALT.len()]);

impl Block {
    fn decode(bytes: &[u8; BLOCK_BYTES]) -> Self {
        let (words, _) = bytes.as_chunks();
        Self(std::array::from_fn(|word| u32::from_le_bytes(words[word])))
    }

    #[inline]
    fn has(&self, bits: &Self) -> bool {
        self.0.iter().zip(bits.0).fold(0, |missing, (word, bit)| missing | (bit & !word)) == 0
    }
}

/// What every filter is asked about a hash.
pub(super) struct Probe {
    upper: u64,
    bits: Block,
}

impl Probe {
    #[inline]
    pub(super) fn new(hash: KeyHash) -> Self {
        #[expect(clippy::cast_possible_truncation, reason = "the lowest 32 bits select the bits")]
        let lowest = hash.0 as u32;
        let mut bits = SALT;
        for word in &mut bits {
            *word = 1 << (lowest.wrapping_mul(*word) >> 27);
        }
        Self { upper: hash.upper(), bits: Block(bits) }
    }

    /// The number of its page in a table with so many keys.
    pub(super) const fn page_in(&self, keys: u64) -> u64 {
        pages_of(keys).start + self.page(count_for(keys)).0
    }

    /// Its page among so many, and how far into that page it lies, in 2^-64.
    #[inline]
    const fn page(&self, pages: u64) -> (u64, u64) {
        (scale(self.upper, pages), self.upper.wrapping_mul(pages))
    }
}

/// A page's blocks, and the rows that belong to it.
fn decode(keys: u64, (kind, body): (Kind, &[u8])) -> Option<(&[[u8; BLOCK_BYTES]], Range<u64>)> {
    let (blocks, mut rest) = body.split_at_checked(BLOCKS_PER_PAGE * BLOCK_BYTES)?;
    let rows = take_u64(&mut rest)?..take_u64(&mut rest)?;
    (kind == Kind::Filter && rows.start <= rows.end && rows.end <= keys)
        .then_some((blocks.as_chunks().0, rows))
}

/// Asks a filter that is not in memory. `None`: the table lacks the hash.
pub(super) fn place_on_disk(file: &TableFile, keys: u64, probe: &Probe) -> Result<Option<Place>, TableError> {
    if keys == 0 {
        return Ok(None);
    }
    place_in(file, keys, file.read(probe.page_in(keys), &mut [0; PAGE_BYTES])?, probe)
}

/// The same with the probe's page at hand.
pub(super) fn place_in(
    file: &TableFile,
    keys: u64,
    page: (Kind, &[u8]),
    probe: &Probe,
) -> Result<Option<Place>, TableError> {
    let (_, fraction) = probe.page(count_for(keys));
    let (blocks, rows) = decode(keys, page).ok_or_else(|| file.malformed(probe.page_in(keys)))?;
    let block = Block::decode(&blocks[scale_index(fraction, BLOCKS_PER_PAGE)]);
    Ok(block.has(&probe.bits).then_some(Place { rows, fraction }))
}

#[derive(Default)]
struct Loaded {
    table: u128,
    /// How many words of each block are loaded.
    words: usize,
    pages: usize,
    /// Those of a whole filter.
    blocks: Vec<Block>,
    /// The rows of each page of a whole filter.
    rows: Vec<Range<u64>>,
    /// The words of a thin filter.
    thin: Vec<u32>,
}

/// A table's filter in memory. Clones share it.
#[derive(Clone)]
pub struct Filter(Arc<Loaded>);

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Filter")
            .field("pages", &self.0.pages)
            .field("words", &self.0.words)
            .finish_non_exhaustive()
    }
}

impl Filter {
    pub(super) fn table(&self) -> u128 {
        self.0.table
    }

    /// How many words of each block are in memory.
    pub fn words(&self) -> usize {
        self.0.words
    }

    /// The words of a thin filter for a hash with these upper bits.
    #[inline]
    fn thin_block(&self, upper: u64) -> &[u32] {
        let Loaded { words, pages, thin, .. } = &*self.0;
        let first = scale_index(upper, pages * BLOCKS_PER_PAGE) * words;
        thin.get(first..first + words).unwrap_or_default()
    }

    /// Whether a thin filter passes the hash.
    #[inline]
    pub(super) fn passes(&self, probe: &Probe) -> bool {
        self.thin_block(probe.upper).iter().zip(probe.bits.0).all(|(word, bit)| word & bit != 0)
    }

    /// Reads the blocks of these hashes, so that the processor's cache has them.
    pub(super) fn prefetch(&self, hashes: &[KeyHash]) {
        let blocks = self.0.blocks.as_slice();
        let word = |hash: &KeyHash| match blocks.get(scale_index(hash.upper(), blocks.len())) {
            Some(block) => block.0[0],
            None => self.thin_block(hash.upper()).first().copied().unwrap_or(0),
        };
        std::hint::black_box(hashes.iter().fold(0, |all, hash| all ^ word(hash)));
    }

    /// Asks a whole filter. `None`: the table lacks the hash.
    #[inline]
    pub(super) fn place(&self, probe: &Probe) -> Option<Place> {
        let Loaded { blocks, rows, .. } = &*self.0;
        let at = scale_index(probe.upper, blocks.len());
        blocks.get(at)?.has(&probe.bits).then(|| Place {
            rows: rows[at / BLOCKS_PER_PAGE].clone(),
            fraction: probe.page(rows.len() as u64).1,
        })
    }
}

/// Reads a filter into memory, in steps.
pub struct FilterLoader {
    scan: Scan,
    keys: u64,
    loaded: Loaded,
    finished: Option<Filter>,
}

impl FilterLoader {
    pub(super) fn new(file: Arc<TableFile>, keys: u64, words: usize) -> Self {
        let loaded = Loaded { table: file.id, words: words.clamp(1, FILTER_WORDS), ..Loaded::default() };
        Self { scan: Scan::new(file, pages_of(keys)), keys, loaded, finished: None }
    }

    /// Reads at most so many pages. `None`: there are more. After a shortage it can be called again.
    pub fn step(&mut self, pages: u64) -> Result<Option<Filter>, TableError> {
        if self.finished.is_some() {
            return Ok(self.finished.clone());
        }
        let file = self.scan.file.clone();
        let all = usize::try_from(count_for(self.keys)).unwrap_or(usize::MAX);
        let Loaded { words, pages: done, blocks, rows, thin, .. } = &mut self.loaded;
        let left = (all - *done).saturating_mul(BLOCKS_PER_PAGE);
        let reserved = match *words {
            FILTER_WORDS => blocks.try_reserve_exact(left),
            words => thin.try_reserve_exact(left.saturating_mul(words)),
        };
        reserved.map_err(|error| TableError::Shortage { path: file.path.clone(), source: error.into() })?;
        for _ in 0..pages.min((all - *done) as u64) {
            let number = self.scan.position();
            let page = decode(self.keys, self.scan.next_page()?).ok_or_else(|| file.malformed(number))?;
            if *words == FILTER_WORDS {
                blocks.extend(page.0.iter().map(Block::decode));
                rows.push(page.1);
            } else {
                page.0.iter().for_each(|block| thin.extend_from_slice(&Block::decode(block).0[..*words]));
            }
            *done += 1;
        }
        if *done == all {
            self.finished = Some(Filter(Arc::new(std::mem::take(&mut self.loaded))));
        }
        Ok(self.finished.clone())
    }
}

/// Makes the pages of a filter from ascending hashes. It holds one page.
pub(super) struct FilterBuilder {
    pages: u64,
    emitted: u64,
    blocks: Box<[Block; BLOCKS_PER_PAGE]>,
    /// The rows of the open page.
    rows: Range<u64>,
}

impl FilterBuilder {
    pub(super) fn new(keys: u64) -> Self {
        let blocks = Box::new([Block::default(); BLOCKS_PER_PAGE]);
        Self { pages: count_for(keys), emitted: 0, blocks, rows: 0..0 }
    }

    #[inline]
    pub(super) fn push(&mut self, hash: KeyHash, emit: &mut Emit<'_>) -> Result<(), TableError> {
        let probe = Probe::new(hash);
        let (page, fraction) = probe.page(self.pages);
        if page > self.emitted {
            self.emit_before(page, emit)?;
        }
        for (word, bit) in self.blocks[scale_index(fraction, BLOCKS_PER_PAGE)].0.iter_mut().zip(probe.bits.0)
        {
            *word |= bit;
        }
        self.rows.end += 1;
        Ok(())
    }

    /// Emits the pages that are left. A second call emits nothing.
    pub(super) fn finish(&mut self, emit: &mut Emit<'_>) -> Result<(), TableError> {
        self.emit_before(self.pages, emit)
    }

    #[cold]
    fn emit_before(&mut self, page: u64, emit: &mut Emit<'_>) -> Result<(), TableError> {
        while self.emitted < page {
            let mut body = [0; BODY_BYTES];
            let (words, rows) = body.split_at_mut(BLOCKS_PER_PAGE * BLOCK_BYTES);
            for (bytes, word) in
                words.as_chunks_mut().0.iter_mut().zip(self.blocks.iter().flat_map(|block| block.0))
            {
                *bytes = word.to_le_bytes();
            }
            rows.copy_from_slice([self.rows.start, self.rows.end].map(u64::to_le_bytes).as_flattened());
            emit(Kind::Filter, &body)?;
            self.blocks.fill(Block::default());
            self.rows.start = self.rows.end;
            self.emitted += 1;
        }
        Ok(())
    }
}
