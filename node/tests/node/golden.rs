//! A backup holds only the log, so every release must read old backups and replay them to the same tallies and chain hashes.
//!
//! `fixtures/golden/backup` is a real cluster's: with sessions, holds, a reversal, a settlement and a seal, a restore and a takeover. Its points
//! hold the tallies of the nodes that ran it, and `heads.json` their heads. `python chaos/acceptance trial_restore --golden DIR` records one.
//!
//! Invariant: these files are never recorded anew. A new level adds a history beside them.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

#[test]
fn the_golden_history_restores_to_the_same_tallies_and_chain_hashes() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/golden");
    let out = tempfile::tempdir().expect("a directory");
    let mut drill = Command::new(env!("CARGO_BIN_EXE_tercet"));
    drill
        .args(["restore", "drill", "--json", "--key-command", "printf %064d 1"])
        .env_remove("TERCET_ENDPOINT");
    let done = drill
        .arg("--from")
        .arg(golden.join("backup"))
        .arg("--out")
        .arg(out.path())
        .output()
        .expect("it runs");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));

    let report: Value = serde_json::from_slice(&done.stdout).expect("a report");
    let head = |journal: &Value| {
        (
            journal["name"].as_str().expect("a name").to_owned(),
            json!([journal["last_seq"], journal["chain_hash"]]),
        )
    };
    let restored: Value = report["journals"].as_array().expect("journals").iter().map(head).collect();
    let recorded = std::fs::read(golden.join("heads.json")).expect("the heads");
    assert_eq!(restored, serde_json::from_slice::<Value>(&recorded).expect("JSON"));
}
