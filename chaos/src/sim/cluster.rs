//! The simulated nodes in three zones, five or six of which vote, and operations on all of them.

mod restored;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tercet_datadir::level::SPOKEN;
use tercet_ledger::ledger::{Command, Ledger, PreparedCommand, Registered, Totals};
use tercet_proto::topology::Topology;
use tercet_proto::v1;
use tercet_replica::raft::group::{Group, Members};
use tercet_replica::raft::proposer::Proposed;
use tercet_replica::topology_truth::places;
use tercet_service::requests::reader::Reader;
use tercet_storage::LogOptions;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep, timeout};

use super::archive_plan::ArchivePlan;
use super::client::{Contacts, SimLedger};
use super::common::Common;
use super::epochs::CLUSTER;
use super::fault::NODES;
use super::folder::Directory;
use super::net::{Net, Target};
use super::node::{FIRST_INCARNATION, SimNode};
use super::plan::{GROUPS_MAX, Plan};
use super::trace::Trace;
use super::variation::Variation;
use crate::history::{
    BalanceRow, FORMAT, FinalEntry, FinalLog, Header, HexBytes, Place, PositionRow, Recorder,
};
use crate::sim::invariants::Witness;
use crate::workload::Ledger as _;

/// The journals of the workload, each in the group with its number: the ledger puts a new journal into the least used group.
pub(super) const JOURNALS: [&str; GROUPS_MAX as usize] = ["sim", "sim1"];
/// Small, so that a run uses many segments.
const SEGMENT_BYTES: u64 = 512 << 10;
const POLL: Duration = Duration::from_millis(20);
/// How soon the cluster must be formed, and a journal made.
const FORMING: Duration = Duration::from_secs(20);
/// How long a leader transfer may take.
const TRANSFER: Duration = Duration::from_secs(1);

/// The simulated cluster; see the module.
pub struct Cluster {
    /// The state that all nodes share.
    pub common: Common,
    /// The history of each journal.
    pub recorders: Vec<Recorder>,
    nodes: Vec<Arc<SimNode>>,
    /// The most nodes that may lack earlier data at the same time.
    most_ailing: usize,
    /// The node whose data directory is lost, and whether it voted. It must not start before it has left the membership.
    lost: Mutex<Option<(u64, bool)>>,
    contacts: Contacts,
    /// The journals' default class.
    class: v1::DurabilityClass,
    /// Held for reading while a fault changes the members.
    pub changing: RwLock<()>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.common.net.close();
    }
}

/// Why a cluster as a whole has failed.
pub type Unmet = String;

impl Cluster {
    /// Creates the nodes without starting them.
    ///
    /// # Errors
    /// The plan's topology is invalid.
    pub fn new(plan: &Plan, trace: Arc<Trace>) -> anyhow::Result<Self> {
        Self::with_archive(plan, &ArchivePlan::default(), trace)
    }

    pub(super) fn with_archive(
        plan: &Plan,
        archive: &ArchivePlan,
        trace: Arc<Trace>,
    ) -> anyhow::Result<Self> {
        Ok(Self::with_identity(plan, archive, trace, CLUSTER, plan.topology()?))
    }

