//! What `tercet-chaos` leaves of an earlier run and of the user's files, how it reports a skip, and what it does without a reader.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use tercet_chaos::results::{DATA, Results};

/// A directory with a scenario and an empty `out`.
fn setup(scenario: &str) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    put(&dir.path().join("x.toml"), &format!("name = 'x'\ndescription = ''\n{scenario}"));
    let out = dir.path().join("out");
    fs::create_dir(&out).expect("a writable directory");
    (dir, out)
}

fn put(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("a parent")).expect("a writable directory");
    fs::write(path, text).expect("a writable directory");
}

/// Runs a subcommand that cannot start a cluster: there is no `tercet`, and no tool is on the path.
fn attempt(dir: &Path, verb: &str, rest: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_tercet-chaos"))
        .args([verb, "--tercet", "/nonexistent/tercet", "--out", "out"])
        .args(rest)
        .current_dir(dir)
        .env("PATH", "/nonexistent")
        .output()
        .expect("tercet-chaos runs")
}

/// Every file below a directory, with its contents.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).expect("it is there").map(|entry| entry.expect("an entry").path());
    let below = |path: PathBuf| match path.is_dir() {
        true => contents(&path),
        false => BTreeMap::from([(path.clone(), fs::read(&path).expect("a readable file"))]),
    };
    paths.flat_map(below).collect()
}

/// Regression: the report of an earlier run stayed, and said PASS about a build whose run had failed. And `--out .` deleted `./data`,
/// where `tercet dev` keeps its ledger.
#[test]
fn a_run_that_fails_leaves_no_earlier_results_and_all_that_is_not_its_own() {
    let (dir, out) = setup("");
    let final_log = r#"{"type":"final","format":1,"journal":"chaos","replicas":["b1"]}"#;
    put(&out.join("final-payments-2026.jsonl"), final_log);
    put(&out.join("data/dev/ledger"), "the user's");
    let users = contents(&out);
    let earlier = Results::claim(&out, &[]).expect("a free directory");
    earlier.files().write("report.html", b"PASS").expect("a free name");
    put(&earlier.files().create_dir(DATA).expect("a free name").join("a1/data/NODE"), "");
    drop(earlier);
    let ran = attempt(dir.path(), "run", &["x.toml"]);
    let said = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.code() == Some(1) && said.contains("no `tercet` executable"), "{said}");
    assert_eq!(contents(&out), users);
}

#[test]
fn a_name_that_is_taken_is_refused_before_anything_changes() {
    let names = [
        "report.html",
        "report.json",
        "history.jsonl",
        "final.jsonl",
        "final-b1.jsonl",
        "nodes/a1.log",
        "nodes/c1.toml",
    ];
    let of_run = names.into_iter().chain(["tercet-chaos-data/notes"]).map(|name| ("run", name));
    for (verb, name) in of_run.chain(["adapter.log", "history.jsonl"].map(|name| ("clients", name))) {
        let (dir, out) = setup("");
        let earlier = Results::claim(&out, &[]).expect("a free directory");
        for name in ["report.html", "report.json"] {
            earlier.files().write(name, b"earlier").expect("a free name");
        }
        drop(earlier);
        put(&out.join(name), r#"{"the":"user's"}"#);
        let before = contents(&out);
        let ran = attempt(dir.path(), verb, if verb == "run" { &["x.toml"] } else { &["--", "true"] });
        let said = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.code() == Some(1) && said.contains("was not written by"), "{verb} {name}: {said}");
        assert_eq!(contents(&out), before, "{verb} {name}");
    }
}

#[test]
fn a_skip_is_a_failure_only_on_request() {
    let (dir, _) = setup("[cluster]\nloop_disk_mib = 320");
    for (arguments, code) in [(&["x.toml"][..], 0), (&["x.toml", "--fail-on-skip"], 1)] {
        let ran = attempt(dir.path(), "run", arguments);
        assert_eq!(ran.status.code(), Some(code), "{ran:?}");
        assert!(ran.stdout.starts_with(b"SKIPPED x: "), "{ran:?}");
    }
}

/// Regression: it panicked when its reader had gone, as in `tercet-chaos ... 2>&1 | head -3`.
#[test]
fn without_a_reader_the_exit_code_still_tells_the_verdict() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/histories");
    for (name, exit_code) in [("accepted/unknown-that-is-there", 0), ("rejected/phantom", 5), ("no/such", 1)]
    {
        let file = |kind: &str| data.join(format!("{name}.{kind}.jsonl"));
        let unread = || {
            let (reader, writer) = std::io::pipe().expect("a pipe");
            drop(reader);
            Stdio::from(writer)
        };
        let ran = Command::new(env!("CARGO_BIN_EXE_tercet-chaos"))
            .arg("check")
            .args([&file("history"), Path::new("--final"), &file("final")])
            .stdout(unread())
            .stderr(unread())
            .status()
            .expect("tercet-chaos runs");
        assert_eq!(ran.code(), Some(exit_code), "{name}");
    }
}
