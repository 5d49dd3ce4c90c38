//! What the nodes' statuses say of a case: where records waited, how far the nodes are from each other, and what happened to them.
//!
//! A waiting time follows from Little's law: the mean number of records between two positions of the log, over the records a second.
//!
//! Invariant: positions are compared only within one status, so the nodes' clocks do not matter.

use tercet_proto::v1;

use super::report::{Event, NodeFigures};

/// A follower that has been silent for longer is not counted on.
const CONTACT_MS_MAX: u64 = 2_000;

/// One status of one node.
#[derive(Debug, Clone, Default)]
pub(super) struct Sample {
    /// When it arrived, by the clock of this process.
    pub(super) at_ms: f64,
    /// How long the call took.
    pub(super) call_ms: f64,
    /// The data directory's number, and how often it has been started from.
    pub(super) process: (u64, u64),
    /// The journal's group.
    pub(super) group: v1::GroupStatus,
    pub(super) leads: bool,
}

/// The statuses of one node. None: it did not answer.
#[derive(Debug, Clone, Default)]
pub(super) struct Samples {
    pub(super) node: String,
    /// After the case before this one, or before the first.
    pub(super) earlier: Option<Sample>,
    pub(super) before: Option<Sample>,
    /// A node under load may miss a call, which is no event.
    pub(super) during: Vec<Sample>,
    pub(super) after: Option<Sample>,
}

impl Samples {
    fn of_case(&self) -> impl Iterator<Item = &Sample> {
        self.before.iter().chain(&self.during).chain(&self.after)
    }

    fn all(&self) -> impl Iterator<Item = &Sample> {
        self.earlier.iter().chain(self.of_case())
    }

    pub(super) fn has_restarted(&self) -> bool {
        differ(self.all().map(|sample| sample.process))
    }

    /// The mean time that a record spent in a backlog.
    #[expect(clippy::cast_precision_loss, reason = "far below 2^52 records")]
    fn waiting_ms(&self, backlog: impl Fn(&v1::GroupStatus) -> Option<u64>) -> Option<f64> {
        let (first, last) = (self.during.first()?, self.during.last()?);
        let records =
            last.group.last_index.checked_sub(first.group.last_index).filter(|records| *records > 0)?;
        let mut area = 0.0;
        for (one, next) in self.during.iter().zip(&self.during[1..]) {
            area +=
                (backlog(&one.group)? as f64 + backlog(&next.group)? as f64) / 2.0 * (next.at_ms - one.at_ms);
        }
        (!self.has_restarted()).then_some(area / records as f64)
    }
}

fn differ<T: PartialEq>(mut values: impl Iterator<Item = T>) -> bool {
    values.next().is_some_and(|first| values.any(|value| value != first))
}

/// The node that led in the highest term.
pub(super) fn leader(nodes: &[Samples]) -> Option<&Samples> {
    let term =
        |node: &Samples| node.of_case().filter(|sample| sample.leads).map(|sample| sample.group.term).max();
    nodes.iter().filter(|node| term(node).is_some()).max_by_key(|node| term(node))
}

/// What happened since the case before.
pub(super) fn events(nodes: &[Samples]) -> Vec<Event> {
    // A node that is cut off may count terms by itself, so only those with a leader count.
    let led = |node: &'_ Samples| {
        differ(node.all().filter(|one| one.group.leader_id != 0).map(|one| one.group.term))
    };
    let of_node = |samples: &Samples| {
        let node = samples.node.clone();
        match (&samples.earlier, &samples.before, &samples.after) {
            _ if samples.has_restarted() => Some(Event::Restarted { node }),
            (_, _, None) => samples.all().next().map(|_| Event::Left { node }),
            (None, _, _) | (_, None, _) => Some(Event::Returned { node }),
            _ => None,
        }
    };
    let changed = nodes.iter().any(led).then_some(Event::LeaderChanged);
    changed.into_iter().chain(nodes.iter().filter_map(of_node)).collect()
}

