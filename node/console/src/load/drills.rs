//! Reads the reports of drills from a folder, and compares them with what the journal `_drills` has recorded.
//!
//! Invariant: a report is named by its digest, so no path comes from a browser.

use std::fs;
use std::path::PathBuf;

use serde::Deserialize;
use tercet_proto::canonical::sha256;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

use crate::figures::hex;
use crate::reader::{Problem, Reader, head, unless};

const JOURNAL: &str = "_drills";
/// The newest drills are shown.
const SHOWN: usize = 48;
const DEPTH: usize = 3;
const FOLDERS: usize = 2_000;
const REPORT_BYTES: u64 = 4 << 20;

/// What the console shows of a drill.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Drill {
    /// The key of its entry in `_drills`.
    pub id: String,
    /// Microseconds since 1970.
    pub begun_us: i64,
    /// As in the report: `passed`, or a word, a colon and the cause.
    pub verdict: String,
    /// The longest time without an acknowledgement.
    pub recovery_ms: Option<u64>,
    /// The longest that was allowed.
    pub target_ms: Option<u64>,
    /// Acknowledged entries that were not found.
    pub missing: Option<u64>,
}

/// A folder with files `report.json`, and how to read them.
#[derive(Debug, Clone)]
pub struct Reports {
    /// Searched three levels deep.
    pub dir: PathBuf,
    /// None: the bytes are no report.
    pub summarise: fn(&[u8]) -> Option<Drill>,
    /// Makes the report's page from the bytes that the digest covers.
    pub render: fn(&[u8]) -> Option<String>,
}

/// What `_drills` says of a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Digest {
    Matches,
    Differs,
    NotRecorded,
    /// The viewer may not read `_drills`.
    AuditorOnly,
    /// The cluster does not answer.
    Unchecked,
    /// The drill is recorded, and its report is not here.
    NoReport,
}

#[derive(Debug, Clone)]
pub(crate) struct Checked {
    pub(crate) drill: Drill,
    /// Of the file, if there is one.
    pub(crate) sha256: Option<String>,
    pub(crate) digest: Digest,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Drills {
    /// The newest first.
    pub(crate) drills: Vec<Checked>,
    /// Files that are no reports.
    pub(crate) unreadable: Vec<String>,
    pub(crate) has_folder: bool,
    /// Why `_drills` was not read.
    pub(crate) problem: Option<Problem>,
}

/// The payload of an entry of `_drills`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Recorded {
    verdict: String,
    rto_ms: Option<f64>,
    missing: Option<u64>,
    report_sha256: String,
}

impl Recorded {
    fn of(stored: &v1::StoredEntry) -> Self {
        stored
            .entry
            .as_ref()
            .and_then(|entry| serde_json::from_slice(&entry.payload).ok())
            .unwrap_or_default()
    }
}

impl Reports {
    /// The newest files, each with its bytes unless it cannot be read. Blocks.
    fn files(&self) -> Vec<(PathBuf, Option<Vec<u8>>)> {
        let (mut folders, mut files, mut at) = (vec![(self.dir.clone(), 0)], Vec::new(), 0);
        while let Some((folder, depth)) = folders.get(at).cloned() {
            at += 1;
            let file = folder.join("report.json");
            if let Some(about) = fs::metadata(&file).ok().filter(fs::Metadata::is_file) {
                files.push((about.modified().ok(), about.len(), file));
            }
            let inside = fs::read_dir(&folder).into_iter().flatten().flatten().filter(|_| depth < DEPTH);
            let inside = inside.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            let room = FOLDERS.saturating_sub(folders.len());
            folders.extend(inside.map(|entry| (entry.path(), depth + 1)).take(room));
        }
        files.sort_by(|one, other| other.cmp(one));
        let read = |(_, size, file): (_, u64, PathBuf)| {
            let bytes = if size <= REPORT_BYTES { fs::read(&file).ok() } else { None };
            (file, bytes)
        };
        files.into_iter().take(SHOWN).map(read).collect()
    }

