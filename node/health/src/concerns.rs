//! What is wrong although payments may be accepted. Each concern keeps a cluster from being called safe.
//!
//! Invariant: a voter's warning is a concern unless it is known to be harmless.

use tercet_ledger::conversion;
use tercet_proto::v1;
use tercet_proto::views::{self, NodeState, NodeView};

use crate::without_strangers;

/// Parts of the warnings on which no payment and no copy of one depends: a log that is not read in time, and a file system on which a full disk stops a node.
const HARMLESS: [&str; 2] = ["messages of the log were dropped", "copy-on-write"];

/// What kind of concern it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConcernKind {
    /// The cluster is below the level at which journals have every rule.
    LevelTooLow,
    /// Journals of an earlier release lack rules.
    NotConverted,
    /// Class geo may do without the remote site, because it once had to.
    EmergencyPolicy,
    /// No node knows a point of a backup, and the cluster is no trial.
    NoBackup,
    /// A voter's status has a warning.
    NodeWarns,
}

impl ConcernKind {
    /// A stable word for programs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::LevelTooLow => "level_too_low",
            Self::NotConverted => "not_converted",
            Self::EmergencyPolicy => "emergency_policy",
            Self::NoBackup => "no_backup",
            Self::NodeWarns => "node_warns",
        }
    }
}

/// Something that an operator has to see to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Concern {
    /// Its kind.
    pub kind: ConcernKind,
    /// What is wrong, and what to do.
    pub message: String,
}

/// The concerns of a cluster at `level`. Level 0 is not known.
#[must_use]
pub fn concerns(views: &[NodeView], level: u32) -> Vec<Concern> {
    let views = &*without_strangers(views);
    let led = views::groups(views).into_iter().filter_map(|group| views::leader_of(views, group));
    let led: Vec<&v1::GroupStatus> = led.map(|(_, status)| status).collect();
    let unconverted = led.iter().map(|group| group.unconverted_journals).fold(0, u64::saturating_add);
    let mut found = Vec::new();
    let mut add = |kind, message| found.push(Concern { kind, message });
    let is_founded = views.iter().any(|view| view.status.as_ref().is_ok_and(|it| !it.cluster_id.is_empty()));
    if is_founded && (1..u32::from(conversion::LEVEL)).contains(&level) {
        let why =
            format!("the cluster is at level {level}, so its journals lack rules: run `tercet level raise`");
        add(ConcernKind::LevelTooLow, why);
    } else if unconverted > 0 {
        let journals = if unconverted == 1 { "journal is" } else { "journals are" };
        add(
            ConcernKind::NotConverted,
            format!("{unconverted} {journals} not converted: run `tercet level raise`"),
        );
    }
    if led.iter().any(|group| group.has_emergency_policy) {
        let why = "a policy that was set in an emergency lets payments do without the remote site: when that is back, revoke it with \
                   `tercet policy set --geo required`";
        add(ConcernKind::EmergencyPolicy, why.to_owned());
    }
    if lacks_backup(views) {
        add(
            ConcernKind::NoBackup,
            "the cluster has no backup: begin one with `tercet backup run`".to_owned(),
        );
    }
    for view in views.iter().filter(|view| view.info.is_voter() && views::state(views, view) == NodeState::Up)
    {
        let Ok(status) = &view.status else { continue };
        for warning in status.warnings.iter().filter(|warning| !is_harmless(status, warning)) {
            add(ConcernKind::NodeWarns, format!("{} warns: {warning}", view.info.name));
        }
    }
    found
}

/// Nodes that wait to be founded have nothing to back up.
fn lacks_backup(views: &[NodeView]) -> bool {
    let up = views.iter().filter(|view| views::state(views, view) == NodeState::Up);
    let is_real = |status: &v1::NodeStatus| !status.trial && !status.cluster_id.is_empty();
    up.flat_map(|view| &view.status).any(is_real) && views::backup(views).is_none()
}

/// A topology file that differs is harmless, because the cluster's own copy holds.
fn is_harmless(status: &v1::NodeStatus, warning: &str) -> bool {
    status.topology_differences.iter().any(|difference| difference == warning)
        || HARMLESS.iter().any(|part| warning.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(level: u32, change: impl Fn(&mut v1::NodeStatus)) -> Vec<ConcernKind> {
        let group = v1::GroupStatus { role: "leader".into(), voter_ids: vec![1], ..Default::default() };
        let mut status = v1::NodeStatus { node: "a1".into(), groups: vec![group], ..Default::default() };
        (status.cluster_id, status.trial) = ("c".into(), true);
        change(&mut status);
        let info = v1::NodeInfo { id: 1, name: "a1".into(), role: "voter".into(), ..Default::default() };
        concerns(&[NodeView { info, status: Ok(status) }], level).iter().map(|concern| concern.kind).collect()
    }

    #[test]
    fn each_concern_is_found_and_a_sound_cluster_has_none() {
        use ConcernKind::*;
        assert_eq!(kinds(6, |_| {}), []);
        assert_eq!(kinds(5, |status| status.cluster_id.clear()), [], "it is not founded");
        assert_eq!(kinds(5, |status| status.groups[0].unconverted_journals = 2), [LevelTooLow]);
        assert_eq!(kinds(6, |status| status.groups[0].unconverted_journals = 2), [NotConverted]);
        assert_eq!(kinds(6, |status| status.groups[0].has_emergency_policy = true), [EmergencyPolicy]);
        for (trial, backup, expected) in [
            (false, None, &[NoBackup][..]),
            (true, None, &[]),
            (false, Some(v1::BackupStatus::default()), &[]),
        ] {
            let founded = |status: &mut v1::NodeStatus| {
                (status.cluster_id, status.trial, status.backup) = ("c".into(), trial, backup.clone());
            };
            assert_eq!(kinds(6, founded), expected);
        }
        assert_eq!(kinds(6, |status| status.warnings.push("something new".into())), [NodeWarns]);
        assert_eq!(kinds(6, |status| status.warnings.push(format!("3 {}", HARMLESS[0]))), []);
    }
}
