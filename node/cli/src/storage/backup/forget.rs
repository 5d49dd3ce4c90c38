//! `tercet backup forget`: tells the nodes that no more points of a store are due, or that its replacement is known.

use clap::Args;
use serde_json::json;
use tercet_backup::StoreRequest;

use super::nodes::connect;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{print, printable};

/// Arguments of `tercet backup forget`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet backup forget --store /mnt/old-backup
  tercet backup forget --store /mnt/backup --replaced

Nodes watch every store that a backup has reported, and warn when one is stale. This ends that for a store that you have given up or moved.
It changes nothing in the store, and a later point there is watched again. With an access table it needs the role backup, and with
TLS each node records it in _audit.

Exit code 2: no node knows the store, or with --replaced, that it was replaced. Exit code 6: some nodes did not answer; repeat it
when they are back.")]
pub(crate) struct ForgetArgs {
    /// The store's URL, as the nodes' warning names it
    #[arg(long, value_name = "URL")]
    store: String,
    /// Only ends the warning that the store was replaced. The nodes keep watching its age
    #[arg(long)]
    replaced: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn forget(args: &ForgetArgs) -> Result<(), Failure> {
    let mut nodes = connect(&args.endpoint)?;
    let (view, live) = nodes.look()?;
    let store = printable(&args.store);
    let (request, known, result) = if args.replaced {
        (StoreRequest::Acknowledge, format!("of a replacement of {store}"), "warn of it")
    } else {
        (StoreRequest::Forget, store, "watch it")
    };
    let (knew, silent) = live.forget(&view, &args.store, request);
    if knew == 0 && silent.is_empty() {
        return Err(Failure::input(format!(
            "--store: no node knows {known}; name it as `tercet status` does"
        )));
    }
    let json = || json!({ "store": args.store, "forgotten_by": knew, "not_told": silent }).to_string();
    print(&if args.json {
        json()
    } else {
        format!("{knew} of the nodes knew {known}, and {result} no more")
    })?;
    if silent.is_empty() {
        return Ok(());
    }
    let why = format!(
        "{} did not answer, could not write to _audit, or run a version that keeps only the youngest point",
        silent.join(", ")
    );
    Err(Failure::new(Exit::InPart, why))
}
