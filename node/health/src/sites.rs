//! Which sites lack a change of the cluster's own settings. A takeover by such a site would undo the change.
//!
//! Invariant: a voter holds a record only if it has applied it, or its leader knows that it has flushed it.

use std::collections::BTreeSet;

use tercet_proto::views::{self, NodeState, NodeView};

use crate::without_strangers;

/// The sites of which no voter is known to hold the table with this version. A site whose voters the table denies counts, too: it can
/// still take over. None: no node that holds the table answers.
#[must_use]
pub fn sites_without(views: &[NodeView], version: u64) -> Option<Vec<String>> {
    let views = &*without_strangers(views);
    let up = views.iter().filter(|view| views::state(views, view) == NodeState::Up);
    // A table's version is its index in the log of group 0.
    let applied = up.filter_map(|view| Some((view.info.id, views::group_of(view, 0)?)));
    let applied: Vec<_> = applied.filter(|(_, group)| group.applied_index >= version).collect();
    let (_, newest) = applied.iter().max_by_key(|(_, group)| group.applied_index)?;
    let flushed =
        applied.iter().filter(|(_, group)| group.is_leader()).flat_map(|(_, group)| &group.replicas);
    let flushed = flushed.filter(|replica| replica.matched_index >= version).map(|replica| replica.node_id);
    let holders: BTreeSet<u64> = applied.iter().map(|(id, _)| *id).chain(flushed).collect();
    let voters = || views.iter().filter(|view| newest.voter_ids.contains(&view.info.id));
    let has_it =
        |site: &&String| voters().any(|view| view.info.site == **site && holders.contains(&view.info.id));
    let sites: BTreeSet<&String> = voters().map(|view| &view.info.site).collect();
    Some(sites.into_iter().filter(|site| !has_it(site)).cloned().collect())
}
