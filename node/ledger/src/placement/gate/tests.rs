//! Tests of the gate's rules, as events of a leader and the replies that it releases.

use super::*;
use crate::placement::{Budget, Policy};

const LOST_AFTER: Duration = Duration::from_millis(1_200);
const TERM: u64 = 3;

/// The gate of node 1 in the default topology. Its log holds the indexes 1 to 10 of term 3. A reply is represented by its name.
struct Bed {
    gate: Gate<&'static str>,
    now: Moment,
    released: Released<&'static str>,
}

fn voters(places: &[(u64, &str, &str)]) -> Vec<Voter> {
    places.iter().map(|(id, zone, site)| Voter::new(*id, *zone, *site)).collect()
}

fn five() -> Vec<Voter> {
    voters(&[(1, "a", "east"), (2, "a", "east"), (3, "b", "east"), (4, "b", "east"), (5, "c", "west")])
}

fn bed() -> Bed {
    let gate = Gate::new(1, five(), LOST_AFTER);
    let now = Moment { since_start: Duration::from_secs(60), utc_us: 1_000 };
    let mut bed = Bed { gate, now, released: Vec::new() };
    bed.lead(TERM);
    bed
}

impl Bed {
    /// Begins to lead a later term than 3, in which nothing is written yet.
    fn lead(&mut self, term: u64) {
        let own_from = if term == TERM { 1 } else { 11 };
        let start = TermStart { term, own_from, last: 10, durable: 10 };
        self.released.extend(self.gate.lead(start, self.now));
    }

    fn pass(&mut self, time: Duration) {
        self.now.since_start += time;
    }

    fn hold(&mut self, index: u64, class: Class, name: &'static str) {
        self.released.extend(self.gate.hold(TERM, index, class, name, self.now));
    }

    /// A follower's answer from this directory, at the current time.
    fn answer(&mut self, term: u64, from: (u64, u64), index: Option<u64>) {
        let released = self.gate.acknowledged(term, from, index, self.now.since_start, self.now);
        self.released.extend(released);
    }

    fn ack(&mut self, nodes: &[u64], index: u64) {
        nodes.iter().for_each(|node| self.answer(TERM, (*node, 7), Some(index)));
    }

