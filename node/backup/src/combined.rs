//! Reads one cluster's backup from several stores at once, and takes from damaged objects what is intact.
//!
//! Stores that were written apart have other keys, points and tails. But an object's name fixes its records, so its plain blocks can
//! come from any store.
//!
//! Invariants: it only reads; every block that is used was encrypted under its present name and number; a store that fails is an
//! error, and never counts as empty.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tercet_storage::GroupId;
use tercet_storage::archive::{Cluster, Head};
use tercet_storage::cipher::{self, PLAIN_BLOCK_BYTES, WrappingKeys};

use crate::error::{BackupError, Damage, Result, sift};
use crate::keys::no_backup;
use crate::name::{ClusterId, EpochName, range, tail_name};
use crate::point::Piece;
use crate::repository::{Fetched, Repository, lock};
use crate::store::{Backend, Put, Store};

/// The objects of all stores. One that several hold is the first one's.
struct Union(Vec<Store>);

fn read_only<T>() -> Result<T> {
    Err(BackupError::Input("combined stores are only read".into()))
}

impl Backend for Union {
    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        self.0.iter().find_map(|store| store.backend.get(name, range.clone()).transpose()).transpose()
    }

    fn exists(&self, name: &str) -> Result<bool> {
        self.0.iter().try_fold(false, |found, store| Ok(found || store.backend.exists(name)?))
    }

    fn put(&self, _: &str, _: Bytes, _: Put) -> Result<bool> {
        read_only()
    }

    fn list(&self, dir: &str, after: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()> {
        let mut seen = BTreeSet::new();
        self.0.iter().try_for_each(|store| {
            store.backend.list(dir, after, &mut |name, bytes| {
                if seen.insert(name.to_owned()) {
                    found(name, bytes);
                }
            })
        })
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>> {
        let mut all = BTreeSet::new();
        for store in &self.0 {
            all.extend(store.backend.dirs(dir)?);
        }
        Ok(all.into_iter().collect())
    }

    fn delete(&self, _: &[String]) -> Result<()> {
        read_only()
    }
}

impl Store {
    /// These stores as one that can only be read, under the first one's URL.
    pub fn union(stores: &[Self]) -> Self {
        match stores {
            [only] => only.clone(),
            _ => Self::over(stores.first().map_or("", Self::url), Arc::new(Union(stores.to_vec()))),
        }
    }
}

/// An object's plain bytes, put together from its copies.
pub(crate) struct Spliced {
    /// Zeros stand for a block that no copy has intact.
    pub(crate) plain: Vec<u8>,
    is_whole: bool,
}

impl Repository {
    /// Opens a backup for a restore, which then reads around damage wherever these stores hold the same records elsewhere.
    pub fn combine(stores: &[Store], cluster: ClusterId, wrappers: &WrappingKeys) -> Result<Self> {
        let (mut keys, mut damaged) = (BTreeMap::new(), None);
        for store in stores {
            // A copy of the store may have the wrapped key that this one has lost.
            match sift(Self::find(store, cluster, wrappers))? {
                Ok(Some(found)) => keys.extend(found.own_keys().into_iter().map(|key| (key.id(), key))),
                Ok(None) => return Err(no_backup(store, cluster)),
                Err(damage) => damaged = damaged.or(Some(damage)),
            }
        }
        if let Some(damage) = damaged.filter(|_| keys.is_empty()) {
            return Err(damage.into());
        }
        let mut combined = Self::without_key(&Store::union(stores), cluster);
        (combined.wrappers, combined.copies) = (wrappers.clone(), stores.into());
        *lock(&combined.keys) = keys;
        Ok(combined)
    }

    /// The damage that reads have met so far, and have gone around.
    pub fn bypassed(&self) -> Vec<Damage> {
        lock(&self.bypassed).iter().cloned().collect()
    }

    pub(crate) fn splice(&self, path: &str) -> Result<Spliced> {
        self.splice_from(&self.copies, path)
    }

    pub(crate) fn splice_from(&self, stores: &[Store], path: &str) -> Result<Spliced> {
        let stored_block = cipher::stored_range(0..1).end.try_into().unwrap_or(usize::MAX);
        let mut blocks: Vec<Option<Vec<u8>>> = Vec::new();
        for store in stores {
            let Ok((stored, _)) = sift(store.get(path, None))? else { continue };
            for (number, block) in stored.chunks(stored_block).enumerate() {
                blocks.resize(blocks.len().max(number + 1), None);
                if blocks[number].is_none()
                    && let Ok(key) = sift(self.key_for(path, block))?
                {
                    let first = (number * PLAIN_BLOCK_BYTES) as u64;
                    let range = first..first + cipher::plain_len(block.len() as u64);
                    blocks[number] = cipher::decrypt_range(&key, path, range, block).ok();
                }
            }
        }
        // Only the last block is short.
        let last =
            blocks.iter().position(|block| block.as_ref().is_some_and(|it| it.len() < PLAIN_BLOCK_BYTES));
        blocks.truncate(last.map_or(blocks.len(), |last| last + 1));
        let is_whole = last.is_some() && blocks.iter().all(Option::is_some);
        let filled = blocks.into_iter().flat_map(|block| block.unwrap_or_else(|| vec![0; PLAIN_BLOCK_BYTES]));
        Ok(Spliced { plain: filled.collect(), is_whole })
    }

    /// The plain bytes of an object that has this damage in the first store.
    pub(crate) fn read_around(&self, path: &str, damage: Damage) -> Result<Vec<u8>> {
        let spliced = (self.copies.len() > 1).then(|| self.splice(path)).transpose()?;
        let Some(Spliced { plain, .. }) = spliced.filter(|spliced| spliced.is_whole) else {
            return Err(damage.into());
        };
        lock(&self.bypassed).insert(damage);
        Ok(plain)
    }

    /// Some object in which the record `next` is intact: what is left of the damaged piece, or another tail of the epoch. Only its blocks'
    /// own checksums tell which other records it gives.
    pub(crate) fn rescue(&self, epoch: EpochName, piece: &Piece, next: u64) -> Result<Option<Fetched>> {
        if self.copies.is_empty() {
            return Ok(None);
        }
        let group = piece.place().0;
        let tails = self.tail_ranges(epoch, group)?.into_iter().rev();
        let holding = tails.filter(|(first, last)| (*first..=*last).contains(&next));
        for name in [piece.name()]
            .into_iter()
            .chain(holding.map(|(first, last)| tail_name(epoch, group, first, last)))
        {
            let Spliced { plain, is_whole } = self.splice(&self.path(&name))?;
            let Ok(head) = Head::read(&plain) else { continue };
            // With all its blocks, the piece was refused for its holes, or for holding other records.
            if is_whole && name == piece.name() && (head.holes().is_empty() || !piece.has_id(head.id)) {
                continue;
            }
            let is_own = (head.start.cluster, head.start.group) == (Cluster::named(&self.cluster().0), group);
            let block = head.read_block(&plain, head.blocks.partition_point(|block| block.last < next));
            if is_own && block.is_ok_and(|records| records.iter().any(|record| record.index == next)) {
                return Ok(Some(Fetched {
                    head,
                    stored_bytes: cipher::stored_len(plain.len() as u64),
                    plain,
                }));
            }
        }
        Ok(None)
    }

    /// The first and last index of each tail that an epoch has of a group, in ascending order.
    pub(crate) fn tail_ranges(&self, epoch: EpochName, group: GroupId) -> Result<BTreeSet<(u64, u64)>> {
        let (dir, mut ranges) = (self.path(format_args!("tails/{epoch}/{group}")), BTreeSet::new());
        self.store.backend.list(&dir, "", &mut |name, _| ranges.extend(range(name)))?;
        Ok(ranges)
    }
}
