//! The regime of the remote site: whether acknowledgements of class `geo` wait for it.
//!
//! `required`: they always wait; while the class cannot be reached, its appends are refused. `adaptive`: when the oldest waiting
//! `geo` entry is older than `degrade_after`, the leader proposes a regime record. From its commit on, `geo` is acknowledged as
//! `city`, marked as degraded, within a budget. When the remote site has caught up, the leader proposes a record that ends this.
//!
//! Invariants:
//! - the spent part of a budget depends only on the log (the ledger counts it, so that a new leader knows it, too);
//! - the regime returns to normal only when every site is in contact and the watermark of `geo` has kept up with `city` for as long
//!   as it takes to degrade, so that it does not flap between the two;
//! - times are passed as arguments.

use core::time::Duration;
use std::collections::BTreeMap;

use super::{Lag, Watermarks};

/// The cost of entries: their number, and the amounts that they move, in minor units per currency.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cost {
    /// The number of entries.
    pub entries: u64,
    /// The sum of their debits.
    pub amounts: BTreeMap<[u8; 3], u128>,
}

impl Cost {
    /// Adds another cost.
    pub fn add(&mut self, other: &Self) {
        self.entries = self.entries.saturating_add(other.entries);
        for (currency, amount) in &other.amounts {
            let sum = self.amounts.entry(*currency).or_default();
            *sum = sum.saturating_add(*amount);
        }
    }
}

/// The limit for what may be acknowledged without the remote site.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Budget {
    /// The number of entries.
    pub entries: u64,
    /// Seconds since the regime record, as leaders count them ([`RegimeClock`]).
    pub seconds: u64,
    /// Minor units per currency. A currency without an amount has no limit of its own.
    pub amounts: BTreeMap<[u8; 3], u128>,
}

impl Budget {
    /// The budget that leaves all of this one after `spent`.
    #[must_use]
    pub fn beyond(&self, spent: &Cost) -> Self {
        let raised = |(currency, most): (&[u8; 3], &u128)| {
            (*currency, most.saturating_add(spent.amounts.get(currency).copied().unwrap_or(0)))
        };
        let amounts = self.amounts.iter().map(raised).collect();
        Self { entries: self.entries.saturating_add(spent.entries), seconds: self.seconds, amounts }
    }

    /// Describes the limit that `spent` or `elapsed_seconds` exceeds. None if the budget is sufficient.
    #[must_use]
    pub fn exceeded_by(&self, spent: &Cost, elapsed_seconds: u64) -> Option<String> {
        if spent.entries > self.entries {
            return Some(format!("{} entries of {}", spent.entries, self.entries));
        }
        if elapsed_seconds >= self.seconds {
            return Some(format!("{elapsed_seconds} seconds of {}", self.seconds));
        }
        self.amounts.iter().find_map(|(currency, most)| {
            let sum = spent.amounts.get(currency).copied().unwrap_or(0);
            let code = String::from_utf8_lossy(currency).into_owned();
            (sum > *most).then(|| format!("{sum} minor units of {most} {code}"))
        })
    }
}

/// The policy for the remote site.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Policy {
    /// Whether `geo` may be acknowledged as `city`. Otherwise it always waits for the remote site.
    pub adaptive: bool,
    /// How long an entry must have waited before that.
    pub degrade_after_ms: u64,
    /// The limit for what may be acknowledged like that.
    pub budget: Budget,
}

/// Marks a policy as one of an emergency: a limit that no request can state or reach, for ISO 4217's "no currency". Nodes of every level
/// store and compare it like any other limit.
const EMERGENCY_MARK: ([u8; 3], u128) = (*b"XXX", u128::MAX);

impl Policy {
    /// The same policy, marked as set while the remote site was away.
    #[must_use]
    pub fn for_emergency(mut self) -> Self {
        self.budget.amounts.extend([EMERGENCY_MARK]);
        self
    }

    /// Whether it was set while the remote site was away.
    #[must_use]
    pub fn is_for_emergency(&self) -> bool {
        self.budget.amounts.get(&EMERGENCY_MARK.0) == Some(&EMERGENCY_MARK.1)
    }

    /// The policy as the RPCs show it.
    #[must_use]
    pub fn to_proto(&self) -> tercet_proto::v1::GeoPolicy {
        let limits =
            self.budget.amounts.iter().filter(|(currency, most)| (**currency, **most) != EMERGENCY_MARK);
        let amounts = limits.map(|(currency, most)| {
            (String::from_utf8_lossy(currency).into_owned(), u64::try_from(*most).unwrap_or(u64::MAX))
        });
        tercet_proto::v1::GeoPolicy {
            geo_regime: self.as_str().into(),
            degrade_after_ms: self.degrade_after_ms,
            budget_entries: self.budget.entries,
            budget_seconds: self.budget.seconds,
            budget_amounts: amounts.collect(),
        }
    }