    async fn read(&self) -> Vec<(PathBuf, Option<Vec<u8>>)> {
        let reports = self.clone();
        tokio::task::spawn_blocking(move || reports.files()).await.unwrap_or_default()
    }

    /// The page of the report with this SHA-256.
    pub(crate) async fn page(&self, digest: &str) -> Option<String> {
        let mut files = self.read().await.into_iter().filter_map(|(_, bytes)| bytes);
        (self.render)(&files.find(|bytes| hex(&sha256(bytes)) == digest)?)
    }
}

/// The newest entries of `_drills`.
async fn recorded(reader: Option<&Reader>, has_certificate: bool) -> Result<Vec<v1::StoredEntry>, Problem> {
    let reader = reader.ok_or_else(|| Problem::Unanswered(String::new()))?;
    match unless(Reason::JournalNotFound, reader.journal(JOURNAL).await)? {
        Some(journal) => reader.newest(JOURNAL, head(&journal), SHOWN as u64).await,
        // There was no drill yet, or the journal is hidden. Whoever may read it may read the audit, too.
        None if has_certificate => reader.journal("_audit").await.map(|_| Vec::new()),
        None => Ok(Vec::new()),
    }
}

pub(super) async fn load(
    reader: Option<&Reader>,
    reports: Option<&Reports>,
    has_certificate: bool,
    kept: Option<&Drills>,
) -> Drills {
    let recorded = match kept.and_then(|kept| kept.problem.clone()).filter(Problem::may_be_denial) {
        Some(denial) => Err(denial),
        None => recorded(reader, has_certificate).await,
    };
    let mut all = Drills {
        has_folder: reports.is_some(),
        problem: recorded.as_ref().err().cloned(),
        ..Drills::default()
    };
    if let Some(reports) = reports {
        for (file, bytes) in reports.read().await {
            let Some((drill, bytes)) = bytes.and_then(|bytes| Some(((reports.summarise)(&bytes)?, bytes)))
            else {
                all.unreadable.push(file.strip_prefix(&reports.dir).unwrap_or(&file).display().to_string());
                continue;
            };
            let sha256 = hex(&sha256(&bytes));
            let digest = match (&recorded, reader) {
                (Ok(recorded), Some(reader)) => check(reader, recorded, &drill.id, &sha256).await,
                (Err(problem), _) if problem.may_be_denial() => Digest::AuditorOnly,
                _ => Digest::Unchecked,
            };
            all.drills.push(Checked { drill, sha256: Some(sha256), digest });
        }
    }
    for stored in recorded.iter().flatten() {
        let id = stored.entry.as_ref().map(|entry| entry.key.clone()).unwrap_or_default();
        if all.drills.iter().all(|known| known.drill.id != id) {
            let Recorded { verdict, rto_ms, missing, .. } = Recorded::of(stored);
            #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
            let recovery_ms = rto_ms.map(|ms| ms.round() as u64);
            let drill =
                Drill { id, begun_us: stored.recorded_at_us, verdict, recovery_ms, target_ms: None, missing };
            all.drills.push(Checked { drill, sha256: None, digest: Digest::NoReport });
        }
    }
    all.drills.sort_by_key(|one| std::cmp::Reverse(one.drill.begun_us));
    all.drills.truncate(SHOWN);
    all
}

async fn check(reader: &Reader, newest: &[v1::StoredEntry], id: &str, sha256: &str) -> Digest {
    let known = newest.iter().find(|stored| stored.entry.as_ref().is_some_and(|entry| entry.key == id));
    let stored = match known {
        None if newest.len() == SHOWN => {
            unless(Reason::EntryNotFound, reader.entry(JOURNAL, By::Key(id.into())).await)
        }
        known => Ok(known.cloned()),
    };
    match stored {
        Ok(Some(stored)) if Recorded::of(&stored).report_sha256 == sha256 => Digest::Matches,
        Ok(Some(_)) => Digest::Differs,
        Ok(None) => Digest::NotRecorded,
        Err(_) => Digest::Unchecked,
    }
}
