//! The part `timeouts`: many holds that time out together, with single payments beside them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tercet_proto::v1::entry::Kind;

use super::SwitchArgs;
use super::audit::{self, Holds};
use super::journal::Journal;
use crate::bed::Bed;
use crate::load::BUSINESS_DATE;
use crate::plot::grouped;
use crate::strain::{statuses, terms};
use crate::targets::Row;

/// The journal's time-out is shortened after this many holds, so that all have nearly the same deadline.
const STEP: usize = 8_000;
const SINGLES_PER_SECOND: u32 = 20;

pub(super) async fn together(args: &SwitchArgs, bed: &Bed) -> Result<Vec<Row>> {
    let journal = Journal::create(bed, "timeouts").await?;
    let begin = Instant::now();
    let seconds_left = || {
        let left = args.due_after.checked_sub(u32::try_from(begin.elapsed().as_secs())?);
        left.filter(|left| *left > 0).context("booking the holds takes longer than --due-after")
    };
    for first in (0..args.holds).step_by(STEP) {
        journal.set_timeout(seconds_left()?).await?;
        journal.fill(Kind::Hold, first..args.holds.min(first + STEP)).await?;
    }
    let terms_before = terms(&statuses(bed).await?);
    let ended = audit::until_holds_end(&journal, Duration::from_secs(seconds_left()?.into()));
    let ((), singles) =
        journal.beside_payments(SINGLES_PER_SECOND, args.holds, BUSINESS_DATE, Box::pin(ended)).await?;
    let elections = terms(&statuses(bed).await?).saturating_sub(terms_before);
    let holds = Holds::check(&journal, args.holds).await?;
    audit::balances(&journal, args.holds..args.holds + singles.len()).await?;
    let slowest = singles.iter().max().context("no single payment was sent")?;
    let row = |what: &str, seen| Row::new(format!("{} time-outs: {what}", grouped(args.holds as f64)), seen);
    Ok(vec![
        row("first to last deadline, s", holds.spread()),
        row("longest delay, s", holds.longest_delay()).at_most(30.0),
        row("elections", elections as f64).at_most(0.0),
        row("slowest single payment, s", slowest.as_secs_f64()).at_most(1.0),
        row("a node's peak memory, MiB", bed.nodes.peak_mebibytes()?),
    ])
}
