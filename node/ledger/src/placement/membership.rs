//! Checks whether a change of the voters keeps the placement.
//!
//! Invariants: a change is allowed only if the group can afterwards survive the loss of every zone and every node that it could
//! survive before, counting only voters in contact; a change that leaves no quorum in contact is never allowed, forced or not; a
//! voter leaves its site only when the other voters there hold what it alone may have made `geo`.

use std::collections::{BTreeMap, BTreeSet};

use super::{Class, Voter, majority, reachable};

/// Why a change of the voters is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Weaker {
    /// It would weaken the placement. It can be forced.
    Placement(String),
    /// Nothing could be committed afterwards.
    Quorum(String),
}

/// Whether the voters in contact, without those that are `lost`, can elect a leader and reach class `city`.
fn bear(voters: &[Voter], there: &BTreeSet<u64>, lost: impl Fn(&Voter) -> bool) -> bool {
    let left = voters.iter().filter(|voter| there.contains(&voter.node_id) && !lost(voter));
    reachable(Class::City, voters, &left.map(|voter| voter.node_id).collect()).is_ok()
}

/// The zones whose loss the voters in contact can survive.
fn borne<'v>(voters: &'v [Voter], there: &BTreeSet<u64>) -> BTreeSet<&'v str> {
    let zones: BTreeSet<&str> = voters.iter().map(|voter| voter.zone.as_str()).collect();
    zones.into_iter().filter(|zone| bear(voters, there, |voter| voter.zone == *zone)).collect()
}

/// The zones whose loss the voters in contact cannot survive.
#[must_use]
pub fn fatal_zones<'v>(voters: &'v [Voter], there: &BTreeSet<u64>) -> BTreeSet<&'v str> {
    let zones: BTreeSet<&str> = voters.iter().map(|voter| voter.zone.as_str()).collect();
    zones.difference(&borne(voters, there)).copied().collect()
}

/// Whether the voters in contact can survive the loss of any one zone.
#[must_use]
pub fn bears_any_zone(voters: &[Voter], there: &BTreeSet<u64>) -> bool {
    !voters.is_empty() && fatal_zones(voters, there).is_empty()
}

/// Checks whether the voters may change from `now` to `next`. `there` holds the nodes of both sets that are in contact.
///
/// # Errors
/// What would be weaker, as text.
pub fn keeps_placement(now: &[Voter], next: &[Voter], there: &BTreeSet<u64>) -> Result<(), Weaker> {
    let present = next.iter().filter(|voter| there.contains(&voter.node_id)).count();
    if present < majority(next) {
        let why =
            format!("{present} of {} voters would be in contact, {} are needed", next.len(), majority(next));
        return Err(Weaker::Quorum(why));
    }
    if reachable(Class::City, now, there).is_err() {
        // Nothing can be acknowledged now, so the change cannot weaken anything.
        return Ok(());
    }
    reachable(Class::City, next, there).map_err(Weaker::Placement)?;
    let after = borne(next, there);
    // The loss of a zone without voters has no effect.
    let has_voter = |zone: &&str| next.iter().any(|voter| voter.zone == *zone);
    let lost: Vec<&str> =
        borne(now, there).into_iter().filter(|zone| !after.contains(zone)).filter(has_voter).collect();
    // A zone that gets its first voters must not become one that the group cannot lose.
    let new: Vec<&str> = next
        .iter()
        .map(|voter| voter.zone.as_str())
        .filter(|zone| !now.iter().any(|voter| voter.zone == *zone) && !after.contains(zone))
        .collect();
    let mut fatal = lost;
    fatal.extend(new);
    fatal.dedup();
    if !fatal.is_empty() {
        let names = fatal.join(" or of zone ");
        return Err(Weaker::Placement(format!("the loss of zone {names} could not be borne any more")));
    }
    let alone = |voters: &[Voter], node: u64| bear(voters, there, |voter| voter.node_id == node);
    let mut stay = next.iter().filter(|voter| now.contains(voter) && there.contains(&voter.node_id));
    match stay.find(|voter| alone(now, voter.node_id) && !alone(next, voter.node_id)) {
        None => Ok(()),
        Some(Voter { node_id, zone, .. }) => {
            let why = format!("the loss of node {node_id}, of zone {zone}, could not be borne any more");
            Err(Weaker::Placement(why))
        }
    }
}

