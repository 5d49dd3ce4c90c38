//! Finds the entries that a takeover or a restore has left behind, and lists or books them.
//!
//! | file | purpose |
//! |---|---|
//! | `order`, `output` | what a salvage is told, and what it tells |
//! | `selection` | names entries by their seqs or their file |
//! | `leave` | the decisions to leave entries out, as the cluster keeps them (pure) |
//! | `sources`, `forks`, `parting` | sort the logs by epoch and branch, replay them, and find where the cluster parts from them |
//! | `backup` | finds a backup's abandoned epochs, and makes a log of each |
//! | `coverage` | says whether the logs can lack entries, and what that verdict rests on |
//! | `changes` | compares lost changes of settings with the cluster |
//! | `present` | looks the lost entries up in the cluster |
//! | `outcome` | compares what the two histories have made of an entry (pure) |
//! | `sent` | finds what was settled, sealed, delivered or shown without a receipt (pure) |
//! | `deliveries` | finds the lost deliveries whose numbers were used again |
//! | `restrictions` | finds what a lost freeze or limit would have refused (pure) |
//! | `survey` | judges all lost entries, request by request |
//! | `list` | reports the entries, and books none |
//! | `decide`, `book`, `tally`, `close` | what needs a decision (pure), the appends, their result, and the report to the cluster |
//! | `tombstones` | uses up the keys of entries that must never be booked |
//! | `repeat` | when a lost step of clearing is repeated, and what a person does otherwise |
//!
//! [`tercet_datadir::salvage`] finds the entries in their logs.
//!
//! Invariants: no source is changed; a list appends nothing; an entry that was recorded as refused is listed only if it is booked now.

pub mod backup;
mod book;
mod changes;
mod close;
mod coverage;
mod decide;
mod deliveries;
mod forks;
mod leave;
mod list;
mod order;
mod outcome;
mod output;
mod parting;
mod present;
mod repeat;
mod restrictions;
mod selection;
mod sent;
mod sources;
mod survey;
mod tally;
mod tombstones;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tercet_ledger::old_ends::{End as _, is_proven_salvaged};
use tercet_ledger::placement::Voter;
use tercet_storage::LogPoint;

pub use self::changes::{Change, access_file};
use self::coverage::Coverage;
pub use self::leave::shown_entries;
pub use self::order::{Order, Scope};
pub use self::output::{Event, Output};
use self::present::Present;
pub use self::present::ensure_shown;
pub use self::selection::Selection;
use self::sources::{Branch, by_branch, left_out, takeovers};
pub use self::sources::{Directory, Gap, Origin, Replayed, Resumed, Source, Sources};
pub use self::tally::Tally;
use crate::abandoned::{Abandoned, AtHand};
use crate::control::Control;
use crate::error::Error;

/// One run. Its caller opens the sources that it wants, loads them, and then has their entries booked or listed.
pub struct Salvage<'a> {
    client: &'a dyn Control,
    order: &'a Order,
    all: &'a [Abandoned],
    /// The positions of the histories that are salvaged.
    chosen: BTreeSet<usize>,
    branches: Vec<Branch>,
}

impl<'a> Salvage<'a> {
    pub fn new(client: &'a dyn Control, order: &'a Order, all: &'a [Abandoned]) -> Result<Self, Error> {
        Ok(Self { client, order, all, chosen: choose(order, all)?, branches: Vec::new() })
    }

    /// Chooses a closed history, too, if this source may hold something that is not salvaged.
    pub fn consider(&mut self, source: &AtHand) {
        self.chosen.extend(self.may_hold_more(source).then_some(source.owner));
    }

    /// Whether [`Self::consider`] would choose the history of a source.
    pub fn may_hold_more(&self, AtHand { owner, end }: &AtHand) -> bool {
        let history = &self.all[*owner];
        let is_in_scope = match self.order.scope {
            Scope::All => history.is_tracked,
            Scope::Only(_) => false,
            Scope::Through(newest) => history.is_tracked && *owner <= newest,
        };
        // A directory under a known name may be a better copy, and a backup that ends early may hold another branch.
        let is_unchecked =
            self.order.book && history.was_booked() && !is_proven_salvaged(&history.stored, end);
        is_in_scope && (is_unchecked || history.has_not_seen(end))
    }

    pub const fn chosen(&self) -> &BTreeSet<usize> {
        &self.chosen
    }

    /// Whether the directories of a history are read. A chosen history may have lost entries that were salvaged from an earlier one, and a
    /// closed one may have those that the order names.
    pub fn wants(&self, owner: usize) -> bool {
        self.chosen.contains(&owner)
            || self.order.book && self.all[owner].was_booked() && self.chosen.last() > Some(&owner)
            || self.order.names_entries() && self.all[owner].is_tracked && self.order.scope.may_choose(owner)
    }

    /// Whether the backup is read for a history. Only where disks were lost can it have been an earlier history's last source.
    pub fn wants_backup(&self, owner: usize) -> bool {
        let had_gaps = self.all[owner].stored.salvage.as_ref().is_some_and(|report| !report.gaps.is_empty());
        self.chosen.contains(&owner) || self.wants(owner) && had_gaps
    }

    pub fn has_sources_of(&self, owner: usize) -> bool {
        self.branches.iter().any(|branch| branch.owner == owner)
    }

