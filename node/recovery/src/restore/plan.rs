//! The plan's file: all that the nodes of a restored cluster must agree on, and what people should know before they run it.
//!
//! Invariants: a plan that was edited is refused, because two nodes with one cluster id and different plans would diverge; it holds no
//! secret, no account and no amount; its checksum does not depend on white space or on the order of fields.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tercet_backup::ClusterId;
use tercet_base::hex::encode as hex;
use tercet_datadir::rebirth::Birth;
use tercet_proto::canonical::sha256;
use tercet_proto::topology::Topology;

use super::error::{RestoreError, Unfit};

pub const FORMAT: u32 = 1;
/// The format of a plan that has `dropped`. Releases before 0.6.0 would build other records from it, and refuse this number.
pub const FORMAT_WITH_DROPPED: u32 = 2;
/// The field by which a plan's file is recognised.
pub const CHECKSUM: &str = "plan_sha256";
/// The note of a plan whose recovery target nobody has chosen. Stored plans are recognised by this text.
pub(super) const CUT_BY_DAMAGE: &str =
    "Only damage limits this restore. `tercet salvage` can bring back later entries from old disks.";
/// How the notes about a gap in the backup begin.
pub const PARTIAL: &str = "PARTIAL RESTORE";
/// How those begin about a gap before a checkpoint, which ends nothing.
pub const UNREADABLE: &str = "PARTIAL RESTORE, with the whole state";

/// Why bytes are not taken as a plan.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("it is no plan")]
    Foreign,
    #[error("it has format {0}, and this version reads formats {FORMAT} and {FORMAT_WITH_DROPPED}")]
    Format(String),
    #[error("it was changed after it was made; make a new plan, and give every node the same file")]
    Changed,
}

/// Reads a field of a plan.
pub fn field<T: std::str::FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, RestoreError> {
    text.parse().map_err(|why: T::Err| Unfit::PlanField { text: text.into(), why: why.to_string() }.into())
}

/// A plan. Ids, hashes and tallies are hexadecimal, and times are RFC 3339 in UTC.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    pub format: u32,
    /// Of the new cluster.
    pub cluster_id: String,
    pub cluster_name: String,
    pub made_at: String,
    pub backup: Origin,
    /// Nothing is kept that was recorded later. None: the whole point is kept.
    pub until: Option<String>,
    pub through: Option<Named>,
    pub groups: Vec<GroupCut>,
    /// For the groups that begin with a checkpoint. A plan without any is what earlier versions write and read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checkpoints: Vec<Start>,
    /// The clusters from the cut on, the oldest first. Empty: no restore or takeover lies behind the cut.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<DroppedCluster>,
    /// Sorted by name.
    pub journals: Vec<JournalCut>,
    pub notes: Vec<String>,
    /// The text of the new cluster's topology.
    pub topology: String,
    /// The text of its access table.
    pub access: Option<String>,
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
pub struct Origin {
    pub url: String,
    pub cluster_id: String,
    pub cluster_name: String,
    pub epoch: u64,
    /// If it is pruned, a later point of its epoch serves as well.
    pub point: String,
    pub time: String,
}

/// The entry that `--through` names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Named {
    pub journal: String,
    pub seq: u64,
    /// None: seq 0.
    pub key: Option<String>,
    /// All entries of its proposal. They are kept together.
    pub proposal: Vec<Seqs>,
}

/// Consecutive entries.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seqs {
    pub journal: String,
    pub first_seq: u64,
    pub last_seq: u64,
}

/// The last record of a group that is kept.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupCut {
    pub group: u32,
    pub last_index: u64,
    pub tally: String,
}

/// The checkpoint that a group begins with.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Start {
    pub group: u32,
    /// If it is pruned or damaged, another serves as well.
    pub checkpoint: String,
    pub last_index: u64,
    /// Whether the plan has read its tables, and the units before it.
    pub old_objects_read: bool,
    /// The first and last index of each stretch of records before it that is lost.
    pub lost_records: Vec<[u64; 2]>,
}

