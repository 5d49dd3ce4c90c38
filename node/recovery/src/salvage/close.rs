//! Books each abandoned history, and tells the cluster how far it is salvaged.
//!
//! Histories are booked from the newest to the oldest, because a newer one continues from what the cluster has, and may hold entries that
//! were salvaged from an older one before.
//!
//! Invariants: evidence against a verdict, and what the order leaves out, are recorded before anything is booked or closed, so a run that is
//! killed leaves no false verdict and loses no decision; a report follows a pass that has known the cluster's newest decisions.

mod named;

use std::collections::{BTreeSet, HashSet};

use tercet_datadir::salvage::Evidence;
use tercet_ledger::old_ends::{End as _, decisions_checksum, is_salvaged};
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_proto::v1::old_end::State as EndState;
use tercet_proto::v1::salvage_report::Left;

use super::book::{Missing, book, missing};
use super::changes::{Change, lost_changes, names_change};
use super::coverage::Coverage;
use super::decide::{Decisions, transaction_named, was_passed_over};
use super::deliveries::is_plan;
use super::leave::{Flags, Lost, is_same_decision, spare, tell_apart, without};
use super::order::Order;
use super::output::{Event, Output};
use super::sources::{Replayed, inherited_decisions, left_in_old_logs, left_out, lost_records};
use super::survey::entries_and_plans;
use super::tally::Tally;
use crate::abandoned::{Abandoned, BACKUP, UNREADABLE, recovery};
use crate::control::Control;
use crate::error::Error;

/// Maximum number of undecided entries and of gaps in a report.
const REPORTED_MAX: usize = 20;

/// The journals and transactions that a later history has, too, and that are undecided or left out there.
type HeldBack = HashSet<(String, String)>;

/// One run that books.
pub(super) struct Run<'a> {
    client: &'a dyn Control,
    order: &'a Order,
    all: &'a [Abandoned],
    branches: &'a [Replayed<'a>],
    /// One for each history.
    coverages: &'a [Coverage],
    /// The directories whose logs could not be read, each with its history.
    unreadable: &'a [(usize, String)],
    flags: Flags,
    /// For each history: the decisions that the cluster or an old log has.
    recorded: Vec<Vec<Left>>,
    /// For each history: the checksum of the decisions that the cluster had when they were last read.
    checksums: Vec<u32>,
    /// For each history: the decisions that this run has added.
    added: Vec<Vec<Left>>,
}

impl<'a> Run<'a> {
    pub(super) fn new(
        client: &'a dyn Control,
        order: &'a Order,
        all: &'a [Abandoned],
        (branches, coverages): (&'a [Replayed<'a>], &'a [Coverage]),
        unreadable: &'a [(usize, String)],
    ) -> Self {
        let leave = vec![Left { entries: order.leave.clone(), ..Default::default() }];
        let flags = Flags { leave, accept: order.accept.clone() };
        let recorded = all.iter().map(|history| left_out(history, branches)).collect();
        let checksums = all.iter().map(|history| decisions_checksum(&history.stored)).collect();
        let added = vec![Vec::new(); all.len()];
        Self { client, order, all, branches, coverages, unreadable, flags, recorded, checksums, added }
    }

