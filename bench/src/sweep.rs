//! `tercet-bench sweep`: an open loop at rising rates until the p99 or the throughput breaks, then rates between the last good one and
//! the first bad one, as a table and a curve.
//!
//! Invariants: every rate runs on the same cluster; latencies begin when requests were due, so a rate that is too high shows as latency,
//! not as fewer requests; a rate counts as too high only if it breaks twice, because one pause of the machine is enough to break it once
//! (but not above a rate that is too high already).

mod search;

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::WrongUsage;
use crate::bed::{Bed, BedArgs, ElsewhereArgs, note};
use crate::figures::CaseFigures;
use crate::guard::failures;
use crate::kept::Kept;
use crate::load::{Pace, RATE_MAX};
use crate::outputs::Output;
use crate::plot;
use crate::progress::{print, print_as};
use crate::report::Report;
use crate::settings::Settings;
use crate::work::{WorkArgs, measure_case};
pub(crate) use search::Search;

/// The least share of due requests that must be answered in time; below it, the rate is too high.
pub(crate) const KEPT_UP: f64 = 0.95;

/// Arguments of `tercet-bench sweep`.
#[derive(Debug, Args)]
pub(crate) struct SweepArgs {
    /// The first rate, in requests per second
    #[arg(long, default_value_t = 1_000.0, value_name = "PER_SECOND")]
    from: f64,
    /// The highest rate, which is measured unless a lower one is too high
    #[arg(long, default_value_t = 100_000.0, value_name = "PER_SECOND")]
    to: f64,
    /// The factor from each rate to the next
    #[arg(long, default_value_t = 1.5, value_name = "FACTOR")]
    factor: f64,
    /// How many rates between the last good one and the first bad one are measured, too
    #[arg(long, default_value_t = 1, value_name = "N")]
    refine: usize,
    /// The p99 above which a rate is too high
    #[arg(long, default_value_t = 100.0, value_name = "MILLISECONDS")]
    p99_limit_ms: f64,
    /// Rates that are measured in any case, even above one that is too high
    #[arg(long, value_delimiter = ',', value_name = "PER_SECOND,...")]
    also: Vec<f64>,
    /// Entries per request
    #[arg(long, default_value_t = 1, value_name = "N")]
    entries: usize,
    /// Write the curve as SVG
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    #[command(flatten)]
    work: WorkArgs,
    #[command(flatten)]
    bed: BedArgs,
    #[command(flatten)]
    elsewhere: ElsewhereArgs,
    /// Print JSON instead of tables
    #[arg(long)]
    json: bool,
}

impl SweepArgs {
    fn check(&self) -> Result<()> {
        if !(self.from > 0.0 && self.to >= self.from && self.to <= RATE_MAX) {
            bail!("--from above 0, --to not below it and at most {RATE_MAX}");
        }
        if !self.also.iter().all(|rate| (0.0..=RATE_MAX).contains(rate) && *rate > 0.0) {
            bail!("--also: above 0, at most {RATE_MAX}");
        }
        if !(self.factor > 1.0 && self.factor <= 100.0) {
            bail!("--factor {}: above 1, at most 100", self.factor);
        }
        if self.p99_limit_ms.is_nan() || self.p99_limit_ms <= 0.0 {
            bail!("--p99-limit-ms {}: above 0", self.p99_limit_ms);
        }
        if self.entries == 0 {
            bail!("--entries: at least 1");
        }
        self.work.check()
    }

    /// The arguments of the search.
    fn settings(&self) -> Settings {
        Settings::default()
            .with("from", self.from)
            .with("to", self.to)
            .with("factor", self.factor)
            .with("refine", self.refine)
            .with("p99-limit-ms", self.p99_limit_ms)
            .with("also", format!("{:?}", self.also))
    }

    /// Why the rate of this case is too high, if it is: for the cluster, or for the load.
    fn too_high(&self, figures: &CaseFigures) -> Option<String> {
        let why = broken(figures, self.p99_limit_ms, self.work.read_share())?;
        Some(match &figures.load_limit {
            Some(limit) => format!("{why}, but the load was the limit: {limit}"),
            None => why,
        })
    }
}

/// What the rate of this case did not keep, if anything.
pub(crate) fn broken(figures: &CaseFigures, p99_limit_ms: f64, read_share: f64) -> Option<String> {
    let due = figures.due_per_second.unwrap_or(0.0) * (1.0 - read_share);
    if let Some(error) = &figures.first_error {
        return Some(format!("{} requests failed, the first: {error}", figures.failed));
    }
    if figures.latency.p99_us > p99_limit_ms * 1e3 {
        return Some(format!("p99 is above {p99_limit_ms} ms"));
    }
    if figures.reads.is_some_and(|reads| reads.p99_us > p99_limit_ms * 1e3) {
        return Some(format!("the p99 of reads is above {p99_limit_ms} ms"));
    }
    // At a low rate, one request that is due just outside the measured time makes a large share.
    let one_more = figures.appends_per_second / figures.latency.count.max(1) as f64;
    (figures.appends_per_second < (due * KEPT_UP).min(due - one_more))
        .then(|| format!("{:.0} appends/s of {due:.0} were answered in time", figures.appends_per_second))
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &SweepArgs) -> Result<()> {
    args.check().context(WrongUsage)?;
    let curve = Output::claim("--plot", args.plot.as_deref(), plot::is_own)?;
    let Kept { figures: report, ended } = figures(args)?;
    let printed = print_as(args.json, &report).and_then(|()| match args.json {
        true => Ok(()),
        false => print(&carried(&report)),
    });
    // Without an answered rate there is no curve, and the reason for that is the error to report.
    let has_curve = report.rates().iter().any(|case| case.latency.count > 0 && case.entries_per_second > 0.0);
    let ended = ended.and_then(|()| report.cases.iter().try_for_each(failures::ensure_answered));
    if let Some(curve) = curve.filter(|_| has_curve || ended.is_ok()) {
        curve.write(&plot::throughput_and_latency(&report, args.p99_limit_ms).svg()?)?;
    }
    printed?;
    ended
}

