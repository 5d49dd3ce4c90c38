//! What a Tercet node decides, without a clock, I/O or a runtime.
//!
//! | module | purpose |
//! |---|---|
//! | [`ledger`] | the state machine: journals, keys, hashes, balances |
//! | [`placement`] | durability classes: which entries count as acknowledged |
//! | [`epoch`] | which history of the ledger a node belongs to |
//! | [`premises`] | whether clearing goes on after a takeover, before the old logs are read |
//! | [`access`], [`approval`], [`audit`] | who may do what; what others have to approve first; where it is recorded |
//! | [`level`] | what a cluster may write |
//! | [`doubts`] | what stops an irreversible step in a production journal, and how it is waived |
//! | [`payment`] | who pays whom in an entry, and under which name |
//! | [`identity`], [`left_out`] | what repeats a payment; how one that a recovery has left out still counts |

pub mod access;
pub mod approval;
pub mod audit;
pub mod conversion;
#[allow(missing_docs)]
pub mod doubts;
pub mod epoch;
pub mod floors;
pub mod identity;
pub mod ledger;
pub mod left_out;
pub mod level;
#[allow(missing_docs)]
pub mod likeness;
#[allow(missing_docs)]
pub mod old_ends;
#[allow(missing_docs)]
pub mod payment;
pub mod placement;
pub mod premises;
pub mod records;
