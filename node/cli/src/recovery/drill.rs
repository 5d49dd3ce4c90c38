//! `tercet drill`: rehearses failures, and proves afterwards what happened.
//!
//! Invariant: nothing is imposed if a check fails.

mod terminal;
mod verify;

use std::path::PathBuf;

use clap::builder::Resettable;
use clap::{Args, Subcommand};
use jiff::Timestamp;
use tercet_drills::checks::Check;
use tercet_drills::files::{make_place, write_report};
use tercet_drills::people::People;
use tercet_drills::plan::{Drill, Mode};
use tercet_drills::report::Report;
use tercet_drills::{live, outlook, views};
use tercet_ledger::access::Table;
use tercet_proto::client::Client;

use self::terminal::Terminal;
use crate::common::approvals::{ApprovalArgs, call, who_in};
use crate::common::connect::EndpointArgs;
use crate::common::drills::{describe_checks, describe_report, record};
use crate::common::exit::{Exit, Failure};
use crate::common::interrupt::interrupted;
use crate::common::output::{notice, print};

/// `tercet drill`
#[derive(Debug, Subcommand)]
pub(crate) enum DrillCommand {
    /// Shows whether a drill could run now, and what its steps would do
    Check(CheckArgs),
    /// Runs a drill and writes its report
    Run(RunArgs),
    /// Ends every fault that a drill has left
    Heal(HealArgs),
    /// Checks a report and its page against the digest in the cluster
    Verify(VerifyArgs),
}

/// Arguments of `tercet drill check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet drill check node/drills/zone-loss.toml

Changes nothing. Also prints how a request for an approval names the drill with everything in its file.
Exit code 3: the drill must not run now.")]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The drill's file
    file: PathBuf,
}

/// Arguments of `tercet drill run`.
#[derive(Debug, Args)]
#[command(mut_arg("reason", |reason| {
    reason.requires(Resettable::Reset).conflicts_with("approved").help("Why the drill is run: for the report, and with --ask for the approvers")
}))]
#[command(after_help = "\
Examples:
  tercet drill run node/drills/leader-zone-loss.toml
  tercet drill run node/drills/zone-loss.toml --out reports/2026-12
  tercet drill run node/drills/zone-loss.toml --observe
  tercet drill run node/drills/zone-off.toml --out reports/plug

Writes report.json and report.html, and a digest that covers both into the journal _drills. Ctrl-C ends the drill and its faults.
In an external step, the drill says what to switch off, and watches: only people can end that fault.
A target that the drill could not have missed, as when no failover took place, is reported as not tested.
Exit code 3: a check has failed, and nothing was done. Exit code 5: the drill was aborted or has failed. Exit code 6: it has passed, but
a target was not tested, or a history is not salvaged.")]
pub(crate) struct RunArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The drill's file
    file: PathBuf,
    /// The directory for the report, without one yet [default: one with the drill's name and time]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    approval: ApprovalArgs,
    /// Only evaluates the steps, whatever the file says: imposes and moves nothing, and records its report
    #[arg(long)]
    observe: bool,
}

/// Arguments of `tercet drill heal`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet drill heal

Ends the drill, too, if its process is still there. Without one the nodes end the faults by themselves within 6 s.
It ends neither an external fault nor the drill that watches it.")]
pub(crate) struct HealArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Arguments of `tercet drill verify`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet drill verify reports/2026-12/report.json

Also checks the report.html beside it. After a takeover, it says whether salvage is done now; that does not change the exit code.
Exit code 5: the report or its page is not the one that the drill has written. Exit code 6: the page is too old to be checked.")]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The report
    report: PathBuf,
}

/// Carries out a subcommand.
///
/// # Errors
/// See the subcommands' exit codes.
pub(crate) async fn drill(command: DrillCommand) -> Result<(), Failure> {
    match command {
        DrillCommand::Check(args) => check(args).await,
        DrillCommand::Run(args) => run(args).await,
        DrillCommand::Heal(args) => heal(args).await,
        DrillCommand::Verify(args) => verify::verify(&args.endpoint, &args.report).await,
    }
}

async fn check(args: CheckArgs) -> Result<(), Failure> {
    let drill = Drill::load(&args.file)?;
    let (client, who) = (args.endpoint.connect()?, args.endpoint.certs().map(who_in).transpose()?);
    let (safety, views) = outlook::look(&client).await?;
    let checks =
        outlook::all(&client, &Terminal, &drill, &safety, &views, who.as_ref(), Timestamp::now()).await?;
    print(&describe_checks(&checks))?;
    print(&format!("an approval of this file is for {:?}", drill.operation()))?;
    ensure_fit(&drill, &checks)?;
    let stops = outlook::stops(&drill, &safety, &views, outlook::probe_group(&client, &drill).await);
    if stops.is_empty() { Ok(()) } else { print(&stops.join("; ")) }
}

