//! The topology that a node runs with: the cluster's copy once it is known, before that the node's own file. Also reports how the
//! two differ, and holds the cluster's level ([`crate::level`]).
//!
//! The cluster's copy is part of group 0's state. A node writes the version that it has applied to `TOPOLOGY`, next to `NODE`, so
//! that it is available before any group is opened. A node without that file asks the other nodes, and checks their answers again
//! before it takes part.
//!
//! Invariants: a node does not run if its file differs in a field that must be equal everywhere; all code that reads sites, zones,
//! nodes, groups, preferences, timing or regime uses the cluster's copy; `TOPOLOGY` is written before `NODE` gets the cluster's id,
//! and only with what this node has applied, so that no durable state depends on hearsay; its level is never below [`level::OLDEST`], although
//! group 0 may be; a change that the running process cannot
//! take over ends it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tercet_datadir::topology_file::{TruthError, at_running_level, ensure_spoken, read, write};
use tercet_proto::topology::{
    self, Agreed, Difference, Role, Timing, Topology, Verdict, differences, may_revise,
};
use tercet_proto::v1;

use crate::data_dir::hex;
use crate::identity::Identity;
use crate::ledger::{Cluster, Operations, Preference};
use crate::level;
use crate::placement::Voter;
use crate::raft::network::peers::Peers;

/// How long a node that does not know the cluster's copy waits for another node's answer before it uses its own file.
const ASK: Duration = Duration::from_millis(400);

/// One topology that this process has used. Versions are never freed, so that references into them stay valid; changes are few.
struct Version {
    /// With the zones in the order that operators prefer.
    topology: Topology,
    agreed: Agreed,
    preference: Preference,
    next: OnceLock<Box<Version>>,
}

impl Version {
    fn new(file: &Topology, agreed: &Agreed, preference: &Preference) -> Self {
        let mut topology = agreed.over(file);
        topology.prefer(&preference.first, &preference.avoided);
        Self { topology, agreed: agreed.clone(), preference: preference.clone(), next: OnceLock::new() }
    }
}

/// The topology in force; see the module's description. Dereferences to the current version.
pub struct Truth {
    dir: PathBuf,
    file: Topology,
    said: Agreed,
    first: Version,
    /// The timing that the groups were started with.
    timing: Timing,
    known: Mutex<Known>,
    refused: AtomicBool,
    /// Whether the cluster was found at a level that this version does not speak.
    outdated: AtomicBool,
}

#[derive(Default)]
struct Known {
    cluster: Option<Arc<Cluster>>,
    /// The version in `TOPOLOGY`. 0: none.
    kept: u64,
    /// Why a newer version could not be written there.
    not_kept: Option<String>,
    /// Before the cluster is formed: how the files of the other nodes differ from this node's.
    others: BTreeMap<u64, Vec<Difference>>,
}

impl Deref for Truth {
    type Target = Topology;

    #[inline]
    fn deref(&self) -> &Topology {
        &self.newest().topology
    }
}

impl Truth {
    /// The initial state: the node's file, and the cluster's copy, which was either read from `TOPOLOGY` (`kept`) or reported by
    /// another node.
    ///
    /// # Errors
    /// The file differs in a field that must be equal everywhere.
    pub fn new(dir: &Path, file: Topology, cluster: Option<Cluster>, kept: bool) -> Result<Self, TruthError> {
        let (said, cluster) = (file.agreed(), cluster.map(at_running_level));
        let first = match &cluster {
            Some(cluster) => {
                ensure_spoken(cluster.level)?;
                ensure_fits(&said, &cluster.topology)?;
                Version::new(&file, &cluster.topology, &cluster.operations.preference)
            }
            None => {
                let (topology, agreed) = (file.clone(), said.clone());
                Version { topology, agreed, preference: Preference::default(), next: OnceLock::new() }
            }
        };
        let kept = cluster.as_ref().filter(|_| kept).map_or(0, |cluster| cluster.version);
        let known = Known { cluster: cluster.map(Arc::new), kept, ..Known::default() };
        let timing = first.topology.timing();
        Ok(Self {
            dir: dir.to_path_buf(),
            file,
            said,
            first,
            timing,
            known: Mutex::new(known),
            refused: AtomicBool::new(false),
            outdated: AtomicBool::new(false),
        })
    }

