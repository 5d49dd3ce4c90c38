//! A node's status, and its warnings for operators.
//!
//! Invariant: the status asks no other node, so it is available in a partition, too.

pub(crate) mod archive;
mod certificate;
mod topology;

use std::collections::BTreeSet;

use tercet_proto::limits::{FEW_ACCOUNTS, MAX_ACCOUNTS};
use tercet_proto::refusal::Cause;
use tercet_proto::roles::GroupRole;
use tercet_proto::v1;
use tercet_storage::SegmentLog;

use crate::backup_age;
use crate::clock::now_us;
use crate::controller::contact::describe_clock;
use crate::controller::{alone, drills, encryption_alarm};
use crate::epoch::Standing as InEpoch;
use crate::founding::{NO_TABLE, WAITS_FOR_CLUSTER};
use crate::ledger::{Operation, Preference};
use crate::metrics::resident_bytes;
use crate::node::Node;
use crate::placement::Agreement;
use crate::raft::codec::decode_vote;
use crate::raft::group::{Group, Members};
use crate::replica::compare;
use crate::replica::groups::Standing;
use crate::succession::unfenced;

impl Node {
    /// This node's status.
    #[must_use]
    pub fn status(&self) -> v1::NodeStatus {
        let own = self.topology.node_by_id(self.identity.node_id());
        let zone = own.map(|node| node.zone.clone()).unwrap_or_default();
        let mut warnings = Vec::new();
        let mut groups = Vec::new();
        let epoch = self.identity.epoch();
        let unfenced: Vec<String> = unfenced::nodes(self).into_iter().map(|id| self.name_of(id)).collect();
        if !unfenced.is_empty() {
            warnings.push(format!(
                "NOT FENCED: {}. If they run, they may acknowledge entries that epoch {} lacks, so keep clients away from them; \
                 if one will never run again, `tercet takeover --destroyed NODE`",
                unfenced.join(", "),
                epoch.epoch.number
            ));
        }
        for (group, standing) in self.groups.standings() {
            match standing {
                Standing::Running(running) => {
                    let losses = self.losses(&running);
                    warnings.extend(self.missing(&running));
                    warnings.extend(filling(&running));
                    let Members { voters, learners, .. } = running.members();
                    let differing = running.other_units().into_iter();
                    let differing = differing.filter(|id| voters.contains(id) || learners.contains(id));
                    warnings.extend(differing.map(|id| compare::describe_units(group, &self.name_of(id))));
                    warnings.extend(running.gate().clocks().wrong().map(|(id, ahead_us)| {
                        format!("group {group}: {}", describe_clock(&self.name_of(id), ahead_us))
                    }));
                    let mut status = self.named(v1::GroupStatus { losses, ..running.status() });
                    if status.message.is_empty() {
                        status.message = self.groups.last_repair(group).unwrap_or_default();
                    }
                    groups.push(status);
                }
                Standing::Held(mut held) => {
                    if held.cause == Some(Cause::TakeoverBegun) {
                        held.why += ": go on with `tercet takeover --resume`, or give it up with --abort";
                    }
                    let status = quarantined_status(self.log(), group, held.why);
                    let role = if epoch.standing == InEpoch::Fenced {
                        GroupRole::Fenced
                    } else {
                        GroupRole::Stopped
                    };
                    groups.push(v1::GroupStatus { role: role.as_str().into(), ..status });
                }
                Standing::Quarantined(quarantine) => {
                    warnings.push(format!("group {group}: {}", quarantine.describe()));
                    groups.push(quarantined_status(self.log(), group, quarantine.describe()));
                }
            }
        }
        for status in &mut groups {
            if let Some(copy) = self.copy_progress(status.group) {
                (status.message, status.copy) = (copy.describe(), Some(copy.to_proto()));
            }
        }
        let fault = drills::describe(self);
        warnings.extend(fault.clone());
        if let Some(failure) = &*self.events.failure().borrow() {
            warnings.push(failure.clone());
        }
        let (certificate, of_certificate) = certificate::describe(self);
        warnings.extend(of_certificate);
        if let Some(Err(refusal)) = (epoch.standing != InEpoch::Member).then(|| self.group_zero()) {
            warnings.push(refusal.message);
        } else if groups.iter().any(|group| group.alone) {
            let lost = epoch.lost_zones().join(", ");
            let survivors = epoch.record.iter().flat_map(|record| &record.survivors);
            let sites: BTreeSet<_> = survivors.map(|survivor| self.topology.site_of(survivor.node)).collect();
            let what = if sites.len() > 1 { "need not reach its class" } else { "is on this site alone" };
            warnings.push(format!("it goes on without zones {lost}: what is acknowledged {what}"));
        }
        let disk = self.room().state();
        if let Some(why) = &disk.tight {
            warnings.push(format!("appends are refused (DISK_FULL): {why}"));
        }
        warnings.extend(self.overwrites.warning(self.identity.dir()));
        if let Some(still) = disk.still {
            warnings.push(format!(
                "its disk stands still: no write has finished for {} ms; it takes no entries and hands leadership over",
                still.as_millis()
            ));
        }
        if let Some(shortage) = self.log().stats().shortage {
            warnings.push(format!("the log's next segment cannot be made, it is tried again: {shortage}"));
        }
        let scrubbed = self.scrubbed.borrow().clone();
        if let Some(last) = &scrubbed.last_finding {
            warnings
                .push(format!("the scrubber has found damage in {} places, last {last}", scrubbed.findings));
        }
        let dropped = crate::stderr::dropped();
        if dropped > 0 {
            warnings.push(format!(
                "{dropped} messages of the log were dropped: standard error does not take them in time"
            ));
        }
        if self.is_unregistered() {
            warnings.push(
                "its data directory is not registered yet: were it lost now, nobody would notice".into(),
            );
        }
        if !*self.admitted.borrow() && epoch.standing != InEpoch::Fenced {
            let whom = if self.fresh {
                "its log is empty: waiting for all voters of a new cluster, or a majority of an old one,"
            } else {
                "waiting for a majority of the voters"
            };
            warnings
                .push(self.awaited.borrow().clone().unwrap_or_else(|| format!("{whom} before taking part")));
        }
        if self.fresh && self.identity.cluster_id().is_empty() && !self.founding.is_allowed() {
            warnings.push(format!("{WAITS_FOR_CLUSTER}; only a new one is founded, with `tercet init`"));
        } else if *self.access_known.borrow() && self.lacks_table() {
            warnings.push(format!("{NO_TABLE}; `tercet init --access FILE` applies the first one"));
        }
        warnings.extend(self.warn_of_others());
        // Only a node that takes part is told of new points.
        let takes_part =
            self.group_zero().map_or(epoch.standing == InEpoch::Member, |zero| !zero.is_removed());
        let backup = self.backup_age.status(now_us()).filter(|_| takes_part);
        let stores = self.backup_age.stores(now_us());
        warnings.extend(stores.iter().filter(|_| takes_part).filter_map(backup_age::warning));
        if takes_part {
            warnings.extend(self.backup_age.replaced().iter().map(|url| backup_age::replaced_warning(url)));
        }
        let membership = self.membership();
        let is_member = |id| membership.members.contains(&id);
        let topology_differences = self.topology.warnings_with(is_member, &membership.voters);
        warnings.extend(topology_differences.iter().cloned());
        let preference = self.group_zero().ok().and_then(|zero| {
            let mut preference = zero.state().ledger().cluster()?.operations.preference.clone();
            let present = self.topology.without_retired(is_member);
            for zone in [&mut preference.first, &mut preference.avoided] {
                if present.zone(zone).is_none() {
                    zone.clear();
                }
            }
            (preference != Preference::default()).then_some(preference)
        });
        let running =
            |running: Operation| v1::RunningOperation { what: running.what, until_us: running.until_us };
        let status = self.with_archive(v1::NodeStatus {
            leader_preference: preference
                .map(|Preference { first, avoided }| v1::LeaderPreference { first, avoided }),
            operation: self.operation().map(running),
            topology_differences,
            trial: self.trial,
            allows_drills: self.topology.drills.allow,
            fault: fault.unwrap_or_default(),
            certificate,
            unfenced,
            old_directories: self.old_directories().map(|(shown, _)| shown).collect(),
            unsalvaged: crate::requests::abandoned::unsalvaged(self),
            backup,
            now_us: (self.params.clock)(),
            node: self.name.clone(),
            node_id: self.identity.node_id(),
            site: self.topology.site_of(self.identity.node_id()).unwrap_or_default().to_owned(),
            zone,
            cluster_id: self.identity.cluster_id(),
            incarnation: self.identity.incarnation(),
            start: self.identity.process().start,
            epoch: epoch.epoch.number,
            standing: epoch.standing.as_str().into(),
            version: env!("CARGO_PKG_VERSION").into(),
            disk: self.disk.clone(),
            groups,
            uptime_seconds: self.started.elapsed().as_secs(),
            resident_bytes: resident_bytes(),
            data_dir: self.identity.dir().display().to_string(),
            warnings,
            disk_stalled_ms: disk
                .still
                .map_or(0, |still| u64::try_from(still.as_millis()).unwrap_or(u64::MAX)),
            unflushed_bytes: self.log().unfinished_bytes(),
            encryption_lost: encryption_alarm::is_raised(self),
            ..Default::default()
        });
        self.with_links(status)
    }