fn ensure_fit(drill: &Drill, checks: &[Check]) -> Result<(), Failure> {
    if checks.iter().all(Check::is_fine) {
        return Ok(());
    }
    Err(Failure::new(Exit::Refused, format!("drill {} must not run now; nothing was done", drill.name)))
}

async fn run(args: RunArgs) -> Result<(), Failure> {
    let mut drill = Drill::load(&args.file)?;
    if args.observe {
        drill.mode = Mode::Observe;
    }
    let (client, who) = (args.endpoint.connect()?, args.endpoint.certs().map(who_in).transpose()?);
    let begun = Timestamp::now();
    let (safety, views) = outlook::look(&client).await?;
    let checks = outlook::all(&client, &Terminal, &drill, &safety, &views, who.as_ref(), begun).await?;
    print(&describe_checks(&checks))?;
    let is_fit = checks.iter().all(Check::is_fine);
    let begins = call("SetOperation", &live::beginning(&drill, 0))?;
    let Some(approved) = args.approval.client(&args.endpoint, client.clone(), vec![begins.clone()]).await?
    else {
        return Ok(());
    };
    let mut report = Report::begin(&client, &drill, &checks, begun).await?;
    let (given, is_run) = (args.approval.given()?, drill.mode == Mode::Live && is_fit);
    let table =
        if who.is_some() && (is_run || given.is_some()) { access_table(&client).await? } else { None };
    let people = given.and_then(|(approval, _)| People::from_approval(&approval, &begins, table.as_ref()));
    let people = people
        .unwrap_or_else(|| People { reason: args.approval.reason().map(str::to_owned), ..People::default() });
    report.people = Some(People { operator: who.map(|who| who.to_string()), ..people });
    let out = args.out.unwrap_or_else(|| PathBuf::from(&report.id));
    make_place(&out)?;
    if is_run {
        live::run(&approved, &Terminal, &drill, table.as_ref(), &mut report).await?;
        report.salvage = report.current_salvage(&client).await;
    }
    report.conclude(&drill, is_fit);
    let json = write_report(&out, &mut report)?;
    // Whatever becomes of the output, the cluster gets the digest.
    let shown = print(&describe_report(&report));
    let recorded = match report.externals().next() {
        None => record(&client, &json, begun).await?,
        Some(_) => record_external(&client, &report, &json, begun).await?,
    };
    shown?;
    print(&format!("{}: the page for an auditor", out.join("report.html").display()))?;
    print(&format!("{}: {recorded}", out.join("report.json").display()))?;
    ensure_fit(&drill, &checks)?;
    if !report.passed() {
        return Err(Failure::new(Exit::Verification, format!("drill {}: {}", drill.name, report.verdict)));
    }
    // The verdict of a drill that has only observed claims nothing, and is never qualified.
    let qualified = report.qualified_verdict();
    if qualified == report.verdict {
        return Ok(());
    }
    Err(Failure::new(Exit::InPart, format!("drill {}: {qualified}", drill.name)))
}

/// None: the cluster has no access table.
async fn access_table(client: &Client) -> Result<Option<Table>, Failure> {
    let table = client.access().await?;
    (table.version > 0).then(|| Table::read(&table.toml)).transpose().map_err(Failure::failed)
}

/// An external fault may have left the cluster without a majority. The verdict then matters more than the digest.
async fn record_external(
    client: &Client,
    report: &Report,
    json: &[u8],
    begun: Timestamp,
) -> Result<String, Failure> {
    let recorded = tokio::select! {
        recorded = record(client, json, begun) => recorded,
        why = interrupted() => {
            Err(Failure::new(Exit::Unknown, format!("the report is written, but its digest may not be in the cluster: {why}")))
        }
    };
    recorded.map_err(|failure| match report.passed() {
        true => failure,
        false => {
            Failure::new(Exit::Verification, format!("drill {}: {}; {failure}", report.drill, report.verdict))
        }
    })
}

async fn heal(args: HealArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let (mut is_whole, mut shown) = (true, Ok(()));
    for node in views::gather_members(&client).await?.into_iter().map(|view| view.info) {
        let found = match client.heal_faults(&client.endpoint_of(&node), 0).await {
            Ok(done) if done.healed => "the faults have ended",
            Ok(_) => "there was no fault",
            Err(error) => {
                is_whole = false;
                notice(&format!("tercet: {}: {error}", node.name));
                continue;
            }
        };
        // The other nodes are asked in any case.
        shown = shown.and(print(&format!("{}: {found}", node.name)));
    }
    shown?;
    if is_whole {
        Ok(())
    } else {
        Err(Failure::failed("a node does not answer; its faults end by themselves"))
    }
}
