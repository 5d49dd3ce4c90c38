//! `tercet salvage`: finds the entries that a takeover or a restore has left behind, and lists or books them.
//!
//! | file | purpose |
//! |---|---|
//! | `disks`, `backup` | open old data directories, and read a backup as one more old log |
//! | `sources` | replays the logs of each epoch, and says whether they can lack entries |
//! | `present` | looks the lost entries up in the cluster |
//! | `outcome` | compares what the two histories have made of an entry (pure) |
//! | `sent` | finds what was settled, sealed or delivered without a receipt (pure) |
//! | `survey` | judges all lost entries, request by request |
//! | `list`, `forecast` | write lines for `tercet append`, and predict what the accounts will refuse |
//! | `decide`, `book`, `close` | `--book`: what needs a decision (pure), the appends, and the report to the cluster |
//! | `differences`, `repeat`, `summary` | conflicts, the commands for lost settlements and seals, and sums |
//!
//! [`tercet_replica::succession::salvage`] finds the entries in their logs.
//!
//! Invariants: no directory is changed; nothing is appended without `--book`; an entry that was recorded as refused is listed only if it is
//! booked now.

mod backup;
mod book;
mod close;
mod decide;
mod differences;
mod disks;
mod forecast;
mod list;
mod outcome;
mod present;
mod repeat;
mod sent;
mod sources;
mod summary;
mod survey;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use tercet_backup::ClusterId;
use tercet_ledger::epoch::Epoch;
use tercet_ledger::placement::Voter;
use tercet_proto::client::Client;
use tercet_proto::v1::Consistency;
use tercet_storage::cipher::WrappingKeys;

use self::sources::{EpochLogs, logs_of, takeovers};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::offload_args::OffloadArgs;
use crate::common::output::{hex, notice};
use crate::common::store_args::blocking;
use crate::recovery::abandoned::{self, Abandoned, data_dirs_in, owner_of};
use crate::recovery::certificate::record_in;

/// Arguments of `tercet salvage`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet salvage salvage/ --book --endpoint c1:7201
  tercet salvage salvage/ --book --rebook --leave interbank:pay-17 --reason 'paid again as pay-90' --endpoint c1:7201
  tercet salvage --from s3://bank/ledger --key-file backup.key --endpoint c1:7201 > salvaged.ndjson
  tercet append --file salvaged.ndjson --receipts receipts.ndjson --endpoint c1:7201

Give all old data directories that are left, or a folder that holds them, with their nodes stopped. They are not changed. Directories with
offloaded units need --offload and its key. You need the role clearing-operator for every journal.

With --book, it books the entries that need no decision, lists the rest, and tells the cluster how far the salvage is. It is safe to repeat.
The exit code is 0 when nothing can be missing any more, and 6 otherwise. `tercet recovery status` then names the next command.

Without --book, it only lists the entries, one on each line. `evidence` says whether the client can have a receipt: acknowledged, possible,
not_acknowledged, or refused. `now` says what an append would find: new, present (sent again meanwhile), conflict, date_closed, no_journal, or
import_again (only `tercet import` may send it). Settlements and seals get no lines. The commands that repeat them go to standard error, and
so do the sums and what is LOST: what no source can read. The exit code is 6 if an entry has or would get another outcome than it had, if the
backup of --from is damaged, or, without --certificate, if nothing was read of a history that is not salvaged.")]
pub(crate) struct SalvageArgs {
    /// Old data directories, or folders that hold them
    #[arg(value_name = "DIR", required_unless_present = "from")]
    dirs: Vec<PathBuf>,
    /// The cluster's backup, beside the directories or without any; --key-file opens it. Several stores are combined
    #[arg(long, value_name = "URL")]
    from: Vec<String>,
    /// What `tercet certificate show --json` has printed of a takeover: reads that history, and earlier ones that are not salvaged
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Reads only this history of `tercet recovery status`, even if it is closed [default: all that are not salvaged]
    #[arg(long, value_name = "ID", conflicts_with = "certificate")]
    history: Option<String>,
    /// Books the entries that need no decision, and closes the history when nothing is missing
    #[arg(long)]
    book: bool,
    /// Also books entries that have to change: under a new key, on the open date, or a POST as a PAYMENT
    #[arg(long, requires = "book")]
    rebook: bool,
    /// Books this entry in spite of the doubt that salvage has named. KEY may end with *; may be given several times
    #[arg(long, value_name = "JOURNAL:KEY", requires = "book")]
    accept: Vec<String>,
    /// Leaves this entry as it is now, and records that decision. KEY may end with *; may be given several times
    #[arg(long, value_name = "JOURNAL:KEY", requires_all = ["book", "reason"])]
    leave: Vec<String>,
    /// With --leave: why
    #[arg(long, value_name = "TEXT", requires = "leave", value_parser = abandoned::parse_reason)]
    reason: Option<String>,
    /// After a restore with --until or --through: also takes the entries behind that target. Name the wrong ones with --leave
    #[arg(long)]
    after_target: bool,
    /// States that no node has run since its directory was copied, and that none will. Fenced and rejoined nodes do not need this
    #[arg(long = "final", requires = "book")]
    is_final: bool,
    /// Where the old ledgers' keys are kept while it runs: about 100 bytes an entry, or 300 for lone appends [default: the system's temporary files]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyArgs,
    #[command(flatten)]
    stores: OffloadArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints the sums as JSON, one object a line
    #[arg(long)]
    json: bool,
}

