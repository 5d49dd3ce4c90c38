//! `tercet drill verify`: checks a report and its page against the cluster, and says how far salvage is now.
//!
//! Invariant: nothing in report.json is trusted before its digest has matched the one in the cluster.

use std::io::ErrorKind;
use std::path::Path;

use serde::Deserialize;
use tercet_proto::canonical::sha256;
use tercet_proto::v1;

use crate::common::connect::EndpointArgs;
use crate::common::drills::report::{Report, Summary};
use crate::common::drills::{JOURNAL, read, render};
use crate::common::exit::{Exit, Failure};
use crate::common::output::{hex, print, printable, utc, warn};

/// Releases 0.1.0 and 0.2.0 both wrote this version, and only the latter's pages can be reproduced.
const AMBIGUOUS_VERSION: &str = "0.1.0";

/// Labels of today's pages, each with the one that releases up to 0.3.0 wrote in its place.
const EARLIER_LABELS: [(&str, &str); 3] = [
    ("<td>the new leader accepts writes<", "<td>its first entry is placed<"),
    ("<dt>Age of the restore point (RPO)<", "<dt>Age of the point (RPO)<"),
    ("<small>in the cluster, but not in the backup<", "<small>in the cluster, and not in the point<"),
];

/// The fields by which the page of either kind of report is checked.
#[derive(Deserialize)]
struct Origin {
    version: String,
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
    let bytes = std::fs::read(&path).map_err(|error| Failure::failed(format!("{shown}: {error}")))?;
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

/// Fails if the page was changed. Warns and returns false if that cannot be told.
fn check_page(path: &Path, json: &[u8]) -> Result<bool, Failure> {
    let shown = path.display();
    let page = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            warn(&format!("there is no {shown}, so no page was checked"));
            return Ok(false);
        }
        page => page.map_err(|error| Failure::failed(format!("{shown}: {error}")))?,
    };
    let origin: Origin = serde_json::from_slice(json).map_err(|error| Failure::input(error.to_string()))?;
    if origin
        .page_sha256
        .map_or_else(|| is_rendered_from(&page, json), |digest| digest == hex(&sha256(&page)))
    {
        return Ok(true);
    }
    if origin.version == AMBIGUOUS_VERSION {
        warn(&format!(
            "{shown} is not verified: it was changed, or written by release 0.1.0; rely on the JSON"
        ));
        return Ok(false);
    }
    Err(Failure::new(Exit::Verification, format!("{shown} is not the page that the drill has written")))
}

/// Compares a page without a digest to what its report gives. Releases up to 0.3.0 escaped apostrophes and broke lines between tags.
fn is_rendered_from(page: &[u8], json: &[u8]) -> bool {
    let normalised = |page: &str| page.replace(">\n<", "><").replace("&#39;", "'");
    let as_released =
        |page: String| EARLIER_LABELS.iter().fold(page, |page, (now, then)| page.replace(now, then));
    std::str::from_utf8(page)
        .ok()
        .zip(render(json).map(as_released))
        .is_some_and(|(page, expected)| normalised(page) == normalised(&expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These pages were written by the rendering code of release 0.3.0. Do not regenerate them.
    #[test]
    fn a_page_without_a_digest_is_compared_with_its_report() {
        for (json, page) in [
            (include_str!("pages/yearly.json"), include_str!("pages/yearly.html")),
            (include_str!("pages/restore.json"), include_str!("pages/restore.html")),
        ] {
            assert!(is_rendered_from(page.as_bytes(), json.as_bytes()));
            assert!(!is_rendered_from(page.replace("at most ", "at most 1").as_bytes(), json.as_bytes()));
        }
    }
}
