//! Plans the net settlement of a closed session, and finds what speaks against it.
//!
//! | files | purpose |
//! |---|---|
//! | `plan`, `waterfall` | entries and transfers from positions; who covers and who is repaid (pure) |
//! | `deed`, `record`, `claims` | what a step records; what all steps of a settlement add up to; the entries of a cover |
//! | `books`, `load` | read positions and accounts; terms and steps |
//! | `trust`, `suspect`, `check` | which records may be forged |
//! | `exposure` | what each participant owes |
//! | `findings`, `risks`, `doubts`, `funding`, `restored` | what needs an override, and what a restore has left open |
//! | `prepared`, `instructions` | the entry, conditions and risks of a PREPARED; the transfers that each message holds |
//! | `outline`, `assess` | the plan for programs; the leader's check of a PREPARED or a FINAL |
//! | `order`, `place` | what a step is told and returns; books it on condition of what it has read |

pub mod assess;
pub mod books;
pub mod check;
pub mod claims;
pub mod deed;
pub mod doubts;
#[doc(hidden)]
pub mod examples;
pub mod exposure;
pub mod findings;
pub mod funding;
pub mod instructions;
pub mod load;
pub mod order;
pub mod outline;
pub mod place;
pub mod plan;
pub mod prepared;
pub mod record;
pub mod restored;
mod risks;
pub mod suspect;
pub mod trust;
pub mod waterfall;