    fn with_identity(
        plan: &Plan,
        archive: &ArchivePlan,
        trace: Arc<Trace>,
        cluster_id: [u8; 16],
        topology: Topology,
    ) -> Self {
        let zone_of: BTreeMap<u64, String> =
            NODES.iter().zip(1..).map(|((_, zone), id)| (id, (*zone).to_owned())).collect();
        let known = places(&topology);
        let vote: Vec<u64> = topology.voters().map(|voter| voter.id).collect();
        let voting = vote.iter().copied().collect();
        let groups = topology.cluster.groups;
        let witness = Arc::new(Witness::new(groups, &known, &voting, true, trace.clone()));
        let variation = Variation::of(plan.seed);
        let log_options = LogOptions {
            // A segment has to hold the largest proposal.
            segment_bytes: if variation.has_large_proposals() { 16 * SEGMENT_BYTES } else { SEGMENT_BYTES },
            batch_limit_bytes: 64 << 10,
            cache_bytes: 1 << 20,
            ..LogOptions::default()
        };
        let common = Common {
            net: Net::new(zone_of, plan.seed, trace),
            witness,
            cluster_id,
            voters: vote,
            topology: Arc::new(topology),
            log_options,
            begun: Instant::now(),
            takes_over: plan.takeover.is_some(),
            seed: plan.seed,
        };
        common.net.limit_remote(variation.remote_bytes_per_s);
        let directory = Directory::default();
        let node = |id, name| {
            Arc::new(SimNode::new(id, name, common.clone()).with_archive(archive, directory.beside()))
        };
        let nodes: Vec<_> = NODES.iter().zip(1..).map(|((name, _), id)| node(id, name)).collect();
        let contacts = Arc::new(Mutex::new(nodes.iter().map(|node| (node.id, node.name.clone())).collect()));
        // If members change, there may be fewer voters.
        let most_ailing = if plan.changes_members() { 1 } else { (common.voters.len() - 1) / 2 };
        let (lost, changing) = (Mutex::default(), RwLock::default());
        let recorder = |journal: &&str| Recorder::in_memory(header(plan, journal));
        let recorders = JOURNALS[..groups as usize].iter().map(recorder).collect();
        let class = if plan.geo.geo_journal { v1::DurabilityClass::Geo } else { v1::DurabilityClass::City };
        Self { nodes, most_ailing, common, recorders, lost, contacts, class, changing }
    }

    /// The trace.
    pub fn trace(&self) -> &Trace {
        self.common.net.trace()
    }

