//! Names what limits a deployed cluster, from the figures of a run.
//!
//! It looks at the lowest rate that was too high. First it asks whether the way of a single payment takes most of the time by itself: to
//! the leader, to the last voter that the class waits for, and onto that voter's disk. If not, it asks where the payments queue.
//!
//! Invariants: a cause is named only from figures that were measured, never because the others are unknown; a case that an event has
//! disturbed decides nothing.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tercet_ledger::placement::{self, Voter, watermark};

use super::report::{Class, Cpu, Event, Measurement, NodeFigures, Run};
use crate::sweep::KEPT_UP;

/// A node that uses this share of its cores has none to spare.
const CORES_USED_MAX: f64 = 0.85;
/// Nor has one whose threads wait for a core so much, on average, and for at least half as long as they run.
const THREADS_WAITING_MAX: f64 = 0.5;
/// Appends queue in the leader if they take this many times as long there as on their way without any queue.
const QUEUED: f64 = 2.0;
/// Less than this on the way to a follower and back is the nodes' own handling of messages, whatever the link.
const LINK_WAIT_MS_MIN: f64 = 5.0;

/// What limits the cluster, and why that is said.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bottleneck {
    pub(crate) cause: Cause,
    /// The place of the deciding case among the measurements.
    pub(crate) measurement: Option<usize>,
    pub(crate) evidence: Vec<Evidence>,
}

/// A bottleneck, or why none is named.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Cause {
    /// The round trip between two nodes.
    RoundTrip {
        from: String,
        to: String,
    },
    /// What the link between two nodes carries in a second.
    Bandwidth {
        from: String,
        to: String,
    },
    Disk {
        node: String,
    },
    Processors {
        node: String,
    },
    /// The work for one group that the leader cannot spread over cores.
    Group {
        node: String,
    },
    /// The way from the load's machine to the leader.
    ClientLink {
        node: String,
    },
    LoadGenerator,
    /// Every rate was carried, and no part of the way takes most of the time.
    NotReached,
    Unknown {
        missing: Missing,
    },
    #[default]
    NotMeasured,
}

/// What would be needed to name a bottleneck.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Missing {
    /// A case without these events.
    Calm {
        events: Vec<Event>,
    },
    /// A case in which requests were answered. They failed with this error.
    Answers {
        error: String,
    },
    /// The statuses of a node, or of the leader.
    Status {
        node: Option<String>,
    },
    Metrics {
        node: String,
    },
    /// The use of processors, which this node's metrics lack.
    Cpu {
        node: String,
    },
    /// The cause of short pauses, which means cannot show.
    Pauses,
    /// A place where payments wait much longer than elsewhere.
    Queue,
}

/// One figure that a cause rests on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Evidence {
    Call { node: String, ms: f64 },
    RoundTrip { from: String, to: String, ms: f64, declared_ms: Option<f64> },
    Write { node: String, p50_ms: f64, p99_ms: f64 },
    NoHostFile { node: String },
    Load { why: String },
    Cpu { node: String, cpu: Cpu },
    Append { node: String, ms: f64 },
    Behind { node: String, ms: f64 },
    Flush { node: String, ms: f64 },
    Apply { node: String, ms: f64 },
}

/// The way of a single payment, without any queue.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Way<'r> {
    leader: &'r str,
    /// The last voter that the class waits for.
    pub(crate) voter: &'r str,
    pub(crate) call_ms: f64,
    pub(crate) round_trip_ms: f64,
    /// The p50 and the p99 of a write on that voter's disk. None: there is no file of its host.
    pub(crate) write_ms: Option<[f64; 2]>,
}

impl<'r> Way<'r> {
    /// None: the leader, or too many round trips, were not seen.
    pub(crate) fn of(run: &'r Run, case: &'r Measurement) -> Option<Self> {
        let (leader, links) = (case.leader.as_deref()?, run.links());
        let round_trip_ms = |node: &str| match node == leader {
            true => Some(0.0),
            false => Some(links.iter().find(|link| link.from == leader && link.to == node)?.measured_ms),
        };
        let write_ms = |node: &str| {
            let latency = run.cluster.host(node)?.write.latency;
            Some([latency.p50_us / 1e3, latency.p99_us / 1e3])
        };
        let takes_ms = |node: &str| Some(round_trip_ms(node)? + write_ms(node).map_or(0.0, |[p50, _]| p50));
        let voter = &last_needed(run, case, |figures| takes_ms(&figures.node))?.node;
        let calls = run.measurements.iter().filter_map(|case| case.node(leader)?.call_ms);
        let call_ms = calls.reduce(f64::min)?;
        Some(Self { leader, voter, call_ms, round_trip_ms: round_trip_ms(voter)?, write_ms: write_ms(voter) })
    }

    /// Its usual time.
    pub(crate) fn p50_ms(&self) -> f64 {
        self.call_ms + self.round_trip_ms + self.write_ms.map_or(0.0, |[p50, _]| p50)
    }

