//! The clients in other languages decide by tables that are generated from `Reason`, and these must be up to date.

use std::path::Path;

use tercet_proto::reason::{Outcome, Reason, Retry};

const REGENERATE: &str = "TERCET_REGENERATE=1 cargo test --workspace --test client rules";

/// What a reason means for a call, as the constant of `Rule` in each client.
fn rule(reason: Reason) -> &'static str {
    match (reason.outcome(), reason.retry(), reason.settles_earlier_attempts()) {
        (Outcome::Unknown, Retry::SameRequest, false) => "UNKNOWN",
        (Outcome::Definite, Retry::SameRequest, false) => "REPEAT",
        (Outcome::Definite, Retry::Never | Retry::AfterFixing, false) => "FINAL",
        (Outcome::Definite, Retry::Never | Retry::AfterFixing, true) => "SETTLING",
        other => panic!("the clients have no rule for {reason}: {other:?}"),
    }
}

/// Compares the lines between the two marks in a client's source with one `row` for each reason, or replaces them.
fn check(file: &str, row: impl Fn(Reason) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(file);
    let source = std::fs::read_to_string(&path).unwrap();
    let lines: Vec<&str> = source.split_inclusive('\n').collect();
    let mark = |mark| lines.iter().position(|line| line.contains(mark)).unwrap();
    let (before, after) = (&lines[..=mark("BEGIN GENERATED")], &lines[mark("END GENERATED")..]);
    let wanted =
        before.concat() + &Reason::ALL.iter().copied().map(row).collect::<String>() + &after.concat();
    if std::env::var_os("TERCET_REGENERATE").is_some() {
        std::fs::write(&path, wanted).unwrap();
    } else {
        assert!(source == wanted, "{} does not agree with reason.rs. Run: {REGENERATE}", path.display());
    }
}

#[test]
fn java_has_every_reason_with_its_rule() {
    check("java/src/main/java/tercet/client/Reason.java", |reason| {
        format!("  {reason}(Rule.{}),\n", rule(reason))
    });
}

#[test]
fn python_has_every_reason_with_its_rule() {
    check("python/src/tercet/_reason.py", |reason| {
        format!("    {reason} = \"{reason}\", Rule.{}\n", rule(reason))
    });
}

#[test]
fn go_has_every_reason_with_its_rule() {
    check("go/tercet/reasons.go", |reason| format!("{reason} {}\n", rule(reason)));
}
