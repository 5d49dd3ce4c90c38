//! The epochs of [`tercet_ledger::epoch`], and the file EPOCH that keeps a node's state in them.

mod file;

pub use file::{read, write};
pub use tercet_ledger::epoch::*;
