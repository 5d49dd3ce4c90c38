//! Finds the next stage of the salvage. Pure.
//!
//! Invariant: more sources are asked for only when every source at hand has been salvaged; no recovery is finished beside a source that
//! may hold more.

use tercet_ledger::old_ends::End as _;
use tercet_proto::v1::OldEnd;

use crate::abandoned::{Abandoned, AtHand, BACKUP, UNREADABLE, source_name};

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

/// Whether a history is closed, and a source at hand may hold more than was salvaged.
pub fn is_challenged(all: &[Abandoned], source: &AtHand) -> bool {
    let history = &all[source.owner];
    history.is_closed() && history.has_not_seen(&source.end)
}

/// Whether another salvage of an open history can change its report.
fn has_work(all: &[Abandoned], owner: usize, at_hand: &[AtHand], has_backup: bool) -> bool {
    let history = &all[owner];
    let report = history.report();
    let mut own = at_hand.iter().filter(|source| source.owner == owner);
    let has_unread = own.any(|source| {
        let name = source_name(&source.end);
        let was_unreadable = report.sources.contains(&format!("{name}{UNREADABLE}"));
        !history.has_read_by_name(&name) || history.has_not_seen(&source.end) && !was_unreadable
    });
    let is_useful =
        |source: &AtHand| source.owner == owner || source.owner < owner && all[source.owner].was_booked();
    let has_any = has_backup || at_hand.iter().any(is_useful);
    let is_later = |end: &OldEnd| {
        report.evidence.as_ref().is_none_or(|evidence| {
            !evidence.ends.iter().any(|known| known.is_same(end) && known.basis == end.basis)
        })
    };
    let is_outdated =
        report.gaps.is_empty() && report.first_pending.is_empty() || history.stored.ends.iter().any(is_later);
    has_unread || has_backup && !history.has_read_by_name(BACKUP) || has_any && is_outdated
}

/// None: no history needs anything.
pub fn next<'a>(all: &'a [Abandoned], at_hand: &[AtHand], has_backup: bool) -> Option<Next<'a>> {
    let open = || all.iter().enumerate().rev().filter(|(_, history)| history.is_open());
    let has_evidence = at_hand.iter().any(|source| is_challenged(all, source));
    if has_evidence || open().any(|(owner, _)| has_work(all, owner, at_hand, has_backup)) {
        return Some(Next::Salvage);
    }
    // The verdict on a presumed history stands without more sources.
    let open = || open().filter(|(_, history)| !history.is_presumed());
    let (_, newest) = open().next()?;
    let salvaged = || open().map(|(_, history)| history).filter(|_| has_backup || !at_hand.is_empty());
    let decide = salvaged().find(|history| !history.report().first_pending.is_empty()).map(Next::Decide);
    let confirm = salvaged().find(|history| !history.report().unconfirmed.is_empty()).map(Next::Confirm);
    decide.or(confirm).or(Some(Next::Gather(newest)))
}
