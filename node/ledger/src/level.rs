//! Levels: what a version can read and write, and the level that a cluster was raised to. With them an operator can replace a
//! cluster's nodes by a newer version one by one, and go back as long as the level has not been raised.
//!
//! Invariants: nothing that needs a higher level is written before every node supports that level; a cluster's level never
//! decreases.

/// The level of a new cluster.
pub const FIRST: u16 = 1;

/// The level that a journal with plain names needs.
pub const PLAIN_NAMES: u16 = 2;

/// The level that the correction or retraction of a settlement needs.
#[doc(hidden)]
pub const CORRECTIONS: u16 = 3;

/// The level that settlements, seals and amendments need, and the reads that come with them.
pub const SETTLEMENT: u16 = 2;

/// The level that a read or tail of class `geo` needs.
#[doc(hidden)]
pub const SAFE_TAIL: u16 = 3;

/// The level that an append with net limits needs.
#[doc(hidden)]
pub const NET_LIMITS: u16 = 3;

/// The level from which tables hold what has become of holds, reversals, sessions and seals.
#[doc(hidden)]
pub const FACTS_IN_TABLES: u16 = 3;

/// The level that conditions, unique references, settlement by account and the reads that come with them need.
#[doc(hidden)]
pub const CLEARING_RULES: u16 = 4;

/// The level from which the cluster remembers the histories that takeovers and restores abandon.
#[doc(hidden)]
pub const RECOVERY: u16 = 4;

/// The level from which checkpoints keep whether an ended hold was partly posted or timed out, and what an account could hold.
#[doc(hidden)]
pub const HOLD_DETAILS: u16 = 4;

/// The level from which checkpoints store balances in sequence.
#[doc(hidden)]
pub const BALANCE_LOGS: u16 = 5;

/// The level from which the cluster remembers which nodes are encrypted.
#[doc(hidden)]
pub const ENCRYPTED_NODES: u16 = 5;

/// The level from which unique references and deliveries follow the [model of a payment](crate::payment).
#[doc(hidden)]
pub const PAYMENT_RULES: u16 = 5;

/// The level from which the cluster records where the logs of an abandoned history end, and new evidence opens a closed history again.
#[doc(hidden)]
pub const RECORDED_ENDS: u16 = 5;

/// The level that a production journal needs.
#[doc(hidden)]
pub const PRODUCTION: u16 = 5;

/// The level that a hold with its own time-out needs.
#[doc(hidden)]
pub const OWN_TIMEOUTS: u16 = 5;

/// The level that a read by time needs.
#[doc(hidden)]
pub const TIME_RANGES: u16 = 5;
