//! The file of `tercet verify --resume`: where the last run has ended, and which replicas it has verified so far.
//!
//! Invariants: only the same cluster with the same entry at that seq continues it; a replica goes on from it only if all its entries up to
//! there were verified in the same data directory; a file that is no such result is never replaced.

use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tercet_base::durable;
use tercet_base::input;
use tercet_proto::canonical::sha256;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::views::group_of;

use crate::common::exit::Failure;
use crate::common::output::{hex, printable};
use crate::common::replicas::chain::Kept;
use crate::common::views::NodeView;

const FORMAT: &str = "tercet-verified-1";

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Last {
    pub(super) cluster_id: String,
    pub(super) journal: String,
    /// The SHA-256 of its creation record.
    pub(super) journal_hash: String,
    /// Each node, as [`replica_of`] describes it.
    pub(super) replicas: Vec<(String, String)>,
    pub(super) recomputed: Kept,
}

#[derive(Serialize, Deserialize)]
struct File {
    format: String,
    /// Of `result`. Without it, a damaged file would be blamed on the replicas.
    sha256: String,
    result: Last,
}

/// A node and its data directory, with a hash of the damage that it knows of in this group, so that a replica with new damage is read
/// whole again. None: it has not answered.
pub(super) fn replica_of(view: &NodeView, group: u32) -> Option<(String, String)> {
    let mut state = view.status.as_ref().ok()?.incarnation.to_string();
    let archive = group_of(view, group).and_then(|group| group.archive.as_ref());
    if let Some(archive) = archive.filter(|archive| archive.holes > 0 || archive.damaged_units > 0) {
        let units: Vec<_> =
            archive.damage.iter().map(|unit| format!("{} {}", unit.file, unit.unreadable_records)).collect();
        let damage = format!("{} {} {}", archive.holes, archive.damaged_units, units.join(" "));
        state = format!("{state} {}", hex(&sha256(damage.as_bytes())));
    }
    Some((view.info.name.clone(), state))
}

impl Last {
    fn sha256(&self) -> String {
        hex(&sha256(&serde_json::to_vec(self).unwrap_or_default()))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let file: File = serde_json::from_slice(bytes).ok()?;
        (file.format == FORMAT && file.sha256 == file.result.sha256()).then_some(file.result)
    }

    /// Reads the result of the last run on this journal. None: there is no such file.
    pub(super) fn read(path: &Path, journal: &str) -> Result<Option<Self>, Failure> {
        let bytes = match input::read(path, input::LARGE) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| Failure::unreadable(path, &error))?,
        };
        match Self::parse(&bytes) {
            Some(last) if last.journal == journal => Ok(Some(last)),
            Some(last) => {
                let other = printable(&last.journal);
                Err(Failure::input(format!("{} is of journal {other}: name another file", path.display())))
            }
            None => Err(malformed(path)),
        }
    }

    pub(super) fn write(self, path: &Path) -> Result<(), Failure> {
        let file = File { format: FORMAT.to_owned(), sha256: self.sha256(), result: self };
        let written = serde_json::to_vec(&file).map_err(std::io::Error::from).and_then(|mut bytes| {
            bytes.push(b'\n');
            durable::write(path, &bytes)
        });
        written
            .map_err(|error| Failure::failed(format!("{}: the result is not kept: {error}", path.display())))
    }

    /// Why a journal does not continue this result. `stands` is its chain hash at that seq, if it reaches so far.
    pub(super) fn discontinuity(
        &self,
        cluster_id: &str,
        journal: &v1::Journal,
        stands: Option<&[u8]>,
    ) -> Option<String> {
        let Kept { seq, chain_hash, .. } = &self.recomputed;
        Some(match stands {
            _ if cluster_id != self.cluster_id => "this is another cluster, or a restored one".to_owned(),
            _ if hex(&sha256(&journal.creation_record)) != self.journal_hash => {
                "the journal was created anew".to_owned()
            }
            None => format!("the journal ends before seq {seq}, which was verified"),
            Some(stands) if hex(stands) != *chain_hash => {
                format!("another entry stands at seq {seq} than the one that was verified")
            }
            Some(_) => return None,
        })
    }

    /// The failure for a history that does not continue this result.
    pub(super) fn forked(&self, path: &Path, why: &str) -> Failure {
        let why =
            format!("{} is not continued: {why}. Verify the journal whole, with a new file", path.display());
        Failure::refused(
            Refusal::new(Reason::HistoryForked, "", why).with("seq", self.recomputed.seq.to_string()),
        )
    }
}

pub(super) fn malformed(path: &Path) -> Failure {
    Failure::input(format!(
        "{} is damaged, or is no result of `tercet verify`: name another file",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::common::exit::Exit;

    fn last() -> Last {
        let recomputed = json!({ "seq": 7, "chain_hash": "ab", "recorded_at_us": 1, "currencies": [],
            "balances": [["a", "EUR", "5", "0"]] });
        Last {
            cluster_id: "c".into(),
            journal: "j".into(),
            journal_hash: hex(&sha256(b"record")),
            replicas: Vec::new(),
            recomputed: serde_json::from_value(recomputed).expect("valid"),
        }
    }

    #[test]
    fn only_the_same_history_of_the_same_cluster_goes_on() {
        let (same, other): (&[u8], &[u8]) = (&[0xab], &[0xac]);
        for (cluster, record, stands, why) in [
            ("c", "record", Some(same), None),
            ("restored", "record", Some(same), Some("another cluster")),
            ("c", "anew", Some(same), Some("created anew")),
            ("c", "record", None, Some("ends before seq 7")),
            ("c", "record", Some(other), Some("another entry")),
        ] {
            let journal = v1::Journal { creation_record: record.into(), ..Default::default() };
            let found = last().discontinuity(cluster, &journal, stands);
            assert_eq!(found.is_some(), why.is_some(), "{found:?}");
            assert!(found.as_ref().zip(why).is_none_or(|(found, why)| found.contains(why)), "{found:?}");
        }
    }

    #[test]
    fn a_changed_file_or_one_of_another_journal_is_wrong_input() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("last.json");
        assert_eq!(Last::read(&path, "j").expect("no file"), None);
        last().write(&path).expect("written");
        assert_eq!(Last::read(&path, "j").expect("read"), Some(last()));
        assert_eq!(Last::read(&path, "k").expect_err("another journal").exit, Exit::Input);
        let text = std::fs::read_to_string(&path).expect("text");
        for changed in [text.replace("\"5\"", "\"6\""), text[..text.len() / 2].to_owned(), String::new()] {
            std::fs::write(&path, changed).expect("written");
            assert_eq!(Last::read(&path, "j").expect_err("damaged").exit, Exit::Input);
        }
    }
}
