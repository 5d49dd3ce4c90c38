//! `tercet drill verify`: checks a report and its page against the cluster, and says how far salvage is now.
//!
//! Invariant: nothing in report.json is trusted before its digest has matched the one in the cluster.

use std::io::ErrorKind;
use std::path::Path;

use serde::Deserialize;
use tercet_base::input;
use tercet_clearing::Notice;
use tercet_drills::files::{JOURNAL, read};
use tercet_drills::report::{Report, Summary};
use tercet_proto::canonical::sha256;
use tercet_proto::v1;

use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{hex, notify, print, printable, utc};

/// The field by which the page of either kind of report is checked.
#[derive(Deserialize)]
struct Origin {
    /// None: the report is older than 0.4.0.
    page_sha256: Option<String>,
}

/// Checks the report at this path, which may also name its page.
///
/// # Errors
/// A file was changed or cannot be read, or the cluster has no digest of the report.
pub(super) async fn verify(endpoint: &EndpointArgs, given: &Path) -> Result<(), Failure> {
    let page = given.with_extension("html");
    let path = if page == given && page.exists() { given.with_extension("json") } else { given.to_owned() };
    let shown = path.display().to_string();
    let bytes = input::read(&path, input::MEDIUM).map_err(|error| Failure::unreadable(&path, &error))?;
    let (found, ..) = read(&bytes).map_err(|why| Failure::input(format!("{shown}: {why}")))?;
    let client = endpoint.connect()?;
    let request = v1::GetEntryRequest {
        journal: JOURNAL.into(),
        by: Some(v1::get_entry_request::By::Key(found.drill.clone())),
        consistency: v1::Consistency::Linearizable.into(),
    };
    let stored = client.get_entry(request).await?;
    let entry = stored.entry.unwrap_or_default();
    let recorded: Summary = serde_json::from_slice(&entry.payload)
        .map_err(|error| Failure::failed(format!("entry {} of {JOURNAL}: {error}", stored.seq)))?;
    if recorded != found {
        let why = format!(
            "{shown} is not the report that the drill has written: its SHA-256 is {}, and the cluster has {}",
            found.report_sha256, recorded.report_sha256
        );
        return Err(Failure::new(Exit::Verification, why));
    }
    // Before any output, so that a closed pipe cannot hide a changed page.
    let is_page_checked = check_page(&page, &bytes)?;
    print(&format!(
        "{shown} is the report of drill {}, as recorded on {} in entry {} of {JOURNAL}, chain hash {}",
        found.drill,
        utc(stored.recorded_at_us),
        stored.seq,
        hex(&stored.chain_hash)
    ))?;
    if is_page_checked {
        print(&format!("{} is the page of that report", page.display()))?;
    }
    if let Ok(report) = Report::from_json(&bytes)
        && (report.takeover.is_some() || !report.salvage.is_empty())
    {
        for salvage in report.current_salvage(&client).await {
            print(&printable(&format!("now: {salvage}")))?;
        }
    }
    Ok(())
}

/// Fails if the page was changed, or if that cannot be told. False: there is no page.
fn check_page(path: &Path, json: &[u8]) -> Result<bool, Failure> {
    let shown = path.display();
    let page = match input::read(path, input::MEDIUM) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            notify(Notice::OutOfScope, &format!("there is no {shown}, so no page was checked"));
            return Ok(false);
        }
        page => page.map_err(|error| Failure::unreadable(path, &error))?,
    };
    let origin: Origin = serde_json::from_slice(json).map_err(|error| Failure::input(error.to_string()))?;
    match origin.page_sha256 {
        Some(digest) if digest == hex(&sha256(&page)) => Ok(true),
        Some(_) => Err(Failure::new(
            Exit::Verification,
            format!("{shown} is not the page that the drill has written"),
        )),
        None => Err(Failure::new(
            Exit::InPart,
            format!(
                "the report is verified, but not {shown}: releases before 0.4.0 recorded no digest of the page; rely on the JSON"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_drills::files::render;

    /// These reports were written by release 0.3.0. Do not regenerate them.
    #[test]
    fn a_report_without_a_digest_is_read_and_its_page_is_not_vouched_for() {
        for json in [&include_bytes!("reports/yearly.json")[..], include_bytes!("reports/restore.json")] {
            let page = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&page, render(json).unwrap()).unwrap();
            assert!(read(json).is_ok());
            assert_eq!(check_page(page.path(), json).unwrap_err().exit, Exit::InPart);
        }
    }

    #[test]
    fn a_page_must_have_the_digest_that_its_report_states() {
        let json = serde_json::json!({ "page_sha256": hex(&sha256(b"passed")) }).to_string();
        let page = tempfile::NamedTempFile::new().unwrap();
        for (text, expected) in [("passed", Ok(true)), ("passed!", Err(Exit::Verification))] {
            std::fs::write(&page, text).unwrap();
            assert_eq!(check_page(page.path(), json.as_bytes()).map_err(|failure| failure.exit), expected);
        }
    }
}
