//! `tercet salvage`: finds the entries that a takeover or a restore has left behind, and lists or books them.
//!
//! | file | purpose |
//! |---|---|
//! | `given` | chooses and opens the sources that the operator has named |
//! | `disks` | opens old data directories |
//! | `nodes` | copies old directories from the nodes that have them |
//! | `opened` | the open sources, with their checkpoints and temporary files |
//! | `printer`, `differences`, `summary` | print lines, verdicts, conflicts and sums |
//! | `receipts` | writes which receipt has become which one |
//!
//! [`tercet_recovery::salvage`] does the work.
//!
//! Invariants: no directory is changed; nothing is appended without `--book`.

mod differences;
mod disks;
mod given;
mod nodes;
mod opened;
mod printer;
mod receipts;
mod summary;

use std::path::{Path, PathBuf};

use clap::Args;
use tercet_backup::ClusterId;
use tercet_clearing::import::Contents;
use tercet_proto::client::Client;
use tercet_proto::v1::Consistency;
use tercet_recovery::abandoned::{self, Abandoned};
use tercet_recovery::salvage::{Order, Salvage, Scope, Selection, ensure_shown};

pub(super) use self::given::Given;
pub(super) use self::nodes::on_nodes;
use self::opened::Opened;
use self::printer::Printer;
use self::receipts::Receipts;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::offload_args::OffloadArgs;
use crate::common::output::{counted, notice, printable};
use crate::recovery::abandoned::{login_name, parse_reason};
use crate::recovery::certificate::record_in;
use crate::recovery::ends::unread_in;
use crate::recovery::folders::{Found, Unread, data_dirs_in, search};

/// Arguments of `tercet salvage`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet salvage salvage/ --book --endpoint c1:7201
  tercet salvage salvage/ --book --rebook --leave interbank:pay-17 --reason 'paid again as pay-90' --endpoint c1:7201
  tercet salvage salvage/ --book --after-target --leave inbox/wrong.xml --reason 'a test file' --endpoint c1:7201
  tercet salvage --from s3://bank/ledger --key-file backup.key --endpoint c1:7201 > lost.ndjson
  tercet salvage salvage/ --receipts receipts.ndjson --endpoint c1:7201 > lost.ndjson

Give all old data directories that are left, or a folder that holds them, with their nodes stopped. They are not changed. Directories with
offloaded units need --offload and its key. You need the role clearing-operator for every journal.

With --book, it books the entries that need no decision, lists the rest, and tells the cluster how far the salvage is. It is safe to repeat.
The exit code is 0 when nothing can be missing any more, and 6 otherwise. `tercet recovery status` then names the next command.

