//! Reads the logs of the old directories, and chooses the history of every group.
//!
//! Invariants: a directory votes only if the cluster's registry does not bind its node to another one; an entry is returned only if all
//! undamaged copies of it are equal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use tercet_datadir::codec::{TAG_MEMBERSHIP, TAG_PROPOSAL, decode_membership, decode_vote};
use tercet_datadir::data_dir::hex;
use tercet_ledger::placement::Electorate;
use tercet_proto::canonical::sha256;
use tercet_storage::{ClosedLog, GroupId, LogError, LogPoint, LogRecord, LostRecord};

use crate::error::{AtPath as _, MigrateError};
use crate::history::{self, Content, Gap, GroupLog, History, Members};
use crate::old::dirs::{Found, OldDir};
use crate::old::proposal::{self, OldCommand};
use crate::report::{GroupReport, Report};

/// The most groups that a topology can have.
const GROUPS_MAX: u32 = 1_024;

/// An old directory with its log.
pub(crate) struct Source {
    pub(crate) dir: OldDir,
    /// None: it cannot be read.
    log: Option<ClosedLog>,
    /// Whether the cluster knows its node by another directory.
    is_replaced: bool,
}

/// What the commands of group 0 say of the cluster.
#[derive(Default)]
struct Registry {
    formed: Option<([u8; 16], u32)>,
    incarnations: BTreeMap<u64, u64>,
}

/// The old cluster.
pub(crate) struct Survey {
    pub(crate) sources: Vec<Source>,
    pub(crate) cluster_name: String,
    /// Empty: the cluster never got one.
    pub(crate) cluster_id: String,
    /// By group. None: it was never begun.
    histories: Vec<Option<History>>,
    pub(crate) warnings: Vec<String>,
}

/// One group in one directory.
struct View<'s> {
    source: &'s Source,
    group: GroupId,
}

impl GroupLog for View<'_> {
    fn node_id(&self) -> u64 {
        self.source.dir.owner.node_id
    }

    fn may_vote(&self) -> bool {
        let Some(log) = self.source.log.as_ref().filter(|_| !self.source.is_replaced) else { return false };
        let lost = log.report().quarantined.iter().filter(|(group, _)| *group == self.group);
        let has_lost_end =
            lost.flat_map(|(_, lost)| lost).any(|lost| matches!(lost, LostRecord::Tail { .. }));
        let is_last_known = self.end().checked_sub(1).is_none_or(|last| self.point(last).is_some());
        // A log without group 0 was emptied, or its node never took part.
        !has_lost_end && is_last_known && log.report().unsettled_batches == 0 && log.range(0).is_some()
    }

    fn end(&self) -> u64 {
        let range = self.source.log.as_ref().and_then(|log| log.range(self.group));
        range.map_or(0, |(_, last)| last + 1)
    }

    fn point(&self, index: u64) -> Option<LogPoint> {
        self.source.log.as_ref()?.point(self.group, index)
    }

    fn content(&self, index: u64) -> Option<Content> {
        let log = self.source.log.as_ref()?;
        if log.tag(self.group, index)? != TAG_MEMBERSHIP {
            return Some(Content::Other);
        }
        let record = log.read(self.group, index).ok()??;
        let membership = decode_membership(&record.payload).ok()?;
        Some(Content::Membership(Members {
            electorate: Electorate { at: (record.term, index), halves: membership.configs },
            nodes: membership.nodes,
        }))
    }

    fn committed(&self) -> Option<LogPoint> {
        self.source.log.as_ref()?.state(self.group).committed
    }
}