/// Which rates were too high, and the highest that was not.
fn carried(report: &Report) -> String {
    let too_high = report.rates().into_iter().filter_map(|case| {
        let why = case.too_high.as_ref()?;
        Some(format!("{}: too much, {why}\n", case.name))
    });
    let highest = match report.highest_rate() {
        Some(rate) if report.failure.is_some() => {
            format!(
                "highest rate that was carried: {rate:.0}/s\nthe sweep has failed, so the limit is not known"
            )
        }
        None if report.failure.is_some() => "the sweep has failed before any rate was carried".to_owned(),
        Some(rate) if !report.has_limit() => format!(
            "highest rate that was carried: {rate:.0}/s\nno rate failed, so the limit was not found; a higher --to looks further"
        ),
        Some(rate) => format!("highest rate that was carried: {rate:.0}/s"),
        None => "not even the lowest rate was carried; --from begins lower".to_owned(),
    };
    too_high.collect::<String>() + &highest
}

/// Measures all rates.
pub(crate) fn figures(args: &SweepArgs) -> Result<Kept<Report>> {
    args.check().context(WrongUsage)?;
    let mut report = None;
    let ended = args.elsewhere.run(&args.bed, args.work.entry_bytes(), async |bed: &mut Bed| {
        let mut search = Search::new(args.from, args.to, args.factor, args.refine, args.also.clone());
        let mut number = 0;
        while let Some(rate) = search.next() {
            let case = args.work.case(number, Pace::Open { per_second: rate }, args.entries);
            number += 1;
            let mut figures = measure_case(bed, &case).await?;
            let latency = figures.latency;
            note(&format!("{rate:.0}/s: p50 {:.0} us, p99 {:.0} us", latency.p50_us, latency.p99_us));
            figures.too_high = args.too_high(&figures).filter(|_| figures.stopped.is_none());
            search.learn(rate, figures.too_high.is_none());
            let goes_on = failures::ensure_not_stopped(&figures);
            let is_answered = figures.latency.count > 0 || figures.reads.is_some();
            Report::add(&mut report, bed, &args.work, figures);
            goes_on?;
            if !is_answered {
                // The cluster does not work any more, or is far behind. No other rate would tell more.
                break;
            }
        }
        Ok(())
    });
    if let Some(report) = &mut report {
        report.settings = std::mem::take(&mut report.settings).and(args.settings());
    }
    Report::end(report, ended, |report| {
        report.cases.iter().try_for_each(|case| failures::ensure_expected(case, report.has_limit()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::Latency;

    #[test]
    fn reads_count_against_the_limit_and_one_missing_request_is_no_shortfall() {
        let latency = |count, p99_us| Latency { count, p50_us: 1.0, p99_us, p999_us: p99_us, max_us: p99_us };
        // The rate that was due, the seconds, the appends that were answered, and the p99 of reads.
        for (due, seconds, count, reads_us, is_broken) in [
            (100.0, 2.0, 200_u32, 900.0, false),
            (100.0, 2.0, 200, 1_100.0, true),
            (100.0, 2.0, 180, 900.0, true),
            (1.0, 1.5, 1, 900.0, false),
            (1.0, 4.0, 2, 900.0, true),
            (1.0, 4.0, 0, 900.0, true),
        ] {
            let figures = CaseFigures {
                appends_per_second: f64::from(count) / seconds,
                reads: Some(latency(1, reads_us)),
                ..CaseFigures::of_open_loop(due, latency(u64::from(count), 1.0))
            };
            assert_eq!(broken(&figures, 1.0, 0.0).is_some(), is_broken, "{due}/s, {count} in {seconds} s");
        }
    }

    #[test]
    fn the_last_line_says_whether_the_limit_was_found() {
        let latency = Latency { count: 9, p50_us: 1.0, p99_us: 1.0, p999_us: 1.0, max_us: 1.0 };
        let rate = |rate, too_high: Option<&str>| CaseFigures {
            too_high: too_high.map(str::to_owned),
            ..CaseFigures::of_open_loop(rate, latency)
        };
        let stopped = CaseFigures { stopped: Some("full".into()), ..rate(200.0, None) };
        for (second, failure, expected) in [
            (rate(200.0, None), None, "200/s\nno rate failed, so the limit was not found"),
            (rate(200.0, Some("slow")), None, "too much, slow\nhighest rate that was carried: 100/s"),
            (stopped, Some("full".to_owned()), "100/s\nthe sweep has failed, so the limit is not known"),
        ] {
            let said = carried(&Report { failure, ..Report::of_cases(vec![rate(100.0, None), second]) });
            assert!(said.contains(expected), "{said}");
        }
    }
}
