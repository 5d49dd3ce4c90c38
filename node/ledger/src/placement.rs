//! Placement: computes up to which index the log is flushed wherever a durability class demands it. Pure: no clock, no I/O.
//!
//! Commit and acknowledgement are two events. Raft commits an entry on a majority. The client gets its receipt when the placement
//! gate finds the entry flushed everywhere that its class demands.
//!
//! Invariants:
//! - A watermark covers only entries that are committed for good: it passes an index only if the leader wrote the entry there in
//!   its own term (Raft's commit rule). So it never has to decrease, whichever node leads next.
//! - Acknowledgements count only for one leader's term, and only increase within it.
//! - Only voters count.
//!
//! | class | holds when flushed on a majority of the voters and ... |
//! |---|---|
//! | `city` | in at least two zones (unreachable while all voters are in one zone) |
//! | `geo` | on at least one voter in every site |

mod acks;
mod agreement;
mod clocks;
mod contact;
mod electorate;
mod exposure;
mod gate;
mod journal_class;
mod lag;
mod leadership;
mod links;
mod membership;
mod outlook;
mod queue;
mod regime;
mod spare;
mod standing;
#[cfg(test)]
mod tests;
mod watermarks;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use tercet_proto::v1::DurabilityClass;

pub use acks::Acks;
pub use agreement::{Agreement, Answered, Held, agreement, who_agrees};
pub use clocks::{CLOCK_OFF, CLOCK_WARN, Clocks, Offset, Reading, Readings};
pub use contact::{ContactWatch, Told};
pub use electorate::Electorate;
pub use exposure::{Exposure, Missing, Now, exposure};
pub use gate::{
    Gate, GoneBack, Lacking, LogEnd, Moment, ProofPart, Release, Released, Remembered, TermStart,
};
pub use journal_class::JournalClass;
pub use lag::Lag;
pub use leadership::{Candidate, LeadershipPolicy, better_leader, refuge};
pub use links::electable;
pub use membership::{
    Weaker, bears_any_zone, fatal_zones, geo_sites, held_in_its_site_without, keeps_majority, keeps_placement,
};
pub use outlook::{ClassOutlook, Outlook, Ranked, outlook};
pub use queue::ReplyQueue;
pub use regime::{Budget, Change, Cost, Policy, RegimeClock, RegimeWatch, Seen};
pub use spare::{is_spare, stands_for_its_site};
pub use standing::{Rival, Situation, StandingPolicy, Step};
pub use watermarks::{Placed, Watermarks};

/// Where an entry must be flushed before it is acknowledged. `Geo` is the stronger class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// A majority of voters in at least two zones.
    City,
    /// A majority of voters and at least one voter in every site.
    Geo,
}

impl Class {
    /// All classes, the weaker one first.
    pub const ALL: [Self; 2] = [Self::City, Self::Geo];

    /// The class's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::City => "city",
            Self::Geo => "geo",
        }
    }

    /// The class of a request to a journal whose default is `default`. Never weaker than the default.
    #[must_use]
    pub fn of_request(asked: DurabilityClass, default: Self) -> Self {
        match asked {
            DurabilityClass::Unspecified => default,
            DurabilityClass::City => default.max(Self::City),
            DurabilityClass::Geo => default.max(Self::Geo),
        }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<DurabilityClass> for Class {
    /// Unspecified is `city`, the weakest.
    fn from(class: DurabilityClass) -> Self {
        match class {
            DurabilityClass::Unspecified | DurabilityClass::City => Self::City,
            DurabilityClass::Geo => Self::Geo,
        }
    }
}

impl From<Class> for DurabilityClass {
    fn from(class: Class) -> Self {
        match class {
            Class::City => Self::City,
            Class::Geo => Self::Geo,
        }
    }
}

/// A voter and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// Its node id.
    pub node_id: u64,
    /// The zone's name.
    pub zone: String,
    /// The name of the zone's site.
    pub site: String,
}

impl Voter {
    /// Makes a voter.
    pub fn new(node_id: u64, zone: impl Into<String>, site: impl Into<String>) -> Self {
        Self { node_id, zone: zone.into(), site: site.into() }
    }
}

