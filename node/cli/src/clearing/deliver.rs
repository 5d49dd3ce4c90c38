//! `tercet deliver`: writes each bank's incoming payments and returns, and what is settled, as numbered files.
//!
//! Invariants: a bank gets each booked entry once, whenever a run is killed and whether or not it takes its files away; nothing is delivered
//! after a fork until the banks are told what is void; at most two batches are in memory.
//!
//! | module | purpose |
//! |---|---|
//! | `sort` | who is told what of an entry |
//! | `batch` | the files of a run of entries |
//! | `folder` | numbers them, and remembers how far delivery is |
//! | `fork` | where the journal has left what was delivered |

mod batch;
mod folder;
mod fork;
mod sort;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, ValueEnum};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::{Consistency, DurabilityClass};
use tokio::task::JoinHandle;

use self::batch::{Batch, Sender};
use self::folder::Folder;
use self::sort::Sorter;
use crate::clearing::house::house_name;
use crate::clearing::import::sources::Sources;
use crate::clearing::table_args::TableArgs;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::once::{self, is_refused_as};
use crate::common::output::{counted, print, progress_bar, warn};

/// So many entries share a thread for their messages, and the look-ups for their reversals.
const CHUNK_ENTRIES: usize = 256;
const CHUNKS_IN_FLIGHT: usize = 4;
const LOOKUPS_IN_FLIGHT: usize = 32;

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
  tercet deliver --journal interbank --out outbox/
  tercet deliver --journal interbank --out outbox/ --originals inbox/
  tercet deliver --journal interbank --out outbox/ --class city

Each run adds what is new to DIR/BANK, in files that are numbered without gaps: pacs.008, pacs.009 and pacs.004, CSV for rows and for what
is taken back, and a status file when a session is settled. Banks may take their files away. It can be killed and repeated, and a second
run waits for the first.

Exit code 3: a takeover or a restore has given up delivered entries. 6: delivery has stopped at a payment whose original it needs, or
entries wait for a site.")]
pub(crate) struct DeliverArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The folder of this journal's deliveries. Its .deliver remembers how far they are
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Which entries are delivered. Without a second site, as from a takeover to the failback, none is geo
    #[arg(long, value_enum, default_value = "geo")]
    class: Class,
    /// Files or folders that were imported, for the details that the journal does not keep; may be given several times
    #[arg(long, value_name = "PATH", num_args = 1..)]
    originals: Vec<PathBuf>,
    /// Delivers a payment whose original is missing all the same, as a row without its customers
    #[arg(long)]
    without_originals: bool,
    /// After a fork at this seq: tells the banks that what they have got from it on is void, and goes on
    #[arg(long, value_name = "SEQ")]
    void_from: Option<u64>,
    /// Puts a head.001 before each message
    #[arg(long)]
    envelope: bool,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    table: TableArgs,
}

/// The folder, which writes one batch while the next is gathered.
struct Writing(JoinHandle<Result<Folder, Failure>>);

impl Writing {
    fn start(mut folder: Folder, batch: Batch) -> Self {
        Self(tokio::task::spawn_blocking(move || folder.commit(batch).map(|()| folder)))
    }

    async fn end(self) -> Result<Folder, Failure> {
        self.0.await.map_err(|error| Failure::failed(error.to_string()))?
    }
}

/// The entries that reversals undo, by the reversals' seqs.
async fn targets(
    client: &Client,
    journal: &str,
    chunk: &[Result<v1::StoredEntry, ClientError>],
) -> Result<HashMap<u64, v1::StoredEntry>, ClientError> {
    let links = chunk.iter().flatten().filter(|stored| stored.refused.is_none()).filter_map(|stored| {
        let reversal = stored.entry.as_ref().filter(|it| it.kind() == Kind::Reversal)?;
        Some((stored.seq, reversal.link.as_ref()?.key.clone()))
    });
    let get = async |(seq, key): (u64, String)| {
        once::get(client, journal, By::Key(key)).await.map(|target| (seq, target))
    };
    stream::iter(links).map(get).buffer_unordered(LOOKUPS_IN_FLIGHT).try_collect().await
}

