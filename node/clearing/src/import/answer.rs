//! Tells the banks and the user what has become of each transaction.
//!
//! Result: the answers' files, and a [`Tally`](report::Tally).
//!
//! | module | purpose |
//! |---|---|
//! | `answers` | the pacs.002 or CSV for a bank |
//! | `report` | the findings and the result, for the user |
//! | `missing`, `names`, `relays` | the commands that make what the journal lacks |

pub(super) mod answers;
pub(super) mod missing;
mod names;
mod relays;
pub(super) mod report;
