//! `tercet health`: says whether payments are safe, or whether some nodes can be spared.
//!
//! Invariants: [`tercet_health`] decides; the exit codes are those of monitoring plugins, and the caller's own mistake is "unknown"; there is
//! an answer on standard output even then; nothing is written to the cluster.

mod report;

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use futures::future::select_ok;
use tercet_drills::checks;
use tercet_health::{Safety, Verdict};
use tercet_proto::client::Client;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::views::steering;

use self::report::Report;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::print;
use crate::common::retries::telling_of_retries;
use crate::common::views::NodeView;

/// The variant of [`Exit`] that has the number of "unknown".
pub const UNKNOWN: Exit = Exit::Refused;

/// Arguments of `tercet health`.
#[derive(Debug, Args)]
#[command(mut_arg("timeout", |timeout| timeout.default_value("5")), after_help = "\
Examples:
  tercet health --endpoint a1:7201,b1:7201,c1:7201
  tercet health --output json
  tercet health --without b1

Asks every node, and changes nothing. Name an endpoint in each zone. It waits a few seconds for an election, or for a voter that catches up.

Exit codes:
  0   safe: every class of payments is accepted, every voter has caught up, and class city survives the loss of any one zone
  1   degraded: payments are accepted, but a voter is missing or warns, the loss of one zone would stop them, class geo goes without the
      remote site, an emergency's policy is not revoked, the level is not raised, a journal is not converted, there is no backup, or records
      or encryption are lost; NOT SALVAGED: acknowledged payments may be missing after a takeover or restore
  2   refused: some class of payments is not accepted; NO ANSWER: no node answers, or the leader does not
  3   unknown: the command line is wrong, or the caller lacks the right

Dead links, slow nodes and what a single remote voter costs are listed, too. They change the code only if they change one of these answers.

With --without the code is 0 if every class that is accepted now would stay accepted by voters that have caught up. It is 2 if not, and if
nothing is accepted now. An evacuated zone counts as named, too.")]
pub(crate) struct HealthArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Says whether these nodes, zones or sites can be spared now; separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    without: Vec<String>,
    /// The form of the answer
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = Output::Text)]
    output: Output,
    /// The same as --output json
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    Text,
    Json,
}

/// How the process ends. The other verbs' names for these numbers do not apply.
const fn exit_of(verdict: Verdict) -> Option<Exit> {
    match verdict {
        Verdict::Safe => None,
        Verdict::Degraded => Some(Exit::Failed),
        Verdict::Refused => Some(Exit::Input),
        Verdict::Unknown => Some(UNKNOWN),
    }
}

/// Prints the answer.
///
/// # Errors
/// Payments are not safe. The failure has a message only if the answer could not be printed.
pub(crate) async fn health(args: HealthArgs) -> Result<(), Failure> {
    let report = ask(&args).await.unwrap_or_else(|failure| Report::unknown(failure.message));
    let is_json = args.json || args.output == Output::Json;
    print(&if is_json { report.to_value().to_string() } else { report.describe() })
        .map_err(|failure| Failure::new(UNKNOWN, failure.message))?;
    exit_of(report.severity()).map_or(Ok(()), |exit| Err(Failure::new(exit, "")))
}

async fn ask(args: &HealthArgs) -> Result<Report, Failure> {
    let (endpoints, options) = args.endpoint.endpoints_and_options()?;
    let (client, deadline) = (args.endpoint.connect()?, options.deadline);
    // All at once, so that an endpoint in a dead zone costs no time.
    let only = endpoints.iter().map(|one| client.only(one, deadline).map(telling_of_retries));
    let only: Vec<Client> = only.collect::<Result<_, _>>()?;
    let topology = match select_ok(only.iter().map(|one| Box::pin(one.topology()))).await {
        Ok((topology, _)) => topology,
        Err(error) => return Ok(Report::unanswered(error)),
    };
    let mut nodes = topology.nodes;
    let (mut safety, mut views) = tercet_drills::views::confirmed(&client, &nodes).await;
    // A node that is cut off may not have heard of the newest members.
    if let Some(leader) = leader_knowing_more(&safety, &views) {
        let newer = match client.only(&client.endpoint_of(leader), deadline)?.topology().await {
            Ok(topology) => topology.nodes,
            Err(error) => return Ok(Report::unanswered(error)),
        };
        let added: Vec<_> =
            newer.into_iter().filter(|new| nodes.iter().all(|old| old.id != new.id)).collect();
        nodes.extend(added);
        (safety, views) = tercet_drills::views::confirmed(&client, &nodes).await;
    }
    let without = (!args.without.is_empty()).then(|| named(&nodes, &args.without)).transpose()?;
    // An evacuated zone may be stopped at any moment.
    let evacuated =
        checks::evacuated(&views).map(|zone| checks::nodes_of(&safety, &zone)).unwrap_or_default();
    Ok(Report::new(safety, views, topology.level, without.map(|named| &named | &evacuated)))
}

/// The leader of group 0, if a group has a member that the views lack.
fn leader_knowing_more<'v>(safety: &Safety, views: &'v [NodeView]) -> Option<&'v v1::NodeInfo> {
    let mut members = safety.groups.iter().flat_map(|group| &group.members);
    members.find(|member| views.iter().all(|view| view.info.id != member.id))?;
    let leader = steering(views)?;
    views.iter().map(|view| &view.info).find(|info| info.id == leader.node_id)
}

/// The nodes that have one of these names, or are in a zone or site that has.
fn named(nodes: &[v1::NodeInfo], names: &[String]) -> Result<BTreeSet<u64>, Failure> {
    let mut ids = BTreeSet::new();
    for name in names {
        let meant = nodes.iter().filter(|node| [&node.name, &node.zone, &node.site].contains(&name));
        let meant: Vec<u64> = meant.map(|node| node.id).collect();
        if meant.is_empty() {
            return Err(Failure::input(format!("--without: there is no node, zone or site {}", quote(name))));
        }
        ids.extend(meant);
    }
    Ok(ids)
}
