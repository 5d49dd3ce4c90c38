//! The input of `tercet append`: converts its records into requests, and fields of requests back into lines.
//!
//! Invariants: a batch is complete and valid before anything of it is sent; every entry keeps its line
//! number; a batch never exceeds the limits of one request; memory is bounded by one batch and one line; a request with net limits
//! is one batch, with all its lines or none.

mod net;

use std::collections::{BTreeSet, HashSet};
use std::io::BufRead;

use prost::Message;
use tercet_proto::limits::{MAX_JOURNAL_NAME_BYTES, MAX_REQUEST_BYTES};
use tercet_proto::refusal::split_entry;
use tercet_proto::text::spelling::OddCharacter;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::{canonical, json, v1};

use super::records::{Record, RecordError, Records};
use crate::common::exit::describe_refusal;
use tercet_ledger::records::is_plan_key;
use tercet_recovery::salvaged::is_line;

/// The size of a request without its entries: the journal's name, the class and their tags.
const REQUEST_OVERHEAD_BYTES: usize = MAX_JOURNAL_NAME_BYTES + 16;
/// The size of the tag and the length before each entry of a request.
const ENTRY_OVERHEAD_BYTES: usize = 5;

const FROM_SALVAGE: &str = "this is a line of `tercet salvage`, whose list is only a report. Book the lost entries with \
    `tercet salvage DIR --book`, and name those that must not be booked with its --leave";

const FROM_DELIVERY: &str = "this is the record of a delivery, and a copy of it would stop all further ones. Leave out the entries \
                             whose keys begin with deliver-plan-";

/// An invalid line, or an input that cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InputError {
    /// The line is invalid.
    #[error("{file}:{line}: {why}")]
    Line {
        /// The file's name as given on the command line.
        file: String,
        /// The line number, from 1.
        line: u64,
        /// The reason, which names the field.
        why: String,
    },
    /// The file cannot be read.
    #[error("{file}: {source}")]
    Read {
        /// The file's name as given on the command line.
        file: String,
        /// The system's error.
        source: std::io::Error,
    },
}

/// An entry of the input.
struct Item {
    line: u64,
    journal: String,
    entry: v1::Entry,
}

/// The keys of a batch that is being read. They are collected only when an entry has a link.
#[derive(Default)]
struct Keys {
    keys: HashSet<String>,
    /// How many entries they are of.
    entries: usize,
}

impl Keys {
    fn of(&mut self, entries: &[v1::Entry]) -> &HashSet<String> {
        self.keys.extend(entries.iter().skip(self.entries).map(|entry| entry.key.clone()));
        self.entries = entries.len();
        &self.keys
    }
}

/// The entries of one request, with their line numbers.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Batch {
    /// Their journal.
    pub(crate) journal: String,
    /// The entries; at least one.
    pub(crate) entries: Vec<v1::Entry>,
    /// The line number of each entry, from 1.
    pub(crate) lines: Vec<u64>,
    /// Whether limits are judged on their net.
    pub(crate) net_limits: bool,
}

impl Batch {
    fn push(&mut self, item: Item) {
        self.journal = item.journal;
        self.entries.push(item.entry);
        self.lines.push(item.line);
    }

