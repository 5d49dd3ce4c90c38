//! `tercet epoch`: shows offline which epoch a data directory belongs to, and restores this information if its file is lost.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use tercet_datadir::epoch::State;
use tercet_datadir::identity;

use crate::common::exit::Failure;
use crate::common::output::{hex, print};
use crate::recovery::certificate;

/// `tercet epoch VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum EpochCommand {
    /// Shows the epoch of a data directory, and whether its node is fenced
    Show(ShowArgs),
    /// Writes the file EPOCH anew, where it is lost or damaged
    Restore(RestoreArgs),
}

/// Arguments of `tercet epoch show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet epoch show /var/lib/tercet

Reads the file EPOCH and changes nothing. `tercet status` says the same of a running node.")]
pub(crate) struct ShowArgs {
    /// The node's data directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet epoch restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet epoch restore /var/lib/tercet
  tercet epoch restore /var/lib/tercet --certificate position.json

For a node that does not start because its file EPOCH is missing or damaged. Without a certificate the node belongs to the cluster's first epoch
again; if there has been a takeover, its log says so, and the node does not start before it has the certificate. A node that was fenced is fenced
again as soon as it hears of the others.")]
pub(crate) struct RestoreArgs {
    /// The node's data directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// What `tercet certificate show --json` has printed of the last takeover
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
}

/// Shows or restores.
///
/// # Errors
/// The directory belongs to no node, is in use, or its file EPOCH is intact.
pub(crate) fn epoch(command: &EpochCommand) -> Result<(), Failure> {
    match command {
        EpochCommand::Show(args) => {
            let state = identity::epoch_of(&args.dir)?;
            print(&if args.json { to_json(&state).to_string() } else { describe(&state) })
        }
        EpochCommand::Restore(args) => {
            let record = args.certificate.as_deref().map(certificate::record_in).transpose()?;
            let state = record.map_or(State::FIRST, State::of);
            identity::restore_epoch(&args.dir, &state)?;
            print(&format!("EPOCH is written anew: {}", describe(&state)))
        }
    }
}

fn describe(state: &State) -> String {
    let lost = state.lost_zones();
    let lost = if lost.is_empty() { String::new() } else { format!(", without zones {}", lost.join(", ")) };
    let next =
        state.next.as_ref().map_or_else(String::new, |next| format!(" (epoch {} follows)", next.number()));
    format!("epoch {}, {}{lost}{next}", state.epoch.number, state.standing.as_str())
}

fn to_json(state: &State) -> serde_json::Value {
    json!({
        "epoch": state.epoch.number,
        "id": hex(&state.epoch.id),
        "standing": state.standing.as_str(),
        "lost_zones": state.lost_zones(),
        "record": state.record.as_ref().map(|record| hex(&record.encode())),
        "next": state.next.as_ref().map(|record| hex(&record.encode())),
    })
}
