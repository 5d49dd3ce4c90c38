//! Shows what a node in another site than its leader's can prove, next to what its log holds.
//!
//! Invariant: the tuple's statements about this node's log are compared with the log, never just repeated.

use std::fmt;
use std::path::Path;

use serde_json::{Value, json};
use tercet_datadir::proof::{self, Found, Proof};
use tercet_storage::inspect::InspectReport;
use tercet_storage::{GroupId, LostRecord};

use crate::common::output::utc;

/// A group's proof tuple, and what its log holds.
pub(super) struct Proven {
    group: GroupId,
    /// The tuple, or why there is none.
    proof: Result<Proof, NoProof>,
    /// The last index before which the log has lost nothing.
    whole_to: u64,
}

/// Why there is no tuple.
enum NoProof {
    /// None was ever stored. That is normal in the leader's site.
    Missing,
    /// One was stored, but both slots of its file are damaged.
    Damaged,
    /// The file cannot be read.
    Unreadable(String),
    /// The file was brought here: the data directory with this number has stored it.
    Foreign(u64),
}

impl fmt::Display for NoProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("none is kept (no leader of another site has sent one)"),
            Self::Damaged => {
                f.write_str("DAMAGED: neither slot of its file can be read, what it proved is lost")
            }
            Self::Unreadable(why) => write!(f, "cannot be read: {why}"),
            Self::Foreign(incarnation) => {
                write!(f, "it says nothing of this log, because data directory {incarnation} has stored it")
            }
        }
    }
}

/// The tuples that belong to a log. `log_dir` is the `log` directory of a data directory.
pub(super) fn of(log_dir: &Path, report: &InspectReport) -> Vec<Proven> {
    // `.` has no parent.
    let Ok(log_dir) = std::path::absolute(log_dir) else { return Vec::new() };
    let Some(data_dir) = log_dir.parent() else { return Vec::new() };
    let own = incarnation_of(data_dir);
    let found = report.groups.iter().map(|(group, state)| {
        let proof = match proof::look(data_dir, *group) {
            Ok(Found::Kept { incarnation, .. }) if own.is_some_and(|own| own != incarnation) => {
                Err(NoProof::Foreign(incarnation))
            }
            Ok(Found::Kept { proof, .. }) => Ok(proof),
            Ok(Found::Missing | Found::Unwritten) => Err(NoProof::Missing),
            Ok(Found::Damaged) => Err(NoProof::Damaged),
            Err(error) => Err(NoProof::Unreadable(error.to_string())),
        };
        let last = state.last.map_or(0, |point| point.index);
        let lost = report.recovery.iter().flat_map(|recovery| &recovery.quarantined);
        let lost = lost.filter(|(lost, _)| lost == group).flat_map(|(_, lost)| lost);
        let first_lost = lost.filter_map(first_of).min();
        let whole_to = first_lost.map_or(last, |first| last.min(first.saturating_sub(1)));
        Proven { group: *group, proof, whole_to }
    });
    found.collect()
}

/// The first entry that is lost. None: it is no entry.
fn first_of(lost: &LostRecord) -> Option<u64> {
    match lost {
        LostRecord::Entry { index, .. } => Some(*index),
        LostRecord::Entries { first, .. } => Some(*first),
        LostRecord::Tail { after } => Some(after.map_or(0, |after| after.index.saturating_add(1))),
        LostRecord::Vote => None,
    }
}

/// The number of a data directory, by its file NODE. None: the file is missing or damaged.
fn incarnation_of(data_dir: &Path) -> Option<u64> {
    let node: toml::Table = std::fs::read_to_string(data_dir.join("NODE")).ok()?.parse().ok()?;
    node.get("incarnation")?.as_integer()?.try_into().ok()
}

impl Proven {
    /// Takes into account that a group's archive lacks this record.
    pub(super) fn lacks(&mut self, group: GroupId, index: u64) {
        if self.group == group {
            self.whole_to = self.whole_to.min(index.saturating_sub(1));
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let proof = match &self.proof {
            Ok(proof) => proof,
            // Has its own type in the JSON output, because it has no fields of a tuple.
            Err(NoProof::Missing) => {
                return json!({ "type": "no_proof", "group": self.group, "found": "missing" });
            }
            Err(why) => {
                let found = match why {
                    NoProof::Missing => "missing",
                    NoProof::Damaged => "damaged",
                    NoProof::Unreadable(_) => "unreadable",
                    NoProof::Foreign(_) => "foreign",
                };
                return json!({ "type": "proof", "group": self.group, "found": found, "error": why.to_string() });
            }
        };
        json!({
            "type": "proof", "group": self.group, "found": "kept", "term": proof.term, "leader": proof.leader,
            "written_us": proof.written_us, "quorum_us": proof.quorum_us,
            "echoed_index": proof.echoed_index, "echoed_us": proof.echoed_us,
            "geo_acked": proof.geo_acked, "holds_geo_acked": self.whole_to >= proof.geo_acked,
            "flushed": proof.flushed, "regime": regime(proof),
            "degrade_after_ms": proof.degrade_after_ms,
            "degraded_since": (proof.degraded_since > 0).then_some(proof.degraded_since),
            "degraded_not_before_us": proof.degraded_not_before_us(),
        })
    }
}

fn regime(proof: &Proof) -> &'static str {
    match (proof.degraded_since > 0, proof.adaptive) {
        (true, _) => "degraded",
        (false, true) => "adaptive",
        (false, false) => "required",
    }
}