    /// Splits a field like `entries[3].postings[0].amount` into the line of its entry and the rest.
    pub(crate) fn line_of<'a>(&self, field: &'a str) -> Option<(u64, &'a str)> {
        let (at, rest) = split_entry(field)?;
        Some((*self.lines.get(at)?, rest))
    }

    /// The keys of the records of deliveries, each with the error of its line. Only a journal that has them already takes them.
    pub(crate) fn delivery_records(&self, file: &str) -> Vec<(&str, InputError)> {
        let invalid = |line| InputError::Line { file: file.to_owned(), line, why: FROM_DELIVERY.to_owned() };
        let all = self.entries.iter().zip(&self.lines);
        let records = all.filter(|(entry, _)| is_plan_key(&entry.key) && !entry.payload.is_empty());
        records.map(|(entry, line)| (entry.key.as_str(), invalid(*line))).collect()
    }

    /// The accounts with hidden characters, each with the error of its first line. Only a journal that has them already takes them.
    pub(crate) fn hidden_accounts(&self, file: &str) -> Vec<(&str, InputError)> {
        let mut found: Vec<(&str, InputError)> = Vec::new();
        let mut seen = BTreeSet::new();
        for (entry, &line) in self.entries.iter().zip(&self.lines) {
            for account in canonical::hidden_accounts(entry).filter(|account| seen.insert(*account)) {
                let refusal = canonical::encode_entry(entry, &mut Vec::new()).err();
                let why = refusal.as_ref().map(describe_refusal).unwrap_or_default();
                found.push((account, InputError::Line { file: file.to_owned(), line, why }));
            }
        }
        found
    }

    /// Whether an entry may be in the same request as those before it. What ends a session, a seal and an amendment come alone, a stage
    /// of a settlement has a request of its own, and no entry is about another one of its request.
    fn goes_on_with(&self, entry: &v1::Entry, keys: &mut Keys) -> bool {
        let is_alone = |entry: &v1::Entry| {
            matches!(entry.kind(), Kind::Cutoff | Kind::Session | Kind::DaySeal | Kind::Amendment)
        };
        let stage = |entry: &v1::Entry| match &entry.body {
            Some(Body::Settlement(one)) => Some((one.session, one.currency.clone(), one.stage)),
            _ => None,
        };
        let is_about_one = |link: &v1::Link| keys.of(&self.entries).contains(&link.key);
        !(is_alone(entry)
            || self.entries.first().is_some_and(|first| is_alone(first) || stage(first) != stage(entry))
            || entry.link.as_deref().is_some_and(is_about_one))
    }

    /// Converts runs like `0..4=6472..6476`: replaces the entries' positions by their line numbers.
    pub(crate) fn runs_with_lines(&self, runs: &str) -> String {
        let to_line = |entry: &str| -> Option<String> {
            Some(self.lines.get(entry.trim().parse::<usize>().ok()?)?.to_string())
        };
        let shown: Vec<String> = runs
            .split(',')
            .map(|run| {
                let located = run.split_once('=').and_then(|(entries, seqs)| {
                    let lines: Option<Vec<String>> = entries.split("..").map(to_line).collect();
                    Some(format!("{}={seqs}", lines?.join("..")))
                });
                located.unwrap_or_else(|| run.trim().to_owned())
            })
            .collect();
        shown.join(", ")
    }

    /// Replaces each `entries[3]` in a text by `line 7`, the line of that entry.
    pub(crate) fn with_lines(&self, text: &str) -> String {
        let mut shown = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find("entries[") {
            let (before, found) = rest.split_at(at);
            shown.push_str(before);
            let end = found.find(']').map_or(found.len(), |end| end + 1);
            let (token, after) = found.split_at(end);
            match self.line_of(token) {
                Some((line, _)) => shown.push_str(&format!("line {line}")),
                None => shown.push_str(token),
            }
            rest = after;
        }
        shown.push_str(rest);
        shown
    }
}

/// Reads batches from NDJSON.
pub(crate) struct Batches<R> {
    records: Records<R>,
    file: String,
    /// None: no journal was given, so every entry is an error.
    journal: Option<String>,
    max_entries: usize,
    /// An entry that was read but did not fit into the last batch.
    left_over: Option<Item>,
    /// Whether the whole input is one request with net limits.
    net_limits: bool,
    /// Checking an entry writes its canonical bytes, which nobody reads.
    checked: Vec<u8>,
}

impl<R: BufRead> Batches<R> {
    /// Reads batches of at most `max_entries` entries (at least 1). `file` names the source in errors.
    pub(crate) fn new(
        source: R,
        file: impl Into<String>,
        journal: Option<String>,
        max_entries: usize,
    ) -> Self {
        Self {
            records: Records::new(source),
            file: file.into(),
            journal,
            max_entries: max_entries.max(1),
            left_over: None,
            net_limits: false,
            checked: Vec::new(),
        }
    }

