//! Raft's guarantees, checked on the nodes' reports of their own state: one leader per term; a node's term never falls within an
//! incarnation, whether it was restarted or not; its commit and applied indexes never fall between two starts.

use std::collections::BTreeMap;
use tercet_proto::roles::GroupRole;

use super::{Evidence, Findings};

/// The previous reports, to be compared with the next ones.
#[derive(Default)]
struct Marks<'a>(BTreeMap<(&'a str, u64, u64, u32, &'static str), u64>);

impl<'a> Marks<'a> {
    /// The previous value, if the new one is below it.
    fn fallen(
        &mut self,
        what: &'static str,
        (node, incarnation, start, group): (&'a str, u64, u64, u32),
        value: u64,
    ) -> Option<u64> {
        let mark = self.0.entry((node, incarnation, start, group, what)).or_default();
        let before = *mark;
        *mark = value.max(before);
        (value < before).then_some(before)
    }
}

pub(super) fn check(evidence: &Evidence<'_>, findings: &mut Findings) {
    let mut leaders: BTreeMap<(u32, u64), &str> = BTreeMap::new();
    let mut marks = Marks::default();
    for seen in &evidence.history.observations {
        if seen.is_leader() {
            let first = leaders.entry((seen.group, seen.term)).or_insert(&seen.node);
            if *first != seen.node {
                findings.add(format!(
                    "group {}, term {}: both {first} and {} led",
                    seen.group, seen.term, seen.node
                ));
            }
        }
        let always = (seen.node.as_str(), seen.incarnation, 0, seen.group);
        let since_start = (seen.node.as_str(), seen.incarnation, seen.start, seen.group);
        // A node that does not report its progress always reports 0. So does one whose group does not run, as right before the start that
        // follows a takeover.
        let runs = !seen.role().is_some_and(GroupRole::is_halted);
        let said = [
            Some(("the term", always, seen.term)),
            Some(("the committed index", since_start, seen.committed)),
            runs.then_some(("the applied index", since_start, seen.applied)),
        ];
        for (what, who, value) in said.into_iter().flatten() {
            if let Some(before) = marks.fallen(what, who, value) {
                findings.add(format!(
                    "{}, group {}: {what} fell from {before} to {value} at {} ns",
                    seen.node, seen.group, seen.t
                ));
            }
        }
    }
}
