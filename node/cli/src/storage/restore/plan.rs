//! The plan's file: all that the nodes of a restored cluster must agree on, and what people should know before they run it.
//!
//! Invariants: a plan that was edited is refused, because two nodes with one cluster id and different plans would diverge; it holds no
//! secret, no account and no amount; its checksum does not depend on white space or on the order of fields.

use std::path::Path;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tercet_base::durable::{Access, NewFile};
use tercet_base::input;
use tercet_clearing::Notice;
use tercet_proto::canonical::sha256;

use crate::common::exit::Failure;
use crate::common::output::{hex, notify};

pub(super) const FORMAT: u32 = 1;
/// The format of a plan that has `dropped`. Releases before 0.6.0 would build other records from it, and refuse this number.
pub(super) const FORMAT_WITH_DROPPED: u32 = 2;
const CHECKSUM: &str = "plan_sha256";

/// A plan. Ids, hashes and tallies are hexadecimal, and times are RFC 3339 in UTC.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    pub(super) format: u32,
    /// Of the new cluster.
    pub(super) cluster_id: String,
    pub(super) cluster_name: String,
    pub(super) made_at: String,
    pub(super) backup: Origin,
    /// Nothing is kept that was recorded later. None: the whole point is kept.
    pub(super) until: Option<String>,
    pub(super) through: Option<Named>,
    pub(super) groups: Vec<GroupCut>,
    /// For the groups that begin with a checkpoint. A plan without any is what earlier versions write and read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) checkpoints: Vec<Start>,
    /// The clusters from the cut on, the oldest first. Empty: no restore or takeover lies behind the cut.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) dropped: Vec<DroppedCluster>,
    /// Sorted by name.
    pub(super) journals: Vec<JournalCut>,
    pub(super) notes: Vec<String>,
    /// The text of the new cluster's topology.
    pub(super) topology: String,
    /// The text of its access table.
    pub(super) access: Option<String>,
}

/// What a plan of any format has.
#[derive(Deserialize)]
struct Marks {
    #[serde(rename = "format")]
    _format: IgnoredAny,
    #[serde(rename = "plan_sha256")]
    _checksum: IgnoredAny,
}

/// What is restored from.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Origin {
    pub(super) url: String,
    pub(super) cluster_id: String,
    pub(super) cluster_name: String,
    pub(super) epoch: u64,
    /// If it is pruned, a later point of its epoch serves as well.
    pub(super) point: String,
    pub(super) time: String,
}

/// The entry that `--through` names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    pub(super) journal: String,
    pub(super) seq: u64,
    /// None: seq 0.
    pub(super) key: Option<String>,
    /// All entries of its proposal. They are kept together.
    pub(super) proposal: Vec<Seqs>,
}

/// Consecutive entries.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Seqs {
    pub(super) journal: String,
    pub(super) first_seq: u64,
    pub(super) last_seq: u64,
}

/// The last record of a group that is kept.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupCut {
    pub(super) group: u32,
    pub(super) last_index: u64,
    pub(super) tally: String,
}

/// The checkpoint that a group begins with.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Start {
    pub(super) group: u32,
    /// If it is pruned or damaged, another serves as well.
    pub(super) checkpoint: String,
    pub(super) last_index: u64,
    /// Whether the plan has read its tables, and the units before it.
    pub(super) old_objects_read: bool,
    /// The first and last index of each stretch of records before it that is lost.
    pub(super) lost_records: Vec<[u64; 2]>,
}

/// A cluster of which the backup has something behind the cut.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DroppedCluster {
    pub(super) cluster_id: String,
    /// The epochs that takeovers have begun in it behind the cut, as NUMBER-ID.
    pub(super) epochs: Vec<String>,
    /// Whether an earlier restore may have dropped some of its entries on purpose.
    pub(super) has_target: bool,
}

/// What is kept and lost of a journal.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JournalCut {
    pub(super) name: String,
    pub(super) group: u32,
    /// None: the journal was created after the cut.
    pub(super) last_seq: Option<u64>,
    pub(super) chain_hash: Option<String>,
    pub(super) last_entry: Option<Entry>,
    /// How many entries the point holds beyond the cut.
    pub(super) lost_entries: u64,
    pub(super) first_lost_entry: Option<Entry>,
    /// The newest sealed date that is kept.
    pub(super) last_sealed: Option<String>,
    /// The newest date whose seal lies beyond the cut.
    pub(super) lost_seal: Option<String>,
    /// The sessions with positions that are not settled at the cut.
    pub(super) unsettled_sessions: Vec<Session>,
    /// The sessions that were prepared or settled beyond the cut, as the point has them.
    pub(super) lost_settlements: Vec<Session>,
}

/// An entry, so that people recognise it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    pub(super) seq: u64,
    pub(super) key: String,
    pub(super) kind: String,
    pub(super) recorded_at: String,
}

/// A session in one currency.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Session {
    pub(super) session: u32,
    pub(super) business_date: String,
    pub(super) currency: String,
    pub(super) stage: Stage,
    /// The central bank's, once it is settled.
    pub(super) reference: Option<String>,
}

/// How far a session has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    Open,
    Closed,
    Prepared,
    Settled,
}

