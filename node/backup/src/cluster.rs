//! A running cluster as the source of a backup.
//!
//! | module | purpose |
//! |---|---|
//! | `nodes` | reads the log from the nodes, and tells them of a point |
//! | `sources` | which node a group is read from, and how far a point must reach |
//! | `offloaded` | which units a backup may hold the only copy of |
//! | `checkpoints` | takes the checkpoints that are due |

mod checkpoints;
mod nodes;
mod offloaded;
mod sources;

pub use checkpoints::{Taken, Taker};
pub use nodes::{Explain, Live, Nodes};
pub use sources::Answer;