    /// Its parts, and what each takes of a p50 (0) or of a p99 (1).
    fn parts(&self, percentile: usize) -> [(f64, Cause); 3] {
        let (leader, voter) = (self.leader.to_owned(), self.voter.to_owned());
        [
            (self.call_ms, Cause::ClientLink { node: leader.clone() }),
            (self.round_trip_ms, Cause::RoundTrip { from: leader, to: voter.clone() }),
            (self.write_ms.map_or(0.0, |write| write[percentile]), Cause::Disk { node: voter }),
        ]
    }

    fn evidence(&self, run: &Run) -> Vec<Evidence> {
        let (from, node) = (self.leader.to_owned(), self.voter.to_owned());
        let declared_ms = run.cluster.declared_ms(&from, &node);
        let call = Evidence::Call { node: from.clone(), ms: self.call_ms };
        let link = (from != node).then(|| Evidence::RoundTrip {
            from,
            to: node.clone(),
            ms: self.round_trip_ms,
            declared_ms,
        });
        let write = match self.write_ms {
            Some([p50_ms, p99_ms]) => Evidence::Write { node, p50_ms, p99_ms },
            None => Evidence::NoHostFile { node },
        };
        [Some(call), link, Some(write)].into_iter().flatten().collect()
    }
}

/// The slowest of the fastest voters that satisfy the class, by the rule that the leader uses.
fn last_needed<'r>(
    run: &Run,
    case: &'r Measurement,
    takes_ms: impl Fn(&NodeFigures) -> Option<f64>,
) -> Option<&'r NodeFigures> {
    let numbered = || (0_u64..).zip(&case.nodes).filter(|(_, figures)| figures.is_voter);
    let voters = numbered().map(|(id, figures)| {
        let node = run.cluster.node(&figures.node)?;
        Some(Voter::new(id, &node.zone, &node.site))
    });
    let voters: Vec<Voter> = voters.collect::<Option<_>>()?;
    let counted = numbered().filter(|(_, figures)| figures.counts);
    let mut timed: Vec<_> =
        counted.filter_map(|(id, figures)| Some((takes_ms(figures)?, id, figures))).collect();
    // Of equals, the first of the topology counts as the faster.
    timed.sort_by(|one, other| other.0.total_cmp(&one.0).then(other.1.cmp(&one.1)));
    // As if the slowest had acknowledged record 1, the next one record 2, and so on.
    let acknowledged: BTreeMap<u64, u64> = timed.iter().map(|(_, id, _)| *id).zip(1..).collect();
    let class = match case.class {
        Class::City => placement::Class::City,
        Class::Geo => placement::Class::Geo,
    };
    let place = watermark(class, &voters, &acknowledged).checked_sub(1)?;
    Some(timed.get(usize::try_from(place).ok()?)?.2)
}

/// The lowest rate that was too high above all that were carried, else the highest one. Of its measurements, the best calm one.
fn deciding(run: &Run) -> Option<(usize, &Measurement)> {
    let rated = || {
        run.measurements
            .iter()
            .enumerate()
            .filter_map(|(at, case)| Some((case.load.due_per_second?, at, case)))
    };
    let carried = rated().filter(|(_, _, case)| case.load.too_high.is_none());
    let carried = carried.max_by(|one, other| one.0.total_cmp(&other.0));
    let broken = rated().filter(|(rate, ..)| carried.is_none_or(|(highest, ..)| *rate > highest));
    let key = |(rate, _, case): &(f64, usize, &Measurement)| {
        (*rate, !case.events.is_empty(), case.load.failed > 0, case.load.latency.p99_us)
    };
    let lowest =
        broken.min_by(|one, other| key(one).partial_cmp(&key(other)).unwrap_or(std::cmp::Ordering::Equal));
    lowest.or(carried).map(|(_, at, case)| (at, case))
}

/// Decides.
pub(super) fn find(run: &Run) -> Bottleneck {
    let Some((at, case)) = deciding(run) else { return Bottleneck::default() };
    let mut evidence = Vec::new();
    let cause = cause(run, case, &mut evidence).unwrap_or_else(|missing| Cause::Unknown { missing });
    Bottleneck { cause, measurement: Some(at), evidence }
}

