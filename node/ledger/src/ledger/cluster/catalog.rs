//! What only group 0 stores: the cluster's id, topology and level, the group of each journal, and the data directory that each node
//! id is bound to, with that directory's last start. It also remembers which nodes are encrypted, even while their ids are unbound.
//!
//! Invariants: the first cluster id, the first mapping of a name and the first incarnation of a node win; the first two never
//! change, and a node id must be unbound before it gets another incarnation; the level never decreases; a topology change is
//! accepted only if its proposer knew the current version, and never changes a field that safety depends on (`may_follow`,
//! `may_revise`); the choice of a group depends only on the replicated state. A rebirth begins another cluster, for which all this
//! holds anew.

use std::collections::{BTreeMap, BTreeSet};

use tercet_proto::canonical::{CanonicalError, Reader};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::topology::{Agreed, Difference};

use super::access::AccessText;
use super::operations::Operations;
use super::policies::Policies;
use super::rebirth::Rebirth;
use crate::epoch::Record;
use crate::ledger::storage::store::{
    self, KeyIndex, LedgerError, Pair, TAG_ACCESS, TAG_CLUSTER, TAG_ENCRYPTED, TAG_EPOCH, TAG_NAME, TAG_NODE,
    TAG_REBIRTH,
};
use crate::level;

/// The data directory that a node id is bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Registered {
    /// The directory's number. 0: the node id is unbound.
    pub incarnation: u64,
    /// The directory's last known start, and the number that this process has drawn.
    pub start: u64,
    /// See `start`.
    pub nonce: u64,
    /// The level that it speaks.
    pub level: u16,
}

impl Registered {
    /// Encodes it: incarnation, start and nonce u64, level u16.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        for number in [self.incarnation, self.start, self.nonce] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&self.level.to_le_bytes());
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        Ok(Self {
            incarnation: reader.u64("incarnation")?,
            start: reader.u64("start")?,
            nonce: reader.u64("nonce")?,
            level: reader.u16("level")?,
        })
    }
}

/// The cluster's records in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Its id.
    pub id: [u8; 16],
    /// The log index of the last command that changed it.
    pub version: u64,
    /// The level that the cluster was raised to. No node writes anything that needs a higher level.
    pub level: u16,
    /// What planned operations have left in the log.
    pub operations: Operations,
    /// The settings that must be equal on all nodes.
    pub topology: Agreed,
}

/// A takeover that a group has gone through.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenedEpoch {
    /// Log index of the command that began the epoch.
    pub index: u64,
    /// The takeover's record.
    pub record: Record,
    /// The policies for class `geo` in the log that was carried on.
    pub policies: Policies,
    /// Whether the zones that were given up are back, or others in their place.
    pub is_closed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) cluster: Option<Cluster>,
    pub(crate) access: AccessText,
    pub(crate) journals: BTreeMap<String, u32>,
    /// The number of journals in each group.
    used: BTreeMap<u32, u64>,
    pub(crate) nodes: BTreeMap<u64, Registered>,
    /// The nodes whose data directories are expected to be encrypted.
    pub(crate) encrypted: BTreeSet<u64>,
    /// Sorted by number. Every group has them.
    pub(crate) epochs: BTreeMap<u64, OpenedEpoch>,
    /// The log index of the newest rebirth. Every group has it.
    pub(crate) reborn_at: Option<u64>,
    /// Index writes for the next checkpoint, one per key: a node id may be unbound and bound again between two checkpoints.
    changed: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The keys that the next checkpoint removes, unless they are written again.
    removed: Vec<Vec<u8>>,
}

impl Catalog {
    /// Forms the cluster. Returns the cluster, and whether it is new.
    pub(crate) fn form(
        &mut self,
        group: u32,
        version: u64,
        id: [u8; 16],
        topology: Agreed,
    ) -> (&Cluster, bool) {
        let new = self.cluster.is_none();
        let operations = Operations::default();
        let formed = Cluster { id, version, level: level::legacy::FORMED, operations, topology };
        let cluster = self.cluster.get_or_insert(formed);
        if new {
            self.changed.extend([cluster_pair(group, cluster)]);
        }
        (cluster, new)
    }

