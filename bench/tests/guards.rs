//! What `tercet-bench` refuses before it starts a node, and what `diff` says of recorded runs. No test here starts a node;
//! chaos/acceptance/harness/test_bench_guards.py has those that do.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

/// The output of release 0.3.0, which records neither settings nor conditions.
const TLS_ON_OFF: &str = include_str!("data/tls-on-off-0.3.0.json");
const LINK_DELAYS: &str = include_str!("data/link-delays-0.3.0.json");

/// Runs a command line in `dir`, where no `tercet` can be found. Returns its exit code and everything it printed.
fn bench(dir: &Path, line: &str) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tercet-bench"));
    let done = command
        .args(line.split(' '))
        .current_dir(dir)
        .env("TERCET_BIN", "missing")
        .output()
        .expect("the program starts");
    (done.status.code(), String::from_utf8([done.stdout, done.stderr].concat()).expect("text"))
}

#[test]
fn a_flag_that_would_have_no_effect_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    for (line, flag) in [
        ("cluster --link-delays --tls on", "--tls"),
        ("cluster --link-delays --tls on,off", "--tls"),
        ("cluster --link-delays --clients 8", "--clients"),
        ("cluster --link-delays --batch 1000", "--batch"),
        ("cluster --link-delays --batch-clients 2", "--batch-clients"),
        ("cluster --link-delays --entries 5", "--entries"),
        ("cluster --link-delays --channels 8", "--channels"),
        ("cluster --rate 100 --clients 8", "--clients"),
        ("cluster --rate 100 --batch 1000", "--batch"),
        ("cluster --rate 100 --batch-clients 2", "--batch-clients"),
        ("cluster --batch 0 --batch-clients 2", "--batch-clients"),
        ("cluster --entries 10", "--entries"),
        ("cluster --local-reads", "--local-reads"),
        ("cluster --accounts 1", "--accounts"),
        ("sweep --tls on,off", "--tls"),
        ("sweep --p99-limit-ms nan", "--p99-limit-ms"),
        ("clearing --tls on,off", "--tls"),
        ("overload --tls off,on", "--tls"),
        ("filters --tls on,off", "--tls"),
        ("filters --reads 100", "--reads"),
        ("compare --with batches --tls on,off", "--tls"),
        ("compare --with batches --ids random", "--ids"),
        ("compare --with-tercet old --batch 50", "--batch"),
        ("compare --with tigerbeetle --clients 8", "--clients"),
        ("compare --with tigerbeetle --payload 512", "--payload"),
        ("recover --local-reads", "--local-reads"),
        ("recover --only start --down b2", "--down"),
        ("recover --only start --clients 8", "--clients"),
        ("recover --only seed --repeats 3", "--repeats"),
        ("recover --only down --entries 10,20", "--entries"),
        ("recover --plot same --save same", "--save"),
        ("compare --with batches --with-tercet old --entries 50", "--entries"),
        ("switch --day 1000", "--day"),
        ("switch --parts seal --callers 8", "--callers"),
        ("switch --parts security --tls off", "--tls"),
        ("commands --tls on", "--tls"),
        ("commands --in-process", "--in-process"),
        ("commands --only imports", "--only"),
        ("age --only holds --days 2,4", "--days"),
        ("age --only days --payments 2,4", "--payments"),
    ] {
        let (code, said) = bench(dir.path(), line);
        assert!(code == Some(2) && said.contains(flag), "{line}: {code:?} {said}");
    }
}

/// Most of these are the command lines of `bench/figures.py`, `bench/pgo` and `.ci/release`.
#[test]
fn flags_that_agree_with_what_is_measured_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    for line in [
        "cluster --link-delays --seconds 1 --floor-seconds 0.1 --clients 1 --batch 0 --tls off --keep",
        "cluster --rate 100 --clients 0 --batch 0 --entries 10 --floor-seconds 0.001",
        "compare --with batches --rounds 1 --clients 4 --batch 20 --floor-seconds 0.001",
        "recover --entries 500,1000 --lone 50 --batch 50 --only start,archive --brief --repeats 3 --away 0.2",
        "recover --only seed --entries 20000 --away 1 --seconds 1 --warmup 0.5",
        "age --payments 2000,4000 --days 2,4",
        "commands --only import,backup-run --payments 100 --with-tercet old --rounds 2",
        "switch --parts payments,security,lookups,seal,timeouts --rounds 1 --seconds 1 --day 20000 --holds 2000",
    ] {
        let (code, said) = bench(dir.path(), line);
        assert!(code == Some(1) && said.contains("no `tercet` executable"), "{line}: {code:?} {said}");
    }
}

