//! Writes each bank's incoming payments and returns, and what is settled, as numbered files.
//!
//! Invariants: a bank gets each booked entry once, whenever a run is killed and whether or not it takes its files away; nothing is delivered
//! after a fork until the banks are told what is void; at most two batches are in memory.
//!
//! | module | purpose |
//! |---|---|
//! | `sort` | who is told what of an entry |
//! | `batch` | the files of a run of entries |
//! | `outbox`, `folder` | numbers them, and remembers how far delivery is |
//! | `fork` | where the journal has left what was delivered |

mod batch;
mod folder;
mod fork;
mod outbox;
mod sort;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tercet_iso20022::table::Options;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;

use self::batch::{Batch, Sender};
use self::folder::Folder;
use self::outbox::Outbox;
pub use self::sort::Counts;
use self::sort::Sorter;
use crate::context::{Context, Host, Journals, Work};
use crate::failure::{Failure, FailureKind};
use crate::house::house_name;
use crate::import::sources::Sources;
use crate::once::{self, is_refused_as};
use crate::text::counted;

/// So many entries share a thread for their messages, and the look-ups for their reversals.
const CHUNK_ENTRIES: usize = 256;
const CHUNKS_IN_FLIGHT: usize = 4;
const LOOKUPS_IN_FLIGHT: usize = 32;

/// What to deliver.
#[derive(Debug, Clone, Default)]
pub struct Order {
    pub journal: String,
    /// The folder of the journal's deliveries.
    pub out: PathBuf,
    /// Whether entries are delivered that not every site has yet.
    pub includes_city: bool,
    /// The imported files, for details that the journal does not keep, and how their tables are read.
    pub originals: Vec<PathBuf>,
    pub table: Options,
    pub without_originals: bool,
    /// The seq of a fork that the operator has confirmed.
    pub void_from: Option<u64>,
    pub envelope: bool,
    /// How long another run on the same folder is waited for.
    pub lock_timeout: Duration,
}

/// What a run has delivered.
#[derive(Debug)]
pub struct Delivered {
    pub counts: Counts,
    pub files: u64,
    pub last_seq: u64,
    /// The number of entries behind `last_seq`.
    pub waiting: u64,
    /// Why the run has stopped early.
    pub ended: Result<(), Failure>,
}

/// Starts to write one batch, while the next is gathered.
fn write<O: Outbox>(host: &dyn Host, mut outbox: O, batch: Batch) -> BoxFuture<'static, Result<O, Failure>> {
    host.start(move || outbox.commit(batch).map(|()| outbox)).map(|done| done?).boxed()
}

/// The entries that reversals undo, by the reversals' seqs.
async fn targets(
    client: &dyn Journals,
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
async fn run<O: Outbox>(
    Context { journals: client, host }: Context<'_>,
    args: &Order,
    (folder, head): (O, u64),
    sorter: &mut Sorter<'_>,
) -> Result<(O, Result<(), Failure>), Failure> {
    let (seq, hash) = folder.end();
    let class = if args.includes_city { DurabilityClass::City } else { DurabilityClass::Geo };
    let request = v1::ReadRequest {
        journal: args.journal.clone(),
        from_seq: seq + 1,
        after_chain_hash: hash.to_vec().into(),
        durability_class: class.into(),
        ..Default::default()
    };
    let (declared, progress) = (Arc::new(sorter.declared()), host.begin(Work::Delivering(head)));
    progress(seq);
    let chunks = client.read(request).ready_chunks(CHUNK_ENTRIES).map(|chunk| {
        let declared = Arc::clone(&declared);
        host.start(move || {
            let made: Vec<_> = chunk.iter().map(|stored| declared.message(stored.as_ref().ok()?)).collect();
            (chunk, made)
        })
    });
    let mut chunks = chunks.buffered(CHUNKS_IN_FLIGHT);
    let (mut writing, mut batch, mut ended) =
        (write(host, folder, Batch::default()), Batch::default(), Ok(()));
    while ended.is_ok()
        && let Some(chunk) = chunks.next().await
    {
        let (chunk, made) = chunk?;
        progress(chunk.len() as u64);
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
                writing = write(host, writing.await?, std::mem::take(&mut batch));
            }
        }
    }
    Ok((write(host, writing.await?, batch).await?, ended))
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

/// Delivers what is new. A failure in the middle is part of the result, because what lies before it is delivered.
pub async fn deliver(context: Context<'_>, args: &Order) -> Result<Delivered, Failure> {
    let Context { journals: client, host } = context;
    let journal = client.get_journal(&args.journal).await?;
    let accounts = client.accounts(&args.journal).await?;
    let sender = Sender { house: house_name(&accounts).to_owned(), envelope: args.envelope };
    let mut folder = Folder::open(&args.out, &journal, sender, args.lock_timeout).await?;
    if !accounts.iter().flat_map(|account| &account.rule).any(|rule| rule.role() == Role::Position) {
        return Err(Failure::input(format!(
            "{} has no POSITION account, and so no bank to deliver to",
            args.journal
        )));
    }
    let originals = (&args.originals[..], args.table.clone());
    let sources = Sources::new(host, originals, (&journal, &accounts), (&args.out, folder.scratch()))?;
    fork::check(context, &args.journal, &mut folder, args.void_from).await?;
    let head = journal.head.as_ref().map_or(0, |head| head.seq);
    let mut sorter = Sorter::new(&journal, &accounts, sources, args.without_originals);
    let (folder, mut ended) = Box::pin(run(context, args, (folder, head), &mut sorter)).await?;
    let (last_seq, counts) = (folder.end().0, sorter.counts);
    let waiting = head.saturating_sub(last_seq);
    for (count, what) in [
        (counts.without_details, "had no original or fitted no message, and went out as rows"),
        (counts.without_bank, "credited no POSITION account, and went to no bank"),
    ] {
        if count > 0 {
            host.warn(&format!("{} {what}", counted(count, "payment or return", "payments or returns")));
        }
    }
    if waiting > 0 && ended.is_ok() {
        let why = format!(
            "{} not in every site yet; if a site is lost, --class city delivers what another takeover may give up",
            counted(waiting, "entry is", "entries are")
        );
        ended = Err(Failure::new(FailureKind::InPart, why));
    }
    Ok(Delivered { counts, files: folder.written, last_seq, waiting, ended })
}
