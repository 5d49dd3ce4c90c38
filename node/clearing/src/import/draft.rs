//! Makes the entry of a transaction that has no answer yet.
//!
//! Result: a [`Draft`](entries::Draft), or the [`Cause`](super::causes::Cause) for which none is sent.
//!
//! | module | purpose |
//! |---|---|
//! | `keys` | the key of a transaction |
//! | `calendar` | the business dates that take entries |
//! | `entries`, `payload` | its entry, and what that keeps of its text |

pub(super) mod calendar;
pub(super) mod entries;
pub(super) mod keys;
pub(super) mod payload;
