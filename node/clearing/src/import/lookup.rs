//! Looks up what the journal knows of a transaction: the answer that it has had, or the payment that it returns.
//!
//! Result: a [`Slot`](super::slots::Slot) that is decided, barred or still new, and for a return what was [`Found`](returns::Found).
//!
//! | module | purpose |
//! |---|---|
//! | `books` | the journal, and the calls that read it |
//! | `recall` | the answer that lies under a transaction's key |
//! | `details` | whether a booked transaction has changed |
//! | `returns`, `groups`, `originals`, `held` | the payments of a return |
//! | `tombstones` | the answers that a salvage has kept |
//! | `legacy` | what the imports of earlier releases have left |

pub(super) mod books;
pub(super) mod details;
pub(super) mod groups;
mod held;
pub(super) mod legacy;
mod originals;
pub(super) mod recall;
pub(super) mod returns;
pub(super) mod tombstones;