    /// The policy's name.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        if self.adaptive { "adaptive" } else { "required" }
    }
}

/// A leader's observations.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seen {
    /// Its monotonic clock, in milliseconds.
    pub now_ms: u64,
    /// How long the oldest reply of class `geo` has waited.
    pub oldest_geo_ms: Option<u64>,
    /// The watermarks of the classes.
    pub placed: Watermarks,
    /// What prevents class `geo`, as text. None if every site is in contact.
    pub missing: Option<String>,
    /// Whether the regime that this node has applied is degraded.
    pub degraded: bool,
}

/// A regime record that should be proposed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Acknowledge `geo` as `city` from now on.
    Degrade {
        /// The reason for the change.
        reason: String,
    },
    /// Wait for every site again.
    Restore {
        /// The reason for the change.
        reason: String,
    },
}

/// Counts how long a regime record has been in force.
///
/// Every node counts by its own monotonic clock from the moment when it applied the record. If a leader has reported a longer time,
/// the node continues from that. So the next leader continues from its own count, and no wall clock is involved. The count can miss
/// replication delays and the time during which all nodes were down, but it is never ahead of the real time.
#[derive(Debug, Clone, Default)]
pub struct RegimeClock {
    counted: Option<Counted>,
}

#[derive(Debug, Clone, Copy)]
struct Counted {
    since_index: u64,
    elapsed: Duration,
    /// When `elapsed` had this value.
    at: Duration,
}

impl Counted {
    fn elapsed(&self, now: Duration) -> Duration {
        self.elapsed.saturating_add(now.saturating_sub(self.at))
    }
}

impl RegimeClock {
    /// Takes over the log's state: the record in force, and the time in milliseconds that leaders have reported for it.
    pub fn follow(&mut self, now: Duration, degraded: Option<(u64, u64)>) {
        let Some((since_index, told_ms)) = degraded else {
            self.counted = None;
            return;
        };
        let told = Duration::from_millis(told_ms);
        let knows = |counted: &Counted| counted.since_index == since_index && counted.elapsed(now) >= told;
        if !self.counted.as_ref().is_some_and(knows) {
            self.counted = Some(Counted { since_index, elapsed: told, at: now });
        }
    }

    /// The record in force, and how long it has been in force, in milliseconds.
    #[must_use]
    pub fn elapsed_ms(&self, now: Duration) -> Option<(u64, u64)> {
        let counted = self.counted.as_ref()?;
        Some((counted.since_index, u64::try_from(counted.elapsed(now).as_millis()).unwrap_or(u64::MAX)))
    }
}

/// Decides when the regime has to change. Made again for every term that this node leads.
#[derive(Debug, Clone)]
pub struct RegimeWatch {
    policy: Policy,
    lag: Lag,
    /// Since when entries of class `city` have also become `geo` quickly.
    keeping_up_since: Option<u64>,
}

impl RegimeWatch {
    /// Starts without any observation.
    #[must_use]
    pub fn new(policy: Policy) -> Self {
        Self { policy, lag: Lag::default(), keeping_up_since: None }
    }

    /// For how many milliseconds an entry has been placed as `city` but not as `geo`.
    #[must_use]
    pub fn geo_behind_ms(&self, seen: &Seen) -> u64 {
        self.lag.age_ms(seen.now_ms, seen.placed.geo)
    }

    /// Processes one observation. Call this several times per `degrade_after_ms`.
    pub fn look(&mut self, seen: &Seen) -> Option<Change> {
        self.lag.reached(seen.now_ms, seen.placed.city);
        self.lag.forget_below(seen.placed.geo);
        let keeps_up = seen.missing.is_none() && self.geo_behind_ms(seen) <= self.policy.degrade_after_ms / 2;
        if keeps_up {
            self.keeping_up_since.get_or_insert(seen.now_ms);
        } else {
            self.keeping_up_since = None;
        }
        if seen.degraded { self.restore(seen) } else { self.degrade(seen) }
    }

    fn degrade(&self, seen: &Seen) -> Option<Change> {
        let waited_ms = seen.oldest_geo_ms.filter(|ms| *ms >= self.policy.degrade_after_ms)?;
        if !self.policy.adaptive {
            return None;
        }
        let why = seen.missing.clone().unwrap_or_else(|| "the remote site is in contact but lags".to_owned());
        Some(Change::Degrade {
            reason: format!("an entry of class geo has waited for {waited_ms} ms: {why}"),
        })
    }

    fn restore(&self, seen: &Seen) -> Option<Change> {
        if !self.policy.adaptive {
            return Some(Change::Restore { reason: "the topology requires the remote site".to_owned() });
        }
        let kept_up_ms = seen.now_ms.saturating_sub(self.keeping_up_since?);
        (kept_up_ms >= self.policy.degrade_after_ms).then(|| Change::Restore {
            reason: format!("the remote site has caught up, and kept up for {kept_up_ms} ms"),
        })
    }
}
