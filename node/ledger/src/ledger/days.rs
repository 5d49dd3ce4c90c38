//! Reads business dates and sessions. Applying changes them in `journal/days.rs`.
//!
//! | file | purpose |
//! |---|---|
//! | `sessions` | reads a session, its header, or a page of its positions |
//! | `day_builder`, `day_file` | a frozen business date, computed from its entries and never by applying |
//! | `outlook` | what alarms and statements ask about caps, sessions and dates |

pub(super) mod day_builder;
pub(super) mod day_file;
pub(super) mod outlook;
pub(super) mod sessions;