    /// A node by its number.
    pub fn node(&self, id: u64) -> Option<&Arc<SimNode>> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The numbers of all nodes.
    pub fn ids(&self) -> impl Iterator<Item = u64> + '_ {
        self.nodes.iter().map(|node| node.id)
    }

    /// The numbers of those that vote from the beginning.
    pub fn first_voters(&self) -> Vec<u64> {
        self.common.voters.clone()
    }

    /// A group's members, as its current leader knows them.
    pub fn members(&self, group: u32) -> Option<Members> {
        Some(self.node(self.leader(group)?)?.group(group)?.members())
    }

    fn lost_slot(&self) -> std::sync::MutexGuard<'_, Option<(u64, bool)>> {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Marks a node's data directory as lost; returns false if another node's is lost already.
    pub fn losing(&self, id: u64, voted: bool) -> bool {
        let mut lost = self.lost_slot();
        if lost.is_some() {
            return false;
        }
        *lost = Some((id, voted));
        true
    }

    /// Whether this node's data directory is lost, and if so whether it voted.
    pub fn is_lost(&self, id: u64) -> Option<bool> {
        self.lost_slot().filter(|(lost, _)| *lost == id).map(|(_, voted)| voted)
    }

    /// The node whose data directory is lost.
    pub fn lost(&self) -> Option<u64> {
        self.lost_slot().map(|(lost, _)| lost)
    }

    /// Allows the node to start with a new data directory.
    pub fn found(&self, id: u64) {
        self.lost_slot().take_if(|(lost, _)| *lost == id);
    }

    /// Starts a node; a failed start is a violation.
    pub async fn start_node(&self, id: u64) {
        let Some(node) = self.node(id) else { return };
        if self.is_lost(id).is_some() {
            return;
        }
        if let Err(why) = node.start().await {
            self.common.witness.violated(format!("start: {why}"));
        }
    }

    /// A group's current leader; if several nodes say that they lead, the one with the newest term.
    pub fn leader(&self, group: u32) -> Option<u64> {
        let leading =
            self.nodes.iter().filter_map(|node| Some((node.group(group)?.leading_term()?, node.id)));
        leading.max().map(|(_, id)| id)
    }

    /// Where requests to a group's current leader run.
    pub(super) fn leading(&self, group: u32) -> Option<Target> {
        self.node(self.leader(group)?)?.target(group)
    }

    /// Transfers a group's leadership to a node, if possible.
    pub(super) async fn transfer_leader(&self, group: u32, to: u64) {
        let Some(target) = self.leading(group) else { return };
        let moving = async move { target.group.transfer_leader(to, TRANSFER).await.is_ok() };
        let moved = target.scope.spawn(moving);
        let moved = moved.await.unwrap_or(false);
        self.trace().event(format_args!("leadership of group {group} is moved to {to}: {moved}"));
    }

    /// Starts all nodes, forms the cluster, raises its level and creates the journals.
    ///
    /// # Errors
    /// This does not succeed in time.
    pub async fn form(&self) -> Result<(), Unmet> {
        self.form_at(SPOKEN).await
    }

    pub(super) async fn form_at(&self, level: u16) -> Result<(), Unmet> {
        for node in &self.nodes {
            self.start_node(node.id).await;
        }
        for group in self.common.groups() {
            let first = self.nodes[0].target(group).ok_or("the first node does not serve")?;
            let voters = self.first_voters();
            let initialized = first.scope.spawn(async move { first.group.initialize(&voters).await });
            initialized.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
        }
        let formed = timeout(FORMING, async {
            while !self.form_cluster().await {
                sleep(POLL).await;
            }
        });
        formed.await.map_err(|_| format!("the cluster is not formed in {FORMING:?} without any fault"))?;
        for node_id in self.ids() {
            let registered =
                Registered { incarnation: FIRST_INCARNATION, level: SPOKEN, ..Registered::default() };
            if !self.propose(&Command::RegisterNode { node_id, registered }).await {
                return Err(format!("node {node_id} is not registered without any fault"));
            }
        }
        if !self.raise_level(level).await {
            return Err("the level is not raised without any fault".into());
        }
        for journal in self.journals() {
            self.make_journal(journal, self.class).await?;
        }
        Ok(())
    }

    /// Proposes a level, and returns whether that is carried out.
    pub(super) async fn raise_level(&self, level: u16) -> bool {
        self.propose(&Command::RaiseLevel { level, outside: Vec::new() }).await
    }

    /// Tells group 0 of the topology, as the controller does.
    async fn form_cluster(&self) -> bool {
        let Some(target) = self.leading(0) else { return false };
        let topology = Box::new(target.replica.topology.said().clone());
        self.propose(&Command::FormCluster { cluster_id: self.common.cluster_id, topology }).await
    }

    /// Proposes a command of group 0. Returns whether it is carried out.
    pub(super) async fn propose(&self, command: &Command) -> bool {
        self.propose_in(0, command).await
    }

    /// The same in any group.
    pub(super) async fn propose_in(&self, group: u32, command: &Command) -> bool {
        let (Some(target), Ok(command)) = (self.leading(group), PreparedCommand::new(command)) else {
            return false;
        };
        let proposed = target.scope.spawn(async move { target.group.propose(Arc::new(command)).await });
        matches!(proposed.await, Ok(Proposed::Done { .. }))
    }

    /// The journals of the workload, in the order of their groups.
    pub fn journals(&self) -> &'static [&'static str] {
        &JOURNALS[..self.common.groups().len()]
    }

    /// Lets a client create a journal.
    ///
    /// # Errors
    /// This does not succeed in time.
    pub async fn make_journal(&self, name: &str, class: v1::DurabilityClass) -> Result<(), Unmet> {
        let ledger = self.ledger(0, TRANSFER);
        let made = timeout(FORMING, async {
            while !ledger.create_journal(name, class).await {
                ledger.move_on();
                sleep(POLL).await;
            }
        });
        made.await.map_err(|_| format!("the journal {name} is not made in {FORMING:?} without any fault"))
    }

    /// A client's connection to the cluster.
    pub fn ledger(&self, client: u32, patience: Duration) -> SimLedger {
        SimLedger {
            net: self.common.net.clone(),
            witness: self.common.witness.clone(),
            nodes: self.contacts.clone(),
            current: AtomicUsize::new(client as usize),
            patience,
        }
    }

    /// A client's connection to one node.
    pub(super) fn ledger_at(&self, node: u64, patience: Duration) -> SimLedger {
        let only = self.node(node).map(|node| (node.id, node.name.clone()));
        SimLedger { nodes: Arc::new(Mutex::new(only.into_iter().collect())), ..self.ledger(0, patience) }
    }

    /// Undoes all faults of `nodes`: they run and reach each other; links to others stay cut.
    pub async fn heal(&self, nodes: &[u64]) {
        for id in nodes {
            let Some(node) = self.node(*id) else { continue };
            node.pause(false);
            node.slow_disk(Duration::ZERO);
            node.fill_disk(false);
            self.start_node(*id).await;
        }
    }

    /// Whether this node may lose data that it holds now: a majority must be complete at every moment.
    pub fn may_ail(&self, id: u64) -> bool {
        let is_hit = |node: &&Arc<SimNode>| node.ails().is_some() || self.is_lost(node.id).is_some();
        let others = self.nodes.iter().filter(|node| node.id != id).filter(is_hit).count();
        others < self.most_ailing && self.is_lost(id).is_none()
    }

    /// Whether a group has no majority without this node, as its leader knows, or else some node.
    pub(super) fn is_one_of_two_voters(&self, id: u64) -> bool {
        let is_needed = |members: Members| members.voters.len() < 3 && members.voters.contains(&id);
        self.common.groups().any(|group| match self.members(group) {
            Some(members) => is_needed(members),
            None => self.nodes.iter().filter_map(|node| node.group(group)).any(|it| is_needed(it.members())),
        })
    }

    /// The data that nodes once held and lack now. A lost data directory does not count, because the node comes back as another.
    fn ailing(&self) -> impl Iterator<Item = String> + '_ {
        let there = self.nodes.iter().filter(|node| self.is_lost(node.id).is_none());
        there.filter_map(|node| Some(format!("{}: {}", node.name, node.ails()?)))
    }

    /// Whether every node has everything that it once held.
    pub fn is_whole(&self) -> bool {
        self.ailing().next().is_none()
    }

    /// Waits until every node has everything that it once held.
    ///
    /// # Errors
    /// What is still missing, and where, when the time is up.
    pub async fn mended(&self, patience: Duration) -> Result<(), Unmet> {
        let deadline = Instant::now() + patience;
        loop {
            let Some(first) = self.ailing().next() else { return Ok(()) };
            if Instant::now() > deadline {
                return Err(format!(
                    "liveness: in {patience:?} after healing a node is not repaired: {first}"
                ));
            }
            sleep(POLL).await;
        }
    }

    /// From now on clients ask these nodes only.
    pub fn clients_ask(&self, nodes: &[u64]) {
        let asked = self.nodes.iter().filter(|node| nodes.contains(&node.id));
        let asked = asked.map(|node| (node.id, node.name.clone())).collect();
        *self.contacts.lock().unwrap_or_else(PoisonError::into_inner) = asked;
    }

    /// Cuts every link between two sets of nodes, or takes a cut back.
    pub fn part(&self, left: &[u64], right: &[u64], by: i32) {
        Net::between(left, right, |from, to| self.common.net.cut(from, to, by));
    }

    /// A log or a group that has stopped without a fault that may stop it.
    pub fn stopped(&self) -> Option<String> {
        self.nodes.iter().find_map(|node| Some(format!("{}: {}", node.name, node.failure()?)))
    }

    /// Waits until these nodes have applied and placed the same in a group, twice in a row; returns the log of each.
    ///
    /// # Errors
    /// The difference that is left when the time is up.
    pub async fn settled(
        &self,
        group: u32,
        voters: &[u64],
        patience: Duration,
    ) -> Result<Vec<FinalLog>, Unmet> {
        let deadline = Instant::now() + patience;
        let mut before = None;
        let members: Vec<_> = self.nodes.iter().filter(|node| voters.contains(&node.id)).collect();
        loop {
            let standing: Vec<Option<(u64, u64, bool)>> =
                members.iter().map(|node| node.group(group).map(|group| stands(&group))).collect();
            let same =
                standing.iter().all(|one| *one == standing[0] && one.is_some_and(|(.., settled)| settled));
            if same && before == Some(standing.clone()) {
                break;
            }
            if Instant::now() >= deadline {
                return Err(format!(
                    "liveness: in {patience:?} after healing the replicas of group {group} do not agree: (applied, placed, settled) {standing:?}"
                ));
            }
            before = same.then_some(standing);
            sleep(Duration::from_millis(300)).await;
        }
        let mut logs: Vec<FinalLog> = Vec::new();
        for node in members {
            let there = |what: String| format!("{}: {what}", node.name);
            let running = node.group(group).ok_or_else(|| there("it does not serve".into()))?;
            ensure_mapped(node, &running).map_err(there)?;
            let mut log = final_log(&node.name, JOURNALS[group as usize], &running).map_err(there)?;
            match logs.iter_mut().find(|known| known.same_as(&log)) {
                Some(known) => known.replicas.append(&mut log.replicas),
                None => logs.push(log),
            }
        }
        logs.sort_by_key(|log| std::cmp::Reverse(log.replicas.len()));
        Ok(logs)
    }
}

