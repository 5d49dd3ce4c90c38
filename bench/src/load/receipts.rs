//! Counts acknowledged appends by the durability class that their receipts attest.
//!
//! Invariant: every acknowledged request is counted exactly once, by its last receipt, which is never brief.

use serde::{Deserialize, Serialize};
use tercet_proto::v1::{self, DurabilityClass};

/// Numbers of acknowledged requests, warm-up included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipts {
    /// Acknowledged as class `city`, as requested.
    pub(crate) city: u64,
    /// Acknowledged as class `geo`. A `city` request counts here if it had already reached the remote site.
    pub(crate) geo: u64,
    /// Requested as `geo` and acknowledged as `city`.
    pub(crate) degraded: u64,
    /// Acknowledged after a takeover, with neither class.
    pub(crate) alone: u64,
}

impl Receipts {
    pub(super) fn count(&mut self, attestation: Option<&v1::Attestation>) {
        *match attestation {
            Some(attested) if attested.alone => &mut self.alone,
            Some(attested) if attested.degraded => &mut self.degraded,
            Some(attested) if attested.durability_class() == DurabilityClass::Geo => &mut self.geo,
            _ => &mut self.city,
        } += 1;
    }

    /// The sum of two counts.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            city: self.city.saturating_add(other.city),
            geo: self.geo.saturating_add(other.geo),
            degraded: self.degraded.saturating_add(other.degraded),
            alone: self.alone.saturating_add(other.alone),
        }
    }

    /// The class that the figures may be labelled with: the requested one, unless some receipts had less.
    pub(crate) fn class(&self, requested: &str) -> String {
        let all = [self.city, self.geo, self.degraded, self.alone].into_iter().fold(0, u64::saturating_add);
        match (self.alone, self.degraded) {
            (0, 0) => requested.to_owned(),
            (0, degraded) => format!("city ({degraded} of {all} receipts were degraded from geo)"),
            (alone, _) => format!("none ({alone} of {all} receipts were marked alone, after a takeover)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_weakest_receipt_names_the_class() {
        use DurabilityClass::{City, Geo};
        for (requested, attested, expected) in [
            ("city", &[(City, false, false), (Geo, false, false)][..], "city"),
            ("geo", &[(Geo, false, false)], "geo"),
            ("geo", &[(Geo, false, false), (City, true, false)], "city (1 of 2 receipts were degraded"),
            ("city", &[(City, false, true)], "none (1 of 1 receipts were marked alone"),
        ] {
            let mut receipts = Receipts::default();
            for &(class, degraded, alone) in attested {
                let durability_class = class.into();
                receipts.count(Some(&v1::Attestation {
                    durability_class,
                    degraded,
                    alone,
                    ..Default::default()
                }));
            }
            assert!(receipts.class(requested).starts_with(expected), "{}", receipts.class(requested));
        }
    }
}
