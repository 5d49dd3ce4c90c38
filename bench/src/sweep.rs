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
use tercet_base::durable::{self, Stream};

use crate::WrongUsage;
use crate::bed::{Bed, BedArgs, ElsewhereArgs, note};
use crate::figures::CaseFigures;
use crate::kept::Kept;
use crate::load::{Pace, RATE_MAX};
use crate::plot;
use crate::progress::{print, print_as};
use crate::report::Report;
use crate::work::{WorkArgs, measure_case};
pub(crate) use search::Search;

/// The least share of due requests that must be answered in time; below it, the rate is too high.
pub(crate) const KEPT_UP: f64 = 0.95;

/// What must be free besides: the next segments of five logs, and what the nodes keep free.
const SPARE_BYTES: f64 = 512e6;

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
        if self.entries == 0 {
            bail!("--entries: at least 1");
        }
        self.work.check()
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
    (figures.appends_per_second < due * KEPT_UP)
        .then(|| format!("{:.0} appends/s of {due:.0} were answered in time", figures.appends_per_second))
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &SweepArgs) -> Result<()> {
    if let Some(file) = &args.plot {
        // An early error is better than a curve that is lost.
        Stream::append(file).with_context(|| format!("--plot {}", file.display()))?;
    }
    let Kept { figures: report, ended } = figures(args)?;
    let printed = print_as(args.json, &report).and_then(|()| match args.json {
        true => Ok(()),
        false => print(&carried(&report)),
    });
    if let Some(file) = &args.plot {
        let svg = plot::throughput_and_latency(&report, args.p99_limit_ms).svg()?;
        durable::write(file, svg.as_bytes()).with_context(|| format!("--plot {}", file.display()))?;
    }
    printed?;
    ended?;
    report.ensure_answered()
}

/// Which rates were too high, and the highest that was not.
fn carried(report: &Report) -> String {
    let too_high = report.rates().into_iter().filter_map(|case| {
        let why = case.too_high.as_ref()?;
        Some(format!("{}: too much, {why}\n", case.name))
    });
    let highest = match report.highest_rate() {
        Some(rate) if !report.has_limit() => format!(
            "highest rate that was carried: {rate:.0}/s\nno rate failed, so the limit was not found; a higher --to looks further"
        ),
        Some(rate) => format!("highest rate that was carried: {rate:.0}/s"),
        None => "not even the lowest rate was carried; --from begins lower".to_owned(),
    };
    too_high.collect::<String>() + &highest
}

/// The disk before a rate was measured.
#[derive(Debug, Clone, Copy)]
struct Before {
    rate: f64,
    free_bytes: f64,
    /// What the nodes write at this rate if each request is a write of its own.
    most_bytes: f64,
}

/// An error if the disk may get full at this rate: it takes no more than the last one did, times the ratio of the two. On a full disk the
/// nodes refuse appends, which would look like a rate that is too high. What others write meanwhile is not multiplied without limit.
fn ensure_room(now: Before, last: Option<Before>) -> Result<()> {
    let taken = last
        .map_or(0.0, |last| (last.free_bytes - now.free_bytes).max(0.0) * (now.rate / last.rate).max(1.0))
        .min(now.most_bytes);
    if now.free_bytes < taken + SPARE_BYTES {
        bail!(
            "the disk is too full for {:.0}/s: {:.1} GB are free, and {:.1} GB may be needed",
            now.rate,
            now.free_bytes / 1e9,
            (taken + SPARE_BYTES) / 1e9
        );
    }
    Ok(())
}

/// Measures all rates.
pub(crate) fn figures(args: &SweepArgs) -> Result<Kept<Report>> {
    args.check().context(WrongUsage)?;
    let mut report = None;
    let ended = args.elsewhere.run(&args.bed, args.work.entry_bytes(), async |bed: &mut Bed| {
        if let Some(first) = bed.channels.first() {
            args.work.make_journals(first).await?;
        }
        let mut search = Search::new(args.from, args.to, args.factor, args.refine, args.also.clone());
        let (mut number, mut last) = (0, None);
        while let Some(rate) = search.next() {
            #[expect(clippy::cast_precision_loss, reason = "an estimate")]
            let now = bed.free_bytes().map(|free| Before {
                rate,
                free_bytes: free as f64,
                most_bytes: rate * args.work.bytes_at_most(args.entries),
            });
            now.map_or(Ok(()), |now| ensure_room(now, last))?;
            last = now;
            let case = args.work.case(number, Pace::Open { per_second: rate }, args.entries);
            number += 1;
            let mut figures = measure_case(bed, &args.work, &case).await?;
            let latency = figures.latency;
            note(&format!("{rate:.0}/s: p50 {:.0} us, p99 {:.0} us", latency.p50_us, latency.p99_us));
            figures.too_high = args.too_high(&figures);
            search.learn(rate, figures.too_high.is_none());
            let is_answered = figures.latency.count > 0;
            report.get_or_insert_with(|| Report::new(bed, &args.work)).cases.push(figures);
            if !is_answered {
                // The cluster does not work any more, for example because the disk is full. No other rate would tell more.
                break;
            }
        }
        Ok(())
    });
    Kept::of(report, ended)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the rates filled the disk until the nodes refused appends, and that was taken for the highest rate of the machine.
    #[test]
    fn a_rate_that_may_fill_the_disk_is_not_tried() {
        let before =
            |rate, free_gb: f64| Before { rate, free_bytes: free_gb * 1e9, most_bytes: rate * 200e3 };
        assert!(ensure_room(before(1_000.0, 8.0), None).is_ok());
        assert!(ensure_room(before(1_000.0, 0.4), None).is_err());
        let last = Some(before(20_000.0, 5.0));
        assert!(ensure_room(before(20_000.0, 4.0), last).is_ok());
        assert!(ensure_room(before(40_000.0, 3.0), last).unwrap_err().to_string().contains("40000/s"));
        assert!(ensure_room(before(10_000.0, 3.0), last).is_ok(), "a lower rate takes no more");
        assert!(ensure_room(before(40_000.0, 6.0), last).is_ok(), "somebody has removed data");
        let last = Some(before(1_000.0, 50.0));
        assert!(ensure_room(before(20_000.0, 45.0), last).is_ok(), "others have written most of it");
    }
}
