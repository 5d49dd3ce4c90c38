//! Whether a node is there, by what the drill hears and what the other nodes say. Pure.
//!
//! Invariant: a node is never gone only because the drill does not reach it.

use tercet_proto::roles::GroupRole;
use tercet_proto::v1;
use tercet_proto::views::{NodeView, groups, leader_of};
use tercet_proto::views::{group_of, newest_epoch};

/// A node has lost contact after this time, which is three heartbeats on the longest lines.
pub(crate) const UNHEARD_MS: u64 = 1_500;
/// A leader that is cut off misses everybody. So its word counts only while it has heard a majority more recently than that.
const TRUSTED_MS: u64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    /// It answers, and is in contact with the leader of every group.
    Present,
    /// It answers, and no leader hears it.
    CutOff,
    /// It answers, and has been without a leader for long. No leader answers either.
    Leaderless,
    /// It answers, and is between these states.
    Unsettled,
    /// It does not answer, and no leader hears it.
    Off,
    /// It does not answer, and those that do have been without a leader for long.
    OffWithMajority,
    /// It does not answer, and no other node says that it is missing.
    OutOfSight,
}

/// What a group's leader says of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contact {
    Heard,
    Lost,
    /// Not in this term, which may have just begun; or it is no member.
    Never,
    NoLeader,
}

/// The leader of a group, if it has a majority.
pub(crate) fn trusted_leader(views: &[NodeView], group: u32) -> Option<(&str, &v1::GroupStatus)> {
    leader_of(views, group).filter(|(_, status)| status.without_quorum_ms < TRUSTED_MS)
}

fn contact(views: &[NodeView], group: u32, node: &v1::NodeInfo) -> Contact {
    let Some((leader, status)) = trusted_leader(views, group) else { return Contact::NoLeader };
    let replica = status.replicas.iter().find(|replica| replica.node_id == node.id);
    match replica.and_then(|replica| replica.last_contact_ms) {
        _ if leader == node.name => Contact::Heard,
        Some(..UNHEARD_MS) => Contact::Heard,
        Some(_) => Contact::Lost,
        None => Contact::Never,
    }
}

/// Whether a node has lately known a leader with a majority. A group that does not run counts no time.
fn is_led(status: &v1::GroupStatus) -> bool {
    let runs = matches!(
        status.role(),
        Some(GroupRole::Leader | GroupRole::Follower | GroupRole::Candidate | GroupRole::Learner)
    );
    runs && status.without_quorum_ms < UNHEARD_MS
}

pub(crate) fn presence(views: &[NodeView], view: &NodeView) -> Presence {
    let groups = groups(views);
    let contacts: Vec<Contact> = groups.iter().map(|group| contact(views, *group, &view.info)).collect();
    let is_unheard = contacts.iter().all(|contact| matches!(contact, Contact::Lost | Contact::Never));
    let Ok(status) = &view.status else {
        let answers = || views.iter().flat_map(|view| &view.status);
        let is_stopped =
            answers().next().is_some() && !answers().flat_map(|status| &status.groups).any(is_led);
        return match (is_unheard, is_stopped) {
            (true, _) => Presence::Off,
            (false, true) => Presence::OffWithMajority,
            (false, false) => Presence::OutOfSight,
        };
    };
    let follows = status.epoch == newest_epoch(views)
        && groups.iter().all(|group| group_of(view, *group).is_some_and(is_led));
    if follows && contacts.iter().all(|contact| *contact == Contact::Heard) {
        Presence::Present
    } else if is_unheard && (!follows || contacts.contains(&Contact::Lost)) {
        Presence::CutOff
    } else if !follows && contacts.contains(&Contact::NoLeader) {
        Presence::Leaderless
    } else {
        Presence::Unsettled
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::Presence::*;
    use super::*;

    /// The nodes a1, a2, b1, b2 and c1, a letter for each. `L`: it leads. `f`: it follows. `x`: it is off. `c`: it is cut off. `o`: it is
    /// cut off, and has led. `h`: it follows, and does not answer. `n`: it follows a leader that has not heard it yet. `s`: it follows
    /// far behind. `l`: it is a learner. `r`: it follows, and was restarted. `d`: it follows, and its disk is stalled.
    pub(crate) fn cluster(letters: &str) -> Vec<NodeView> {
        let nodes = || (1_u64..).zip(letters.chars());
        let replica = |(node_id, letter)| {
            let last_contact_ms = (letter != 'n').then_some(if "xco".contains(letter) { 5_000 } else { 20 });
            let matched_index = if letter == 's' { 100 } else { 900 };
            v1::ReplicaStatus { node_id, last_contact_ms, matched_index, ..Default::default() }
        };
        let view = |((id, letter), name): ((u64, char), &str)| {
            let (zone, site) = (name[..1].into(), if name == "c1" { "west" } else { "east" }.into());
            let group = v1::GroupStatus {
                role: if "Lo".contains(letter) { "leader" } else { "follower" }.into(),
                term: if letter == 'o' { 1 } else { 2 },
                without_quorum_ms: if "co".contains(letter) { 5_000 } else { 20 },
                replicas: nodes().map(replica).collect(),
                voter_ids: nodes().filter(|(_, letter)| *letter != 'l').map(|(id, _)| id).collect(),
                committed_index: 900,
                applied_index: if letter == 's' { 100 } else { 900 },
                ..Default::default()
            };
            let (groups, start) = (vec![group], u64::from(letter == 'r'));
            let disk_stalled_ms = if letter == 'd' { 5_000 } else { 0 };
            let status = v1::NodeStatus {
                node: name.into(),
                groups,
                start,
                epoch: 1,
                disk_stalled_ms,
                ..Default::default()
            };
            NodeView {
                info: v1::NodeInfo { id, name: name.into(), zone, site, ..Default::default() },
                status: if "xh".contains(letter) { Err("no answer".into()) } else { Ok(status) },
            }
        };
        nodes().zip(["a1", "a2", "b1", "b2", "c1"]).map(view).collect()
    }

    #[test]
    fn a_node_is_gone_only_if_the_others_miss_it() {
        for (letters, of_a1, of_c1) in [
            ("Lffff", Present, Present),
            ("xxLff", Off, Present),
            ("ccLff", CutOff, Present),
            ("ocLff", CutOff, Present),
            ("hhLff", OutOfSight, Present),
            ("nfLfn", Unsettled, Unsettled),
            // The leader is out of sight, or the election is not over.
            ("hhfff", OutOfSight, Unsettled),
            ("ocfff", Leaderless, Unsettled),
            ("xxxxc", OffWithMajority, Leaderless),
            ("hhhhf", OutOfSight, Unsettled),
            ("hhhhh", OutOfSight, OutOfSight),
        ] {
            let views = cluster(letters);
            assert_eq!(
                (presence(&views, &views[0]), presence(&views, &views[4])),
                (of_a1, of_c1),
                "{letters}"
            );
        }
    }
}