    /// The number of bytes read from the source.
    pub(crate) const fn read_bytes(&self) -> u64 {
        self.records.read_bytes()
    }

    /// Returns the next batch. None at the end of the input.
    ///
    /// # Errors
    /// The first invalid line, before any entry of its batch is returned.
    pub(crate) fn next_batch(&mut self) -> Result<Option<Batch>, InputError> {
        if self.net_limits {
            return self.net_batch();
        }
        let mut batch = Batch { entries: Vec::with_capacity(self.max_entries), ..Batch::default() };
        let mut keys = Keys::default();
        let mut bytes = REQUEST_OVERHEAD_BYTES;
        while batch.entries.len() < self.max_entries {
            let Some(item) = self.next_entry()? else { break };
            let entry_bytes = item.entry.encoded_len() + ENTRY_OVERHEAD_BYTES;
            let fits = bytes + entry_bytes <= MAX_REQUEST_BYTES;
            if !(batch.entries.is_empty() || fits && batch.goes_on_with(&item.entry, &mut keys)) {
                self.left_over = Some(item);
                break;
            }
            bytes += entry_bytes;
            batch.push(item);
        }
        Ok(if batch.entries.is_empty() { None } else { Some(batch) })
    }

    fn next_entry(&mut self) -> Result<Option<Item>, InputError> {
        if let Some(left_over) = self.left_over.take() {
            return Ok(Some(left_over));
        }
        let record = self.records.next_record(json::leading_entry).map_err(|error| match error {
            RecordError::Invalid(why) => self.at_line(why),
            RecordError::Read(source) => InputError::Read { file: self.file.clone(), source },
        });
        let entry = match record? {
            None => return Ok(None),
            Some(Record::Parsed(entry)) => entry,
            Some(Record::Text(text)) if is_line(&text) => return Err(self.at_line(FROM_SALVAGE.to_owned())),
            Some(Record::Text(text)) => {
                json::entry_from_json(&text).map_err(|error| self.not_an_entry(&text, &error))?
            }
        };
        let journal = self.journal.clone();
        let journal = journal.ok_or_else(|| self.at_line("names no journal: --journal does".to_owned()))?;
        self.checked.clear();
        // Whether an account may have hidden characters depends on the journal: see `Batch::hidden_accounts`.
        canonical::encode_stored_entry(&entry, &mut self.checked)
            .map_err(|refusal| self.at_line(describe_refusal(&refusal)))?;
        Ok(Some(Item { line: self.records.line(), journal, entry }))
    }

    /// The parser counts lines from the beginning of the entry, and does not name a character that only looks like a blank.
    fn not_an_entry(&self, text: &str, error: &json::JsonError) -> InputError {
        let mut why = error.to_string();
        if matches!(error, json::JsonError::Syntax { .. }) {
            if text.contains('\n') {
                why.push_str(" of this entry");
            }
            let mut outside_strings = text.split('"').step_by(2);
            if let Some((_, odd)) = outside_strings.find_map(OddCharacter::in_line) {
                why.push_str(&format!("; it has {odd}"));
            }
        }
        self.at_line(why)
    }

