//! Sends the drafts, and records the rejections. The ledger says what repeats a payment.
//!
//! Result: an [`Outcome`](super::slots::Outcome) in every slot.
//!
//! | module | purpose |
//! |---|---|
//! | `send` | the requests, in the order of the files |
//! | `duplicates` | what the ledger's refusal of a duplicate means |
//! | `definitions` | the NOTEs that name a message's version |

pub(super) mod definitions;
mod duplicates;
pub(super) mod send;
