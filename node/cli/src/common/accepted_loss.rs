//! The flag with which a backup's commands go on although records are lost on every node.

use clap::Args;
use tercet_backup::Holes;
use tercet_clearing::Notice;

use crate::common::exit::{Exit, Failure};
use crate::common::output::{notify, printable};

/// The lost records that an operator has accepted. The flag stays in timers, so it has their number: a further loss stops the command again.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct AcceptedLoss {
    /// Accepts that up to so many records are lost on every node; the refusal names the number
    #[arg(long, value_name = "RECORDS")]
    accept_loss: Option<u64>,
}

impl AcceptedLoss {
    pub(crate) fn covers(self, records: u64) -> bool {
        self.accept_loss.is_some_and(|accepted| records <= accepted)
    }

    /// Fails unless the loss of so many records is accepted. `why` names them.
    pub(crate) fn ensure_covers(self, records: u64, why: &str) -> Result<(), Failure> {
        let why = printable(why.trim_end_matches('.'));
        if self.covers(records) {
            notify(Notice::Overridden, &format!("the loss is accepted: {why}"));
            return Ok(());
        }
        Err(Failure::new(Exit::InPart, format!("{why}. To accept that: --accept-loss {records}")))
    }
}

/// The number of records in these holes.
pub(crate) fn records_in(holes: &[Holes]) -> u64 {
    let lost = holes.iter().flat_map(|holes| &holes.lost);
    lost.map(|lost| lost.end().saturating_sub(*lost.start()).saturating_add(1)).fold(0, u64::saturating_add)
}