    fn change(&mut self, event: impl FnOnce(&mut Gate<&'static str>) -> Released<&'static str>) {
        self.released.extend(event(&mut self.gate));
    }

    fn reaches(&self, class: Class) -> Result<(), String> {
        self.gate.reachable(class, self.now)
    }

    /// The replies released since the last call: name, class reached, degraded.
    fn released(&mut self) -> Vec<(&'static str, &'static str, bool)> {
        let told = self.released.drain(..).map(|(name, release)| match release {
            Release::Demoted => (name, "unknown", false),
            Release::Placed(attestation) => {
                (name, Class::from(attestation.durability_class()).as_str(), attestation.degraded)
            }
        });
        told.collect()
    }
}

#[test]
fn geo_never_holds_city_back_and_a_demotion_makes_both_unknown() {
    let mut bed = bed();
    bed.hold(4, Class::Geo, "treasury");
    bed.hold(5, Class::City, "retail");
    bed.ack(&[2, 3], 5);
    assert_eq!(bed.released(), [("retail", "city", false)]);
    bed.pass(Duration::from_millis(300));
    assert_eq!(bed.gate.oldest_geo_wait(bed.now), Some(Duration::from_millis(300)));
    bed.ack(&[5], 5);
    assert_eq!(bed.released(), [("treasury", "geo", false)]);
    assert_eq!(bed.gate.held(Class::Geo), 0);
    bed.hold(9, Class::City, "c");
    bed.hold(9, Class::Geo, "g");
    bed.change(|gate| gate.demote(TERM + 1));
    let mut unknown = bed.released();
    unknown.sort_unstable();
    assert_eq!(unknown, [("c", "unknown", false), ("g", "unknown", false)]);
}

#[test]
fn a_voter_leaves_when_the_rest_of_its_site_holds_what_it_made_geo() {
    let mut bed = bed();
    let mut six = five();
    six.push(Voter::new(6, "c", "west"));
    bed.change(|gate| gate.set_voters(six.clone(), Vec::new()));
    bed.hold(10, Class::Geo, "by 6 alone");
    bed.ack(&[2, 3, 6], 10);
    bed.ack(&[5], 9);
    assert_eq!(bed.released(), [("by 6 alone", "geo", false)]);
    assert_eq!(bed.gate.leave(6, false), Err(Lacking { held: 9, needed: 10 }));
    assert!(bed.gate.leave(5, false).is_ok(), "6 holds it");
    bed.change(Gate::stay);
    bed.ack(&[5], 10);
    assert!(bed.gate.leave(6, false).is_ok());
    bed.change(|gate| gate.flushed(12));
    // While the voter is leaving, nothing becomes `geo` because of it: neither before the change is in the log nor after.
    bed.hold(11, Class::Geo, "while it leaves");
    bed.ack(&[2, 3, 4, 6], 11);
    assert_eq!(bed.released(), []);
    bed.change(|gate| gate.set_voters(five(), six.clone()));
    assert_eq!(bed.released(), []);
    bed.ack(&[5], 11);
    assert_eq!(bed.released(), [("while it leaves", "geo", false)]);
    bed.change(|gate| gate.set_voters(six, Vec::new()));
    bed.hold(12, Class::Geo, "refused, so it stays");
    assert!(bed.gate.leave(6, true).is_ok() && bed.gate.placed().known.geo == 11);
    bed.ack(&[2, 3, 4, 6], 12);
    assert_eq!(bed.released(), []);
    bed.change(Gate::stay);
    assert_eq!(bed.released(), [("refused, so it stays", "geo", false)]);
}

#[test]
fn what_a_former_leader_may_have_acknowledged_counts_for_who_leaves() {
    let mut bed = bed();
    let mut six = five();
    six.push(Voter::new(6, "c", "west"));
    bed.change(|gate| gate.set_voters(six, Vec::new()));
    bed.lead(TERM + 1);
    // This leader has not acknowledged anything. All acknowledgements of the former one are in the log that this leader began with.
    bed.answer(TERM + 1, (5, 7), Some(9));
    assert_eq!(bed.gate.leave(6, false), Err(Lacking { held: 9, needed: 10 }));
    bed.answer(TERM + 1, (5, 7), Some(10));
    assert!(bed.gate.leave(6, false).is_ok());
}

#[test]
fn nothing_is_acknowledged_by_what_a_later_leader_says() {
    let mut bed = bed();
    bed.hold(9, Class::City, "held");
    // The new leader's messages state that everything is placed, before this node has noticed that it no longer leads.
    bed.change(|gate| gate.led_by_another(TERM + 1));
    bed.gate.learn(Watermarks { city: 10, geo: 10 });
    bed.change(|gate| gate.flushed(10));
    // The entry is applied only now, because of the new leader's commit.
    bed.lead(TERM);
    bed.hold(10, Class::City, "applied late");
    assert_eq!(bed.released(), [("held", "unknown", false), ("applied late", "unknown", false)]);
    assert_eq!(bed.gate.inherited(), None, "late news of a term that is over");
    bed.lead(TERM + 2);
    assert!(bed.gate.inherited().is_some());
}

#[test]
fn entries_of_former_leaders_are_placed_only_with_one_of_the_own_term() {
    let mut bed = bed();
    bed.lead(TERM + 1);
    [2, 3, 5].into_iter().for_each(|node| bed.answer(TERM + 1, (node, 7), Some(10)));
    assert_eq!(bed.gate.placed().known, Watermarks::default(), "a majority holds 10, yet it can be replaced");
    assert!(!bed.gate.is_placing());
    bed.change(|gate| gate.flushed(11));
    [2, 3].into_iter().for_each(|node| bed.answer(TERM + 1, (node, 7), Some(11)));
    assert_eq!(bed.gate.placed().known, Watermarks { city: 11, geo: 0 });
    assert!(bed.gate.is_placing());
}

#[test]
fn a_wiped_remote_node_places_nothing_by_what_it_once_had() {
    let mut bed = bed();
    bed.ack(&[2, 3], 8);
    bed.answer(TERM, (5, 7), Some(2));
    assert_eq!(bed.gate.placed().known, Watermarks { city: 8, geo: 2 });
    bed.answer(TERM, (5, 8), None);
    bed.hold(2, Class::Geo, "placed before");
    bed.hold(3, Class::Geo, "new");
    assert_eq!(bed.released(), [("placed before", "geo", false)]);
    bed.answer(TERM, (5, 8), Some(1));
    assert_eq!(bed.released(), []);
    bed.answer(TERM, (5, 8), Some(3));
    assert_eq!(bed.released(), [("new", "geo", false)]);
}

#[test]
fn a_site_whose_last_voter_has_left_is_still_one_that_geo_needs() {
    let mut bed = bed();
    let city = voters(&[(1, "a", "east"), (2, "a", "east"), (3, "b", "east"), (4, "b", "east")]);
    bed.change(|gate| gate.set_voters(city.clone(), Vec::new()));
    bed.ack(&[2, 3, 4], 6);
    bed.hold(5, Class::City, "city");
    bed.hold(5, Class::Geo, "geo");
    assert_eq!(bed.released(), [("city", "city", false)]);
    assert!(bed.reaches(Class::Geo).is_err_and(|why| why.contains("west")));
    assert_eq!(bed.reaches(Class::City), Ok(()));
    // As a learner it had everything, but perhaps in a directory that it has lost since.
    bed.ack(&[6], 6);
    let with_six = city.into_iter().chain([Voter::new(6, "c", "west")]).collect();
    bed.change(|gate| gate.set_voters(with_six, Vec::new()));
    bed.ack(&[2], 7);
    assert_eq!(bed.released(), [], "it has not said yet what it holds");
    bed.ack(&[6], 6);
    assert_eq!(bed.released(), [("geo", "geo", false)]);
}

#[test]
fn a_site_is_out_of_reach_when_contact_is_known_to_be_lost_and_not_before() {
    let mut bed = bed();
    assert_eq!(bed.reaches(Class::Geo), Ok(()), "a new leader has heard of nobody yet");
    bed.ack(&[2, 3, 5], 1);
    // A failed connection is known at once.
    bed.gate.lost(TERM, 5);
    assert!(bed.reaches(Class::Geo).is_err_and(|why| why.contains("west")));
    assert_eq!(bed.reaches(Class::City), Ok(()));
    bed.gate.lost(TERM - 1, 3);
    bed.ack(&[5], 1);
    assert_eq!(bed.reaches(Class::Geo), Ok(()), "it is back; another term's news is none");
    // Silence takes longer to count.
    bed.pass(LOST_AFTER - Duration::from_millis(1));
    assert_eq!(bed.reaches(Class::Geo), Ok(()));
    bed.pass(Duration::from_millis(1));
    assert!(bed.reaches(Class::City).is_err());
    bed.ack(&[2, 3], 1);
    assert_eq!(bed.reaches(Class::City), Ok(()));
    assert!(bed.reaches(Class::Geo).is_err());
}

/// Regression: on a line that was slower than declared, each heartbeat was given up before its answer came, and `geo` was refused.
#[test]
fn an_answer_that_comes_too_late_keeps_contact_as_of_its_question() {
    let mut bed = bed();
    bed.ack(&[2, 3, 5], 1);
    let asked = bed.now.since_start + LOST_AFTER / 2;
    bed.pass(LOST_AFTER - Duration::from_millis(1));
    bed.gate.in_contact_since(TERM - 1, 5, bed.now.since_start);
    bed.gate.in_contact_since(TERM, 5, asked);
    bed.ack(&[2, 3], 1);
    bed.pass(LOST_AFTER / 2);
    assert_eq!(bed.reaches(Class::Geo), Ok(()));
    bed.pass(Duration::from_millis(1));
    assert!(bed.reaches(Class::Geo).is_err(), "asked half of the time ago, and not heard since");
}

/// While the members change, nothing is committed without a majority of the old and of the new ones.
#[test]
fn what_both_halves_cannot_reach_is_refused_before_it_is_proposed() {
    let mut bed = bed();
    let old = voters(&[(1, "a", "east"), (2, "a", "east"), (3, "b", "east"), (5, "c", "west")]);
    let new = voters(&[(1, "a", "east"), (3, "b", "east"), (5, "c", "west")]);
    bed.change(|gate| gate.set_voters(new.clone(), old));
    bed.ack(&[2, 3, 5], 1);
    assert_eq!(bed.reaches(Class::Geo), Ok(()));
    bed.gate.lost(TERM, 2);
    assert_eq!(bed.reaches(Class::City), Ok(()), "three of four, and three of three");
    bed.gate.lost(TERM, 5);
    let why = bed.reaches(Class::City).expect_err("two of the old half");
    assert!(why.contains("2 of 4 voters"), "{why}");
    bed.change(|gate| gate.set_voters(new, Vec::new()));
    assert_eq!(bed.reaches(Class::City), Ok(()), "two of three, when the change is done");
    assert!(bed.reaches(Class::Geo).is_err());
}

/// After a takeover several nodes begin to vote at once. For a moment they are a majority of the new voters without the old one, and what only they
/// hold is not committed.
#[test]
fn an_entry_is_placed_only_if_both_halves_hold_it() {
    let mut bed = bed();
    let old = voters(&[(1, "a", "east"), (5, "c", "west")]);
    let new = voters(&[(1, "a", "east"), (3, "b", "east"), (5, "c", "west")]);
    bed.change(|gate| gate.set_voters(new, old));
    bed.hold(4, Class::City, "city");
    bed.ack(&[3], 4);
    assert_eq!(bed.released(), []);
    bed.ack(&[5], 4);
    assert_eq!(bed.released().len(), 1);
}

#[test]
fn geo_is_acknowledged_as_city_while_the_regime_record_says_so() {
    let mut bed = bed();
    bed.ack(&[2, 3], 4);
    bed.hold(4, Class::Geo, "waits");
    bed.change(|gate| gate.follow_regime(Some(5), 5));
    assert_eq!(bed.released(), [], "the record itself is not placed");
    bed.ack(&[2, 3], 6);
    assert_eq!(bed.released(), [("waits", "city", true)]);
    bed.change(|gate| gate.follow_regime(None, 7));
    bed.hold(7, Class::Geo, "later");
    bed.ack(&[2, 3], 8);
    assert_eq!(bed.released(), []);
    bed.ack(&[5], 8);
    assert_eq!(bed.released(), [("later", "geo", false)]);
}

/// Watermarks travel between nodes, but the zones do not. So a new leader knows that an entry is placed before it has heard in
/// which zones.
#[test]
fn the_receipts_of_a_new_leader_name_the_zones_that_have_told_it_and_say_what_it_inherited() {
    let mut bed = bed();
    bed.change(|gate| gate.demote(TERM + 1));
    bed.gate.learn(Watermarks { city: 8, geo: 5 });
    bed.lead(TERM + 1);
    let receipt = |bed: &mut Bed, index, class| {
        let now = bed.now;
        match bed.gate.hold(TERM + 1, index, class, "", now).pop() {
            Some((_, Release::Placed(attestation))) => {
                (attestation.durability_class(), attestation.zones.join(" "), attestation.inherited)
            }
            other => panic!("{index}: {other:?}"),
        }
    };
    let (city, geo) = (v1::DurabilityClass::City, v1::DurabilityClass::Geo);
    // No node has acknowledged anything in the new term yet. The leader's own disk counts at once.
    assert_eq!(receipt(&mut bed, 8, Class::City), (city, "a".into(), true));
    assert_eq!(receipt(&mut bed, 4, Class::City), (geo, "a".into(), true));
    [2, 3].into_iter().for_each(|node| bed.answer(TERM + 1, (node, 7), Some(8)));
    assert_eq!(receipt(&mut bed, 8, Class::City), (city, "a b".into(), false));
    assert_eq!(receipt(&mut bed, 4, Class::Geo), (geo, "a b".into(), true), "three voters in one site");
    bed.answer(TERM + 1, (5, 7), Some(8));
    assert_eq!(receipt(&mut bed, 4, Class::Geo), (geo, "a b c".into(), false));
    let of_former_term = receipt(&mut bed, 8, Class::City);
    assert_eq!(of_former_term, (city, "a b c".into(), false), "of the own term nothing is placed yet");
}

#[test]
fn a_remote_node_is_told_what_the_leader_knew() {
    let policy = Policy { adaptive: true, degrade_after_ms: 2_000, budget: Budget::default() };
    let mut bed = bed();
    let proof = |bed: &Bed, node| bed.gate.proof_for(node, &policy, bed.now);
    assert_eq!(proof(&bed, 2), None, "the same site");
    let early = proof(&bed, 5).expect("another site");
    assert_eq!((early.quorum_us, early.echoed, early.geo_acked), (0, (0, 0), 0));
    bed.ack(&[5], 4);
    bed.now.utc_us = 2_000;
    bed.ack(&[2, 3], 6);
    bed.now.utc_us = 3_000;
    bed.ack(&[4], 6);
    bed.hold(3, Class::Geo, "geo");
    let told = proof(&bed, 5).expect("another site");
    // The leader, node 4 at 3,000, and node 2 or 3 at 2,000 form the majority.
    assert_eq!((told.quorum_us, told.echoed, told.geo_acked), (2_000, (4, 1_000), 3));
    assert!(told.adaptive && told.degraded_since.is_none());
    assert_eq!(bed.released(), [("geo", "geo", false)]);
    // The remote node answers, but has not acknowledged the waiting entry. So its acknowledgement proves nothing newer than that.
    bed.hold(6, Class::Geo, "waits");
    bed.now.utc_us = 9_000;
    bed.ack(&[5], 5);
    assert_eq!(proof(&bed, 5).expect("another site").echoed, (5, 3_000));
    bed.ack(&[5], 6);
    assert_eq!(proof(&bed, 5).expect("another site").echoed, (6, 9_000));
}

/// Regression: a follower that answered every heartbeat but took no entries, because its disk was full, was counted as available.
#[test]
fn a_follower_that_takes_no_entries_is_out_of_reach_until_it_says_otherwise() {
    const WHY: &str = "c1 takes no entries: its disk is nearly full";
    let mut bed = bed();
    bed.ack(&[2, 3, 4, 5], 10);
    assert_eq!(bed.reaches(Class::Geo), Ok(()));
    assert!(bed.gate.takes(TERM, 5, WHY) && !bed.gate.takes(TERM, 5, WHY), "news once");
    bed.ack(&[5], 10);
    let missing = bed.reaches(Class::Geo).unwrap_err();
    assert!(missing.contains(WHY), "{missing}");
    assert_eq!(bed.gate.refusals().get(&5).map(String::as_str), Some(WHY));
    assert_eq!(bed.reaches(Class::City), Ok(()), "city does not need it");
    assert!([3, 4].into_iter().all(|node| bed.gate.takes(TERM, node, "b takes no entries")));
    let missing = bed.reaches(Class::City).unwrap_err();
    assert!(missing.contains("2 of 5") && missing.contains("b takes no entries"), "{missing}");
    assert!(!bed.gate.takes(TERM - 1, 5, ""));
    assert!(bed.reaches(Class::Geo).is_err(), "an answer of another term says nothing");
    assert!([3, 4, 5].into_iter().all(|node| bed.gate.takes(TERM, node, "")));
    assert_eq!(bed.reaches(Class::Geo), Ok(()));
    bed.gate.takes(TERM, 5, WHY);
    bed.lead(TERM + 1);
    assert_eq!(bed.reaches(Class::Geo), Ok(()), "a new term has heard of nobody yet");
}

/// Regression: b1's directory ran twice while the halves of the cluster were separated. The first greeting of one process, with the
/// end of its logs, was delayed by the line, and reached the leader that the other process followed. That leader concluded that b1
/// had lost entries, and never counted it again: three live nodes of five could not acknowledge.
#[test]
fn a_process_that_has_gone_back_does_not_speak_for_its_twin() {
    let mut bed = bed();
    bed.gate.met_process(TERM, 3, 20);
    bed.ack(&[3], 9);
    assert!(bed.gate.went_back(3, GoneBack { incarnation: 7, nonce: 10, had: 9 }));
    bed.ack(&[2, 3], 10);
    assert_eq!(bed.gate.placed().known.city, 10);
    assert!(bed.gate.all_gone_back().is_empty());
    let back = GoneBack { incarnation: 7, nonce: 20, had: 10 };
    assert!(bed.gate.went_back(3, back) && !bed.gate.went_back(3, back), "news once");
    bed.change(|gate| gate.flushed(12));
    bed.ack(&[2, 3], 12);
    assert_eq!(bed.gate.placed().known.city, 10, "who has gone back itself counts for nothing");
    assert_eq!(bed.gate.all_gone_back(), [(3, back)]);
}