impl fmt::Display for Proven {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let proof = match &self.proof {
            Ok(proof) => proof,
            Err(why) => return write!(f, "proof of group {}: {why}", self.group),
        };
        let Proof { term, leader, geo_acked, flushed, .. } = proof;
        writeln!(
            f,
            "proof of group {}: from leader {leader} in term {term}, regime {}",
            self.group,
            regime(proof)
        )?;
        let here =
            if self.whole_to >= *geo_acked { "all of it is here" } else { "NOT all of it is in this log" };
        writeln!(
            f,
            "  acknowledged as geo up to index {geo_acked}: {here} (flushed and matched through {flushed})"
        )?;
        writeln!(
            f,
            "  the leader's last quorum: {}; it had counted index {} of this node, asked for at {}",
            utc(proof.quorum_us),
            proof.echoed_index,
            utc(proof.echoed_us)
        )?;
        match (proof.degraded_since, proof.degraded_not_before_us()) {
            (0, Some(at)) => write!(
                f,
                "  degraded acknowledgements cannot have begun before {}, by the leader's clock",
                utc(at)
            ),
            (0, None) => write!(f, "  the leader never degrades geo by itself"),
            (since, _) => write!(
                f,
                "  degraded since log index {since}: what was acknowledged later may be missing here"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use tercet_storage::{GroupState, LogPoint, RecoveryReport, StoreId};

    use super::*;
    use tercet_datadir::identity::{Drawn, Identity};
    use tercet_datadir::proof::{ProofFiles, ProofSink as _};

    /// What is found of a log of group 0 that ends with entry `last`.
    fn report(last: u64, lost: Vec<LostRecord>) -> InspectReport {
        let recovery = RecoveryReport {
            store: StoreId([1; 16]),
            is_new: false,
            segments: 1,
            batches: 1,
            records: 1,
            last_batch: 1,
            durable_mark: 1,
            findings: Vec::new(),
            cut: None,
            lost_batches: 0,
            unsettled_batches: 0,
            quarantined: vec![(0, lost)],
        };
        let last = Some(LogPoint { term: 1, index: last });
        InspectReport {
            store: None,
            segments: Vec::new(),
            batches: Vec::new(),
            findings: Vec::new(),
            recovery: Some(recovery),
            groups: vec![(0, GroupState { last, ..GroupState::default() })],
        }
    }

    /// Regression: entry 50 was lost to rot, and it was said that all of what was acknowledged up to entry 100 was here.
    #[test]
    fn what_the_log_has_lost_is_not_here() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = ProofFiles { dir: dir.path().to_owned(), incarnation: 4 };
        files.keep(0, &Proof { geo_acked: 100, ..Proof::default() }).expect("kept");
        let entry = |index| LostRecord::Entry { index, term: None, payload_crc: None };
        let after = |index| LostRecord::Tail { after: Some(LogPoint { term: 1, index }) };
        for (lost, holds) in [
            (vec![], true),
            (vec![entry(150), entry(50)], false),
            (vec![entry(101), LostRecord::Vote], true),
            (vec![LostRecord::Entries { first: 100, last: 120 }], false),
            (vec![after(200)], true),
            (vec![after(99)], false),
            (vec![LostRecord::Tail { after: None }], false),
        ] {
            let found = of(&dir.path().join("log"), &report(200, lost.clone()));
            assert_eq!(found[0].to_json()["holds_geo_acked"], holds, "{lost:?}");
            assert_eq!(found[0].to_string().contains("all of it is here"), holds, "{lost:?}");
        }
    }

    /// Regression: the proof that somebody had copied from another node was shown as this node's.
    #[test]
    fn another_directorys_proof_says_nothing_of_this_log() {
        let dir = tempfile::tempdir().expect("a directory");
        let drawn = Drawn { incarnation: 5, store: StoreId([1; 16]), nonce: 1 };
        drop(Identity::open(dir.path(), "c", 1, "a1", drawn).expect("a new directory"));
        for (incarnation, found) in [(4, "foreign"), (5, "kept")] {
            let files = ProofFiles { dir: dir.path().to_owned(), incarnation };
            files.keep(0, &Proof::default()).expect("kept");
            assert_eq!(of(&dir.path().join("log"), &report(1, Vec::new()))[0].to_json()["found"], found);
            std::fs::remove_file(proof::path_of(dir.path(), 0)).expect("removed");
        }
    }

    /// Regression: a file with two damaged slots was skipped silently, as if there had never been a proof.
    #[test]
    fn a_damaged_proof_is_shown_as_damaged_and_a_missing_one_as_missing() {
        let dir = tempfile::tempdir().expect("a directory");
        let shown = || {
            let found = of(&dir.path().join("log"), &report(0, Vec::new()));
            assert_eq!(found.len(), 1);
            (found[0].to_string(), found[0].to_json()["found"].clone())
        };
        let (text, found) = shown();
        assert!(text.contains("none is kept"), "{text}");
        assert_eq!(found, "missing");
        let files = ProofFiles { dir: dir.path().to_owned(), incarnation: 4 };
        for term in 1..=2 {
            files.keep(0, &Proof { term, ..Proof::default() }).expect("kept");
        }
        assert_eq!(shown().1, "kept");
        let path = proof::path_of(dir.path(), 0);
        let mut bytes = std::fs::read(&path).expect("the file");
        bytes[40] ^= 1;
        std::fs::write(&path, &bytes).expect("written");
        assert_eq!(shown().1, "kept", "the other slot is enough");
        bytes[4_096 + 40] ^= 1;
        std::fs::write(&path, &bytes).expect("written");
        let (text, found) = shown();
        assert!(text.contains("DAMAGED"), "{text}");
        assert_eq!(found, "damaged");
    }
}
