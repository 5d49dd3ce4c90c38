//! `tercet level`: shows the levels that the nodes support, and raises the cluster's level after an upgrade.

mod pending;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::json;
use tercet_clearing::conversion::LEVEL;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::refusal::Cause;
use tercet_proto::v1;

use self::pending::Pending;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::print;
use crate::common::questions::Setting;

/// The cluster registers a node's start within moments, or forgets it after 5 s if the node has stopped again.
const START_PATIENCE: Duration = Duration::from_secs(15);
const START_PAUSE: Duration = Duration::from_millis(200);

/// `tercet level VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum LevelCommand {
    /// Shows the level (the cluster version), and the highest level that each node supports
    Show(ShowArgs),
    /// Raises the level (the cluster version), which turns new features on and converts the journals, once every node is upgraded
    Raise(RaiseArgs),
}

/// Arguments of `tercet level show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet level show

What a node speaks is known from its last start.")]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet level raise`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet level raise --dry-run
  tercet level raise
  tercet level raise --to 6

To upgrade a cluster, stop one node, start its new version on the same data directory, wait until `tercet status` shows it caught up,
and go on with the next. Until the level is raised every node can go back to the old version. Afterwards an old version refuses to start
(exit code 78). Refused (exit code 3) while a node speaks less, and if the cluster is above --to.

Level 6 gives every journal every rule. The raise lists what can stop true payments then, and is refused until `tercet journal decide` has
answered each question. Afterwards it waits until all journals are converted, for which their recent entries are read: exit code 6 says that some are not, and it can be repeated.")]
pub(crate) struct RaiseArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The level; without it, the highest that every node speaks
    #[arg(long, value_name = "LEVEL", default_value_t = 0, hide_default_value = true)]
    to: u32,
    /// Only lists the journals that are not converted, with their questions; exit code 3 if one is open. Nodes of 0.5.0 answer it, too
    #[arg(long, conflicts_with = "to")]
    dry_run: bool,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Shows or raises the level.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn level(command: LevelCommand) -> Result<(), Failure> {
    match command {
        LevelCommand::Show(args) => show(args).await,
        LevelCommand::Raise(args) => raise(args).await,
    }
}

async fn raise(args: RaiseArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let topology = client.topology().await?;
    let setting = Setting::new(&args.endpoint, &topology)?;
    let list = |pending: &Pending, level: u32| {
        let mut lines = pending.lines(&setting);
        lines.push(format!("the cluster is at level {level}"));
        print(&if args.json { pending.json(&setting, level).to_string() } else { lines.join("\n") })
    };
    if args.dry_run {
        let pending = Pending::read(&client, &topology).await?;
        list(&pending, topology.level)?;
        return pending.obstacle().map_or(Ok(()), Err);
    }
    let began = Instant::now();
    let level = loop {
        let refused = match raise_from(&client, topology.level, args.to).await {
            Err(error)
                if error.refusal().is_some_and(|it| it.cause() == Some(Cause::ConversionUndecided)) =>
            {
                Failure::from(error)
            }
            answer => break answer?,
        };
        // A caller that may not read the journals still has the node's refusal.
        let Ok(pending) = Pending::read(&client, &topology).await else { return Err(refused) };
        match pending.obstacle() {
            // The node that raises may not have applied the last decision in another group yet.
            None if began.elapsed() < START_PATIENCE => tokio::time::sleep(START_PAUSE).await,
            Some(obstacle) if obstacle.exit == Exit::Refused => {
                list(&pending, topology.level)?;
                return Err(Failure { message: format!("nothing was changed: {obstacle}"), ..refused });
            }
            _ => return Err(refused),
        }
    };
    if args.to != 0 && level > args.to {
        let why = format!("the cluster is at level {level}, and a level is never lowered to {}", args.to);
        return Err(Failure::new(Exit::Refused, why));
    }
    if args.to == 0 && level < LEVEL.into() {
        let why = format!(
            "the cluster stays at level {level}, because no node runs this version: replace the nodes first"
        );
        return Err(Failure::new(Exit::Refused, why));
    }
    let mut unfinished = None;
    if level >= LEVEL.into() {
        let patience = args.endpoint.endpoints_and_options()?.1.deadline;
        unfinished = match Pending::awaited(&client, patience).await {
            Ok(pending) => {
                let unfinished = pending.unfinished();
                unfinished.as_ref().map_or(Ok(()), |_| list(&pending, level))?;
                unfinished
            }
            Err(failure) => Some(failure.while_doing("waiting for the conversion of the journals")),
        };
    }
    match unfinished {
        None if args.json => print(&json!({ "level": level }).to_string()),
        None => print(&format!("the cluster is at level {level}")),
        Some(failure) if level == topology.level => Err(failure),
        Some(failure) => Err(Failure::new(Exit::InPart, format!("the level is raised, but: {failure}"))),
    }
}

async fn raise_from(client: &Client, before: u32, to: u32) -> Result<u32, ClientError> {
    let level = raise_when_known(client, to).await?;
    if to == 0 && level == before && voters(&client.topology().await?).any(|node| node.speaks > level) {
        // The upgrade is not finished. The cluster's refusal names the nodes that are left.
        return raise_when_known(client, level + 1).await;
    }
    Ok(level)
}

/// Raises the level, and waits while the cluster cannot know yet what a node speaks that has just started.
async fn raise_when_known(client: &Client, to: u32) -> Result<u32, ClientError> {
    let began = Instant::now();
    loop {
        match client.raise_level(to).await {
            Err(ClientError::Refused(refusal))
                if refusal.cause() == Some(Cause::NodeJustStarted) && began.elapsed() < START_PATIENCE => {}
            answer => return answer.map(|raised| raised.level),
        }
        tokio::time::sleep(START_PAUSE).await;
    }
}

fn voters(topology: &v1::TopologyInfo) -> impl Iterator<Item = &v1::NodeInfo> {
    topology.nodes.iter().filter(|node| node.is_voter())
}

async fn show(args: ShowArgs) -> Result<(), Failure> {
    let topology = args.endpoint.connect()?.topology().await?;
    if args.json {
        let nodes: Vec<_> =
            topology.nodes.iter().map(|node| json!({ "node": node.name, "speaks": node.speaks })).collect();
        return print(&json!({ "level": topology.level, "nodes": nodes }).to_string());
    }
    print(&format!("the cluster is at level {}", topology.level))?;
    for node in &topology.nodes {
        let speaks = if node.speaks == 0 {
            "is not registered yet".to_owned()
        } else {
            format!("speaks level {}", node.speaks)
        };
        print(&format!("{} {speaks}", node.name))?;
    }
    Ok(())
}

/// What `tercet status` says of a cluster that could be raised.
pub(crate) fn advice(topology: &v1::TopologyInfo) -> Option<String> {
    // 0: not registered. A learner may be declared and never started.
    let counted =
        topology.nodes.iter().filter(|node| node.speaks > 0 && !node.is_former() || node.is_voter());
    let spoken = counted.map(|node| node.speaks).min()?;
    let level = topology.level;
    (level > 0 && spoken > level).then(|| {
        format!("the cluster is at level {level}, and its nodes speak level {spoken}: `tercet level raise` raises it for good")
    })
}