    /// Reads `TOPOLOGY`. If it is missing or cannot be trusted, asks the other nodes.
    ///
    /// # Errors
    /// It cannot be trusted, it is missing although it must exist, or the file differs in a field that must be equal everywhere.
    pub async fn open(identity: &Arc<Identity>, file: Topology) -> Result<Self, TruthError> {
        let (dir, id) = (identity.dir(), identity.cluster_id());
        let kept = read(dir, &id);
        if let Ok(Some(cluster)) = kept {
            return Self::new(dir, file, Some(cluster), true);
        }
        let heard = ask(identity, &file).await.filter(|heard| id.is_empty() || hex(&heard.id) == id);
        match kept {
            // The file is damaged or belongs to another cluster, so the other nodes' answer replaces it.
            Err(why) if heard.is_none() => return Err(why),
            Err(why) => tracing::warn!(%why, "what the others say is taken for it"),
            Ok(_) if heard.is_none() && !id.is_empty() => {
                let why =
                    "is missing, and no other node says what it held; it is the same on all nodes: copy one";
                return Err(TruthError::File { dir: dir.to_path_buf(), why: why.into() });
            }
            Ok(_) => {}
        }
        Self::new(dir, file, heard, false)
    }

    fn newest(&self) -> &Version {
        let mut version = &self.first;
        while let Some(next) = version.next.get() {
            version = next;
        }
        version
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The content of this node's file, which it proposes when it forms the cluster.
    #[must_use]
    pub fn said(&self) -> &Agreed {
        &self.said
    }

    /// The topology as it would be under this preference.
    #[must_use]
    pub fn preferring(&self, preference: &Preference) -> Topology {
        Version::new(&self.file, &self.newest().agreed, preference).topology
    }

    /// The topology in force without the nodes that this node's file lacks and that are no members, and without their zones and sites.
    #[must_use]
    pub fn without_retired(&self, is_member: impl Fn(u64) -> bool) -> Topology {
        let Version { agreed, preference, .. } = self.newest();
        Version::new(&self.file, &agreed.without_retired(&self.said, is_member), preference).topology
    }

    /// Whether the cluster's copy has this node. True while no copy is known.
    #[must_use]
    pub fn has(&self, node: u64) -> bool {
        self.newest().agreed.node(node).is_some()
    }

    /// The cluster's level, as far as it is known.
    #[must_use]
    pub fn level(&self) -> u16 {
        self.known().cluster.as_ref().map_or(level::OLDEST, |cluster| cluster.level)
    }

    /// Whether the directory has a `TOPOLOGY`, and so is bound to its cluster.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        self.known().kept > 0
    }

    /// For a simulation, which writes no `TOPOLOGY`: what was learnt counts as kept.
    pub fn assume_kept(&self) {
        let mut known = self.known();
        known.kept = known.cluster.as_ref().map_or(0, |cluster| cluster.version).max(known.kept);
    }

    /// The cluster's copy, once it is known.
    #[must_use]
    pub fn cluster(&self) -> Option<Arc<Cluster>> {
        self.known().cluster.clone()
    }

    /// Writes `TOPOLOGY` for a copy of group 0 that is about to be installed. The copied state has applied `cluster`, and its files
    /// need that level. A simulation has no directory, and writes nothing.
    pub(crate) fn keep_copied(&self, cluster: &Cluster) -> Result<(), TruthError> {
        ensure_spoken(cluster.level)?;
        let cluster = &at_running_level(cluster.clone());
        let mut known = self.known();
        if known.kept < cluster.version {
            if !self.dir.as_os_str().is_empty() {
                write(&self.dir, cluster)?;
            }
            known.kept = cluster.version;
        }
        Ok(())
    }

