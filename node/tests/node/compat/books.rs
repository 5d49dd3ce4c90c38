//! Reads all journals of a running cluster and sends every entry again. That covers the keys and backups that a transcript leaves out.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::Value;

use super::cluster::{Cluster, json_values, retry};

/// What a receipt has in common with its stored entry.
const OF_RECEIPT: [&str; 6] = ["seq", "entryHash", "chainHash", "contentHash", "recordedAtUs", "refused"];

/// The callers' journals, by name.
pub(super) type Books = BTreeMap<String, Book>;

pub(super) struct Book {
    entries: Vec<Value>,
    balances: Vec<Value>,
}

/// Reads every journal, and fails unless a retry of each key gets the receipt of its stored entry. `flags` go to every command.
pub(super) fn read_and_retry(cluster: &Cluster, flags: &str) -> Result<Books, String> {
    let ask = |line: String, code: i32| {
        retry(|| match cluster.run(&format!("{line} {flags}"))? {
            ended if ended.code == Some(code) => json_values(&ended.stdout),
            ended => Err(format!("tercet {line}: not {code}, but {ended:?}")),
        })
    };
    let mut books = Books::new();
    for journal in ask("journal list --json".into(), 0)? {
        let name = journal["name"].as_str().expect("a name");
        if name.starts_with('_') {
            continue;
        }
        // A listing may lag behind an election, and a read does not.
        let entries = ask(format!("read --journal {name}"), 0)?;
        let lines: String = entries.iter().map(|stored| format!("{}\n", stored["entry"])).collect();
        fs::write(cluster.path("retried.ndjson"), lines).expect("the entries are saved");
        let code = if entries.iter().any(|stored| stored.get("refused").is_some()) { 6 } else { 0 };
        let append = "append --file retried.ndjson --batch 1 --record-refusals --json";
        let receipts = ask(format!("{append} --journal {name}"), code)?;
        if entries.is_empty() || receipts.len() != entries.len() {
            return Err(format!("{name} has {} entries, and {} receipts", entries.len(), receipts.len()));
        }
        for (stored, receipt) in entries.iter().zip(&receipts) {
            if receipt["replayed"] != true || OF_RECEIPT.iter().any(|field| receipt[field] != stored[field]) {
                return Err(format!("{name}: a retry of {stored} gets {receipt}"));
            }
        }
        let balances = ask(format!("balance --journal {name} --json"), 0)?;
        books.insert(name.into(), Book { entries, balances });
    }
    if books.is_empty() { Err("there is no journal".into()) } else { Ok(books) }
}

/// Restores a fixture's backup and starts it. Its journals must be those of the `original` directories, as far as the backup has them.
pub(super) fn assert_restores(fixture: &Path, original: &Books) {
    let mut cluster = Cluster::unpack(fixture);
    let restored = restore(&mut cluster).and_then(|()| read_and_retry(&cluster, ""));
    let restored = restored.unwrap_or_else(|why| panic!("{}: {why}\n{}", fixture.display(), cluster.logs()));
    for (name, Book { entries, balances }) in restored {
        let (place, original) = (format!("{}, restored {name}", fixture.display()), &original[&name]);
        assert_eq!(Some(entries.as_slice()), original.entries.get(..entries.len()), "{place}");
        if entries.len() == original.entries.len() {
            assert_eq!(balances, original.balances, "{place}");
        }
    }
}

fn restore(cluster: &mut Cluster) -> Result<(), String> {
    const STORE: &str = "--from backup --key-file backup.key";
    cluster.lose();
    let names: Vec<String> = cluster.topology.nodes.iter().map(|node| node.name.clone()).collect();
    let plan = format!("restore plan {STORE} --topology topology.toml --out new-plan.json");
    let run = |name| format!("restore run new-plan.json --node {name} --data-dir {name} {STORE}");
    for line in std::iter::once(plan).chain(names.iter().map(run)) {
        let ended = cluster.run(&line)?;
        if ended.code != Some(0) {
            return Err(format!("tercet {line}: {ended:?}"));
        }
    }
    cluster.start(&names)
}
