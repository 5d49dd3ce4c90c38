//! Finds the entries that a takeover or a restore has left behind, and lists or books them.
//!
//! | file | purpose |
//! |---|---|
//! | `order`, `output` | what a salvage is told, and what it tells |
//! | `sources` | replays the logs of each epoch, and says whether they can lack entries |
//! | `present` | looks the lost entries up in the cluster |
//! | `outcome` | compares what the two histories have made of an entry (pure) |
//! | `sent` | finds what was settled, sealed or delivered without a receipt (pure) |
//! | `survey` | judges all lost entries, request by request |
//! | `list`, `forecast` | make lines for `tercet append`, and predict what the accounts will refuse |
//! | `decide`, `book`, `close` | what needs a decision (pure), the appends, and the report to the cluster |
//! | `repeat` | the commands for lost settlements and seals |
//!
//! [`tercet_replica::succession::salvage`] finds the entries in their logs.
//!
//! Invariants: no source is changed; a list appends nothing; an entry that was recorded as refused is listed only if it is booked now.

mod book;
mod close;
mod decide;
mod forecast;
mod list;
mod order;
mod outcome;
mod output;
mod present;
mod repeat;
mod sent;
mod sources;
mod survey;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tercet_ledger::placement::Voter;

pub use self::book::Tally;
pub use self::order::{Order, Scope};
pub use self::output::{Event, Output};
pub use self::present::ensure_shown;
pub use self::repeat::Repeat;
pub use self::sources::{Directory, Gap, Origin, Replayed, Resumed, Source, Sources};
use self::sources::{EpochLogs, by_epoch, left_out, takeovers};
use crate::abandoned::Abandoned;
use crate::control::Control;
use crate::error::Error;

/// One run. Its caller opens the sources that it wants, loads them, and then has their entries booked or listed.
pub struct Salvage<'a> {
    client: &'a dyn Control,
    order: &'a Order,
    all: &'a [Abandoned],
    /// The positions of the histories that are salvaged.
    chosen: BTreeSet<usize>,
    epochs: Vec<EpochLogs>,
}

impl<'a> Salvage<'a> {
    pub fn new(client: &'a dyn Control, order: &'a Order, all: &'a [Abandoned]) -> Result<Self, Error> {
        Ok(Self { client, order, all, chosen: choose(order, all)?, epochs: Vec::new() })
    }

    pub const fn chosen(&self) -> &BTreeSet<usize> {
        &self.chosen
    }

    /// Whether the directories of a history are read. A chosen history may have lost entries that were salvaged from an earlier one.
    pub fn wants(&self, owner: usize) -> bool {
        self.chosen.contains(&owner)
            || self.order.book && self.all[owner].was_booked() && self.chosen.last() > Some(&owner)
    }

    /// Whether the backup is read for a history. Only where disks were lost can it have been an earlier history's last source.
    pub fn wants_backup(&self, owner: usize) -> bool {
        let had_gaps = self.all[owner].stored.salvage.as_ref().is_some_and(|report| !report.gaps.is_empty());
        self.chosen.contains(&owner) || self.wants(owner) && had_gaps
    }

    pub fn has_sources_of(&self, owner: usize) -> bool {
        self.epochs.iter().any(|logs| logs.owner == owner)
    }

    pub fn load(&mut self, sources: Vec<Source>) {
        let Self { order, all, .. } = *self;
        let mut epochs = by_epoch(all, sources);
        let takes_any =
            |owner: usize| !(matches!(order.scope, Scope::Only(_)) || order.book && all[owner].is_tracked);
        epochs.retain(|logs| self.wants(logs.owner) || takes_any(logs.owner));
        self.chosen.extend(epochs.iter().map(|logs| logs.owner).filter(|owner| !all[*owner].is_tracked));
        epochs.sort_by_key(|logs| Reverse((logs.owner, logs.epoch.number)));
        for at in 0..epochs.len() {
            let EpochLogs { owner, epoch, .. } = epochs[at];
            let known = takeovers(all, owner, epochs.iter());
            epochs[at].seen = all[owner].seen_from(epoch, &known, &all[owner + 1..]);
            if order.book && !order.is_final {
                epochs[at].distrust_early_copies(&known);
            }
        }
        self.epochs = epochs;
    }

    async fn replay(
        &self,
        sources: &dyn Sources,
        output: &mut dyn Output,
    ) -> Result<Vec<Replayed<'_>>, Error> {
        let topology = self.client.topology().await?;
        let nodes = topology.nodes.into_iter().chain(topology.retired_nodes);
        let places: Vec<Voter> = nodes.map(|node| Voter::new(node.id, node.zone, node.site)).collect();
        let replayed =
            self.epochs.iter().map(|logs| logs.replay(&places, sources)).collect::<Result<Vec<_>, _>>()?;
        replayed.iter().try_for_each(|epoch| output.tell(Event::Replayed(epoch)))?;
        Ok(replayed)
    }

    /// Books what needs no decision, and returns the number of histories that are not finished. `unreadable` names the directories whose
    /// logs could not be read, each with its history.
    pub async fn book(
        &self,
        sources: &dyn Sources,
        unreadable: &[(usize, String)],
        output: &mut dyn Output,
    ) -> Result<u64, Error> {
        let Self { client, order, all, .. } = *self;
        assert!(order.book, "the sources were chosen for a list");
        let epochs = &self.replay(sources, output).await?;
        let chosen: Vec<usize> = self.chosen.iter().copied().collect();
        close::Run { client, order, all, epochs, unreadable }.book_all(&chosen, output).await
    }

    /// Lists the lost entries, and returns the commands that repeat lost settlements and seals.
    pub async fn list(&self, sources: &dyn Sources, output: &mut dyn Output) -> Result<Vec<Repeat>, Error> {
        let replayed = self.replay(sources, output).await?;
        let decided = |owner: usize| decide::Decisions {
            leave: left_out(self.all, owner, &replayed).into_iter().flat_map(|left| left.entries).collect(),
            is_dropped: self.all[owner].has_target() && !self.order.after_target,
            ..Default::default()
        };
        list::list(self.client, &replayed, &decided, output).await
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
