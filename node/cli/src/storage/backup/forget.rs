//! `tercet backup forget`: tells the nodes that no more points of a store are due.

use clap::Args;
use serde_json::json;

use super::nodes::Nodes;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{print, printable};

/// Arguments of `tercet backup forget`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet backup forget --store /mnt/old-backup

Nodes watch every store that a backup has reported, and warn when one is stale. This ends that for a store that you have given up or moved.
It changes nothing in the store, and a later point there is watched again. With an access table it needs the role backup.

Exit code 2: no node knows the store. Exit code 6: some nodes did not answer; repeat it when they are back.")]
pub(crate) struct ForgetArgs {
    /// The store's URL, as the nodes' warning names it
    #[arg(long, value_name = "URL")]
    store: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn forget(args: &ForgetArgs) -> Result<(), Failure> {
    let mut nodes = Nodes::new(&args.endpoint)?;
    let (view, live) = nodes.look()?;
    let (knew, silent) = live.forget(&view, &args.store);
    let store = printable(&args.store);
    if knew == 0 && silent.is_empty() {
        return Err(Failure::input(format!(
            "--store: no node knows {store}; name it as `tercet status` does"
        )));
    }
    let json = || json!({ "store": args.store, "forgotten_by": knew, "not_told": silent }).to_string();
    print(&if args.json {
        json()
    } else {
        format!("{knew} of the nodes knew {store}, and watch it no more")
    })?;
    if silent.is_empty() {
        return Ok(());
    }
    let why =
        format!("{} did not answer, or run a version that keeps only the youngest point", silent.join(", "));
    Err(Failure::new(Exit::InPart, why))
}
