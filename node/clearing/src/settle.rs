//! Net settlement of a closed session, the cover of a default, and corrections.
//!
//! | files | purpose |
//! |---|---|
//! | `plan`, `waterfall` | entries and transfers from positions; who covers and who is repaid (pure) |
//! | `deed`, `record` | what a step records, and what all steps of a settlement add up to (pure) |
//! | `books`, `load`, `sources`, `shares` | read positions and accounts; terms and steps; collateral, funds and shares |
//! | `trust`, `check` | which records may be forged |
//! | `exposure` | what each participant owes |
//! | `place` | books a step on condition of what it has read |
//! | `outline` | the plan for programs |
//! | `findings`, `risks`, `doubts`, `funding`, `restored` | what needs `--anyway`, and what a restore has left open |
//! | `instructions`, `sent`, `notices` | write pacs.009, read it back, and write camt.054 |
//! | `prepare`, `finalise`, `stages` | the two stages |
//! | `cover`, `repay`, `step`, `claims` | a default, and its entries |
//! | `reissue` | a new value date for instructions that were not executed |
//! | `correct` | a wrong reference, and a premature FINAL |
//! | `order` | what a step is told, and what it returns |

mod assess;
mod books;
mod check;
mod claims;
mod correct;
mod cover;
mod deed;
mod doubts;
mod exposure;
mod finalise;
mod findings;
mod funding;
mod instructions;
mod load;
mod notices;
mod order;
mod outline;
mod place;
mod plan;
mod prepare;
mod record;
mod reissue;
mod repay;
mod restored;
mod risks;
mod sent;
mod shares;
mod sources;
mod stages;
mod step;
mod suspect;
#[cfg(test)]
mod tests;
mod trust;
mod waterfall;

pub use self::assess::assess_stages;
pub use self::check::{Checked, check};
pub use self::correct::{Corrected, correct};
pub use self::cover::{Cancelled, CoverOrder, Covered, cover, largest_debtors};
pub use self::exposure::{Item, Standing};
pub use self::finalise::finalise;
pub use self::order::{AfterRestore, Decisions, Done, Order};
pub use self::outline::outline;
pub use self::plan::Nets;
pub use self::prepare::prepare;
pub use self::record::prepared_again;
pub use self::reissue::{ReissueOrder, Reissued, reissue};
pub use self::repay::{Repaid, RepayOrder, repay};
pub use self::sources::{Debtor, LargestDebtors};
pub use self::stages::Reached;
pub use self::waterfall::{Part, Shortfall, Tier};
