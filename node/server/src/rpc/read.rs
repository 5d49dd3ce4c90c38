//! The reads of [`crate::requests`] under their paths in commit 0160162.

pub use crate::requests::balances::get_balances;
pub use crate::requests::entries::{Entries, read, tail};
pub use crate::requests::read::{consistency, get_entry, get_journal, list_journals};
