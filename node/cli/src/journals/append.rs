//! `tercet append`: entries from NDJSON into journals, batch by batch.
//!
//! Invariants: batches are sent one after the other, so the appended entries are always a prefix of the file; if a line of a batch
//! is invalid, nothing of that batch is sent; running the same file again is always safe, because it contains the keys.
//!
//! Only reading runs ahead. A second batch in flight would be booked even if the first one is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::ProgressBar;
use tercet_clearing::{Notice, once};
use tercet_ledger::ledger::names_of;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::json::receipt_to_json;
use tercet_proto::limits::MAX_REQUEST_ENTRIES;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::text::spelling::OddCharacter;
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::{Consistency, DurabilityClass};

use self::ahead::ReadAhead;
use self::input::{Batch, Batches, InputError};
use crate::common::advice::{advised, advised_for};
use crate::common::anyway::AnywayArgs;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure, describe_refusal};
use crate::common::output::{Lines, even_unread, notify, print, printable, progress_bytes, progress_counter};
use crate::journals::journal::ClassArg;
use crate::money::format_count;

mod ahead;
mod dates;
mod input;
mod recorded;
mod records;
mod shared_uetr;

/// The most bytes of input that are read at once.
const READ_BYTES: usize = 256 * 1024;
/// So many refused entries are named. `--json` has all of them.
const REFUSED_SHOWN: u64 = 20;
/// So many names that are not plain get a warning.
const ODD_NAMES_SHOWN: usize = 20;
/// Metadata of KEY_CONFLICT: `entry=seq` or `first..last=first..last`. The first numbers are positions in the request.
const CONFLICTS: &str = "conflicts";

/// Arguments of `tercet append`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet append --journal interbank --file day.ndjson
  produce-entries | tercet append --journal interbank --file - --json > receipts.ndjson

