//! The opening balances of a journal's newest business date, for statements. No day file has them while the late session is open.
//!
//! An opening balance is the present one, less what the newest date has added. That sum is kept in memory from each cut-off on. A node
//! that has started since then lacks it, and adds up the postings of the date before.
//!
//! Invariant: no outcome depends on it.

use super::balances::Line;

const PAGE_BALANCES: usize = 64;

/// What the newest business date has added to each balance.
pub(super) struct SinceCutoff {
    /// Credits less debits, by the balance's number.
    pages: Vec<Option<Box<[i128; PAGE_BALANCES]>>>,
    /// The log index of the last change of an opening balance: the cut-off, or a posting in the late session.
    pub(super) changed_index: u64,
}

impl SinceCutoff {
    pub(super) const fn new(log_index: u64) -> Self {
        Self { pages: Vec::new(), changed_index: log_index }
    }

    /// Takes in a posting of an accepted request.
    pub(super) fn add(&mut self, line: &Line, is_late: bool, log_index: u64) {
        if is_late {
            self.changed_index = log_index;
            return;
        }
        let balance = line.balance as usize;
        if self.pages.len() <= balance / PAGE_BALANCES {
            self.pages.resize(balance / PAGE_BALANCES + 1, None);
        }
        let page = self.pages[balance / PAGE_BALANCES].get_or_insert_with(|| Box::new([0; PAGE_BALANCES]));
        let amount = i128::from(line.amount);
        page[balance % PAGE_BALANCES] += if line.is_debit { -amount } else { amount };
    }

    pub(super) fn net(&self, balance: usize) -> i128 {
        self.pages
            .get(balance / PAGE_BALANCES)
            .and_then(Option::as_ref)
            .map_or(0, |page| page[balance % PAGE_BALANCES])
    }
}
