//! Reads all journals of a running cluster and sends every entry again. That covers the keys and backups that a transcript leaves out.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use super::cluster::{Cluster, json_values, names_in, retry};

/// What a receipt has in common with its stored entry.
const OF_RECEIPT: [&str; 6] = ["seq", "entryHash", "chainHash", "contentHash", "recordedAtUs", "refused"];

/// The callers' journals, by name.
pub(super) type Books = BTreeMap<String, Book>;

pub(super) struct Book {
    entries: Vec<Value>,
    balances: Vec<Value>,
}

/// What a transcript says about its books.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    /// Flags for every command.
    #[serde(default)]
    flags: String,
    /// By journal, the key of a FINAL that is retracted. Its retry is refused, because a receipt would say that the session is settled.
    #[serde(default)]
    retracted: BTreeMap<String, String>,
}

/// Reads every journal, and fails unless a retry of each key gets the receipt of its stored entry.
pub(super) fn read_and_retry(cluster: &Cluster, options: &Options) -> Result<Books, String> {
    let run = |line: String, code: i32| {
        retry(|| match cluster.run(&format!("{line} {}", options.flags))? {
            ended if ended.code == Some(code) => Ok(ended),
            ended => Err(format!("tercet {line}: not {code}, but {:?}: {}", ended.code, ended.stderr)),
        })
    };
    let ask = |line: String, code: i32| json_values(&run(line, code)?.stdout);
    let send = |journal: &str, entries: &[&Value], code: i32| {
        let lines: String = entries.iter().map(|stored| format!("{}\n", stored["entry"])).collect();
        fs::write(cluster.path("retried.ndjson"), lines).expect("the entries are saved");
        run(
            format!("append --journal {journal} --file retried.ndjson --batch 1 --record-refusals --json"),
            code,
        )
    };
    let mut books = Books::new();
    for journal in ask("journal list --json".into(), 0)? {
        let name = journal["name"].as_str().expect("a name");
        if name.starts_with('_') {
            continue;
        }
        // A listing may lag behind an election, and a read does not.
        let entries = ask(format!("read --journal {name}"), 0)?;
        let is_retracted =
            |stored: &&Value| options.retracted.get(name).is_some_and(|key| stored["entry"]["key"] == *key);
        let (retracted, standing): (Vec<&Value>, Vec<&Value>) = entries.iter().partition(is_retracted);
        if !retracted.is_empty() && !send(name, &retracted, 3)?.stderr.contains("KEY_CONFLICT") {
            return Err(format!("{name}: a retracted FINAL is refused for another reason"));
        }
        let code = if standing.iter().any(|stored| stored.get("refused").is_some()) { 6 } else { 0 };
        let receipts = json_values(&send(name, &standing, code)?.stdout)?;
        if standing.is_empty() || receipts.len() != standing.len() {
            return Err(format!("{name} has {} entries, and {} receipts", standing.len(), receipts.len()));
        }
        for (stored, receipt) in standing.into_iter().zip(&receipts) {
            if receipt["replayed"] != true || OF_RECEIPT.iter().any(|field| receipt[field] != stored[field]) {
                return Err(format!("{name}: a retry of {stored} gets {receipt}"));
            }
        }
        let balances = ask(format!("balance --journal {name} --json"), 0)?;
        books.insert(name.into(), Book { entries, balances });
    }
    if books.is_empty() { Err("there is no journal".into()) } else { Ok(books) }
}

/// Restores each cluster in a fixture's backup and starts it. Its journals must be those of the `original` directories, as far as it has them.
pub(super) fn assert_restores(fixture: &Path, options: &Options, original: &Books) {
    let ids = names_in(&Cluster::unpack(fixture).path("backup"));
    assert!(!ids.is_empty(), "{}: the backup is empty", fixture.display());
    for id in ids {
        let place = format!("{}, restored from {id}", fixture.display());
        let mut cluster = Cluster::unpack(fixture);
        let restored = restore(&mut cluster, &id).and_then(|()| read_and_retry(&cluster, options));
        let restored = restored.unwrap_or_else(|why| panic!("{place}: {why}\n{}", cluster.logs()));
        for (name, Book { entries, balances }) in restored {
            let original = &original[&name];
            assert_eq!(Some(entries.as_slice()), original.entries.get(..entries.len()), "{place}: {name}");
            if entries.len() == original.entries.len() {
                assert_eq!(balances, original.balances, "{place}: {name}");
            }
        }
    }
}

fn restore(cluster: &mut Cluster, id: &str) -> Result<(), String> {
    const STORE: &str = "--from backup --key-file backup.key";
    cluster.lose();
    let names: Vec<String> = cluster.topology.nodes.iter().map(|node| node.name.clone()).collect();
    // A cluster that a restored one has superseded must open, too.
    let anyway = "--anyway=other-history --reason test";
    let plan =
        format!("restore plan {STORE} --cluster {id} --topology topology.toml --out new-plan.json {anyway}");
    let run =
        |name| format!("restore run new-plan.json --node {name} --data-dir {name} {STORE} --unencrypted");
    for line in std::iter::once(plan).chain(names.iter().map(run)) {
        let ended = cluster.run(&line).map_err(|why| format!("tercet {line}: {why}"))?;
        if ended.code != Some(0) {
            return Err(format!("tercet {line}: {ended:?}"));
        }
    }
    cluster.start(&names)
}