impl Source {
    fn read(dir: OldDir, warnings: &mut Vec<String>) -> Result<Self, MigrateError> {
        let (path, label) = (dir.path.join("log"), &dir.label);
        let log = match ClosedLog::read_dir(&path) {
            Ok(Some(log)) => {
                if !log.report().quarantined.is_empty() || log.report().unsettled_batches > 0 {
                    warnings.push(format!(
                        "{label}: its log is damaged; `tercet inspect` of commit 0160162 says where"
                    ));
                }
                Some(log)
            }
            Ok(None) => {
                warnings.push(format!("{label} does not count: it has no log"));
                None
            }
            Err(error) if error.is_shortage() => return Err(error).at(&path),
            Err(error @ LogError::NewerFormat { .. }) => {
                return Err(MigrateError::Incomplete(format!("{}: {error}", path.display())));
            }
            Err(error) => {
                warnings.push(format!("{label} does not count: its log cannot be read: {error}"));
                None
            }
        };
        Ok(Self { dir, log, is_replaced: false })
    }
}

impl Survey {
    /// Reads every log once, and group 0 a second time.
    pub(crate) fn read(found: Found) -> Result<Self, MigrateError> {
        let Found { dirs, mut warnings } = found;
        let cluster_name = dirs.first().map(|dir| dir.owner.cluster_name.clone()).unwrap_or_default();
        let sources =
            dirs.into_iter().map(|dir| Source::read(dir, &mut warnings)).collect::<Result<_, _>>()?;
        let mut survey =
            Self { sources, cluster_name, cluster_id: String::new(), histories: Vec::new(), warnings };
        let registry = survey.read_registry()?;
        survey.apply_registry(&registry)?;
        let logs = survey.sources.iter().filter_map(|source| source.log.as_ref());
        let seen = logs.flat_map(ClosedLog::groups).max().map_or(1, |last| last.saturating_add(1));
        let groups = seen.max(registry.formed.map_or(1, |(_, groups)| groups));
        if groups > GROUPS_MAX {
            return Err(MigrateError::Verification(format!("no cluster has {groups} groups")));
        }
        for group in 0..groups {
            let chosen = survey.choose(group).map_err(|gap| survey.explain(group, &gap))?;
            survey.histories.push(chosen);
        }
        Ok(survey)
    }