/// Delivers the entries after the folder's. Returns the folder, and why it has stopped early: what lies before that is delivered.
async fn run(
    client: &Client,
    args: &DeliverArgs,
    (folder, head): (Folder, u64),
    sorter: &mut Sorter,
) -> Result<(Folder, Result<(), Failure>), Failure> {
    let (seq, hash) = folder.end();
    let class = if args.class == Class::Geo { DurabilityClass::Geo } else { DurabilityClass::City };
    let request = v1::ReadRequest {
        journal: args.journal.clone(),
        from_seq: seq + 1,
        after_chain_hash: hash.to_vec().into(),
        durability_class: class.into(),
        ..Default::default()
    };
    let (declared, bar) = (Arc::new(sorter.declared()), progress_bar(head, "entries"));
    let chunks = client.read(request).ready_chunks(CHUNK_ENTRIES).map(|chunk| {
        let declared = Arc::clone(&declared);
        tokio::task::spawn_blocking(move || {
            let made: Vec<_> = chunk.iter().map(|stored| declared.message(stored.as_ref().ok()?)).collect();
            (chunk, made)
        })
    });
    let mut chunks = chunks.buffered(CHUNKS_IN_FLIGHT);
    let (mut writing, mut batch, mut ended) =
        (Writing::start(folder, Batch::default()), Batch::default(), Ok(()));
    while ended.is_ok()
        && let Some(chunk) = chunks.next().await
    {
        let (chunk, made) = chunk.map_err(|error| Failure::failed(error.to_string()))?;
        let targets = match targets(client, &args.journal, &chunk).await {
            Ok(targets) => targets,
            Err(error) => {
                ended = Err(error.into());
                break;
            }
        };
        for (stored, made) in chunk.into_iter().zip(made) {
            ended = stored
                .map_err(with_advice)
                .and_then(|stored| sorter.sort(&stored, targets.get(&stored.seq), made, &mut batch));
            if ended.is_err() {
                break;
            } else if batch.is_full() {
                bar.set_position(batch.end.unwrap_or_default().0);
                writing = Writing::start(writing.end().await?, std::mem::take(&mut batch));
            }
        }
    }
    bar.finish_and_clear();
    Ok((Writing::start(writing.end().await?, batch).end().await?, ended))
}

fn with_advice(error: ClientError) -> Failure {
    let is_too_old = is_refused_as(&error, Reason::LevelRefused);
    let mut failure = Failure::from(error);
    if is_too_old {
        failure
            .message
            .push_str("; --class city needs no level, and also delivers what a takeover may give up");
    }
    failure
}

/// Delivers what is new.
///
/// # Errors
/// Exit code 3 for a fork, 6 if entries are left, 2 for a folder of other deliveries or a journal without banks, and 1 if a file cannot be written.
pub(crate) async fn deliver(args: DeliverArgs) -> Result<(), Failure> {
    let (client, timeout) = (args.endpoint.connect()?, args.endpoint.endpoints_and_options()?.1.deadline);
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let accounts = client.accounts(&args.journal, None).await?;
    let sender = Sender { house: house_name(&accounts).to_owned(), envelope: args.envelope };
    let mut folder = Folder::open(&args.out, &journal, sender, timeout).await?;
    if !accounts.iter().flat_map(|account| &account.rule).any(|rule| rule.role() == Role::Position) {
        return Err(Failure::input(format!(
            "{} has no POSITION account, and so no bank to deliver to",
            args.journal
        )));
    }
    let originals = (&args.originals[..], args.table.options());
    let sources = Sources::new(originals, (&journal, &accounts), (&args.out, folder.scratch()))?;
    fork::check(&client, &args.journal, &mut folder, args.void_from).await?;
    let head = journal.head.as_ref().map_or(0, |head| head.seq);
    let mut sorter = Sorter::new(&journal, &accounts, sources, args.without_originals);
    let (folder, ended) = Box::pin(run(&client, &args, (folder, head), &mut sorter)).await?;
    let (seq, counts, files) = (folder.end().0, sorter.counts, folder.written);
    let waiting = head.saturating_sub(seq);
    for (count, what) in [
        (counts.without_details, "had no original or fitted no message, and went out as rows"),
        (counts.without_bank, "credited no POSITION account, and went to no bank"),
    ] {
        if count > 0 {
            warn(&format!("{} {what}", counted(count, "payment or return", "payments or returns")));
        }
    }
    if args.json {
        let told = json!({
            "journal": args.journal, "out": args.out.to_string_lossy(), "payments": counts.payments, "reversals": counts.reversals,
            "without_details": counts.without_details, "without_bank": counts.without_bank, "files": files, "last_seq": seq,
            "waiting": waiting,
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
    ended?;
    if waiting > 0 {
        let why = format!(
            "{} not in every site yet; if a site is lost, --class city delivers what another takeover may give up",
            counted(waiting, "entry is", "entries are")
        );
        return Err(Failure::new(Exit::InPart, why));
    }
    Ok(())
}