    /// Salvages the histories at the positions `chosen`, and those whose entries the order names. Returns the number of histories that are
    /// not finished.
    pub(super) async fn book_all(
        &mut self,
        chosen: &mut BTreeSet<usize>,
        output: &mut dyn Output,
    ) -> Result<u64, Error> {
        let selected = named::choose(self, chosen)?;
        self.flags.leave.extend(selected);
        self.read_decisions().await?;
        for owner in chosen.iter().copied() {
            self.added[owner] = self.new_decisions(owner)?;
        }
        let challenged: Vec<usize> = (0..self.all.len())
            .filter(|owner| {
                self.has_lost_ends(*owner) || self.ends_presumption(*owner) || self.has_lost_decisions(*owner)
            })
            .collect();
        let has_added = |owner: &usize| self.all[*owner].is_tracked && !self.added[*owner].is_empty();
        for owner in (0..self.all.len()).filter(|owner| has_added(owner) || challenged.contains(owner)) {
            self.open_again(owner, 0).await?;
        }
        if chosen.iter().any(has_added) {
            output.tell(Event::Decided)?;
        }
        let mut unfinished = 0;
        let mut held_back = HeldBack::new();
        for (owner, history) in self.all.iter().enumerate().rev() {
            if chosen.contains(&owner) {
                let is_done = self.book_history(owner, &mut held_back, output).await;
                unfinished += u64::from(!is_done.map_err(|error| Error::Interrupted(Box::new(error)))?);
                continue;
            }
            unfinished += u64::from(history.is_open() || challenged.contains(&owner));
            let left = self.left(owner).into_iter().flat_map(|left| left.entries);
            held_back.extend(left.filter_map(|name| transaction_named(&name)));
        }
        Ok(unfinished)
    }

    /// Reads the decisions again, because another salvage may run beside this one. Returns whether they have changed.
    async fn read_decisions(&mut self) -> Result<bool, Error> {
        let mut has_changed = false;
        for stored in recovery(self.client).await?.histories {
            if let Some(owner) = self.all.iter().position(|history| history.stored.id == stored.id) {
                self.checksums[owner] = decisions_checksum(&stored);
                let now = left_out(&Abandoned { stored, ..self.all[owner].clone() }, self.branches);
                let is_known = |left| self.recorded[owner].contains(left) || self.added[owner].contains(left);
                has_changed |= !now.iter().all(is_known);
                self.recorded[owner] = now;
            }
        }
        Ok(has_changed)
    }

    /// What the order leaves out of a history beyond the recorded decisions.
    fn new_decisions(&self, owner: usize) -> Result<Vec<Left>, Error> {
        let Order { leave, leave_selected, reason, .. } = self.order;
        if leave.is_empty() && leave_selected.is_empty() {
            return Ok(Vec::new());
        }
        let (earlier, mut entries) = (&self.recorded[owner], Vec::new());
        for branch in self.branches.iter().filter(|branch| self.is_booked_for(owner, branch)) {
            let earlier = &without(earlier, &self.inherited(branch));
            for old in entries_and_plans(&branch.groups) {
                let old = old?;
                let is_meant = |lost: &Lost| !is_plan(&old) || leave.contains(&lost.name);
                let lost = Some(Lost::from(&old)).filter(is_meant);
                entries.extend(lost.filter(|lost| self.flags.add_to(earlier, lost)));
            }
        }
        let mut decisions = self.flags.decisions(&entries, reason);
        let inherited = inherited_decisions(&self.all[owner], self.branches, u64::MAX);
        decisions.iter_mut().for_each(|new| tell_apart(new, &inherited));
        let is_new = |name: &String| {
            leave.iter().any(|pattern| names_change(pattern, name))
                && !earlier.iter().any(|left| left.entries.contains(name))
        };
        let entries = Vec::from_iter(self.changes(owner).map(|change| change.name()).filter(is_new));
        if !entries.is_empty() {
            decisions.push(Left { entries, reason: reason.clone(), ..Default::default() });
        }
        Ok(decisions)
    }

    fn inherited(&self, branch: &Replayed<'_>) -> Vec<Left> {
        inherited_decisions(&self.all[branch.source.owner], self.branches, branch.source.epoch.number)
    }

    /// All decisions about a history.
    fn left(&self, owner: usize) -> Vec<Left> {
        let mut all = self.recorded[owner].clone();
        // Release 0.4.0 has recorded patterns without a time.
        for left in all.iter_mut().filter(|left| left.through_us == 0) {
            left.entries.retain(|text| !(text.ends_with('*') && self.order.accept.contains(text)));
        }
        all.retain(|left| !left.entries.is_empty() && !self.added[owner].contains(left));
        all.extend(self.added[owner].iter().cloned());
        all
    }

