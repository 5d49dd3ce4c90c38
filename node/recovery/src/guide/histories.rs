//! Finds the next stage of the salvage. Pure.
//!
//! Invariant: more sources are asked for only when every source at hand has been salvaged.

use crate::abandoned::{Abandoned, BACKUP, UNREADABLE};

/// An old directory that the operator has.
pub struct AtHand {
    /// Its history, as a position among all.
    pub owner: usize,
    /// Its name among the sources of a salvage.
    pub name: String,
}

pub enum Next<'a> {
    /// There are sources to read.
    Salvage,
    /// The history's report has entries that need a decision.
    Decide(&'a Abandoned),
    /// The history's report has directories that count only if somebody states that they are final.
    Confirm(&'a Abandoned),
    /// The history needs more sources, or a write-off.
    Gather(&'a Abandoned),
}

/// None: no history needs anything.
pub fn next<'a>(all: &'a [Abandoned], at_hand: &[AtHand], has_backup: bool) -> Option<Next<'a>> {
    let open = || all.iter().enumerate().rev().filter(|(_, history)| history.is_open());
    let (_, newest) = open().next()?;
    let has_work = |(at, history): (usize, &Abandoned)| {
        let report = history.report();
        let own = at_hand.iter().filter(|source| source.owner == at).map(|source| source.name.as_str());
        let has_unread = own
            .chain(has_backup.then_some(BACKUP))
            .any(|name| report.sources.iter().all(|read| read.trim_end_matches(UNREADABLE) != name));
        let is_useful =
            |source: &AtHand| source.owner == at || source.owner < at && all[source.owner].was_booked();
        let has_any = has_backup || at_hand.iter().any(is_useful);
        has_unread || has_any && report.gaps.is_empty() && report.first_pending.is_empty()
    };
    if open().any(has_work) {
        return Some(Next::Salvage);
    }
    let salvaged = || open().map(|(_, history)| history).filter(|_| has_backup || !at_hand.is_empty());
    let decide = salvaged().find(|history| !history.report().first_pending.is_empty()).map(Next::Decide);
    let confirm = salvaged().find(|history| !history.report().unconfirmed.is_empty()).map(Next::Confirm);
    decide.or(confirm).or(Some(Next::Gather(newest)))
}
