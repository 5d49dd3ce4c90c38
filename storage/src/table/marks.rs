//! The marks of a table: a B-tree that is built from the bottom up, in the pages behind the filter.
//!
//! Within a journal, marks ascend both by sequence number and by log index, so one tree answers both searches.
//!
//! Invariants: a branch stands behind all pages that it points to, so every search ends; a leaf holds whole marks, or the beginning
//! of a single one that goes on in the pages right behind it.

use std::ops::Range;
use std::sync::Arc;

use super::error::TableError;
use super::page::{BODY_BYTES, Emit, Kind, PAGE_BYTES, Scan, TableFile, take, take_u64};

/// A branch has, for each child, the key of its first mark and its page.
const CHILD_BYTES: usize = Key::BYTES + 8;

/// Where some entries of a journal lie in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkRow {
    /// The journal's number in its group.
    pub journal: u32,
    /// The sequence number of the first entry.
    pub first_seq: u64,
    /// The index of their record in the group's log.
    pub log_index: u64,
    /// The rest, which only the ledger understands.
    pub value: Vec<u8>,
}

impl MarkRow {
    fn new(key: Key, value: &[u8]) -> Self {
        Self {
            journal: key.journal,
            first_seq: key.first_seq,
            log_index: key.log_index,
            value: value.to_vec(),
        }
    }
}

/// What marks are ordered and searched by.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) journal: u32,
    pub(super) first_seq: u64,
    pub(super) log_index: u64,
}

impl Key {
    const BYTES: usize = 20;

    pub(super) const fn precedes(&self, next: &Self) -> bool {
        self.journal < next.journal
            || (self.journal == next.journal
                && self.first_seq < next.first_seq
                && self.log_index < next.log_index)
    }

    fn encode(&self, into: &mut Vec<u8>) {
        into.extend_from_slice(&self.journal.to_le_bytes());
        into.extend_from_slice(&self.first_seq.to_le_bytes());
        into.extend_from_slice(&self.log_index.to_le_bytes());
    }

    fn decode(from: &mut &[u8]) -> Option<Self> {
        let journal = u32::from_le_bytes(take(from)?);
        Some(Self { journal, first_seq: take_u64(from)?, log_index: take_u64(from)? })
    }
}

fn put_varint(into: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        into.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    into.push(number.to_le_bytes()[0]);
}

fn take_varint(from: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let [byte] = take(from)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Takes what stands before a mark's value in a leaf: its key, and the value's length.
fn take_prefix(from: &mut &[u8]) -> Option<(Key, usize)> {
    let journal = take_varint(from)?.try_into().ok()?;
    let key = Key { journal, first_seq: take_varint(from)?, log_index: take_varint(from)? };
    Some((key, take_varint(from)?.try_into().ok()?))
}

fn take_mark<'l>(from: &mut &'l [u8]) -> Option<(Key, &'l [u8])> {
    let (key, len) = take_prefix(from)?;
    Some((key, from.split_off(..len)?))
}

/// Whether a leaf's first mark goes on in another page.
fn overflows(mut leaf: &[u8]) -> bool {
    take_prefix(&mut leaf).is_some_and(|(_, len)| len > leaf.len())
}

/// What a table's head says about its marks. All zero if there are none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Tree {
    pub(super) count: u64,
    /// The XOR of the CRCs of all marks.
    pub(super) sum: u32,
    root: u64,
    first: Key,
    lowest_log_index: u64,
    pub(super) highest_log_index: u64,
}

impl Tree {
    /// Everything but `count` and `sum`.
    pub(super) fn encode(&self, into: &mut Vec<u8>) {
        into.extend_from_slice(&self.root.to_le_bytes());
        self.first.encode(into);
        into.extend_from_slice(&self.lowest_log_index.to_le_bytes());
        into.extend_from_slice(&self.highest_log_index.to_le_bytes());
    }

    pub(super) fn decode(from: &mut &[u8], count: u64, sum: u32, pages: Range<u64>) -> Option<Self> {
        let (root, first) = (take_u64(from)?, Key::decode(from)?);
        let (lowest_log_index, highest_log_index) = (take_u64(from)?, take_u64(from)?);
        let fits = if count == 0 { pages.is_empty() } else { pages.contains(&root) };
        fits.then_some(Self { count, sum, root, first, lowest_log_index, highest_log_index })
    }

