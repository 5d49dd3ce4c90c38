//! Books each abandoned history, and tells the cluster how far it is salvaged.
//!
//! Histories are booked from the newest to the oldest, because a newer one continues from what the cluster has, and may hold entries that
//! were salvaged from an older one before.
//!
//! Invariant: evidence against a verdict is recorded before anything is booked or closed, so a run that is killed leaves no false verdict.

use std::collections::{BTreeSet, HashSet};

use tercet_datadir::salvage::Evidence;
use tercet_ledger::old_ends::{End as _, is_salvaged};
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_proto::v1::old_end::State as EndState;
use tercet_proto::v1::salvage_report::Left;

use super::book::{Missing, book, missing};
use super::changes::{CLUSTER, Change, lost_changes};
use super::coverage::Coverage;
use super::decide::{Decisions, covers, matches, transaction_named, was_passed_over};
use super::order::Order;
use super::outcome::name_of;
use super::output::{Event, Output};
use super::sources::{Replayed, left_out, lost_records};
use super::survey::lost_entries;
use super::tally::{LeftOut, Tally};
use crate::abandoned::{Abandoned, BACKUP, UNREADABLE};
use crate::control::Control;
use crate::error::Error;

/// Maximum number of undecided entries and of gaps in a report.
const REPORTED_MAX: usize = 20;

/// Maximum number of entries that one decision records by name. For more, it records its patterns and the time of those entries.
const NAMED_MAX: usize = 200;

/// The journals and transactions that a later history has, too, and that are undecided or left out there.
type HeldBack = HashSet<(String, String)>;

/// One run that books.
pub(super) struct Run<'a> {
    pub(super) client: &'a dyn Control,
    pub(super) order: &'a Order,
    pub(super) all: &'a [Abandoned],
    pub(super) branches: &'a [Replayed<'a>],
    /// One for each history.
    pub(super) coverages: &'a [Coverage],
    /// The directories whose logs could not be read, each with its history.
    pub(super) unreadable: &'a [(usize, String)],
    /// What the order leaves out by seqs or by files.
    pub(super) selected: &'a [Left],
}

impl<'a> Run<'a> {
    /// Salvages the histories at the positions `chosen`. Returns the number of histories that are not finished.
    pub(super) async fn book_all(
        &self,
        chosen: &BTreeSet<usize>,
        output: &mut dyn Output,
    ) -> Result<u64, Error> {
        if !chosen.is_empty() {
            self.ensure_names_exist()?;
        }
        let with_lost_ends: Vec<usize> = (0..self.all.len())
            .filter(|owner| self.has_lost_ends(*owner) || self.ends_presumption(*owner))
            .collect();
        for owner in &with_lost_ends {
            self.open_again(*owner, 0).await?;
        }
        let mut unfinished = 0;
        let mut held_back = HeldBack::new();
        for (owner, history) in self.all.iter().enumerate().rev() {
            if chosen.contains(&owner) {
                let is_done = self.book_history(owner, &mut held_back, output).await;
                unfinished += u64::from(!is_done.map_err(|error| Error::Interrupted(Box::new(error)))?);
                continue;
            }
            unfinished += u64::from(history.is_open() || with_lost_ends.contains(&owner));
            let left = left_out(history, self.branches).into_iter().flat_map(|left| left.entries);
            held_back.extend(left.filter_map(|name| transaction_named(&name)));
        }
        Ok(unfinished)
    }

    /// A mistyped `--leave` would let its entry be booked.
    fn ensure_names_exist(&self) -> Result<(), Error> {
        let changes: Vec<String> =
            (0..self.all.len()).flat_map(|owner| self.changes(owner)).map(|change| change.name()).collect();
        let leave =
            self.order.leave.iter().filter(|pattern| !changes.iter().any(|name| names_change(pattern, name)));
        let mut unmatched: Vec<&String> = self.order.accept.iter().chain(leave).collect();
        let mut entries = self.branches.iter().flat_map(|branch| lost_entries(&branch.groups));
        while let Some(&unknown) = unmatched.first() {
            let name = name_of(&entries.next().ok_or_else(|| Error::UnknownEntry(unknown.clone()))??);
            unmatched.retain(|pattern| !matches(pattern, &name));
        }
        Ok(())
    }

    fn branches_of(&self, owner: usize) -> impl Iterator<Item = &'a Replayed<'a>> {
        self.branches.iter().filter(move |branch| branch.source.owner == owner)
    }

