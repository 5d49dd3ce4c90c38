//! Sends the drafts, and records the rejections. The ledger says what repeats a payment.
//!
//! Result: an [`Outcome`](super::slots::Outcome) in every slot.
//!
//! | module | purpose |
//! |---|---|
//! | `send` | the requests, in the order of the files |
//! | `definitions` | the NOTEs that name a message's version |

pub(super) mod definitions;
pub(super) mod send;