Without --book, it only reports the entries, one on each line. `evidence` says whether the client can have a receipt: acknowledged, possible,
not_acknowledged, or refused. `now` says what has become of it: new, present (booked again), conflict, date_closed, no_journal, or import_again
(only `tercet import` may send it). The sums go to standard error, and so does what is LOST: what no source can read. The exit code is 6 if an
entry has or would get another outcome than it had, if a source is damaged, cut short or not read, or, without --certificate, if nothing was
read of a history that is not salvaged.")]
pub(crate) struct SalvageArgs {
    /// Old data directories, or folders that hold them
    #[arg(value_name = "DIR", required_unless_present_any = ["from", "from_nodes"])]
    dirs: Vec<PathBuf>,
    /// Also reads the old directories that running nodes have: fenced nodes, and those that have rejoined. They are copied to --scratch
    #[arg(long)]
    from_nodes: bool,
    /// The cluster's backup, beside the directories or without any; --key-file opens it. Several stores are combined
    #[arg(long, value_name = "URL")]
    from: Vec<String>,
    /// What `tercet certificate show --json` has printed of a takeover: reads that history, and earlier ones that are not salvaged
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Reads only this history of `tercet recovery status`, even if it is closed [default: all of which something may not be salvaged]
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
    /// Leaves entries out, uses up their keys, and records that decision: JOURNAL:KEY, whose KEY may end with *; JOURNAL#SEQ or
    /// JOURNAL#FIRST-LAST, with the seqs of the lost history; the path of a file that was imported, or JOURNAL=FILE; or a lost change to
    /// the cluster. May be given several times
    #[arg(long, value_name = "ENTRIES", requires_all = ["book", "reason"])]
    leave: Vec<String>,
    /// With --leave: why
    #[arg(long, value_name = "TEXT", requires = "leave", value_parser = parse_reason)]
    reason: Option<String>,
    /// After --book has run: writes which lost receipt has become which one, as JSON
    #[arg(long, value_name = "FILE", conflicts_with = "book")]
    receipts: Option<PathBuf>,
    /// After a restore with --until or --through: also takes the entries behind that target. Name the wrong ones with --leave
    #[arg(long)]
    after_target: bool,
    /// States that no node has run since its directory was copied, that none will, and that no survivor took over from an older copy. The verdict then names you. It never overrides a recorded end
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
    let urls = args.dirs.extract_if(.., |dir| data_dirs_in(dir).is_empty() && is_backup(dir));
    args.from.extend(urls.map(|url| url.to_string_lossy().into_owned()));
    let mut keys = args.keys.load();
    let single: Vec<PathBuf> = args.dirs.iter().filter(|dir| data_dirs_in(dir).is_empty()).cloned().collect();
    disks::ensure_readable(&single, &keys)?;
    let backups = args.stores.for_tool(&keys)?;
    let client = args.endpoint.connect()?;
    args.certificate.as_deref().map(record_in).transpose()?;
    let all = abandoned::all(&client).await?;
    let order = order_of(&client, &args, &all).await?;
    let mut salvage = Salvage::new(&client, &order, &all)?;
    let _copies = if args.from_nodes {
        let fetched =
            nodes::fetch(&client, &all, &|owner| salvage.wants(owner), args.scratch.as_deref()).await?;
        args.dirs.extend(fetched.dirs.iter().cloned());
        keys = fetched.keys_with(&keys);
        Some(fetched)
    } else {
        None
    };
    let given =
        Given { folders: &args.dirs, from: &args.from, keys: &keys, scratch: args.scratch.as_deref() };
    let (backed_up, mut uncompared) = given.offer(&all, &mut salvage).await?;
    let mut unread = unread_in(&args.dirs, &keys, &all, &client).await?;
    if args.book {
        // Here the default folder is named, too.
        let is_empty = |dir: &&PathBuf| matches!(search(dir), Found { dirs, unread } if dirs.is_empty() && unread.is_empty());
        unread.extend(
            args.dirs.iter().filter(is_empty).map(|dir| Unread::new(dir, "it holds no data directory")),
        );
        uncompared.extend(unread.iter().map(ToString::to_string));
    } else {
        unread.iter().for_each(|one| notice(&printable(&format!("NOT READ: {one}"))));
    }
    uncompared.iter().for_each(|why| notice(&printable(&format!("NOT READ: {why}"))));
    let all_compared = || match uncompared.len() as u64 {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::InPart,
            format!(
                "{} not read, and may hold entries that the cluster lacks",
                counted(count, "source is", "sources are")
            ),
        )),
    };
    let opened = given.load(backed_up, &backups, &all, &mut salvage).await?;
    let unreadable = &opened.unreadable;
    if let Some(newest) =
        salvage.chosen().last().filter(|_| !(0..all.len()).any(|at| salvage.has_sources_of(at)))
    {
        if args.from.is_empty() && (unreadable.is_empty() || !args.book) {
            return Err(Failure::failed(
                "none of the directories can be read; --from names a backup instead",
            ));
        }
        if !args.book {
            return Err(Failure::input(format!("the backup holds nothing of {}", all[*newest].describe())));
        }
    }
    if !args.book {
        return list(&args, &all, &mut salvage, &opened).await.and_then(|()| all_compared());
    }
    let unfinished = salvage.book(&opened, unreadable, &mut Printer::new(args.json, None)).await?;
    if unfinished > 0 {
        let count = counted(unfinished, "history is", "histories are");
        return Err(Failure::new(
            Exit::InPart,
            format!("{count} not salvaged yet; `tercet recovery status` names the next command"),
        ));
    }
    all_compared()?;
    if salvage.chosen().is_empty() {
        notice("nothing is left to salvage; --history ID reads a closed history again");
    }
    Ok(())
}

