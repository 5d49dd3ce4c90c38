//! How a step of a drill names a zone.

/// In a step's `zone`, this stands for the zone that leads the probe's group when the step begins. No real zone can have this name.
pub(crate) const LEADER_ZONE: &str = "@leader";

pub(crate) fn zone_in_words(zone: &str) -> String {
    if zone == LEADER_ZONE { "the leader's zone".into() } else { format!("zone {zone}") }
}
