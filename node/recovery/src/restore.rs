//! Makes a new cluster from a backup: [`choose()`] finds the point, [`Chosen::plan`] the cut, and [`build()`] fills one node.
//!
//! | module | purpose |
//! |---|---|
//! | `host`, `error` | what a restore needs of its program, and why it fails |
//! | `request`, `target`, `successor` | what people ask for: from which point, how far, into which cluster |
//! | `choose`, `rescue` | find a point, rebuild one, and stop before a gap |
//! | `lineage`, `dating`, `encryption` | tell whether a cluster is superseded, how far a point reaches, and whether nodes were encrypted |
//! | `replay`, `resume`, `borrower`, `ahead` | apply a point's records to a scratch index, from a checkpoint if one serves |
//! | `planner`, `survey`, `dropped` | find the cut and what lies behind it |
//! | `plan` | all that the new nodes must agree on |
//! | `build`, `inherit` | fill a node from checkpoints and records |
//!
//! Invariants: the backup is only read; no node is asked; less than the newest point is restored only if people say so.

mod ahead;
pub mod borrower;
mod build;
mod choose;
pub mod dating;
mod dropped;
mod encryption;
mod error;
mod host;
mod inherit;
pub mod lineage;
pub mod plan;
mod planner;
pub mod replay;
mod request;
mod rescue;
mod resume;
mod successor;
mod survey;
mod target;

pub use self::build::{build, grown_until};
pub use self::choose::{EpochChoice, newest};
pub use self::encryption::was_encrypted;
pub use self::error::{AccessNeeded, Defect, RestoreError, Unfit, Unplannable};
pub use self::host::{Host, InMemory, ScratchIndex, ScratchLog, TemporaryFiles};
pub use self::inherit::OldUnits;
pub use self::planner::Planner;
pub use self::request::{Chosen, Request, choose};
pub use self::rescue::point_to_run;
pub use self::resume::{Reading, Resumer};
pub use self::successor::Successor;
pub use self::target::{Target, Through};

#[cfg(test)]
mod tests;
