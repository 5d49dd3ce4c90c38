//! Reports the lost entries, one on each line.
//!
//! Invariants: nothing is appended; a line is `new` only if nothing but a rule of its journal can keep it from being booked.

use tercet_datadir::salvage::Evidence;

use super::decide::{AFTER_TARGET, Decisions};
use super::leave::Lost;
use super::outcome::Verdict;
use super::output::{Event, Output};
use super::repeat::is_repeated;
use super::sources::Replayed;
use super::survey::{Line, survey};
use crate::control::Control;
use crate::error::Error;
use crate::salvaged::now::Now;

const LEFT_OUT: &str = "a person has decided to leave it out; `tercet recovery status` has the reason";

/// Makes a conflict of an entry that needs a decision, or has one.
fn label(Line { old, verdict }: &mut Line, decisions: &Decisions) {
    let is_new = verdict.now == Now::New;
    let why = if verdict.now != Now::Present && decisions.leaves(&Lost::from(&*old)) {
        *verdict = Verdict { outcomes: None, ..Verdict::conflict(old, LEFT_OUT.to_owned(), None) };
        return;
    } else if decisions.is_dropped && (is_new || verdict.now == Now::Conflict && verdict.rebook.is_some()) {
        AFTER_TARGET.to_owned()
    } else if is_new && verdict.doubtful.is_some() {
        verdict.why.take().unwrap_or_default()
    } else {
        return;
    };
    *verdict = Verdict::conflict(old, why, None);
}

/// Lists the entries of these epochs. `decided` gives what people have decided about each history.
pub(super) async fn list(
    client: &dyn Control,
    epochs: &[Replayed<'_>],
    decided: &dyn Fn(usize) -> Decisions,
    output: &mut dyn Output,
) -> Result<(), Error> {
    for epoch in epochs {
        let decisions = decided(epoch.source.owner);
        survey(client, &epoch.groups, async |mut request, _, _| {
            // A recorded refusal is listed only as a conflict.
            request.retain(|line| line.old.refusal.is_none() || line.verdict.outcomes.is_some());
            let steps = Vec::from_iter(request.extract_if(.., |line| is_repeated(&line.old.entry)));
            let is_missing = |line: &&Line| {
                line.old.salvaged.evidence != Evidence::Refused && line.verdict.now != Now::Present
            };
            if let Some(Line { old, .. }) = steps.iter().find(is_missing) {
                output.tell(Event::LostStep { journal: &old.salvaged.journal, key: &old.entry.key })?;
            }
            let entries = request.len();
            for mut line in request {
                label(&mut line, &decisions);
                let (salvaged, text) = line.written(entries)?;
                output.tell(Event::Listed { entry: &line.old.entry, salvaged: &salvaged, text: &text })?;
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}
