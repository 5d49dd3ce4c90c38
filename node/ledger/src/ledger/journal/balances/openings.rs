//! The opening balances of a journal's newest business date, for statements. No day file has them while the late session is open.
//!
//! An opening balance is the present one, less what the newest date has added. That sum is kept from each cut-off on, and checkpoints
//! store it with the balances. A node that has started from a checkpoint below level 5 lacks it until the next cut-off, and adds up the
//! postings of the date before.
//!
//! Invariant: no outcome depends on it.

use std::sync::Arc;

use super::terms::Line;

const PAGE_BALANCES: usize = 64;

/// What the newest business date has added to each balance. A clone shares its pages until they change.
#[derive(Clone)]
pub(crate) struct SinceCutoff {
    /// Credits less debits, by the balance's number.
    pages: Vec<Option<Arc<[i128; PAGE_BALANCES]>>>,
    pub(crate) version: OpeningsVersion,
}

/// Tells one state of the opening balances from another.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpeningsVersion {
    /// The number of the business date that they open.
    pub(crate) date: u32,
    /// The log index of their last change: the cut-off, or a posting in the late session.
    pub(crate) changed_index: u64,
}

impl SinceCutoff {
    pub(crate) const fn new(version: OpeningsVersion) -> Self {
        Self { pages: Vec::new(), version }
    }

    /// Takes in a posting of an accepted request.
    pub(crate) fn add(&mut self, line: &Line, is_late: bool, log_index: u64) {
        if is_late {
            self.version.changed_index = log_index;
            return;
        }
        let amount = i128::from(line.amount);
        let net = self.net_mut(line.balance as usize);
        *net = net.saturating_add(if line.is_debit { -amount } else { amount });
    }

    /// Sets a sum as a checkpoint has it.
    pub(crate) fn load(&mut self, balance: usize, net: i128) {
        if net != self.net(balance) {
            *self.net_mut(balance) = net;
        }
    }

    fn net_mut(&mut self, balance: usize) -> &mut i128 {
        if self.pages.len() <= balance / PAGE_BALANCES {
            self.pages.resize(balance / PAGE_BALANCES + 1, None);
        }
        let page = self.pages[balance / PAGE_BALANCES].get_or_insert_with(|| Arc::new([0; PAGE_BALANCES]));
        &mut Arc::make_mut(page)[balance % PAGE_BALANCES]
    }

    pub(crate) fn net(&self, balance: usize) -> i128 {
        self.pages
            .get(balance / PAGE_BALANCES)
            .and_then(Option::as_ref)
            .map_or(0, |page| page[balance % PAGE_BALANCES])
    }
}
