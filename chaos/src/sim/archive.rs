//! The archive in the simulation: units, tables and copies in a simulated folder, with limits so small that every seed makes many.
//!
//! | file | purpose |
//! |---|---|
//! | `plan` | the limits, the time of the raise, and the faults of files |
//! | `faults` | carries them out |
//! | `folder` | a node's folder, which shows the witness what is written and can end the node at any step |
//! | `keys` | looks up old keys when a node could take them for new |
//! | `counts` | how often a run has reached each path |
//! | `end` | what must hold when the faults have ended |

pub mod counts;
pub(super) mod end;
pub(super) mod faults;
pub(super) mod folder;
pub(super) mod keys;
pub mod plan;
