//! Which faults currently affect each node, so that overlapping faults do not undo each other.
//!
//! Invariants: a node runs only while no fault stops it; a disk is changed by the first fault of a kind and restored by the last.

use std::collections::BTreeMap;

use crate::blow::Blow;

/// The faults in force, by node id and fault number.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<(u64, u64), Blow>);

/// What to do with a node after one of its faults has ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Released {
    /// No other fault of the same kind remains.
    pub(super) is_last_of_kind: bool,
    /// The fault had stopped the process, and no other fault does.
    pub(super) may_run: bool,
}

impl Holds {
    fn of(&self, node: u64) -> impl Iterator<Item = (u64, Blow)> {
        self.0.range((node, 0)..=(node, u64::MAX)).map(|((_, fault), blow)| (*fault, *blow))
    }

    /// Records a fault, and returns whether it is the node's only one of its kind.
    ///
    /// # Errors
    /// The number of a fault in force that it cannot be combined with.
    pub(super) fn add(&mut self, node: u64, fault: u64, blow: Blow) -> Result<bool, u64> {
        let clashes = |other: Blow| excludes(blow, other) || excludes(other, blow);
        if let Some((other, _)) = self.of(node).find(|(_, other)| clashes(*other)) {
            return Err(other);
        }
        let is_first = self.of(node).all(|(_, other)| other != blow);
        self.0.insert((node, fault), blow);
        Ok(is_first)
    }

    /// Forgets a fault. A fault that is not in force releases nothing.
    pub(super) fn remove(&mut self, node: u64, fault: u64) -> Released {
        let Some(blow) = self.0.remove(&(node, fault)) else { return Released::default() };
        Released {
            is_last_of_kind: self.of(node).all(|(_, other)| other != blow),
            may_run: stops_process(blow) && self.of(node).all(|(_, other)| !stops_process(other)),
        }
    }

    /// A fault of the node that is still to be undone.
    pub(super) fn pending(&self, node: u64) -> Option<u64> {
        self.of(node).find(|(_, blow)| *blow != Blow::Wipe).map(|(fault, _)| fault)
    }

    /// Whether a fault that is still to be undone keeps the node from running.
    pub(super) fn is_stopped_for_now(&self, node: u64) -> bool {
        self.of(node).any(|(_, blow)| blow != Blow::Wipe && stops_process(blow))
    }

    /// Forgets all faults of a node that begins again with an empty directory.
    pub(super) fn forget(&mut self, node: u64) {
        self.0.retain(|(held, _), _| *held != node);
    }
}

fn stops_process(blow: Blow) -> bool {
    matches!(blow, Blow::Kill | Blow::Wipe | Blow::Replace | Blow::PowerLoss | Blow::Pause)
}

/// Whether `one` leaves the disk in a state in which `other` cannot be applied or undone.
fn excludes(one: Blow, other: Blow) -> bool {
    let needs_disk =
        matches!(other, Blow::Wipe | Blow::Replace | Blow::PowerLoss | Blow::Fill | Blow::Stall { .. });
    match one {
        Blow::Stall { .. } => needs_disk,
        Blow::PowerLoss => needs_disk && other != Blow::PowerLoss,
        Blow::Replace => matches!(other, Blow::Wipe | Blow::Replace),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use Blow::{Fill, Kill, Pause, PowerLoss, Replace, Wipe};

    const STALL: Blow = Blow::Stall { flap: Duration::from_secs(1) };

    #[test]
    fn a_node_stays_down_until_its_last_fault_has_ended() {
        // A long fault, a short one within it, and whether the end of the short one lets the node run.
        let cases = [
            (Kill, Kill, false),
            (Kill, Pause, false),
            (Pause, Pause, false),
            (Pause, Kill, false),
            (Replace, Kill, false),
            (Kill, Replace, false),
            (PowerLoss, Kill, false),
            (Kill, PowerLoss, false),
            (PowerLoss, PowerLoss, false),
            (Wipe, Kill, false),
            (Fill, Fill, false),
            (Kill, Fill, false),
            (Fill, Kill, true),
            (STALL, Pause, true),
        ];
        for (long, short, may_run) in cases {
            let mut holds = Holds::default();
            assert_eq!(holds.add(1, 1, long), Ok(true));
            assert_eq!(holds.add(1, 2, short), Ok(long != short), "{long:?}, {short:?}");
            assert_eq!(holds.add(2, 2, short), Ok(true), "another node is independent");
            let released = holds.remove(1, 2);
            assert_eq!(released, Released { is_last_of_kind: long != short, may_run }, "{long:?}, {short:?}");
            assert_eq!(holds.remove(1, 2), Released::default(), "it has ended already");
            assert_eq!(holds.remove(1, 1), Released { is_last_of_kind: true, may_run: stops_process(long) });
        }
    }

    #[test]
    fn faults_that_cannot_share_a_disk_are_refused_in_either_order() {
        for (one, other) in
            [(STALL, STALL), (STALL, Fill), (STALL, PowerLoss), (PowerLoss, Fill), (Replace, Wipe)]
        {
            for (first, second) in [(one, other), (other, one)] {
                let mut holds = Holds::default();
                assert_eq!(holds.add(1, 7, first), Ok(true));
                assert_eq!(holds.add(1, 8, second), Err(7), "{first:?}, {second:?}");
            }
        }
    }
}