    /// Forgets the former cluster, except where its journals are.
    pub(crate) fn rebirth(&mut self, group: u32, index: u64, rebirth: Rebirth) {
        let Rebirth { cluster_id: id, topology, access, journals } = rebirth;
        let nodes =
            std::mem::take(&mut self.nodes).into_iter().map(|(id, known)| node_pair(group, id, known));
        let epochs = std::mem::take(&mut self.epochs).into_iter();
        let epochs = epochs.map(|(number, opened)| epoch_pair(group, number, &opened));
        for (key, _) in nodes.chain(epochs).chain([access_pair(group, &std::mem::take(&mut self.access))]) {
            self.changed.remove(&key);
            self.removed.push(key);
        }
        while let Some(&node_id) = self.encrypted.first() {
            self.set_encryption(group, node_id, false);
        }
        self.reborn_at = Some(index);
        self.changed.extend([rebirth_pair(group, index)]);
        if group != 0 {
            return;
        }
        let operations = Operations::default();
        let cluster = Cluster { id, version: index, level: level::legacy::REBORN, operations, topology };
        self.changed.extend([cluster_pair(group, self.cluster.insert(cluster))]);
        if let Some(toml) = access {
            self.access = AccessText { version: index, toml };
            self.changed.extend([access_pair(group, &self.access)]);
        }
        for (name, kept_by) in journals {
            if let Some(used) = self.journals.get(&name).and_then(|former| self.used.get_mut(former)) {
                *used -= 1;
            }
            self.note_mapping(&name, kept_by);
            self.changed.extend([name_pair(group, &name, kept_by)]);
        }
    }

    /// Changes the topology and returns its version. Proposing the same topology again changes nothing and is not an error.
    ///
    /// # Errors
    /// TOPOLOGY_REFUSED: the cluster is not formed, the version is outdated, or an unchangeable field would change.
    pub(crate) fn set_topology(
        &mut self,
        group: u32,
        version: u64,
        follows: u64,
        topology: Agreed,
        check: fn(&Agreed, &Agreed) -> Result<(), Vec<Difference>>,
    ) -> Result<u64, Refusal> {
        let refused = |why: String| Err(Refusal::new(Reason::TopologyRefused, "topology", why));
        let Some(cluster) = &mut self.cluster else { return refused("the cluster is not formed yet".into()) };
        if cluster.topology == topology {
            return Ok(cluster.version);
        }
        if cluster.version != follows {
            let known = cluster.version;
            return refused(format!(
                "it was changed meanwhile (version {known}, not {follows}): look at it again"
            ));
        }
        if let Err(differences) = check(&cluster.topology, &topology) {
            return refused(unchangeable(&differences));
        }
        (cluster.version, cluster.topology) = (version, topology);
        self.changed.extend([cluster_pair(group, cluster)]);
        Ok(version)
    }

    /// Raises the level and returns the current one. A lower level changes nothing and is not an error. Nodes that belong to no
    /// group (`outside`) are ignored.
    ///
    /// # Errors
    /// LEVEL_REFUSED: the cluster is not formed, or a registered node supports only a lower level.
    pub(crate) fn raise_level(
        &mut self,
        group: u32,
        version: u64,
        level: u16,
        outside: &[u64],
    ) -> Result<u16, Refusal> {
        let refused = |why: String| Err(Refusal::new(Reason::LevelRefused, "level", why));
        let Some(cluster) = &mut self.cluster else { return refused("the cluster is not formed yet".into()) };
        if level <= cluster.level {
            return Ok(cluster.level);
        }
        let less = speaking_less(&self.nodes, &cluster.topology, level, outside);
        if !less.is_empty() {
            return Err(Refusal::new(Reason::LevelRefused, "level", less).because(Cause::NodesBehind));
        }
        (cluster.version, cluster.level) = (version, level);
        self.changed.extend([cluster_pair(group, cluster)]);
        Ok(level)
    }

    /// Changes what planned operations leave in the log.
    ///
    /// # Errors
    /// RECOVERING: the cluster is not formed; what `change` refuses.
    pub(crate) fn operate(
        &mut self,
        group: u32,
        change: impl FnOnce(&mut Cluster) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let forming = || Refusal::new(Reason::Recovering, "", "the cluster is still being formed");
        let cluster = self.cluster.as_mut().ok_or_else(forming)?;
        change(cluster)?;
        self.changed.extend([cluster_pair(group, cluster)]);
        Ok(())
    }

