//! Counts settlements and seals, to show that runs book them and that takeovers lose some.
//!
//! Invariant: a request with FINAL entries counts once for each session and currency.

use std::collections::BTreeSet;
use std::fmt;

use tercet_proto::canonical::EntryView;

use super::entries::{FINAL, SEAL};
use crate::history::{FinalLog, History, Outcome};

/// What became of the entries of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Counts {
    /// In the final log.
    booked: u64,
    /// Acknowledged, and not in the final log as the receipt says.
    lost: u64,
}

/// The counts of one or more runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::sim) struct Tally {
    settlements: Counts,
    seals: Counts,
}

impl Tally {
    pub(in crate::sim) fn of(history: &History, log: &FinalLog) -> Self {
        let mut tally = Self::default();
        for entry in &log.entries {
            let view = EntryView::parse(&entry.client_part.0).ok();
            if let Some(counts) = view.and_then(|(view, _)| tally.counts(view.key())) {
                counts.booked += 1;
            }
        }
        let receipts = history.operations.iter().flat_map(|operation| match &operation.returned {
            Some((_, Outcome::Appended { receipts })) => receipts.as_slice(),
            _ => &[],
        });
        let kept: BTreeSet<_> = log.entries.iter().map(|entry| entry.entry_hash).collect();
        let lost = receipts.filter(|receipt| !kept.contains(&receipt.entry_hash));
        let lost: BTreeSet<_> = lost.map(|receipt| (&receipt.key, receipt.entry_hash)).collect();
        for (key, _) in lost {
            if let Some(counts) = tally.counts(key) {
                counts.lost += 1;
            }
        }
        tally
    }

    pub(in crate::sim) fn add(&mut self, other: Self) {
        for (sum, more) in [(&mut self.settlements, other.settlements), (&mut self.seals, other.seals)] {
            sum.booked += more.booked;
            sum.lost += more.lost;
        }
    }

    fn counts(&mut self, key: &str) -> Option<&mut Counts> {
        if key.starts_with(FINAL) && key.ends_with("-0") {
            Some(&mut self.settlements)
        } else {
            key.starts_with(SEAL).then_some(&mut self.seals)
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { settlements, seals } = self;
        write!(
            f,
            "{} settlements and {} seals booked; takeovers lost {} settlements and {} seals",
            settlements.booked, seals.booked, settlements.lost, seals.lost
        )
    }
}