/// Whether a source that was given among the directories is a backup's URL.
fn is_backup(path: &Path) -> bool {
    let is_cluster =
        |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().parse::<ClusterId>().is_ok();
    path.to_string_lossy().contains("://")
        || (!path.join("log").exists() && path.read_dir().is_ok_and(|all| all.flatten().any(is_cluster)))
}

async fn list(
    args: &SalvageArgs,
    all: &[Abandoned],
    salvage: &mut Salvage<'_>,
    opened: &Opened<'_>,
) -> Result<(), Failure> {
    let mut printer = Printer::new(args.json, args.receipts.as_deref().map(Receipts::create).transpose()?);
    let listed = salvage.list(opened, &mut printer).await.map_err(Failure::from);
    let listed = listed.and_then(|()| printer.conclude_list());
    let mut unread = None;
    for (at, history) in all.iter().enumerate().filter(|(_, history)| history.is_open()) {
        if !salvage.has_sources_of(at) {
            notice(&format!("NOT SALVAGED: nothing was read of {}", history.describe()));
            unread =
                unread.or((args.certificate.is_none() && salvage.chosen().contains(&at)).then_some(history));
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

async fn order_of(client: &Client, args: &SalvageArgs, all: &[Abandoned]) -> Result<Order, Failure> {
    let scope = match (&args.history, &args.certificate) {
        (Some(id), _) => Scope::Only(id.clone()),
        (None, Some(path)) => Scope::Through(certified(client, path, all).await?),
        (None, None) => Scope::All,
    };
    let (mut leave, mut leave_selected) = (Vec::new(), Vec::new());
    for text in &args.leave {
        match selection(text)? {
            Some(selection) => leave_selected.push(selection),
            None => leave.push(text.clone()),
        }
    }
    Ok(Order {
        scope,
        book: args.book,
        rebook: args.rebook,
        accept: args.accept.clone(),
        leave,
        leave_selected,
        reason: args.reason.clone().unwrap_or_default(),
        after_target: args.after_target,
        is_final: args.is_final,
        operator: login_name(),
        has_backup: !args.from.is_empty(),
    })
}

/// The entries that a value of `--leave` selects. None: it names them by their keys.
fn selection(text: &str) -> Result<Option<Selection>, Failure> {
    let (journal, name) = match text.split_once('=') {
        _ if Path::new(text).is_file() => (None, text),
        Some((journal, name)) if !journal.contains(':') && Path::new(name).is_file() => (Some(journal), name),
        _ => return Ok(Selection::seqs(text)),
    };
    let contents = Contents::read(Path::new(name)).map_err(|failure| {
        Failure::input(format!(
            "--leave: {}. Name its entries as JOURNAL#FIRST-LAST instead",
            failure.message
        ))
    })?;
    Ok(Some(match journal {
        Some(journal) => Selection::FileIn { journal: journal.to_owned(), name: name.to_owned(), contents },
        None => Selection::File(name.to_owned(), contents),
    }))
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
    ensure_shown(kept, &|name| shown.iter().any(|journal| journal.name == name))?;
    let why = format!(
        "{}: the cluster has begun epoch {} by another takeover record",
        path.display(),
        record.number()
    );
    found.ok_or_else(|| Failure::input(why))
}

#[cfg(test)]
mod tests;
