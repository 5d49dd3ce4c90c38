//! Computes what remains after a loss, by simulating it on the voters with the definition of the classes.
//!
//! Invariant: there are no separate formulas. Whether a class can be reached, and what could be lost with it, is decided by the
//! same function that the gate uses.

use std::collections::BTreeSet;

use super::{Class, Voter, majority, satisfies};

/// A voter with its rank for leading a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ranked {
    /// The voter.
    pub voter: Voter,
    /// Its zone's rank in the group; 1 is the most preferred.
    pub preference: u32,
}

/// What remains of one class.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ClassOutlook {
    /// Whether entries of the class can be acknowledged.
    pub reachable: bool,
    /// Whether every entry that was acknowledged as this class is on a remaining voter, whichever voters acknowledged it: RPO 0.
    pub kept: bool,
    /// The round trip that an acknowledgement needs, in milliseconds: from the leader to the farthest voter that it waits for. None
    /// if the class cannot be reached or there is no leader.
    pub round_trip_ms: Option<f64>,
}

/// What remains after a loss.
#[derive(Debug, Clone, PartialEq)]
pub struct Outlook {
    /// The number of remaining voters.
    pub voters_left: usize,
    /// The number of all voters.
    pub voters: usize,
    /// Whether the remaining voters can elect a leader and commit.
    pub quorum: bool,
    /// The zone that would lead, and its voters. None without a quorum.
    pub leader: Option<(String, Vec<u64>)>,
    /// Class `city`.
    pub city: ClassOutlook,
    /// Class `geo`.
    pub geo: ClassOutlook,
}

impl Outlook {
    /// The outlook for a class.
    #[must_use]
    pub const fn of(&self, class: Class) -> &ClassOutlook {
        match class {
            Class::City => &self.city,
            Class::Geo => &self.geo,
        }
    }
}

/// Computes what remains when the nodes in `lost` are lost. `rtt_ms` returns the round trip between two zones.
#[must_use]
pub fn outlook(
    ranked: &[Ranked],
    lost: &BTreeSet<u64>,
    rtt_ms: impl Fn(&str, &str) -> Option<f64>,
) -> Outlook {
    let voters: Vec<Voter> = ranked.iter().map(|ranked| ranked.voter.clone()).collect();
    let (gone, left): (Vec<&Ranked>, Vec<&Ranked>) =
        ranked.iter().partition(|ranked| lost.contains(&ranked.voter.node_id));
    let gone: Vec<&Voter> = gone.into_iter().map(|ranked| &ranked.voter).collect();
    let quorum = left.len() >= majority(&voters);
    let leader = leader_of(&left).filter(|_| quorum);
    let left: Vec<&Voter> = left.into_iter().map(|ranked| &ranked.voter).collect();
    let class = |class| {
        let from = leader.as_ref().map(|(zone, _)| zone.as_str());
        let round_trip_ms = from.and_then(|zone| round_trip(class, &voters, &left, zone, &rtt_ms));
        ClassOutlook {
            reachable: quorum && satisfies(class, &voters, &left),
            // Any set of voters that satisfies the class includes a remaining one, unless the lost voters alone satisfy the class.
            kept: !satisfies(class, &voters, &gone),
            round_trip_ms,
        }
    };
    let (city, geo) = (class(Class::City), class(Class::Geo));
    Outlook { voters_left: left.len(), voters: voters.len(), quorum, leader, city, geo }
}

/// The most preferred zone with a remaining voter, and its remaining voters.
fn leader_of(left: &[&Ranked]) -> Option<(String, Vec<u64>)> {
    let best = left.iter().min_by_key(|ranked| ranked.preference)?;
    let zone = &best.voter.zone;
    let nodes = left.iter().filter(|ranked| ranked.voter.zone == *zone).map(|ranked| ranked.voter.node_id);
    Some((zone.clone(), nodes.collect()))
}

/// The nearest voters in `left` that together satisfy the class, seen from zone `from`: the round trip to the farthest of them.
fn round_trip(
    class: Class,
    voters: &[Voter],
    left: &[&Voter],
    from: &str,
    rtt_ms: impl Fn(&str, &str) -> Option<f64>,
) -> Option<f64> {
    let mut nearest_first: Vec<(f64, &Voter)> = left
        .iter()
        .filter_map(|voter| Some((if voter.zone == from { 0.0 } else { rtt_ms(from, &voter.zone)? }, *voter)))
        .collect();
    nearest_first.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    let mut holding = Vec::new();
    nearest_first.into_iter().find_map(|(ms, voter)| {
        holding.push(voter);
        satisfies(class, voters, &holding).then_some(ms)
    })
}