    /// Replaces the access table.
    ///
    /// # Errors
    /// ACCESS_REFUSED: it was replaced meanwhile.
    pub(crate) fn set_access(
        &mut self,
        group: u32,
        version: u64,
        follows: u64,
        toml: String,
    ) -> Result<(), Refusal> {
        self.access.set(version, follows, toml)?;
        self.changed.extend([access_pair(group, &self.access)]);
        Ok(())
    }

    /// A message about the nodes that keep the cluster from reaching `level`, and what to do. Empty: there are none.
    pub(crate) fn speaking_less(&self, level: u16, outside: &[u64]) -> String {
        let topology = self.cluster.as_ref().map(|cluster| &cluster.topology);
        topology.map_or_else(String::new, |topology| speaking_less(&self.nodes, topology, level, outside))
    }

    /// The group of a journal, and whether it was chosen just now. The least used group is chosen, and among equals the lowest
    /// number. Before the cluster is formed, there is only group 0.
    pub(crate) fn map(&mut self, group: u32, name: &str) -> (u32, bool) {
        if let Some(&known) = self.journals.get(name) {
            return (known, false);
        }
        let groups = self.cluster.as_ref().map_or(1, |cluster| cluster.topology.groups);
        let chosen = (0..groups).min_by_key(|group| self.used.get(group).copied().unwrap_or(0)).unwrap_or(0);
        self.note_mapping(name, chosen);
        self.changed.extend([name_pair(group, name, chosen)]);
        (chosen, true)
    }

    /// Records that a journal already exists in a group. The first such record wins.
    pub(crate) fn adopt(&mut self, group: u32, name: &str, kept_by: u32) -> (u32, bool) {
        if let Some(&known) = self.journals.get(name) {
            return (known, false);
        }
        self.note_mapping(name, kept_by);
        self.changed.extend([name_pair(group, name, kept_by)]);
        (kept_by, true)
    }

    fn note_mapping(&mut self, name: &str, group: u32) {
        self.journals.insert(name.to_owned(), group);
        *self.used.entry(group).or_default() += 1;
    }

    /// Binds a node id to a data directory. Returns the incarnation that it is bound to, and whether that is new. Incarnation 0
    /// unbinds the node id, so that the next registration binds it again. For the directory that is bound already, a later start is
    /// recorded.
    pub(crate) fn register(&mut self, group: u32, node_id: u64, asked: Registered) -> (u64, bool) {
        let bound = self.nodes.get(&node_id).filter(|known| known.incarnation != 0 && asked.incarnation != 0);
        if let Some(&known) = bound
            && (known.incarnation != asked.incarnation || asked.start <= known.start)
        {
            return (known.incarnation, false);
        }
        let is_new = bound.is_none();
        self.nodes.insert(node_id, asked);
        self.changed.extend([node_pair(group, node_id, asked)]);
        (asked.incarnation, is_new)
    }

    /// Records whether a node is expected to be encrypted. The index has no row while none is.
    pub(crate) fn set_encryption(&mut self, group: u32, node_id: u64, expected: bool) {
        if expected {
            self.encrypted.insert(node_id);
        } else {
            self.encrypted.remove(&node_id);
        }
        let (key, value) = encrypted_pair(group, &self.encrypted);
        if self.encrypted.is_empty() {
            self.changed.remove(&key);
            self.removed.push(key);
        } else {
            self.changed.insert(key, value);
        }
    }

    /// Begins an epoch and returns the number of the group's current epoch. A former epoch changes nothing.
    pub(crate) fn open_epoch(&mut self, group: u32, index: u64, record: Record, policies: Policies) -> u64 {
        let (asked, known) = (record.number(), self.epochs.keys().next_back().copied());
        if let Some(known) = known.filter(|known| *known >= asked) {
            return known;
        }
        let opened = OpenedEpoch { index, record, policies, is_closed: false };
        self.changed.extend([epoch_pair(group, asked, &opened)]);
        self.epochs.insert(asked, opened);
        asked
    }

    pub(crate) fn newest_epoch(&self) -> Option<&OpenedEpoch> {
        self.epochs.values().next_back()
    }

    /// Whether the last takeover has given up zones that are not back.
    pub(crate) fn is_alone(&self) -> bool {
        self.newest_epoch().is_some_and(|opened| !opened.record.lost_zones.is_empty() && !opened.is_closed)
    }

