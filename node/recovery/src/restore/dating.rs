//! Tells up to which time a point holds the history.
//!
//! Invariant: a time that one machine has stated, and that has not come yet, is never believed.

use tercet_backup::{BackupError, Point, Repository};
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_ledger::ledger::ProposalView;

/// So many records are searched at a time for a group's last proposal.
const WINDOW: u64 = 64;

/// The newest time at which a leader has recorded anything that the point holds, or 0.
pub fn last_recorded_us(repository: &Repository, point: &Point) -> Result<i64, BackupError> {
    let mut newest_us = 0;
    for (group, of) in point.numbered() {
        let (mut found, mut end) = (None, Some(of.last.index));
        while let (None, Some(last)) = (found, end) {
            let first = last.saturating_sub(WINDOW - 1);
            for record in repository.records(point, group, first..=last) {
                let record = record?;
                let proposal =
                    ProposalView::parse(&record.payload).ok().filter(|_| record.tag == TAG_PROPOSAL);
                found = proposal.map(|proposal| proposal.header().leader_clock_us).or(found);
            }
            end = first.checked_sub(1);
        }
        newest_us = newest_us.max(found.unwrap_or(0));
    }
    Ok(newest_us)
}

/// The time of the history's first proposal. None: the backup does not show it.
pub fn first_recorded_us(repository: &Repository, point: &Point) -> Option<i64> {
    let (group, of) = point.numbered().next()?;
    let records = repository.records(point, group, 0..=of.last.index.min(WINDOW)).map_while(Result::ok);
    records
        .filter(|record| record.tag == TAG_PROPOSAL)
        .find_map(|record| Some(ProposalView::parse(&record.payload).ok()?.header().leader_clock_us))
}

/// The time up to which a point is known to hold the history. Of a misdated one, only its records tell.
pub(super) fn reach_us(repository: &Repository, point: &Point, now_us: i64) -> Result<i64, BackupError> {
    if point.is_time_agreed() || !point.is_dated_after(now_us) {
        return Ok(point.time_us());
    }
    Ok(last_recorded_us(repository, point)?.min(point.time_us()))
}
