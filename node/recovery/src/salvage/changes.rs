//! Compares the settings that the lost history has changed with the cluster's present ones.
//!
//! Salvage cannot repeat such a change, because that needs another role and perhaps approvals. So the change stays pending, with the
//! command that repeats it. [`remedy`] says which commands are meant.
//!
//! Invariant: a setting that cannot be compared counts as different.

use std::collections::BTreeMap;

use tercet_base::hex::encode as hex;
use tercet_datadir::salvage::commands::{Remedy, Setting, remedy};
use tercet_datadir::salvage::{History, Note};
use tercet_ledger::access::Table;
use tercet_proto::canonical::sha256;
use tercet_proto::topology::{Agreed, differences};
use tercet_proto::v1;
use tercet_proto::v1::salvage_report::Pending;

use super::leave::matches;
use crate::abandoned::recovery;
use crate::control::Control;
use crate::error::Error;

/// The beginning of a change's name. No journal can have that name.
const CLUSTER: &str = "_cluster:";

/// Maximum number of differences that are named.
const NAMED_MAX: usize = 5;

/// The last lost change of one setting.
#[derive(Clone, Copy)]
pub struct Change<'h> {
    pub setting: Setting<'h>,
    pub group: u32,
    index: u64,
}

/// A pattern for all entries does not extend to changes of the cluster.
pub(super) fn names_change(pattern: &str, name: &str) -> bool {
    pattern.starts_with(CLUSTER) && matches(pattern, name)
}

/// The file in which the caller saves a lost access table, so that the pending command can apply it.
pub fn access_file(toml: &str) -> String {
    format!("lost-access-{}.toml", hex(&sha256(toml.as_bytes())[..4]))
}

/// `was_restored`: a restore has since given the cluster a new topology, and has dropped the policy and preference with the old one.
pub(super) fn lost_changes<'h>(groups: &'h [History<'_>], was_restored: bool) -> Vec<Change<'h>> {
    let mut last = BTreeMap::new();
    for note in groups.iter().flat_map(|group| &group.notes) {
        if let Note::Command { group, index, command } = note
            && let Remedy::Decide(setting) = remedy(command)
            && (!was_restored || matches!(setting, Setting::Access(_) | Setting::Level(_)))
        {
            let change = Change { setting, group: *group, index: *index };
            last.insert((change.kind(), change.group), change);
        }
    }
    last.into_values().collect()
}

fn some_of(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<String> = items.into_iter().collect();
    let more = if items.len() > NAMED_MAX { ", and more" } else { "" };
    items[..items.len().min(NAMED_MAX)].join(", ") + more
}

/// How the cluster differs, and the command that repeats the change.
struct Difference {
    why: String,
    command: String,
}

impl Change<'_> {
    const fn kind(&self) -> &'static str {
        match self.setting {
            Setting::Access(_) => "access",
            Setting::Policy(_) => "policy",
            Setting::Topology(_) => "topology",
            Setting::Preference(_) => "preference",
            Setting::Level(_) => "level",
        }
    }

    /// It includes the place in the log, so that a decision does not extend to a change that is found later.
    pub(super) fn name(&self) -> String {
        format!("{CLUSTER}{}-{}-{}", self.kind(), self.group, self.index)
    }

    /// None: the cluster has this setting.
    pub(super) async fn pending(&self, client: &dyn Control) -> Result<Option<Pending>, Error> {
        let difference = match self.setting {
            Setting::Access(lost) => compare_access(lost, &client.access().await?.toml),
            Setting::Policy(lost) => compare_policy(&lost.to_proto(), client.policy(self.group).await?),
            Setting::Topology(lost) => compare_topology(lost, &recovery(client).await?.topology),
            Setting::Preference(lost) => {
                let lost = v1::LeaderPreference { first: lost.first.clone(), avoided: lost.avoided.clone() };
                compare_preference(
                    &lost,
                    recovery(client).await?.leader_preference.as_ref(),
                    &client.topology().await?.preferred_zone,
                )
            }
            Setting::Level(lost) => (client.topology().await?.level < lost.into()).then(|| Difference {
                why: format!("the raise to level {lost} is lost"),
                command: format!("tercet level raise --to {lost}"),
            }),
        };
        Ok(difference.map(|Difference { why, command }| Pending {
            entry: self.name(),
            why,
            command,
            flag: String::new(),
        }))
    }
}

fn compare_access(lost: &str, present: &str) -> Option<Difference> {
    let denied_only_by =
        |one: &Table, other: &Table| some_of(one.denied_beyond(other).into_iter().map(str::to_owned));
    let [lifted, newer] = match (Table::read(lost), Table::read(present)) {
        (Ok(lost), Ok(present)) if lost == present => return None,
        (Ok(lost), Ok(present)) => [denied_only_by(&lost, &present), denied_only_by(&present, &lost)],
        _ => Default::default(),
    };
    let lifted =
        if lifted.is_empty() { lifted } else { format!(", so these are NO LONGER DENIED: {lifted}") };
    let file = access_file(lost);
    let why = format!(
        "a change of the access table is lost{lifted}. A security-admin should compare {file} with `tercet access show`"
    );
    Some(if newer.is_empty() {
        Difference { why: format!("{why}, and apply it"), command: format!("tercet access apply {file}") }
    } else {
        let why = format!(
            "{why}, and merge the two, because that file does not deny {newer}. Then leave this change out"
        );
        Difference { why, command: String::new() }
    })
}

fn compare_policy(lost: &v1::GeoPolicy, present: v1::GroupPolicy) -> Option<Difference> {
    let v1::GeoPolicy { geo_regime, degrade_after_ms, budget_entries, budget_seconds, .. } = lost;
    (present.next.or(present.in_force).as_ref() != Some(lost)).then(|| Difference {
        why: "a change of the policy for class geo is lost".to_owned(),
        command: format!("tercet policy set --geo {geo_regime} --degrade-after-ms {degrade_after_ms} --budget-entries {budget_entries} --budget-seconds {budget_seconds}"),
    })
}

fn compare_topology(lost: &Agreed, present: &[u8]) -> Option<Difference> {
    let what = match Agreed::decode(present) {
        Ok(present) if present == *lost => return None,
        Ok(present) => {
            some_of(differences(lost, &present).iter().map(|one| one.between("the lost one", "the cluster")))
        }
        Err(_) => "the cluster does not show its present one".to_owned(),
    };
    let why = format!(
        "a change of the topology is lost ({what}). Repeat it with `tercet topology apply` or `tercet member`"
    );
    Some(Difference { why, command: String::new() })
}

fn compare_preference(
    lost: &v1::LeaderPreference,
    present: Option<&v1::LeaderPreference>,
    preferred_zone: &str,
) -> Option<Difference> {
    let zone = if lost.first.is_empty() { preferred_zone } else { &lost.first };
    let command = if lost.avoided.is_empty() {
        format!("tercet switchover --to {zone}")
    } else {
        format!("tercet evacuate {}", lost.avoided)
    };
    (present != Some(lost))
        .then(|| Difference { why: "a change of where leadership belongs is lost".to_owned(), command })
}
