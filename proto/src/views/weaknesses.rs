//! Finds dead and lossy links, slow nodes and lost records in the nodes' statuses. Payments may go on in spite of each of them.
//!
//! Invariant: a link counts as dead only if the nodes at both ends are up. Otherwise it is the node that is missing.

use super::{NodeState, NodeView, state};
use crate::v1;

/// A link is reported as dead after this long without an answer. A node that has just restarted is reached again sooner.
const DEAD_AFTER_MS: u64 = 1_000;
/// A disk is reported as slow if a flush takes this long. An SSD needs a few milliseconds at most.
const SLOW_FLUSH_US: u64 = 50_000;

/// What kind of weakness it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WeaknessKind {
    /// A voter does not reach others that are up.
    DeadLink,
    /// A voter loses many of the packets that it sends to others.
    LossyLink,
    /// A voter exchanges messages late with most others.
    SlowNode,
    /// A node's flushes take long.
    SlowDisk,
    /// A node's archive has damaged or lost records.
    LostRecords,
    /// A node that was encrypted stores plain data.
    EncryptionLost,
}

impl WeaknessKind {
    /// A stable word for programs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::DeadLink => "dead_link",
            Self::LossyLink => "lossy_link",
            Self::SlowNode => "slow_node",
            Self::SlowDisk => "slow_disk",
            Self::LostRecords => "lost_records",
            Self::EncryptionLost => "encryption_lost",
        }
    }
}

/// A weakness of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Weakness {
    /// The node's name.
    pub node: String,
    /// Its kind.
    pub kind: WeaknessKind,
    /// What is wrong, as a sentence about the node.
    pub message: String,
}

fn link(views: &[NodeView], from: u64, to: u64) -> Option<&v1::LinkStatus> {
    let status = views.iter().find(|view| view.info.id == from)?.status.as_ref().ok()?;
    status.links.iter().find(|link| link.node_id == to)
}

const fn is_dead(link: &v1::LinkStatus) -> bool {
    link.silent_ms >= DEAD_AFTER_MS
}

/// Whether one voter reaches another. If the first does not tell, the other direction stands in. If neither tells, it is assumed to.
#[must_use]
pub fn reaches(views: &[NodeView], from: u64, to: u64) -> bool {
    link(views, from, to).or_else(|| link(views, to, from)).is_none_or(|link| !is_dead(link))
}

/// The weaknesses of the nodes that are up, in the order of the topology.
#[must_use]
pub fn weaknesses(views: &[NodeView]) -> Vec<Weakness> {
    let up = || views.iter().filter(|view| state(views, view) == NodeState::Up);
    let is_slow = |view: &NodeView| {
        let is_late = |from: &NodeView, to: &NodeView| {
            link(views, from.info.id, to.info.id).is_some_and(|link| link.slow)
        };
        let peers = view.status.as_ref().map_or(0, |status| status.links.len());
        2 * up().filter(|other| is_late(view, other) || is_late(other, view)).count() > peers.max(1)
    };
    // Where most nodes are slow, the machines are busy and none is to blame.
    let stands_out = 2 * up().filter(|view| is_slow(view)).count() < up().count();
    let mut found = Vec::new();
    for (view, status) in up().filter_map(|view| Some((view, view.status.as_ref().ok()?))) {
        let mut add = |kind, message| found.push(Weakness { node: view.info.name.clone(), kind, message });
        let ends = |is_meant: fn(&v1::LinkStatus) -> bool| {
            let others = up().filter(|other| link(views, view.info.id, other.info.id).is_some_and(is_meant));
            let names: Vec<&str> = others.map(|other| other.info.name.as_str()).collect();
            (!names.is_empty()).then(|| names.join(", "))
        };
        if let Some(unreached) = ends(is_dead) {
            add(WeaknessKind::DeadLink, format!("has a dead link: it does not reach {unreached}"));
        }
        if let Some(others) = ends(|link| link.lossy) {
            add(WeaknessKind::LossyLink, format!("has a lossy link: it loses packets to {others}"));
        }
        if stands_out && is_slow(view) {
            add(WeaknessKind::SlowNode, "is slow: it exchanges messages late with most voters".to_owned());
        }
        if status.flush_us >= SLOW_FLUSH_US {
            add(
                WeaknessKind::SlowDisk,
                format!("has a slow disk: a flush takes {} ms", status.flush_us / 1_000),
            );
        }
        if status.encryption_lost {
            let message = "is NOT ENCRYPTED, although it was before: replace it and start it with its key, or confirm with \
                           `tercet serve --unencrypted`";
            add(WeaknessKind::EncryptionLost, message.to_owned());
        }
        let archives = status.groups.iter().flat_map(|group| &group.archive);
        let units: u64 = archives
            .map(|archive| archive.holes.saturating_add(archive.damaged_units))
            .fold(0, u64::saturating_add);
        if units > 0 {
            add(
                WeaknessKind::LostRecords,
                format!("has damaged or lost records in {units} of its archive's units"),
            );
        }
    }
    found
}
