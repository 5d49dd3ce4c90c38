//! The archive in the simulation: units, tables and copies in a simulated folder, with limits so small that every seed makes many.
//!
//! | file | purpose |
//! |---|---|
//! | `faults` | carries out the faults of files that `archive_plan` has drawn |
//! | `end` | what must hold when the faults have ended |

pub(super) mod end;
pub(super) mod faults;
