//! The voters and their places, against which the placement of an entry is checked.
//!
//! Invariant: an acknowledgement is checked against voters that were in force at some time between its request and itself; the
//! sites are those of the topology, even if all voters of one have left.

use std::collections::{BTreeMap, BTreeSet};

use tercet_ledger::placement::{Class, Voter};
use tercet_storage::LogPoint;
use tokio::time::Instant;

use crate::sim::disk::PacedDisk;

/// Sets of voters, and since when leaders have used them.
pub(super) struct Electorates {
    places: BTreeMap<u64, Voter>,
    /// Sites of the nodes that vote from the beginning.
    pub(super) sites: BTreeSet<String>,
    named: Vec<(Instant, BTreeSet<u64>)>,
    /// Since when the remote site is alone: a majority of the voters is enough then.
    alone: Option<Instant>,
}

impl Electorates {
    pub(super) fn new(places: &[Voter], voters: BTreeSet<u64>) -> Self {
        let places: BTreeMap<u64, Voter> =
            places.iter().map(|place| (place.node_id, place.clone())).collect();
        let sites =
            voters.iter().filter_map(|node| places.get(node)).map(|place| place.site.clone()).collect();
        Self { places, sites, named: vec![(Instant::now(), voters)], alone: None }
    }

    /// When the first voters came into force.
    pub(super) fn began(&self) -> Instant {
        self.named.first().map_or_else(Instant::now, |(at, _)| *at)
    }

    /// A leader counts these voters.
    pub(super) fn named(&mut self, voters: &BTreeSet<u64>) {
        if !voters.is_empty() && self.named.last().is_none_or(|(_, last)| last != voters) {
            self.named.push((Instant::now(), voters.clone()));
        }
    }

    /// These nodes go on alone.
    pub(super) fn take_over(&mut self, survivors: &BTreeSet<u64>) {
        self.alone = Some(Instant::now());
        self.named(survivors);
    }

    /// Entries need the zones of their class again.
    pub(super) fn needs_all_zones(&mut self) {
        self.alone = None;
    }

    pub(super) fn place(&self, node: u64) -> Option<&Voter> {
        self.places.get(&node)
    }

    pub(super) fn in_zone<'e>(&'e self, zone: &'e str) -> impl Iterator<Item = u64> + 'e {
        self.places.values().filter(move |place| place.zone == zone).map(|place| place.node_id)
    }

    /// The zones of these nodes.
    pub(super) fn zones_of(&self, nodes: &BTreeSet<u64>) -> BTreeSet<&str> {
        nodes.iter().filter_map(|node| Some(self.place(*node)?.zone.as_str())).collect()
    }

    /// Whether an entry on these nodes is placed as `class` demands, for any set of voters that was in force since `begun`.
    pub(super) fn is_placed(&self, class: Class, holders: &BTreeSet<u64>, begun: Instant) -> bool {
        let ended = self.named.iter().skip(1).map(|(from, _)| Some(*from)).chain([None]);
        let in_force =
            self.named.iter().zip(ended).filter(|(_, ended)| ended.is_none_or(|ended| ended >= begun));
        in_force.into_iter().any(|((since, voters), _)| {
            let is_alone = self.alone.is_some_and(|alone| *since >= alone);
            if is_alone { is_majority(voters, holders) } else { self.satisfies(class, voters, holders) }
        })
    }

    /// Whether these voters place an entry on `holders` as `class` demands, with no zone given up.
    pub(super) fn satisfies(&self, class: Class, voters: &BTreeSet<u64>, holders: &BTreeSet<u64>) -> bool {
        let holding: Vec<&Voter> =
            voters.intersection(holders).filter_map(|node| self.places.get(node)).collect();
        let zones: BTreeSet<&str> = holding.iter().map(|place| place.zone.as_str()).collect();
        let has = |site: &String| holding.iter().any(|place| place.site == *site);
        let is_city = is_majority(voters, holders) && zones.len() >= 2;
        is_city && (class == Class::City || self.sites.iter().all(has))
    }
}

fn is_majority(voters: &BTreeSet<u64>, holders: &BTreeSet<u64>) -> bool {
    voters.intersection(holders).count() > voters.len() / 2
}

/// The nodes on whose disks the entry is durable, or was until rot destroyed it. Entries that a wiped node held count for requests
/// that began before it came back.
pub(super) fn holders(point: LogPoint, disks: &Disks, begun: Instant) -> BTreeSet<u64> {
    let holds = |disk: &PacedDisk| disk.durable(|durable| durable.once_held(point.term, point.index));
    let now = disks.now.iter().filter(|(_, disk)| holds(disk)).map(|(node, _)| *node);
    let former =
        disks.wiped.iter().filter(|(_, at, disk)| *at >= begun && holds(disk)).map(|(node, ..)| *node);
    now.chain(former).collect()
}

/// All disks.
#[derive(Default)]
pub(super) struct Disks {
    /// The current disk of each node.
    pub(super) now: BTreeMap<u64, PacedDisk>,
    /// The former disks of wiped nodes, and when each node came back without its data.
    pub(super) wiped: Vec<(u64, Instant, PacedDisk)>,
}
