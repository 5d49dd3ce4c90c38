//! Builds the data directory of a new cluster's node from the log of another cluster (docs/contributors/design-replication.md).
//!
//! ```text
//! each group:  the original's records from index 0 | the new voters | in group 0, all abandoned histories but the newest | Rebirth
//! ```
//!
//! `units` writes the original's records. They are applied meanwhile, so the node's first start replays nothing. A group may begin with a
//! checkpoint instead, whose tables and units `inherit` copies.
//!
//! Invariants: the new records depend only on the original's records and on what the plan says, so they are the same on all nodes,
//! whichever release builds each; memory does not grow with the log; the directory is of no use before [`Builder::finish`] has returned.

mod blocking_log;
mod dropped;
mod inherit;
mod units;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message as _;
use tercet_proto::topology::Topology;
use tercet_proto::v1::AbandonedHistory;
use tercet_proto::v1::abandoned_history::Restore;
use tercet_proto::v1::abandoned_history::restore::LogEnd;
use tercet_storage::archive::{Archive, Cluster, Limits};
use tercet_storage::cipher::{self, WrappingKeys};
use tercet_storage::disk::{DiskChoice, open_directory};
use tercet_storage::folder::{DirFolder, Folder};
use tercet_storage::index::{Index, TableOptions};
use tercet_storage::{LogOptions, LogPoint, LogRecord, SegmentLog, StoreId};

pub use self::blocking_log::BlockingLog;
pub use self::dropped::Dropped;
pub use self::inherit::{Bequest, Heir};
use self::units::{Fault, Units};
use crate::access::Table;
use crate::codec::{TAG_BLANK, TAG_MEMBERSHIP, TAG_PROPOSAL, membership_of, vote_after_loss};
use crate::data_dir::{self, hex};
use crate::epoch::Keeper as _;
use crate::identity::{Drawn, Identity, IdentityError};
use crate::keys::{SledKeys, checkpoint_offline, checkpoint_unmerged, open_stored};
use crate::ledger::{
    CheckpointTurn, Command, CommandView, Ledger, PreparedCommand, ProposalBuilder, ProposalHeader,
    ProposalView, Rebirth,
};
use crate::level::legacy::{REBORN, TRACKED_HISTORIES};
use crate::rows;
use crate::rows::replace_rows;
use crate::topology_file;

/// Distance to the original's last term. It only keeps the numbers apart: the clusters take no messages from each other.
const TERMS_APART: u64 = 1_000;

/// The facts of the new cluster. Every node must be built from the same ones, and from the same records.
#[derive(Debug, Clone)]
pub struct Birth {
    /// Its id, which no other cluster has.
    pub cluster_id: [u8; 16],
    /// Its topology, with as many groups as the original had.
    pub topology: Topology,
    /// Its access table. None: it has none.
    pub access: Option<String>,
}

impl Birth {
    /// Checks what the new cluster would refuse.
    fn validate(&self) -> Result<(), BuildError> {
        self.topology.validate().map_err(|error| BuildError::Input(format!("topology: {error}")))?;
        if let Some(toml) = &self.access {
            Table::parse(toml).map_err(|why| BuildError::Input(format!("access table: {why}")))?;
        }
        self.command(0, Vec::new()).map(drop)
    }

    fn command(&self, group: u32, journals: Vec<(String, u32)>) -> Result<PreparedCommand, BuildError> {
        let access = self.access.clone().filter(|_| group == 0);
        let (cluster_id, topology) = (self.cluster_id, self.topology.agreed());
        let rebirth = Rebirth { cluster_id, topology, access, journals };
        PreparedCommand::new(&Command::Rebirth(Box::new(rebirth))).map_err(BuildError::input)
    }
}

/// Why a directory is not built. What is in it has to be removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The node, the directory or a fact of the new cluster is refused.
    #[error("{0}")]
    Input(String),
    /// The records are no whole log.
    #[error("group {group}, record {index}: {why}")]
    Record {
        /// The group.
        group: u32,
        /// The record's index.
        index: u64,
        /// What is wrong.
        why: String,
    },
    /// The directory cannot be begun, or its key cannot be wrapped.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The directory cannot be written.
    #[error("{}: {why}", dir.display())]
    Disk {
        /// The directory.
        dir: PathBuf,
        /// What has failed.
        why: String,
    },
}