    pub(super) fn floor_by_seq(
        &self,
        file: &TableFile,
        journal: u32,
        seq: u64,
    ) -> Result<Option<MarkRow>, TableError> {
        self.floor(file, journal, |key| (key.journal, key.first_seq) <= (journal, seq))
    }

    pub(super) fn floor_by_log_index(
        &self,
        file: &TableFile,
        journal: u32,
        log_index: u64,
    ) -> Result<Option<MarkRow>, TableError> {
        if log_index < self.lowest_log_index {
            return Ok(None);
        }
        self.floor(file, journal, |key| (key.journal, key.log_index) <= (journal, log_index))
    }

    /// The last mark that is `reached`, if it is of this journal. `reached` holds for a prefix of the marks.
    fn floor(
        &self,
        file: &TableFile,
        journal: u32,
        reached: impl Fn(&Key) -> bool,
    ) -> Result<Option<MarkRow>, TableError> {
        if self.count == 0 || !reached(&self.first) {
            return Ok(None);
        }
        let (mut number, mut page) = (self.root, [0; PAGE_BYTES]);
        let mut leaf = loop {
            match file.read(number, &mut page)? {
                (Kind::Leaf, body) => break body.to_vec(),
                (Kind::Branch, body) => {
                    let child = last_child(body, &reached).filter(|child| *child < number);
                    number = child.ok_or_else(|| file.malformed(number))?;
                }
                _ => return Err(file.malformed(number)),
            }
        };
        while overflows(&leaf) {
            number += 1;
            match file.read(number, &mut page)? {
                (Kind::Overflow, body) => leaf.extend_from_slice(body),
                _ => return Err(file.malformed(number)),
            }
        }
        // The parent has said that the first mark is reached.
        let (key, value) = last_mark(&leaf, &reached).ok_or_else(|| file.malformed(number))?;
        Ok((key.journal == journal).then(|| MarkRow::new(key, value)))
    }
}

fn last_child(branch: &[u8], reached: impl Fn(&Key) -> bool) -> Option<u64> {
    let (children, []) = branch.as_chunks::<CHILD_BYTES>() else { return None };
    let count =
        children.partition_point(|child| Key::decode(&mut &child[..]).is_some_and(|key| reached(&key)));
    take_u64(&mut &children[count.checked_sub(1)?][Key::BYTES..])
}

fn last_mark(mut leaf: &[u8], reached: impl Fn(&Key) -> bool) -> Option<(Key, &[u8])> {
    let mut last = None;
    while !leaf.is_empty() {
        let mark = take_mark(&mut leaf)?;
        if !reached(&mark.0) {
            break;
        }
        last = Some(mark);
    }
    last
}

/// The marks of a table, in order. It ends after an error.
pub struct Marks {
    /// `None` after an error.
    scan: Option<Scan>,
    leaf: Vec<u8>,
    /// How many bytes of the leaf are handed out.
    used: usize,
}

impl Marks {
    pub(super) const fn new(file: Arc<TableFile>, pages: Range<u64>) -> Self {
        Self { scan: Some(Scan::new(file, pages)), leaf: Vec::new(), used: 0 }
    }

    /// Like `next`, without an allocation.
    pub(super) fn next_mark(&mut self) -> Result<Option<(Key, &[u8])>, TableError> {
        let Some(mut scan) = self.scan.take() else { return Ok(None) };
        if self.used == self.leaf.len() {
            self.leaf.clear();
            self.used = 0;
            while self.leaf.is_empty() || overflows(&self.leaf) {
                if self.leaf.is_empty() && scan.is_done() {
                    return Ok(None);
                }
                match (scan.next_page()?, self.leaf.is_empty()) {
                    ((Kind::Branch, _), true) => {}
                    ((Kind::Leaf, body), true) | ((Kind::Overflow, body), false) => {
                        self.leaf.extend_from_slice(body)
                    }
                    _ => return Err(scan.file.malformed(scan.position() - 1)),
                }
            }
        }
        let mut rest = &self.leaf[self.used..];
        let mark = take_mark(&mut rest).ok_or_else(|| scan.file.malformed(scan.position() - 1))?;
        (self.scan, self.used) = (Some(scan), self.leaf.len() - rest.len());
        Ok(Some(mark))
    }
}

