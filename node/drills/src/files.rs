//! Writes and reads the reports of both kinds of drill, and records their digests in the cluster.

use std::path::Path;

use jiff::Timestamp;
use tercet_base::durable::{self, Access};
use tercet_base::hex::encode as hex;
use tercet_proto::canonical::sha256;
use tercet_proto::client::Client;

use crate::error::Error;
use crate::page;
use crate::report::{Report, Summary};
use crate::restore::RestoreReport;

/// The journal with the digests of all reports.
pub const JOURNAL: &str = "_drills";

/// The summary of a report of either kind, when its drill began, and the target for its recovery time.
pub fn read(json: &[u8]) -> Result<(Summary, String, Option<f64>), String> {
    if let Some(report) = RestoreReport::from_json(json) {
        return Ok((report.summary(json), report.begun, report.targets.rto_ms));
    }
    let report = Report::from_json(json)?;
    Ok((Summary::from_report(&report, json), report.begun, Some(report.targets.rto.0.as_secs_f64() * 1e3)))
}

/// The page of a report. None: the bytes are no report.
pub fn render(json: &[u8]) -> Option<String> {
    let restore = RestoreReport::from_json(json).map(|report| report.page());
    restore.or_else(|| Report::from_json(json).ok().as_ref().map(page::render))
}

/// Writes the report of a drill and its page. Returns the report's bytes.
///
/// # Errors
/// A file cannot be written.
pub fn write_report(out: &Path, report: &mut Report) -> Result<Vec<u8>, Error> {
    report.page_sha256 = Some(write_page(out, &page::render(report))?);
    let json = report.to_json()?;
    write(out, "report.json", &json)?;
    Ok(json)
}

/// Writes the report of a restore drill and its page. Returns the report's bytes.
///
/// # Errors
/// A file cannot be written.
pub fn write_restore(out: &Path, report: &mut RestoreReport) -> Result<Vec<u8>, Error> {
    report.page_sha256 = Some(write_page(out, &report.page())?);
    let json = serde_json::to_vec_pretty(report)?;
    write(out, "report.json", &json)?;
    Ok(json)
}

/// Writes report.html, and returns its digest for report.json.
///
/// # Errors
/// The file cannot be written.
fn write_page(out: &Path, page: &str) -> Result<String, Error> {
    write(out, "report.html", page.as_bytes())?;
    Ok(hex(&sha256(page.as_bytes())))
}

/// Appends the digest of a report to the cluster's journal of drills. Returns the seq of its entry.
///
/// # Errors
/// The cluster does not take it.
pub async fn record(client: &Client, json: &[u8], begun: Timestamp) -> Result<u64, Error> {
    let (summary, ..) = read(json).map_err(Error::NoReport)?;
    let recorded = client.record_drill(summary.to_request(begun)?).await.map_err(Error::NotRecorded)?;
    Ok(recorded.receipt.map_or(0, |receipt| receipt.seq))
}

/// Makes the directory for a report. Before the drill: afterwards it would be too late to find out that there is no place for it.
pub fn make_place(dir: &Path) -> Result<(), Error> {
    durable::make_dirs(dir, Access::Ordinary)
        .map_err(|error| Error::Write { path: dir.to_owned(), error })?;
    if dir.join("report.json").exists() {
        return Err(Error::ReportExists(dir.to_owned()));
    }
    Ok(())
}

fn write(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), Error> {
    let path = dir.join(name);
    durable::write(&path, bytes).map_err(|error| Error::Write { path, error })
}