fn cause(run: &Run, case: &Measurement, evidence: &mut Vec<Evidence>) -> Result<Cause, Missing> {
    let (load, is_carried) = (&case.load, case.load.too_high.is_none());
    if !case.events.is_empty() && !is_carried {
        return Err(Missing::Calm { events: case.events.clone() });
    }
    let has_kept_up = load.appends_per_second >= load.due_per_second.unwrap_or(0.0) * KEPT_UP;
    // Requests that are given up behind a queue are its effect. Otherwise the error is what must be looked at.
    if let Some(error) =
        load.first_error.clone().filter(|error| load.latency.count == 0 || error != crate::load::ABANDONED)
    {
        return Err(Missing::Answers { error });
    }
    let way = Way::of(run, case);
    if let Some(way) = &way {
        evidence.extend(way.evidence(run));
        let (p50_ms, p99_ms) = (load.latency.p50_us / 1e3, load.latency.p99_us / 1e3);
        let parts = way.parts(usize::from(!is_carried));
        let sum_ms: f64 = parts.iter().map(|(ms, _)| ms).sum();
        let [first, rest @ ..] = parts;
        let (largest_ms, largest) =
            rest.into_iter().fold(first, |most, part| if part.0 > most.0 { part } else { most });
        let is_hopeless = sum_ms >= run.asked.p99_ms && run.rates().all(|case| case.load.too_high.is_some());
        if is_hopeless || has_kept_up && largest_ms * 2.0 >= if is_carried { p50_ms } else { p99_ms } {
            return Ok(largest);
        }
    }
    if is_carried {
        return Ok(Cause::NotReached);
    }
    if let Some(why) = load.load_limit.clone() {
        evidence.push(Evidence::Load { why });
        return Ok(Cause::LoadGenerator);
    }
    queue(run, case, &way.ok_or(Missing::Status { node: None })?, has_kept_up, evidence)
}

/// Where payments queue.
fn queue(
    run: &Run,
    case: &Measurement,
    way: &Way<'_>,
    has_kept_up: bool,
    evidence: &mut Vec<Evidence>,
) -> Result<Cause, Missing> {
    let name = |figures: &NodeFigures| figures.node.clone();
    let unseen = |figures: &NodeFigures| Missing::Status { node: Some(name(figures)) };
    let leader = case.node(way.leader).ok_or(Missing::Status { node: None })?;
    let voter = last_needed(run, case, |figures| figures.behind_ms).ok_or_else(|| unseen(leader))?;
    let (behind_ms, apply_ms) = voter.behind_ms.zip(leader.apply_ms).ok_or_else(|| unseen(leader))?;
    let append_ms = leader.metrics.as_ref().and_then(|metrics| metrics.append_ms);
    evidence.extend(append_ms.map(|ms| Evidence::Append { node: name(leader), ms }));
    evidence.push(Evidence::Behind { node: name(voter), ms: behind_ms });
    evidence.extend(voter.flush_ms.map(|ms| Evidence::Flush { node: name(voter), ms }));
    evidence.push(Evidence::Apply { node: name(leader), ms: apply_ms });

    // A node without processor time to spare is late everywhere, so that its backlogs say nothing of disks and links.
    let needed = if voter.node == leader.node { vec![leader] } else { vec![leader, voter] };
    let cpu = |figures: &NodeFigures| figures.metrics.as_ref()?.cpu;
    evidence.extend(
        needed.iter().filter_map(|figures| Some(Evidence::Cpu { node: name(figures), cpu: cpu(figures)? })),
    );
    if let Some(short) = needed.iter().find(|figures| cpu(figures).is_some_and(is_short)) {
        return Ok(Cause::Processors { node: name(short) });
    }
    if let Some(unknown) = needed.iter().find(|figures| cpu(figures).is_none()) {
        let node = name(unknown);
        return Err(if unknown.metrics.is_none() {
            Missing::Metrics { node }
        } else {
            Missing::Cpu { node }
        });
    }
    let append_ms = append_ms.ok_or_else(|| Missing::Metrics { node: name(leader) })?;
    let is_queued = append_ms >= QUEUED * way.p50_ms() && append_ms * 4.0 >= run.asked.p99_ms;
    if !is_queued {
        // The leader answers quickly, and yet the clients wait.
        let are_all_late = !has_kept_up || case.load.latency.p50_us / 1e3 > run.asked.p99_ms;
        let is_outside = are_all_late && case.load.latency.p50_us / 1e3 >= QUEUED * append_ms;
        return if is_outside { Ok(Cause::ClientLink { node: name(leader) }) } else { Err(Missing::Pauses) };
    }
    // The log passes records on quickly, so appends wait before it or behind it.
    if apply_ms >= behind_ms || (behind_ms + apply_ms) * 4.0 < append_ms {
        return Ok(Cause::Group { node: name(leader) });
    }
    let flush_ms = voter.flush_ms.ok_or_else(|| unseen(voter))?;
    if flush_ms * 2.0 >= behind_ms {
        return Ok(Cause::Disk { node: name(voter) });
    }
    let round_trip_ms = voter.round_trip_ms.ok_or_else(|| unseen(leader))?;
    if behind_ms - flush_ms >= LINK_WAIT_MS_MIN.max(QUEUED * round_trip_ms) {
        return Ok(Cause::Bandwidth { from: name(leader), to: name(voter) });
    }
    Err(Missing::Queue)
}

fn is_short(Cpu { cores, used, waiting }: Cpu) -> bool {
    used >= cores * CORES_USED_MAX
        || waiting.is_some_and(|waiting| waiting >= THREADS_WAITING_MAX.max(used / 2.0))
}
