//! `tercet prove`: shows that one entry belongs to a frozen business date, without showing the others.
//!
//! Invariant: only a proof that was checked is written.

use std::path::PathBuf;

use clap::Args;
use tercet_clearing::Notice;
use tercet_clearing::day::day_of;
use tercet_clearing::inclusion::Proof;
use tercet_proto::v1;

use crate::common::books::EntryName;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::frozen::{progress, write_out};
use crate::common::once;
use crate::common::output::notify;

/// Arguments of `tercet prove`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet prove ord-1 --journal interbank --out proof.json
  tercet prove --seq 17 --journal interbank
  tercet pack verify --proof proof.json --expect DAY_HASH

Writes JSON with the entry, the record of its date and the Merkle path between them. Whoever has the day hash checks it offline, with
`tercet pack verify` or verify_day.py. The payload stands in it only by its hash. A date that is not frozen is refused as DAY_OPEN.")]
pub(crate) struct ProveArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    #[command(flatten)]
    name: EntryName,
    /// Writes the proof to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Writes the proof on one line
    #[arg(long)]
    json: bool,
}

/// Writes an inclusion proof.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached. Exit code 5 if its proof is wrong.
pub(crate) async fn prove(args: ProveArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let stored = once::get(&client, &args.journal, args.name.by()).await?;
    let request = v1::GetDayRequest { journal: args.journal, prove_seq: stored.seq, ..Default::default() };
    let answer = client.day(&request, &progress(args.json)).await?;
    let (day, record) = day_of(&answer)?;
    let wrong = |why: &str| Failure::new(Exit::Verification, format!("the node's proof is wrong: {why}"));
    let proof = Proof::new(&record, &answer.proof.unwrap_or_default());
    let proof = proof.map_err(|fault| wrong(&fault.to_string()))?;
    if proof.seq != stored.seq {
        return Err(wrong(&format!("it is that of seq {}, not {}", proof.seq, stored.seq)));
    }
    if day.seal_seq == 0 {
        notify(
            Notice::NotFinal,
            &format!("{} is not sealed, so a takeover may still change its day hash", record.date),
        );
    }
    if !proof.booked {
        notify(
            Notice::RefusedEntry,
            &format!("seq {} is recorded as refused, and has moved no money", proof.seq),
        );
    }
    let text = if args.json { serde_json::to_string(&proof) } else { serde_json::to_string_pretty(&proof) };
    write_out(args.out.as_deref(), &text.map_err(|error| Failure::failed(error.to_string()))?)
}
