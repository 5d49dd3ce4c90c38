//! Each row changes a few figures of one run, and expects a cause.

use super::*;
use crate::figures::{CaseFigures, Latency};
use crate::host::Host;
use crate::nvme::deployed::report::{Cluster, Declared, FORMAT, Node, Rates};
use crate::nvme::deployed::words;
use crate::nvme::run::{Asked, State};

type Change = fn(&mut Run);

/// Name, site and round trip from a1.
const NODES: [(&str, &str, f64); 5] = [
    ("a1", "east", 0.0),
    ("a2", "east", 0.2),
    ("b1", "east", 1.0),
    ("b2", "east", 1.1),
    ("c1", "west", 30.0),
];

fn case(rate: f64, p50_ms: f64, p99_ms: f64) -> Measurement {
    let (p50_us, p99_us) = (p50_ms * 1e3, p99_ms * 1e3);
    let load = CaseFigures::of_open_loop(
        rate,
        Latency { count: 9, p50_us, p99_us, p999_us: p99_us, max_us: p99_us },
    );
    let cpu = Some(Cpu { cores: 8.0, used: 2.0, waiting: Some(0.1) });
    let nodes = NODES.map(|(node, _, round_trip_ms)| NodeFigures {
        node: node.into(),
        counts: true,
        is_voter: true,
        call_ms: Some(0.2),
        round_trip_ms: (node != "a1").then_some(round_trip_ms),
        behind_ms: Some(round_trip_ms + 0.3),
        flush_ms: Some(0.2),
        apply_ms: Some(0.2),
        metrics: Some(Rates { append_ms: Some(2.0), cpu, ..Rates::default() }),
        no_metrics: None,
    });
    Measurement {
        class: Class::City,
        load: CaseFigures { too_high: (p99_ms > 30.0).then(|| "p99 is above 30 ms".into()), ..load },
        appended: 1,
        leader: Some("a1".into()),
        nodes: nodes.into(),
        events: Vec::new(),
    }
}

/// 10,000 a second were carried, and 20,000 took 100 ms, although no node shows why. Then the run is changed, and judged.
pub(crate) fn overloaded(change: impl FnOnce(&mut Run)) -> Run {
    let nodes = NODES.map(|(name, site, _)| Node {
        name: name.into(),
        zone: name[..1].into(),
        site: site.into(),
        incarnation: None,
        host: Some(Host::example(name, 100.0)),
    });
    let mut run = Run {
        format: FORMAT.into(),
        version: "0.3.0".into(),
        begun: "2026-12-24T03:00:00Z".into(),
        command: "tercet-bench nvme".into(),
        asked: Asked { per_second: 20_000.0, p99_ms: 30.0 },
        state: State::Ended,
        failure: None,
        machine: Host::example("", 1.0).machine,
        cluster: Cluster {
            name: "c".into(),
            id: "id".into(),
            has_tls: true,
            groups: 1,
            journal: "bench-nvme".into(),
            group: 0,
            nodes: nodes.into(),
            declared: Some(vec![Declared { zones: ["a".into(), "b".into()], round_trip_ms: 1.0 }]),
        },
        neighbours: None,
        doubts: Vec::new(),
        measurements: vec![case(10_000.0, 3.0, 9.0), case(20_000.0, 5.0, 100.0)],
        bottleneck: Bottleneck::default(),
    };
    change(&mut run);
    Run { bottleneck: find(&run), ..run }
}

/// Changes these nodes in every case.
fn each(run: &mut Run, names: &str, change: impl Fn(&mut NodeFigures)) {
    let all = run.measurements.iter_mut().flat_map(|case| &mut case.nodes);
    all.filter(|figures| names.contains(&figures.node)).for_each(change);
}

fn metrics(run: &mut Run, names: &str, change: impl Fn(&mut Rates)) {
    each(run, names, |figures| change(figures.metrics.as_mut().unwrap()));
}

fn cpu(run: &mut Run, names: &str, used: f64, waiting: f64) {
    metrics(run, names, |rates| rates.cpu = Some(Cpu { cores: 8.0, used, waiting: Some(waiting) }));
}

/// Appends take 40 ms in the leader, and both nodes of zone b have a record after 20 ms, of which their disks take so many.
fn queued_at_b(run: &mut Run, flush_ms: f64) {
    metrics(run, "a1", |rates| rates.append_ms = Some(40.0));
    each(run, "b1 b2", |figures| (figures.behind_ms, figures.flush_ms) = (Some(20.0), Some(flush_ms)));
    each(run, "b2", |figures| figures.behind_ms = Some(21.0));
}

/// Only one rate was measured.
fn only(run: &mut Run, p50_ms: f64, p99_ms: f64) {
    run.measurements = vec![case(2_500.0, p50_ms, p99_ms)];
}

fn slow_disks(run: &mut Run, names: &str) {
    for node in run.cluster.nodes.iter_mut().filter(|node| names.contains(&node.name)) {
        node.host = Some(Host::example(&node.name, 25_000.0));
    }
}

fn check(rows: &[(&str, Change)]) {
    for (row, (expected, change)) in rows.iter().enumerate() {
        let said = words::bottleneck(&overloaded(change));
        assert!(said.contains(expected), "row {row}: {said}");
    }
}