/// The first line of a journal's history.
fn header(plan: &Plan, journal: &str) -> Header {
    let place = |(name, zone): &(&str, &str)| {
        let site = if *zone == "c" { "west" } else { "east" };
        ((*name).to_owned(), Place { zone: (*zone).to_owned(), site: site.to_owned() })
    };
    Header {
        format: FORMAT,
        journal: journal.to_owned(),
        scenario: "simulation".into(),
        seed: plan.seed,
        places: plan.geo.voters().iter().map(place).collect(),
    }
}

/// Group 0 knows every journal that another group holds; otherwise it could be created again elsewhere.
fn ensure_mapped(node: &SimNode, group: &Group) -> Result<(), String> {
    if group.id() == 0 {
        return Ok(());
    }
    let zero = node.group(0).ok_or("group 0 does not serve")?;
    let held =
        group.state().ledger().journals(None).map(|journal| journal.name().to_string()).collect::<Vec<_>>();
    let catalog = zero.state().ledger();
    match held.iter().find(|journal| catalog.mapped_group(journal) != Some(group.id())) {
        None => Ok(()),
        Some(journal) => {
            let known = catalog.mapped_group(journal);
            Err(format!(
                "catalog: group {} holds the journal {journal}, and group 0 says {known:?}",
                group.id()
            ))
        }
    }
}

