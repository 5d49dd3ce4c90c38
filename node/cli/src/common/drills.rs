//! The checks and reports of drills for a terminal and for the console, and the exit codes of their errors.

use jiff::Timestamp;
use tercet_drills::Error;
use tercet_drills::checks::Check;
use tercet_drills::external::{IS_EXTERNAL, Witnessed};
use tercet_drills::files::{self, JOURNAL, read};
use tercet_drills::leadership::Leadership;
use tercet_drills::report::{Report, StepReport};
use tercet_drills::restore::RestoreReport;
use tercet_drills::span::duration;
use tercet_proto::client::Client;

use crate::common::exit::Failure;
use crate::common::output::{Column, counted, printable, table};

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Cluster(cause) => cause.into(),
            Error::NotRecorded(cause) => {
                Self::from(cause).while_doing("the report is written, but its digest is not in the cluster")
            }
            Error::UnreadablePlan { path, error } => Self::unreadable(&path, &error),
            Error::InvalidPlan { .. } | Error::InvalidStep(_) | Error::ProbeHoldsPayments(_) => {
                Self::input(error.to_string())
            }
            Error::ReportExists(_) => Self::input(format!("--out: {error}; name another folder")),
            Error::Probe(_) | Error::Write { .. } | Error::Json(_) | Error::NoReport(_) => {
                Self::failed(error.to_string())
            }
        }
    }
}

/// Appends the digest of a report to the cluster's journal of drills. Returns where it is, in words.
///
/// # Errors
/// The cluster does not take it.
pub(crate) async fn record(client: &Client, json: &[u8], begun: Timestamp) -> Result<String, Failure> {
    Ok(format!("its digest is entry {} of {JOURNAL}", files::record(client, json, begun).await?))
}

/// What the console shows of a report. None: the bytes are no report.
pub(crate) fn summarise(json: &[u8]) -> Option<tercet_console::Drill> {
    let (summary, begun, target_ms) = read(json).ok()?;
    let begun: Timestamp = begun.parse().ok()?;
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    let whole = |ms: f64| ms.round() as u64;
    let verdict = match RestoreReport::from_json(json) {
        Some(report) => report.not_tested.qualify(summary.verdict),
        None => Report::from_json(json).map_or(summary.verdict, |report| report.qualified_verdict()),
    };
    Some(tercet_console::Drill {
        begun_us: begun.as_second().saturating_mul(1_000_000),
        recovery_ms: summary.rto_ms.map(whole),
        target_ms: target_ms.map(whole),
        missing: summary.missing,
        id: summary.drill,
        verdict,
    })
}

/// A table of checks.
pub(crate) fn describe_checks(checks: &[Check]) -> String {
    let columns = ["", "check", "found", "why it matters", "how to mend it"].map(Column::Text);
    let row = |check: &Check| {
        let (Ok(found) | Err(found)) = &check.found;
        let (is_fine, mend) = if check.is_fine() { ("ok", "") } else { ("NO", check.mend) };
        [is_fine, &check.what, found, check.why, mend].map(str::to_owned).to_vec()
    };
    table(&columns, &checks.iter().map(row).collect::<Vec<_>>())
}

/// The steps and the verdict, for a terminal.
pub(crate) fn describe_report(report: &Report) -> String {
    let columns = [Column::Text("step"), Column::Number("longest wait of a client"), Column::Text("leader")];
    let row = |step: &StepReport| {
        let waited = step.rto_ms.map_or("not served".into(), |ms| format!("{ms:.0} ms"));
        let leader = step.leadership.as_ref().map(Leadership::to_string).unwrap_or_default();
        vec![step.what.clone(), waited, leader]
    };
    let mut text = String::new();
    if !report.steps.is_empty() {
        text = table(&columns, &report.steps.iter().map(row).collect::<Vec<_>>()) + "\n";
    }
    for (step, seen) in report.externals() {
        text += &format!("\n{}\n{IS_EXTERNAL}\n{}\n", printable(&step.what), describe_witnessed(seen));
    }
    text + &report.conclusion()
}

fn describe_witnessed(seen: &Witnessed) -> String {
    let shown = |names: &[&'static str], rows: Vec<Vec<String>>| {
        let column = |(at, name)| if at == 0 { Column::Text(name) } else { Column::Number(name) };
        let columns: Vec<Column> = names.iter().copied().enumerate().map(column).collect();
        if rows.is_empty() { String::new() } else { table(&columns, &rows) + "\n" }
    };
    shown(&Witnessed::STAGES, seen.stage_rows()) + &shown(&Witnessed::LATENCY, seen.latency_rows())
}

/// The steps, the figures and the verdict, for a terminal.
pub(crate) fn describe_restore(report: &RestoreReport) -> String {
    let rows: Vec<_> =
        report.steps.iter().map(|step| vec![step.what.clone(), duration(step.lasts_ms)]).collect();
    let [rto, rpo] = [report.rto_ms, report.rpo_ms].map(|ms| ms.map_or("unknown".into(), duration));
    let missing = report.missing.map_or_else(
        || "; the loss was not measured against the cluster".to_owned(),
        |count| format!("; the cluster had {}", counted(count, "more entry", "more entries")),
    );
    let unreadable = report.unreadable.map_or_else(String::new, |count| {
        format!("\nPARTIAL: {} lost in a hole of the log", counted(count, "entry is", "entries are"))
    });
    let not_tested: String = report.not_tested.sentences().map(|line| line + "\n").collect();
    format!(
        "the backup of cluster {} in {}\n{}\nRTO: {rto}, until one node's directory was ready\nRPO: {rpo}, the age of the newest point{}{unreadable}\n{not_tested}drill {}: {}",
        report.cluster_id,
        printable(&report.backup),
        table(&[Column::Text("step"), Column::Number("time")], &rows),
        missing,
        report.id,
        printable(&report.verdict)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_console_lists_and_shows_the_report() {
        let mut report = RestoreReport::begin(Timestamp::UNIX_EPOCH);
        (report.rto_ms, report.targets.rto_ms) = (Some(2_000.0), Some(3_000.0));
        report.conclude(&[Check { what: "chains".into(), found: Err("<b>".into()), why: "", mend: "" }]);
        let json = serde_json::to_vec(&report).expect("JSON");
        let listed = summarise(&json).expect("a report");
        assert_eq!((listed.id, listed.recovery_ms, listed.target_ms), (report.id, Some(2_000), Some(3_000)));
        let page = files::render(&json).expect("a page");
        assert!(page.contains("failed: &lt;b&gt;") && !page.contains("<b>"), "{page}");
    }
}
