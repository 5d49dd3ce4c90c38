//! Books each abandoned history, and tells the cluster how far it is salvaged.
//!
//! Histories are booked from the newest to the oldest, because a newer one continues from what the cluster has, and may hold entries that
//! were salvaged from an older one before.

use std::collections::HashSet;

use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_proto::v1::salvage_report::Left;

use super::book::{Tally, book};
use super::decide::{Decisions, matches, name_of, transaction_named};
use super::order::Order;
use super::output::{Event, Output};
use super::sources::{Replayed, coverage, left_out};
use super::survey::lost_entries;
use crate::abandoned::{Abandoned, BACKUP, UNREADABLE};
use crate::control::Control;
use crate::error::Error;

/// Maximum number of undecided entries and of gaps in a report.
const REPORTED_MAX: usize = 20;

/// Maximum number of entries that one decision records by name. For more, it records its patterns.
const NAMED_MAX: usize = 200;

/// One run of `tercet salvage --book`.
pub(super) struct Run<'a> {
    pub(super) client: &'a dyn Control,
    pub(super) order: &'a Order,
    pub(super) all: &'a [Abandoned],
    pub(super) epochs: &'a [Replayed<'a>],
    /// The directories whose logs could not be read, each with its history.
    pub(super) unreadable: &'a [(usize, String)],
}