    fn at_line(&self, why: String) -> InputError {
        InputError::Line { file: self.file.clone(), line: self.records.line(), why }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(key: &str, amount: &str) -> String {
        format!(
            r#"{{"key":"{key}","kind":"payment","businessDate":"1999-01-04","postings":[{{"account":"A","side":"debit","amount":"{amount}","currency":"CZK"}},{{"account":"B","side":"credit","amount":"{amount}","currency":"CZK"}}]}}"#
        )
    }

    fn batches(text: &str, max_entries: usize) -> Batches<&[u8]> {
        Batches::new(text.as_bytes(), "in.ndjson", Some("j".to_owned()), max_entries)
    }

    #[test]
    fn lines_become_batches_and_keep_their_numbers() {
        let text = format!("\u{feff}{}\n\n{}\r\n{}", line("1", "100"), line("2", "200"), line("3", "300"));
        let mut input = batches(&text, 2);
        let first = input.next_batch().expect("valid").expect("a batch");
        assert_eq!(first.lines, [1, 3]);
        assert_eq!(first.entries[1].key, "2");
        let second = input.next_batch().expect("valid").expect("a batch");
        assert_eq!(second.lines, [4]);
        assert_eq!(input.next_batch().expect("valid"), None);
        assert_eq!(input.read_bytes(), text.len() as u64);
    }

    #[test]
    fn the_examples_of_the_clearing_guide_are_taken() {
        let guide = include_str!("../../../../../docs/develop/payments.md");
        let lines = guide.lines().filter(|line| line.starts_with('{')).collect::<Vec<_>>().join("\n");
        let mut input = batches(&lines, 100);
        let mut lengths = Vec::new();
        while let Some(batch) = input.next_batch().expect("valid") {
            lengths.push(batch.entries.len());
        }
        assert_eq!(
            lengths,
            [3, 3, 1, 1],
            "a POST is not in the request of its HOLD, and what ends a session is alone"
        );
    }

    #[test]
    fn an_entry_begins_a_batch_only_if_it_is_about_one_of_the_batch_before() {
        let void = |key: &str, hold: &str| {
            let link =
                format!(r#"{{"relation":"VOIDS","key":"{hold}","contentHash":"{}A="}}"#, "B".repeat(42));
            format!(r#"{{"key":"{key}","kind":"VOID","businessDate":"1999-01-04","link":{link}}}"#)
        };
        let text = [line("1", "100"), void("2", "0"), line("3", "100"), void("4", "3"), void("5", "1")];
        let text = text.join("\n");
        let mut input = batches(&text, 100);
        let lines: Vec<_> =
            std::iter::from_fn(|| input.next_batch().expect("valid")).map(|batch| batch.lines).collect();
        assert_eq!(lines, [vec![1, 2, 3], vec![4, 5]]);
    }

    #[test]
    fn what_ends_a_session_is_sent_alone() {
        let cutoff = r#"{"key":"c","kind":"CUTOFF","businessDate":"1999-01-04","cutoff":{"closing":"1999-01-04","next":"1999-01-05"}}"#;
        let text = [&line("1", "100"), cutoff, &line("2", "100"), &line("3", "100")].join("\n");
        let mut input = batches(&text, 100);
        let mut lines = Vec::new();
        while let Some(batch) = input.next_batch().expect("valid") {
            lines.push(batch.lines);
        }
        assert_eq!(lines, [vec![1], vec![2], vec![3, 4]]);
    }

    #[test]
    fn an_amendment_and_each_stage_of_a_settlement_have_their_own_request() {
        let amendment =
            r#"{"key":"a","kind":"AMENDMENT","businessDate":"1999-01-04","amendment":{"sessionCaps":true}}"#;
        let stage = |key: &str, stage: &str| {
            let body = format!(r#"{{"session":1,"currency":"CZK","stage":"{stage}","reference":"R"}}"#);
            format!(
                r#"{{"key":"{key}","kind":"SETTLEMENT","businessDate":"1999-01-04","settlement":{body}}}"#
            )
        };
        let (prepared, first, second) = (stage("p", "PREPARED"), stage("f1", "FINAL"), stage("f2", "FINAL"));
        let text = [amendment, &line("1", "100"), &prepared, &first, &second, &line("2", "100")].join("\n");
        let mut input = batches(&text, 100);
        let lines: Vec<_> =
            std::iter::from_fn(|| input.next_batch().expect("valid")).map(|batch| batch.lines).collect();
        assert_eq!(lines, [vec![1], vec![2], vec![3], vec![4, 5], vec![6]]);
    }

    #[test]
    fn a_bad_line_is_named_with_its_field_and_holds_its_batch_back() {
        for (bad, why) in [
            (line("2", "0"), "AMOUNT_INVALID: postings[0].amount"),
            (line("", "1"), "KEY_INVALID: key"),
            ("{".to_owned(), "not valid JSON"),
            (line("2", "x"), "postings[0].amount"),
            (r#"{"key":"2","colour":"red"}"#.to_owned(), "colour"),
        ] {
            let text = format!("{}\n{bad}\n", line("1", "100"));
            let error = batches(&text, 10).next_batch().expect_err("a bad line").to_string();
            assert!(error.starts_with("in.ndjson:2: "), "{error}");
            assert!(error.contains(why), "{error}");
        }
        let error = Batches::new(&b"\n\xff\n"[..], "-", None, 1).next_batch().expect_err("no UTF-8");
        assert_eq!(error.to_string(), "-:2: is not UTF-8: save the file as UTF-8");
    }

    #[test]
    fn a_line_of_salvage_is_refused_and_an_entry_needs_a_journal() {
        let listed = format!(r#"{{"entry":{},"salvage":{{"journal":"j","now":"new"}}}}"#, line("1", "100"));
        for journal in [None, Some("j".to_owned())] {
            let error = Batches::new(listed.as_bytes(), "-", journal, 10).next_batch().expect_err("a report");
            assert!(error.to_string().contains("`tercet salvage DIR --book`"), "{error}");
        }
        let plain = line("1", "100");
        let error = Batches::new(plain.as_bytes(), "-", None, 10).next_batch().expect_err("no journal");
        assert_eq!(error.to_string(), "-:1: names no journal: --journal does");
    }

    #[test]
    fn a_batch_never_exceeds_a_request() {
        // Each entry has a payload of 64 KiB, so 4 MiB hold fewer than 64.
        let payload = "AAAA".repeat(64 * 1024 / 3);
        let with_payload = |key: usize| {
            line(&key.to_string(), "100").replacen('{', &format!(r#"{{"payload":"{payload}","#), 1)
        };
        let text: String = (0..70).map(|key| with_payload(key) + "\n").collect();
        let mut input = batches(&text, 1_000);
        let mut lines = Vec::new();
        while let Some(batch) = input.next_batch().expect("valid") {
            lines.extend_from_slice(&batch.lines);
            let request = v1::AppendRequest {
                journal: "j".repeat(64),
                entries: batch.entries,
                durability_class: 2,
                ..Default::default()
            };
            assert!(request.encoded_len() <= MAX_REQUEST_BYTES, "{}", request.encoded_len());
        }
        assert_eq!(lines, (1..=70).collect::<Vec<u64>>());
    }

    #[test]
    fn a_line_without_end_is_refused_before_it_fills_memory() {
        let endless = std::io::BufReader::new(std::io::repeat(b'x'));
        let error = Batches::new(endless, "-", None, 1).next_batch().expect_err("too long");
        assert_eq!(error.to_string(), "-:1: the line is longer than 1048576 bytes");
    }

    #[test]
    fn messages_speak_of_lines() {
        let batch = Batch { entries: Vec::new(), lines: vec![4, 7], ..Batch::default() };
        assert_eq!(
            batch
                .with_lines("\"a\" (entries[0]) is seq 1, \"b\" (entries[1]) is seq 2; entries[9], entries["),
            "\"a\" (line 4) is seq 1, \"b\" (line 7) is seq 2; entries[9], entries["
        );
        assert_eq!(batch.with_lines("nothing to replace"), "nothing to replace");
        assert_eq!(batch.runs_with_lines("0=1,1=2"), "4=1, 7=2");
        assert_eq!(batch.runs_with_lines("0..1=6472..6473, 5=1"), "4..7=6472..6473, 5=1");
    }

    #[test]
    fn fields_of_a_request_lead_back_to_lines() {
        let batch = Batch { entries: Vec::new(), lines: vec![4, 7], ..Batch::default() };
        assert_eq!(batch.line_of("entries[1].postings[0].amount"), Some((7, "postings[0].amount")));
        assert_eq!(batch.line_of("entries[0]"), Some((4, "")));
        for other in ["entries[2].key", "entries[x].key", "journal", "entries"] {
            assert_eq!(batch.line_of(other), None, "{other}");
        }
    }
}
