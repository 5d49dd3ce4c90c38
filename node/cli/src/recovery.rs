//! The verbs for the loss of a zone or of the city, and its rehearsal.

mod abandoned;
pub(crate) mod certificate;
pub(crate) mod drill;
mod ends;
pub(crate) mod epoch;
pub(crate) mod failback;
mod folders;
pub(crate) mod guide;
pub(crate) mod premises;
pub(crate) mod rejoin;
pub(crate) mod salvage;
pub(crate) mod takeover;