#[test]
fn the_way_of_one_payment_is_named_if_it_takes_most_of_the_time() {
    check(&[
        ("is the round trip of the link from a1 to b1", |run| {
            only(run, 26.0, 35.0);
            each(run, "b1 b2", |figures| figures.round_trip_ms = Some(25.0));
        }),
        // The remote site is the second zone if it is nearer than b, or b is down.
        ("is the round trip of the link from a1 to c1", |run| {
            only(run, 31.0, 35.0);
            each(run, "b1 b2", |figures| figures.round_trip_ms = Some(80.0));
        }),
        ("is the round trip of the link from a1 to c1", |run| {
            only(run, 31.0, 35.0);
            each(run, "b1 b2", |figures| figures.counts = false);
        }),
        // No rate can keep the limit, whatever else is slow.
        ("is the round trip of the link from a1 to c1", |run| {
            only(run, 900.0, 2_000.0);
            (run.measurements[0].class, run.measurements[0].load.load_limit) =
                (Class::Geo, Some("streams".into()));
        }),
        ("is the disk of b1", |run| {
            only(run, 27.0, 35.0);
            slow_disks(run, "b1 b2");
        }),
        ("is the way from the load's machine to a1", |run| {
            only(run, 42.0, 45.0);
            each(run, "a1", |figures| figures.call_ms = Some(40.0));
        }),
        // Nobody waits for these.
        ("cannot be told", |run| {
            only(run, 27.0, 35.0);
            slow_disks(run, "b1 c1");
        }),
        ("Every rate was sustained. The bottleneck for latency is the round trip", |run| only(run, 1.8, 9.0)),
        ("No bottleneck was reached", |run| only(run, 3.0, 9.0)),
    ]);
}

#[test]
fn a_queue_is_named_by_where_records_wait() {
    check(&[
        ("is the disk of b1", |run| queued_at_b(run, 15.0)),
        ("is the bandwidth of the link from a1 to b1", |run| queued_at_b(run, 1.0)),
        ("is the CPU of b1", |run| {
            queued_at_b(run, 15.0);
            cpu(run, "b1", 7.5, 0.0);
        }),
        ("is the CPU of a1", |run| cpu(run, "a1", 0.4, 0.9)),
        ("is the disk of b1", |run| {
            queued_at_b(run, 15.0);
            cpu(run, "c1", 8.0, 9.0);
            cpu(run, "a1", 4.0, 0.9);
        }),
        ("is the work that a1 does for one group", |run| {
            metrics(run, "a1", |rates| rates.append_ms = Some(40.0));
            each(run, "a1", |figures| figures.apply_ms = Some(18.0));
        }),
        ("is the work that a1 does for one group", |run| {
            metrics(run, "a1", |rates| rates.append_ms = Some(40.0))
        }),
        ("is the way from the load's machine to a1", |run| run.measurements[1] = case(20_000.0, 80.0, 100.0)),
        ("is the load generator", |run| {
            queued_at_b(run, 15.0);
            run.measurements[1].load.load_limit = Some("its thread".into());
        }),
        ("is the disk of b1", |run| {
            queued_at_b(run, 15.0);
            run.measurements[1].load.first_error = Some(crate::load::ABANDONED.into());
        }),
    ]);
}

#[test]
fn what_is_missing_is_named_instead_of_a_guess() {
    check(&[
        ("no rate has been measured", |run| run.measurements.clear()),
        ("means do not show", |_| ()),
        ("a leader was elected", |run| {
            queued_at_b(run, 15.0);
            run.measurements[1].events.push(Event::LeaderChanged);
        }),
        // The calm repetition decides, although it was slower.
        ("is the CPU of a1", |run| {
            run.measurements[1].events.push(Event::LeaderChanged);
            run.measurements.push(case(20_000.0, 5.0, 200.0));
            cpu(run, "a1", 8.0, 0.0);
        }),
        ("the first with: DISK_FULL", |run| run.measurements[1].load.first_error = Some("DISK_FULL".into())),
        ("the leader's status", |run| run.measurements[1].leader = None),
        ("the metrics of b1 are missing", |run| {
            queued_at_b(run, 15.0);
            each(run, "b1", |figures| figures.metrics = None);
        }),
        ("the metrics of a1 lack its use of CPU", |run| metrics(run, "a1", |rates| rates.cpu = None)),
        ("b1 did not report its progress", |run| {
            queued_at_b(run, 15.0);
            each(run, "b1", |figures| figures.flush_ms = None);
        }),
        ("at no disk, link or processor", |run| {
            metrics(run, "a1", |rates| rates.append_ms = Some(10.0));
            each(run, "b1 b2", |figures| figures.behind_ms = Some(3.0));
        }),
    ]);
}

#[test]
fn no_is_said_only_of_a_calm_case_that_the_load_could_send() {
    let rows: [(Option<bool>, Change); 6] = [
        (Some(false), |_| ()),
        (Some(false), |run| only(run, 40.0, 50.0)),
        (Some(true), |run| run.measurements.push(case(20_000.0, 5.0, 20.0))),
        (None, |run| run.measurements.truncate(1)),
        (None, |run| run.measurements[1].events.push(Event::LeaderChanged)),
        (None, |run| run.measurements[1].load.load_limit = Some("its thread".into())),
    ];
    for (row, (expected, change)) in rows.into_iter().enumerate() {
        assert_eq!(words::answer(&overloaded(change)).0, expected, "row {row}");
    }
}

#[test]
fn a_link_that_is_slower_than_declared_is_a_warning() {
    let warnings =
        |ms| words::warnings(&overloaded(|run| each(run, "b1", |figures| figures.round_trip_ms = Some(ms))));
    assert_eq!(warnings(1.5), [""; 0]);
    assert_eq!(warnings(4.0), ["The round trip from a1 to b1 takes 4.00 ms, and 1.00 ms are declared."]);
}
