//! The smallest losses that would stop a class. They are found by trying them, so there is no second formula.

use std::collections::BTreeSet;

use crate::{Class, Member, Safety, Service};

/// Larger sets of nodes are not tried: there are too many of them, and nobody plans for them.
const NODES_MAX: usize = 3;

/// What would stop a class that is accepted now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Losses {
    /// Every smallest set of nodes, in the order of the topology. Empty: it takes more than three.
    pub nodes: Vec<Vec<String>>,
    /// Every zone.
    pub zones: Vec<String>,
}

impl Losses {
    /// The number of nodes and the nodes to choose them from, if every such choice is one of [`Losses::nodes`].
    #[must_use]
    pub fn any_of(&self) -> Option<(usize, Vec<String>)> {
        let count = self.nodes.first()?.len();
        let names: BTreeSet<&String> = self.nodes.iter().flatten().collect();
        let names: Vec<String> = names.into_iter().cloned().collect();
        (choices(&names, count).len() == self.nodes.len()).then_some((count, names))
    }
}

/// All ways to choose `count` of `items`, each in their order.
fn choices<T>(items: &[T], count: usize) -> Vec<Vec<&T>> {
    let Some(others) = count.checked_sub(1) else { return vec![Vec::new()] };
    let mut all = Vec::new();
    for (at, last) in items.iter().enumerate() {
        all.extend(choices(&items[..at], others).into_iter().map(|chosen| [chosen, vec![last]].concat()));
    }
    all
}

impl Safety {
    /// The smallest losses that would stop a class. There are none if it is not accepted promptly now.
    #[must_use]
    pub fn smallest_losses(&self, class: Class) -> Losses {
        let voters = self.voters();
        let of_size = |count| -> Vec<Vec<String>> {
            let fatal = choices(&voters, count)
                .into_iter()
                .filter(|lost| self.stops(class, lost.iter().map(|one| one.id)));
            fatal.map(|lost| lost.iter().map(|one| one.name.clone()).collect()).collect()
        };
        let nodes = (1..=NODES_MAX).map(of_size).find(|sets| !sets.is_empty()).unwrap_or_default();
        Losses { nodes, zones: self.vital_zones(class) }
    }

    /// The zones whose loss would stop a class.
    pub(crate) fn vital_zones(&self, class: Class) -> Vec<String> {
        let voters = self.voters();
        let zones: BTreeSet<&String> = voters.iter().map(|voter| &voter.zone).collect();
        let is_vital = |zone: &&String| {
            self.stops(class, voters.iter().filter(|voter| voter.zone == **zone).map(|voter| voter.id))
        };
        zones.into_iter().filter(is_vital).cloned().collect()
    }

    /// The nodes that vote in any group.
    fn voters(&self) -> Vec<&Member> {
        let mut voters: Vec<&Member> =
            self.groups.iter().flat_map(|group| &group.members).filter(|member| member.votes).collect();
        voters.sort_by_key(|voter| voter.id);
        voters.dedup_by_key(|voter| voter.id);
        voters
    }

    fn stops(&self, class: Class, lost: impl Iterator<Item = u64>) -> bool {
        let after = self.service_without(class, &lost.collect());
        self.service(class).is_prompt() && !after.is_prompt() && after != Service::VotersUnknown
    }
}
