//! A small cache that drops what was used longest ago.
//!
//! Invariant: it holds at most its number of items, and more than its limit of bytes only if it holds one item.
//!
//! `lru` counts only items, and `quick_cache` only their weight.

use std::collections::VecDeque;

/// Few enough to search them one by one.
const MOST_ITEMS: usize = 128;

pub(super) struct Cache<T> {
    /// Each with its size; the one that was used last comes first.
    items: VecDeque<(T, usize)>,
    bytes: usize,
    limit_bytes: usize,
    most_items: usize,
}

impl<T: Clone> Cache<T> {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self::with_items(limit_bytes, MOST_ITEMS)
    }

    pub(super) fn with_items(limit_bytes: usize, most_items: usize) -> Self {
        Self { items: VecDeque::new(), bytes: 0, limit_bytes, most_items }
    }

    pub(super) fn find(&mut self, is_wanted: impl Fn(&T) -> bool) -> Option<T> {
        let position = self.items.iter().position(|(item, _)| is_wanted(item))?;
        let found = self.items.remove(position)?;
        let item = found.0.clone();
        self.items.push_front(found);
        Some(item)
    }

    pub(super) fn put(&mut self, item: T, bytes: usize) {
        self.bytes += bytes;
        while (self.bytes > self.limit_bytes || self.items.len() >= self.most_items)
            && let Some((_, freed)) = self.items.pop_back()
        {
            self.bytes -= freed;
        }
        self.items.push_front((item, bytes));
    }

    pub(super) fn forget(&mut self, is_stale: impl Fn(&T) -> bool) {
        self.items.retain(|(item, _)| !is_stale(item));
        self.bytes = self.items.iter().map(|(_, bytes)| bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_used_longest_ago_makes_room() {
        let mut cache = Cache::new(30);
        [1, 2, 3].into_iter().for_each(|item| cache.put(item, 10));
        assert_eq!(cache.find(|item| *item == 1), Some(1));
        cache.put(4, 10);
        assert_eq!(cache.items, [(4, 10), (1, 10), (3, 10)]);
        cache.put(5, 99);
        assert_eq!(cache.items, [(5, 99)]);
        (0..1000).for_each(|item| cache.put(item, 0));
        assert_eq!(cache.items.len(), MOST_ITEMS);
    }
}