/// How far a node has applied its log, how far it knows entries to be placed, and whether that is its whole log.
fn stands(group: &Group) -> (u64, u64, bool) {
    let status = group.status();
    let placed = status.city_watermark.max(group.gate().placed().alone());
    let settled = status.applied_index == status.last_index
        && status.flushed_index == status.last_index
        && status.applied_index == placed
        && group.is_recovered();
    (status.applied_index, placed, settled)
}

/// A replica's whole copy of the journal.
fn final_log(name: &str, journal_name: &str, group: &Arc<Group>) -> Result<FinalLog, String> {
    let ledger = group.state().ledger();
    let journal = ledger.journal(journal_name).ok_or("the journal is not there")?;
    let head = journal.head().seq;
    let creation_record = HexBytes(journal.creation_bytes().to_vec());
    let balances = journal.balances(None, None, usize::MAX, u64::MAX).into_iter().map(|row| {
        let Totals { debits, credits } = row.totals;
        let sign = if credits < debits { "-" } else { "" };
        BalanceRow {
            account: row.account,
            currency: row.currency,
            debits: debits.to_string(),
            credits: credits.to_string(),
            balance: format!("{sign}{}", credits.abs_diff(debits)),
        }
    });
    let balances = Some(balances.collect());
    let positions = positions(&ledger, journal_name)?;
    drop(ledger);
    let reader = Reader::new(group, journal_name);
    let mut entries = Vec::new();
    while (entries.len() as u64) < head {
        let chunk = reader.chunk(entries.len() as u64 + 1, head).map_err(|refusal| refusal.to_string())?;
        for stored in chunk {
            entries.push(FinalEntry::of_replica(stored)?);
        }
    }
    let (journal, replicas) = (journal_name.to_owned(), vec![name.to_owned()]);
    Ok(FinalLog { journal, creation_record, replicas, gone: Vec::new(), balances, positions, entries })
}

