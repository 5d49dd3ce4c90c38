//! `tercet audit`: who has changed the cluster, and whether the record of it is complete.
//!
//! Invariant: entries that are missing, changed or replaced are never reported as sound; an operation without an outcome is reported as unknown.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use futures::StreamExt;
use serde_json::{Map, Value, json};
use tercet_base::input;
use tercet_datadir::data_dir::unhex;
use tercet_ledger::audit::{END, JOURNAL};
use tercet_proto::tls::is_signed_by;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;

use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{Lines, counted, hex, notice, print, printable, utc};
use crate::common::replicas::{conclude, describe, verify_all};

/// `tercet audit VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Writes the audit log as NDJSON
    Export(ExportArgs),
    /// Checks that nothing in the audit log is missing or changed
    Verify(VerifyArgs),
    /// Prints the head of the audit log, to be kept elsewhere
    Anchor(AnchorArgs),
}

/// Arguments of `tercet audit export`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet audit export > audit.jsonl
  tercet audit export --from 1200

An operation has two lines: the intent, written before it began, and the outcome, whose key ends with /end.")]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// First seq
    #[arg(long, value_name = "SEQ", default_value_t = 1)]
    from: u64,
}

/// Arguments of `tercet audit verify`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet audit verify
  tercet audit verify --anchor anchor-2026-12.json

Recomputes the record on every replica, looks for entries that a node has numbered and that are missing, checks the signatures under approvals,
and lists operations whose outcome is unknown. With an anchor, the record must still contain what it contained then. Exit code 5 when anything is wrong.")]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// What `tercet audit anchor` has printed earlier; may be given several times
    #[arg(long, value_name = "FILE")]
    anchor: Vec<PathBuf>,
    /// Seconds that a replica may take to answer, and a lagging one to reach the head
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    wait: u64,
    /// Does not fail for replicas that cannot be reached
    #[arg(long)]
    allow_unreachable: bool,
}

/// Arguments of `tercet audit anchor`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet audit anchor > anchor-2026-12.json
  openssl ts -query -data anchor-2026-12.json -sha256 -cert -out anchor-2026-12.tsq

Whoever holds the keys of all nodes could write another history. Keep the anchor where these people cannot change it, or have a time-stamp
service sign it.")]
pub(crate) struct AnchorArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Reads or checks the record.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached; exit code 5 if the record is not sound.
pub(crate) async fn audit(command: AuditCommand) -> Result<(), Failure> {
    match command {
        AuditCommand::Export(args) => export(args).await,
        AuditCommand::Verify(args) => verify(args).await,
        AuditCommand::Anchor(args) => {
            let journal = args.endpoint.connect()?.get_journal(JOURNAL, Consistency::Linearizable).await?;
            let head = journal.head.unwrap_or_default();
            print(
                &json!({ "journal": JOURNAL, "seq": head.seq, "chain_hash": hex(&head.chain_hash) })
                    .to_string(),
            )
        }
    }
}

fn request(from_seq: u64) -> v1::ReadRequest {
    let consistency = Consistency::Linearizable.into();
    v1::ReadRequest { journal: JOURNAL.to_owned(), from_seq, consistency, ..Default::default() }
}

async fn export(args: ExportArgs) -> Result<(), Failure> {
    let mut lines = Lines::new();
    let mut entries = args.endpoint.connect()?.read(request(args.from));
    while let Some(stored) = entries.next().await {
        lines.line(&Value::from(to_line(&stored?)).to_string())?;
    }
    lines.flush()
}

/// An entry as an object: what it tells, who caused it, and where it stands.
fn to_line(stored: &v1::StoredEntry) -> Map<String, Value> {
    let entry = stored.entry.clone().unwrap_or_default();
    let mut line = Map::new();
    line.insert("seq".into(), stored.seq.into());
    line.insert("at".into(), utc(stored.recorded_at_us).into());
    line.insert("by".into(), stored.author.clone().into());
    line.insert("key".into(), entry.key.into());
    match serde_json::from_slice(&entry.payload) {
        Ok(Value::Object(told)) => line.extend(told),
        _ => drop(line.insert("payload".into(), String::from_utf8_lossy(&entry.payload).into())),
    }
    line
}

async fn verify(args: VerifyArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let verdicts = verify_all(&client, JOURNAL, Duration::from_secs(args.wait)).await?;
    for verdict in &verdicts {
        print(&describe(verdict))?;
    }
    conclude(JOURNAL, &verdicts, args.allow_unreachable)?;
    let mut anchors = read_anchors(&args.anchor)?;
    let mut record = Record::default();
    let mut entries = client.read(request(1));
    while let Some(stored) = entries.next().await {
        let stored = stored?;
        if let Some(expected) = anchors.remove(&stored.seq)
            && expected != hex(&stored.chain_hash)
        {
            let why = format!("seq {}: the record is not the one that the anchor was taken from", stored.seq);
            return Err(Failure::new(Exit::Verification, why));
        }
        record.push(&to_line(&stored));
    }
    if let Some(seq) = anchors.keys().next() {
        let why = format!("the record ends before seq {seq}, which the anchor names");
        return Err(Failure::new(Exit::Verification, why));
    }
    if !record.unsigned.is_empty() {
        let why =
            format!("signatures that do not belong to what was approved: {}", record.unsigned.join(", "));
        return Err(Failure::new(Exit::Verification, why));
    }
    for line in record.unfinished.values() {
        notice(&format!("outcome unknown: {}", printable(line)));
    }
    if !record.missing.is_empty() {
        return Err(Failure::new(
            Exit::Verification,
            format!("missing entries: {}", record.missing.join(", ")),
        ));
    }
    print(&format!(
        "nothing is missing; {} without an outcome",
        counted(record.unfinished.len() as u64, "operation", "operations")
    ))
}

