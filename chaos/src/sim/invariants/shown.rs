//! An entry that a node shows to readers is durable where its class demands, or became `city` while the regime did not wait for the
//! remote site. While a node runs, it never shows less than before. After a restart it may, because its knowledge of the last
//! entries' placement was in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_ledger::placement::{Class, Placed, Watermarks};
use tercet_storage::LogPoint;
use tokio::time::Instant;

use super::electorates::{Disks, Electorates, holders};

/// How long nodes may still show entries by a degraded regime that has ended, because they learn of its end one after the other.
const LINGERS: Duration = Duration::from_secs(5);

/// What was seen of degraded regimes. Nodes that answer no reads are not watched, so a regime counts until its end is seen.
#[derive(Default)]
struct Degradation {
    /// The index of the newest record that began one, unless a node has been seen beyond its end.
    open_since: Option<u64>,
    /// When a regime was last seen in force, or first seen to have ended.
    seen: Option<Instant>,
}

impl Degradation {
    /// Notes the regime of a node that shows its log up to `index`. Returns whether a node may show `city` entries as `geo` now.
    fn observe(&mut self, degraded_since: Option<u64>, index: u64) -> bool {
        self.open_since = self.open_since.max(degraded_since);
        if degraded_since.is_some() || self.open_since.take_if(|since| index >= *since).is_some() {
            self.seen = Some(Instant::now());
        }
        self.seen.is_some_and(|at| at.elapsed() <= LINGERS)
    }
}

/// How far each node has shown its log.
#[derive(Default)]
pub(super) struct Shown {
    by_node: BTreeMap<u64, Watermarks>,
    degradation: Degradation,
    /// The last entry that became `city` in such a time. It stays shown, wherever it is.
    as_city_up_to: u64,
    /// By class and term, the last entry that was placed when a node showed it. A slow node may show it after the group has ceased to be alone.
    placed: BTreeMap<(Class, u64), u64>,
}

impl Shown {
    /// The node begins to take part, perhaps again.
    pub(super) fn runs(&mut self, node: u64) {
        self.by_node.remove(&node);
    }

    /// A local read at this node would show everything up to `visible` now.
    pub(super) fn shows(
        &mut self,
        node: u64,
        (visible, placed): (Watermarks, Placed),
        point_of: impl Fn(u64) -> Option<LogPoint>,
        disks: &Disks,
        electorates: &Electorates,
    ) -> Result<(), String> {
        let as_city = self.degradation.observe(placed.degraded_since(), visible.city);
        let before = self.by_node.insert(node, visible).unwrap_or_default();
        for class in Class::ALL {
            let (index, before) = (visible.of(class), before.of(class));
            if index < before {
                return Err(format!(
                    "shown: node {node} showed {class} up to {before}, and now up to {index}"
                ));
            }
            let Some(point) = point_of(index).filter(|_| index > before) else { continue };
            let on = holders(point, disks, electorates.began());
            let is_placed = |class| electorates.is_placed(class, &on, electorates.began());
            let placed = self.placed.entry((class, point.term)).or_default();
            if index <= *placed || is_placed(class) {
                *placed = index.max(*placed);
                continue;
            }
            if as_city {
                self.as_city_up_to = self.as_city_up_to.max(index);
            }
            if index > self.as_city_up_to || !is_placed(Class::City) {
                return Err(format!(
                    "shown: node {node} shows {point} as {class}; it is durable on {on:?} only"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_degraded_regime_lingers_from_when_its_end_is_seen() {
        let mut degradation = Degradation::default();
        // seconds since the last look, the node's regime, how far it shows, whether `city` may be shown as `geo`
        for (pause, since, index, expected) in [
            (0, None, 5, false),
            (0, Some(10), 12, true),
            (60, None, 9, false),
            (0, None, 20, true),
            (5, None, 21, true),
            (1, None, 22, false),
        ] {
            tokio::time::advance(Duration::from_secs(pause)).await;
            assert_eq!(degradation.observe(since, index), expected, "at {index}");
        }
    }
}
