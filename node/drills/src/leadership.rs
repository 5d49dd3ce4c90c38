//! Who led the probe's group before and after a step. The report keeps this as its evidence of a failover.

use std::fmt;

use serde::{Deserialize, Serialize};
use tercet_proto::v1;
use tercet_proto::views::{NodeView, leader_of};

/// A node that leads a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Leader {
    pub node: String,
    pub zone: String,
    pub site: String,
}

impl Leader {
    /// None: no node says that it leads this group.
    pub fn of_group(views: &[NodeView], group: u32) -> Option<Self> {
        let (name, _) = leader_of(views, group)?;
        let node = &views.iter().find(|view| view.info.name == name)?.info;
        Some(Self { node: node.name.clone(), zone: node.zone.clone(), site: node.site.clone() })
    }

    pub(crate) fn to_info(&self) -> v1::NodeInfo {
        let Self { node, zone, site } = self.clone();
        v1::NodeInfo { name: node, zone, site, ..Default::default() }
    }
}

impl fmt::Display for Leader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in zone {}", self.node, self.zone)
    }
}

/// The leaders at both ends of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Leadership {
    /// The group of the probe's journal. The drill measures no other.
    pub group: u32,
    /// None: no leader was seen.
    pub before: Option<Leader>,
    /// None: no leader was seen, or the drill was aborted during the step.
    pub after: Option<Leader>,
}

impl fmt::Display for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |leader: &Option<Leader>| leader.as_ref().map_or("unknown".into(), Leader::to_string);
        if self.before == self.after {
            write!(f, "{}", shown(&self.before))
        } else {
            write!(f, "{}, then {}", shown(&self.before), shown(&self.after))
        }
    }
}
