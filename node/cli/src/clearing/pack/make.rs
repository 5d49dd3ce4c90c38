//! `tercet pack make`: writes the pack of a sealed date.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use tercet_clearing::Notice;
use tercet_clearing::pack::{self, Made, Request};

use crate::clearing::signing::SignArgs;
use crate::clearing::terminal::{Terminal, show_pack_progress};
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::frozen::progress;
use crate::common::once::parse_date;
use crate::common::output::{counted, hex, notify, print, printable};

/// Arguments of `tercet pack make`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet pack make 2026-01-05 --journal interbank --out pack/
  tercet pack make 2026-01-05 --journal interbank --out pack/ --sign certs/house
  tercet pack make 2026-01-05 --journal interbank --out from-c1/ --local --endpoint 127.0.0.1:7205

The date must be sealed. Every node gives the same bytes. The pack appears whole or not at all, and replaces the pack of another date in that folder; a
folder with other files, or with the same date of another history, is refused.
Give each bank only its own folder below banks/: the rest shows everybody's payments.
Signatures go into DIR.signed, where each bank has a folder that it can verify alone.")]
pub(crate) struct MakeArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The sealed business date
    #[arg(value_name = "YYYY-MM-DD", value_parser = parse_date)]
    date: String,
    /// The folder of the pack
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Reads the day from the node at the first endpoint, and from no other
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    sign: SignArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Makes a pack.
///
/// # Errors
/// The date is not sealed, the cluster cannot be reached, or the files cannot be written. Exit code 5 if what the node has sent does not give
/// the day hash.
pub(super) async fn make(args: MakeArgs) -> Result<(), Failure> {
    let signer = args.sign.load()?;
    let client = if args.local { args.endpoint.connect_to_one()? } else { args.endpoint.connect()? };
    let request = Request { journal: &args.journal, date: &args.date, out: &args.out, is_local: args.local };
    let waiting = progress(args.json);
    let Made { record, version, folders, signatures, replaced } =
        pack::make(&client, &Terminal, request, signer.as_ref(), &waiting, show_pack_progress).await?;
    if let Some(earlier) = replaced {
        notify(
            Notice::PackReplaced,
            &format!("this has replaced the pack of {} with day hash {}", earlier.date, hex(&earlier.hash())),
        );
    }
    let (date, day_hash, entries) = (&args.date, hex(&record.hash()), record.booked + record.refused);
    if args.json {
        let out = args.out.to_string_lossy();
        let mut made = json!({
            "journal": args.journal, "date": date, "day_hash": day_hash, "entries": entries, "folders": folders, "out": out,
            "pack_version": version,
        });
        if let Some(folder) = &signatures {
            made["signed"] = json!(folder.to_string_lossy());
        }
        return print(&made.to_string());
    }
    let (entries, folders) =
        (counted(entries, "entry", "entries"), counted(folders as u64, "folder", "folders"));
    let (journal, out) = (printable(&args.journal), args.out.display());
    let signed = signatures.map(|folder| format!("; signed in {}", folder.display())).unwrap_or_default();
    print(&format!(
        "{journal}: the pack of {date} is in {out}: {entries}, {folders} with statements{signed}\nday hash {day_hash}"
    ))
}