    fn views(&self, group: GroupId) -> Vec<View<'_>> {
        self.sources.iter().map(|source| View { source, group }).collect()
    }

    /// From the most up-to-date log of group 0 that is whole. The choice says why if there is none.
    fn read_registry(&self) -> Result<Registry, MigrateError> {
        let (views, mut registry) = (self.views(0), Registry::default());
        let Some(history) = history::candidates(&views).find_map(Result::ok) else { return Ok(registry) };
        for index in 0..=history.last.index {
            let mut copies = history.holders(&views, index).map(|view| view.read(index));
            let record = copies.find_map(Result::transpose).transpose()?;
            let Some(record) = record.filter(|record| record.tag == TAG_PROPOSAL) else { continue };
            let (_, commands) =
                proposal::decode(&record.payload).map_err(|error| at_entry(0, index, &error))?;
            commands.into_iter().for_each(|command| registry.apply(&command));
        }
        Ok(registry)
    }

    fn apply_registry(&mut self, registry: &Registry) -> Result<(), MigrateError> {
        self.cluster_id = registry.formed.map(|(id, _)| hex(&id)).unwrap_or_default();
        for source in &mut self.sources {
            let (label, owner) = (&source.dir.label, &source.dir.owner);
            if let Some(id) =
                owner.cluster_id.as_ref().filter(|id| registry.formed.is_some() && **id != self.cluster_id)
            {
                return Err(MigrateError::Incomplete(format!(
                    "the directories belong to different clusters: NODE of {label} names cluster {id:?}, the newest log {:?}",
                    self.cluster_id
                )));
            }
            let bound = registry.incarnations.get(&owner.node_id);
            source.is_replaced = bound.is_some_and(|bound| *bound != owner.incarnation);
            if source.is_replaced {
                let node = &owner.node;
                self.warnings.push(format!(
                    "{label} does not count: the cluster does not know node {node} by this directory"
                ));
            }
        }
        Ok(())
    }

    fn choose(&self, group: GroupId) -> Result<Option<History>, Gap> {
        let views = self.views(group);
        match (history::choose(&views), self.histories.first()) {
            (Err(Gap::Empty), Some(Some(zero))) => {
                history::ensure_majority(&zero.members.electorate, &views, None).map(|()| None)
            }
            (chosen, _) => chosen.map(Some),
        }
    }

    fn explain(&self, group: GroupId, gap: &Gap) -> MigrateError {
        let names = |ids: &BTreeSet<u64>| {
            let name = |id: &u64| {
                let owner =
                    self.sources.iter().map(|source| &source.dir.owner).find(|owner| owner.node_id == *id);
                owner.map_or_else(|| format!("id {id}"), |owner| owner.node.clone())
            };
            if ids.is_empty() {
                "none".to_owned()
            } else {
                ids.iter().map(name).collect::<Vec<_>>().join(", ")
            }
        };
        let why = match gap {
            Gap::Empty => "no directory holds a log entry".to_owned(),
            Gap::Lost { index } => format!("log entry {index} is damaged or missing in every directory"),
            Gap::NoMajority { voters, counted } => format!(
                "a majority of the voters ({}) is needed, and only these have a directory that counts: {}",
                names(voters),
                names(counted)
            ),
            Gap::Committed { log, point } => format!(
                "{} knows that log entry {} of term {} was committed, and the newest log lacks it",
                self.sources[*log].dir.label, point.index, point.term
            ),
        };
        let warnings: String = self.warnings.iter().map(|warning| format!("\n{warning}")).collect();
        MigrateError::Incomplete(format!(
            "group {group}: {why}; acknowledged entries may be missing, so nothing is migrated: give the newest directories of more \
             nodes{warnings}"
        ))
    }

    pub(crate) fn group_count(&self) -> u32 {
        u32::try_from(self.histories.len()).unwrap_or(GROUPS_MAX)
    }

    /// A group that was never begun begins with the members of group 0, and nothing else.
    fn history(&self, group: GroupId) -> Option<&History> {
        self.histories.get(group as usize)?.as_ref()
    }

    /// The number of entries in a group's log.
    pub(crate) fn len(&self, group: GroupId) -> u64 {
        self.history(group).map_or(1, |history| history.last.index + 1)
    }

    pub(crate) fn contains(&self, group: GroupId, point: LogPoint) -> bool {
        self.history(group).is_some_and(|history| history.contains(&self.views(group), point))
    }

    /// Reads an entry from every directory that has it.
    pub(crate) fn entry(&self, group: GroupId, index: u64) -> Result<LogRecord, MigrateError> {
        let Some(history) = self.history(group) else { return self.first_of_unbegun_group() };
        let (views, mut first) = (self.views(group), None::<(&str, LogRecord)>);
        for view in history.holders(&views, index) {
            let Some(record) = view.read(index)? else { continue };
            let label = view.source.dir.label.as_str();
            let (first_label, known) = first.get_or_insert_with(|| (label, record.clone()));
            if (known.term, known.tag, &known.payload) != (record.term, record.tag, &record.payload) {
                return Err(at_entry(
                    group,
                    index,
                    &format!("{first_label} and {label} hold different ones"),
                ));
            }
        }
        first.map(|(_, record)| record).ok_or_else(|| self.explain(group, &Gap::Lost { index }))
    }

    fn first_of_unbegun_group(&self) -> Result<LogRecord, MigrateError> {
        let zero = self.history(0).ok_or_else(|| self.explain(0, &Gap::Empty))?;
        let (_, index) = zero.members.electorate.at;
        Ok(LogRecord { index: 0, term: 0, leader: 0, ..self.entry(0, index)? })
    }

    /// The voters and learners of all groups.
    pub(crate) fn members(&self) -> BTreeSet<u64> {
        self.histories.iter().flatten().flat_map(|history| history.members.nodes.iter().copied()).collect()
    }

    /// The voters of all groups.
    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        self.histories.iter().flatten().flat_map(|history| history.members.electorate.everybody()).collect()
    }

    /// One directory for each node, by id. The one that the cluster knows comes before a replaced one.
    pub(crate) fn owners(&self) -> Vec<&OldDir> {
        let mut sources: Vec<&Source> = self.sources.iter().collect();
        sources.sort_by_key(|source| source.is_replaced);
        let mut owners: Vec<&OldDir> = Vec::new();
        for dir in sources.into_iter().map(|source| &source.dir) {
            let is_taken = |other: &&OldDir| {
                other.owner.node_id == dir.owner.node_id || other.owner.node == dir.owner.node
            };
            if !owners.iter().any(is_taken) {
                owners.push(dir);
            }
        }
        owners.sort_by_key(|dir| dir.owner.node_id);
        owners
    }

    /// The highest term of any entry or vote in a group.
    pub(crate) fn highest_term(&self, group: GroupId) -> u64 {
        let of_log = |view: &View<'_>| {
            let vote = view.source.log.as_ref().and_then(|log| decode_vote(&log.state(group).vote?).ok());
            vote.map(|vote| vote.term).max(view.last().map(|last| last.term))
        };
        self.views(group).iter().filter_map(of_log).max().unwrap_or(0)
    }

    /// Where the logs end.
    pub(crate) fn group_reports(&self) -> Result<Vec<GroupReport>, MigrateError> {
        let report = |group| {
            let last = self.entry(group, self.len(group) - 1)?;
            let committed = self.views(group).iter().filter_map(GroupLog::committed).max();
            Ok(GroupReport {
                group,
                term: last.term,
                index: last.index,
                payload_hash: hex(&sha256(&last.payload)),
                unconfirmed: last.index.saturating_sub(committed.map_or(0, |point| point.index)),
            })
        };
        (0..self.group_count()).map(report).collect()
    }

    /// Checks that an earlier migration into `new` has carried over what these directories hold now.
    pub(crate) fn ensure_source_of(&self, report: &Report, new: &Path) -> Result<(), MigrateError> {
        let end = |group: &GroupReport| (group.term, group.index, group.payload_hash.clone());
        let what = if (&report.cluster, &report.old_cluster_id) != (&self.cluster_name, &self.cluster_id) {
            "another cluster"
        } else if !self.group_reports()?.iter().map(end).eq(report.groups.iter().map(end)) {
            "another state of this cluster: the old logs end elsewhere now, so the old nodes have run since, or other directories are given"
        } else {
            return Ok(());
        };
        Err(MigrateError::Arguments(format!(
            "{} holds the migration of {what}; it is left as it is: name an empty folder",
            new.display()
        )))
    }
}

impl View<'_> {
    /// None: the entry is damaged.
    fn read(&self, index: u64) -> Result<Option<LogRecord>, MigrateError> {
        let Some(log) = &self.source.log else { return Ok(None) };
        log.read(self.group, index).at(&self.source.dir.path)
    }
}

impl Registry {
    /// The first id and the first directory of a node win. Incarnation 0 unbinds the node.
    fn apply(&mut self, command: &OldCommand<'_>) {
        match *command {
            OldCommand::FormCluster { cluster_id, groups } => {
                self.formed = self.formed.or(Some((cluster_id, groups)))
            }
            OldCommand::RegisterNode { node_id, incarnation } => {
                let bound = self.incarnations.entry(node_id).or_default();
                if *bound == 0 || incarnation == 0 {
                    *bound = incarnation;
                }
            }
            _ => {}
        }
    }
}

/// A fault of one log entry.
pub(crate) fn at_entry(group: GroupId, index: u64, why: &dyn std::fmt::Display) -> MigrateError {
    MigrateError::Verification(format!("group {group}, log entry {index}: {why}"))
}