impl JournalCut {
    /// Whether clients append to it, and not the cluster itself.
    pub(super) fn is_clients(&self) -> bool {
        !self.name.starts_with(tercet_proto::limits::RESERVED_JOURNAL_PREFIX)
    }
}

impl Plan {
    /// The numbers of clients' entries that are kept, and of those beyond the cut.
    pub(super) fn kept_and_lost(&self) -> (u64, u64) {
        let journals = || self.journals.iter().filter(|journal| journal.is_clients());
        (
            journals().filter_map(|journal| journal.last_seq).sum(),
            journals().map(|journal| journal.lost_entries).sum(),
        )
    }

    fn checksum(&self) -> Result<String, serde_json::Error> {
        Ok(hex(&sha256(&serde_json::to_vec(self)?)))
    }

    /// What the file holds.
    pub(super) fn to_value(&self) -> Result<Value, Failure> {
        let failed = |error: serde_json::Error| Failure::failed(format!("the plan: {error}"));
        let mut value = serde_json::to_value(self).map_err(failed)?;
        value[CHECKSUM] = self.checksum().map_err(failed)?.into();
        Ok(value)
    }

    fn from_json(bytes: &[u8]) -> Result<Self, String> {
        let foreign =
            || "it is no plan; a plan is the file that `tercet restore plan --out FILE` writes".to_owned();
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        // Other JSON would take many times its size as a tree.
        serde_json::from_slice::<Marks>(bytes).map_err(|_| foreign())?;
        let mut fields: serde_json::Map<String, Value> =
            serde_json::from_slice(bytes).map_err(|_| foreign())?;
        let (stated, format) = (fields.remove(CHECKSUM), fields.get("format").ok_or_else(foreign)?);
        if *format != FORMAT && *format != FORMAT_WITH_DROPPED {
            return Err(format!(
                "it has format {format}, and this version reads formats {FORMAT} and {FORMAT_WITH_DROPPED}"
            ));
        }
        let stated = stated.ok_or_else(foreign)?;
        let plan = serde_json::from_value::<Self>(fields.into()).ok();
        let plan = plan.filter(|plan| plan.checksum().is_ok_and(|computed| stated == computed));
        plan.ok_or_else(|| {
            "it was changed after it was made; make a new plan, and give every node the same file".into()
        })
    }

    /// Reads a file.
    ///
    /// # Errors
    /// It cannot be read, is no plan, or was edited.
    pub(super) fn load(path: &Path) -> Result<Self, Failure> {
        let bytes = input::read(path, input::LARGE).map_err(|error| Failure::unreadable(path, &error))?;
        Self::from_json(&bytes).map_err(|why| Failure::input(format!("{}: {why}", path.display())))
    }

    /// Writes a file, whole or not at all.
    ///
    /// # Errors
    /// It cannot be written, or holds something else than a plan.
    pub(super) fn save(&self, path: &Path) -> Result<(), Failure> {
        let failed = |error: std::io::Error| Failure::failed(format!("--out: {}: {error}", path.display()));
        let replaces = ensure_place(path)?;
        let text = format!("{:#}\n", self.to_value()?);
        NewFile::new(path, Access::Ordinary).put(text.as_bytes()).map_err(failed)?;
        if replaces {
            notify(
                Notice::RestoreDetail,
                &format!(
                    "{} held another plan; nodes that were restored with it must be restored again",
                    path.display()
                ),
            );
        }
        Ok(())
    }
}

/// Whether a plan at this path would replace another one.
///
/// # Errors
/// It would replace something else, or its directory is missing.
pub(super) fn ensure_place(path: &Path) -> Result<bool, Failure> {
    let refused = |why: &str| Err(Failure::input(format!("--out: {}: {why}", path.display())));
    let is_plan = || input::read_text(path, input::LARGE).is_ok_and(|text| text.contains(CHECKSUM));
    match std::fs::metadata(path) {
        Ok(found) if found.is_file() && found.len() == 0 => Ok(false),
        Ok(found) if found.is_file() && is_plan() => Ok(true),
        Ok(_) => refused("it exists and is no plan, so it is not replaced"),
        Err(_) if path.parent().is_some_and(|dir| !Path::new(".").join(dir).is_dir()) => {
            refused("there is no such directory")
        }
        Err(_) => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_may_be_formatted_anew_but_not_edited() {
        let groups = vec![GroupCut { group: 0, last_index: 17, tally: "ab".into() }];
        let plan = Plan { format: FORMAT, groups, ..Plan::default() };
        let value = plan.to_value().expect("JSON");
        for text in [format!("{value}"), format!("\u{feff}{value:#}").replace('\n', "\r\n")] {
            assert_eq!(Plan::from_json(text.as_bytes()), Ok(plan.clone()));
        }
        let refusal =
            |from, to| Plan::from_json(value.to_string().replace(from, to).as_bytes()).expect_err("refused");
        assert!(refusal(":17", ":16").contains("changed"));
        assert!(refusal("\"notes\"", "\"nodes\"").contains("changed"));
        assert!(refusal("\"format\":1", "\"format\":3").contains("format 3"));
        assert!(refusal("{", "").contains("no plan"));
    }
}