    /// Whether the newest copy is stored. False if it could not be written.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.known().not_kept.is_none()
    }

    /// Whether the topology is the reason why the node stopped.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.refused.load(Ordering::Acquire)
    }

    /// Checks a level that the running node has learnt of.
    ///
    /// # Errors
    /// This version does not speak it, so the node cannot continue.
    pub fn on_level(&self, level: u16) -> Result<(), TruthError> {
        ensure_spoken(level).inspect_err(|_| self.outdated.store(true, Ordering::Release))
    }

    /// Whether the cluster's level is the reason why the node stopped.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.outdated.load(Ordering::Acquire)
    }

    /// Whether another node's file differs while the cluster is not formed yet.
    #[must_use]
    pub fn is_disputed(&self) -> bool {
        let known = self.known();
        known.cluster.is_none() && !known.others.is_empty()
    }

    /// Takes over the cluster's topology. `applied`: it comes from this node's own state, so it is written to `TOPOLOGY`. Returns
    /// true if the topology in force has changed.
    ///
    /// # Errors
    /// The node cannot continue.
    pub fn learn(&self, cluster: Cluster, applied: bool) -> Result<bool, TruthError> {
        self.on_level(cluster.level)?;
        let cluster = at_running_level(cluster);
        let mut known = self.known();
        let is_old = known.cluster.as_ref().is_some_and(|old| old.version > cluster.version);
        if applied && known.kept < cluster.version {
            match write(&self.dir, &cluster) {
                Ok(()) => {
                    (known.kept, known.not_kept) = (cluster.version, None);
                }
                // The older copy is sufficient, because the log has the later changes. A full disk must not end all nodes.
                Err(error) if known.kept > 0 => {
                    tracing::warn!(%error, "the newest topology is not kept: tried again");
                    known.not_kept = Some(format!("{error}: tried again"));
                }
                Err(error) => return Err(error),
            }
        }
        if is_old {
            return Ok(false);
        }
        let refused = |error| {
            self.refused.store(true, Ordering::Release);
            error
        };
        ensure_fits(&self.said, &cluster.topology).map_err(refused)?;
        let newest = self.newest();
        let preference = &cluster.operations.preference;
        let changes = newest.agreed != cluster.topology || newest.preference != *preference;
        if changes {
            if let Err(differences) = may_revise(&newest.agreed, &cluster.topology) {
                return Err(refused(TruthError::StartAgain(list(&differences))));
            }
            let next = Version::new(&self.file, &cluster.topology, preference);
            // The lock is held, so the cell is still empty.
            let _ = newest.next.set(Box::new(next));
        }
        known.others.clear();
        known.cluster = Some(Arc::new(cluster));
        Ok(changes)
    }

    /// Adds to a greeting what this node knows of the topology.
    pub fn ask_with(&self, request: &mut v1::HelloRequest) {
        request.topology_digest = self.said.digest().to_vec().into();
        request.topology_version = self.known().cluster.as_ref().map_or(0, |cluster| cluster.version);
    }

    /// Adds to an answer what this node knows and the asking node does not.
    pub fn answer_with(&self, request: &v1::HelloRequest, answer: &mut v1::HelloResponse) {
        let digest = self.said.digest();
        let cluster = self.known().cluster.clone();
        answer.cluster_level = cluster.as_ref().map_or(0, |cluster| cluster.level.into());
        answer.topology_digest = digest.to_vec().into();
        match cluster {
            Some(cluster) if cluster.version > request.topology_version => {
                answer.cluster_topology = cluster.topology.encode().into();
                answer.cluster_topology_version = cluster.version;
                answer.cluster_topology_of = cluster.id.to_vec().into();
            }
            None if request.topology_digest != digest.as_slice() => {
                answer.topology = self.said.encode().into()
            }
            _ => {}
        }
    }

    /// Processes the answers of other nodes: before the cluster is formed, it records how their files differ from this node's.
    pub fn heard(&self, answers: &BTreeMap<u64, v1::HelloResponse>) {
        let mut known = self.known();
        if known.cluster.is_some() {
            return;
        }
        let were_equal = known.others.is_empty();
        known.others = answers
            .iter()
            .filter_map(|(id, answer)| Some((*id, Agreed::decode(&answer.topology).ok()?)))
            .map(|(id, other)| (id, differences(&self.said, &other)))
            .filter(|(_, found)| !found.is_empty())
            .collect();
        if were_equal && !known.others.is_empty() {
            tracing::warn!("the cluster is not formed: topology files differ, `tercet status` says in what");
        }
    }

    /// Like [`Truth::warnings_with`], if it is not known who votes.
    #[must_use]
    pub fn warnings(&self, is_member: impl Fn(u64) -> bool) -> Vec<String> {
        self.warnings_with(is_member, &BTreeSet::new())
    }

    /// Warnings for the operator. The cluster's copy keeps what is retired; the file need not. A role in the file is wrong only if it
    /// calls a node a voter that has never been one.
    #[must_use]
    pub fn warnings_with(&self, is_member: impl Fn(u64) -> bool, voters: &BTreeSet<u64>) -> Vec<String> {
        let known = self.known();
        let Some(cluster) = &known.cluster else {
            let name =
                |id| self.file.node_by_id(id).map_or_else(|| format!("#{id}"), |node| node.name.clone());
            let differs = |(id, found): (&u64, &Vec<Difference>)| {
                let there = format!("{}'s", name(*id));
                let fields: Vec<String> =
                    found.iter().map(|one| one.between("this node's file", &there)).collect();
                format!("the cluster is not formed: files differ: {}", fields.join("; "))
            };
            return known.others.iter().map(differs).collect();
        };
        let held = |difference: Difference| {
            let how = difference
                .rule
                .command
                .map_or("no command changes it".to_owned(), |command| format!("`{command}` changes it"));
            format!("topology: {difference}; what the cluster holds is in force, {how}")
        };
        let mut expected = cluster.topology.without_retired(&self.said, is_member);
        for node in
            expected.nodes.iter_mut().filter(|node| node.role != Role::Learner || voters.contains(&node.id))
        {
            node.role = self.said.node(node.id).map_or(node.role, |said| said.role);
        }
        let mut warnings: Vec<String> = differences(&self.said, &expected).into_iter().map(held).collect();
        warnings.extend(known.not_kept.clone());
        if cluster.topology.timing != self.timing {
            warnings.push("topology: the timing has changed; this node takes it at its next start".into());
        }
        warnings
    }
}

