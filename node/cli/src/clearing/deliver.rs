//! `tercet deliver`: writes each bank's incoming payments and returns, and what is settled, as numbered files.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde_json::json;
use tercet_clearing::Notice;
use tercet_clearing::deliver::{self, Delivered, Order};
use tercet_proto::text::quote;
use tercet_proto::v1::Consistency;

use super::table_args::TableArgs;
use super::terminal::context;
use crate::common::anyway::AnywayArgs;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::output::{counted, notify, print};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Class {
    /// Also what a takeover may give up
    City,
    /// Only what every site holds
    Geo,
}

/// Arguments of `tercet deliver`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet deliver --journal interbank --out outbox/ --begin
  tercet deliver --journal interbank --out outbox/
  tercet deliver --journal interbank --out outbox/ --originals inbox/
  tercet deliver --journal interbank --out outbox/ --class city
  tercet deliver --journal interbank --out standby/ --last-file AAAACNBJ=12,BBBBCNSH=9

Each run adds what is new to DIR/BANK, in files that are numbered without gaps: pacs.008, pacs.009 and pacs.004, CSV for rows and for what
is taken back, and a status file when a session is settled. Banks may take their files away. It can be killed and repeated, and a second
run waits for the first. The journal records each batch, so another machine continues with the same files. That needs the role deliverer,
and --begin or --last-file for the first run on a folder. --local needs neither.

Exit code 3: one of those is missing, a recovery is open, or a takeover or a restore has given up delivered entries or their record. 6: delivery has stopped
where a bank would lack customers or files, or entries wait for a site. 1: a bank's folder has not taken its files; the other banks have
theirs.")]
pub(crate) struct DeliverArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The folder of this journal's deliveries. Its .deliver remembers how far they are
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Confirms that the banks collect from DIR, and have all files that another outbox has offered. The first run on a folder needs it
    #[arg(long, conflicts_with = "local")]
    begin: bool,
    /// Which entries are delivered: geo, or city while `policy set --site-lost` holds. From a takeover to the failback, none is geo
    #[arg(long, value_enum)]
    class: Option<Class>,
    /// Files or folders that were imported, for the details that the journal does not keep; may be given several times
    #[arg(long, value_name = "PATH", num_args = 1..)]
    originals: Vec<PathBuf>,
    /// Delivers a payment without its customers if its original is missing, or if it pays several banks. Also writes again what an earlier
    /// run has recorded without originals
    #[arg(long)]
    without_originals: bool,
    /// After a fork at this seq: tells the banks that what they have got from it on is void, and goes on
    #[arg(long, value_name = "SEQ")]
    void_from: Option<u64>,
    /// The number of the last file that a bank has collected; later ones are written again. May be given several times
    #[arg(long, value_name = "BANK=N", value_delimiter = ',', value_parser = parse_last_file)]
    last_file: Vec<(String, u64)>,
    /// Makes this outbox the one that counts, although the journal records other files under the same numbers
    #[arg(long)]
    adopt: bool,
    /// Keeps the progress only in DIR, for a copy of the deliveries that no bank collects
    #[arg(long, conflicts_with_all = ["last_file", "adopt"])]
    local: bool,
    /// Puts a head.001 before each message
    #[arg(long)]
    envelope: bool,
    #[command(flatten)]
    anyway: AnywayArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    table: TableArgs,
}

fn parse_last_file(text: &str) -> Result<(String, u64), &'static str> {
    let parsed = text
        .rsplit_once('=')
        .and_then(|(bank, number)| Some((bank.trim().to_owned(), number.trim().parse().ok()?)));
    parsed.ok_or("a bank, `=` and the number of a file are needed; 0 says that it has none")
}

/// Delivers what is new.
///
/// # Errors
/// Exit code 3 for a fork, 6 if entries are left, 2 for a folder of other deliveries or a journal without banks, and 1 if a file cannot be written.
pub(crate) async fn deliver(args: DeliverArgs) -> Result<(), Failure> {
    let last_files: BTreeMap<String, u64> = args.last_file.iter().cloned().collect();
    if let Some((bank, _)) = args.last_file.iter().find(|(bank, last)| last_files[bank] != *last) {
        return Err(Failure::input(format!("--last-file gives {} two numbers", quote(bank))));
    }
    let client = args.endpoint.connect()?;
    let includes_city = match args.class {
        Some(class) => class == Class::City,
        None => client.get_journal(&args.journal, Consistency::Linearizable).await?.has_emergency_policy,
    };
    if includes_city && args.class.is_none() {
        notify(
            Notice::SiteLost,
            "this delivers also what is not at the remote site, and a takeover may give that up",
        );
    }
    let order = Order {
        journal: args.journal.clone(),
        out: args.out.clone(),
        includes_city,
        originals: args.originals,
        table: args.table.options(),
        without_originals: args.without_originals,
        void_from: args.void_from,
        last_files,
        adopts: args.adopt,
        is_local: args.local,
        begins: args.begin,
        envelope: args.envelope,
        overrides: args.anyway.given()?,
        lock_timeout: args.endpoint.endpoints_and_options()?.1.deadline,
    };
    let Delivered { counts, files, last_seq: seq, waiting, is_recorded, ended } =
        deliver::deliver(context(&client), &order).await?;
    if args.json {
        let told = json!({
            "journal": args.journal, "out": args.out.to_string_lossy(), "payments": counts.payments, "reversals": counts.reversals,
            "without_details": counts.without_details + counts.as_rows, "without_bank": counts.without_bank, "files": files, "last_seq": seq,
            "waiting": waiting, "recorded": is_recorded,
        });
        print(&told.to_string())?;
    } else {
        let payments = counted(counts.payments, "payment", "payments");
        let reversals = counted(counts.reversals, "return or reversal", "returns or reversals");
        let (files, out) = (counted(files, "file", "files"), args.out.display());
        print(&format!(
            "{}: delivered {payments} and {reversals} in {files}; {out} ends at seq {seq}",
            args.journal
        ))?;
    }
    Ok(ended?)
}
