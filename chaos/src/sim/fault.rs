//! The faults of a simulation and their targets.

use serde::{Deserialize, Serialize};

use super::net::CLIENTS;

/// Nodes and their zones.
pub type Nodes = &'static [(&'static str, &'static str)];

/// The nodes in the order of their numbers from 1 on, and their zones; the last one votes in some plans only.
pub const NODES: [(&str, &str); 6] =
    [("a1", "a"), ("a2", "a"), ("b1", "b"), ("b2", "b"), ("c1", "c"), ("c2", "c")];

/// A fault, which is undone at its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// When it begins, counted from the beginning of the faults.
    pub at_ms: u64,
    /// How long it lasts.
    pub for_ms: u64,
    /// Its kind.
    pub kind: FaultKind,
    /// The shape of a partition, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub shape: String,
    /// The affected nodes; `leader` is the node that leads a group when the fault begins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The affected directed links, `from>to`; `clients` is an end, too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<String>,
    /// The size of the fault: milliseconds of delay or skew, or until a node has stopped; lost messages of 1,000, or bits that flip.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub amount: i64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for it")]
fn is_zero(amount: &i64) -> bool {
    *amount == 0
}

/// The kind of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// The process is killed; writes that it had handed to the disk may still arrive. It is started again at the end.
    Kill,
    /// The power is cut: bytes that no fdatasync covered are lost.
    PowerLoss,
    /// The power is cut: bytes that no fdatasync covered are kept, lost or torn, sector by sector.
    TornPower,
    /// Like `PowerLoss`, and the index is gone afterwards.
    LostIndex,
    /// The power is cut, and durable bits flip before it comes back.
    Rot,
    /// The power of the nodes is cut, and the last entry that all of them hold rots on each.
    SameRot,
    /// Bits of sealed segments flip under a running node.
    LatentRot,
    /// The process is paused.
    Pause,
    /// Links carry nothing.
    Cut,
    /// Links are cut and healed again and again.
    Flap,
    /// Links are slow.
    SlowLink,
    /// Links lose messages.
    Lossy,
    /// The disk is slow.
    SlowDisk,
    /// The disk has no room for another segment.
    DiskFull,
    /// The next write to the disk fails, so the node stops for good. It is started again at the end, as if by an operator.
    WriteFails,
    /// The next fdatasync fails, with the same effect.
    SyncFails,
    /// The wall clock is wrong.
    Skew,
    /// Leadership is moved to the node.
    Transfer,
    /// A checkpoint is written into the index, from the beginning of the fault to its end.
    Checkpoint,
    /// The node becomes a learner. This request, like the next ones, is repeated until the fault is over.
    AddMember,
    /// The learner votes from now on.
    PromoteMember,
    /// The node leaves the membership.
    RemoveMember,
    /// The node's data directory is lost: the node is removed, comes back under a new incarnation, and votes again if it did
    /// before.
    ReplaceMember,
}

impl FaultKind {
    pub(super) fn is_of_links(self) -> bool {
        matches!(self, Self::Cut | Self::Flap | Self::SlowLink | Self::Lossy)
    }
}

/// A node's number.
#[must_use]
pub fn node_id(name: &str) -> Option<u64> {
    let at = NODES.iter().position(|(node, _)| *node == name)?;
    Some(at as u64 + 1)
}

/// The ends of a link.
#[must_use]
pub fn ends(link: &str) -> Option<(u64, u64)> {
    let end = |name: &str| if name == "clients" { Some(CLIENTS) } else { node_id(name) };
    let (from, to) = link.split_once('>')?;
    Some((end(from)?, end(to)?))
}
