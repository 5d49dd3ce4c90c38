//! `tercet salvage`: finds the entries that only the disks of a lost city hold, and says how certain each one is.
//!
//! | file | purpose |
//! |---|---|
//! | `disks` | opens the data directories for reading |
//! | `backup` | reads the city's backup as one more old log |
//! | `now` | decides what an append of an entry would find (pure) |
//! | `line` | the line that `tercet append` takes |
//! | `outcome` | compares what the two histories have made of an entry (pure) |
//! | `differences` | tells of those that differ |
//! | `repeat` | the commands for lost settlements and seals, which get no lines |
//!
//! [`tercet_replica::succession::salvage`] finds the entries in their logs.
//!
//! Invariants: no directory is changed, and nothing is appended; every entry behind the position is written once, as a
//! line or as a command; one that was recorded as refused only if it is booked now.

mod backup;
mod differences;
mod disks;
mod outcome;
mod repeat;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::json::{ENTRY, to_json};
use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{DaysRule, LateRule};

use self::differences::Differences;
use self::outcome::{Holders, Judge, Old, attempt_keys, is_imported};
use self::repeat::{Repeat, Repeats, is_repeated};
use crate::common::books::open_late_session;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::meaning::describe;
use crate::common::offload_args::OffloadArgs;
use crate::common::output::{Column, Lines, hex, notice, table, utc};
use crate::common::salvaged::now::{Dates, Now, has_import_suffix};
use crate::common::salvaged::{NetRequest, Recorded, Salvaged};
use crate::common::scratch::Scratch;
use crate::common::store_args::blocking;
use crate::money::{format_amount, format_count};
use crate::recovery::certificate::record_in;
use tercet_ledger::placement::Voter;
use tercet_replica::identity::{format, key};
use tercet_replica::succession::salvage::{Evidence, Found, History, Note, SalvageError, histories};

/// How many entries are looked up at the same time.
const LOOKUPS: usize = 64;

/// Arguments of `tercet salvage`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet salvage old/a1 old/a2 old/b1 old/b2 --certificate position.json --endpoint c1:7201 > salvaged.ndjson
  tercet salvage --from s3://bank/ledger --key-file backup.key --certificate position.json --endpoint c1:7201 > salvaged.ndjson
  jq -c 'select(.salvage.evidence != \"not_acknowledged\")' salvaged.ndjson > approved.ndjson
  tercet append --file approved.ndjson --receipts receipts.ndjson --endpoint c1:7201

Give all directories that are left, with their nodes stopped. They are not changed. Each line is an entry that the takeover has not carried
on. `evidence` says whether its client can have a receipt: acknowledged, possible, not_acknowledged, or refused. `now` says what an append
would find: new, present (sent again meanwhile), conflict, date_closed, no_journal, or import_again (only `tercet import` may send it). That
takes a certificate that may read every journal. Settlements and seals get no lines. The commands that repeat them go to standard error, and so
do the sums and what is LOST: what no given directory can read. Directories with offloaded units need --offload and its key.