impl Run<'_> {
    /// Salvages the histories at the positions `chosen`. Returns the number of histories that are not finished.
    pub(super) async fn book_all(&self, chosen: &[usize], output: &mut dyn Output) -> Result<u64, Error> {
        if !chosen.is_empty() {
            self.ensure_names_exist()?;
        }
        let (mut unfinished, mut held_back) = (0, HashSet::new());
        for (owner, history) in self.all.iter().enumerate().rev() {
            if chosen.contains(&owner) {
                unfinished += u64::from(
                    !self
                        .book_history(owner, &mut held_back, output)
                        .await
                        .map_err(|error| Error::Interrupted(Box::new(error)))?,
                );
                continue;
            }
            unfinished += u64::from(history.is_open());
            let left = left_out(self.all, owner, self.epochs).into_iter().flat_map(|left| left.entries);
            held_back.extend(left.filter_map(|name| transaction_named(&name)));
        }
        Ok(unfinished)
    }

    /// A mistyped `--leave` would let its entry be booked.
    fn ensure_names_exist(&self) -> Result<(), Error> {
        let mut unmatched = [&self.order.accept[..], &self.order.leave[..]].concat();
        let mut entries = self.epochs.iter().flat_map(|epoch| lost_entries(&epoch.groups));
        while let Some(unknown) = unmatched.first() {
            let Some(old) = entries.next() else {
                return Err(Error::UnknownEntry(unknown.clone()));
            };
            let name = name_of(&old?);
            unmatched.retain(|pattern| !matches(pattern, &name));
        }
        Ok(())
    }

    /// What was read of a history, and the earlier decisions that this run does not take back.
    fn report_of(&self, owner: usize) -> v1::SalvageReport {
        let mut report = coverage(self.all, owner, self.epochs, self.order.is_final);
        report
            .sources
            .extend(self.unreadable.iter().filter(|(of, _)| *of == owner).map(|(_, name)| name.clone()));
        report.sources.extend(self.order.has_backup.then(|| BACKUP.to_owned()));
        report.left = left_out(self.all, owner, self.epochs);
        report.left.iter_mut().for_each(|left| left.entries.retain(|name| !self.order.accept.contains(name)));
        report
    }

    /// Whether this run has every directory that the history's last salvage could read.
    fn has_earlier_directories(&self, owner: usize) -> bool {
        let (earlier, now) = (
            self.all[owner].stored.salvage.iter().flat_map(|report| &report.sources),
            self.report_of(owner).sources,
        );
        earlier.filter(|name| *name != BACKUP && !name.ends_with(UNREADABLE)).all(|name| now.contains(name))
    }

    /// Returns whether nothing of it is missing any more. Adds the transactions that it has not booked to `held_back`.
    async fn book_history(
        &self,
        owner: usize,
        held_back: &mut HashSet<(String, String)>,
        output: &mut dyn Output,
    ) -> Result<bool, Error> {
        let Self { client, order, all, .. } = *self;
        let (history, mut report, mut tally) = (&all[owner], self.report_of(owner), Tally::default());
        // What cannot be read of this history may have been salvaged from an earlier one. With fewer disks than then, entries that
        // nobody acknowledged would look possible.
        let is_read_again = |at: usize| {
            at < owner && !report.gaps.is_empty() && all[at].was_booked() && self.has_earlier_directories(at)
        };
        for epoch in self
            .epochs
            .iter()
            .filter(|epoch| epoch.source.owner == owner || is_read_again(epoch.source.owner))
        {
            let recorded = report.left.iter().cloned().chain(self.report_of(epoch.source.owner).left);
            let decisions = Decisions {
                rebook: order.rebook,
                accept: order.accept.clone(),
                leave: recorded.flat_map(|left| left.entries).chain(order.leave.clone()).collect(),
                is_dropped: all[epoch.source.owner].has_target() && !order.after_target,
                held_back: held_back.clone(),
            };
            book(client, &epoch.groups, &decisions, &mut tally).await?;
            let pending = tally.undecided.iter().chain(&tally.waiting).map(|pending| &pending.entry);
            held_back.extend(pending.chain(&tally.left).filter_map(|name| transaction_named(name)));
        }
        let is_recorded = |name: &str| {
            report.left.iter().flat_map(|left| &left.entries).any(|pattern| matches(pattern, name))
        };
        let is_decided_now =
            |name: &&String| !is_recorded(name) && order.leave.iter().any(|pattern| matches(pattern, name));
        let named: Vec<String> = tally.left.iter().filter(is_decided_now).cloned().collect();
        let entries = if named.len() <= NAMED_MAX { named } else { order.leave.clone() };
        report.left.push(Left { entries, reason: order.reason.clone() });
        report.left.retain(|left| !left.entries.is_empty());
        report.gaps.truncate(REPORTED_MAX);
        (report.present, report.pending) =
            (tally.present, (tally.undecided.len() + tally.waiting.len()) as u64);
        report.first_pending = tally.undecided.iter().take(REPORTED_MAX).cloned().collect();
        output.tell(Event::Booked(&tally))?;

        let mut is_done = report.pending == 0 && report.gaps.is_empty();
        if history.is_tracked {
            report = self.with_earlier_findings(owner, report, output)?;
            let newest_id = all.last().map(|newest| newest.stored.id.clone()).unwrap_or_default();
            let request = v1::RecordSalvageRequest {
                id: history.stored.id.clone(),
                report: Some(report.clone()),
                newest_id,
            };
            let is_closed = client.record_salvage(request).await?.state() != State::Open;
            if is_done && !is_closed {
                report
                    .gaps
                    .push("some of its nodes are not fenced, and may still acknowledge entries".to_owned());
            }
            is_done = is_closed && report.pending == 0;
        }
        output.tell(Event::Reported { history, report: &report, tally: &tally, is_done })?;
        Ok(is_done)
    }

    /// A run with fewer sources than the last one must not hide the undecided entries which that one has found.
    fn with_earlier_findings(
        &self,
        owner: usize,
        report: v1::SalvageReport,
        output: &mut dyn Output,
    ) -> Result<v1::SalvageReport, Error> {
        let earlier = self.all[owner].stored.salvage.clone().unwrap_or_default();
        let lacks_backup = !self.order.has_backup && earlier.sources.iter().any(|name| name == BACKUP);
        let has_fewer = lacks_backup || !self.has_earlier_directories(owner);
        if !has_fewer || report.gaps.is_empty() || report.pending >= earlier.pending {
            return Ok(report);
        }
        output.tell(Event::FewerSources(&earlier.sources))?;
        Ok(v1::SalvageReport { left: report.left, ..earlier })
    }
}