impl BuildError {
    fn input(why: impl ToString) -> Self {
        Self::Input(why.to_string())
    }

    fn disk(dir: &Path, why: impl ToString) -> Self {
        Self::Disk { dir: dir.to_path_buf(), why: why.to_string() }
    }
}

/// The empty stores of a node that is to be built.
pub struct Medium {
    /// The node's id in the new topology.
    pub node_id: u64,
    /// The number of its data directory.
    pub incarnation: u64,
    /// Its log. If that is stepped, the builder starts no thread.
    pub log: BlockingLog,
    /// Where its units go, and the tables of a checkpoint.
    pub folder: Arc<dyn Folder>,
    /// The limits of its units.
    pub limits: Limits,
    /// Its index. It must keep its tables in `folder` if a group begins with a checkpoint.
    pub index: Arc<Index>,
}

/// What a built node keeps beside its log, its units and its index.
#[derive(Debug)]
pub struct Reborn {
    /// For the file EPOCH: the last index of each group.
    pub floors: Vec<u64>,
    /// For the file TOPOLOGY.
    pub cluster: crate::ledger::Cluster,
}

/// A directory that is being built. Every call blocks.
pub struct Builder {
    birth: Birth,
    units: Units,
    /// By group.
    ledgers: Vec<Ledger>,
    /// For the groups that have begun with a checkpoint, its last record.
    resumed: BTreeMap<u32, u64>,
    /// Whether the operator has chosen an earlier moment than the backup's end.
    has_target: bool,
    dropped: Vec<Dropped>,
    heir: Heir,
    index: Arc<Index>,
    log: BlockingLog,
    node_id: u64,
    /// For messages.
    dir: PathBuf,
    /// Last, because it locks the directory. None: the caller keeps what [`Reborn`] has.
    identity: Option<Identity>,
}

impl Builder {
    /// Begins the directory of `node` in `dir`, which is empty or missing. It is encrypted if there are wrapping keys.
    ///
    /// # Errors
    /// See [`BuildError`].
    pub fn begin(dir: &Path, node: &str, birth: Birth, keys: &WrappingKeys) -> Result<Self, BuildError> {
        birth.validate()?;
        let topology = &birth.topology;
        let unknown = || BuildError::Input(format!("the topology has no node {node:?}"));
        let node_id = topology.node(node).ok_or_else(unknown)?.id;
        data_dir::prepare(dir).map_err(BuildError::input)?;
        if std::fs::read_dir(dir).map_err(|error| BuildError::disk(dir, error))?.next().is_some() {
            return Err(BuildError::Input(format!("{} is not empty", dir.display())));
        }
        let drawn =
            Drawn { incarnation: rand::random::<u64>() >> 1, store: StoreId(rand::random()), nonce: 1 };
        let identity = Identity::open_keyed(dir, &topology.cluster.name, node_id, node, drawn, keys)?;
        let created = open_medium(&identity, topology).and_then(|medium| Self::create(medium, birth));
        let mut builder = created.map_err(|why| BuildError::disk(dir, why))?;
        (builder.dir, builder.identity) = (identity.dir().to_path_buf(), Some(identity));
        Ok(builder)
    }

    /// Begins a node in stores that are no directory, such as those of a simulation.
    ///
    /// # Errors
    /// See [`BuildError`].
    pub fn on(medium: Medium, birth: Birth) -> Result<Self, BuildError> {
        birth.validate()?;
        Self::create(medium, birth).map_err(|why| BuildError::disk(Path::new("."), why))
    }

    fn create(medium: Medium, birth: Birth) -> Result<Self, Fault> {
        let Medium { node_id, incarnation, log, folder, limits, index } = medium;
        let archive = Archive::open(folder, limits, &incarnation.to_string())?;
        archive.claim(Cluster::named(&birth.cluster_id))?;
        log.log().attach(archive.clone())?;
        let ledger_of = |group| Ledger::new(group, Arc::new(SledKeys(index.clone())));
        let ledgers: Vec<Ledger> = (0..birth.topology.cluster.groups).map(ledger_of).collect();
        Ok(Self {
            units: Units::start(archive.clone(), !log.is_stepped())?,
            birth,
            ledgers,
            resumed: BTreeMap::new(),
            has_target: false,
            dropped: Vec::new(),
            heir: Heir(archive),
            index,
            log,
            node_id,
            dir: ".".into(),
            identity: None,
        })
    }

