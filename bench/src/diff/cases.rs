//! The figures of a load's cases, and the outages in them. Pure.
//!
//! Invariant: the seconds of an outage do not count towards the spread, which would otherwise excuse the outage.

use super::figure::{Figure, spread};
use crate::figures::{CaseFigures, Latency, ratio};
use crate::load::Second;
use crate::report::{Report, median};

/// A second is idle if it has less than this share of the answers of a usual one.
const IDLE_SHARE: f64 = 0.1;
/// With fewer answers in a usual second, an idle one is no sign of an outage.
const USUAL_ANSWERS_MIN: f64 = 3.0;
/// A request has stalled if it took a second, and this many times the median.
const STALL_FACTOR: f64 = 20.0;
const SECOND_US: f64 = 1e6;

/// The length of the longest stall, in seconds; 0 if there was none.
pub(super) fn stall_seconds(latency: &Latency) -> f64 {
    let has_stalled = latency.max_us >= SECOND_US.max(STALL_FACTOR * latency.p50_us);
    if has_stalled { latency.max_us / SECOND_US } else { 0.0 }
}

/// The figures that measure what went wrong in a case.
pub(super) fn faults(case: &str, outage_seconds: f64, failed: u64) -> [Figure; 2] {
    let fault =
        |what, value, unit| Figure { is_fault: true, ..Figure::cost(format!("{case}, {what}"), value, unit) };
    [fault("outage", outage_seconds, " s"), fault("failed requests", ratio(failed, 1.0), "")]
}

/// The whole seconds of a case that was to last `planned_seconds`, or 0 if that is not known.
#[expect(clippy::cast_possible_truncation, reason = "at most a day")]
fn whole_seconds(case: &CaseFigures, planned_seconds: f64) -> Vec<Second> {
    let mut seconds = case.seconds.clone();
    let entries: f64 = seconds.iter().map(|second| ratio(second.entries, 1.0)).sum();
    let is_planned = planned_seconds > 0.0 && case.stopped.is_none();
    let length = if is_planned { planned_seconds } else { entries / case.entries_per_second + 1e-6 };
    // The series ends with the last answer, so an outage that lasted until the end is missing from it.
    if length.is_finite() && (case.failed > 0 || case.latency.max_us >= SECOND_US || case.latency.count == 0)
    {
        seconds.resize(length.clamp(0.0, 86_400.0) as usize, Second::default());
    } else {
        // The last second may not be a whole one.
        seconds.pop();
    }
    seconds
}

fn of_case(case: &CaseFigures, planned_seconds: f64, disk_us: Option<f64>) -> Vec<Figure> {
    let answers = |second: &Second| ratio(second.answered, 1.0);
    let seconds = whole_seconds(case, planned_seconds);
    let usual = median(seconds.iter().map(answers).filter(|answers| *answers > 0.0).collect());
    let is_idle = |second: &&Second| usual >= USUAL_ANSWERS_MIN && answers(second) < usual * IDLE_SHARE;
    let (idle, mut steady): (Vec<&Second>, Vec<&Second>) = seconds.iter().partition(is_idle);
    let stall = [Some(case.latency), case.reads].iter().flatten().map(stall_seconds).fold(0.0, f64::max);
    if stall > 0.0 {
        steady.retain(|second| second.max_us < SECOND_US);
    }
    let outage_seconds = ratio(idle.len() as u64, 1.0).max(stall);
    let has_outage = outage_seconds > 0.0 || case.failed > 0;
    let of_seconds = |figure: Figure, part: fn(&Second) -> f64| Figure {
        spread: spread(&steady.iter().map(|second| part(second)).collect::<Vec<_>>()),
        disk_us,
        has_outage,
        ..figure
    };
    let name = &case.name;
    let throughput = Figure::rate(format!("{name}, payments"), case.entries_per_second);
    let mut figures = vec![of_seconds(throughput, |second| ratio(second.entries, 1.0))];
    // Without an answer there is no latency.
    let latencies = [("", Some(case.latency)), ("reads, ", case.reads)];
    for (kind, latency) in latencies.into_iter().filter_map(|(kind, latency)| Some((kind, latency?))) {
        let time = |what, us| Figure::cost(format!("{name}, {kind}{what}"), us / 1e3, " ms");
        if latency.count > 0 {
            figures.push(of_seconds(time("p50", latency.p50_us), |second| second.p50_us));
            figures.push(of_seconds(time("p99", latency.p99_us), |second| second.p99_us));
        }
    }
    figures.extend(faults(name, outage_seconds, case.failed));
    figures
}

