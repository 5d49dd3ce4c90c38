//! Derives from the members' statuses which of them took part in a case, and who led.
//!
//! A member is absent if a leader has lost contact with it, if it has restarted, or if it does not answer this program and no other member
//! has just heard from it. So a status call that is merely slow under load, or blocked by a firewall, does not make a member absent.
//!
//! Invariant: a member that was absent once stays absent for the whole case.

use std::collections::{BTreeMap, BTreeSet};

use tercet_proto::v1;

use crate::conditions::Conditions;
use crate::load::Receipts;

/// A leader that has not heard a member for longer has lost it.
const LOST_AFTER_MS: u64 = 2_000;
/// Contact within this time shows that a member which does not answer this program is alive.
pub(super) const FRESH_MS: u64 = 500;

/// What the statuses of one case have shown so far.
pub(super) struct Attendance {
    /// Id and name of each member.
    members: Vec<(u64, String)>,
    /// The answer to each member's most recent call.
    latest: Vec<Option<v1::NodeStatus>>,
    /// Each member's data directory and start number when it first answered.
    processes: BTreeMap<usize, (u64, u64)>,
    absent: BTreeSet<String>,
    absent_at_start: BTreeSet<String>,
    /// Members whose process has ended, as opposed to those that were only slow.
    ended: BTreeSet<String>,
    /// The leaders of group 0, by term.
    leaders: BTreeMap<u64, String>,
    versions: BTreeSet<String>,
}

impl Attendance {
    /// Begins with the statuses before the case.
    pub(super) fn new(members: Vec<(u64, String)>, statuses: Vec<Option<v1::NodeStatus>>) -> Self {
        let mut attendance = Self {
            members,
            latest: statuses.clone(),
            processes: BTreeMap::new(),
            absent: BTreeSet::new(),
            absent_at_start: BTreeSet::new(),
            ended: BTreeSet::new(),
            leaders: BTreeMap::new(),
            versions: BTreeSet::new(),
        };
        let silent = attendance.members.iter().zip(&statuses).filter(|(_, status)| status.is_none());
        let silent: Vec<String> = silent.map(|((_, name), _)| name.clone()).collect();
        statuses.into_iter().enumerate().for_each(|(member, status)| attendance.learn(member, status));
        attendance.absent_at_start = attendance.absent.iter().cloned().chain(silent).collect();
        attendance
    }

    /// Records the result of a status call to the member at this position.
    pub(super) fn learn(&mut self, member: usize, status: Option<v1::NodeStatus>) {
        if let Some(status) = &status {
            let process = (status.incarnation, status.start);
            if *self.processes.entry(member).or_insert(process) != process {
                self.learn_ended(member);
            }
            let led = status.groups.iter().filter(|group| group.group == 0 && !group.leader.is_empty());
            self.leaders.extend(led.map(|group| (group.term, group.leader.clone())));
            self.versions.insert(status.version.clone());
        }
        if let Some(latest) = self.latest.get_mut(member) {
            *latest = status;
        }
        for ((id, name), status) in self.members.iter().zip(&self.latest) {
            let is_absent = match silence_ms(&self.latest, *id) {
                Some(ms) => ms > if status.is_some() { LOST_AFTER_MS } else { FRESH_MS },
                None => status.is_none(),
            };
            if is_absent {
                self.absent.insert(name.clone());
            }
        }
    }

    pub(super) fn statuses(&self) -> &[Option<v1::NodeStatus>] {
        &self.latest
    }

    /// Records that the member's process has ended: it has restarted, or refuses connections.
    pub(super) fn learn_ended(&mut self, member: usize) {
        let name = self.members.get(member).map(|(_, name)| name.clone());
        // One that has never answered may only be behind a firewall.
        self.absent.extend(name.clone().filter(|_| self.processes.contains_key(&member)));
        self.ended.extend(name);
    }

    /// Whether this member is absent and still does not answer.
    pub(super) fn is_away(&self, name: &str) -> bool {
        let mut latest = self.members.iter().zip(&self.latest);
        self.absent.contains(name) && latest.any(|((_, member), status)| member == name && status.is_none())
    }

