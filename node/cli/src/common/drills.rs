//! The plans and reports of drills, which `drill` and `restore drill` write and the console shows.

pub(crate) mod external;
pub(crate) mod leadership;
pub(crate) mod page;
pub(crate) mod people;
pub(crate) mod plan;
pub(crate) mod report;
pub(crate) mod restore;
pub(crate) mod salvage;
mod span;
mod untested;
mod zone;

use std::path::Path;

use tercet_base::durable::{self, Access};
use tercet_proto::canonical::sha256;
use tercet_proto::client::Client;
use time::OffsetDateTime;

use self::report::{Report, Summary};
use self::restore::RestoreReport;
use crate::common::exit::Failure;
use crate::common::output::hex;

/// The journal with the digests of all reports.
pub(crate) const JOURNAL: &str = "_drills";

/// What the console shows of a report. None: the bytes are no report.
pub(crate) fn summarise(json: &[u8]) -> Option<tercet_console::Drill> {
    let (summary, begun, target_ms) = read(json).ok()?;
    let begun = OffsetDateTime::parse(&begun, &time::format_description::well_known::Rfc3339).ok()?;
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    let whole = |ms: f64| ms.round() as u64;
    let verdict = match RestoreReport::from_json(json) {
        Some(report) => report.not_tested.qualify(summary.verdict),
        None => Report::from_json(json).map_or(summary.verdict, |report| report.qualified_verdict()),
    };
    Some(tercet_console::Drill {
        begun_us: begun.unix_timestamp().saturating_mul(1_000_000),
        recovery_ms: summary.rto_ms.map(whole),
        target_ms: target_ms.map(whole),
        missing: summary.missing,
        id: summary.drill,
        verdict,
    })
}

/// The summary of a report of either kind, when its drill began, and the target for its recovery time.
pub(crate) fn read(json: &[u8]) -> Result<(Summary, String, Option<f64>), String> {
    if let Some(report) = RestoreReport::from_json(json) {
        return Ok((report.summary(json), report.begun, report.targets.rto_ms));
    }
    let report = Report::from_json(json)?;
    Ok((Summary::of(&report, json), report.begun, Some(report.targets.rto.0.as_secs_f64() * 1e3)))
}

/// The page of a report. None: the bytes are no report.
pub(crate) fn render(json: &[u8]) -> Option<String> {
    let restore = RestoreReport::from_json(json).map(|report| report.page());
    restore.or_else(|| Report::from_json(json).ok().as_ref().map(page::of))
}

/// Writes the report of a restore drill and its page. Returns the report's bytes.
///
/// # Errors
/// A file cannot be written.
pub(crate) fn write_restore(out: &Path, report: &mut RestoreReport) -> Result<Vec<u8>, Failure> {
    report.page_sha256 = Some(write_page(out, &report.page())?);
    let json = serde_json::to_vec_pretty(report).map_err(|error| Failure::failed(error.to_string()))?;
    write(out, "report.json", &json)?;
    Ok(json)
}

/// Writes report.html, and returns its digest for report.json.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn write_page(out: &Path, page: &str) -> Result<String, Failure> {
    write(out, "report.html", page.as_bytes())?;
    Ok(hex(&sha256(page.as_bytes())))
}

/// Appends the digest of a report to the cluster's journal of drills. Returns where it is, in words.
///
/// # Errors
/// The cluster does not take it.
pub(crate) async fn record(client: &Client, json: &[u8], begun: OffsetDateTime) -> Result<String, Failure> {
    let (summary, ..) = read(json).map_err(Failure::failed)?;
    let recorded = client.record_drill(summary.to_request(begun)?).await.map_err(|error| {
        Failure::from(error).while_doing("the report is written, but its digest is not in the cluster")
    })?;
    Ok(format!("its digest is entry {} of {JOURNAL}", recorded.receipt.map_or(0, |receipt| receipt.seq)))
}

/// Makes the directory for a report. Before the drill: afterwards it would be too late to find out that there is no place for it.
pub(crate) fn make_place(dir: &Path) -> Result<(), Failure> {
    durable::make_dirs(dir, Access::Ordinary)
        .map_err(|error| Failure::failed(format!("{}: {error}", dir.display())))?;
    if dir.join("report.json").exists() {
        return Err(Failure::input(format!(
            "--out: {} holds a report already; name another folder",
            dir.display()
        )));
    }
    Ok(())
}

pub(crate) fn write(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), Failure> {
    let path = dir.join(name);
    durable::write(&path, bytes).map_err(|error| Failure::failed(format!("{}: {error}", path.display())))
}