/// The figures of a node, without those of its metrics.
#[expect(clippy::cast_precision_loss, reason = "far below 2^52 us")]
pub(super) fn figures(id: u64, samples: &Samples, leader: Option<&Samples>) -> NodeFigures {
    let replica =
        |group: &v1::GroupStatus| group.replicas.iter().find(|replica| replica.node_id == id).cloned();
    let is_leader = leader.is_some_and(|leader| leader.node == samples.node);
    let led = || leader.into_iter().flat_map(Samples::of_case).filter(|sample| sample.leads);
    // The leader still reports its last measurement of a node that died just before the case. Only an answer within the case counts.
    let began_ms = led().next().map_or(0.0, |sample| sample.at_ms);
    let has_answered = led().any(|sample| {
        let silent_ms = replica(&sample.group).and_then(|replica| replica.last_contact_ms);
        silent_ms.is_some_and(|ms| ms as f64 <= sample.at_ms - began_ms)
    });
    let in_contact = || {
        let replicas = led().filter(|_| has_answered).filter_map(|sample| replica(&sample.group));
        replicas.filter(|replica| replica.last_contact_ms.is_some_and(|ms| ms <= CONTACT_MS_MAX))
    };
    let is_voter = led().any(|sample| sample.group.voter_ids.contains(&id));
    let behind =
        |group: &v1::GroupStatus| Some(group.last_index.saturating_sub(replica(group)?.matched_index));
    let flush_ms = samples.waiting_ms(|group| Some(group.last_index.saturating_sub(group.flushed_index)));
    // The leader compares clocks with the answers that it gets anyway. The error of a comparison is half of its round trip.
    let round_trips = in_contact().filter_map(|replica| Some(replica.clock?.error_us as f64 * 2.0 / 1e3));
    NodeFigures {
        node: samples.node.clone(),
        counts: is_voter && (is_leader || in_contact().next().is_some()),
        is_voter,
        call_ms: samples.of_case().map(|sample| sample.call_ms).reduce(f64::min),
        round_trip_ms: round_trips.reduce(f64::min).filter(|_| !is_leader),
        behind_ms: match leader {
            _ if is_leader => flush_ms,
            Some(leader) if in_contact().next().is_some() => leader.waiting_ms(behind),
            _ => None,
        },
        flush_ms,
        apply_ms: samples.waiting_ms(|group| Some(group.committed_index.saturating_sub(group.applied_index))),
        metrics: None,
        no_metrics: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader that takes a record each millisecond. Node 2 is 20 records behind it, and node 3 is silent.
    fn sample(at_ms: u32) -> Sample {
        let last_index = 1_000 + u64::from(at_ms);
        let replica = |node_id, last_contact_ms| v1::ReplicaStatus {
            node_id,
            matched_index: last_index - 20,
            last_contact_ms: Some(last_contact_ms),
            clock: Some(v1::ClockOffset { ahead_us: 0, error_us: 4_000 + u64::from(at_ms) }),
            ..Default::default()
        };
        let group = v1::GroupStatus {
            term: 1,
            leader_id: 1,
            last_index,
            flushed_index: last_index - 3,
            committed_index: last_index - 20,
            applied_index: last_index - 25,
            voter_ids: vec![1, 2, 3],
            replicas: vec![replica(2, 5), replica(3, 60_000)],
            ..Default::default()
        };
        Sample { at_ms: f64::from(at_ms), call_ms: 0.5, process: (7, 1), group, leads: true }
    }

    fn steady() -> Samples {
        let during = [100, 150, 400].map(sample).into();
        Samples {
            node: "a1".into(),
            earlier: Some(sample(0)),
            before: Some(sample(0)),
            during,
            after: Some(sample(500)),
        }
    }

    #[test]
    fn backlogs_become_times_and_a_silent_node_has_none() {
        let (leader, other) = (steady(), Samples { node: "b1".into(), ..Samples::default() });
        let times = |figures: NodeFigures| {
            (figures.counts, [figures.round_trip_ms, figures.behind_ms, figures.flush_ms, figures.apply_ms])
        };
        assert_eq!(
            times(figures(1, &leader, Some(&leader))),
            (true, [None, Some(3.0), Some(3.0), Some(5.0)])
        );
        assert_eq!(times(figures(2, &other, Some(&leader))), (true, [Some(8.0), Some(20.0), None, None]));
        assert_eq!(times(figures(3, &other, Some(&leader))), (false, [None; 4]));
        let idle = Samples { during: vec![sample(0), sample(0)], ..steady() };
        assert_eq!(times(figures(1, &idle, Some(&idle))), (true, [None; 4]));
    }

    #[test]
    fn what_happens_to_a_node_is_an_event_and_its_absence_is_none() {
        let node = || "a1".to_owned();
        let in_term = |term, leader_id| {
            Some(Sample { group: v1::GroupStatus { term, leader_id, ..sample(500).group }, ..sample(500) })
        };
        let restarted = Some(Sample { process: (7, 2), ..sample(0) });
        let rows = [
            (steady(), None),
            (Samples { during: Vec::new(), ..steady() }, None),
            (Samples { node: node(), ..Samples::default() }, None),
            (Samples { after: in_term(2, 0), ..steady() }, None),
            (Samples { after: in_term(2, 1), ..steady() }, Some(Event::LeaderChanged)),
            (Samples { after: restarted.clone(), ..steady() }, Some(Event::Restarted { node: node() })),
            (Samples { earlier: restarted, ..steady() }, Some(Event::Restarted { node: node() })),
            (Samples { after: None, ..steady() }, Some(Event::Left { node: node() })),
            (Samples { earlier: None, ..steady() }, Some(Event::Returned { node: node() })),
        ];
        for (row, (samples, event)) in rows.into_iter().enumerate() {
            assert_eq!(events(&[samples]), Vec::from_iter(event), "row {row}");
        }
    }

    #[test]
    fn a_node_that_died_just_before_the_case_has_no_round_trip() {
        let sample = |at_ms| {
            let mut sample = sample(at_ms);
            sample.group.replicas[0].last_contact_ms = Some(300 + u64::from(at_ms));
            sample
        };
        let leader = Samples {
            before: Some(sample(0)),
            during: vec![sample(100)],
            after: Some(sample(500)),
            ..steady()
        };
        let dead = figures(2, &Samples { node: "b1".into(), ..Samples::default() }, Some(&leader));
        assert_eq!((dead.counts, dead.round_trip_ms, dead.behind_ms), (false, None, None));
    }
}
