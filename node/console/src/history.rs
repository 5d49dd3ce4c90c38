//! What the console remembers while it runs: samples for the sparklines, the nodes' events, and the times that it has observed. Pure.
//!
//! Invariants: everything is bounded; an event is kept once, however often it is heard; a time counts as observed only if every event of
//! the node in it is here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tercet_proto::v1;

use crate::figures::SECOND;
use crate::latency::Window;

/// How far the sparklines look back.
pub(crate) const SAMPLED_US: i64 = 600 * SECOND;
const KEPT_EVENTS: usize = 8_192;
const KEPT_SPANS: usize = 512;
/// Equal events of different nodes within this time are one.
const MERGED_US: i64 = 5 * SECOND;

/// The cluster's figures at one moment. None: nobody could say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) at_us: i64,
    pub(crate) entries_a_second: Option<u64>,
    /// Log records that the leader has and no other site.
    pub(crate) remote_lag: Option<u64>,
    pub(crate) budget_percent: Option<u64>,
    /// The 99th percentile of the latency of all nodes' appends.
    pub(crate) p99_us: Option<u64>,
    pub(crate) nodes: BTreeMap<String, NodeSample>,
}

/// One node's figures at that moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct NodeSample {
    pub(crate) p99_us: Option<u64>,
    /// Log records that it lacks, in the group where it lacks most.
    pub(crate) lag: Option<u64>,
    pub(crate) free_bytes: Option<u64>,
}

/// An event, ordered by its time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Event {
    pub(crate) at_us: i64,
    pub(crate) node: String,
    pub(crate) group: u32,
    pub(crate) kind: String,
    pub(crate) message: String,
}

/// From a moment to a later one, microseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub(crate) from: i64,
    pub(crate) to: i64,
}

/// Spans in order, of which none touches another.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Spans(pub(crate) Vec<Span>);

impl Spans {
    pub(crate) fn add(&mut self, mut new: Span) {
        new.from = new.from.min(new.to);
        self.0.retain(|old| {
            let touches = old.from <= new.to && new.from <= old.to;
            if touches {
                new = Span { from: old.from.min(new.from), to: old.to.max(new.to) };
            }
            !touches
        });
        self.0.insert(self.0.partition_point(|old| *old < new), new);
        if self.0.len() > KEPT_SPANS {
            self.0.remove(0);
        }
    }

    /// The parts of `within` that no span covers.
    pub(crate) fn gaps(&self, within: Span) -> Vec<Span> {
        let (mut gaps, mut from) = (Vec::new(), within.from);
        for span in &self.0 {
            gaps.push(Span { from, to: span.from.min(within.to) });
            from = from.max(span.to);
        }
        gaps.push(Span { from, to: within.to });
        gaps.retain(|gap| gap.from < gap.to);
        gaps
    }
}

/// Equal events of several nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Merged<'a> {
    /// The earliest of them.
    pub(crate) event: &'a Event,
    pub(crate) nodes: BTreeSet<&'a str>,
}

/// The console's memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    pub(crate) samples: VecDeque<Sample>,
    pub(crate) events: BTreeSet<Event>,
    /// By node: its appends of the last seconds.
    pub(crate) latencies: BTreeMap<String, Window>,
    /// By node: when its events are known.
    pub(crate) observed: BTreeMap<String, Spans>,
    /// By node: when the console has seen it lead a group.
    pub(crate) led: BTreeMap<String, Spans>,
    /// When the console has seen a drill run.
    pub(crate) drilled: Spans,
}

impl History {
    pub(crate) fn add_sample(&mut self, sample: Sample) {
        self.samples.retain(|old| (sample.at_us - SAMPLED_US..sample.at_us).contains(&old.at_us));
        self.samples.push_back(sample);
    }

    pub(crate) fn add_event(&mut self, v1::Event { at_us, node, group, kind, message }: v1::Event) {
        self.events.insert(Event { at_us, node, group, kind, message });
        if self.events.len() > KEPT_EVENTS
            && let Some(dropped) = self.events.pop_first()
            && let Some(observed) = self.observed.get_mut(&dropped.node)
        {
            observed.0.retain(|span| span.to > dropped.at_us);
            observed.0.iter_mut().for_each(|span| span.from = span.from.max(dropped.at_us));
        }
    }

    /// When a node has led: as the console has seen it, and as its events say.
    pub(crate) fn leadership(&self, node: &str) -> Spans {
        let mut spans = self.led.get(node).cloned().unwrap_or_default();
        for ready in self.events.iter().filter(|event| event.node == node && event.kind == "leader_ready") {
            let ends_it = |later: &Event| {
                later.group == ready.group
                    && (later.kind == "leader_ready" || later.node == node && later.kind == "leader_changed")
            };
            spans.add(self.until(ready, ends_it));
        }
        spans
    }