    fn changes(&self, owner: usize) -> impl Iterator<Item = Change<'a>> {
        let was_restored = self.all[owner..].iter().any(|history| history.takeover().is_none());
        self.branches_of(owner).flat_map(move |branch| lost_changes(&branch.groups, was_restored))
    }

    /// Whether a later disaster has lost the record of an end of this history.
    fn has_lost_ends(&self, owner: usize) -> bool {
        let history = &self.all[owner];
        let is_lost = |end: &v1::OldEnd| {
            !is_salvaged(&history.stored, end) && !history.stored.ends.iter().any(|known| known.is_same(end))
        };
        history.is_tracked && lost_records(history, self.branches).flat_map(|lost| &lost.ends).any(is_lost)
    }

    /// Whether a history is presumed complete, and one of its logs speaks against that.
    fn ends_presumption(&self, owner: usize) -> bool {
        let mut ends = self.coverages[owner].report.evidence.iter().flat_map(|evidence| &evidence.ends);
        self.all[owner].is_presumed() && ends.any(|end| end.tail() != v1::old_end::Tail::Unanswered)
    }

    fn has_new_sources(&self, owner: usize) -> bool {
        self.branches_of(owner)
            .flat_map(|branch| &branch.source.ends)
            .any(|end| self.all[owner].has_not_seen(end))
    }

    /// What was read of a history, and the earlier decisions that this run does not take back.
    fn report_of(&self, owner: usize) -> v1::SalvageReport {
        let mut report = self.coverages[owner].report.clone();
        report
            .sources
            .extend(self.unreadable.iter().filter(|(of, _)| *of == owner).map(|(_, name)| name.clone()));
        report.sources.extend(self.order.has_backup.then(|| BACKUP.to_owned()));
        report.gaps.truncate(REPORTED_MAX);
        report.left = left_out(&self.all[owner], self.branches);
        for Left { entries, through_us, .. } in &mut report.left {
            // Whoever accepts the same pattern means the entries that were found later.
            entries
                .retain(|name| !self.order.accept.contains(name) || *through_us > 0 && name.ends_with('*'));
        }
        report
    }

    /// Whether this run has every directory that the history's last salvage could read.
    fn has_earlier_directories(&self, owner: usize) -> bool {
        let now = &self.coverages[owner].report.sources;
        let earlier = self.all[owner].report().sources.iter();
        earlier.filter(|name| *name != BACKUP && !name.ends_with(UNREADABLE)).all(|name| now.contains(name))
    }

    /// What people have decided about the entries of a branch, when it is booked for the history `owner`.
    fn decisions(&self, owner: usize, branch: &Replayed<'_>) -> Decisions {
        let recorded = [owner, branch.source.owner].into_iter().flat_map(|owner| self.report_of(owner).left);
        Decisions {
            rebook: self.order.rebook,
            accept: self.order.accept.clone(),
            leave: recorded
                .chain([Left { entries: self.order.leave.clone(), ..Default::default() }])
                .chain(self.selected.iter().cloned())
                .collect(),
            selected: self.selected.to_vec(),
            is_dropped: self.all[branch.source.owner].has_target() && !self.order.after_target,
            ..Default::default()
        }
    }

    async fn record(&self, owner: usize, report: &v1::SalvageReport) -> Result<v1::AbandonedHistory, Error> {
        let id = self.all[owner].stored.id.clone();
        let newest_id = self.all.last().map(|newest| newest.stored.id.clone()).unwrap_or_default();
        let operator = self.order.operator.clone();
        let request = v1::RecordSalvageRequest { id, report: Some(report.clone()), newest_id, operator };
        Ok(self.client.record_salvage(request).await?)
    }

    /// Records all known ends of a history, in a report that has read nothing new and so keeps the history open.
    async fn open_again(&self, owner: usize, pending: u64) -> Result<(), Error> {
        let earlier = self.all[owner].report();
        let v1::SalvageReport { left, mut evidence, .. } = self.report_of(owner);
        evidence.get_or_insert_default().read = earlier.evidence.clone().unwrap_or_default().read;
        let gaps = vec!["new evidence has not been salvaged yet".to_owned()];
        let pending = pending.max(earlier.pending);
        self.record(owner, &v1::SalvageReport { gaps, pending, left, evidence, ..Default::default() })
            .await
            .map(drop)
    }

    /// The entries that are missing although their history is closed.
    pub(super) async fn overlooked(&self, owner: usize) -> Result<Vec<Missing>, Error> {
        let mut overlooked = Vec::new();
        for branch in self.branches_of(owner).filter(|_| self.all[owner].is_closed()) {
            overlooked.extend(missing(self.client, &branch.groups, &self.decisions(owner, branch)).await?);
        }
        Ok(overlooked)
    }

    /// Returns whether nothing of it is missing any more.
    async fn book_history(
        &self,
        owner: usize,
        held_back: &mut HeldBack,
        output: &mut dyn Output,
    ) -> Result<bool, Error> {
        let history = &self.all[owner];
        let overlooked = self.overlooked(owner).await?;
        if history.is_tracked && !overlooked.is_empty() {
            self.open_again(owner, overlooked.len() as u64).await?;
        }
        let mut tally = Tally::default();
        for change in self.compare_changes(owner, &mut tally).await? {
            output.tell(Event::LostChange(change))?;
        }
        let has_no_evidence =
            history.stored.state() == State::Salvaged && history.report().evidence.is_none();
        let has_asked = history.report().first_pending.iter().any(was_passed_over);
        let doubts_possible = has_asked
            || has_no_evidence && overlooked.iter().all(|entry| entry.evidence != Evidence::Acknowledged);
        self.book_entries(owner, doubts_possible, held_back, &mut tally, output).await?;
        output.tell(Event::Booked(&tally))?;

        let mut report = self.report_after(owner, &tally);
        let mut after = history.clone();
        if history.is_tracked {
            if overlooked.is_empty() && self.keeps_verdict(owner, &report) {
                report = with_earlier_verdict(history, report);
            } else if self.has_missed_decisions(owner, &report) {
                output.tell(Event::FewerSources(&history.report().sources))?;
                report = with_earlier_verdict(history, report);
            }
            after.stored = self.record(owner, &report).await?;
            if after.is_open() && report.pending == 0 && report.gaps.is_empty() {
                let has_grown = after.stored.ends.iter().any(|end| end.state() != EndState::Salvaged);
                let why = if has_grown {
                    "a node has just reported a further end of its log"
                } else {
                    "some of its nodes are not fenced, and may still acknowledge entries"
                };
                report.gaps.push(why.to_owned());
            }
        }
        let is_done =
            report.pending == 0 && (report.gaps.is_empty() || after.stored.state() == State::WrittenOff);
        output.tell(Event::Reported { history: &after, report: &report, tally: &tally, is_done })?;
        Ok(is_done)
    }

    /// The number of lost changes that need a decision although their history is closed. None can be recorded if it is not tracked.
    pub(super) async fn count_overlooked_changes(&self, owner: usize) -> Result<usize, Error> {
        if !self.all[owner].is_tracked {
            return Ok(0);
        }
        Ok(self.compare_changes(owner, &mut Tally::default()).await?.len())
    }

    /// Adds the lost changes to `tally`, and returns those that need a decision.
    async fn compare_changes(&self, owner: usize, tally: &mut Tally) -> Result<Vec<Change<'a>>, Error> {
        let history = &self.all[owner];
        let mut undecided = Vec::new();
        // Once a history is closed, the cluster may have changed its settings again. But no proof may skip the comparison.
        let is_first_evidence = history.is_tracked && history.report().evidence.is_none();
        if history.is_closed() && !is_first_evidence && !self.has_new_sources(owner) {
            return Ok(undecided);
        }
        let recorded = self.report_of(owner).left;
        let leave = || recorded.iter().flat_map(|left| &left.entries).chain(&self.order.leave);
        // Without a record of the history, no decision could be kept. Its changes are only listed.
        for change in self.changes(owner).filter(|_| self.all[owner].is_tracked) {
            match change.pending(self.client).await? {
                Some(pending) if leave().any(|pattern| names_change(pattern, &pending.entry)) => {
                    tally.left.push(LeftOut { name: pending.entry, seq: None, recorded_at_us: None })
                }
                Some(pending) if !tally.undecided.contains(&pending) => {
                    undecided.push(change);
                    tally.undecided.push(pending);
                }
                _ => {}
            }
        }
        Ok(undecided)
    }

    /// Adds the transactions that it has not booked to `held_back`.
    async fn book_entries(
        &self,
        owner: usize,
        doubts_possible: bool,
        held_back: &mut HeldBack,
        tally: &mut Tally,
        output: &dyn Output,
    ) -> Result<(), Error> {
        // What cannot be read of this history may have been salvaged from an earlier one. With fewer disks than then, entries that
        // nobody acknowledged would look possible.
        let has_gaps = !self.coverages[owner].report.gaps.is_empty();
        let is_read_again = |at: usize| {
            at < owner && has_gaps && self.all[at].was_booked() && self.has_earlier_directories(at)
        };
        for branch in self
            .branches
            .iter()
            .filter(|branch| branch.source.owner == owner || is_read_again(branch.source.owner))
        {
            let decisions =
                Decisions { doubts_possible, held_back: held_back.clone(), ..self.decisions(owner, branch) };
            book(self.client, &branch.groups, &decisions, tally, output).await?;
            let pending = tally.undecided.iter().chain(&tally.waiting).map(|pending| &pending.entry);
            held_back.extend(
                pending
                    .chain(tally.left.iter().map(|left| &left.name))
                    .filter_map(|name| transaction_named(name)),
            );
        }
        Ok(())
    }

    /// The report with this run's counts and decisions.
    fn report_after(&self, owner: usize, tally: &Tally) -> v1::SalvageReport {
        let mut report = self.report_of(owner);
        report.left.extend(new_decisions(self.order, self.selected, &report.left, &tally.left));
        report.left.retain(|left| !left.entries.is_empty());
        report.present = tally.present;
        report.pending = (tally.undecided.len() + tally.waiting.len()) as u64;
        report.first_pending = tally.undecided.iter().take(REPORTED_MAX).cloned().collect();
        let state = if report.pending == 0 { EndState::Salvaged } else { EndState::Open };
        let ends = report.evidence.iter_mut().flat_map(|evidence| &mut evidence.ends);
        ends.filter(|end| self.coverages[owner].reached.contains(end)).for_each(|end| end.set_state(state));
        report
    }

    /// Whether a salvaged history stays closed although this run has too few sources to close it.
    fn keeps_verdict(&self, owner: usize, report: &v1::SalvageReport) -> bool {
        let history = &self.all[owner];
        let has_missed_end = report
            .evidence
            .iter()
            .flat_map(|evidence| &evidence.ends)
            .any(|end| end.state() != EndState::Salvaged);
        // New sources are judged together with the earlier ones only if the ends of those were recorded.
        let is_judged_anew = history.report().evidence.is_some() && self.has_new_sources(owner);
        history.stored.state() == State::Salvaged
            && !report.gaps.is_empty()
            && report.pending == 0
            && !has_missed_end
            && !is_judged_anew
    }

    /// A run with fewer sources than the last one must not hide the undecided entries which that one has found.
    fn has_missed_decisions(&self, owner: usize, report: &v1::SalvageReport) -> bool {
        let history = &self.all[owner];
        let lacks_backup = !self.order.has_backup && history.has_read_by_name(BACKUP);
        let has_fewer = lacks_backup || !self.has_earlier_directories(owner);
        has_fewer && !report.gaps.is_empty() && report.pending < history.report().pending
    }
}