    /// The space on the file system of its data directory.
    pub(crate) fn disk_space(&self) -> Option<v1::DiskSpace> {
        let stat = rustix::fs::statvfs(self.identity.dir()).ok()?;
        Some(v1::DiskSpace {
            free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
            reserve_bytes: self.topology.limits.disk_reserve_bytes,
        })
    }

    /// Whether the cluster's registry lacks this node's data directory, as far as this node has applied the log. That is also the
    /// case while the cluster is being formed: entries are acknowledged before their holders are registered.
    pub(crate) fn is_unregistered(&self) -> bool {
        let Ok(zero) = self.group_zero() else { return false };
        zero.state().ledger().registered_incarnation(self.identity.node_id()).is_none()
    }

    /// Describes what prevents a group from working on this node.
    fn missing(&self, group: &Group) -> Option<String> {
        let id = group.id();
        if group.is_joining() {
            return Some(format!("group {id}: this node is catching up, and serves nothing of it yet"));
        }
        if group.is_removed() {
            return Some(format!("group {id}: this node was removed from it, and serves nothing of it"));
        }
        let lost = group.quorum_lost()?;
        let who = if group.is_leader() {
            "no majority of the voters answers this leader"
        } else {
            "nothing is heard of a leader that has a majority"
        };
        Some(format!("group {id}: no quorum since {} s: {who}", lost.as_secs()))
    }

