//! `tercet inspect`: lists the content of a node's data directory, offline and read-only.
//!
//! Invariants: nothing is changed or locked; damage is listed and never stops the listing; the verdicts are those of recovery.

mod archive;
mod proof;

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};
use tercet_clearing::Notice;
use tercet_datadir::codec::decode_vote;
use tercet_datadir::identity::format::{self, FormatError};
use tercet_datadir::identity::key::{self, Locked};
use tercet_storage::cipher::{Key, KeyError};
use tercet_storage::disk::{BLOCK_BYTES, Disk, DiskError, open_read_only};
use tercet_storage::format::{BatchHeader, HEADER_BYTES, Kind};
use tercet_storage::inspect::{BatchInfo, InspectReport, RecordInfo, decrypt_payload, inspect_each_keyed};
use tercet_storage::{Finding, GroupId, GroupState, LogError, LogPoint};

use crate::common::exit::Failure;
use crate::common::key_args::KeyArgs;
use crate::common::meaning::{meaning, vote_meaning};
use crate::common::output::{Column, Lines, notify, printable, table};

/// Arguments of `tercet inspect`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet inspect data/dev/a1
  tercet inspect data/dev/a1 --summary
  tercet inspect data/dev/a1 --json | jq 'select(.type == \"finding\")'

Takes a node's data directory or the `log` directory in it. Changes nothing; meant for a node that is stopped: what a
running one is writing looks like a torn tail. Verdicts are those that recovery would give at the next start. The batches come
first, as they are read. Purged records are in the archive's units, which are counted and not read. Without its key, the entries and
the archive of an encrypted directory are left out. With --json each line is an
object whose `type` is batch (with its records), store, segment, group, finding, quarantined, archive, or proof (what a node in another site than its leader's can prove; no_proof where nothing was ever kept).")]
pub(crate) struct InspectArgs {
    /// The node's data directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Leaves batches and their records out
    #[arg(long)]
    summary: bool,
    #[command(flatten)]
    keys: KeyArgs,
    /// Prints one JSON object a line
    #[arg(long)]
    json: bool,
}

/// What the payloads of one batch are read with.
struct Log<'a> {
    disk: &'a dyn Disk,
    key: Option<&'a Key>,
    /// The batch is encrypted, and there is no key.
    is_locked: bool,
}

impl<'a> Log<'a> {
    fn at(disk: &'a dyn Disk, key: Option<&'a Key>, batch: &BatchInfo) -> Self {
        let (mut header, offset) = ([0; HEADER_BYTES], u64::from(batch.header.block) * BLOCK_BYTES as u64);
        let is_locked = key.is_none()
            && disk.read_at(batch.header.segment, offset, &mut header).is_ok()
            && matches!(BatchHeader::decode_keyed(&header), Ok((_, Some(_))));
        Self { disk, key, is_locked }
    }
}

/// The data directory whose key and archive a log uses. One that was given up lies within it.
fn owner_of(data_dir: &Path) -> PathBuf {
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let is_given_up =
        data_dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with("given-up-"));
    data_dir.parent().filter(|_| is_given_up).unwrap_or(&data_dir).to_owned()
}

/// Lists a data directory.
///
/// # Errors
/// The directory holds no log, or cannot be read at all.
pub(crate) fn inspect(args: &InspectArgs) -> Result<(), Failure> {
    let dir = log_dir(&args.dir)?;
    let data_dir =
        if dir == args.dir && dir.ends_with("log") { dir.parent().unwrap_or(&dir) } else { &args.dir };
    format::check(data_dir)?;
    let owner = owner_of(data_dir);
    let (key, is_locked) = match key::unlock(&owner, &args.keys.load()) {
        Err(error) if args.keys.is_empty() && error.locked().is_some() => {
            let needs_key = matches!(error.locked(), Some(Locked::Key(KeyError::Missing)));
            let why =
                "it is encrypted: without --key-file or --key-command, entries and archive are not read";
            notify(Notice::OutOfScope, &if needs_key { why.to_owned() } else { error.to_string() });
            (None, true)
        }
        key => (key?, false),
    };
    let failed = |error: &dyn std::fmt::Display| Failure::failed(format!("{}: {error}", dir.display()));
    let disk = open_read_only(&dir).map_err(|error| failed(&error))?;
    let (mut lines, mut written) = (Lines::new(), Ok(()));
    let write = if args.json { write_batch_json } else { write_batch };
    let report = inspect_each_keyed(&*disk, key.as_ref(), &mut |batch| {
        if !args.summary && written.is_ok() {
            written = write(&Log::at(&*disk, key.as_ref(), &batch), &batch, &mut lines);
        }
    });
    written?;
    let report = report.map_err(|error| match error {
        LogError::NewerFormat { .. } => FormatError::Newer(error.to_string()).of_dir(data_dir).into(),
        error => failed(&error),
    })?;
    let archives = if is_locked { Vec::new() } else { archive::of(&owner, key.as_ref(), &report) };
    let mut proofs = proof::of(&dir, &report);
    for (group, index) in archives.iter().filter_map(|found| Some((found.group, found.first_lost?))) {
        proofs.iter_mut().for_each(|proof| proof.lacks(group, index));
    }
    if args.json {
        write_json(&report, &mut lines)?;
        archives.iter().try_for_each(|found| lines.line(&found.to_json().to_string()))?;
        proofs.iter().try_for_each(|proof| lines.line(&proof.to_json().to_string()))?;
    } else {
        write_text(&report, &mut lines)?;
        archives.iter().try_for_each(|found| lines.line(&format!("\n{found}")))?;
        proofs.iter().try_for_each(|proof| lines.line(&format!("\n{proof}")))?;
    }
    lines.flush()
}