    pub fn load(&mut self, mut sources: Vec<Source>) {
        let Self { order, all, .. } = *self;
        for Source { owner, end, log, .. } in &mut sources {
            end.set_tail(all[*owner].tail_of(log, end.in_epoch()));
        }
        let mut branches = by_branch(all, sources);
        let takes_any =
            |owner: usize| !(matches!(order.scope, Scope::Only(_)) || order.book && all[owner].is_tracked);
        branches.retain(|branch| self.wants(branch.owner) || takes_any(branch.owner));
        self.chosen
            .extend(branches.iter().map(|branch| branch.owner).filter(|owner| !all[*owner].is_tracked));
        branches.sort_by_key(|branch| Reverse((branch.owner, branch.epoch.number)));
        for at in 0..branches.len() {
            let Branch { owner, epoch, .. } = branches[at];
            let known = takeovers(all, owner, branches.iter());
            branches[at].seen = all[owner].seen_from(epoch, &known, &all[owner + 1..]);
        }
        self.branches = branches;
    }

    /// Replays and judges all logs, and hands them to `work`.
    async fn with_replayed<T>(
        &mut self,
        sources: &dyn Sources,
        work: impl AsyncFnOnce(&[Replayed<'_>], &[Coverage]) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let topology = self.client.topology().await?;
        let nodes = topology.nodes.into_iter().chain(topology.retired_nodes);
        let places: Vec<Voter> = nodes.map(|node| Voter::new(node.id, node.zone, node.site)).collect();
        let present = Present::read(self.client).await?;
        loop {
            let mut replayed = self
                .branches
                .iter()
                .map(|branch| branch.replay(&places, sources))
                .collect::<Result<Vec<_>, _>>()?;
            let mut partings = Vec::new();
            for (at, branch) in replayed.iter().enumerate() {
                for group in &branch.groups {
                    partings.extend(
                        parting::early_parting(self.client, &present, group)
                            .await?
                            .map(|index| (at, group.group(), index)),
                    );
                }
            }
            if partings.is_empty() {
                let coverages: Vec<Coverage> = (0..self.all.len())
                    .map(|owner| coverage::judge(self.all, owner, self.order, &mut replayed))
                    .collect();
                return work(&replayed, &coverages).await;
            }
            drop(replayed);
            for (at, group, index) in partings {
                let branch = &mut self.branches[at];
                let start = &mut branch.seen.groups[group as usize];
                start.last = LogPoint { term: 0, index };
                start.committed = index;
                branch.parts_early = true;
            }
        }
    }

    /// Books what needs no decision, and returns the number of histories that are not finished. `unreadable` names the directories whose
    /// logs could not be read, each with its history.
    pub async fn book(
        &mut self,
        sources: &dyn Sources,
        unreadable: &[(usize, String)],
        output: &mut dyn Output,
    ) -> Result<u64, Error> {
        let Self { client, order, all, .. } = *self;
        assert!(order.book, "the sources were chosen for a list");
        let mut chosen = self.chosen.clone();
        let unfinished = self
            .with_replayed(sources, async |branches, coverages| {
                branches.iter().try_for_each(|branch| output.tell(Event::Replayed(branch)))?;
                let mut run = close::Run::new(client, order, all, (branches, coverages), unreadable);
                run.book_all(&mut chosen, output).await
            })
            .await;
        self.chosen = chosen;
        unfinished
    }

    /// The number of entries and changes in closed histories that [`Self::book`] would book or ask about. It changes nothing. An entry is not counted
    /// if its client has a receipt only in case that a survivor took over from an older copy: a statement covers that.
    pub async fn count_overlooked(&mut self, sources: &dyn Sources) -> Result<u64, Error> {
        let Self { client, order, all, .. } = *self;
        let chosen = self.chosen.clone();
        self.with_replayed(sources, async |branches, coverages| {
            let run = close::Run::new(client, order, all, (branches, coverages), &[]);
            let mut count = 0;
            for owner in chosen {
                count += run.overlooked(owner).await?.iter().filter(|entry| !entry.is_unlikely).count();
                count += run.count_overlooked_changes(owner).await?;
            }
            Ok(count as u64)
        })
        .await
    }

    /// Lists the lost entries.
    pub async fn list(&mut self, sources: &dyn Sources, output: &mut dyn Output) -> Result<(), Error> {
        let Self { client, order, all, .. } = *self;
        self.with_replayed(sources, async |branches, coverages| {
            branches.iter().try_for_each(|branch| output.tell(Event::Replayed(branch)))?;
            for evidence in coverages
                .iter()
                .flat_map(|coverage| &coverage.report.evidence)
                .filter(|evidence| !evidence.incomplete.is_empty())
            {
                output.tell(Event::Incomplete(&evidence.incomplete))?;
            }
            let decided = |owner: usize| decide::Decisions {
                leave: left_out(&all[owner], branches),
                is_dropped: all[owner].has_target() && !order.after_target,
                ..Default::default()
            };
            list::list(client, branches, &decided, output).await
        })
        .await
    }
}

/// The positions of the histories that an order asks for.
fn choose(order: &Order, all: &[Abandoned]) -> Result<BTreeSet<usize>, Error> {
    let newest = match &order.scope {
        Scope::Only(id) => {
            let found = all.iter().position(|history| history.stored.id == *id);
            return Ok([found.ok_or_else(|| Error::UnknownHistory(id.clone()))?].into());
        }
        Scope::Through(position) => *position,
        Scope::All => all.len().checked_sub(1).ok_or(Error::NothingAbandoned)?,
    };
    let mut chosen: BTreeSet<usize> = (0..=newest).filter(|at| all[*at].is_open()).collect();
    if !all[newest].is_tracked || !order.book && (order.scope != Scope::All || chosen.is_empty()) {
        chosen.insert(newest);
    }
    Ok(chosen)
}
