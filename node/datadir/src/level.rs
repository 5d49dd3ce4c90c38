//! The levels of [`tercet_ledger::level`] that this build speaks.

pub use tercet_ledger::level::*;

/// The highest level that this build supports, and that of a new cluster. The feature makes it a build of the next version, for tests of
/// an upgrade.
pub const SPOKEN: u16 = if cfg!(feature = "next-level") { 7 } else { 6 };
