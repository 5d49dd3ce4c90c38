//! Stops a command at a doubt that concerns no entry, so that no journal records its override.

use tercet_clearing::Notice;
use tercet_clearing::overrides::{Doubt, Overrides};

use crate::common::exit::{Exit, Failure};
use crate::common::output::{notify, printable};

/// Fails with `exit`, unless the operator has named the doubt.
pub(crate) fn stop_unless(given: &Overrides, doubt: Doubt, exit: Exit, why: &str) -> Result<(), Failure> {
    let why = printable(why.trim_end_matches('.'));
    if given.allows(doubt) {
        notify(Notice::Overridden, &format!("{doubt} is overridden: {why}"));
        return Ok(());
    }
    Err(Failure::new(exit, format!("{why}. To accept that: --anyway={doubt} --reason TEXT")))
}
