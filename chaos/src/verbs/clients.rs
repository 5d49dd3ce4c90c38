//! `tercet-chaos clients` judges a client library through its adapter, and `tercet-chaos adapter` is that of the Rust client.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use tercet_chaos::clients::reference::{self, Fault};
use tercet_chaos::clients::{self, Case, throughput};
use tercet_chaos::report::Verdict;
use tercet_chaos::results::{DATA, OF_CLIENTS, Results};
use tercet_chaos::run::RunOptions;
use tercet_testbed::program::find_tercet;

use super::run::{absolute, until_signal};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  tercet-chaos clients -- tercet-chaos adapter
  tercet-chaos clients --case lost-answer -- python3 proto/clients/python/adapter.py
  tercet-chaos clients --throughput 10 -- proto/clients/java/run Adapter

chaos/CLIENTS.md describes the cases and the adapter's JSON lines.
Exit codes: 0 the client passes, 1 the harness could not do its work, 2 wrong usage, 5 the client fails.")]
pub(crate) struct ClientsArgs {
    /// Only this case; may be given several times [default: all]
    #[arg(long = "case", value_name = "NAME")]
    cases: Vec<Case>,
    /// Instead of the cases, measure appends beside the Rust client, each load for so many seconds
    #[arg(long, value_name = "SECONDS", conflicts_with = "cases", value_parser = clap::value_parser!(u64).range(1..=600))]
    throughput: Option<u64>,
    /// The `tercet` executable [default: beside this one, else target/release/tercet]
    #[arg(long, env = "TERCET_BIN", value_name = "FILE")]
    tercet: Option<PathBuf>,
    /// Where history, final log and the output of the nodes and the adapter go
    #[arg(long, value_name = "DIR", default_value = "target/chaos/clients")]
    out: PathBuf,
    /// The adapter, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

#[derive(clap::Args)]
pub(crate) struct AdapterArgs {
    /// Make this mistake, which the suite must find
    #[arg(long)]
    fault: Option<Fault>,
}

pub(crate) fn judge_client(args: &ClientsArgs) -> Result<Verdict> {
    let out = absolute(&args.out)?;
    let results = Results::claim(&out, &OF_CLIENTS)?;
    let options = RunOptions {
        tercet: find_tercet(args.tercet.as_deref())?,
        launcher: std::env::current_exe().context("finding this executable")?,
        data: results.files().create_dir(DATA)?,
        out,
        seed: rand::random(),
    };
    let verdict = until_signal(Box::pin(async {
        match args.throughput.map(Duration::from_secs) {
            Some(each) => {
                throughput::measure(&args.command, each, &options, &results).await.map(|()| Verdict::Pass)
            }
            None => clients::run(&args.command, &args.cases, &options, &results).await,
        }
    }));
    // What is judged is the client, so the nodes' data explains nothing.
    results.files().remove(DATA)?;
    verdict
}

pub(crate) fn serve_adapter(args: &AdapterArgs) -> Result<Verdict> {
    reference::serve(args.fault).map(|()| Verdict::Pass)
}