/// Reads anchors: the chain hashes by seq.
fn read_anchors(files: &[PathBuf]) -> Result<BTreeMap<u64, String>, Failure> {
    let mut anchors: BTreeMap<u64, String> = BTreeMap::new();
    for file in files {
        let (seq, hash) = anchor(file)?;
        if anchors.insert(seq, hash.clone()).is_some_and(|known| known != hash) {
            let why = format!(
                "{}: another anchor names another hash of seq {seq}: they were taken from different records",
                file.display()
            );
            return Err(Failure::new(Exit::Verification, why));
        }
    }
    Ok(anchors)
}

/// Reads an anchor: the seq, and the chain hash there.
fn anchor(file: &Path) -> Result<(u64, String), Failure> {
    let wrong = |why: String| Failure::input(format!("{}: {why}", file.display()));
    let text = input::read_text(file, input::SMALL).map_err(|error| wrong(error.to_string()))?;
    let value: Value = serde_json::from_str(&text).map_err(|error| wrong(error.to_string()))?;
    match (value["journal"].as_str(), value["seq"].as_u64(), value["chain_hash"].as_str()) {
        (Some(JOURNAL), Some(seq), Some(hash)) => Ok((seq, hash.to_owned())),
        _ => Err(wrong("it is not what `tercet audit anchor` prints".into())),
    }
}

/// What the keys of approvals begin with.
const APPROVAL: &str = "approval";

/// What the lines of the record say together.
#[derive(Default)]
struct Record {
    /// The last number of each start of a node.
    last: BTreeMap<String, u64>,
    /// Intents without an outcome, by their keys.
    unfinished: BTreeMap<String, String>,
    /// The keys that nodes must have used, but nothing has.
    missing: Vec<String>,
    /// Approvals with a signature that is not the certificate's.
    unsigned: Vec<String>,
}

/// Whether every signature under an approval is its certificate's.
fn is_signed(asked: &str, signatures: &Value) -> bool {
    let is_good = |one: &Value| {
        let bytes = |hex: &Value| unhex(hex.as_str()?);
        let (certificate, signature) = (bytes(&one["certificates"][0]), bytes(&one["signature"]));
        certificate
            .zip(signature)
            .is_some_and(|(by, signature)| is_signed_by(&by, asked.as_bytes(), &signature))
    };
    signatures.as_array().is_some_and(|signatures| signatures.iter().all(is_good))
}

impl Record {
    fn push(&mut self, line: &Map<String, Value>) {
        let text = |name: &str| line.get(name).and_then(Value::as_str).unwrap_or_default();
        let key = text("key");
        // That of a takeover stands beside its outcome.
        let approval = line.get("approval").and_then(Value::as_object).unwrap_or(line);
        if let Some(asked) = approval.get("asked").and_then(Value::as_str)
            && !is_signed(asked, approval.get("signatures").unwrap_or(&Value::Null))
        {
            self.unsigned.push(key.to_owned());
        }
        if let Some(intent) = key.strip_suffix(END) {
            if self.unfinished.remove(intent).is_none() {
                self.missing.push(intent.to_owned());
            }
            return;
        }
        let Some((start, number)) = key.rsplit_once('/') else { return };
        // An approval's own number is random. It may look like one of a series.
        if start == APPROVAL {
            return;
        }
        let Ok(number) = number.parse::<u64>() else { return };
        let last = self.last.entry(start.to_owned()).or_default();
        self.missing.extend((*last + 1..number).map(|lost| format!("{start}/{lost}")));
        *last = number.max(*last);
        if line.contains_key("call") && !line.contains_key("outcome") {
            let request = line.get("request").unwrap_or(&Value::Null);
            let told = format!("{} {} {} {request}", text("at"), text("by"), text("call"));
            self.unfinished.insert(key.to_owned(), told);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(lines: &[(&str, Value)]) -> Record {
        let mut record = Record::default();
        for (key, told) in lines {
            let mut line = told.as_object().cloned().unwrap_or_default();
            line.insert("key".into(), (*key).into());
            record.push(&line);
        }
        record
    }

    /// Regression: of two anchors with one seq and different hashes only the last counted, so a record that was replaced could pass.
    #[test]
    fn anchors_that_contradict_each_other_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let anchor = |name: &str, hash: &str| {
            let file = dir.path().join(name);
            let text = json!({ "journal": JOURNAL, "seq": 7, "chain_hash": hash }).to_string();
            std::fs::write(&file, text).unwrap();
            file
        };
        let (one, same, other) = (anchor("one", "aa"), anchor("same", "aa"), anchor("other", "bb"));
        let read = read_anchors(&[one.clone(), same]).map_err(|failure| failure.to_string());
        assert_eq!(read, Ok(BTreeMap::from([(7, "aa".to_owned())])));
        assert_eq!(read_anchors(&[one, other]).unwrap_err().exit, Exit::Verification);
    }

    #[test]
    fn what_is_missing_is_named_and_what_has_no_outcome_is_unknown() {
        let (call, done) = (json!({ "call": "ChangeMember" }), json!({ "outcome": "done" }));
        let sound = record(&[
            ("1/a/1/1", json!({})),
            ("1/a/1/2", call.clone()),
            ("2/b/7/1", call.clone()),
            ("1/a/1/2/end", done.clone()),
        ]);
        assert!(sound.missing.is_empty());
        assert_eq!(sound.unfinished.keys().collect::<Vec<_>>(), ["2/b/7/1"]);
        assert_eq!(record(&[("1/a/1/1", call.clone()), ("1/a/1/4", call)]).missing, ["1/a/1/2", "1/a/1/3"]);
        assert_eq!(record(&[("1/a/1/1/end", done)]).missing, ["1/a/1/1"], "an outcome needs its intent");
    }
}