/// The highest index that is flushed wherever `class` demands; 0: none. `acked` holds, for each node, the index through which its
/// log is flushed and equal to the leader's.
///
/// The result is always one of the acknowledged indexes. So the function adds the voters in descending order of their index until
/// those so far satisfy the class.
#[must_use]
pub fn watermark(class: Class, voters: &[Voter], acked: &BTreeMap<u64, u64>) -> u64 {
    let mut best_first: Vec<(u64, &Voter)> = voters
        .iter()
        .filter_map(|voter| acked.get(&voter.node_id).map(|index| (*index, voter)))
        .filter(|(index, _)| *index > 0)
        .collect();
    best_first.sort_by_key(|(index, _)| std::cmp::Reverse(*index));
    let mut holding = Vec::with_capacity(best_first.len());
    for (index, voter) in best_first {
        holding.push(voter);
        if satisfies(class, voters, &holding) {
            return index;
        }
    }
    0
}

/// The highest index that a majority of the voters holds, whatever their locations; 0: none.
#[must_use]
pub fn majority_mark(voters: &[Voter], acked: &BTreeMap<u64, u64>) -> u64 {
    let mut held: Vec<u64> =
        voters.iter().map(|voter| acked.get(&voter.node_id).copied().unwrap_or(0)).collect();
    held.sort_unstable_by_key(|index| std::cmp::Reverse(*index));
    held.get(majority(voters) - 1).copied().unwrap_or(0)
}

/// Whether an entry that is flushed on the nodes `holding` is placed as `class` demands.
fn satisfies(class: Class, voters: &[Voter], holding: &[&Voter]) -> bool {
    holding.len() >= majority(voters) && missing_places(class, voters, holding).is_none()
}

fn majority(voters: &[Voter]) -> usize {
    voters.len() / 2 + 1
}

/// Describes which places the class demands besides a majority, and `holding` lacks.
fn missing_places(class: Class, voters: &[Voter], holding: &[&Voter]) -> Option<String> {
    let lost: Vec<&str> = in_order(voters.iter().map(|voter| voter.site.as_str()))
        .into_iter()
        .filter(|site| class == Class::Geo && !holding.iter().any(|voter| voter.site == *site))
        .collect();
    if !lost.is_empty() {
        return Some(format!("a voter in site {}", lost.join(" and in site ")));
    }
    // Checked even if all voters are in one zone: then no entry can be in two.
    match in_order(holding.iter().map(|voter| voter.zone.as_str())).as_slice() {
        [] => Some("two zones".to_owned()),
        [only] => Some(format!("a second zone besides {only}")),
        _ => None,
    }
}

/// Removes duplicates, and keeps the order of first appearance.
fn in_order<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = Vec::new();
    for name in names {
        if !seen.contains(&name) {
            seen.push(name);
        }
    }
    seen
}

/// Like [`reachable`], but without the explanation, because every request calls it. `is_in_contact` includes the leader itself.
#[must_use]
pub fn is_reachable(class: Class, voters: &[Voter], is_in_contact: impl Fn(u64) -> bool) -> bool {
    let holding = || voters.iter().filter(|voter| is_in_contact(voter.node_id));
    let first = holding().next();
    let spans_zones = first.is_some_and(|first| holding().any(|voter| voter.zone != first.zone));
    let spans_sites = || voters.iter().all(|voter| holding().any(|other| other.site == voter.site));
    holding().count() >= majority(voters) && spans_zones && (class == Class::City || spans_sites())
}

/// Whether `class` can be reached with the voters that are in contact, including the leader itself.
///
/// # Errors
/// What is missing, for PLACEMENT_UNREACHABLE.
pub fn reachable(class: Class, voters: &[Voter], in_contact: &BTreeSet<u64>) -> Result<(), String> {
    let holding: Vec<&Voter> = voters.iter().filter(|voter| in_contact.contains(&voter.node_id)).collect();
    let mut missing = Vec::new();
    if holding.len() < majority(voters) {
        missing.push(format!(
            "{} of {} voters in contact, {} needed",
            holding.len(),
            voters.len(),
            majority(voters)
        ));
    }
    if let Some(places) = missing_places(class, voters, &holding) {
        missing.push(format!("no contact with {places}"));
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!("class {class} cannot be reached: {}", missing.join("; ")))
}

/// The zones with a voter that is known to hold `index`, in the order of `voters`, which is the topology's.
#[must_use]
pub fn holders(voters: &[Voter], acked: &BTreeMap<u64, u64>, index: u64) -> Vec<String> {
    let holds = |voter: &&Voter| acked.get(&voter.node_id).is_some_and(|acked| *acked >= index);
    in_order(voters.iter().filter(holds).map(|voter| voter.zone.as_str()))
        .into_iter()
        .map(str::to_owned)
        .collect()
}
