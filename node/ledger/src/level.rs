//! Levels: what a version can read and write, and the level that a cluster was raised to. With them an operator can replace a
//! cluster's nodes by a newer version one by one, and go back as long as the level has not been raised.
//!
//! Invariants: nothing that needs a higher level is written before every node supports that level; a cluster's level never
//! decreases.

/// The lowest level at which nodes run. Older data is converted to it.
pub const OLDEST: u16 = 5;

/// The levels that logs of earlier releases pass through. Applying and restoring depend on them, so they never change.
pub mod legacy {
    /// The level that the forming of a cluster sets.
    pub const FORMED: u16 = 1;
    /// The level that a rebirth sets.
    pub const REBORN: u16 = 2;
    /// The level from which the cluster remembers the histories that takeovers and restores abandon.
    pub const TRACKED_HISTORIES: u16 = 4;
    /// The level from which it records where their logs end, and new evidence opens a closed history again.
    pub const RECORDED_ENDS: u16 = 5;
}