    /// Acknowledgements of this epoch need the zones of their class again. Does nothing in a later epoch.
    pub(crate) fn close_alone(&mut self, group: u32, epoch: u64) {
        let newest = self.epochs.last_entry().filter(|opened| *opened.key() == epoch);
        if let Some(mut opened) = newest {
            opened.get_mut().is_closed = true;
            self.changed.extend([epoch_pair(group, epoch, opened.get())]);
        }
    }

    pub(crate) fn take_changed(&mut self) -> Vec<(Vec<u8>, Vec<u8>)> {
        std::mem::take(&mut self.changed).into_iter().collect()
    }

    /// The keys that are gone since the last checkpoint. Call it before [`Catalog::take_changed`].
    pub(crate) fn take_removed(&mut self) -> BTreeSet<Vec<u8>> {
        self.removed.drain(..).filter(|key| !self.changed.contains_key(key)).collect()
    }

    /// The index pairs of the whole catalog.
    pub(crate) fn pairs(&self, group: u32) -> impl Iterator<Item = Pair> {
        let cluster = self.cluster.iter().map(move |cluster| cluster_pair(group, cluster));
        let names = self.journals.iter().map(move |(name, chosen)| name_pair(group, name, *chosen));
        let nodes =
            self.nodes.iter().map(move |(node_id, registered)| node_pair(group, *node_id, *registered));
        let epochs = self.epochs.iter().map(move |(number, opened)| epoch_pair(group, *number, opened));
        let access = (self.access.version > 0).then(|| access_pair(group, &self.access));
        let reborn = self.reborn_at.map(|index| rebirth_pair(group, index));
        let encrypted = (!self.encrypted.is_empty()).then(|| encrypted_pair(group, &self.encrypted));
        cluster.chain(access).chain(names).chain(nodes).chain(epochs).chain(reborn).chain(encrypted)
    }

    pub(crate) fn restore(group: u32, index: &dyn KeyIndex) -> Result<Self, LedgerError> {
        let mut catalog = Self { reborn_at: stored_rebirth(group, index)?, ..Self::default() };
        if let Some(value) = index.get(&store::prefix(group, TAG_CLUSTER))? {
            catalog.cluster = Some(decode(&value)?);
        }
        if let Some(value) = index.get(&store::prefix(group, TAG_ACCESS))? {
            catalog.access = AccessText::decode(&value).map_err(|_| LedgerError::Corrupt("access table"))?;
        }
        if let Some(value) = index.get(&store::prefix(group, TAG_ENCRYPTED))? {
            let (ids, []) = value.as_chunks() else { return Err(LedgerError::Corrupt("encrypted nodes")) };
            catalog.encrypted = ids.iter().copied().map(u64::from_le_bytes).collect();
        }
        each(group, TAG_NAME, index, &mut |name, value| {
            let name = std::str::from_utf8(name).map_err(|_| LedgerError::Corrupt("journal map"))?;
            catalog.note_mapping(name, store::read_all(value, "journal map", |r| r.u32(""))?);
            Ok(())
        })?;
        each(group, TAG_NODE, index, &mut |node, value| {
            let node = node.try_into().map(u64::from_be_bytes).map_err(|_| LedgerError::Corrupt("node"))?;
            let registered = store::read_all(value, "node", |r| Registered::read(r))?;
            catalog.nodes.insert(node, registered);
            Ok(())
        })?;
        each(group, TAG_EPOCH, index, &mut |number, value| {
            let fault = || LedgerError::Corrupt("epoch");
            let number = number.try_into().map(u64::from_be_bytes).map_err(|_| fault())?;
            let (index, rest) = value.split_first_chunk().ok_or_else(fault)?;
            let (closed, rest) = rest.split_first().ok_or_else(fault)?;
            let (length, rest) = rest.split_first_chunk().ok_or_else(fault)?;
            let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
            let (policies, record) = rest.split_at_checked(length).ok_or_else(fault)?;
            let index = u64::from_le_bytes(*index);
            let record = Record::decode(record).map_err(|_| fault())?;
            let policies = Policies::decode(policies)?;
            let is_closed = *closed == 1;
            catalog.epochs.insert(number, OpenedEpoch { index, record, policies, is_closed });
            Ok(())
        })?;
        Ok(catalog)
    }
}

