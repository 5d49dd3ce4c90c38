//! Each expectation against histories that meet it, violate it, and show too little to tell. Times are in milliseconds.

use std::ops::Range;

use super::*;
use crate::history::{FaultSpan, Hash32, Header, Observation, Operation, Sent};

const MS: u64 = 1_000_000;

/// A run from 0 to 10 s in which a1 leads at first.
struct Run(History);

impl Run {
    /// With one fault from 2 s to 6 s.
    fn new() -> Self {
        let history = History {
            header: Header::default(),
            operations: Vec::new(),
            faults: Vec::new(),
            observations: Vec::new(),
            votes: Vec::new(),
            takeover: None,
        };
        let mut run = Self(history).fault(1, 2_000, Some(6_000)).leader(0, "a1");
        for t in [0, 10_000] {
            run.push(t, Call::ReadHead, Outcome::Head { seq: 0, chain_hash: Hash32::default() });
        }
        run
    }

    fn push(&mut self, t: u64, call: Call, outcome: Outcome) {
        let (op, returned) = (self.0.operations.len() as u64, Some((t * MS, outcome)));
        self.0.operations.push(Operation {
            op,
            client: 0,
            via: "a1".into(),
            invoked: t * MS,
            call,
            returned,
        });
    }

    fn appends(mut self, times: Range<u64>, every: usize, key: &str, outcome: &Outcome) -> Self {
        for t in times.step_by(every) {
            let entries = vec![Sent { key: key.into(), content: Hash32::default() }];
            self.push(t, Call::Append { entries, class: None, records: false }, outcome.clone());
        }
        self
    }

    fn paid_every(self, times: Range<u64>, every: usize) -> Self {
        self.appends(times, every, "payment", &Outcome::Appended { receipts: Vec::new() })
    }

    fn paid(self, times: Range<u64>) -> Self {
        self.paid_every(times, 10)
    }

    fn refused(self, times: Range<u64>, reason: &str) -> Self {
        self.appends(
            times,
            100,
            "payment",
            &Outcome::Refused { reason: reason.into(), message: String::new() },
        )
    }

    /// Adds a fault, or replaces the one with this number.
    fn fault(mut self, fault: u64, begin: u64, end: Option<u64>) -> Self {
        self.0.faults.retain(|span| span.fault != fault);
        self.0.faults.push(FaultSpan {
            fault,
            what: "it".into(),
            begin: begin * MS,
            end: end.map(|end| end * MS),
        });
        self
    }

    fn leader(mut self, t: u64, node: &str) -> Self {
        self.0.observations.push(Observation {
            t: t * MS,
            node: node.into(),
            incarnation: 1,
            start: 1,
            group: 0,
            term: self.0.observations.len() as u64 + 1,
            role: "leader".into(),
            leader: node.into(),
            committed: 0,
            applied: 0,
        });
        self
    }

    /// Asserts that exactly one expectation is unmet, with a message that begins like `expected`, or none if that is empty.
    #[track_caller]
    fn assert(&self, scenario: &str, expected: &str) {
        let scenario = Scenario::parse(&format!("name = 'x'\ndescription = ''\n{scenario}")).unwrap();
        let acknowledgements = Acknowledgements::of(&self.0).lasting_until(10_000 * MS);
        let unmet = unmet(&scenario, &self.0, &acknowledgements, true);
        assert_eq!(unmet.len(), usize::from(!expected.is_empty()), "{unmet:?}");
        assert!(unmet.iter().all(|message| message.starts_with(expected)), "{unmet:?}");
    }
}

fn kill(expectation: &str) -> String {
    format!("[[steps]]\nat = '2s'\nfault = 'kill'\nnode = 'a1'\nfor = '4s'\n{expectation}")
}

fn steady() -> Run {
    Run::new().paid(0..10_000)
}

/// Nothing is acknowledged while the fault lasts.
fn outage() -> Run {
    Run::new().paid(0..2_001).paid(6_000..10_000)
}

#[test]
fn writes_go_on() {
    let scenario = kill("writes = 'go on'");
    steady().assert(&scenario, "");
    outage().paid(2_000..4_000).assert(&scenario, "no append was acknowledged in the second half");
}

