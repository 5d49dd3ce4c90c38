//! A Bloom filter over key hashes that tells which keys are certainly new. A lookup touches only one cache line.
//!
//! A plain Bloom filter sets its bits all over its memory. With millions of keys, each bit costs a cache miss. Here a hash selects
//! a block of 32 bytes, and one bit in each of its eight words: the split block filter of Putze, Sanders and Singler ("Cache-,
//! Hash- and Space-Efficient Bloom Filters", 2007) with the multipliers of the Parquet specification. The price is a few more false
//! positives for the same memory.
//!
//! Invariants: for an inserted key `may_contain` is always true; keys are never removed.

/// Odd multipliers that map 32 bits of the hash to one bit of each word.
const SALT: [u32; 8] =
    [0x47b6_137b, 0x4497_4d91, 0x8824_ad5b, 0xa2b7_289d, 0x7054_95c7, 0x2df1_424b, 0x9efc_4947, 0x5c6b_fb31];

#[derive(Debug, Clone, Copy, Default)]
#[repr(align(32))]
struct Block([u32; SALT.len()]);

const BLOCK_BITS: usize = Block::mask(0).0.len() * 32;

impl Block {
    /// One bit in each word.
    const fn mask(hash: u32) -> Self {
        let mut mask = [0; SALT.len()];
        let mut word = 0;
        while word < SALT.len() {
            mask[word] = 1 << (hash.wrapping_mul(SALT[word]) >> 27);
            word += 1;
        }
        Self(mask)
    }
}

/// A filter for a known number of keys.
#[derive(Debug)]
pub(crate) struct Filter {
    blocks: Vec<Block>,
}

impl Filter {
    /// Makes a filter for `keys` keys. The rate of false positives is about 1.3 % with 10 bits per key, and 0.1 % with 16.
    pub(crate) fn new(keys: usize, bits_per_key: usize) -> Self {
        let blocks = keys.saturating_mul(bits_per_key).div_ceil(BLOCK_BITS).max(1);
        Self { blocks: vec![Block::default(); blocks] }
    }

    /// Selects the block by the upper half of the hash, and the bits by the lower half.
    fn place(&self, hash: u64) -> (usize, Block) {
        let at = (u128::from(hash) * self.blocks.len() as u128) >> 64;
        #[expect(clippy::cast_possible_truncation, reason = "the lower half; and below the number of blocks")]
        let place = (at as usize, Block::mask(hash as u32));
        place
    }

    pub(crate) fn insert(&mut self, hash: u64) {
        let (at, mask) = self.place(hash);
        for (word, bit) in self.blocks[at].0.iter_mut().zip(mask.0) {
            *word |= bit;
        }
    }

    /// Its words, little-endian.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.blocks.iter().flat_map(|block| block.0).flat_map(u32::to_le_bytes).collect()
    }

    /// Reverses [`Filter::to_bytes`]. None: they are no filter.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (words, []) = bytes.as_chunks() else { return None };
        let (blocks @ [_, ..], []) = words.as_chunks() else { return None };
        Some(Self { blocks: blocks.iter().map(|words| Block(words.map(u32::from_le_bytes))).collect() })
    }

    /// Whether a key with this hash may have been inserted.
    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        let (at, mask) = self.place(hash);
        self.blocks[at].0.iter().zip(mask.0).fold(0, |missing, (word, bit)| missing | (bit & !word)) == 0
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    use super::*;

    fn hash(key: usize) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
    }

    /// Counts the false positives among 100,000 keys that were never inserted.
    fn false_positives(may_contain: impl Fn(u64) -> bool) -> usize {
        (0..100_000).filter(|key| may_contain(hash(usize::MAX - key))).count()
    }

    #[test]
    fn it_denies_nothing_that_it_holds_and_nearly_all_else() {
        for (bits_per_key, at_most) in [(10, 1_600), (16, 160)] {
            let mut filter = Filter::new(200_000, bits_per_key);
            (0..200_000).for_each(|key| filter.insert(hash(key)));
            assert!((0..200_000).all(|key| filter.may_contain(hash(key))));
            let passed = false_positives(|hash| filter.may_contain(hash));
            assert!(passed <= at_most, "{passed} of 100,000 at {bits_per_key} bits a key");
        }
        assert!(!Filter::new(0, 16).may_contain(hash(1)), "no key");
    }
}
