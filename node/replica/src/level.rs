//! The levels of [`tercet_ledger::level`] that this build speaks.

pub use tercet_ledger::level::*;

/// The level at which a backup may read checkpoints.
#[doc(hidden)]
pub const CHECKPOINTS: u16 = 3;

/// The level from which voters probe their lines.
pub(crate) const PROBES: u16 = 3;

/// The level from which a node stores a search index, and gives statements in pages.
pub(crate) const SEARCH_INDEX: u16 = 4;

/// The highest level that this build supports; it supports all lower ones, too. The feature makes it a build of the next version,
/// for tests of an upgrade.
pub const SPOKEN: u16 = if cfg!(feature = "next-level") { 6 } else { 5 };