#[test]
fn writes_stop_only_if_some_were_tried() {
    let scenario = kill("writes = 'stop'");
    outage().refused(2_000..6_000, "NO_LEADER").assert(&scenario, "");
    steady().assert(&scenario, "300 appends were acknowledged during");
    outage().assert(&scenario, "no append was seen to fail");
    outage().refused(2_000..6_000, "KEY_CONFLICT").assert(&scenario, "no append was seen to fail");
    let mut waiting = outage().paid(2_500..2_501);
    waiting.0.operations.last_mut().unwrap().returned.as_mut().unwrap().0 = 6_100 * MS;
    waiting.assert(&scenario, "");
}

#[test]
fn a_gap_is_bounded_only_if_it_has_ended() {
    for limit in ["gap_at_most", "[expect]\nrto_at_most"] {
        outage().assert(&kill(&format!("{limit} = '4s'")), "");
        outage().assert(&kill(&format!("{limit} = '3s'")), "RTO of 4000 ms");
        Run::new()
            .paid(0..2_000)
            .assert(&kill(&format!("{limit} = '20s'")), "no append was acknowledged after");
    }
}

#[test]
fn without_steps_the_rto_is_that_of_the_whole_run() {
    steady().assert("[expect]\nrto_at_most = '1s'", "");
    outage().assert("[expect]\nrto_at_most = '1s'", "RTO of 4000 ms in the whole run");
}

#[test]
fn ends_of_sessions_are_no_payments() {
    let scenario = "[expect]\nacknowledged_at_least = 1000";
    steady().assert(scenario, "");
    let ends = Run::new().appends(0..10_000, 10, "end-1", &Outcome::Appended { receipts: Vec::new() });
    ends.assert(scenario, "0 appends were acknowledged; at least 1000");
}

#[test]
fn leader_changes_are_counted_from_a_known_leader() {
    let scenario = kill("leader_changes_at_most = 0");
    steady().assert(&scenario, "");
    steady().leader(2_500, "b1").assert(&scenario, "the leader changed 1 times");
    let mut idle = Run::new().leader(6_500, "b1");
    idle.0.operations.clear();
    idle.paid(0..100).assert(&scenario, "the leader changed 1 times");
    let mut unobserved = steady();
    unobserved.0.observations.clear();
    unobserved.assert(&scenario, "no leader was observed");
}

#[test]
fn the_next_step_does_not_hide_the_effect_of_a_wipe() {
    let scenario = format!(
        "[[steps]]\nat = '2s'\nfault = 'wipe'\nnode = 'a1'\nleader_changes_at_most = 0\n{}",
        kill("")
    );
    let run = steady().fault(1, 2_000, None).fault(2, 2_001, Some(6_000)).leader(2_500, "b1");
    run.assert(&scenario, "the leader changed 1 times");
}

#[test]
fn a_short_fault_within_a_long_one_does_not_hide_the_election_that_follows() {
    let short = "[[steps]]\nat = '3s'\nfault = 'pause'\nnode = 'c1'\nfor = '100ms'";
    let scenario = format!("{}\n{short}", kill("leader_changes_at_most = 0"));
    let run = || steady().fault(2, 3_000, Some(3_100));
    run().assert(&scenario, "");
    run().leader(6_500, "b1").assert(&scenario, "the leader changed 1 times");
}

#[test]
fn leadership_moves() {
    let scenario = kill("leader_moves_within = '1s'");
    steady().leader(2_500, "b1").assert(&scenario, "");
    steady().assert(&scenario, "leadership has not moved within");
}

#[test]
fn a_rate_is_compared_with_one_without_faults() {
    let scenario = kill("rate_at_least = 0.5");
    steady().assert(&scenario, "");
    let slowed = || outage().paid_every(2_100..6_000, 100);
    slowed().assert(&scenario, "0.10 of the rate");
    // The fault took long to undo, and the cluster worked at its full rate meanwhile.
    slowed().fault(1, 2_000, Some(9_900)).assert(&scenario, "0.10 of the rate");
    // Another fault had lowered the rate already.
    let both = format!("{scenario}\n[[steps]]\nat = '600ms'\nfault = 'pause'\nnode = 'c1'\nfor = '6s'");
    let lowered = |from| Run::new().fault(2, from, Some(6_600)).paid(0..from).paid_every(from..10_000, 40);
    lowered(600).assert(&both, "0.25 of the rate");
    lowered(100).assert(&both, "too few appends");
    Run::new().paid(2_000..10_000).assert(&scenario, "too few appends");
}

#[test]
fn a_step_that_has_not_begun_is_unmet() {
    let mut run = steady();
    run.0.faults.clear();
    run.assert(&kill(""), "fault 1 has never begun");
}
