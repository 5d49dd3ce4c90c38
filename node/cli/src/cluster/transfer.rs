//! `tercet transfer`: moves a group's leadership to a chosen node.

use clap::Args;
use serde_json::json;

use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::output::print;
use crate::common::views;

/// Arguments of `tercet transfer`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet transfer --to b1
  tercet transfer --group 1 --to a2

The leader refuses a node that is down, lags or may not lead (exit code 3); leadership is then where it was.
Leadership returns to a preferred zone by itself; `tercet switchover` moves it for good.")]
pub(crate) struct TransferArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The group
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    group: u32,
    /// The node that shall lead
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Moves leadership.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn transfer(args: TransferArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let moved = client.transfer_leader(args.group, &args.to).await?;
    if args.json {
        return print(
            &json!({ "group": args.group, "leader": moved.leader, "term": moved.term, "returns_to": moved.returns_to }).to_string(),
        );
    }
    print(&format!("group {}: led by {} in term {}", args.group, moved.leader, moved.term))?;
    if moved.returns_to.is_empty() {
        return Ok(());
    }
    // Leadership has moved, whether the nodes answer now or not.
    let views = views::gather(&client).await.unwrap_or_default();
    let zone = views.iter().find(|view| view.info.name == moved.leader).map(|view| &view.info.zone);
    let to = &moved.returns_to;
    print(&match zone.filter(|zone| **zone == tercet_drills::views::preference(&views).avoided) {
        Some(zone) => {
            format!("zone {zone} is evacuated: do not stop it before leadership has returned to zone {to}")
        }
        None => format!("leadership returns to zone {to} by itself; `tercet switchover` moves it for good"),
    })
}