/// Lists or books the entries.
///
/// # Errors
/// The certificate is not that of the cluster at the endpoint; a directory is in use, or of another cluster or epoch. Exit code 6 if
/// something needs a decision, or may be missing.
pub(crate) async fn salvage(mut args: SalvageArgs) -> Result<(), Failure> {
    let urls = args.dirs.extract_if(.., |dir| data_dirs_in(dir).is_empty() && backup::is_backup(dir));
    args.from.extend(urls.map(|url| url.to_string_lossy().into_owned()));
    let keys = args.keys.load();
    let single: Vec<PathBuf> = args.dirs.iter().filter(|dir| data_dirs_in(dir).is_empty()).cloned().collect();
    disks::ensure_readable(&single, &keys)?;
    let backups = args.stores.for_tool(&keys)?;
    let client = args.endpoint.connect()?;
    args.certificate.as_deref().map(record_in).transpose()?;
    let all = abandoned::all(&client).await?;
    let mut chosen = choose(&client, &args, &all).await?;
    // An open history may have lost entries that were salvaged from an earlier one.
    let is_wanted =
        |at: usize| chosen.contains(&at) || args.book && all[at].was_booked() && chosen.last() > Some(&at);

    let dirs = disks::expand(&args.dirs, &all, &is_wanted);
    disks::ensure_readable(&dirs, &keys)?;
    let mut epochs = Vec::new();
    for (disk, log) in disks::open(&dirs, &keys, &all)? {
        log.log.archive().inspect(|archive| {
            archive.attach_stores(backups.for_tool(ClusterId(all[disk.owner].record.cluster_id)))
        });
        let logs = logs_of(&mut epochs, &all, disk.owner, disk.node.epoch.epoch);
        logs.disks.push(disk);
        logs.logs.push(log);
    }
    let unreadable = disks::unreadable(&dirs, &all);
    // Only where disks were lost can the backup have been an earlier history's last source.
    let needs_backup = |at: usize| {
        chosen.contains(&at)
            || is_wanted(at) && all[at].stored.salvage.as_ref().is_some_and(|then| !then.gaps.is_empty())
    };
    read_backup(&args, &keys, (&all, &needs_backup), &mut epochs).await?;
    epochs.retain(|logs| {
        is_wanted(logs.owner) || args.history.is_none() && !(args.book && all[logs.owner].is_tracked)
    });
    chosen.extend(epochs.iter().map(|logs| logs.owner).filter(|owner| !all[*owner].is_tracked));
    if epochs.is_empty() && !chosen.is_empty() {
        if args.from.is_empty() && (unreadable.is_empty() || !args.book) {
            return Err(Failure::failed(
                "none of the directories can be read; --from names a backup instead",
            ));
        }
        if let Some(newest) = chosen.last().filter(|_| !args.book) {
            return Err(Failure::input(format!("the backup holds nothing of {}", all[*newest].describe())));
        }
    }
    epochs.sort_by_key(|logs| Reverse((logs.owner, logs.epoch.number)));
    for at in 0..epochs.len() {
        let EpochLogs { owner, epoch, .. } = epochs[at];
        let known = takeovers(&all, owner, epochs.iter());
        epochs[at].seen = all[owner].seen_from(epoch, &known, &all[owner + 1..]);
        if args.book && !args.is_final {
            epochs[at].distrust_early_copies(&known);
        }
    }

    let topology = client.topology().await?;
    let nodes = topology.nodes.into_iter().chain(topology.retired_nodes);
    let places: Vec<Voter> = nodes.map(|node| Voter::new(node.id, node.zone, node.site)).collect();
    let replayed = epochs.iter().map(|logs| logs.replay(&places, (args.scratch.as_deref(), &dirs)));
    let replayed = replayed.collect::<Result<Vec<_>, _>>()?;
    replayed.iter().flat_map(|epoch| &epoch.groups).for_each(summary::tell_notes);
    let chosen: Vec<usize> = chosen.into_iter().collect();
    if args.book {
        return close::Run {
            client: &client,
            args: &args,
            all: &all,
            epochs: &replayed,
            unreadable: &unreadable,
        }
        .book_all(&chosen)
        .await;
    }
    let decided = |owner: usize| decide::Decisions {
        leave: sources::left_out(&all, owner, &replayed).into_iter().flat_map(|left| left.entries).collect(),
        is_dropped: all[owner].has_target() && !args.after_target,
        ..Default::default()
    };
    let listed = list::list(&client, &replayed, &decided, args.json).await;
    let mut unread = None;
    for (at, history) in all.iter().enumerate().filter(|(_, history)| history.is_open()) {
        if epochs.iter().all(|logs| logs.owner != at) {
            notice(&format!("NOT SALVAGED: nothing was read of {}", history.describe()));
            unread = unread.or(Some(history).filter(|_| args.certificate.is_none() && chosen.contains(&at)));
        } else if !args.json {
            notice(&format!(
                "{} stays open until `tercet salvage --book` has finished it",
                history.describe()
            ));
        }
    }
    listed?;
    unread.map_or(Ok(()), |history| {
        Err(Failure::new(Exit::InPart, format!("the list lacks the entries of {}", history.describe())))
    })
}

