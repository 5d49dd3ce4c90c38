//! What a salvage tells its user while it runs.

use tercet_clearing::describe_refusal;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use super::changes::Change;
use super::sources::Replayed;
use super::tally::Tally;
use crate::abandoned::Abandoned;
use crate::error::Error;
use crate::salvaged::Salvaged;

pub enum Event<'a> {
    /// The logs of an epoch, or of one of its branches, have been replayed.
    Replayed(&'a Replayed<'a>),
    /// The list may lack entries, because these sources are cut short or stale.
    Incomplete(&'a [String]),
    /// One line of the list.
    Listed { entry: &'a v1::Entry, salvaged: &'a Salvaged, text: &'a str },
    /// A stage of a settlement or a seal is missing. It gets no line.
    LostStep { journal: &'a str, key: &'a str },
    /// A lost change to the cluster needs a decision.
    LostChange(Change<'a>),
    /// The cluster has recorded what the order leaves out, so that holds even if the run ends here.
    Decided,
    /// All entries of a history that need no decision are booked.
    Booked(&'a Tally),
    /// An earlier run has found undecided entries in these sources, and this run lacks some of them.
    FewerSources(&'a [String]),
    /// The cluster has the report on a history. `is_done`: nothing is left to do about it.
    Reported { history: &'a Abandoned, report: &'a v1::SalvageReport, tally: &'a Tally, is_done: bool },
}

/// Receives the events. An error ends the salvage.
pub trait Output {
    fn tell(&mut self, event: Event<'_>) -> Result<(), Error>;

    /// A refusal of the cluster, with what the user can do about it.
    fn describe(&self, refusal: &Refusal) -> String {
        describe_refusal(refusal)
    }
}