    /// Notes that the restore drops entries on purpose, so that salvage does not book them again by itself.
    pub const fn set_has_target(&mut self, has_target: bool) {
        self.has_target = has_target;
    }

    /// Notes the clusters and epochs that lie behind the cut, the oldest first. The new cluster asks for their salvage, too.
    pub fn set_dropped(&mut self, dropped: Vec<Dropped>) {
        self.dropped = dropped;
    }

    /// What writes the files of a checkpoint.
    #[must_use]
    pub fn heir(&self) -> Heir {
        self.heir.clone()
    }

    /// Begins a group with the rows of a checkpoint, whose tables are written. Its units must be taken before the records after them are
    /// pushed. Those that the checkpoint covers are only stored.
    ///
    /// # Errors
    /// See [`BuildError`].
    pub fn resume(&mut self, group: u32, rows: &[u8]) -> Result<(), BuildError> {
        let missing = || BuildError::Input(format!("the topology has no group {group}"));
        let ledger = self.ledgers.get_mut(group as usize).ok_or_else(missing)?;
        *ledger =
            load_checkpoint(&self.index, group, rows).map_err(|error| BuildError::disk(&self.dir, error))?;
        self.resumed.extend(ledger.applied().map(|(_, index)| (group, index)));
        Ok(())
    }

    /// Applies and stores a group's next record. Each group begins with index 0.
    ///
    /// # Errors
    /// See [`BuildError`].
    pub fn push(&mut self, group: u32, record: LogRecord) -> Result<(), BuildError> {
        let dir = &self.dir;
        let missing = || BuildError::Input(format!("the topology has no group {group}"));
        let ledger = self.ledgers.get_mut(group as usize).ok_or_else(missing)?;
        if self.resumed.get(&group).is_none_or(|covered| record.index > *covered) {
            apply(ledger, &record)?;
        }
        if ledger.is_checkpoint_due(CheckpointTurn::default()) {
            checkpoint_offline(ledger, &self.index).map_err(|error| BuildError::disk(dir, error))?;
        }
        self.units.push(group, record).map_err(|why| BuildError::disk(dir, why))
    }

    /// A group's state after the records that it has got.
    #[must_use]
    pub fn ledger(&self, group: u32) -> Option<&Ledger> {
        self.ledgers.get(group as usize)
    }

    /// Passes every group to the new cluster. Afterwards the directory is durable and closed, and may be renamed.
    ///
    /// # Errors
    /// See [`BuildError`].
    pub fn finish(mut self) -> Result<Reborn, BuildError> {
        let (dir, mut journals) = (self.dir.clone(), unmapped(&self.ledgers));
        if let Some(cluster) = self.ledgers.first().and_then(Ledger::cluster) {
            let (had, has) = (cluster.topology.groups, self.birth.topology.cluster.groups);
            if had != has {
                return Err(BuildError::Input(format!("the topology has {has} groups, and the log {had}")));
            }
            if cluster.id == self.birth.cluster_id {
                return Err(BuildError::input("the new cluster has the id of the original"));
            }
        }
        let (level, mut ends) = (level_of(&self.ledgers), Vec::new());
        let kept =
            self.ledgers.iter().filter_map(Ledger::applied).map(|(term, index)| LogEnd { term, index });
        let cluster_id = self.birth.cluster_id.to_vec().into();
        let restore = Restore { cluster_id, kept: kept.collect(), has_target: self.has_target };
        let is_tracked = level >= TRACKED_HISTORIES || !self.dropped.is_empty();
        for ledger in &mut self.ledgers {
            let at_cut = ledger.abandoned_by_restore(restore.clone()).filter(|_| is_tracked);
            let histories =
                at_cut.map(|at_cut| dropped::histories(at_cut, &self.dropped)).unwrap_or_default();
            let records = new_records(ledger, &self.birth, std::mem::take(&mut journals), level, histories)?;
            records.iter().try_for_each(|record| apply(ledger, record))?;
            ends.push(records);
        }
        self.write(ends).map_err(|why| BuildError::disk(&dir, why))
    }