/// The same while the group acknowledges alone after a takeover, and a majority is enough: no node and no zone may become one whose loss stops
/// the group. One that joins was none before.
///
/// Regression: [`keeps_placement`] allowed everything then, because class `city` could not be reached. With one node of the city beside the one
/// that had taken over, a restart of either stopped the cluster.
///
/// # Errors
/// What would be weaker, as text.
pub fn keeps_majority(now: &[Voter], next: &[Voter], there: &BTreeSet<u64>) -> Result<(), Weaker> {
    let holds = |voters: &[Voter], lost: &dyn Fn(&Voter) -> bool| {
        let left = voters.iter().filter(|voter| there.contains(&voter.node_id) && !lost(voter));
        left.count() >= majority(voters)
    };
    let is_worse = |lost: &dyn Fn(&Voter) -> bool| holds(now, lost) && !holds(next, lost);
    for Voter { node_id, zone, .. } in next {
        let what = if is_worse(&|voter| voter.zone == *zone) {
            format!("zone {zone}")
        } else if is_worse(&|voter| voter.node_id == *node_id) {
            format!("node {node_id}, of zone {zone},")
        } else {
            continue;
        };
        return Err(Weaker::Placement(format!("the loss of {what} would stop the group")));
    }
    Ok(())
}

/// The sites where class `geo` has to be. `planned` are the nodes that the topology wants to vote.
///
/// A site whose last voter has left is given up only if two others have voters: `geo` from one city would not survive its loss. A site
/// whose voter is being replaced, and is among the `learners` meanwhile, is not given up.
#[must_use]
pub fn geo_sites(planned: &[Voter], voters: &[Voter], learners: &BTreeSet<u64>) -> BTreeSet<String> {
    let mut sites: BTreeSet<String> = voters.iter().map(|voter| voter.site.clone()).collect();
    let is_one_city = sites.len() < 2;
    let awaited = planned.iter().filter(|voter| is_one_city || learners.contains(&voter.node_id));
    sites.extend(awaited.map(|voter| voter.site.clone()));
    sites
}