/// What an order has left out beyond the `earlier` decisions.
fn new_decisions(order: &Order, selected: &[Left], earlier: &[Left], left_out: &[LeftOut]) -> Vec<Left> {
    let is_about = |left: &Left, LeftOut { name, seq, recorded_at_us }: &LeftOut| match recorded_at_us {
        Some(at_us) => covers(left, name, *seq, *at_us),
        None => left.entries.iter().any(|pattern| names_change(pattern, name)),
    };
    let mut decision =
        Left { entries: order.leave.clone(), reason: order.reason.clone(), ..Default::default() };
    let is_new = |one: &&LeftOut| {
        selected.iter().chain([&decision]).any(|left| is_about(left, one))
            && !earlier.iter().any(|left| is_about(left, one))
    };
    let mut decided: Vec<&LeftOut> = left_out.iter().filter(is_new).collect();
    let mut by_seqs = Vec::new();
    if decided.len() > NAMED_MAX {
        let used = selected.iter().filter(|left| decided.iter().any(|one| is_about(left, one)));
        by_seqs.extend(used.map(|left| Left { reason: order.reason.clone(), ..left.clone() }));
        let times = || decided.iter().filter_map(|one| one.recorded_at_us);
        decision.from_us = times().min().unwrap_or_default();
        decision.through_us = times().max().unwrap_or_default();
        decision.entries.retain(|pattern| !pattern.starts_with(CLUSTER));
        decided.retain(|one| one.recorded_at_us.is_none());
    } else {
        decision.entries.clear();
    }
    decision.entries.extend(decided.iter().map(|one| one.name.clone()));
    by_seqs.into_iter().chain([decision]).collect()
}

/// A pattern for all entries does not extend to changes of the cluster.
fn names_change(pattern: &str, name: &str) -> bool {
    pattern.starts_with(CLUSTER) && matches(pattern, name)
}

/// The history's last report, with the sources, ends and decisions of a new one.
fn with_earlier_verdict(history: &Abandoned, report: v1::SalvageReport) -> v1::SalvageReport {
    let mut merged =
        v1::SalvageReport { left: report.left, evidence: report.evidence, ..history.report().clone() };
    merged.sources.extend(report.sources.into_iter().filter(|name| !history.report().sources.contains(name)));
    if let Some(evidence) = &mut merged.evidence {
        evidence.statements = history.statements();
        evidence.incomplete.clear();
    }
    merged
}