fn list(differences: &[Difference]) -> String {
    differences.iter().map(Difference::to_string).collect::<Vec<_>>().join("; ")
}

fn ensure_fits(file: &Agreed, cluster: &Agreed) -> Result<(), TruthError> {
    let refused: Vec<Difference> = differences(file, cluster)
        .into_iter()
        .filter(|difference| difference.rule.verdict == Verdict::Refused)
        .collect();
    if refused.is_empty() { Ok(()) } else { Err(TruthError::Differs { differences: list(&refused) }) }
}

/// The cluster's copy in another node's answer.
#[must_use]
pub fn copy_in(answer: &v1::HelloResponse) -> Option<Cluster> {
    let topology = Agreed::decode(&answer.cluster_topology).ok()?;
    let id = answer.cluster_topology_of.as_ref().try_into().ok()?;
    let level = answer.cluster_level.try_into().ok()?;
    let version = answer.cluster_topology_version;
    Some(Cluster { id, version, level, operations: Operations::default(), topology })
}

/// The first copy that another node reports in time.
async fn ask(identity: &Arc<Identity>, file: &Topology) -> Option<Cluster> {
    let own = identity.node_id();
    let others = file.nodes.iter().filter(|node| node.id != own).map(|node| (node.id, node.peer.clone()));
    // A node that is new knows of no access table.
    let access = tokio::sync::watch::Sender::new(None);
    let peers = &Peers::new(identity.clone(), &access, others, ASK).ok()?;
    let mut asked: FuturesUnordered<_> = peers
        .ids()
        .map(|id| async move {
            let request = v1::HelloRequest { header: Some(peers.header(id, 0)), ..Default::default() };
            copy_in(&peers.hello(id, request).await.ok()?)
        })
        .collect();
    let first = async {
        while let Some(answer) = asked.next().await {
            if answer.is_some() {
                return answer;
            }
        }
        None
    };
    tokio::time::timeout(ASK, first).await.ok().flatten()
}