/// The positions of the histories that the arguments ask for.
async fn choose(client: &Client, args: &SalvageArgs, all: &[Abandoned]) -> Result<BTreeSet<usize>, Failure> {
    let open = |end: usize| (0..end).filter(|at| all[*at].is_open());
    if let Some(id) = &args.history {
        let unknown =
            || Failure::input(format!("--history: there is no {id:?}; `tercet recovery status` lists them"));
        return Ok([all.iter().position(|history| history.stored.id == *id).ok_or_else(unknown)?].into());
    }
    let named = match &args.certificate {
        Some(path) => certified(client, path, all).await?,
        None => all.len().checked_sub(1).ok_or_else(|| {
            Failure::new(Exit::Refused, "the cluster knows of no takeover, and of no restore since level 4, so there is nothing to salvage")
        })?,
    };
    let mut chosen: BTreeSet<usize> = open(named + 1).collect();
    if !all[named].is_tracked || !args.book && (args.certificate.is_some() || chosen.is_empty()) {
        chosen.insert(named);
    }
    Ok(chosen)
}

/// The position of the history that a certificate's takeover has abandoned.
async fn certified(client: &Client, path: &Path, all: &[Abandoned]) -> Result<usize, Failure> {
    let record = record_in(path)?;
    let found = all.iter().position(|history| history.record == record);
    // A restored cluster has no certificates of the original's takeovers.
    if let Some(at) = found.filter(|at| all[*at..].iter().any(|later| later.takeover().is_none())) {
        return Ok(at);
    }
    let certificate = client.certificate(record.number()).await?;
    let shown = client.list_journals(Consistency::Linearizable).await?;
    let kept =
        certificate.journals.iter().filter_map(|journal| Some(journal.journal.as_ref()?.name.as_str()));
    present::ensure_shown(kept, &|name| shown.iter().any(|journal| journal.name == name))?;
    let why = format!(
        "{}: the cluster has begun epoch {} by another takeover record",
        path.display(),
        record.number()
    );
    found.ok_or_else(|| Failure::input(why))
}

/// Adds what the backup holds of the histories that are wanted.
async fn read_backup(
    args: &SalvageArgs,
    keys: &WrappingKeys,
    (all, is_wanted): (&[Abandoned], &dyn Fn(usize) -> bool),
    epochs: &mut Vec<EpochLogs>,
) -> Result<(), Failure> {
    let clusters: BTreeSet<_> =
        (0..all.len()).filter(|at| is_wanted(*at)).map(|at| all[at].record.cluster_id).collect();
    for cluster in clusters {
        let (from, keys) = (args.from.clone(), keys.clone());
        let opened = blocking(move || {
            backup::open(&from, &keys, ClusterId(cluster))?
                .map(|repository| Ok::<_, Failure>((repository.known_epochs()?, repository)))
                .transpose()
        });
        let Some((names, repository)) = opened.await? else { continue };
        for name in names {
            let epoch = Epoch { number: name.number, id: name.id };
            let Some(owner) = owner_of(all, &hex(&cluster), epoch).filter(|owner| is_wanted(*owner)) else {
                continue;
            };
            let (repository, scratch, dirs) = (repository.clone(), args.scratch.clone(), args.dirs.clone());
            let (copied, log) =
                blocking(move || backup::copy(repository, name, (scratch.as_deref(), &dirs))).await?;
            let logs = logs_of(epochs, all, owner, epoch);
            logs.backup = Some(copied);
            logs.logs.push(log);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
