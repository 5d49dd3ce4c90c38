//! Lists all balances as of one entry, page by page, while later entries are applied. A balance that is about to change is saved first for
//! every listing that has not come to it yet.
//!
//! Invariants: no outcome depends on a snapshot; all snapshots of a journal together save no more rows than it has, or than [`SAVED_MIN`], so
//! one alone is never given up.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tercet_proto::canonical::BusinessDate;

use super::terms::{Available, State};
use super::{BalanceRow, Balances, split};

/// Each costs every posting a look.
const SNAPSHOTS_MAX: usize = 16;
const SAVED_MIN: usize = 1 << 16;

/// A listing that has begun. Nothing is saved for it once it is dropped.
#[derive(Clone)]
pub struct BalanceSnapshot(Arc<Mutex<Listing>>);

/// A part of a listing.
#[derive(Debug)]
pub struct SnapshotPage {
    /// The rows, each with how much may still be debited.
    pub rows: Vec<(BalanceRow, Option<i128>)>,
    /// Whether the listing ends with them.
    pub is_last: bool,
}

/// A [`SnapshotPage`] that also tells what may be held.
#[derive(Debug)]
pub struct AvailablePage {
    /// The rows.
    pub rows: Vec<(BalanceRow, Available)>,
    /// Whether the listing ends with them.
    pub is_last: bool,
}

struct Listing {
    date: BusinessDate,
    /// The open session, if it had session caps.
    open: Option<u32>,
    /// How many balances there were.
    count: usize,
    /// The key of the last balance that was listed.
    passed: Box<[u8]>,
    /// None: it was given up.
    saved: Option<HashMap<u32, State>>,
}

/// The listings of one journal. The lock is for readers, who share the ledger; it is taken before that of a listing.
#[derive(Default)]
pub(super) struct Snapshots(Mutex<Vec<Weak<Mutex<Listing>>>>);

fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Balances {
    /// Begins a listing as of a log index and its date. None: there are as many as there may be.
    pub(crate) fn snapshot(&self, shown: u64, date: BusinessDate) -> Option<BalanceSnapshot> {
        let mut listings = lock(&self.snapshots.0);
        listings.retain(|listing| listing.strong_count() > 0);
        if listings.len() >= SNAPSHOTS_MAX {
            return None;
        }
        let open = self.caps.open();
        let unplaced = self.unplaced.iter().flat_map(|unplaced| unplaced.changed_after(shown));
        let saved = Some(unplaced.map(|number| (number, self.state(number, shown, date, open))).collect());
        let listing =
            Arc::new(Mutex::new(Listing { date, open, count: self.len(), passed: Box::default(), saved }));
        listings.push(Arc::downgrade(&listing));
        Some(BalanceSnapshot(listing))
    }

    /// See [`Journal::snapshot_page`](crate::ledger::Journal::snapshot_page).
    pub(crate) fn snapshot_page(
        &self,
        snapshot: &BalanceSnapshot,
        looked_at: usize,
    ) -> Option<AvailablePage> {
        let listing = &mut *lock(&snapshot.0);
        let saved = listing.saved.as_mut()?;
        let mut rest = self.order.after(&listing.passed);
        let (mut rows, mut last) = (Vec::new(), None);
        for number in rest.by_ref().take(looked_at) {
            let key = self.key(number);
            last = Some(key);
            if (number as usize) < listing.count {
                let now = || self.state(number, u64::MAX, listing.date, listing.open);
                let (state, (account, currency)) = (saved.remove(&number).unwrap_or_else(now), split(key)?);
                rows.extend(state.row(account, currency).map(|row| (row, state.available())));
            }
        }
        let is_last = rest.next().is_none();
        if let Some(last) = last {
            listing.passed = last.into();
        }
        Some(AvailablePage { rows, is_last })
    }

    /// A balance is about to change.
    #[inline]
    pub(super) fn save_for_snapshots(&mut self, balance: u32) {
        if self.snapshots.0.get_mut().is_ok_and(|listings| !listings.is_empty()) {
            self.save(balance);
        }
    }

    #[cold]
    fn save(&self, balance: u32) {
        let mut room = self.len().max(SAVED_MIN);
        lock(&self.snapshots.0).retain(|listing| {
            let Some(listing) = listing.upgrade() else { return false };
            let Listing { date, open, count, passed, saved } = &mut *lock(&listing);
            let Some(rows) = saved else { return false };
            if (balance as usize) < *count && self.table.key(balance as usize) > &**passed {
                rows.entry(balance).or_insert_with(|| self.state(balance, u64::MAX, *date, *open));
            }
            // Older listings come first, so that one of them ends.
            match room.checked_sub(rows.len()) {
                Some(left) => room = left,
                None => *saved = None,
            }
            saved.is_some()
        });
    }
}