    /// Whether the entries of a branch are booked for the history `owner`. What cannot be read of that history may have been salvaged from
    /// an earlier one. With fewer disks than then, entries that nobody acknowledged would look possible.
    fn is_booked_for(&self, owner: usize, branch: &Replayed<'_>) -> bool {
        let (of, has_gaps) = (branch.source.owner, !self.coverages[owner].report.gaps.is_empty());
        of == owner || of < owner && has_gaps && self.all[of].was_booked() && self.has_earlier_directories(of)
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

    /// Whether a later disaster has lost a decision about this history. What that leaves out may have been booked since.
    fn has_lost_decisions(&self, owner: usize) -> bool {
        let history = &self.all[owner];
        history.is_tracked && left_out(history, self.branches).len() > history.report().left.len()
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

    /// What was read of a history, and the decisions about it.
    fn report_of(&self, owner: usize) -> v1::SalvageReport {
        let mut report = self.coverages[owner].report.clone();
        report
            .sources
            .extend(self.unreadable.iter().filter(|(of, _)| *of == owner).map(|(_, name)| name.clone()));
        report.sources.extend(self.order.has_backup.then(|| BACKUP.to_owned()));
        report.gaps.truncate(REPORTED_MAX);
        report.left = self.left(owner);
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
        let owners = BTreeSet::from([owner, branch.source.owner]);
        Decisions {
            rebook: self.order.rebook,
            flags: self.flags.clone(),
            leave: owners.into_iter().flat_map(|owner| self.left(owner)).collect(),
            of_earlier: if branch.source.owner == owner {
                Vec::new()
            } else {
                self.left(branch.source.owner)
            },
            inherited: self.inherited(branch),
            is_dropped: self.all[branch.source.owner].has_target() && !self.order.after_target,
            ..Default::default()
        }
    }

    async fn record(&self, owner: usize, report: &v1::SalvageReport) -> Result<v1::AbandonedHistory, Error> {
        let id = self.all[owner].stored.id.clone();
        let newest_id = self.all.last().map(|newest| newest.stored.id.clone()).unwrap_or_default();
        let request = v1::RecordSalvageRequest {
            id,
            report: Some(report.clone()),
            newest_id,
            operator: self.order.operator.clone(),
            decisions_read: self.checksums[owner],
        };
        Ok(self.client.record_salvage(request).await?)
    }

    /// Records all known ends of a history and the decisions about it, in a report that has read nothing new and so keeps the history open.
    async fn open_again(&self, owner: usize, pending: u64) -> Result<(), Error> {
        let earlier = self.all[owner].report();
        let v1::SalvageReport { left, mut evidence, .. } = self.report_of(owner);
        evidence.get_or_insert_default().read = earlier.evidence.clone().unwrap_or_default().read;
        let is_decided = !self.added[owner].is_empty();
        let gap = if is_decided {
            "a --leave has not been carried out yet"
        } else {
            "new evidence has not been salvaged yet"
        };
        let (gaps, pending) = (vec![gap.to_owned()], pending.max(earlier.pending).max(is_decided.into()));
        let first_pending = earlier.first_pending.iter().filter(|it| was_passed_over(it)).cloned().collect();
        let mut report =
            v1::SalvageReport { gaps, pending, first_pending, left, evidence, ..Default::default() };
        if is_decided {
            // Only a run with these sources can carry it out.
            self.set_reached_ends(owner, &mut report, EndState::Open);
        }
        self.record(owner, &report).await.map(drop)
    }

    fn set_reached_ends(&self, owner: usize, report: &mut v1::SalvageReport, state: EndState) {
        let ends = report.evidence.iter_mut().flat_map(|evidence| &mut evidence.ends);
        ends.filter(|end| self.coverages[owner].reached.contains(end)).for_each(|end| end.set_state(state));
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
        &mut self,
        owner: usize,
        held_back: &mut HeldBack,
        output: &mut dyn Output,
    ) -> Result<bool, Error> {
        let history = &self.all[owner];
        let overlooked = self.overlooked(owner).await?;
        self.read_decisions().await?;
        if history.is_tracked && !overlooked.is_empty() {
            self.open_again(owner, overlooked.len() as u64).await?;
        }
        let has_no_evidence =
            history.stored.state() == State::Salvaged && history.report().evidence.is_none();
        let has_asked = history.report().first_pending.iter().any(was_passed_over);
        let doubts_possible = has_asked
            || has_no_evidence && overlooked.iter().all(|entry| entry.evidence != Evidence::Acknowledged);
        let (mut tally, of_later) = (Tally::default(), held_back.clone());
        loop {
            for change in self.compare_changes(owner, &mut tally).await? {
                output.tell(Event::LostChange(change))?;
            }
            self.book_entries(owner, doubts_possible, held_back, &mut tally, output).await?;
            if !self.read_decisions().await? {
                break;
            }
            let Tally { booked, tombstones, created, .. } = tally;
            tally = Tally { booked, tombstones, created, ..Tally::default() };
            held_back.clone_from(&of_later);
        }

        let mut report = self.report_after(owner, &tally);
        let mut after = history.clone();
        let mut has_fewer_sources = false;
        if history.is_tracked {
            if overlooked.is_empty() && self.keeps_verdict(owner, &report) {
                report = with_earlier_verdict(history, report);
            } else if self.has_missed_decisions(owner, &report) {
                has_fewer_sources = true;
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
        // A reader may keep this waiting, so it comes after the report.
        output.tell(Event::Booked(&tally))?;
        if has_fewer_sources {
            output.tell(Event::FewerSources(&history.report().sources))?;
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
        let decisions = self.left(owner);
        let leave = || decisions.iter().flat_map(|left| &left.entries);
        // Without a record of the history, no decision could be kept. Its changes are only listed.
        for change in self.changes(owner).filter(|_| self.all[owner].is_tracked) {
            match change.pending(self.client).await? {
                Some(pending) if leave().any(|pattern| names_change(pattern, &pending.entry)) => {
                    tally.left.push(pending.entry)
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
        for branch in self.branches.iter().filter(|branch| self.is_booked_for(owner, branch)) {
            let decisions =
                Decisions { doubts_possible, held_back: held_back.clone(), ..self.decisions(owner, branch) };
            book(self.client, &branch.groups, &decisions, tally, output).await?;
            let pending = tally.undecided.iter().chain(&tally.waiting).map(|pending| &pending.entry);
            held_back.extend(pending.chain(&tally.left).filter_map(|name| transaction_named(name)));
        }
        Ok(())
    }

    /// The report with this run's counts and decisions.
    fn report_after(&self, owner: usize, tally: &Tally) -> v1::SalvageReport {
        let mut report = self.report_of(owner);
        let in_old_logs = left_in_old_logs(&self.all[owner], self.branches);
        for mut left in std::mem::take(&mut report.left) {
            let is_in_old_log = in_old_logs.iter().any(|lost| is_same_decision(lost, &left));
            for accepted in &tally.accepted {
                // A lost tombstone has the name of its entry, and stays left out.
                if self.flags.accepts_by_name(&accepted.name) && tally.left.contains(&accepted.name) {
                    spare(&mut left, accepted);
                } else {
                    self.flags.amend(&mut left, accepted, is_in_old_log);
                }
            }
            if !left.entries.is_empty() && !report.left.contains(&left) {
                report.left.push(left);
            }
        }
        report.present = tally.present;
        report.pending = (tally.undecided.len() + tally.waiting.len()) as u64;
        report.first_pending = tally.undecided.iter().take(REPORTED_MAX).cloned().collect();
        let state = if report.pending == 0 { EndState::Salvaged } else { EndState::Open };
        self.set_reached_ends(owner, &mut report, state);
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