impl Iterator for Marks {
    type Item = Result<MarkRow, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_mark().map(|mark| mark.map(|(key, value)| MarkRow::new(key, value))).transpose()
    }
}

/// A page that is not emitted yet.
#[derive(Default)]
struct Open {
    first: Key,
    body: Vec<u8>,
}

/// Makes the pages of a tree from ascending marks. It holds one page of each level.
pub(super) struct TreeBuilder {
    tree: Tree,
    next_page: u64,
    last: Option<Key>,
    leaf: Open,
    /// From the bottom up.
    branches: Vec<Open>,
    mark: Vec<u8>,
}

impl TreeBuilder {
    pub(super) fn new(first_page: u64) -> Self {
        let (tree, leaf) = (Tree::default(), Open::default());
        Self { tree, next_page: first_page, last: None, leaf, branches: Vec::new(), mark: Vec::new() }
    }

    /// Whether a mark with this key may come next.
    pub(super) fn accepts(&self, key: &Key) -> bool {
        self.last.is_none_or(|last| last.precedes(key))
    }

    pub(super) fn push(&mut self, key: Key, value: &[u8], emit: &mut Emit<'_>) -> Result<(), TableError> {
        self.mark.clear();
        for number in [key.journal.into(), key.first_seq, key.log_index, value.len() as u64] {
            put_varint(&mut self.mark, number);
        }
        self.mark.extend_from_slice(value);
        if self.leaf.body.len() + self.mark.len() > BODY_BYTES {
            self.close_leaf(emit)?;
        }
        if self.leaf.body.is_empty() {
            self.leaf.first = key;
        }
        self.leaf.body.extend_from_slice(&self.mark);
        let tree = &mut self.tree;
        if self.last.replace(key).is_none() {
            (tree.first, tree.lowest_log_index) = (key, key.log_index);
        }
        tree.count += 1;
        tree.sum ^= crc32fast::hash(&self.mark);
        tree.lowest_log_index = tree.lowest_log_index.min(key.log_index);
        tree.highest_log_index = tree.highest_log_index.max(key.log_index);
        Ok(())
    }

    /// Emits the pages that are left.
    pub(super) fn finish(&mut self, emit: &mut Emit<'_>) -> Result<Tree, TableError> {
        self.close_leaf(emit)?;
        let mut level = 0;
        while let Some(branch) = self.branches.get(level) {
            if level + 1 == self.branches.len() && branch.body.len() == CHILD_BYTES {
                self.tree.root = take_u64(&mut &branch.body[Key::BYTES..]).unwrap_or_default();
                break;
            }
            self.close_branch(level, emit)?;
            level += 1;
        }
        Ok(self.tree)
    }

    fn close_leaf(&mut self, emit: &mut Emit<'_>) -> Result<(), TableError> {
        if self.leaf.body.is_empty() {
            return Ok(());
        }
        let page = self.next_page;
        for body in self.leaf.body.chunks(BODY_BYTES) {
            emit(if self.next_page == page { Kind::Leaf } else { Kind::Overflow }, body)?;
            self.next_page += 1;
        }
        self.leaf.body.clear();
        self.add_child(0, self.leaf.first, page, emit)
    }

    fn close_branch(&mut self, level: usize, emit: &mut Emit<'_>) -> Result<(), TableError> {
        let Open { first, body } = std::mem::take(&mut self.branches[level]);
        emit(Kind::Branch, &body)?;
        self.next_page += 1;
        self.add_child(level + 1, first, self.next_page - 1, emit)
    }

    fn add_child(
        &mut self,
        level: usize,
        first: Key,
        page: u64,
        emit: &mut Emit<'_>,
    ) -> Result<(), TableError> {
        if level == self.branches.len() {
            self.branches.push(Open::default());
        }
        if self.branches[level].body.len() + CHILD_BYTES > BODY_BYTES {
            self.close_branch(level, emit)?;
        }
        let branch = &mut self.branches[level];
        if branch.body.is_empty() {
            branch.first = first;
        }
        first.encode(&mut branch.body);
        branch.body.extend_from_slice(&page.to_le_bytes());
        Ok(())
    }
}