A line is the protobuf JSON of tercet.v1.Entry:
  {\"key\":\"k1\",\"kind\":\"payment\",\"businessDate\":\"2026-01-05\",\"postings\":[
   {\"account\":\"A\",\"side\":\"debit\",\"amount\":\"100\",\"currency\":\"CNY\"},
   {\"account\":\"B\",\"side\":\"credit\",\"amount\":\"100\",\"currency\":\"CNY\"}]}   (on one line)

A JSON array of entries is taken, too.

Amounts are whole minor units, without a point: 1,250.00 CNY is 125000. Batches are sent in order; the first one that fails
ends the command. The keys make it safe to run the same file again: what is known already is answered and not appended twice.

With --record-refusals a bad payment does not hold up the others: it gets its place in the journal with the reason, and without effect. The
exit code is 6 then. Do not use it for entries that must be booked together or not at all.")]
pub(crate) struct AppendArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: Option<String>,
    /// The journal from TERCET_JOURNAL or a context
    #[arg(long, value_name = "NAME", hide = true)]
    default_journal: Option<String>,
    /// One entry a line; `-` is standard input
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    /// Entries a request. A request waits until it is full or the input ends, so give 1 for a slow pipe
    #[arg(long, value_name = "COUNT", default_value_t = 1_000, value_parser = parse_batch)]
    batch: usize,
    /// Books the others if the journal's state refuses an entry, and records the refusal: that is final for its key
    #[arg(long)]
    record_refusals: bool,
    /// Sends the whole file as one request of payments, and judges limits on its net for each account and currency
    #[arg(long, conflicts_with_all = ["batch", "record_refusals"])]
    net_limits: bool,
    /// Confirms that no line repeats an earlier payment that it only resembles. Give it a file of the lines that you have checked
    #[arg(long)]
    not_repeated: bool,
    /// A stronger class than the journal's
    #[arg(long, value_enum)]
    class: Option<ClassArg>,
    /// Prints a receipt a line, as JSON, instead of a summary
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    anyway: AnywayArgs,
}

/// The acknowledged entries of a journal so far.
#[derive(Debug, Default)]
struct Acknowledged {
    /// The journal when the command began. None: the caller may not read it.
    journal: Option<v1::Journal>,
    /// The journal's head when the command began. A replay above it counts as appended only if its batch was sent again after a
    /// lost answer. Otherwise it counts as known.
    head_before: u64,
    appended: u64,
    /// Those of the appended entries whose receipt was a replay: another caller may have sent them meanwhile.
    replayed: u64,
    known: u64,
    /// Whether a known entry was booked during this run: by another caller, or by a node's own retry of this run's request.
    has_known_meanwhile: bool,
    /// Entries without effect: recorded as refused, now or before, or whose key another entry has.
    refused: u64,
    /// Appended or known entries that came after the cut-off of their date, and are booked in this one.
    rolled: BTreeMap<String, u64>,
    last_seq: u64,
}

impl Acknowledged {
    fn count(&mut self, receipt: &v1::Receipt, business_date: &str, was_resent: bool) {
        if receipt.refused.is_none() && !["", business_date].contains(&&*receipt.accounting_date) {
            *self.rolled.entry(receipt.accounting_date.clone()).or_default() += 1;
        }
        let is_new = receipt.seq > self.head_before.max(self.last_seq);
        let was_there = receipt.replayed && !(was_resent && is_new);
        self.has_known_meanwhile |= was_there && is_new && receipt.refused.is_none();
        self.replayed += u64::from(receipt.replayed && !was_there && receipt.refused.is_none());
        let count = match receipt.refused {
            Some(_) => &mut self.refused,
            None if was_there => &mut self.known,
            None => &mut self.appended,
        };
        *count += 1;
        self.last_seq = self.last_seq.max(receipt.seq);
    }
}

/// The results by journal.
#[derive(Debug, Default)]
struct Progress(BTreeMap<String, Acknowledged>);

impl Progress {
    /// The results of one journal. Before the first batch this asks for the journal's head.
    async fn of(&mut self, client: &Client, journal: &str) -> Result<&mut Acknowledged, Failure> {
        if !self.0.contains_key(journal) {
            let found = client.get_journal(journal, Consistency::Linearizable).await;
            let settings = found.as_ref().ok().cloned();
            let head_before = head_of(found)?;
            self.0.insert(
                journal.to_owned(),
                Acknowledged { journal: settings, head_before, ..Acknowledged::default() },
            );
        }
        Ok(self.0.entry(journal.to_owned()).or_default())
    }

    fn count(&self) -> u64 {
        self.0.values().map(|seen| seen.appended + seen.known + seen.refused).sum()
    }

    fn appended(&self) -> u64 {
        self.0.values().map(|seen| seen.appended).sum()
    }

    fn refused(&self) -> u64 {
        self.0.values().map(|seen| seen.refused).sum()
    }

    /// One line for each journal; `last` adds the last seq.
    fn describe(&self, last: bool) -> String {
        let line = |(journal, seen): (&String, &Acknowledged)| {
            let (appended, known) = (format_count(seen.appended), format_count(seen.known));
            let last = if last { format!(", last seq {}", seen.last_seq) } else { String::new() };
            let refused = match seen.refused {
                0 => String::new(),
                count => format!(", {} REFUSED", format_count(count)),
            };
            let rolled = seen.rolled.iter();
            let rolled: String =
                rolled.map(|(date, count)| format!(", {} booked on {date}", format_count(*count))).collect();
            format!("{journal}: {appended} appended, {known} known already{rolled}{refused}{last}")
        };
        let lines: Vec<String> = self.0.iter().map(line).collect();
        if lines.is_empty() { "nothing to append".to_owned() } else { lines.join("\n") }
    }
}

/// The head of a journal that was asked for. Whoever may append need not be allowed to read. Then every replay counts as known before. If there is
/// no such journal, the append says so.
fn head_of(found: Result<v1::Journal, ClientError>) -> Result<u64, ClientError> {
    match found {
        Ok(journal) => Ok(journal.head.map_or(0, |head| head.seq)),
        Err(ClientError::Refused(refusal))
            if matches!(refusal.reason, Reason::PermissionDenied | Reason::JournalNotFound) =>
        {
            Ok(u64::MAX)
        }
        Err(error) => Err(error),
    }
}

/// Appends the file.
///
/// # Errors
/// Exit code 2 for a bad line, 3 for a refused batch, 4 for one whose outcome is unknown, 6 if refusals were recorded, or a batch
/// was refused after others were appended.
pub(crate) async fn append(args: AppendArgs) -> Result<(), Failure> {
    let (source, bar) = open(&args.file)?;
    let journal = args.journal.clone().or_else(|| args.default_journal.clone());
    let input =
        Batches::new(source, args.file.display().to_string(), journal, args.batch).netting(args.net_limits);
    let client = args.endpoint.connect()?;
    let mut progress = Progress::default();
    if let Some(journal) = &args.journal {
        progress.of(&client, journal).await?;
        bar.set_message(journal.clone());
    }
    let result = append_all(&client, &args, input, &mut progress, &bar).await;
    bar.finish_and_clear();
    let replayed: u64 = progress.0.values().map(|seen| seen.replayed).sum();
    if replayed > 0 {
        notify(
            Notice::SentTwice,
            &format!(
                "an answer was lost, and the retry found {} of the appended entries booked: each is in the journal once, but another caller with the same keys may have booked it",
                format_count(replayed)
            ),
        );
    }
    if progress.0.values().any(|seen| seen.has_known_meanwhile) {
        notify(
            Notice::SentTwice,
            "some of the known entries reached the journal during this run: another caller sent the same keys, or a node retried this run's request. Each is in the journal once",
        );
    }
    match result {
        Ok(()) => {
            if !args.json {
                print(&progress.describe(true))?;
            }
            match progress.refused() {
                0 => Ok(()),
                count => Err(Failure::new(
                    Exit::InPart,
                    format!("refused, and without effect: {} of the entries", format_count(count)),
                )),
            }
        }
        Err(failure) if failure.exit == Exit::OutputClosed => Err(failure),
        Err(mut failure) => {
            if failure.exit == Exit::Refused && progress.appended() > 0 {
                failure.exit = Exit::InPart;
            }
            failure.message.push_str(&format!("\nbefore that, {}", progress.describe(false)));
            Err(failure)
        }
    }
}

async fn append_all(
    client: &Client,
    args: &AppendArgs,
    input: Batches<Source>,
    progress: &mut Progress,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let class = args.class.map_or(DurabilityClass::Unspecified, DurabilityClass::from);
    let overrides = args.anyway.given()?;
    let file = args.file.display().to_string();
    let mut lines = Lines::new();
    let mut odd_names = BTreeSet::new();
    let mut input = ReadAhead::start(input)?;
    loop {
        let step = input.next_step().await?;
        let Some(mut batch) = step.batch? else { break };
        warn_of_odd_names(&batch, &file, &mut odd_names);
        for (account, invalid) in batch.hidden_accounts(&file) {
            if !client.balances(&batch.journal, Some(account)).await.is_ok_and(|known| !known.is_empty()) {
                return Err(invalid.into());
            }
        }
        for (key, invalid) in batch.delivery_records(&file) {
            match once::get(client, &batch.journal, By::Key(key.to_owned())).await {
                Err(error) if once::is_refused_as(&error, Reason::EntryNotFound) => {
                    return Err(invalid.into());
                }
                found => drop(found?),
            }
        }
        let acknowledged = progress.of(client, &batch.journal).await?;
        if let Some(journal) = &acknowledged.journal {
            dates::ensure_plausible(client, journal, &batch, &file, &overrides).await?;
        }
        let on_refusal =
            if args.record_refusals && !batch.net_limits { OnRefusal::Record } else { OnRefusal::RefuseAll };
        if on_refusal == OnRefusal::RefuseAll
            && acknowledged.journal.as_ref().is_none_or(|journal| journal.all_rules_from == 0)
        {
            shared_uetr::ensure_none(client, &batch, &file).await?;
        }
        let dates: Vec<String> = batch.entries.iter().map(|entry| entry.business_date.clone()).collect();
        // Kept to word the refusals that will be shown.
        let is_kept = on_refusal == OnRefusal::Record && acknowledged.refused < REFUSED_SHOWN;
        let request = v1::AppendRequest {
            journal: batch.journal.clone(),
            entries: if is_kept { batch.entries.clone() } else { std::mem::take(&mut batch.entries) },
            durability_class: class.into(),
            on_refusal: on_refusal.into(),
            // Whatever the summary counts apart has a whole receipt in any case: replays, refusals, and entries booked on another date.
            brief_receipts: !args.json,
            net_limits: batch.net_limits,
            not_repeated: args.not_repeated,
            ..Default::default()
        };
        let resent_before = client.resent_writes();
        let response = if overrides.doubts.is_empty() {
            client.append(request).await
        } else {
            overrides.run(client, &batch.journal, || client.append(request.clone())).await
        };
        let response = response.map_err(|error| to_failure(error, &file, &batch))?;
        let was_resent = client.resent_writes() > resent_before;
        let has_refusals = is_kept && response.receipts.iter().any(|receipt| receipt.refused.is_some());
        let currencies =
            if has_refusals { recorded::currencies(client, &batch.journal).await } else { Vec::new() };
        let sent = batch.lines.iter().zip(&dates);
        for ((at, receipt), (line, date)) in response.receipts.iter().enumerate().zip(sent) {
            acknowledged.count(receipt, date, was_resent);
            if let Some(refusal) = receipt.refused.as_ref().filter(|_| acknowledged.refused <= REFUSED_SHOWN)
            {
                let why =
                    batch.entries.get(at).and_then(|entry| recorded::explain(refusal, entry, &currencies));
                let why = why.map_or_else(
                    || refusal.message.clone(),
                    |why| format!("{why}. Another attempt needs a new key"),
                );
                let text = format!("{file}:{line}: {}: {why}", refusal.reason);
                let is_doubt = refusal.metadata.contains_key("may_repeat");
                notify(
                    Notice::LineRefused,
                    &if is_doubt { advised_for(&text, Cause::MayRepeat) } else { text },
                );
            }
            if args.json {
                let line = receipt_to_json(receipt).map_err(|error| Failure::failed(error.to_string()))?;
                even_unread(lines.line(&line))?;
            }
        }
        even_unread(lines.flush())?;
        // A caller who may not read a journal that is not converted learns of a doubt only from the answer.
        if acknowledged.journal.is_none() && !response.warnings.is_empty() {
            let why = format!("{} is booked, but {}", lines_of(&file, &batch), response.warnings.join("; "));
            return Err(Failure::new(Exit::InPart, printable(&why)));
        }
        bar.set_position(if bar.length().is_some() { step.read_bytes } else { progress.count() });
    }
    Ok(())
}

/// Warns once of each name that is not plain. `seen` has those of earlier batches.
fn warn_of_odd_names(batch: &Batch, file: &str, seen: &mut BTreeSet<String>) {
    for (entry, line) in batch.entries.iter().zip(&batch.lines) {
        for (place, name) in names_of(entry) {
            if seen.len() > ODD_NAMES_SHOWN {
                return;
            }
            let Some(odd) = OddCharacter::of(name).filter(|_| seen.insert(name.to_owned())) else { continue };
            let more = if seen.len() > ODD_NAMES_SHOWN { "; further such names get no warning" } else { "" };
            notify(
                Notice::OddName,
                &format!("{file}:{line}: {}: {} has {odd}{more}", place.field(), quote(name)),
            );
        }
    }
}

type Source = BufReader<Box<dyn Read + Send>>;

fn open(file: &Path) -> Result<(Source, ProgressBar), Failure> {
    let buffered = |input: Box<dyn Read + Send>| BufReader::with_capacity(READ_BYTES, input);
    if file.as_os_str() == "-" {
        return Ok((buffered(Box::new(std::io::stdin())), progress_counter("entries")));
    }
    let fail = |error: std::io::Error| Failure::input(format!("{}: {error}", file.display()));
    let opened = File::open(file).map_err(fail)?;
    let metadata = opened.metadata().map_err(fail)?;
    let bar = if metadata.is_file() { progress_bytes(metadata.len()) } else { progress_counter("entries") };
    Ok((buffered(Box::new(opened)), bar))
}

impl From<InputError> for Failure {
    fn from(error: InputError) -> Self {
        match error {
            InputError::Line { .. } => Self::input(format!("{error}; nothing of its batch was sent")),
            InputError::Read { .. } => Self::failed(error.to_string()),
        }
    }
}

fn lines_of(file: &str, batch: &Batch) -> String {
    match (batch.lines.first(), batch.lines.last()) {
        (Some(only), Some(last)) if only == last => format!("{file}:{only}"),
        (Some(first), Some(last)) => format!("{file}:{first}-{last}"),
        _ => file.to_owned(),
    }
}

/// The text of a refusal for a doubt. It names the waiver, which somebody else may have to append.
fn describe_doubt(refusal: &Refusal) -> Option<String> {
    let doubt = refusal.metadata.get("doubt")?;
    let key = refusal.metadata.get("waiver_key")?;
    Some(printable(&format!(
        "{}: {refusal}; if it is meant, a clearing operator repeats the command with \
         --anyway={doubt} --reason TEXT, or first appends a NOTE with the key {key} and the reason as its payload",
        refusal.reason
    )))
}

fn to_failure(error: ClientError, file: &str, batch: &Batch) -> Failure {
    let lines = lines_of(file, batch);
    let refused = match &error {
        ClientError::Refused(refusal) => describe_doubt(refusal)
            .map(|text| format!("{lines}: {}", advised(&text, refusal)))
            .or_else(|| in_file(refusal, file, batch)),
        _ => None,
    };
    // No earlier attempt can have booked such a request either.
    let is_final = error
        .refusal()
        .is_some_and(|refusal| refusal.reason.is_malformed() || refusal.metadata.contains_key(CONFLICTS));
    let mut failure = Failure::from(error);
    match refused {
        Some(text) => failure.message = text,
        None => failure = failure.while_doing(lines),
    }
    match failure.exit {
        Exit::Refused if is_final => failure.message.push_str("\nthis run appended nothing of that batch"),
        Exit::Refused => failure.message.push_str(
            "\nthis run appended nothing of that batch. If an earlier run ended with an unknown outcome, that run may have booked it: keep the keys of what you send again",
        ),
        Exit::Unknown => failure.message.push_str(
            "\nthe batch may or may not have been appended: running the same file again is safe. Keep the same flags: adding --record-refusals could book only some of the entries that belong together",
        ),
        _ => {}
    }
    failure
}

/// The refusal's text, with the line in the file instead of the entry's position in the request.
fn in_file(refusal: &Refusal, file: &str, batch: &Batch) -> Option<String> {
    let (line, rest) = batch.line_of(&refusal.field)?;
    let mut located =
        Refusal { field: rest.to_owned(), message: batch.with_lines(&refusal.message), ..refusal.clone() };
    // The message names the first conflicts, and counts the others.
    if let Some(runs) = located.metadata.remove(CONFLICTS) {
        located.metadata.clear();
        if runs.contains([',', '.']) {
            located.metadata.insert("conflicts as line=seq:".to_owned(), batch.runs_with_lines(&runs));
        }
    }
    Some(format!("{file}:{line}: {}", describe_refusal(&located)))
}

fn parse_batch(text: &str) -> Result<usize, String> {
    let count: usize = text.parse().map_err(|_| format!("{text:?} is not a number"))?;
    if (1..=MAX_REQUEST_ENTRIES).contains(&count) {
        Ok(count)
    } else {
        Err(format!("a request holds 1 to {MAX_REQUEST_ENTRIES} entries"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a payment was in the log, and its answer lost. The file was run again, could not be appended now, and the command said
    /// that nothing of it was: it was paid twice.
    #[test]
    fn a_refused_batch_names_the_line_and_the_field_in_it_and_speaks_only_of_this_run() {
        let batch = Batch { entries: Vec::new(), lines: vec![4, 7], ..Batch::default() };
        let refusal = Refusal::new(Reason::AccountClosed, "entries[1].postings[0].account", "A is closed");
        let failure = to_failure(ClientError::Refused(refusal), "day.ndjson", &batch);
        assert_eq!(failure.exit, Exit::Refused);
        assert_eq!(
            failure.message,
            "day.ndjson:7: ACCOUNT_CLOSED: postings[0].account: A is closed\nthis run appended nothing of that batch. \
             If an earlier run ended with an unknown outcome, that run may have booked it: keep the keys of what you send again"
        );
        let refusal = Refusal::new(Reason::Unbalanced, "entries[0]", "3 and 4");
        let failure = to_failure(ClientError::Refused(refusal), "day.ndjson", &batch);
        assert!(failure.message.ends_with("3 and 4\nthis run appended nothing of that batch"), "{failure}");
    }

    /// Regression: leadership moved while a new file was appended. The command's own repetitions were counted as "known already",
    /// as if the file had been sent before.
    #[test]
    fn known_is_what_the_journal_held_when_the_command_began() {
        let mut seen = Acknowledged { head_before: 10, ..Acknowledged::default() };
        for (seq, replayed) in [(10, true), (11, true), (12, false)] {
            seen.count(&v1::Receipt { seq, replayed, ..v1::Receipt::default() }, "", true);
        }
        assert_eq!((seen.known, seen.appended, seen.replayed, seen.last_seq), (1, 2, 1, 12));
        for seq in [9, 12, 13] {
            seen.count(&v1::Receipt { seq, replayed: true, ..v1::Receipt::default() }, "", false);
        }
        assert_eq!((seen.known, seen.has_known_meanwhile), (4, true));
    }

    #[test]
    fn a_line_that_stands_twice_is_appended_once() {
        let mut seen = Acknowledged::default();
        for (seq, replayed) in [(1, false), (2, false), (1, true), (2, true), (3, false)] {
            seen.count(&v1::Receipt { seq, replayed, ..v1::Receipt::default() }, "", true);
        }
        assert_eq!((seen.known, seen.appended), (2, 3));
    }

    /// Regression: the command asked for the journal's head before the first batch, and ended there for whoever may only append.
    #[test]
    fn who_may_not_read_a_journal_may_append_to_it() {
        let refused = |reason| head_of(Err(ClientError::Refused(Refusal::new(reason, "", ""))));
        for reason in [Reason::PermissionDenied, Reason::JournalNotFound] {
            let mut seen =
                Acknowledged { head_before: refused(reason).expect("it goes on"), ..Default::default() };
            for replayed in [true, false] {
                seen.count(&v1::Receipt { seq: 7, replayed, ..v1::Receipt::default() }, "", true);
            }
            assert_eq!((seen.known, seen.appended), (1, 1));
        }
        assert!(refused(Reason::Overloaded).is_err());
        let journal =
            v1::Journal { head: Some(v1::Head { seq: 3, ..Default::default() }), ..Default::default() };
        assert_eq!(head_of(Ok(journal)).expect("a head"), 3);
    }

    #[test]
    fn conflicts_are_listed_by_line() {
        let batch = Batch { entries: Vec::new(), lines: vec![4, 7], ..Batch::default() };
        let refusal = Refusal::new(Reason::KeyConflict, "entries[0].key", "\"a\" (entries[0]) is seq 1")
            .with("conflicts", "0..1=1..2");
        let failure = to_failure(ClientError::Refused(refusal), "f", &batch);
        let expected = "f:4: KEY_CONFLICT: key: \"a\" (line 4) is seq 1 (conflicts as line=seq: 4..7=1..2)\n";
        assert!(failure.message.starts_with(expected), "{failure}");
    }

    #[test]
    fn a_refusal_of_the_whole_request_names_the_lines_of_the_batch() {
        let batch = Batch { entries: Vec::new(), lines: vec![4, 7], ..Batch::default() };
        let refusal = Refusal::new(Reason::JournalNotFound, "journal", "no journal \"x\"");
        let failure = to_failure(ClientError::Refused(refusal), "day.ndjson", &batch);
        assert!(failure.message.starts_with("day.ndjson:4-7: JOURNAL_NOT_FOUND: journal: "), "{failure}");
    }

    #[test]
    fn an_unknown_outcome_says_that_running_again_is_safe() {
        let batch = Batch { entries: Vec::new(), lines: vec![1], ..Batch::default() };
        let refusal = Refusal::new(Reason::OutcomeUnknown, "", "the leader was lost");
        let failure = to_failure(ClientError::Refused(refusal), "-", &batch);
        assert_eq!(failure.exit, Exit::Unknown);
        assert!(failure.message.contains("running the same file again is safe"), "{failure}");
    }

    #[test]
    fn a_batch_holds_what_a_request_may() {
        assert_eq!(parse_batch("8192"), Ok(8_192));
        for wrong in ["0", "8193", "x"] {
            assert!(parse_batch(wrong).is_err(), "{wrong}");
        }
    }
}
