//! `tercet-bench cluster`: five nodes on this machine, or a cluster elsewhere: its floor, then one case after another.
//!
//! Invariant: all cases use the same cluster, so later ones run on the data of earlier ones.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::WrongUsage;
use crate::bed::{Bed, BedArgs, ElsewhereArgs, Tls};
use crate::delayed;
use crate::guard::failures;
use crate::kept::Kept;
use crate::load::{Case, Pace, RATE_MAX};
use crate::progress::{print, print_as};
use crate::report::Report;
use crate::settings::Given;
use crate::work::{WorkArgs, measure_case};

/// Arguments of `tercet-bench cluster`.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    given: Given,
    /// Closed-loop cases with one entry per request: numbers of clients; 0: none
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 256], value_name = "N,N...")]
    clients: Vec<usize>,
    /// A last closed-loop case with this many entries per request; 0: none
    #[arg(long, default_value_t = 1_000, value_name = "ENTRIES")]
    batch: usize,
    /// Clients of the batch case
    #[arg(long, default_value_t = 4, value_name = "N")]
    batch_clients: usize,
    /// Open-loop cases instead, at these rates per second; latencies begin when a request was due
    #[arg(long, value_delimiter = ',', value_name = "PER_SECOND,...")]
    rate: Vec<f64>,
    /// Entries per request of open-loop cases
    #[arg(long, default_value_t = 1, value_name = "N")]
    entries: usize,
    /// One client instead, with the links between zones delayed as declared: class city and class geo beside their floors
    #[arg(long, conflicts_with_all = ["rate", "in_process", "groups", "class", "disk", "endpoints", "context"])]
    link_delays: bool,
    #[command(flatten)]
    work: WorkArgs,
    #[command(flatten)]
    bed: BedArgs,
    #[command(flatten)]
    elsewhere: ElsewhereArgs,
    /// Print JSON instead of tables, with every second of each case
    #[arg(long)]
    json: bool,
}

impl ClusterArgs {
    fn check(&self) -> Result<()> {
        if self.batch_clients == 0 || self.entries == 0 {
            bail!("--batch-clients and --entries: at least 1 each");
        }
        if self.clients.contains(&0) && self.clients.len() > 1 {
            bail!("--clients: 0 stands alone and means no case with one entry per request");
        }
        if !self.rate.iter().all(|rate| *rate > 0.0 && *rate <= RATE_MAX) {
            bail!("--rate: above 0, at most {RATE_MAX} each");
        }
        if self.rate.is_empty() && self.clients == [0] && self.batch == 0 {
            bail!("--clients 0 with --batch 0 leaves nothing to measure");
        }
        self.check_combination()?;
        self.work.check()
    }

    /// A value that asks for what happens anyway, such as `--batch 0` beside `--rate`, is accepted.
    fn check_combination(&self) -> Result<()> {
        let (given, is_open) = (&self.given, !self.rate.is_empty());
        given.refuse(
            &["--clients"],
            is_open && self.clients != [0],
            "with --rate, which replaces the closed loops",
        )?;
        given.refuse(
            &["--batch"],
            is_open && self.batch > 0,
            "with --rate; --entries makes batches of an open loop",
        )?;
        given.refuse(
            &["--entries"],
            !is_open && self.entries > 1,
            "without --rate; --batch makes batches of a closed loop",
        )?;
        given.refuse(
            &["--batch-clients"],
            is_open || self.batch == 0 || self.link_delays,
            "without the batch case",
        )?;
        let is_different = [
            ("--clients", self.clients != [1]),
            ("--batch", self.batch > 0),
            ("--channels", self.bed.channels != 1),
            ("--tls", self.bed.tls != [Tls::Off]),
        ];
        let when = "with --link-delays, which measures one client on one connection without TLS";
        is_different
            .into_iter()
            .try_for_each(|(flag, differs)| given.refuse(&[flag], self.link_delays && differs, when))
    }