    pub(super) fn conditions(self, receipts: Receipts) -> Conditions {
        let names = self.members.into_iter().map(|(_, name)| name);
        let mut leaders: Vec<String> = self.leaders.into_values().collect();
        leaders.dedup();
        Conditions {
            answering: names.filter(|name| !self.absent.contains(name)).collect(),
            lost: &(&self.absent & &self.ended) - &self.absent_at_start,
            absent: self.absent,
            leaders,
            versions: self.versions,
            receipts,
        }
    }
}

/// How long ago another member last heard this one, as its leader or as its follower. None if no status says so.
fn silence_ms(statuses: &[Option<v1::NodeStatus>], id: u64) -> Option<u64> {
    let others = statuses.iter().flatten().filter(|status| status.node_id != id);
    let heard = others.flat_map(|status| &status.groups).filter_map(|group| {
        if group.leader_id == id {
            return Some(group.without_quorum_ms);
        }
        // A leader without a quorum names no leader. It is itself cut off, and says nothing about the others.
        let replica = group.replicas.iter().find(|replica| replica.node_id == id && group.leader_id != 0)?;
        replica.last_contact_ms
    });
    heard.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads, and has heard node 2 so long ago.
    fn leader(silence_ms: Option<u64>) -> Option<v1::NodeStatus> {
        let replica = v1::ReplicaStatus { node_id: 2, last_contact_ms: silence_ms, ..Default::default() };
        let mut status = follower(1)?;
        (status.node_id, status.groups[0].replicas) = (1, vec![replica]);
        Some(status)
    }

    fn follower(start: u64) -> Option<v1::NodeStatus> {
        let group = v1::GroupStatus { term: 1, leader_id: 1, leader: "a1".into(), ..Default::default() };
        Some(v1::NodeStatus { node_id: 2, start, groups: vec![group], ..Default::default() })
    }

    fn attendance(first: Option<v1::NodeStatus>, second: Option<v1::NodeStatus>) -> Attendance {
        Attendance::new(vec![(1, "a1".into()), (2, "b1".into())], vec![first, second])
    }

    #[test]
    fn a_member_is_absent_when_it_is_down_cut_off_or_restarted() {
        for (what, silence_ms, status, is_absent) in [
            ("healthy", Some(5), follower(1), false),
            ("only this program cannot reach it", Some(5), None, false),
            ("slow under load", Some(1_500), follower(1), false),
            ("a new leader has not heard it yet", None, follower(1), false),
            ("killed", Some(600), None, true),
            ("dead since before the election", None, None, true),
            ("cut off from the leader", Some(2_500), follower(1), true),
            ("restarted", Some(5), follower(2), true),
        ] {
            let mut attendance = attendance(leader(Some(5)), follower(1));
            attendance.learn(0, leader(silence_ms));
            let is_silent = status.is_none();
            attendance.learn(1, status);
            assert_eq!(attendance.is_away("b1"), is_absent && is_silent, "{what}");
            if what == "killed" {
                attendance.learn_ended(1);
            }
            // Coming back does not undo it.
            attendance.learn(0, leader(Some(5)));
            let seen = attendance.conditions(Receipts::default());
            let found =
                [!seen.answering.contains("b1"), seen.absent.contains("b1"), seen.lost.contains("b1")];
            let is_lost = ["killed", "restarted"].contains(&what);
            assert_eq!(found, [is_absent, is_absent, is_lost], "{what}");
            assert!(seen.answering.contains("a1"), "{what}");
        }
    }

    #[test]
    fn a_member_that_ends_is_absent_before_the_leader_misses_it() {
        for (at_start, is_absent) in [(follower(1), true), (None, false)] {
            let mut attendance = attendance(leader(Some(5)), at_start);
            attendance.learn_ended(1);
            attendance.learn(1, None);
            assert_eq!(attendance.conditions(Receipts::default()).absent.contains("b1"), is_absent);
        }
    }

    #[test]
    fn a_member_that_was_down_before_is_not_lost_and_leaders_are_listed_in_order() {
        let mut attendance = attendance(leader(Some(100)), None);
        attendance.learn(0, leader(Some(900)));
        attendance.learn_ended(1);
        let mut later = leader(None).unwrap();
        (later.groups[0].term, later.groups[0].leader) = (2, "c1".into());
        attendance.learn(0, Some(later));
        let seen = attendance.conditions(Receipts::default());
        assert!(seen.absent.contains("b1") && !seen.lost.contains("b1"), "{seen:?}");
        assert_eq!(seen.leaders, ["a1", "c1"]);
    }
}