/// The positions of all sessions.
fn positions(ledger: &Ledger, journal: &str) -> Result<Vec<PositionRow>, String> {
    let mut rows = Vec::new();
    for session in 1.. {
        let record = ledger.session(journal, session).map_err(|error| error.to_string())?;
        let Some(record) = record else { break };
        rows.extend(record.positions.iter().map(|row| PositionRow {
            session,
            participant: row.participant.to_string(),
            currency: String::from_utf8_lossy(&row.currency).into_owned(),
            position: row.totals.balance().to_string(),
        }));
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::super::trace;
    use super::*;

    /// openraft never takes a transfer back. Here no other node may stand for election, so only the old leader can lead again.
    #[tokio::test(start_paused = true)]
    async fn a_leader_whose_transfer_fails_is_elected_again() {
        let plan = Plan { faults: Vec::new(), takeover: None, ..Plan::of_seed(1) };
        let trace = Arc::new(trace::Trace::new(None).unwrap());
        let cluster = Cluster::new(&plan, trace).unwrap();
        cluster.form().await.unwrap();
        let led = |id: u64| cluster.node(id).and_then(|node| node.group(0)?.leading_term());
        let leader = cluster.leader(0).unwrap();
        let others: Vec<u64> = cluster.first_voters().into_iter().filter(|id| *id != leader).collect();
        for other in &others {
            cluster.node(*other).unwrap().group(0).unwrap().leave();
        }
        let before = led(leader);
        cluster.transfer_leader(0, others[0]).await;
        let again = async {
            while led(leader) <= before {
                sleep(POLL).await;
            }
            cluster.make_journal("again", v1::DurabilityClass::City).await
        };
        let made = timeout(Duration::from_secs(10), again).await;
        made.expect("the old leader leads in a new term").expect("and takes requests");
    }

    /// Between two appends of one client, nothing waits for the remote site. The times are simulated.
    #[tokio::test(start_paused = true)]
    async fn class_geo_costs_only_the_round_trip() {
        let plan = Plan { faults: Vec::new(), takeover: None, ..Plan::of_seed(1) };
        let cluster = Cluster::new(&plan, Arc::new(trace::Trace::new(None).unwrap())).unwrap();
        let _steady = cluster.common.net.steady();
        cluster.common.net.make_instant();
        cluster.form().await.unwrap();
        let ledger = cluster.ledger_at(cluster.leader(0).unwrap(), TRANSFER);
        let class = v1::DurabilityClass::Geo;
        cluster.make_journal("far", class).await.unwrap();
        for number in 0..20 {
            let note = v1::Entry {
                key: format!("note-{number}"),
                kind: v1::entry::Kind::Note.into(),
                business_date: crate::workload::journal("far", class).business_date,
                payload: "text".into(),
                ..Default::default()
            };
            let request =
                v1::AppendRequest { journal: "far".into(), entries: vec![note], ..Default::default() };
            let begun = Instant::now();
            let outcome = crate::workload::Ledger::append(&ledger, &request).await;
            assert!(matches!(outcome, crate::history::Outcome::Appended { .. }), "{outcome:?}");
            assert_eq!(begun.elapsed(), Duration::from_millis(2), "append {number}");
        }
    }
}