    /// When drills have run: as the console has seen it, and as the events say.
    pub(crate) fn drills(&self) -> Spans {
        let mut spans = self.drilled.clone();
        for imposed in self.events.iter().filter(|event| event.kind == "fault_imposed") {
            spans.add(self.until(imposed, |later| later.node == imposed.node && later.kind == "fault_ended"));
        }
        spans
    }

    /// From an event to the one that ends what it has begun, but no further than its node was observed.
    fn until(&self, begin: &Event, ends_it: impl Fn(&Event) -> bool) -> Span {
        let observed = self.observed.get(&begin.node).into_iter().flat_map(|spans| &spans.0);
        let known_until = observed.map(|span| span.to).find(|to| *to >= begin.at_us).unwrap_or(begin.at_us);
        let end = self.events.range(begin..).skip(1).find(|later| ends_it(later));
        Span { from: begin.at_us, to: end.map_or(known_until, |end| end.at_us.min(known_until)) }
    }

    /// Up to `count` merged events before a moment, the newest first.
    pub(crate) fn merged(&self, before_us: i64, count: usize) -> Vec<Merged<'_>> {
        let mut merged: Vec<Merged<'_>> = Vec::new();
        for event in self.events.iter().rev().filter(|event| event.at_us < before_us) {
            let is_equal = |one: &Event| {
                (one.group, &one.kind, &one.message) == (event.group, &event.kind, &event.message)
            };
            let is_full = merged.len() == count;
            let mut near = merged
                .iter_mut()
                .rev()
                .take_while(|one| one.event.at_us.saturating_sub(event.at_us) <= MERGED_US);
            match near.find(|one| is_equal(one.event) && !one.nodes.contains(event.node.as_str())) {
                Some(one) => {
                    one.event = event;
                    one.nodes.insert(&event.node);
                }
                None if is_full => break,
                None => merged.push(Merged { event, nodes: BTreeSet::from([event.node.as_str()]) }),
            }
        }
        merged.sort_by_key(|one| std::cmp::Reverse(one.event.at_us));
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(events: &[(i64, &str, &str)]) -> History {
        let mut history = History::default();
        for (at, node, kind) in events {
            let (node, kind) = ((*node).to_owned(), (*kind).to_owned());
            history.observed.entry(node.clone()).or_default().add(span(0, 100));
            history.add_event(v1::Event { at_us: at * SECOND, node, kind, ..Default::default() });
        }
        history
    }

    fn span(from: i64, to: i64) -> Span {
        Span { from: from * SECOND, to: to * SECOND }
    }

    #[test]
    fn spans_join_and_leave_their_gaps() {
        let mut spans = Spans::default();
        [span(7, 8), span(1, 2), span(4, 5), span(2, 4)].into_iter().for_each(|one| spans.add(one));
        assert_eq!(spans.0, [span(1, 5), span(7, 8)]);
        assert_eq!(spans.gaps(span(0, 9)), [span(0, 1), span(5, 7), span(8, 9)]);
        assert_eq!(spans.gaps(span(2, 6)), [span(5, 6)]);
    }

    #[test]
    fn equal_events_of_several_nodes_are_one_and_those_of_one_node_are_not() {
        let history =
            history(&[(1, "a1", "x"), (1, "a1", "x"), (2, "b1", "x"), (20, "a1", "x"), (21, "a1", "x")]);
        let nodes: Vec<_> = history.merged(i64::MAX, 9).iter().map(|one| one.nodes.len()).collect();
        assert_eq!(nodes, [1, 1, 2]);
        assert_eq!(history.merged(21 * SECOND, 1)[0].event.at_us, 20 * SECOND);
    }

    #[test]
    fn leadership_ends_with_the_next_leader_or_with_what_was_observed() {
        let history =
            history(&[(1, "a1", "leader_ready"), (5, "b1", "leader_changed"), (6, "b1", "leader_ready")]);
        assert_eq!(history.leadership("a1").0, [span(1, 6)]);
        assert_eq!(history.leadership("b1").0, [span(6, 100)]);
    }

    #[test]
    fn the_time_of_forgotten_events_is_not_observed() {
        let mut history = history(&[(1, "a1", "x")]);
        for at in 0..i64::try_from(KEPT_EVENTS).unwrap() {
            history.add_event(v1::Event { at_us: 2 * SECOND + at, node: "a1".into(), ..Default::default() });
        }
        assert_eq!((history.events.len(), &history.observed["a1"].0[..]), (KEPT_EVENTS, &[span(1, 100)][..]));
    }
}