    /// Warnings about nodes that have lost acknowledged entries, run twice, or hold different entries.
    fn warn_of_others(&self) -> Vec<String> {
        let running = self.groups.running();
        let gone_back = running.iter().filter(|group| group.is_leader()).flat_map(|group| {
            let all = group.gate().all_gone_back().into_iter();
            all.map(|(other, back)| alone::went_back(self, group.id(), other, back.had))
        });
        let twins = self.identity.processes().twins().into_iter().map(|other| alone::twins(self, other));
        let compared = running.iter().map(|group| (group.id(), group.agreement()));
        let differing = compared.filter(|(_, agreement)| *agreement != Agreement::Whole);
        let differing = differing
            .map(|(group, agreement)| compare::describe(&agreement, group, |other| self.name_of(other)));
        gone_back.chain(twins).chain(differing).collect()
    }

    fn named(&self, mut status: v1::GroupStatus) -> v1::GroupStatus {
        status.leader = self.name_of(status.leader_id);
        for replica in &mut status.replicas {
            replica.node = self.name_of(replica.node_id);
            replica.zone =
                self.topology.node_by_id(replica.node_id).map(|node| node.zone.clone()).unwrap_or_default();
        }
        status
    }
}

/// Warns before a group can take no more accounts.
fn filling(group: &Group) -> Option<String> {
    let accounts = group.state().ledger().account_count();
    (accounts >= MAX_ACCOUNTS / 5 * 4).then(|| {
        format!(
            "group {}: it has {accounts} of {MAX_ACCOUNTS} accounts: journals with {FEW_ACCOUNTS} or more can use no new ones (ACCOUNTS_FULL)",
            group.id()
        )
    })
}

/// The status of a group that does not run, from its log alone.
fn quarantined_status(log: &SegmentLog, group: u32, message: String) -> v1::GroupStatus {
    let state = log.state(group);
    let index = |point: Option<tercet_storage::LogPoint>| point.map_or(0, |point| point.index);
    v1::GroupStatus {
        group,
        role: GroupRole::Quarantined.as_str().into(),
        term: state
            .vote
            .as_ref()
            .and_then(|bytes| decode_vote(bytes).ok())
            .map_or(0, |vote| vote.leader_id.term),
        last_index: index(state.last),
        flushed_index: index(state.durable_last),
        committed_index: index(state.committed),
        message,
        ..Default::default()
    }
}
