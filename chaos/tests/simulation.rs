//! Equal seeds give equal simulations: in other processes, and under other load.

use std::path::Path;
use std::process::{Command, Output};

use tercet_chaos::sim::archive_plan::ArchivePlan;
use tercet_chaos::sim::counts::Counted;
use tercet_chaos::sim::fault::{Fault, FaultKind};
use tercet_chaos::sim::geo::{City, GeoPlan, TakeoverPlan};
use tercet_chaos::sim::plan::Plan;

/// Enough for crashes and cuts, short enough for a build without optimisation.
const FAULTY_MS: u64 = 6_000;

/// A seed's plan, shortened as a user would shorten it by hand.
fn short_plan(seed: u64, dir: &Path) -> std::path::PathBuf {
    let mut plan = Plan::of_seed(seed);
    plan.faulty_ms = FAULTY_MS;
    for fault in &mut plan.faults {
        // Ten times as many faults per second.
        fault.at_ms /= 10;
        fault.for_ms = fault.for_ms.min(1_500);
    }
    plan.faults.retain(|fault| fault.at_ms + fault.for_ms < FAULTY_MS);
    let file = dir.join(format!("{seed}.toml"));
    let text = plan.text().expect("a plan is TOML") + &plan.archive().text().expect("a plan is TOML");
    std::fs::write(&file, text).expect("a writable directory");
    file
}

fn replay(plan: &Path) -> Output {
    let done = Command::new(env!("CARGO_BIN_EXE_tercet-chaos")).arg("replay").arg(plan).output();
    done.expect("tercet-chaos runs")
}

#[test]
fn equal_plans_give_equal_hashes_in_processes_of_their_own() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut hashes = std::collections::BTreeSet::new();
    for seed in [1, 2, 5] {
        let plan = short_plan(seed, dir.path());
        // The second one shares its core with the third.
        let first = replay(&plan);
        let (second, third) = std::thread::scope(|threads| {
            let beside = threads.spawn(|| replay(&plan));
            (replay(&plan), beside.join().expect("no panic"))
        });
        let said = String::from_utf8_lossy(&first.stderr).into_owned();
        assert!(first.status.success(), "seed {seed}: {said}");
        assert_eq!(first.stdout, second.stdout, "seed {seed}");
        assert_eq!(first.stdout, third.stdout, "seed {seed}");
        let line = String::from_utf8(first.stdout).expect("text");
        assert_eq!(line.split_whitespace().nth(1).map(str::len), Some(64), "{line}");
        hashes.insert(line);
    }
    assert_eq!(hashes.len(), 3, "every seed goes its own way");
}

/// A new leader keeps its term while slow voters store their votes for it. This seed's episode loses zone a when every flush takes 500 ms.
#[test]
fn a_failover_on_slow_disks_meets_its_bound() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let plan = Plan { faults: Vec::new(), faulty_ms: 1_000, takeover: None, ..Plan::of_seed(880) };
    let file = dir.path().join("slow.toml");
    std::fs::write(&file, plan.text().expect("a plan is TOML")).expect("a writable directory");
    let ran = replay(&file);
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
}

#[test]
fn what_rot_takes_comes_back_from_the_other_nodes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut plan = Plan::of_seed(1);
    let rot = |(at_ms, node): (u64, &str)| Fault {
        at_ms,
        for_ms: 300,
        kind: FaultKind::Rot,
        shape: String::new(),
        nodes: vec![node.to_owned()],
        links: Vec::new(),
        amount: 3,
    };
    let whom = ["b1", "leader", "c1", "a2", "leader", "b2"];
    plan.faults = (1..).map(|turn| turn * 1_000).zip(whom).map(rot).collect();
    plan.faulty_ms = 8_000;
    let (file, trace) = (dir.path().join("rot.toml"), dir.path().join("trace"));
    std::fs::write(&file, plan.text().expect("a plan is TOML")).expect("a writable directory");
    let ran = Command::new(env!("CARGO_BIN_EXE_tercet-chaos"))
        .arg("replay")
        .arg(&file)
        .arg("--trace")
        .arg(&trace)
        .output()
        .expect("tercet-chaos runs");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let events = std::fs::read_to_string(&trace).expect("a trace");
    let count = |what: &str| events.lines().filter(|line| line.contains(what)).count();
    assert!(count(" quarantined: node ") >= 2, "rot takes something");
    assert!(count(" is repaired (") >= 2, "and repair gives it back");
}

#[test]
fn a_node_stays_down_until_its_last_fault_ends_and_only_a_trace_is_replaced() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (file, trace) = (dir.path().join("plan.toml"), dir.path().join("trace"));
    let plan = "seed = 1\nfaulty_ms = 2000\nclients = 1\nthink_ms = 500\ncore = ['a1', 'a2', 'b1']\nfaults = [\n\
        { at_ms = 100, for_ms = 1500, kind = 'kill', nodes = ['c1'] },\n\
        { at_ms = 200, for_ms = 100, kind = 'power-loss', nodes = ['c1'] }]";
    std::fs::write(&file, plan).expect("a writable directory");
    let traced = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tercet-chaos"));
        command.arg("replay").arg(&file).arg("--trace").arg(&trace).output().expect("tercet-chaos runs")
    };
    for taken in [trace.clone(), trace.with_extension("sim.jsonl")] {
        std::fs::write(&taken, "2026 notes\n").expect("a writable directory");
        assert_eq!(traced().status.code(), Some(1), "{}", taken.display());
        assert_eq!(std::fs::read_to_string(&taken).expect("it is there"), "2026 notes\n");
        std::fs::remove_file(&taken).expect("a writable directory");
        assert_eq!(std::fs::read_dir(dir.path()).expect("it is there").count(), 1, "only the plan");
    }
    for _ in 0..2 {
        let ran = traced();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    }
    let events = std::fs::read_to_string(&trace).expect("a trace");
    let time_of = |what: &str| {
        let line = events
            .lines()
            .skip_while(|line| !line.contains("fault 1 begins"))
            .find(|line| line.contains(what));
        line.and_then(|line| line.split(' ').next()?.parse::<u64>().ok()).expect(what)
    };
    assert!(time_of("c1 finds") - time_of("c1 is killed") >= 1_500_000);
}