    /// Writes each group's new records, its checkpoint, and the files that name the new cluster.
    fn write(&mut self, ends: Vec<Vec<LogRecord>>) -> Result<Reborn, Fault> {
        let (log, mut floors) = (&mut self.log, Vec::new());
        self.units.finish(log)?;
        for (ledger, records) in self.ledgers.iter_mut().zip(ends) {
            let [voters, .., rebirth] = &records[..] else { return Err("a group has no rebirth".into()) };
            let (group, last) = (ledger.group(), rebirth.point());
            let row = rows::membership_row(group, voters)?;
            let vote = vote_after_loss(last.term, None, self.node_id);
            log.write(|log, done| log.append(group, records, done))?;
            log.log().save_committed(group, last)?;
            log.write(|log, done| log.save_vote(group, vote, done))?;
            // The node merges what it has inherited while it serves.
            let is_resumed = self.resumed.contains_key(&group);
            (if is_resumed { checkpoint_unmerged } else { checkpoint_offline })(ledger, &self.index)?;
            self.index.commit(vec![row])?;
            floors.push(last.index);
        }
        log.close();
        log.log().failure().map_or(Ok(()), Err)?;
        let cluster = self.ledgers.first().and_then(Ledger::cluster).ok_or("group 0 has no cluster")?;
        if let Some(identity) = &self.identity {
            (0..).zip(&floors).try_for_each(|(group, floor)| identity.raise_floor(group, *floor))?;
            topology_file::ensure_spoken(cluster.level)?;
            topology_file::write(identity.dir(), &topology_file::at_running_level(cluster.clone()))?;
            identity.learn_cluster_id(&hex(&cluster.id))?;
            // With a start counted, the node notices a log that is lost before its first one.
            identity.begin(log.log().durable_batch())?;
        }
        Ok(Reborn { floors, cluster: cluster.clone() })
    }
}

/// Makes the stores of a new directory.
fn open_medium(identity: &Identity, topology: &Topology) -> Result<Medium, Fault> {
    let (dir, key, store) = (identity.dir(), identity.key(), identity.noted().store);
    let options = LogOptions {
        segment_bytes: u64::from(topology.storage.segment_mib) << 20,
        store: Some(store),
        ..LogOptions::default()
    };
    // If this fails, the node's start fails to do it, too, and warns.
    drop(data_dir::set_nocow(dir));
    let disk = open_directory(&dir.join("log"), DiskChoice::Portable)?;
    let log = BlockingLog::threaded(SegmentLog::open_keyed(disk, options, key, &mut |_| Ok(()))?.0);
    let folder = cipher::folder(DirFolder::new(dir), key);
    let index = Arc::new(Index::open_of_keyed(&dir.join("index"), store, key)?);
    index.attach(folder.clone(), TableOptions::default());
    let (node_id, incarnation) = (identity.node_id(), identity.incarnation());
    Ok(Medium { node_id, incarnation, log, folder, limits: Limits::default(), index })
}

/// Makes a checkpoint's rows those of a group, and opens its state. The index' folder has its tables.
///
/// # Errors
/// The rows are malformed, a table is not the listed one, or the disk fails.
pub fn load_checkpoint(index: &Arc<Index>, group: u32, rows: &[u8]) -> std::io::Result<Ledger> {
    let rows =
        rows::decode(rows).ok_or_else(|| std::io::Error::other("a checkpoint's rows are malformed"))?;
    // No table lies in that directory, so each is expected in its place.
    replace_rows(index, group, rows, "incoming")?;
    let ledger = open_stored(index, group).map_err(std::io::Error::other)?;
    match ledger.tables().lost() {
        Some(why) => Err(std::io::Error::other(why.to_owned())),
        None => Ok(ledger),
    }
}

