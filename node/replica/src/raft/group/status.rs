//! A group's status as this node sees it.

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use tercet_proto::roles::GroupRole;
use tercet_proto::v1;

use super::Group;
use crate::ledger::Journal;
use crate::placement::Class;
use crate::raft::codec::from_point;
use crate::raft::types::LogId;

impl Group {
    /// The group's status as this node sees it. The caller fills in the node names.
    #[must_use]
    pub fn status(&self) -> v1::GroupStatus {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let log = self.params.log.state(self.params.group);
        let index_of = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let (role, message) = match &metrics.running_state {
            Ok(()) => (role_of(metrics.state), self.half_way().unwrap_or_default()),
            Err(fatal) => (GroupRole::Stopped, fatal.to_string()),
        };
        // A reported term never falls, so it has to be durable. openraft's metrics may be ahead of it or behind it, and the leader
        // that they name is then that of another term.
        let term = self.store.durable_term();
        let is_changing = term != metrics.current_term;
        let role = if is_changing && role == GroupRole::Leader { GroupRole::Follower } else { role };
        let role = if self.is_removed() && !self.is_joining() { GroupRole::Removed } else { role };
        let without_quorum = self.without_quorum();
        // A leader that has been silent for long is not reported as the leader.
        let is_led = role == GroupRole::Leader || self.quorum_lost().is_none();
        let classes = self.class_statuses();
        let ledger = self.state.ledger();
        let count =
            |counts: fn(&Journal) -> bool| ledger.journals(None).filter(|it| counts(it)).count() as u64;
        let placed = self.gate.placed().known;
        let refusals = self.gate.refusals();
        let halves = metrics.membership_config.membership().get_joint_config();
        let (joining_ids, leaving_ids) = match halves.as_slice() {
            [old, new] => (new.difference(old).copied().collect(), old.difference(new).copied().collect()),
            _ => Default::default(),
        };
        v1::GroupStatus {
            classes,
            unconverted_journals: count(Journal::awaits_conversion),
            geo_journals: count(|journal| journal.class() == Class::Geo),
            contact_timeout_ms: u64::try_from(self.contact_lost_after().as_millis()).unwrap_or(u64::MAX),
            joining_ids,
            leaving_ids,
            losses: Vec::new(),
            archive: None,
            copy: None,
            has_emergency_policy: self.gate.policy().is_for_emergency(),
            geo_regime: self.gate.policy().as_str().into(),
            group: self.params.group,
            role: role.as_str().into(),
            term,
            leader_id: metrics.current_leader.filter(|_| !is_changing && is_led).unwrap_or(0),
            alone: self.params.is_alone && ledger.is_alone(),
            without_quorum_ms: u64::try_from(without_quorum.as_millis()).unwrap_or(u64::MAX),
            leader: String::new(),
            last_index: metrics.last_log_index.unwrap_or(0),
            flushed_index: log.durable_last.map_or(0, |point| point.index),
            committed_index: index_of(metrics.local_committed.max(log.committed.map(from_point))),
            applied_index: index_of(metrics.last_applied),
            city_watermark: placed.city,
            geo_watermark: placed.geo,
            replicas: self
                .gate
                .replicas()
                .into_iter()
                .map(|(node_id, matched_index, contact)| v1::ReplicaStatus {
                    node_id,
                    matched_index,
                    takes_no_entries: refusals.get(&node_id).cloned().unwrap_or_default(),
                    clock: self.clock_of(node_id),
                    last_contact_ms: contact.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
                    ..Default::default()
                })
                .chain(self.learners())
                .collect(),
            journals: ledger.journal_count(),
            entries: ledger.entry_count(),
            accounts: ledger.account_count() as u64,
            voter_ids: metrics.membership_config.membership().voter_ids().collect(),
            message,
        }
    }
}

fn role_of(state: ServerState) -> GroupRole {
    match state {
        ServerState::Leader => GroupRole::Leader,
        ServerState::Follower => GroupRole::Follower,
        ServerState::Candidate => GroupRole::Candidate,
        ServerState::Learner => GroupRole::Learner,
        _ => GroupRole::Stopped,
    }
}
