//! Merkle trees and inclusion proofs as RFC 6962 defines them, over SHA-256.
//!
//! Invariant: the roots of consecutive blocks of 2^k leaves, the last of which may be shorter, give the same root as the leaves themselves. So
//! a path is that within the block, followed by that among the blocks.

use super::{HASH_BYTES, Hash, sha256};

/// The hash of a leaf with this content.
#[must_use]
pub fn leaf(content: &[u8]) -> Hash {
    sha256(&[&[0], content].concat())
}

fn node(left: &Hash, right: &Hash) -> Hash {
    let mut bytes = [1; 1 + 2 * HASH_BYTES];
    bytes[1..=HASH_BYTES].copy_from_slice(left);
    bytes[1 + HASH_BYTES..].copy_from_slice(right);
    sha256(&bytes)
}

/// How many of at least two leaves are in the left subtree: the greatest power of two below their number.
const fn split(count: u64) -> u64 {
    1 << (count - 1).ilog2()
}

fn halves(hashes: &[Hash]) -> (&[Hash], &[Hash]) {
    hashes.split_at(1 << (hashes.len() - 1).ilog2())
}

/// The root over the hashes of leaves, or of blocks.
#[must_use]
pub fn root(hashes: &[Hash]) -> Hash {
    match hashes {
        [] => sha256(&[]),
        [only] => *only,
        _ => {
            let (left, right) = halves(hashes);
            node(&root(left), &root(right))
        }
    }
}

/// The path from the hash at `index` up to the root.
#[must_use]
pub fn path(hashes: &[Hash], index: usize) -> Vec<Hash> {
    if hashes.len() < 2 {
        return Vec::new();
    }
    let (left, right) = halves(hashes);
    let (mut below, beside) = match index.checked_sub(left.len()) {
        None => (path(left, index), right),
        Some(index) => (path(right, index), left),
    };
    below.push(root(beside));
    below
}

/// The root to which a path leads from the leaf at `index` among `count`. None: no such tree has a path of this length.
#[must_use]
pub fn root_of_path(leaf: &Hash, index: u64, count: u64, path: &[Hash]) -> Option<Hash> {
    if index >= count {
        return None;
    }
    let Some((beside, below)) = path.split_last() else { return (count == 1).then_some(*leaf) };
    if count == 1 {
        return None;
    }
    let left = split(count);
    Some(match index.checked_sub(left) {
        None => node(&root_of_path(leaf, index, left, below)?, beside),
        Some(index) => node(beside, &root_of_path(leaf, index, count - left, below)?),
    })
}

#[cfg(test)]
mod tests {
    use ct_merkle::mem_backed_tree::MemoryBackedTree;

    use super::*;

    #[test]
    fn roots_and_paths_are_those_of_another_implementation() {
        let mut theirs = MemoryBackedTree::<sha2::Sha256, Vec<u8>>::new();
        let mut leaves = Vec::new();
        assert_eq!(root(&leaves), theirs.root().as_bytes().as_slice());
        for count in 1..=35_u8 {
            theirs.push(vec![count; count.into()]);
            leaves.push(leaf(&vec![count; count.into()]));
            let whole = root(&leaves);
            assert_eq!(whole, theirs.root().as_bytes().as_slice());
            let blocks: Vec<Hash> = leaves.chunks(4).map(root).collect();
            assert_eq!(root(&blocks), whole);
            for (index, one) in leaves.iter().enumerate() {
                let block = leaves.chunks(4).nth(index / 4).unwrap();
                let ours = [path(block, index % 4), path(&blocks, index / 4)].concat();
                assert_eq!(ours.as_flattened(), theirs.prove_inclusion(index).as_bytes());
                let (index, count) = (index as u64, u64::from(count));
                assert_eq!(root_of_path(one, index, count, &ours), Some(whole));
                assert_ne!(root_of_path(one, index + 1, count, &ours), Some(whole));
                assert_eq!(root_of_path(one, index, count, &[&ours[..], &[whole]].concat()), None);
            }
        }
    }
}