/// A message about the nodes that support less than `level`, without those in `outside`, and what to do. Empty: there are none.
fn speaking_less(
    nodes: &BTreeMap<u64, Registered>,
    topology: &Agreed,
    level: u16,
    outside: &[u64],
) -> String {
    let speaks_less = |(id, known): &(&u64, &Registered)| {
        known.incarnation != 0 && known.level < level && !outside.contains(id)
    };
    let name = |id| topology.node(id).map_or_else(|| format!("#{id}"), |node| node.name.clone());
    let words = nodes
        .iter()
        .filter(speaks_less)
        .map(|(id, known)| format!("{} speaks level {}", name(*id), known.level));
    let less: Vec<String> = words.collect();
    if less.is_empty() {
        return String::new();
    }
    format!("{}: start a newer version there, or take the node out of the cluster", less.join(", "))
}

fn cluster_pair(group: u32, cluster: &Cluster) -> Pair {
    let numbers = [&cluster.version.to_le_bytes()[..], &cluster.level.to_le_bytes()].concat();
    let mut value = [cluster.id.as_slice(), &numbers].concat();
    cluster.operations.put(&mut value);
    value.extend_from_slice(&cluster.topology.encode());
    (store::prefix(group, TAG_CLUSTER), value)
}

fn rebirth_pair(group: u32, index: u64) -> Pair {
    (store::prefix(group, TAG_REBIRTH), index.to_le_bytes().to_vec())
}

/// The log index of the newest rebirth in a group's checkpoint. None: it has seen none.
///
/// # Errors
/// The index cannot be read.
pub fn stored_rebirth(group: u32, index: &dyn KeyIndex) -> Result<Option<u64>, LedgerError> {
    let value = index.get(&store::prefix(group, TAG_REBIRTH))?;
    value.map(|value| store::read_all(&value, "rebirth", |reader| reader.u64(""))).transpose()
}

fn access_pair(group: u32, access: &AccessText) -> Pair {
    (store::prefix(group, TAG_ACCESS), access.encode())
}

fn name_pair(group: u32, name: &str, chosen: u32) -> Pair {
    ([&store::prefix(group, TAG_NAME), name.as_bytes()].concat(), chosen.to_le_bytes().to_vec())
}

fn epoch_pair(group: u32, number: u64, opened: &OpenedEpoch) -> Pair {
    let policies = opened.policies.encode();
    let length = u32::try_from(policies.len()).unwrap_or(u32::MAX).to_le_bytes();
    let closed = [u8::from(opened.is_closed)];
    let value =
        [&opened.index.to_le_bytes()[..], &closed, &length, &policies, &opened.record.encode()].concat();
    ([store::prefix(group, TAG_EPOCH).as_slice(), &number.to_be_bytes()].concat(), value)
}

fn node_pair(group: u32, node_id: u64, registered: Registered) -> Pair {
    let mut value = Vec::new();
    registered.put(&mut value);
    ([store::prefix(group, TAG_NODE).as_slice(), &node_id.to_be_bytes()].concat(), value)
}

fn encrypted_pair(group: u32, nodes: &BTreeSet<u64>) -> Pair {
    (store::prefix(group, TAG_ENCRYPTED), nodes.iter().flat_map(|id| id.to_le_bytes()).collect())
}

fn decode(value: &[u8]) -> Result<Cluster, LedgerError> {
    let mut reader = Reader::new(value);
    let mut read = || {
        Ok(Cluster {
            id: reader.array("")?,
            version: reader.u64("")?,
            level: reader.u16("")?,
            operations: Operations::read(&mut reader)?,
            topology: Agreed::decode(reader.rest())?,
        })
    };
    read().map_err(|_: CanonicalError| LedgerError::Corrupt("cluster"))
}

/// Describes the fields that cannot be changed.
fn unchangeable(differences: &[Difference]) -> String {
    let fields: Vec<String> =
        differences.iter().map(|difference| difference.between("the file", "the cluster")).collect();
    format!("this never changes: {}", fields.join("; "))
}

/// Receives one pair of a scan.
pub(crate) type TakePair<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), LedgerError> + 'a;

/// Scans the keys of one tag, and stops at the first error. The keys are passed without group and tag.
pub(crate) fn each(
    group: u32,
    tag: u8,
    index: &dyn KeyIndex,
    take: &mut TakePair<'_>,
) -> Result<(), LedgerError> {
    let prefix = store::prefix(group, tag);
    let mut fault = None;
    index.scan_prefix(&prefix, &mut |key, value| {
        fault = take(key.get(prefix.len()..).unwrap_or_default(), value).err();
        fault.is_none()
    })?;
    fault.map_or(Ok(()), Err)
}
