//! A node's role and standing, which the status messages carry as words.
//!
//! Invariant: a word that this version does not know is None, and so counts as none of the known cases.

use crate::topology::Role;
use crate::v1;

/// A node's state in its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It takes part.
    Member,
    /// It has stopped for a takeover and waits for the record.
    Pledged,
    /// It has adopted the record of its epoch, but its logs may not be written yet.
    Adopting,
    /// A later epoch has begun without it.
    Fenced,
}

impl Standing {
    /// All states.
    pub const ALL: [Self; 4] = [Self::Member, Self::Pledged, Self::Adopting, Self::Fenced];

    /// The word in a status, and in the file EPOCH.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Pledged => "pledged",
            Self::Adopting => "adopting",
            Self::Fenced => "fenced",
        }
    }

    /// The state with this word.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|standing| standing.as_str() == word)
    }
}

/// What a node does in one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupRole {
    /// It leads, or believes so.
    Leader,
    /// It votes, and receives the log.
    Follower,
    /// It asks for votes.
    Candidate,
    /// It only receives the log.
    Learner,
    /// The group does not run here.
    Stopped,
    /// It is no member any more.
    Removed,
    /// Its log is damaged, and is being repaired from the other nodes.
    Quarantined,
    /// A takeover has gone on without it.
    Fenced,
}

impl GroupRole {
    const ALL: [Self; 8] = [
        Self::Leader,
        Self::Follower,
        Self::Candidate,
        Self::Learner,
        Self::Stopped,
        Self::Removed,
        Self::Quarantined,
        Self::Fenced,
    ];

    /// The word in a status.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Stopped => "stopped",
            Self::Removed => "removed",
            Self::Quarantined => "quarantined",
            Self::Fenced => "fenced",
        }
    }

    /// The role with this word.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == word)
    }

    /// Whether the group does not run on the node, which then takes no entries.
    #[must_use]
    pub const fn is_halted(self) -> bool {
        matches!(self, Self::Stopped | Self::Quarantined | Self::Fenced)
    }
}

impl v1::GroupStatus {
    /// The node's role in the group.
    #[must_use]
    pub fn role(&self) -> Option<GroupRole> {
        GroupRole::parse(&self.role)
    }

    /// Whether the node says that it leads the group. Another may do so in a later term.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.role() == Some(GroupRole::Leader)
    }
}

impl v1::NodeStatus {
    /// The node's state in its epoch.
    #[must_use]
    pub fn standing(&self) -> Option<Standing> {
        Standing::parse(&self.standing)
    }
}

impl v1::TakeoverPlan {
    /// The state of the node that has made the plan.
    #[must_use]
    pub fn standing(&self) -> Option<Standing> {
        Standing::parse(&self.standing)
    }
}

impl v1::NodeInfo {
    /// The node's role in the topology.
    #[must_use]
    pub fn role(&self) -> Option<Role> {
        [Role::Voter, Role::Learner, Role::Former].into_iter().find(|role| role.as_str() == self.role)
    }

    /// Whether the topology gives it a vote, also while it is being replaced or a takeover has left it out.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.role() == Some(Role::Voter)
    }

    /// Whether it is a voter that was removed.
    #[must_use]
    pub fn is_former(&self) -> bool {
        self.role() == Some(Role::Former)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Programs of users compare these words, and directories store those of a standing.
    #[test]
    fn the_words_are_those_of_the_protocol() {
        let roles =
            ["leader", "follower", "candidate", "learner", "stopped", "removed", "quarantined", "fenced"];
        assert_eq!(roles.map(GroupRole::parse), GroupRole::ALL.map(Some));
        assert_eq!(["member", "pledged", "adopting", "fenced"].map(Standing::parse), Standing::ALL.map(Some));
        let of_node = |word: &str| v1::NodeInfo { role: word.into(), ..Default::default() }.role();
        assert_eq!(
            ["voter", "learner", "former"].map(of_node),
            [Role::Voter, Role::Learner, Role::Former].map(Some)
        );
        for word in ["", "witness", "Leader"] {
            assert_eq!((GroupRole::parse(word), Standing::parse(word), of_node(word)), (None, None, None));
        }
    }
}
