//! The table of cases. A scene is a row of steps on one journal.
//!
//! Invariant: a step that later steps build on is marked `needed`, so that any case can be measured alone.

use super::clients::{Language, Load};
use Amount::{AtLeastEach, Each, Exactly};
use Check::{Field, NewEntries, Printed, Written};

pub(super) struct Scene {
    /// The scene gets `--payments` divided by this.
    pub(super) divisor: usize,
    steps: &'static [Step],
}

pub(super) struct Step {
    /// The name of the case. It is empty if the step only prepares others.
    pub(super) name: &'static str,
    pub(super) work: Work,
    pub(super) checks: &'static [Check],
    pub(super) is_needed: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    /// The words of a command. `@NAME` is an input of [`super::inputs`], and `{hash}` the day hash that `day-seal` has printed.
    Tercet(&'static str),
    Client(Load),
    /// The first bank's statement, by the Rust client in this process.
    GrpcStatement,
    /// Books the payments in batches, without a file.
    Fill,
    /// Kills the nodes, moves their directories to `old`, and starts a cluster from the backup.
    Restore,
}

/// Something that is counted after a step.
#[derive(Debug)]
pub(super) enum Check {
    /// By how many entries the journal has grown.
    NewEntries(Amount),
    /// How often standard output has this text.
    Printed(&'static str, Amount),
    /// How often the files at or below a path have this text.
    Written(&'static str, &'static str, Amount),
    /// A number in the JSON that is printed, by its pointer.
    Field(&'static str, Amount),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Amount {
    /// One for each payment.
    Each,
    /// The same, where declarations and notes count, too.
    AtLeastEach,
    Exactly(usize),
}

const fn step(name: &'static str, work: Work, checks: &'static [Check]) -> Step {
    Step { name, work, checks, is_needed: false }
}

const fn case(name: &'static str, words: &'static str, checks: &'static [Check]) -> Step {
    step(name, Work::Tercet(words), checks)
}

const fn client(name: &'static str, language: Language, callers: usize, entries: usize) -> Step {
    step(name, Work::Client(Load { language, callers, entries }), &[])
}

const fn needed(step: Step) -> Step {
    Step { is_needed: true, ..step }
}

const fn prepare(words: &'static str) -> Step {
    needed(case("", words, &[]))
}

const ACCEPTED: &str = "<TxSts>ACSP<";
const PAYMENT: &str = r#""kind":"PAYMENT""#;
const DELIVER: &str = "deliver --out outbox --begin --json";
const DELIVERED: &[Check] = &[Field("/payments", Each), Written("outbox", "<CdtTrfTxInf>", Each)];
const CUT: Step = prepare("day cut --closing 2026-01-05 --next 2026-01-06");
const KEY: Step = prepare("keys new backup.key");
const BACKUP: &str = "backup run --to store --key-file backup.key --once";
const FILL: Step = needed(step("", Work::Fill, &[NewEntries(Each)]));

#[rustfmt::skip]
pub(super) const SCENES: &[Scene] = &[
    // A clearing day of pacs.008 among all banks.
    Scene { divisor: 1, steps: &[
        case("import-check", "import @pacs008 --check", &[]),
        needed(case("import", "import @pacs008 --any-sender --answers answers", &[NewEntries(AtLeastEach), Written("answers", ACCEPTED, Each)])),
        case("import-again", "import @pacs008 --any-sender --answers again", &[NewEntries(Exactly(0)), Written("again", ACCEPTED, Each)]),
        case("deliver", DELIVER, DELIVERED),
        case("read", "read", &[Printed(PAYMENT, Each)]),
        case("export", "export --out lake --json", &[Field("/entries", AtLeastEach)]),
        case("verify", "verify --json", &[Printed(r#""result":"ok""#, Exactly(5)), Field("/detail/seq", AtLeastEach)]),
        CUT,
        needed(case("settle-prepare", "settle prepare 1 --out rtgs --json", &[Printed(r#""stage":"PREPARED""#, Exactly(1))])),
        needed(case("settle-final", "settle final 1 --reference RTGS-1 --out notices --json", &[Printed(r#""stage":"FINAL""#, Exactly(1))])),
        case("settle-check", "settle check", &[]),
        needed(case("day-seal", "day seal 2026-01-05 --close-late --json", &[Printed(r#""different":[]"#, Exactly(1))])),
        case("find", "find T7 --json", &[Printed(PAYMENT, Exactly(1))]),
        case("statement-short", "statement BANK00500 --to 2026-01-05 --json", &[Printed(PAYMENT, Exactly(10))]),
        case("prove", "prove --seq 510 --out proof.json", &[]),
        needed(case("pack-make", "pack make 2026-01-05 --out pack --json", &[Field("/entries", AtLeastEach)])),
        case("pack-verify", "pack verify pack --expect {hash} --json", &[Field("/entries", AtLeastEach)]),
    ] },
    // The first bank takes part in every payment, as in the next two scenes.
    Scene { divisor: 1, steps: &[
        needed(case("append", "append --file @payments", &[NewEntries(Each)])),
        case("statement-table", "statement BANK00000", &[Printed(" PAYMENT ", Each)]),
        case("statement-json", "statement BANK00000 --json", &[Printed(PAYMENT, Each)]),
        step("statement-grpc", Work::GrpcStatement, &[]),
        needed(case("statement-camt053", "statement BANK00000 --out statement.xml", &[Written("statement.xml", "<Ntry>", Each)])),
        case("reconcile", "reconcile BANK00000 statement.xml --json", &[Field("/matched", Each)]),
        needed(case("statement-csv", "statement BANK00000 --out statement.csv", &[Written("statement.csv", ",PAYMENT,", Each)])),
        case("reconcile-csv", "reconcile BANK00000 statement.csv --json", &[Field("/matched", Each)]),
    ] },
    Scene { divisor: 4, steps: &[
        needed(case("append-holds", "append --file @holds --json", &[NewEntries(Each)])),
        case("hold-list", "hold list --json", &[Printed("\n", Each)]),
        needed(case("append-posts", "append --file @posts", &[NewEntries(Each)])),
        case("statement-holds", "statement BANK00000 --csv", &[Printed(",POST,", Each)]),
        case("deliver-holds", DELIVER, &[Field("/payments", Each)]),
    ] },
    Scene { divisor: 10, steps: &[
        prepare("account declare FEES --role position --participant FEES --fees"),
        needed(case("append-fees", "append --file @fees", &[NewEntries(Each)])),
        case("statement-fees", "statement BANK00000 --csv", &[Printed(",PAYMENT,", Each)]),
        step("statement-fees-grpc", Work::GrpcStatement, &[]),
        case("deliver-fees", DELIVER, &[Field("/payments", Each)]),
    ] },
    Scene { divisor: 10, steps: &[
        prepare("import @pacs008 --any-sender"),
        prepare(DELIVER),
        needed(case("import-returns", "import @pacs004 --any-sender --answers answers", &[NewEntries(AtLeastEach), Written("answers", ACCEPTED, Each)])),
        case("deliver-returns", "deliver --out outbox --json", &[Field("/reversals", Each), Written("outbox", "<TxInf>", Each)]),
    ] },
    // Each wallet gets one payment from another bank.
    Scene { divisor: 10, steps: &[
        prepare("account declare pool --role transit --participant BANK00000"),
        needed(case("declare-wallets", "append --file @wallets", &[NewEntries(Each)])),
        needed(case("append-wallets", "append --file @top-ups", &[NewEntries(Each)])),
        case("account-list", "account list --json", &[Printed(r#""role":"CUSTOMER""#, Each)]),
        case("balance", "balance", &[Printed("wallet-", Each)]),
        case("deliver-wallets", DELIVER, &[Field("/payments", Each)]),
        CUT,
        needed(case("day-seal-wallets", "day seal 2026-01-05 --close-late --anyway=unsettled --reason benchmark", &[])),
        case("pack-make-wallets", "pack make 2026-01-05 --out pack --json", &[Field("/entries", AtLeastEach)]),
    ] },
    Scene { divisor: 10, steps: &[
        case("import-small-files", "import @small --any-sender --answers answers", &[NewEntries(AtLeastEach), Written("answers", ACCEPTED, Each)]),
    ] },
    Scene { divisor: 4, steps: &[
        case("import-csv", "import @csv --any-sender --answers answers", &[NewEntries(AtLeastEach), Written("answers", "ACSP", Each)]),
    ] },
    Scene { divisor: 1, steps: &[
        FILL,
        KEY,
        needed(case("backup-run", BACKUP, &[])),
        case("backup-verify", "backup verify --from store --key-file backup.key --offline", &[]),
        case("backup-verify-deep", "backup verify --from store --key-file backup.key --offline --deep --json", &[Field("/clusters/0/points/0/replayed/entries", AtLeastEach)]),
        needed(case("restore-plan", "restore plan --from store --key-file backup.key --topology new.toml --quick", &[])),
        needed(case("restore-run", "restore run plan.json --node a1 --data-dir restored --key-file backup.key --json", &[Field("/entries", AtLeastEach)])),
        case("archive-verify", "archive verify restored", &[]),
        case("inspect", "inspect restored --summary", &[]),
    ] },
    // The backup is older than all payments.
    Scene { divisor: 10, steps: &[
        KEY,
        prepare(BACKUP),
        FILL,
        needed(step("", Work::Restore, &[])),
        case("salvage", "salvage old", &[Printed(PAYMENT, Each)]),
        case("salvage-book", "salvage old --book --final --json", &[NewEntries(AtLeastEach), Field("/booked", Each)]),
    ] },
    Scene { divisor: 1, steps: &[
        client("rust-threads", Language::Rust, 64, 1),
        client("python-threads", Language::Python, 64, 1),
        client("java-threads", Language::Java, 64, 1),
        client("go-threads", Language::Go, 64, 1),
        client("rust-batches", Language::Rust, 1, 500),
        client("python-batches", Language::Python, 1, 500),
        client("java-batches", Language::Java, 1, 500),
        client("go-batches", Language::Go, 1, 500),
    ] },
];

/// The steps that are cases.
pub(super) fn all() -> impl Iterator<Item = &'static Step> {
    SCENES.iter().flat_map(|scene| scene.steps).filter(|step| !step.name.is_empty())
}

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    all().map(|step| step.name)
}

impl Scene {
    /// The wanted steps, and the needed ones before them.
    pub(super) fn steps_for(&self, wanted: &[&str]) -> Vec<&'static Step> {
        let end = self.steps.iter().rposition(|step| wanted.contains(&step.name)).map_or(0, |last| last + 1);
        self.steps[..end].iter().filter(|step| step.is_needed || wanted.contains(&step.name)).collect()
    }
}

impl Step {
    pub(super) fn title(&self) -> &'static str {
        if self.name.is_empty() { "a preparation" } else { self.name }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_runs_once_and_with_only_what_it_needs() {
        let chosen = |name| -> Vec<_> {
            SCENES.iter().flat_map(|scene| scene.steps_for(&[name])).map(|step| step.name).collect()
        };
        assert_eq!(chosen("reconcile"), ["append", "statement-camt053", "reconcile"]);
        for name in names() {
            assert_eq!(chosen(name).iter().filter(|other| **other == name).count(), 1, "{name}");
        }
    }
}