fn apply(ledger: &mut Ledger, record: &LogRecord) -> Result<(), BuildError> {
    let (group, LogRecord { index, term, .. }) = (ledger.group(), record);
    let refused = |why: String| BuildError::Record { group, index: *index, why };
    let (last_term, next) = ledger.applied().map_or((0, 0), |(term, index)| (term, index + 1));
    if *index != next || *term < last_term {
        return Err(refused(format!(
            "it has term {term}, and record {next} from term {last_term} on is due"
        )));
    }
    let applied = match record.tag {
        TAG_PROPOSAL => ledger.apply(*term, *index, &record.payload).map(drop),
        TAG_BLANK | TAG_MEMBERSHIP => ledger.apply_other(*term, *index),
        tag => return Err(refused(format!("tag {tag} is not known to this version"))),
    };
    applied.map_err(|error| refused(error.to_string()))
}

/// The journals that a group holds although group 0 does not say so. With one group nothing is mapped.
fn unmapped(ledgers: &[Ledger]) -> Vec<(String, u32)> {
    let [zero, _, ..] = ledgers else { return Vec::new() };
    let held =
        ledgers.iter().flat_map(|ledger| ledger.journals(None).map(|one| (one.name(), ledger.group())));
    let unknown = held.filter(|(name, group)| zero.mapped_group(name) != Some(*group));
    unknown.map(|(name, group)| (name.to_string(), group)).collect()
}

/// The level that the original had reached. Group 0 may be cut before a raise that the entries of another group need.
fn level_of(ledgers: &[Ledger]) -> u16 {
    let of = |ledger: &Ledger| ledger.needed_level().max(ledger.cluster().map_or(0, |cluster| cluster.level));
    ledgers.iter().map(of).max().unwrap_or(0)
}

/// The new voters, and the rebirth. That sets level 2, so a raise to the original's `level` follows it in the same proposal, and then the
/// newest of the `histories` that the restore abandons. Each older one has a proposal before it, because a record opens at most one.
fn new_records(
    ledger: &Ledger,
    birth: &Birth,
    journals: Vec<(String, u32)>,
    level: u16,
    mut histories: Vec<AbandonedHistory>,
) -> Result<Vec<LogRecord>, BuildError> {
    let group = ledger.group();
    let missing = || BuildError::Record { group, index: 0, why: "it is missing".into() };
    let (term, last) = ledger.applied().ok_or_else(missing)?;
    let mut voters: Vec<u64> = birth.topology.voters().map(|voter| voter.id).collect();
    voters.sort_unstable();
    // Every voter is restored with all that comes before, so that is placed in every class.
    let begin_proposal = || {
        ProposalBuilder::new(ProposalHeader {
            leader: 0,
            leader_clock_us: ledger.recorded_at_us(),
            city_watermark: last + 1,
            geo_watermark: last + 1,
        })
    };
    let open = |history: AbandonedHistory| Command::RecordHistory(history.encode_to_vec());
    let mut rebirth = begin_proposal();
    rebirth.push_prepared(&birth.command(group, journals)?);
    if group == 0 && level > REBORN {
        rebirth.push(&Command::RaiseLevel { level, outside: Vec::new() }).map_err(BuildError::input)?;
    }
    if let Some(newest) = histories.pop() {
        rebirth.push(&open(newest)).map_err(BuildError::input)?;
    }
    let mut payloads = vec![(TAG_MEMBERSHIP, membership_of(&voters, &voters))];
    for older in histories {
        let mut proposal = begin_proposal();
        proposal.push(&open(older)).map_err(BuildError::input)?;
        payloads.push((TAG_PROPOSAL, proposal.finish()));
    }
    payloads.push((TAG_PROPOSAL, rebirth.finish()));
    let term = term.saturating_add(TERMS_APART);
    let record = |(index, (tag, payload))| LogRecord { index, term, leader: 0, tag, payload };
    Ok((last + 1..).zip(payloads).map(record).collect())
}

/// Where group 0 ends, if that is still its rebirth: then no leader of the new cluster has reached this node. `floor` is the group's.
#[must_use]
pub fn untouched_end(log: &SegmentLog, floor: u64) -> Option<LogPoint> {
    let last = log.state(0).last.filter(|last| last.index == floor && floor > 0)?;
    let record = log.read(0, floor..floor + 1, usize::MAX).ok()?.pop()?;
    let proposal = ProposalView::parse(&record.payload).ok().filter(|_| record.tag == TAG_PROPOSAL)?;
    matches!(proposal.commands().next(), Some(Ok(CommandView::Other(Command::Rebirth(_))))).then_some(last)
}

#[cfg(test)]
mod tests;
