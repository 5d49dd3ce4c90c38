//! `tercet member`: shows and changes which nodes belong to the groups.
//!
//! Each group is changed separately. Group 0 comes first when a node is added, because it adds the node to the cluster's topology.
//! For other changes group 0 comes last: it has the registry of nodes, and a replaced node may return only when it votes in no
//! group any more.

use clap::{Args, Subcommand};
use serde_json::json;
use tercet_drills::checks;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::change_member_request::Change;

use crate::common::approvals::ApprovalArgs;
use crate::common::catch_up;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::members::{calls, change_all, changes};
use crate::common::output::{notice, print, printable};
use crate::common::views;

/// `tercet member VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// Shows voters and learners of every group, and how far the learners are
    List(ListArgs),
    /// Adds a node as a learner: it receives the log and does not vote
    Add(ChangeArgs),
    /// Makes a learner a voter, once it has caught up
    Promote(ChangeArgs),
    /// Removes a node from the cluster
    Remove(ChangeArgs),
    /// Declares a node's disk lost: it may return with an empty directory, as a learner
    Replace(ChangeArgs),
}

/// Arguments of `tercet member list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet member list

The leader of each group says how far every member's log is equal to its own.")]
pub(crate) struct ListArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object a group
    #[arg(long)]
    json: bool,
}

/// Arguments of the changing verbs.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet member add d1        then, when `tercet member list` shows that it has caught up:
  tercet member promote d1
  tercet member add d1 --wait   shows its progress, and returns when it has caught up
  tercet member remove b2
  tercet member replace a2    a2 has lost its disk; start it with an empty directory, then promote it

Before a node is added, the topology files of all nodes must have it (role = \"learner\"), and each running node be restarted to read
its file: only the files have addresses. A change that would make
the loss of a zone fatal is refused (exit code 3) unless --force is given; one that would leave no quorum always is. The last
line names what does not work after the change, if there is anything.")]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    approval: ApprovalArgs,
    /// The node
    #[arg(value_name = "NODE")]
    node: String,
    /// With promote: lets this node vote from the same moment on
    #[arg(long, value_name = "NODE")]
    with: Vec<String>,
    /// Also if the placement becomes weaker
    #[arg(long)]
    force: bool,
    /// With add and replace: shows the node's progress, and returns when it runs and has caught up
    #[arg(long)]
    wait: bool,
    /// Prints one JSON object a group
    #[arg(long)]
    json: bool,
}

/// Shows or changes members.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn member(command: MemberCommand) -> Result<(), Failure> {
    match command {
        MemberCommand::List(args) => list(args).await,
        MemberCommand::Add(args) => change(args, Change::Add).await,
        MemberCommand::Promote(args) => change(args, Change::Promote).await,
        MemberCommand::Remove(args) => change(args, Change::Remove).await,
        MemberCommand::Replace(args) => change(args, Change::Replace).await,
    }
}

async fn change(args: ChangeArgs, change: Change) -> Result<(), Failure> {
    if change != Change::Promote && !args.with.is_empty() {
        return Err(Failure::input("--with: only `tercet member promote` takes more than one node"));
    }
    if args.wait && !matches!(change, Change::Add | Change::Replace) {
        return Err(Failure::input(
            "--wait: only `tercet member add` and `replace` leave a node to catch up",
        ));
    }
    let client = args.endpoint.connect()?;
    let show = |group, members: v1::ChangeMemberResponse| {
        if args.json {
            let line = json!({ "group": group, "voters": members.voters, "learners": members.learners });
            return print(&line.to_string());
        }
        let learners = if members.learners.is_empty() {
            String::new()
        } else {
            format!("; learners {}", members.learners.join(", "))
        };
        print(&format!("group {group}: voters {}{learners}", members.voters.join(", ")))
    };
    let changes = changes(&client, &args.node, change, &args.with, args.force).await?;
    let Some(client) = args.approval.client(&args.endpoint, client, calls(&changes)?).await? else {
        return Ok(());
    };
    change_all(&client, changes, show).await?.map_or(Ok(()), Err)?;
    let weaknesses = if change == Change::Add { Vec::new() } else { weaknesses(&client).await };
    match weaknesses.join("; ") {
        said if said.is_empty() => {}
        said if args.json => notice(&format!("tercet: {said}")),
        said => print(&said)?,
    }
    if args.wait {
        catch_up::wait(&client, &args.node, args.json).await?;
        if !args.json {
            print(&format!("{0} has caught up: `tercet member promote {0}` lets it vote", args.node))?;
        }
    }
    Ok(())
}

/// What does not work after a change. The change is made, whether the nodes answer now or not.
async fn weaknesses(client: &Client) -> Vec<String> {
    let Ok(topology) = client.topology().await else { return Vec::new() };
    let (safety, views) = tercet_drills::views::confirmed(client, &topology.nodes).await;
    checks::weaknesses(&safety, &views)
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let views = views::gather(&client).await?;
    for group in views::groups(&views) {
        let Some((_, status)) = views::leader_of(&views, group) else {
            return Err(Failure::failed(format!("no leader of group {group} answers")));
        };
        for replica in &status.replicas {
            let votes = status.voter_ids.contains(&replica.node_id);
            let behind = status.last_index.saturating_sub(replica.matched_index);
            let role = if votes { "voter" } else { "learner" };
            let copying = catch_up::copying(&views, replica.node_id, group);
            if args.json {
                let copy = copying.and_then(|status| status.copy.as_ref()).map(|copy| {
                    json!({
                        "stage": copy.stage, "from": copy.from,
                        "copied_bytes": copy.copied_bytes, "total_bytes": copy.total_bytes,
                    })
                });
                let line = json!({
                    "group": group, "node": replica.node, "zone": replica.zone, "role": role,
                    "matched_index": replica.matched_index, "last_index": status.last_index,
                    "last_contact_ms": replica.last_contact_ms, "copy": copy,
                });
                print(&line.to_string())?;
            } else {
                let contact = replica
                    .last_contact_ms
                    .map_or("never heard".to_owned(), |ms| format!("heard {ms} ms ago"));
                let copy =
                    copying.map(|status| format!("; it {}", printable(&status.message))).unwrap_or_default();
                print(&format!(
                    "group {group}: {} (zone {}) {role}, at {} of {}, {behind} behind, {contact}{copy}",
                    replica.node, replica.zone, replica.matched_index, status.last_index
                ))?;
            }
        }
    }
    Ok(())
}