/// The figures of all cases. Of a rate that a sweep has repeated, the better measurement counts.
pub(super) fn of_cases(report: &Report, disk_us: Option<f64>) -> Vec<Figure> {
    let is_sweep = report.cases.iter().any(|case| case.too_high.is_some());
    let cases = if is_sweep { report.rates() } else { report.cases.iter().collect() };
    let figures = cases.iter().enumerate().flat_map(|(at, case)| {
        // `--clients 8,8` measures a case twice.
        let name = match cases[..at].iter().filter(|earlier| earlier.name == case.name).count() {
            0 => case.name.clone(),
            earlier => format!("{} ({})", case.name, earlier + 1),
        };
        of_case(&CaseFigures { name, ..(*case).clone() }, report.seconds, disk_us)
    });
    figures.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diff::figure::Verdict;

    /// An open loop's answers are as many as were due and hardly vary, so their spread says nothing about that of the p50. Neither
    /// 3.02 against 3.10 ms nor an equal throughput is WORSE.
    #[test]
    fn the_p50_of_an_open_loop_has_its_own_spread() {
        let run = |entries_per_second, p50s_us: [f64; 4]| {
            let second =
                |p50_us| Second { answered: 20_000, entries: 20_000, p50_us, p99_us: 9e3, max_us: 1e4 };
            let latency = Latency { count: 1, p50_us: p50s_us[0], p99_us: 9e3, p999_us: 1e4, max_us: 1e4 };
            let case = CaseFigures::of_open_loop(20_000.0, latency);
            let case = CaseFigures { entries_per_second, seconds: p50s_us.map(second).into(), ..case };
            of_cases(&Report::of_cases(vec![case]), Some(80.0))
        };
        // The last second is not a whole one.
        let before = run(20_000.0, [3_000.0, 2_700.0, 3_300.0, 0.0]);
        let after = run(19_950.0, [3_200.0, 2_900.0, 3_500.0, 0.0]);
        let verdicts: Vec<_> = before.iter().zip(&after).map(|(old, new)| old.compared(new)).collect();
        assert_eq!(verdicts, [Verdict::Noise; 5]);
        let slow = run(20_000.0, [6_000.0, 5_400.0, 6_600.0, 0.0]);
        assert_eq!(before[1].compared(&slow[1]), Verdict::Worse);
    }

    /// Ten seconds of a closed loop with these answers in each, whose slowest request took so long.
    fn run(answers: &[u64], max_seconds: f64, failed: u64, disk_us: f64) -> Vec<Figure> {
        let second =
            |&answered: &u64| Second { answered, entries: answered, p50_us: 1e3, p99_us: 2e3, max_us: 3e3 };
        let latency = Latency { count: 9, p50_us: 1e3, p99_us: 2e3, p999_us: 3e3, max_us: max_seconds * 1e6 };
        let case = CaseFigures {
            entries_per_second: ratio(answers.iter().sum(), 10.0),
            seconds: answers.iter().map(second).collect(),
            failed,
            ..CaseFigures::of_open_loop(1.0, latency)
        };
        of_cases(&Report { seconds: 10.0, ..Report::of_cases(vec![case]) }, Some(disk_us))
    }

    #[test]
    fn an_outage_is_worse_wherever_it_lies() {
        let steady = run(&[900, 1_100, 1_000, 700, 1_300, 1_000, 1_000, 900, 1_100, 1_000], 0.003, 0, 80.0);
        let k = 1_000;
        for (what, answers, max_seconds, failed, outage_seconds) in [
            ("in the middle", &[k, k, k, 0, 0, 0, 0, 500, k, k][..], 4.0, 0, 4.0),
            ("at the start", &[0, 0, 0, k, k, k, k, k, k, k], 0.003, 0, 3.0),
            ("until the end", &[k, k, k, k], 6.5, 0, 6.5),
            ("until the end, with failures", &[k, k, k, k], 0.003, 7, 6.0),
            ("within two seconds", &[k, k, 300, 300, k, k, k, k, k, k], 1.4, 0, 1.4),
            ("most of the time", &[k, 0, 0, 0, 0, 0, 0, 0, 0, k], 8.0, 0, 8.0),
        ] {
            let stalled = run(answers, max_seconds, failed, 800.0);
            assert_eq!((stalled[3].value, stalled[4].value), (outage_seconds, ratio(failed, 1.0)), "{what}");
            for at in [0, 3] {
                assert_eq!(steady[at].compared(&stalled[at]), Verdict::Worse, "{what}: {:?}", stalled[at]);
                assert_eq!(stalled[at].compared(&steady[at]), Verdict::Better, "{what}");
                assert_eq!(stalled[at].compared(&stalled[at]), Verdict::Noise, "{what}");
            }
        }
        assert_eq!(steady[3].value, 0.0);
        assert_eq!(
            run(&[1, 0, 1, 0, 1, 0, 1, 0, 1], 0.003, 0, 80.0)[3].value,
            0.0,
            "a low rate has no outage"
        );
    }
}