/// The log directory: `DIR/log` of a data directory, or the directory itself if it contains segments.
fn log_dir(dir: &Path) -> Result<PathBuf, Failure> {
    let inner = dir.join("log");
    if inner.is_dir() {
        return Ok(inner);
    }
    let entries =
        std::fs::read_dir(dir).map_err(|error| Failure::failed(format!("{}: {error}", dir.display())))?;
    let is_segment = |name: &std::ffi::OsStr| Path::new(name).extension().is_some_and(|end| end == "seg");
    if entries.filter_map(Result::ok).any(|entry| is_segment(&entry.file_name())) {
        return Ok(dir.to_owned());
    }
    let message = format!("{} is no data directory: it holds neither `log` nor segments", dir.display());
    Err(Failure::failed(message))
}

fn write_batch(log: &Log<'_>, batch: &BatchInfo, lines: &mut Lines) -> Result<(), Failure> {
    lines.line(&batch.to_string())?;
    let Some(records) = &batch.records else { return lines.line("  its record table is damaged") };
    records.iter().try_for_each(|record| {
        let meaning = record_meaning(log, batch, record);
        let meaning = meaning.map(|text| format!(": {}", printable(&text))).unwrap_or_default();
        lines.line(&format!("  {record}{meaning}"))
    })
}

fn write_batch_json(log: &Log<'_>, batch: &BatchInfo, lines: &mut Lines) -> Result<(), Failure> {
    lines.line(&batch_value(log, batch).to_string())
}

fn write_text(report: &InspectReport, lines: &mut Lines) -> Result<(), Failure> {
    match report.store {
        Some(store) => lines.line(&format!("store {store}"))?,
        None => lines.line("no store has been made here")?,
    }
    lines.line(&format!("\n{}", segments_table(report)))?;
    lines.line(&format!("\n{}", groups_table(&report.groups)))?;
    lines.line("")?;
    write_recovery(report, lines)
}

fn write_recovery(report: &InspectReport, lines: &mut Lines) -> Result<(), Failure> {
    if let Some(recovery) = &report.recovery {
        lines.line(&format!(
            "recovery: {} batches with {} records accepted, last batch {}, durable mark {}",
            recovery.batches, recovery.records, recovery.last_batch, recovery.durable_mark
        ))?;
        for (group, lost) in &recovery.quarantined {
            lines.line(&format!("QUARANTINED: group {group} has lost {lost:?}"))?;
        }
    }
    if report.findings.is_empty() {
        return lines.line("findings: none");
    }
    let rot = report.findings.iter().filter(|finding| finding.verdict.is_rot()).count();
    lines.line(&format!("findings: {}, of them rot: {rot}", report.findings.len()))?;
    report.findings.iter().try_for_each(|finding| lines.line(&finding.to_string()))
}

fn segments_table(report: &InspectReport) -> String {
    let columns = ["segment", "bytes", "used", "batches"].map(Column::Number);
    let rows: Vec<Vec<String>> = report
        .segments
        .iter()
        .map(|segment| {
            vec![
                format!("{:08x}", segment.number),
                segment.bytes.to_string(),
                segment.used_bytes.to_string(),
                segment.batches.to_string(),
            ]
        })
        .collect();
    table(&columns, &rows)
}

fn groups_table(groups: &[(GroupId, GroupState)]) -> String {
    let point = |point: Option<LogPoint>| {
        point.map_or_else(|| "-".to_owned(), |point| format!("{} (term {})", point.index, point.term))
    };
    let columns = ["group", "last", "committed", "purged"].map(Column::Number);
    let columns = [&columns[..], &[Column::Text("vote")]].concat();
    let rows: Vec<Vec<String>> = groups
        .iter()
        .map(|(group, state)| {
            let vote = if state.vote.is_some() { "present" } else { "none" };
            vec![
                group.to_string(),
                point(state.last),
                point(state.committed),
                point(state.purged),
                vote.to_owned(),
            ]
        })
        .collect();
    table(&columns, &rows)
}