#[test]
fn a_users_file_is_refused_and_nothing_is_changed() {
    for (line, name) in [
        ("nvme --out . --dir data --tercet report.html", "report.html"),
        ("nvme --out . --dir data --tercet report.json", "report.json"),
        ("sweep --plot mine.svg", "mine.svg"),
        ("recover --plot mine.svg", "mine.svg"),
        ("recover --plot new.svg --save mine.json", "mine.json"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(name), "mine").unwrap();
        let (code, said) = bench(dir.path(), line);
        assert!(code == Some(1) && said.contains("was not written by tercet-bench"), "{line}: {said}");
        assert_eq!(fs::read_to_string(dir.path().join(name)).unwrap(), "mine", "{line}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "{line}");
    }
}

#[test]
fn nothing_is_written_into_the_data_directory_of_a_node() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("NODE"), "").unwrap();
    for line in [
        "cluster --floor-seconds 0.001",
        "log --sizes 512 --depths 1 --seconds 0.01",
        "failover --tercet NODE",
        "nvme --tercet NODE",
        "sweep --plot curve.svg",
        "recover --save run.json",
        "host --node a1 --dir new",
    ] {
        let (code, said) = bench(dir.path(), line);
        assert!(code == Some(2) && said.contains("the data directory of a node"), "{line}: {said}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "{line}");
    }
}

#[test]
fn host_creates_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (code, said) = bench(dir.path(), "host --node a1 --dir new/er --seconds 0.1");
    // On a nearly full disk it refuses to measure, but only after it has made the directory.
    assert!(code == Some(0) || said.contains("MiB free"), "{said}");
    assert_eq!(fs::read_dir(dir.path().join("new/er")).unwrap().count(), 0);
}

fn diff(a: &Value, b: &Value) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("a.json"), a.to_string()).expect("a writable directory");
    fs::write(dir.path().join("b.json"), b.to_string()).expect("a writable directory");
    let (code, said) = bench(dir.path(), "diff a.json b.json");
    assert_eq!(code, Some(0), "{said}");
    said
}

/// The recorded run without TLS, changed to ten seconds with these answers in each.
fn run_of(answers: [u32; 10]) -> Value {
    let mut run = serde_json::from_str::<Value>(TLS_ON_OFF).expect("JSON")[1].take();
    let second = |n| json!({"answered": n, "entries": n, "p50_us": 900.0, "p99_us": 2e3, "max_us": 3e3});
    run["seconds"] = json!(10.0);
    run["cases"][0]["seconds"] = answers.into_iter().map(second).collect();
    run["cases"][0]["entries_per_second"] = json!(f64::from(answers.iter().sum::<u32>()) / 10.0);
    run
}

fn verdict<'s>(said: &'s str, figure: &str) -> &'s str {
    let row = said.lines().find(|line| line.contains(figure)).expect(said);
    row.rsplit('┆').next().unwrap_or_default().trim_matches([' ', '│'])
}

#[test]
fn diff_names_every_setting_that_differs() {
    let (mut a, mut b) = (run_of([250; 10]), run_of([1_000; 10]));
    (a["payload_bytes"], a["class"], a["nodes"]) =
        (json!(16_000), json!("geo"), json!("five nodes (processes, TLS)"));
    (b["payload_bytes"], b["load"]) = (json!(0), json!("constant"));
    (a["settings"], b["settings"]) =
        (json!({"hot": "0", "groups": "1"}), json!({"hot": "50", "groups": "1"}));
    let said = diff(&a, &b);
    for line in [
        "payload: A 16000, B 0",
        "class: A geo, B city",
        "tls: A on, B off",
        "load: A realistic, B constant",
        "hot: A 0, B 50",
    ] {
        assert!(said.contains(line), "{line}: {said}");
    }
    assert_eq!(verdict(&said, "1 client, payments"), "better, other settings");
    assert!(!said.contains("groups") && !diff(&b, &b).contains("settings"), "{said}");
}

#[test]
fn diff_calls_an_outage_worse() {
    let said = diff(&run_of([1_000; 10]), &run_of([1_000, 1_000, 1_000, 0, 0, 0, 0, 500, 1_000, 1_000]));
    assert_eq!([verdict(&said, "1 client, payments"), verdict(&said, "1 client, outage")], ["WORSE"; 2]);
}

#[test]
fn diff_blames_the_disk_only_if_it_was_measured() {
    for (floor, expected) in
        [("one durable 4 KiB write", "disk"), ("round trip of a status call to the leader", "WORSE")]
    {
        let runs = [(1_000, 100.0), (360, 300.0)].map(|(answers, floor_us)| {
            let mut run = run_of([answers; 10]);
            (run["floors"][0]["name"], run["floors"][0]["latency"]["p50_us"]) =
                (json!(floor), json!(floor_us));
            run
        });
        assert_eq!(verdict(&diff(&runs[0], &runs[1]), "1 client, payments"), expected);
    }
}

#[test]
fn diff_reads_everything_that_cluster_writes() {
    let [both, delays] = [TLS_ON_OFF, LINK_DELAYS].map(|text| serde_json::from_str::<Value>(text).unwrap());
    let mut without_floor = both[1].clone();
    without_floor["cases"][0]["p50_over_floor"] = Value::Null;
    for (a, b, expected) in [
        (&delays, &delays, "1 client, class geo, p50"),
        (&delays, &both[1], "link-delays: A true, B false"),
        (&both, &json!([both[1], both[0]]), "with TLS off:"),
        (&both, &both[0], "only in A: the run with --tls off"),
        (&both[1], &without_floor, "1 client, p99"),
    ] {
        let said = diff(a, b);
        assert!(said.contains(expected) && !said.contains("tls: A"), "{expected}: {said}");
    }
}
