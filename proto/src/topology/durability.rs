//! `[durability]`: the behaviour of class `geo` while the remote site cannot be reached.
//!
//! Invariant: the default is `required`; the amount that may be acknowledged without the remote site is always limited.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Topology, TopologyError};

/// Longest useful wait, in milliseconds.
const MAX_DEGRADE_AFTER_MS: u64 = 3_600_000;

/// `[durability]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Durability {
    /// Whether class `geo` is refused while a site cannot be reached, or acknowledged as `city` for a while.
    pub geo_regime: GeoRegime,
    /// `adaptive`: how long an entry of class `geo` waits before the regime changes.
    pub degrade_after_ms: u64,
    /// `adaptive`: how much may be acknowledged as `city` before further entries are refused.
    pub budget: DegradedBudget,
}

impl Default for Durability {
    fn default() -> Self {
        Self { geo_regime: GeoRegime::Required, degrade_after_ms: 2_000, budget: DegradedBudget::default() }
    }
}

/// `[durability] geo_regime`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GeoRegime {
    /// Refuse.
    #[default]
    Required,
    /// Acknowledge as `city`, marked degraded, within the budget.
    Adaptive,
}

impl GeoRegime {
    /// As written in the file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Required => "required",
            Self::Adaptive => "adaptive",
        }
    }
}

/// `[durability.budget]`: counted per group from each change of the regime on, including the entries that were waiting already.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DegradedBudget {
    /// Number of entries.
    pub entries: u64,
    /// Number of seconds.
    pub seconds: u64,
    /// Sum of the debits in minor units, per currency. A currency that is not listed has no limit of its own.
    pub amounts: BTreeMap<String, u64>,
}

impl Default for DegradedBudget {
    fn default() -> Self {
        Self { entries: 100_000, seconds: 3_600, amounts: BTreeMap::new() }
    }
}

/// The command by which an operator goes on while a site is away, with its risk. Refusals and alarms all say this.
pub fn how_to_go_on_without(site: &str) -> String {
    format!(
        "to go on without site {site}, and accept that new payments are lost if the city is lost, too, an operator runs \
         `tercet policy set --geo adaptive --site-lost {site}`"
    )
}

/// What it costs that a site has a single voter.
pub fn lone_voter_cost(node: &str, site: &str, is_adaptive: bool) -> String {
    let fate = if is_adaptive { "are acknowledged without that site" } else { "are refused" };
    format!(
        "{node} is the only voter of site {site}: while it is away, even for a restart, payments of class geo {fate}; \
         a second voter there prevents that"
    )
}

impl Topology {
    /// Checks `[durability]` alone.
    pub fn validate_durability(&self) -> Result<(), TopologyError> {
        let refuse = |field: String, message: String| Err(TopologyError::invalid(field, message));
        let Durability { degrade_after_ms, budget, .. } = &self.durability;
        let least_ms = self.timing().heartbeat_ms;
        if !(least_ms..=MAX_DEGRADE_AFTER_MS).contains(degrade_after_ms) {
            let message = format!(
                "{degrade_after_ms} is not from one heartbeat, {least_ms}, to {MAX_DEGRADE_AFTER_MS}"
            );
            return refuse("durability.degrade_after_ms".to_owned(), message);
        }
        for (field, value) in [("entries", budget.entries), ("seconds", budget.seconds)] {
            if value == 0 {
                let message = "is not at least 1; geo_regime = \"required\" acknowledges nothing".to_owned();
                return refuse(format!("durability.budget.{field}"), message);
            }
        }
        for code in budget.amounts.keys() {
            if code.len() != 3 || !code.bytes().all(|byte| byte.is_ascii_uppercase()) {
                let message = "is not a currency code of three capital letters".to_owned();
                return refuse(format!("durability.budget.amounts.{code:?}"), message);
            }
        }
        Ok(())
    }
}