/// Describes an intact entry or vote. None for other records and for damaged ones.
fn record_meaning(log: &Log<'_>, batch: &BatchInfo, record: &RecordInfo) -> Option<String> {
    let row = &record.row;
    if !record.is_intact || !matches!(row.kind, Kind::Entry | Kind::Repair | Kind::Vote) {
        return None;
    }
    Some(match (record_payload(log, batch, record), log.key) {
        (Err(error), _) => format!("cannot be read: {error}"),
        (Ok(payload), _) if row.kind == Kind::Vote => vote_meaning(&payload),
        (Ok(_), None) if log.is_locked => "encrypted".to_owned(),
        (Ok(payload), None) => meaning(row.tag, &payload),
        (Ok(stored), Some(key)) => match decrypt_payload(key, &batch.header, row, stored) {
            Some(payload) => meaning(row.tag, &payload),
            None => "TAMPERING: its authentication tag is wrong".to_owned(),
        },
    })
}

fn record_payload(log: &Log<'_>, batch: &BatchInfo, record: &RecordInfo) -> Result<Vec<u8>, DiskError> {
    let row = &record.row;
    let at = u64::from(batch.header.block) * BLOCK_BYTES as u64 + u64::from(row.offset);
    let mut payload = vec![0; row.length as usize];
    log.disk.read_at(batch.header.segment, at, &mut payload)?;
    Ok(payload)
}

/// An intact vote as JSON; null for other records.
fn vote_value(log: &Log<'_>, batch: &BatchInfo, record: &RecordInfo) -> Value {
    let is_vote = record.is_intact && record.row.kind == Kind::Vote;
    let payload = is_vote.then(|| record_payload(log, batch, record).ok()).flatten();
    payload
        .and_then(|payload| decode_vote(&payload).ok())
        .map_or(Value::Null, |vote| json!({ "term": vote.term, "node": vote.node, "won": vote.committed }))
}

fn write_json(report: &InspectReport, lines: &mut Lines) -> Result<(), Failure> {
    lines.line(&store_value(report).to_string())?;
    for segment in &report.segments {
        let value = json!({
            "type": "segment", "segment": segment.number, "bytes": segment.bytes,
            "used_bytes": segment.used_bytes, "batches": segment.batches,
        });
        lines.line(&value.to_string())?;
    }
    for (group, state) in &report.groups {
        let value = json!({
            "type": "group", "group": group, "last": point_value(state.last),
            "committed": point_value(state.committed), "purged": point_value(state.purged),
            "has_vote": state.vote.is_some(),
        });
        lines.line(&value.to_string())?;
    }
    report.findings.iter().try_for_each(|finding| lines.line(&finding_value(finding).to_string()))?;
    for (group, lost) in report.recovery.iter().flat_map(|recovery| &recovery.quarantined) {
        let lost: Vec<String> = lost.iter().map(|lost| format!("{lost:?}")).collect();
        lines.line(&json!({ "type": "quarantined", "group": group, "lost": lost }).to_string())?;
    }
    Ok(())
}

fn store_value(report: &InspectReport) -> Value {
    let mut value = json!({ "type": "store", "store": report.store.map(|store| store.to_string()) });
    if let Some(recovery) = &report.recovery {
        value["batches"] = json!(recovery.batches);
        value["records"] = json!(recovery.records);
        value["last_batch"] = json!(recovery.last_batch);
        value["durable_mark"] = json!(recovery.durable_mark);
        value["lost_batches"] = json!(recovery.lost_batches);
    }
    value
}

fn point_value(point: Option<LogPoint>) -> Value {
    point.map_or(Value::Null, |point| json!({ "term": point.term, "index": point.index }))
}

fn batch_value(log: &Log<'_>, batch: &BatchInfo) -> Value {
    let header = &batch.header;
    let records = batch.records.as_ref().map(|records| {
        let values: Vec<Value> = records.iter().map(|record| record_value(log, batch, record)).collect();
        values
    });
    json!({
        "type": "batch", "batch": header.number, "segment": header.segment, "block": header.block,
        "blocks": header.blocks, "payload_bytes": header.payload_bytes, "durable_mark": header.durable_mark,
        "verdict": batch.verdict.to_string(), "rot": batch.verdict.is_rot(), "records": records,
    })
}

fn record_value(log: &Log<'_>, batch: &BatchInfo, record: &RecordInfo) -> Value {
    let row = &record.row;
    json!({
        "group": row.group, "kind": row.kind.name(), "tag": row.tag, "index": row.index, "term": row.term,
        "leader": row.leader, "bytes": row.length, "intact": record.is_intact,
        "meaning": record_meaning(log, batch, record), "vote": vote_value(log, batch, record),
    })
}

fn finding_value(finding: &Finding) -> Value {
    let records: Vec<Value> = finding
        .records
        .iter()
        .map(|record| {
            json!({ "group": record.group, "kind": record.kind.name(), "index": record.index, "term": record.term })
        })
        .collect();
    json!({
        "type": "finding", "segment": finding.segment, "block": finding.block, "batch": finding.batch,
        "verdict": finding.verdict.to_string(), "rot": finding.verdict.is_rot(), "detail": finding.detail,
        "lost_batches": finding.lost_batches, "records": records,
    })
}

#[cfg(test)]
mod tests;
