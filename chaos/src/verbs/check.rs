//! `tercet-chaos check`: judges a history from a file.

use std::path::PathBuf;

use anyhow::Result;
use tercet_chaos::checker::{Checked, Judgement, check};
use tercet_chaos::history::{FinalLog, History};
use tercet_chaos::output::print;
use tercet_chaos::report::Verdict;

#[derive(clap::Args)]
pub(crate) struct CheckArgs {
    /// The history: clients' requests and the answers
    history: PathBuf,
    /// The final log; several times if replicas differ
    #[arg(long = "final", value_name = "LOG", required = true)]
    finals: Vec<PathBuf>,
    /// Print the judgement as JSON
    #[arg(long)]
    json: bool,
}

#[derive(serde::Serialize)]
struct Json<'a> {
    #[serde(flatten)]
    judgement: &'a Judgement,
    checked: &'a Checked,
}

pub(crate) fn check_files(args: &CheckArgs) -> Result<Verdict> {
    let history = History::load(&args.history)?;
    let finals = args.finals.iter().map(|path| FinalLog::load(path)).collect::<Result<Vec<_>, _>>()?;
    let judgement = check(&history, &finals);
    let checked = Checked::of(&history, &finals);
    if args.json {
        print(serde_json::to_string_pretty(&Json { judgement: &judgement, checked: &checked })?)?;
    } else {
        print(describe(&judgement, &checked))?;
    }
    Ok(if judgement.pass { Verdict::Pass } else { Verdict::Violation })
}

fn describe(judgement: &Judgement, checked: &Checked) -> String {
    let mut lines = Vec::new();
    for (name, counts) in [("appends", judgement.appends), ("reads", judgement.reads)] {
        lines.push(format!(
            "{name}: {} ok, {} refused, {} unknown",
            counts.ok, counts.refused, counts.unknown
        ));
    }
    lines.push(format!(
        "final log: {} entries; {} keys acknowledged, {} of them lost; {} unknown ones present, {} absent",
        judgement.final_entries,
        judgement.acknowledged_keys,
        judgement.lost,
        judgement.unknown_present,
        judgement.unknown_absent
    ));
    lines.push(format!("checked: {checked}"));
    lines.extend(judgement.violations.iter().map(|violation| format!("VIOLATED {violation}")));
    lines.push(format!("verdict: {}", if judgement.pass { "PASS" } else { "VIOLATION" }));
    lines.join("\n")
}