/// A cluster of which the backup has something behind the cut.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DroppedCluster {
    pub cluster_id: String,
    /// The epochs that takeovers have begun in it behind the cut, as NUMBER-ID.
    pub epochs: Vec<String>,
    /// Whether an earlier restore may have dropped some of its entries on purpose.
    pub has_target: bool,
}

/// What is kept and lost of a journal.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JournalCut {
    pub name: String,
    pub group: u32,
    /// None: the journal was created after the cut.
    pub last_seq: Option<u64>,
    pub chain_hash: Option<String>,
    pub last_entry: Option<Entry>,
    /// How many entries the point holds beyond the cut.
    pub lost_entries: u64,
    pub first_lost_entry: Option<Entry>,
    /// The newest sealed date that is kept.
    pub last_sealed: Option<String>,
    /// The newest date whose seal lies beyond the cut.
    pub lost_seal: Option<String>,
    /// The sessions with positions that are not settled at the cut.
    pub unsettled_sessions: Vec<Session>,
    /// The sessions that were prepared or settled beyond the cut, as the point has them.
    pub lost_settlements: Vec<Session>,
}

/// An entry, so that people recognise it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    pub seq: u64,
    pub key: String,
    pub kind: String,
    pub recorded_at: String,
}

/// A session in one currency.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Session {
    pub session: u32,
    pub business_date: String,
    pub currency: String,
    pub stage: Stage,
    /// The central bank's, once it is settled.
    pub reference: Option<String>,
}

/// How far a session has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    Open,
    Closed,
    Prepared,
    Settled,
}

impl JournalCut {
    /// Whether clients append to it, and not the cluster itself.
    pub fn is_clients(&self) -> bool {
        !self.name.starts_with(tercet_proto::limits::RESERVED_JOURNAL_PREFIX)
    }
}

impl Plan {
    /// The numbers of clients' entries that are kept, and of those beyond the cut.
    pub fn kept_and_lost(&self) -> (u64, u64) {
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
    pub fn to_value(&self) -> Result<Value, serde_json::Error> {
        let mut value = serde_json::to_value(self)?;
        value[CHECKSUM] = self.checksum()?.into();
        Ok(value)
    }

    /// Reads what a file holds.
    pub fn from_json(bytes: &[u8]) -> Result<Self, PlanError> {
        // Other JSON would take many times its size as a tree.
        serde_json::from_slice::<Marks>(bytes).map_err(|_| PlanError::Foreign)?;
        let mut fields: serde_json::Map<String, Value> =
            serde_json::from_slice(bytes).map_err(|_| PlanError::Foreign)?;
        let (stated, format) = (fields.remove(CHECKSUM), fields.get("format").ok_or(PlanError::Foreign)?);
        if *format != FORMAT && *format != FORMAT_WITH_DROPPED {
            return Err(PlanError::Format(format.to_string()));
        }
        let stated = stated.ok_or(PlanError::Foreign)?;
        let plan = serde_json::from_value::<Self>(fields.into()).ok();
        let plan = plan.filter(|plan| plan.checksum().is_ok_and(|computed| stated == computed));
        plan.ok_or(PlanError::Changed)
    }

    /// The facts of the new cluster, for a node's builder.
    pub fn birth(&self) -> Result<Birth, RestoreError> {
        let cluster_id = field::<ClusterId>(&self.cluster_id)?.0;
        Ok(Birth { cluster_id, topology: Topology::parse(&self.topology)?, access: self.access.clone() })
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
        for text in [format!("{value}"), format!("{value:#}").replace('\n', "\r\n")] {
            assert_eq!(Plan::from_json(text.as_bytes()), Ok(plan.clone()));
        }
        let refusal =
            |from, to| Plan::from_json(value.to_string().replace(from, to).as_bytes()).expect_err("refused");
        assert_eq!(refusal(":17", ":16"), PlanError::Changed);
        assert_eq!(refusal("\"notes\"", "\"nodes\""), PlanError::Changed);
        assert_eq!(refusal("\"format\":1", "\"format\":3"), PlanError::Format("3".into()));
        assert_eq!(refusal("{", ""), PlanError::Foreign);
    }
}
