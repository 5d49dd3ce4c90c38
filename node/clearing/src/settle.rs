//! Net settlement of a closed session, the cover of a default, and corrections.
//!
//! | files | purpose |
//! |---|---|
//! | `prepare`, `finalise`, `stages` | the two stages |
//! | `cover`, `repay`, `step` | a default |
//! | `sources`, `shares` | collateral, funds and shares |
//! | `reissue` | a new value date for instructions that were not executed |
//! | `correct` | a wrong reference, and a premature FINAL |
//! | `files`, `sent`, `notices` | write pacs.009, read it back, and write camt.054 |
//!
//! [`tercet_settlement::planning`] reads the books and plans each step.

mod correct;
mod cover;
mod files;
mod finalise;
mod notices;
mod prepare;
mod reissue;
mod repay;
mod sent;
mod shares;
mod sources;
mod stages;
mod step;
#[cfg(test)]
mod tests;

pub use self::correct::{Corrected, correct};
pub use self::cover::{Cancelled, CoverOrder, Covered, cover, largest_debtors};
pub use self::finalise::finalise;
pub use self::prepare::prepare;
pub use self::reissue::{ReissueOrder, Reissued, reissue};
pub use self::repay::{Repaid, RepayOrder, repay};
pub use self::sources::{Debtor, LargestDebtors};
pub use self::stages::Reached;
pub use tercet_settlement::planning::check::{Checked, check};
pub use tercet_settlement::planning::exposure::{Item, Standing};
pub use tercet_settlement::planning::order::{AfterRestore, Decisions, Done, Order};
pub use tercet_settlement::planning::outline::outline;
pub use tercet_settlement::planning::plan::Nets;
pub use tercet_settlement::planning::record::prepared_again;
pub use tercet_settlement::planning::waterfall::{Part, Shortfall, Tier};