An entry that was booked then and is refused now, or the other way round, is a conflict, and `outcomes` in its line has both. The exit code is
6 while there is such a conflict; the list is whole all the same. It is 6, too, if the backup of --from is damaged.")]
pub(crate) struct SalvageArgs {
    /// The data directories of the lost city's nodes
    #[arg(value_name = "DIR", required_unless_present = "from")]
    dirs: Vec<PathBuf>,
    /// The cluster's backup, beside the directories or without any; --key-file opens it. Several stores are combined
    #[arg(long, value_name = "URL")]
    from: Vec<String>,
    /// What `tercet certificate show --json` has printed of the takeover
    #[arg(long, value_name = "FILE")]
    certificate: PathBuf,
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

/// The entries of one journal that have the same evidence and would find the same.
type Kind = (String, Evidence, Now);

/// Their number, and the sum of their debits by currency.
#[derive(Default)]
struct Sum {
    entries: u64,
    amounts: BTreeMap<String, i128>,
}

/// Lists the entries.
///
/// # Errors
/// The certificate is not that of the cluster at the endpoint; a directory is in use, or of another cluster or epoch. Exit code 6 if
/// an entry has another outcome than its client was told.
pub(crate) async fn salvage(mut args: SalvageArgs) -> Result<(), Failure> {
    let urls = args.dirs.extract_if(.., |dir| backup::is_backup(dir));
    args.from.extend(urls.map(|url| url.to_string_lossy().into_owned()));
    args.dirs.iter().try_for_each(|dir| format::check(dir))?;
    let keys = args.keys.load();
    // A key that is lacking can be fetched, so such a disk must not count as one that cannot be read.
    let mut locked = args.dirs.iter().filter_map(|dir| key::unlock(dir, &keys).err());
    if let Some(error) = locked.find(|error| matches!(error.locked(), Some(key::Locked::Key(_)))) {
        return Err(error.into());
    }
    let backups = args.stores.for_tool(&keys)?;
    let record = record_in(&args.certificate)?;
    let client = args.endpoint.connect()?;
    let certified = client.certificate(record.number()).await?;
    if certified.record != record.encode() {
        let message = format!("the cluster has begun epoch {} by another takeover record", record.number());
        return Err(Failure::input(format!("{}: {message}", args.certificate.display())));
    }
    let topology = client.topology().await?;
    let nodes = topology.nodes.into_iter().chain(topology.retired_nodes);
    let places: Vec<Voter> = nodes.map(|node| Voter::new(node.id, node.zone, node.site)).collect();
    let journals = client.list_journals(Consistency::Linearizable).await?;
    let dates = stream::iter(journals).map(|journal| dates_of(&client, journal)).buffered(LOOKUPS);
    let dates = dates.try_collect().await?;
    ensure_shown(&certified, &dates)?;

    let (mut gaps, mut _copy) = (Vec::new(), None);
    let disks = if args.from.is_empty() {
        disks::open(&args.dirs, &keys, &record)?
    } else {
        let mut disks = disks::open_any(&args.dirs, &keys, &record)?;
        disks.ensure_of_ended_epoch(&record)?;
        let (from, keys, ended, scratch, dirs) =
            (args.from.clone(), keys.clone(), record.clone(), args.scratch.clone(), args.dirs.clone());
        let copied =
            blocking(move || backup::copy(&from, &keys, &ended, (scratch.as_deref(), &dirs))).await?;
        disks.logs.push(copied.log);
        (gaps, _copy) = (copied.gaps, Some(copied.dir));
        disks
    };
    let scratch = Scratch::new(args.scratch.as_deref(), &args.dirs)?;
    disks.read_through(&backups, &record);
    let record = disks.seen(&record);
    let histories = histories(&record, &disks.logs, &places, &scratch.index)?;
    disks.tell_damaged_units();

    let Listed { sums, repeats, differences } = write_lines(&client, &dates, &histories).await?;
    conclude(&histories, &sums, &repeats, args.json);
    let conflicts = differences.conclude(args.json);
    backup::ensure_whole(&gaps).and(conflicts)
}

/// Refuses to go on if the caller may not read every journal. One that is hidden looks like one that is not there.
fn ensure_shown(certified: &v1::PositionCertificate, shown: &BTreeMap<String, Dates>) -> Result<(), Failure> {
    let certified = certified.journals.iter().filter_map(|journal| journal.journal.as_ref());
    let mut clients = certified.filter(|journal| !journal.name.starts_with(RESERVED_JOURNAL_PREFIX));
    match clients.find(|journal| !shown.contains_key(&journal.name)) {
        Some(hidden) => {
            let why = format!("your certificate may not read journal {}", hidden.name);
            Err(Failure::new(Exit::Refused, why))
        }
        None => Ok(()),
    }
}

async fn dates_of(client: &Client, journal: v1::Journal) -> Result<(String, Dates), Failure> {
    let late = match journal.days() {
        DaysRule::Sessions => open_late_session(client, &journal.name).await?,
        _ => None,
    };
    let (late, rolls_late) = (late.map(|session| session.business_date), journal.late() == LateRule::Roll);
    Ok((journal.name, Dates { open: journal.business_date, late, rolls_late }))
}

/// What has been written.
#[derive(Default)]
struct Listed {
    sums: BTreeMap<Kind, Sum>,
    repeats: Repeats,
    differences: Differences,
}

/// Looks all entries up, and writes them to standard output.
async fn write_lines(
    client: &Client,
    journals: &BTreeMap<String, Dates>,
    histories: &[History<'_>],
) -> Result<Listed, Failure> {
    let entries =
        || histories.iter().flat_map(History::entries_and_refusals).map(|found| found.map(Old::from));
    let (mut listed, mut judge) = (Listed::default(), Judge::default());
    for old in entries() {
        judge.foresee(&old?);
    }
    let mut looked_up = stream::iter(entries()).map(|old| look_up(client, journals, old)).buffered(LOOKUPS);
    let (mut lines, mut request) = (Lines::new(), Vec::new());
    while let Some((old, holders)) = looked_up.try_next().await? {
        // The progress of deliveries is about the lost history. `tercet deliver --last-file` takes its place.
        if old.entry.kind() == v1::entry::Kind::Note
            && tercet_clearing::records::is_delivery_key(&old.entry.key)
        {
            continue;
        }
        let Some(verdict) = judge.decide(&old, journals.get(&old.salvaged.journal), &holders) else {
            continue;
        };
        let Old { entry, mut salvaged, then } = old;
        if is_repeated(&entry) {
            if salvaged.evidence != Evidence::Refused && verdict.now != Now::Present {
                listed.repeats.add(&salvaged.journal, &entry);
            }
            continue;
        }
        let failed = |error: &dyn std::fmt::Display| Failure::failed(error.to_string());
        let text_of = |entry: &v1::Entry| to_json(entry, ENTRY).map_err(|error| failed(&error));
        if let Some(rebook) = &verdict.rebook {
            salvaged.rebook = Some(serde_json::from_str(&text_of(rebook)?).map_err(|error| failed(&error))?);
        }
        if matches!(then, Recorded::Refused { .. }) {
            salvaged.evidence = Evidence::Refused;
        }
        (salvaged.now, salvaged.now_seq, salvaged.outcomes) =
            (verdict.now, verdict.now_seq, verdict.outcomes);
        listed.differences.add(&salvaged);
        listed
            .sums
            .entry((salvaged.journal.clone(), salvaged.evidence, salvaged.now))
            .or_default()
            .add(&entry);
        if !request.last().is_some_and(|(before, _)| is_same_request(before, &salvaged)) {
            write_request(&mut lines, &mut request)?;
        }
        request.push((salvaged, text_of(&entry)?));
    }
    write_request(&mut lines, &mut request)?;
    lines.flush()?;
    Ok(listed)
}

fn is_same_request(one: &Salvaged, next: &Salvaged) -> bool {
    one.net_request.is_some() && (&one.journal, &one.net_request) == (&next.journal, &next.net_request)
}

/// Writes an entry, or those of a request with net limits, whose number is known by now.
fn write_request(lines: &mut Lines, request: &mut Vec<(Salvaged, String)>) -> Result<(), Failure> {
    let entries = request.len();
    for (mut salvaged, entry) in request.drain(..) {
        salvaged.net_request = salvaged.net_request.map(|net| NetRequest { entries, ..net });
        lines.line(&salvaged.to_line(&entry).map_err(|error| Failure::failed(error.to_string()))?)?;
    }
    Ok(())
}

impl From<Found> for Old {
    fn from(found: Found) -> Self {
        let then = found.outcome().map_or(Recorded::Unknown, |(result, booking)| match result.to_proto() {
            Some(refusal) => Recorded::Refused { reason: refusal.reason },
            None => Recorded::Booked {
                session: booking.session,
                accounting_date: booking.date.map(|date| date.to_string()).unwrap_or_default(),
            },
        });
        let salvaged = Salvaged {
            seq: found.receipt.map(|(seq, _)| seq),
            entry_hash: found.receipt.map(|(_, hash)| hex(&hash)),
            content_hash: hex(&found.content_hash),
            recorded_at: utc(found.recorded_at_us),
            class: found.class.to_string(),
            evidence: found.evidence,
            now: Now::New,
            now_seq: None,
            outcomes: None,
            rebook: None,
            net_request: found.net_request().map(|id| NetRequest { id: hex(&id[..16]), entries: 0 }),
            had_conditions: found.has_conditions(),
            journal: found.journal,
        };
        Self { entry: found.entry, salvaged, then }
    }
}

/// Looks an entry up in the new history.
async fn look_up(
    client: &Client,
    journals: &BTreeMap<String, Dates>,
    old: Result<Old, SalvageError>,
) -> Result<(Old, Holders), Failure> {
    let (old, mut holders) = (old?, Holders::default());
    let (journal, entry) = (&old.salvaged.journal, &old.entry);
    if !journals.contains_key(journal) {
        return Ok((old, holders));
    }
    holders.own = entry_of(client, journal, &entry.key).await?;
    if holders.own.as_ref().map_or(has_import_suffix(&entry.key), |own| own.refused.is_some()) {
        for key in attempt_keys(&entry.key) {
            let Some(stored) = entry_of(client, journal, &key).await? else { break };
            let is_booked = stored.refused.is_none();
            holders.attempts.push(stored);
            if is_booked {
                break;
            }
        }
    }
    // An imported return names its payment's key, which may be another one once that is imported again.
    let target = entry.link.as_ref().map(|link| &link.key).filter(|key| has_import_suffix(key));
    if let Some(key) = target.filter(|_| holders.own.is_none() && is_imported(&entry.key)) {
        holders.lacks_payment = entry_of(client, journal, key).await?.is_none();
    }
    Ok((old, holders))
}

async fn entry_of(client: &Client, journal: &str, key: &str) -> Result<Option<v1::StoredEntry>, Failure> {
    let request = v1::GetEntryRequest {
        journal: journal.to_owned(),
        by: Some(By::Key(key.to_owned())),
        consistency: Consistency::Linearizable.into(),
    };
    match client.get_entry(request).await {
        Ok(entry) => Ok(Some(entry)),
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::EntryNotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

impl Sum {
    fn add(&mut self, entry: &v1::Entry) {
        self.entries += 1;
        for posting in entry.postings.iter().filter(|posting| posting.side() == Side::Debit) {
            *self.amounts.entry(posting.currency.clone()).or_default() += i128::from(posting.amount);
        }
    }
}

impl From<SalvageError> for Failure {
    fn from(error: SalvageError) -> Self {
        Self::failed(error.to_string())
    }
}

fn in_words(note: &Note) -> String {
    match note {
        Note::Lost { group, entries } => {
            let (first, last) = entries.clone().into_inner();
            let which =
                if first == last { format!("entry {first}") } else { format!("entries {first} to {last}") };
            format!("LOST: {which} of group {group}: no given directory can read what was there")
        }
        Note::LostEnd { group, node, after } => {
            format!(
                "LOST: what {node} may have held of group {group} behind entry {after}: its log is damaged there"
            )
        }
        Note::System { journal, entries } => {
            format!("only listed: {entries} entries of {journal}, a journal of the system")
        }
        Note::Voters { group, index, halves } => {
            format!("only listed: entry {index} of group {group}: voters {halves:?}")
        }
        Note::Command { group, index, command } => {
            format!("only listed: entry {index} of group {group}: {}", describe(command))
        }
    }
}

/// Writes the sums, the commands to repeat, and what is only listed, to standard error.
fn conclude(histories: &[History<'_>], sums: &BTreeMap<Kind, Sum>, repeats: &Repeats, as_json: bool) {
    for history in histories {
        history.notes.iter().for_each(|note| notice(&in_words(note)));
    }
    for Repeat { journal, command, advice } in repeats.iter() {
        notice(&match as_json {
            true => json!({ "journal": journal, "repeat": command, "advice": advice }).to_string(),
            false => format!("REPEAT: {command}\n  {advice}."),
        });
    }
    if as_json {
        for ((journal, evidence, now), Sum { entries, amounts }) in sums {
            // Amounts are strings, as in entries: many readers of JSON would round them.
            let amounts: BTreeMap<_, _> = amounts.iter().map(|(code, sum)| (code, sum.to_string())).collect();
            let sum = json!({
                "journal": journal, "evidence": evidence, "now": now, "entries": entries, "amounts": amounts,
            });
            notice(&sum.to_string());
        }
        return;
    }
    if sums.is_empty() {
        if repeats.iter().next().is_none() {
            notice("what can be read of the old disks holds nothing that the takeover has not carried on");
        }
        return;
    }
    let word = |value: Value| value.as_str().unwrap_or_default().to_owned();
    let rows: Vec<Vec<String>> = sums
        .iter()
        .map(|((journal, evidence, now), sum)| {
            let amount = |(code, minor): (&String, &i128)| {
                let digits = histories.iter().find_map(|history| history.digits(journal, code));
                format!("{} {code}", format_amount(*minor, digits.unwrap_or(0)))
            };
            let amounts: Vec<String> = sum.amounts.iter().map(amount).collect();
            vec![
                journal.clone(),
                word(json!(evidence)),
                word(json!(now)),
                format_count(sum.entries),
                amounts.join(", "),
            ]
        })
        .collect();
    let columns = [
        Column::Text("journal"),
        Column::Text("evidence"),
        Column::Text("now"),
        Column::Number("entries"),
        Column::Number("debits"),
    ];
    notice(&table(&columns, &rows));
}

#[cfg(test)]
mod tests;
