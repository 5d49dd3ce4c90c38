//! The conditions under which a case really ran: which nodes took part, who led, and which class the receipts had.
//!
//! Invariant: everything here was observed. Nothing is copied from the command line or the topology, except the list of members.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::load::Receipts;

/// What was observed during one case, or during several.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Conditions {
    /// Members that took part the whole time.
    pub(crate) answering: BTreeSet<String>,
    /// Members that were down, out of contact or restarted at some point.
    pub(crate) absent: BTreeSet<String>,
    /// The absent members whose process ended during the case.
    pub(crate) lost: BTreeSet<String>,
    /// The leaders of group 0, in order.
    pub(crate) leaders: Vec<String>,
    /// The versions of the nodes that answered.
    pub(crate) versions: BTreeSet<String>,
    /// The classes that the receipts attested.
    pub(crate) receipts: Receipts,
}

impl Conditions {
    /// Combines consecutive cases. A member counts as answering only if it did so in all of them.
    pub(crate) fn of_all<'c>(cases: impl IntoIterator<Item = &'c Self>) -> Self {
        let mut all = Self::default();
        for case in cases {
            all.answering.extend(case.answering.iter().cloned());
            all.absent.extend(case.absent.iter().cloned());
            all.lost.extend(case.lost.iter().cloned());
            all.leaders.extend(case.leaders.iter().cloned());
            all.versions.extend(case.versions.iter().cloned());
            all.receipts = all.receipts.plus(case.receipts);
        }
        all.answering.retain(|node| !all.absent.contains(node));
        all.leaders.dedup();
        all
    }

    /// Which members were missing, in words. None if all took part.
    pub(crate) fn absence(&self) -> Option<String> {
        let (answering, members) = (self.answering.len(), self.answering.len() + self.absent.len());
        let absent = listed(&self.absent);
        (!self.absent.is_empty())
            .then(|| format!("only {answering} of {members} members took part throughout; {absent} did not"))
    }

    /// Every way in which these conditions differ from those of a healthy cluster, in words.
    pub(crate) fn deviations(&self) -> Vec<String> {
        let leaders =
            (self.leaders.len() > 1).then(|| format!("the leader changed: {}", self.leaders.join(", then ")));
        let class = Some(self.receipts.class("")).filter(|class| !class.is_empty());
        let class = class.map(|class| format!("the class was {class}"));
        [self.absence(), leaders, class].into_iter().flatten().collect()
    }
}

/// Names separated by commas.
pub(crate) fn listed(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_missed_one_case_did_not_answer_throughout() {
        let names = |names: &str| names.split_whitespace().map(str::to_owned).collect();
        let case = |answering, absent, leader: &str| Conditions {
            answering: names(answering),
            absent: names(absent),
            leaders: vec![leader.to_owned()],
            ..Conditions::default()
        };
        let healthy = case("a1 b1 c1", "", "a1");
        assert_eq!(Conditions::of_all([&healthy, &healthy]).deviations(), [""; 0]);
        assert_eq!(
            Conditions::of_all([&healthy, &case("b1 c1", "a1", "b1")]).deviations(),
            ["only 2 of 3 members took part throughout; a1 did not", "the leader changed: a1, then b1"]
        );
    }
}