/// The index through which the other voters in the site of `leaving` have acknowledged the log. None: the site has no other voter,
/// or `leaving` is not a voter.
///
/// A majority of the remaining voters holds everything that is committed before the change. But that does not guarantee that one of
/// them is in this site.
#[must_use]
pub fn held_in_its_site_without(leaving: u64, voters: &[Voter], acked: &BTreeMap<u64, u64>) -> Option<u64> {
    let site = &voters.iter().find(|voter| voter.node_id == leaving)?.site;
    let others = voters.iter().filter(|voter| voter.node_id != leaving && voter.site == *site);
    others.map(|voter| acked.get(&voter.node_id).copied().unwrap_or(0)).max()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Parses voters in the form `id:zone`, separated by spaces. Zone c is in another site.
    fn voters(text: &str) -> Vec<Voter> {
        text.split_whitespace()
            .map(|voter| {
                let (id, zone) = voter.split_once(':').unwrap();
                Voter::new(id.parse::<u64>().unwrap(), zone, if zone == "c" { "west" } else { "east" })
            })
            .collect()
    }

    const DEFAULT: &str = "1:a 2:a 3:b 4:b 5:c";

    #[test]
    fn geo_follows_the_voters_to_another_site_and_never_into_one_city() {
        let north = |text| [voters(text), vec![Voter::new(6, "d", "north")]].concat();
        let (city, three) = ("1:a 2:a 3:b 4:b", north(DEFAULT));
        let rows = [
            ("as planned", voters(DEFAULT), voters(DEFAULT), None, "east west"),
            ("the remote voter has left", voters(DEFAULT), voters(city), None, "east west"),
            ("another site votes, too", voters(DEFAULT), three.clone(), None, "east north west"),
            ("and then in its place", three.clone(), north(city), None, "east north"),
            ("a site's voter is being replaced", three, north(city), Some(5), "east north west"),
            ("there never was a second site", voters(city), voters(city), Some(5), "east"),
        ];
        for (what, planned, voting, learner, expected) in rows {
            let sites = Vec::from_iter(geo_sites(&planned, &voting, &learner.into_iter().collect()));
            assert_eq!(sites.join(" "), expected, "{what}");
        }
    }

    #[test]
    fn any_zone_can_be_lost_if_two_others_are_left() {
        let rows = [
            ("5:c", "", false),
            ("1:a 5:c", "", false),
            ("1:a 3:b 5:c", "", true),
            ("1:a 3:b 5:c", "3", false),
            ("1:a 2:a 5:c", "", false),
            (DEFAULT, "", true),
            (DEFAULT, "5", false),
            (DEFAULT, "2", false),
        ];
        for (text, silent, expected) in rows {
            let silent: BTreeSet<u64> = silent.split_whitespace().map(|id| id.parse().unwrap()).collect();
            let there =
                voters(text).iter().map(|voter| voter.node_id).filter(|id| !silent.contains(id)).collect();
            assert_eq!(bears_any_zone(&voters(text), &there), expected, "{text} without {silent:?}");
        }
    }

    #[test]
    fn changes_that_keep_the_placement_are_allowed_and_others_named() {
        // voters now, voters next, nodes that are not in contact, what the refusal says
        let rows = [
            // A second remote voter: six voters need four, and a zone with two can still be lost.
            (DEFAULT, "1:a 2:a 3:b 4:b 5:c 6:c", &[][..], None),
            // One voter of a zone with two leaves: then the other zone with two must not be lost.
            (DEFAULT, "1:a 3:b 4:b 5:c", &[][..], Some("zone b")),
            // That voter is lost already, so nothing becomes worse.
            (DEFAULT, "1:a 3:b 4:b 5:c", &[2][..], None),
            // The third zone loses all its voters.
            (DEFAULT, "1:a 2:a 3:b 4:b", &[][..], Some("zone a or of zone b")),
            // A third voter in one zone: six voters need four, and only three remain without that zone.
            (DEFAULT, "1:a 2:a 3:b 4:b 5:c 6:a", &[][..], Some("zone a")),
            // In a replacement the new voter joins first, then the old one leaves.
            ("1:a 2:a 3:b 4:b 5:c 6:c", "1:a 2:a 3:b 4:b 6:c", &[][..], None),
            ("1:a 2:b 3:c", "1:a 2:b 3:c 4:d", &[][..], None),
            // All remaining voters are in one zone, but so were those in contact before. A second zone is better, even if the group
            // cannot lose it.
            ("1:a 2:a 3:b", "1:a 2:a", &[3][..], None),
            ("1:a 2:a", "1:a 2:a 3:b", &[][..], None),
            // No zone can be lost, before or after. But before, a node can be lost.
            ("1:a 3:b 4:b", "1:a 4:b", &[][..], Some("node 4, of zone b")),
            ("1:a 3:b 4:b", "1:a 4:b", &[3][..], None),
            ("1:a 2:a 3:b", "1:a 2:a", &[][..], Some("a second zone besides a")),
        ];
        for (now, next, away, expected) in rows {
            let (now, next) = (voters(now), voters(next));
            let there = (1..=6).filter(|node| !away.contains(node)).collect();
            match (keeps_placement(&now, &next, &there), expected) {
                (Ok(()), None) => {}
                (Err(Weaker::Placement(why)), Some(part)) => assert!(why.contains(part), "{why}"),
                (other, _) => panic!("{now:?} -> {next:?} without {away:?}: {other:?}"),
            }
        }
    }

    #[test]
    fn after_a_takeover_no_node_joins_whose_loss_would_stop_the_group() {
        let rows = [
            ("5:c", "1:a 5:c", &[][..], Some("zone a")),
            ("5:c", "1:a 2:a 5:c", &[][..], Some("zone a")),
            ("5:c", "5:c 6:c", &[][..], Some("node 6")),
            ("5:c", "1:a 3:b 5:c", &[][..], None),
            // Zone c cannot be lost before, either, but now a node can.
            ("5:c", "5:c 6:c 7:c", &[][..], None),
            ("5:c 6:c 7:c", "5:c 6:c", &[][..], Some("node 5")),
            ("5:c 6:c 7:c", "5:c 6:c", &[7][..], None),
            ("1:a 3:b 5:c", "1:a 2:a 3:b 5:c", &[][..], Some("zone a")),
            ("1:a 3:b 5:c", "1:a 2:a 3:b 4:b 5:c", &[][..], None),
        ];
        for (now, next, away, expected) in rows {
            let there = (1..=7).filter(|node| !away.contains(node)).collect();
            match (keeps_majority(&voters(now), &voters(next), &there), expected) {
                (Ok(()), None) => {}
                (Err(Weaker::Placement(why)), Some(part)) => assert!(why.contains(part), "{why}"),
                (other, _) => panic!("{now} -> {next} without {away:?}: {other:?}"),
            }
        }
    }

    #[test]
    fn a_change_without_a_quorum_cannot_even_be_forced() {
        let there = BTreeSet::from([1, 3]);
        let refused = keeps_placement(&voters("1:a 2:a 3:b"), &voters("1:a 2:a 3:b 5:c"), &there);
        assert!(matches!(refused, Err(Weaker::Quorum(_))), "{refused:?}");
    }

    #[test]
    fn what_the_rest_of_a_site_holds_is_its_best_voters() {
        let voters = voters("1:a 2:a 3:b 4:b 5:c 6:c");
        let acked = BTreeMap::from([(1, 9), (2, 8), (6, 9), (5, 7)]);
        // which voter leaves, what the others in its site hold
        for (leaving, held) in [(6, Some(7)), (5, Some(9)), (1, Some(8)), (2, Some(9)), (7, None)] {
            assert_eq!(held_in_its_site_without(leaving, &voters, &acked), held, "{leaving}");
        }
        assert_eq!(held_in_its_site_without(6, &voters, &BTreeMap::new()), Some(0), "nobody was heard");
        assert_eq!(held_in_its_site_without(5, &voters[..5], &acked), None, "the only one");
    }

    proptest! {
        #[test]
        fn what_is_allowed_bears_the_loss_of_every_zone_that_it_bore(
            zones in proptest::collection::vec(0_usize..4, 3..8),
            leaves in proptest::option::of(0_usize..8),
            joins in proptest::option::of(0_usize..4),
            away in proptest::collection::btree_set(1_u64..10, 0..3),
        ) {
            let voter = |(id, zone): (u64, usize)| Voter::new(id, ["a", "b", "c", "d"][zone], "x");
            let now: Vec<Voter> = (1..).zip(zones).map(voter).collect();
            let mut next = now.clone();
            if let Some(at) = leaves.filter(|at| *at < next.len()) {
                next.remove(at);
            }
            next.extend(joins.map(|zone| voter((9, zone))));
            let there: BTreeSet<u64> = (1..10).filter(|node| !away.contains(node)).collect();
            if keeps_placement(&now, &next, &there).is_ok() {
                for zone in ["a", "b", "c", "d"] {
                    let left = |all: &[Voter]| -> BTreeSet<u64> {
                        let stays = all.iter().filter(|v| v.zone != zone && there.contains(&v.node_id));
                        stays.map(|v| v.node_id).collect()
                    };
                    let had = now.iter().any(|v| v.zone == zone);
                    if had && reachable(Class::City, &now, &left(&now)).is_ok() {
                        prop_assert!(
                            reachable(Class::City, &next, &left(&next)).is_ok()
                                || !next.iter().any(|v| v.zone == zone),
                            "zone {zone}: {now:?} -> {next:?}"
                        );
                    }
                }
            }
        }
    }
}
