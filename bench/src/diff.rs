//! `tercet-bench diff`: two runs side by side, the settings in which they differ, and which of their differences are more than noise.
//!
//! Invariant: only figures of the same name are compared, so of two runs of different length the common part remains.

mod cases;
mod figure;
mod read;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use tercet_proto::text;

use crate::progress::print;
use crate::report::table;
use crate::settings::Settings;
use figure::{Figure, Verdict};
use read::{Side, read};

const RULE: &str = "A difference counts if it is larger than 3 %, and than the spread of the seconds or rounds within both runs (20 % for what was \
                    measured once).";
const DISK_RULE: &str =
    "\"disk\" marks what the bare disk may explain, because it changed in the same direction and as much.";
/// Settings that change the work itself, so that a verdict says nothing about a build or a machine.
const WORK: [&str; 17] = [
    "accounts",
    "wallets",
    "brief-receipts",
    "channels",
    "class",
    "groups",
    "hot",
    "in-process",
    "journals",
    "link-delays",
    "load",
    "local-reads",
    "no-combining",
    "payload",
    "reads",
    "tls",
    "unary",
];

/// Arguments of `tercet-bench diff`.
#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    /// The report.json of `nvme`, or the output of `cluster --json` or `sweep --json`
    #[arg(value_name = "A.json")]
    before: PathBuf,
    /// The same of another run
    #[arg(value_name = "B.json")]
    after: PathBuf,
}

/// Prints the comparison.
pub(crate) fn run(args: &DiffArgs) -> Result<()> {
    let compared = compare(&read(&args.before)?, &read(&args.after)?)?;
    print(&format!("A: {}\nB: {}\n{compared}", args.before.display(), args.after.display()))
}

/// Compares two files. If one has several runs, each is compared with the other file's run of the same TLS setting.
fn compare(before: &[Side], after: &[Side]) -> Result<String> {
    if let ([a], [b]) = (before, after) {
        return compare_runs(a, b);
    }
    let mut parts = Vec::new();
    let (mut unmatched, mut left): (Vec<(&str, &Side)>, Vec<&Side>) = (Vec::new(), after.iter().collect());
    for a in before {
        match left.iter().position(|b| tls(b) == tls(a)) {
            Some(at) => parts.push(format!("with TLS {}:\n{}", tls(a), compare_runs(a, left.remove(at))?)),
            None => unmatched.push(("A", a)),
        }
    }
    ensure!(!parts.is_empty(), "the two files have no run with the same --tls");
    unmatched.extend(left.into_iter().map(|b| ("B", b)));
    parts.extend(
        unmatched.into_iter().map(|(file, side)| format!("only in {file}: the run with --tls {}", tls(side))),
    );
    Ok(parts.join("\n"))
}

fn tls(side: &Side) -> &str {
    side.settings.0.get("tls").map_or("off", String::as_str)
}

fn compare_runs(a: &Side, b: &Side) -> Result<String> {
    let (mut lines, is_other_work) = differences(&a.settings, &b.settings);
    let same =
        |figure: &Figure, side: &Side| side.figures.iter().find(|other| other.name == figure.name).cloned();
    let pairs = a.figures.iter().filter_map(|old| Some((old, same(old, b)?)));
    let pairs: Vec<_> =
        pairs.filter(|(old, new)| !old.is_fault || old.value > 0.0 || new.value > 0.0).collect();
    ensure!(!pairs.is_empty(), "the two runs have no figure in common\n{}", lines.join("\n"));
    let (mut rows, mut names_disk) = (table(&["", "A", "B", "B / A", ""]), false);
    for (old, new) in pairs {
        // Other work explains a difference at least as well as the disk does.
        let verdict =
            old.compared(&Figure { disk_us: new.disk_us.filter(|_| !is_other_work), ..new.clone() });
        names_disk |= verdict == Verdict::Disk;
        let said = match verdict {
            Verdict::Better if is_other_work => "better, other settings",
            Verdict::Worse if is_other_work => "WORSE, other settings",
            Verdict::Better => "better",
            Verdict::Worse => "WORSE",
            Verdict::Disk => "disk",
            Verdict::Noise => "noise",
        };
        let ratio = if old.value > 0.0 { format!("{:.2}", new.value / old.value) } else { "-".to_owned() };
        rows.add_row([text::shown(&old.name).into_owned(), old.shown(), new.shown(), ratio, said.to_owned()]);
    }
    lines.extend([rows.to_string(), RULE.to_owned()]);
    lines.extend(names_disk.then(|| DISK_RULE.to_owned()));
    lines.extend(lost(a.lost, b.lost));
    for (run, here, there) in [("A", a, b), ("B", b, a)] {
        lines.extend(here.remarks.iter().map(|remark| format!("{run}: {}", text::shown(remark))));
        let only = here.figures.iter().filter(|figure| same(figure, there).is_none());
        let only = only.filter(|figure| !figure.is_fault || figure.value > 0.0);
        let only: Vec<_> = only.map(|figure| text::shown(&figure.name)).collect();
        if !only.is_empty() {
            lines.push(format!("only in {run}:\n  {}", only.join("\n  ")));
        }
    }
    Ok(lines.join("\n"))
}

/// Lines that name each setting that differs, and whether one of them changes the work.
fn differences(a: &Settings, b: &Settings) -> (Vec<String>, bool) {
    let names: BTreeSet<&String> = a.0.keys().chain(b.0.keys()).collect();
    let both = names.iter().filter_map(|name| Some((name.as_str(), a.0.get(*name)?, b.0.get(*name)?)));
    let differing: Vec<_> = both.filter(|(_, a, b)| a != b).collect();
    let mut lines =
        Vec::from_iter((!differing.is_empty()).then(|| "these settings and conditions differ:".to_owned()));
    let line = |(name, a, b): &(&str, &String, &String)| {
        text::shown(&format!("  {name}: A {a}, B {b}")).into_owned()
    };
    lines.extend(differing.iter().map(line));
    for (run, here, there) in [("A", a, b), ("B", b, a)] {
        let mut only = here.clone();
        only.0.retain(|name, _| !there.0.contains_key(name));
        if !only.0.is_empty() {
            lines.push(
                text::shown(&format!("recorded only in {run}, so they may differ: {only}")).into_owned(),
            );
        }
    }
    (lines, differing.iter().any(|(name, _, _)| WORK.contains(name)))
}

/// The lost payments of both runs. They are no figure among others: one is too many, and no spread explains it.
fn lost(before: Option<usize>, after: Option<usize>) -> Option<String> {
    let shown = |lost: Option<usize>| lost.map_or("not measured".to_owned(), |lost| lost.to_string());
    before.or(after)?;
    Some(format!("acknowledged payments lost: A {}, B {}", shown(before), shown(after)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a run that lost payments looked like one that had only become slower, or better.
    #[test]
    fn lost_payments_are_told_beside_the_figures() {
        assert_eq!(lost(Some(0), Some(3)).unwrap(), "acknowledged payments lost: A 0, B 3");
        assert_eq!(lost(None, Some(3)).unwrap(), "acknowledged payments lost: A not measured, B 3");
        assert_eq!(lost(None, None), None);
    }
}
