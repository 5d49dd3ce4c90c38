//! What the old disks prove about an entry. Pure.
//!
//! Invariant: an entry counts as not acknowledged only if its acknowledgement was impossible; whatever nobody has seen may have
//! been.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::placement::{Class, Voter, Watermarks, majority_mark, watermark};

/// How certain it is that a client has a receipt for an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    /// A leader has stated that the entry was placed as its class demands.
    Acknowledged,
    /// The disks that hold it, or may have held it, would have been enough for its class.
    Possible,
    /// They would not.
    NotAcknowledged,
    /// The ledger refused it.
    Refused,
}

/// What is known of the voters that may have held the entries of a group.
#[derive(Debug, Default, Clone)]
pub(super) struct Holders {
    /// Each set of voters that was in force behind the position. Empty: nobody knows.
    pub(super) electorates: Vec<BTreeSet<u64>>,
    /// Where the voters are.
    pub(super) places: Vec<Voter>,
    /// The index through which each voter can have held this log. Absent: nobody has seen its disk.
    pub(super) held: BTreeMap<u64, u64>,
    /// Whether class `geo` was acknowledged as `city` at any time behind the position.
    pub(super) was_degraded: bool,
    /// Whether a majority was enough, because an earlier takeover had given up zones.
    pub(super) was_alone: bool,
}

impl Holders {
    /// Up to which index entries of each class can have been acknowledged.
    pub(super) fn possible(&self) -> Watermarks {
        let alone = if self.was_alone { self.reached(majority_mark) } else { 0 };
        let city = self.reached(|voters, held| watermark(Class::City, voters, held));
        // Disks that are enough for `city` by themselves may hold a regime record that nobody has seen.
        let geo = if self.was_degraded || city == u64::MAX {
            city
        } else {
            self.reached(|voters, held| watermark(Class::Geo, voters, held))
        };
        Watermarks { city, geo }.max(Watermarks { city: alone, geo: alone })
    }

    /// The highest index that `mark` gives for any of the electorates.
    fn reached(&self, mark: impl Fn(&[Voter], &BTreeMap<u64, u64>) -> u64) -> u64 {
        let of = |electorate: &BTreeSet<u64>| {
            let is_in = |voter: &&Voter| electorate.contains(&voter.node_id);
            let voters: Vec<Voter> = self.places.iter().filter(is_in).cloned().collect();
            let held = |node: &u64| (*node, self.held.get(node).copied().unwrap_or(u64::MAX));
            let is_known = !voters.is_empty() && voters.len() == electorate.len();
            if is_known { mark(&voters, &electorate.iter().map(held).collect()) } else { u64::MAX }
        };
        self.electorates.iter().map(of).max().unwrap_or(u64::MAX)
    }
}

/// What is proven about the entry at an index of the log.
pub(super) fn evidence(class: Class, index: u64, acknowledged: Watermarks, possible: Watermarks) -> Evidence {
    if index <= acknowledged.of(class) {
        Evidence::Acknowledged
    } else if index <= possible.of(class) {
        Evidence::Possible
    } else {
        Evidence::NotAcknowledged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEN_ALL: [(u64, u64); 5] = [(1, 90), (2, 80), (3, 70), (4, 60), (5, 50)];

    /// Five voters in zones a, a, b, b, c; c is the remote site, which went on from entry 50.
    fn holders(held: &[(u64, u64)]) -> Holders {
        let places = [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c")];
        let site = |zone: &str| if zone == "c" { "west" } else { "east" };
        Holders {
            electorates: vec![(1..=5).collect()],
            places: places.iter().map(|(id, zone)| Voter::new(*id, *zone, site(zone))).collect(),
            held: held.iter().copied().collect(),
            ..Holders::default()
        }
    }

    #[test]
    fn what_can_have_been_acknowledged_follows_from_the_disks() {
        let (all, unknown) = (holders(&SEEN_ALL), u64::MAX);
        // what is known, up to where city and geo can have been acknowledged
        let rows = [
            ("every disk was seen", holders(&SEEN_ALL), 70, 50),
            ("one was not: it may have held everything", holders(&SEEN_ALL[1..]), 70, 50),
            ("two were not", holders(&SEEN_ALL[2..]), 70, 50),
            ("two were not, in both zones", holders(&[(1, 90), (3, 70), (5, 50)]), 90, 50),
            (
                "three were not: they were enough by themselves",
                holders(&[(1, 90), (5, 50)]),
                unknown,
                unknown,
            ),
            ("both of a are far ahead", holders(&[(1, 90), (2, 90), (3, 40), (4, 40), (5, 50)]), 50, 50),
            ("geo was degraded", Holders { was_degraded: true, ..holders(&SEEN_ALL) }, 70, 70),
            (
                "a voter has no known place",
                Holders { places: all.places[1..].to_vec(), ..all },
                unknown,
                unknown,
            ),
            (
                "no membership was found",
                Holders { electorates: vec![], ..holders(&SEEN_ALL) },
                unknown,
                unknown,
            ),
            (
                "alone, two of one zone were enough",
                Holders { electorates: vec![[1, 2].into()], was_alone: true, ..holders(&SEEN_ALL) },
                80,
                80,
            ),
            (
                "a voter has left",
                Holders { electorates: vec![(1..=5).collect(), [1, 2, 3].into()], ..holders(&SEEN_ALL) },
                70,
                70,
            ),
        ];
        for (what, holders, city, geo) in rows {
            assert_eq!(holders.possible(), Watermarks { city, geo }, "{what}");
        }
    }

    #[test]
    fn evidence_is_never_stronger_than_the_watermarks() {
        let (acknowledged, possible) = (Watermarks { city: 60, geo: 40 }, Watermarks { city: 70, geo: 50 });
        let rows = [
            (Class::City, 60, Evidence::Acknowledged),
            (Class::City, 61, Evidence::Possible),
            (Class::City, 71, Evidence::NotAcknowledged),
            (Class::Geo, 40, Evidence::Acknowledged),
            (Class::Geo, 50, Evidence::Possible),
            (Class::Geo, 60, Evidence::NotAcknowledged),
        ];
        for (class, index, expected) in rows {
            assert_eq!(evidence(class, index, acknowledged, possible), expected, "{class} {index}");
        }
    }
}
