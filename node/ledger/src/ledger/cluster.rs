//! The state that belongs to no journal.
//!
//! | file | purpose |
//! |---|---|
//! | `catalog` | the cluster's id, topology and level, and the group of each journal |
//! | `access` | the access table |
//! | `operations` | the planned operation that is under way, and where leadership belongs |
//! | `policies` | the operators' settings for class `geo` |
//! | `regime` | whether appends wait for the remote site, and how much was acknowledged without it |
//! | `abandoned` | the histories that takeovers and restores have left behind, until they are salvaged |
//! | `rebirth` | the command with which a restored log passes to a new cluster |

pub(super) mod abandoned;
pub(super) mod access;
pub(super) mod catalog;
pub(super) mod operations;
pub(super) mod policies;
pub(super) mod rebirth;
pub(super) mod regime;
