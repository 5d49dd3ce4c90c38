//! `tercet-bench limits`: each documented limit, at a tenth and in full, while one client pays.
//!
//! Invariants: each run has a new cluster; a wrong answer fails the command, while a missed target is only marked; the figures of the
//! cases that have ended are printed even if a later one fails.

mod capacity;
mod clearing;
mod journal;
mod measure;
mod payments;
mod report;
mod requests;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tercet_proto::limits::{
    MAX_ACCOUNTS, MAX_CURRENCIES, MAX_FIND_REFERENCES, MAX_OPEN_HOLDS, MAX_PARTICIPANTS, MAX_POSTINGS,
    MAX_REQUEST_ENTRIES,
};

use crate::WrongUsage;
use crate::bed::{Bed, BedArgs, note};
use crate::kept::Kept;
use crate::nodes::DEFAULT_NODES;
use crate::settings::{Given, Setup};
use crate::switch::{alternating, count};
use measure::{Run, Scale, measure};
use report::{CaseReport, Report};

/// Bytes of a payment in the log, for the floor.
const ENTRY_BYTES: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Case {
    Participants,
    Holds,
    Requests,
    Entries,
    #[value(alias = "look-ups")]
    Lookups,
    Journals,
    Currencies,
    Tails,
    Listings,
    Accounts,
    Groups,
    Nodes,
}

impl Case {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The documented limit. Journals have none, so theirs is the number that must work.
    fn limit(self) -> usize {
        match self {
            Self::Participants => MAX_PARTICIPANTS,
            Self::Holds => MAX_OPEN_HOLDS,
            Self::Requests => MAX_REQUEST_ENTRIES,
            Self::Entries => MAX_POSTINGS,
            Self::Lookups => MAX_FIND_REFERENCES,
            Self::Journals => 1_000,
            Self::Currencies => MAX_CURRENCIES,
            Self::Tails | Self::Groups => 1_024,
            Self::Listings => 16,
            Self::Accounts => MAX_ACCOUNTS,
            Self::Nodes => 64,
        }
    }

    fn has_targets(self) -> bool {
        use Case::{Entries, Holds, Journals, Lookups, Participants, Requests};
        matches!(self, Participants | Holds | Requests | Entries | Lookups | Journals)
    }

    fn work<'a>(self, run: &'a Run<'_>, size: usize, scale: Scale) -> LocalBoxFuture<'a, Result<()>> {
        match self {
            Self::Participants => clearing::participants(run, size).boxed_local(),
            Self::Holds => clearing::holds(run, size).boxed_local(),
            Self::Requests => requests::requests(run, size, scale).boxed_local(),
            Self::Entries => requests::entries(run, size, scale).boxed_local(),
            Self::Lookups => requests::lookups(run, size).boxed_local(),
            Self::Journals | Self::Groups => capacity::journals(run, size).boxed_local(),
            Self::Currencies => clearing::currencies(run, size).boxed_local(),
            Self::Tails => capacity::tails(run, size).boxed_local(),
            Self::Listings => capacity::listings(run, size).boxed_local(),
            Self::Accounts => capacity::accounts(run, size).boxed_local(),
            Self::Nodes => capacity::journals(run, 100).boxed_local(),
        }
    }
}

/// Arguments of `tercet-bench limits`.
#[derive(Debug, Args)]
#[command(mut_arg("groups", |groups| groups.default_value("64").help("Raft groups of the case `groups`, up to 1024")))]
#[command(mut_arg("floor_seconds", |seconds| seconds.default_value("0.2")))]
pub(crate) struct LimitsArgs {
    #[command(flatten)]
    given: Given,
    /// Run only these cases
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAME,...")]
    only: Vec<Case>,
    /// Alternating rounds of each case
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = count(1, 1_000))]
    rounds: usize,
    /// Accounts of the case `accounts`, up to 8000000
    #[arg(long, default_value_t = 2_000_000, value_name = "N", value_parser = count(1_000, MAX_ACCOUNTS as u64))]
    accounts: usize,
    /// Nodes of the case `nodes`, up to 64
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = count(DEFAULT_NODES as u64, Case::Nodes.limit() as u64))]
    nodes: usize,
    #[command(flatten)]
    bed: BedArgs,
    /// Print JSON instead of tables
    #[arg(long)]
    json: bool,
}

impl LimitsArgs {
    fn cases(&self) -> &[Case] {
        if self.only.is_empty() { Case::value_variants() } else { &self.only }
    }

    fn check(&self) -> Result<()> {
        ensure!(!self.bed.in_process, "--in-process: each node needs a process of its own");
        ensure!(!self.bed.speaks_tls(), "--tls on: `limits` makes some of its calls over plain connections");
        let most_groups = Case::Groups.limit();
        ensure!(self.size(Case::Groups, Scale::Full) <= most_groups, "--groups: at most {most_groups}");
        self.given.refuse(&["--channels"], true, "in `limits`")?;
        for case in [Case::Accounts, Case::Groups, Case::Nodes] {
            let flag = format!("--{}", case.name());
            self.given.refuse(&[&flag], !self.cases().contains(&case), "with this --only")?;
        }
        self.bed.check()
    }

    fn size(&self, case: Case, scale: Scale) -> usize {
        match case {
            Case::Accounts => scale.apply(self.accounts),
            Case::Groups => scale.apply(self.bed.groups as usize),
            Case::Nodes => scale.apply(self.nodes).max(DEFAULT_NODES),
            _ => scale.apply(case.limit()),
        }
    }
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &LimitsArgs) -> Result<()> {
    args.check().context(WrongUsage)?;
    let settings = args
        .bed
        .settings()
        .with("rounds", args.rounds)
        .with("accounts", args.accounts)
        .with("nodes", args.nodes);
    let mut report = Report { cases: Vec::new(), setup: Setup { settings, floor: None } };
    let ended = args.cases().iter().try_for_each(|case| {
        report.cases.push(run_case(args, *case, &mut report.setup)?);
        Ok(())
    });
    Kept::of(Some(report).filter(|report| !report.cases.is_empty()), ended)?.print_as(args.json)
}

fn run_case(args: &LimitsArgs, case: Case, setup: &mut Setup) -> Result<CaseReport> {
    let scales = [Scale::Tenth, Scale::Full];
    let sizes = scales.map(|scale| args.size(case, scale));
    let mut runs = [Vec::new(), Vec::new()];
    for side in alternating(scales.len(), args.rounds) {
        let size = sizes[side];
        let title = format!("{} at {size}", case.name());
        note(&title);
        let nodes = if case == Case::Nodes { size } else { DEFAULT_NODES };
        let groups = if case == Case::Groups { u32::try_from(size)? } else { 1 };
        let figures = args.bed.with_size(nodes, groups).run(ENTRY_BYTES, async |bed: &mut Bed| {
            setup.floor = bed.floors.first().cloned();
            let done = Box::pin(measure(bed, async |run| case.work(run, size, scales[side]).await)).await;
            // If a node has ended, that is the cause of any other error.
            bed.nodes.check().and(done)
        });
        runs[side].push(figures.context(title)?);
    }
    Ok(CaseReport::new(case, sizes, &runs))
}