/// All nodes with their locations.
#[must_use]
pub fn places(topology: &Topology) -> Vec<Voter> {
    let place = |node: &topology::Node| Voter {
        node_id: node.id,
        zone: node.zone.clone(),
        site: topology.site_of(node.id).unwrap_or_default().to_owned(),
    };
    topology.nodes.iter().map(place).collect()
}

/// The nodes that the topology wants to vote, with their locations. While these are all in one site, former voters count, too: class
/// `geo` waits for a second site once there has been one.
#[must_use]
pub fn planned_voters(topology: &Topology) -> Vec<Voter> {
    let sites: BTreeSet<Option<&str>> = topology.voters().map(|voter| topology.site_of(voter.id)).collect();
    let is_planned = |node: &topology::Node| match node.role {
        Role::Voter => true,
        Role::Former => sites.len() < 2 && !sites.contains(&topology.site_of(node.id)),
        Role::Learner => false,
    };
    let planned = places(topology).into_iter().zip(&topology.nodes).filter(|(_, node)| is_planned(node));
    planned.map(|(place, _)| place).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(topology: &Topology, version: u64) -> Cluster {
        let operations = Operations::default();
        Cluster { id: [7; 16], version, level: 1, operations, topology: topology.agreed() }
    }

    #[test]
    fn the_last_remote_voter_stays_planned_after_its_removal() {
        let planned = |removed: usize| {
            let mut topology = Topology::default_on(7_000).unwrap();
            topology.nodes[removed].role = Role::Former;
            planned_voters(&topology).iter().map(|voter| voter.node_id).collect::<Vec<_>>()
        };
        assert_eq!(planned(3), [1, 2, 3, 5]);
        assert_eq!(planned(4), [1, 2, 3, 4, 5]);
    }

    /// A migrated node applies records from before the raise. With their level in `TOPOLOGY`, an older release would open the directory.
    #[test]
    fn an_older_level_of_group_zero_is_neither_stated_nor_stored() {
        let dir = tempfile::tempdir().unwrap();
        let file = Topology::default_on(7_000).unwrap();
        let stored = || read(dir.path(), "").unwrap().map(|cluster| (cluster.version, cluster.level));
        let truth = Truth::new(dir.path(), file.clone(), Some(cluster(&file, 2)), false).unwrap();
        assert_eq!(truth.level(), level::OLDEST);
        truth.learn(cluster(&file, 3), true).unwrap();
        assert_eq!((truth.level(), stored()), (level::OLDEST, Some((3, level::OLDEST))));
        truth.keep_copied(&cluster(&file, 4)).unwrap();
        assert_eq!(stored(), Some((4, level::OLDEST)));
    }

    /// A node that had only its file takes over the changes that are possible at run time, and stops if there are others.
    #[test]
    fn what_is_learnt_late_holds_or_ends_the_node() {
        let dir = tempfile::tempdir().unwrap();
        let file = Topology::default_on(7_000).unwrap();
        let fresh = || Truth::new(dir.path(), file.clone(), None, false).unwrap();
        let truth = fresh();
        assert!(!truth.learn(cluster(&file, 3), true).unwrap());
        let mut changed = file.clone();
        changed.zones[0].leader_preference = 9;
        assert!(truth.learn(cluster(&changed, 5), true).unwrap());
        assert_eq!(truth.zone("a").unwrap().leader_preference, 9);
        assert!(truth.warnings(|_| true)[0].contains("zones[a].leader_preference: 1 in this node's file, 9"));
        assert!(!truth.learn(cluster(&file, 3), true).unwrap(), "an older one is none");
        assert_eq!(truth.zone("a").unwrap().leader_preference, 9);

        let mut regime = file.clone();
        regime.durability.degrade_after_ms = 9_000;
        let late = fresh();
        assert!(matches!(late.learn(cluster(&regime, 3), false), Err(TruthError::StartAgain(_))));
        assert!(late.is_refused());
        let mut moved = file.clone();
        moved.zones[0].site = "west".into();
        let error = fresh().learn(cluster(&moved, 3), false).unwrap_err().to_string();
        assert!(
            error.contains("zones[a].site") && error.contains("east") && error.contains("west"),
            "{error}"
        );
    }
}