/// No fault made a write or fdatasync fail under a running node, so nothing showed what a cluster does then (G9).
#[test]
fn a_leader_whose_disk_fails_stops_and_others_go_on() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut plan = Plan { takeover: None, ..Plan::of_seed(1) };
    let fails = |(at_ms, kind): (u64, FaultKind)| Fault {
        at_ms,
        for_ms: 1_500,
        kind,
        shape: String::new(),
        nodes: vec!["leader".to_owned()],
        links: Vec::new(),
        amount: 100,
    };
    let kinds = [FaultKind::WriteFails, FaultKind::SyncFails, FaultKind::WriteFails, FaultKind::SyncFails];
    plan.faults = (0..).map(|turn| 1_000 + turn * 2_000).zip(kinds).map(fails).collect();
    plan.faulty_ms = 10_000;
    let (file, trace) = (dir.path().join("fails.toml"), dir.path().join("trace"));
    std::fs::write(&file, plan.text().expect("a plan is TOML")).expect("a writable directory");
    let ran = Command::new(env!("CARGO_BIN_EXE_tercet-chaos"))
        .arg("replay")
        .arg(&file)
        .arg("--trace")
        .arg(&trace)
        .output()
        .expect("tercet-chaos runs");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let events = std::fs::read_to_string(&trace).expect("a trace");
    for failed in ["write", "fdatasync"] {
        let is_end = |line: &&str| line.contains(" stops: ") && line.contains(failed);
        assert!(events.lines().filter(is_end).count() >= 2, "the leader stops when its {failed} fails");
    }
    for ended in events.split(" is killed, Tears").skip(1) {
        let (meanwhile, _) = ended.split_once(" is over").expect("the fault ends");
        assert!(meanwhile.contains("a client hears Appended"), "another node leads");
    }
}

/// The run passes only if the clearing client has settled and sealed everything in the end, and the checker agrees with all of it.
#[test]
fn a_settlement_and_a_seal_that_a_takeover_loses_are_repeated() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let takeover = TakeoverPlan {
        city: City::Dead,
        after_ms: 500,
        lag_ms: 0,
        unmapped: true,
        race: false,
        kills: Vec::new(),
        rejoin: None,
    };
    let (faults, takeover) = (Vec::new(), Some(takeover));
    let plan = Plan { faulty_ms: 8_000, geo_percent: 0, faults, takeover, ..Plan::of_seed(16) };
    let trace = dir.path().join("trace");
    let outcome = tercet_chaos::sim::run(&plan, Some(&trace)).expect("it runs");
    assert_eq!(outcome.violations, [""; 0]);
    let events = std::fs::read_to_string(&trace).expect("a trace");
    let tally = events.lines().last().expect("the last event");
    assert!(tally.contains(" takeovers lost ") && !tally.contains(" 0 "), "{tally}");
}

/// A cluster is raised under load. Then a unit and a table rot, a node ends within a step, and one comes back without its index.
#[test]
fn a_run_reaches_every_path_of_the_archive() {
    let archive = r#"
[archive]
unit_bytes = 2048
block_bytes = 512
checkpoint_bytes = 4096
raise_at_ms = 2000
lead_without_units = true
faults = [
    { at_ms = 3000, for_ms = 1500, kind = "power-loss-at-step", nodes = ["a2"], path = "archive", amount = 5 },
    { at_ms = 4000, for_ms = 0, kind = "file-rot", nodes = ["b1"], path = "archive/0/0-", amount = 1 },
    { at_ms = 4500, for_ms = 0, kind = "file-lost", nodes = ["b2"], path = "tables", amount = 1 },
    { at_ms = 5000, for_ms = 500, kind = "away-without-index", nodes = ["c1"] },
]"#;
    let archive = ArchivePlan::parse(archive).expect("a plan");
    let (faults, geo) = (Vec::new(), GeoPlan::default());
    let core = ["a1", "a2", "b1"].map(String::from).into();
    let plan = Plan {
        faulty_ms: 7_000,
        clients: 3,
        think_ms: 100,
        groups: 1,
        core,
        geo,
        faults,
        takeover: None,
        ..Plan::of_seed(1)
    };
    let (outcome, counts) = tercet_chaos::sim::run_with_archive(&plan, &archive, None).expect("it runs");
    assert_eq!(outcome.violations, [""; 0]);
    use Counted::{Copy, Crash, Damage, Merge, Purge, Repair, Table, Unit};
    for what in [Unit, Purge, Table, Merge, Copy, Crash, Damage, Repair] {
        assert!(counts.of(what) > 0, "{what:?}: {counts}");
    }
}

#[test]
fn a_plan_that_is_none_is_refused() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("plan.toml");
    for (change, named) in [
        (("nodes = [", "nodes = [\"z9\", "), "z9"),
        (("seed =", "sead ="), "sead"),
        (("core = [", "core = [\"q\","), "q"),
    ] {
        let text = Plan::of_seed(3).text().expect("a plan is TOML").replace(change.0, change.1);
        std::fs::write(&file, text).expect("a writable directory");
        let refused = replay(&file);
        assert_eq!(refused.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&refused.stderr).contains(named), "{named}");
    }
}