    fn cases(&self) -> Vec<Case> {
        let closed = |clients| Pace::Closed { clients };
        let paces: Vec<(Pace, usize)> = if self.rate.is_empty() {
            let singles = self.clients.iter().filter(|clients| **clients > 0).map(|n| (closed(*n), 1));
            let batch = (self.batch > 0).then(|| (closed(self.batch_clients), self.batch));
            singles.chain(batch).collect()
        } else {
            self.rate.iter().map(|rate| (Pace::Open { per_second: *rate }, self.entries)).collect()
        };
        let numbered = paces.into_iter().enumerate();
        numbered.map(|(number, (pace, entries))| self.work.case(number, pace, entries)).collect()
    }
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &ClusterArgs) -> Result<()> {
    args.check().context(WrongUsage)?;
    if args.link_delays {
        args.bed.check().context(WrongUsage)?;
        let figures = delayed::run(&delayed::Settings {
            dir: args.bed.dir(),
            tercet: args.bed.tercet.as_deref(),
            floor: Duration::from_secs_f64(args.bed.floor_seconds),
            work: &args.work,
            keep: args.bed.keep,
            recorded: args
                .work
                .settings()
                .and(args.bed.settings())
                .with("channels", 1)
                .with("class", "city,geo"),
        })?;
        return figures.print_as(args.json);
    }
    let (mut reports, mut ended) = (Vec::new(), Ok(()));
    for tls in &args.bed.tls {
        ended = measure(args, &args.bed.with_tls(*tls)).and_then(|Kept { figures, ended }| {
            let printed = if args.json { Ok(()) } else { print(&figures) };
            reports.push(figures);
            printed.and(ended)
        });
        if ended.is_err() {
            break;
        }
    }
    match &reports[..] {
        [] => {}
        _ if !args.json => {}
        [report] if args.bed.tls.len() == 1 => print_as(true, report)?,
        // One document, whatever was asked for.
        all => print(&serde_json::to_string_pretty(all)?)?,
    }
    ended
}

/// Measures all cases, with the first of the given TLS settings.
pub(crate) fn figures(args: &ClusterArgs) -> Result<Kept<Report>> {
    args.check().context(WrongUsage)?;
    measure(args, &args.bed)
}

fn measure(args: &ClusterArgs, bed_args: &BedArgs) -> Result<Kept<Report>> {
    let mut report = None;
    let ended = args.elsewhere.run(bed_args, args.work.entry_bytes(), async |bed: &mut Bed| {
        for case in args.cases() {
            let figures = measure_case(bed, &case).await?;
            let goes_on = failures::ensure_not_stopped(&figures);
            Report::add(&mut report, bed, &args.work, figures);
            goes_on?;
        }
        Ok(())
    });
    Report::end(report, ended, |report| report.cases.iter().try_for_each(failures::ensure_complete))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: ClusterArgs,
    }

    fn parsed(arguments: &str) -> Result<ClusterArgs, clap::Error> {
        let arguments = std::iter::once("cluster").chain(arguments.split_whitespace());
        Command::try_parse_from(arguments).map(|command| command.args)
    }

    #[test]
    fn either_kind_of_closed_loop_can_be_left_out() {
        let names = |arguments: &str| -> Vec<String> {
            parsed(arguments).unwrap().cases().iter().map(Case::name).collect()
        };
        assert_eq!(names("--clients 1,8 --batch 0"), ["1 client", "8 clients"]);
        assert_eq!(names("--clients 0"), ["4 clients, batches of 1000"]);
        assert!(parsed("--clients 0 --batch 0").unwrap().check().is_err());
        assert!(parsed("--clients 0,8").unwrap().check().is_err());
        assert!(parsed("--rate nan").unwrap().check().unwrap_err().to_string().contains("--rate"));
        assert!(parsed("--payload 65537").unwrap().check().unwrap_err().to_string().contains("--payload"));
    }

    #[test]
    fn what_says_how_nodes_are_started_does_not_go_with_a_cluster_elsewhere() {
        parsed("--endpoints a:1,b:2 --certs pki --clients 8").unwrap();
        let started = ["--tercet x", "--in-process", "--dir x", "--disk portable", "--tls on", "--groups 2"];
        for arguments in started.iter().chain(&["--keep", "--link-delays"]) {
            let refused = parsed(&format!("--endpoints a:1 {arguments}")).unwrap_err();
            assert_eq!(refused.kind(), clap::error::ErrorKind::ArgumentConflict, "{arguments}");
        }
        assert!(parsed("--certs pki").is_err(), "nodes of our own get certificates of our own");
    }
}
