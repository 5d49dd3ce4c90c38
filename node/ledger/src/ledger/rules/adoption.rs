//! Gives the entries of a journal that is about to be converted the claims that they would have made under every rule.
//!
//! Applying never reads the log, so the leader sends the older entries in batches. From the first batch on, applying adopts each new entry
//! itself. So the leader's work ends, however busy the journal is, and no entry comes between the last batch and the amendment.
//!
//! Invariants: adopting refuses nothing; a batch counts only if it begins where the last one has ended; a hold is adopted while it is open,
//! or with its POST.

use tercet_proto::canonical::EntryView;
use tercet_proto::v1::entry::Kind;

use super::append::{EntryOutcome, Request};
use super::claims;
use crate::conversion::RECENT_DATES;
use crate::ledger::command::Clause;
use crate::ledger::command::adoption_batch::{Adoptee, Adoption, AdoptionBatch};
use crate::ledger::journal::Journal;
use crate::ledger::journal::keys::Keys;
use crate::ledger::storage::store::LedgerError;
use crate::ledger::{Ledger, Outcome, journal_not_found};
use crate::payment::Name;

const DAY_US: i64 = 86_400_000_000;

impl Journal {
    /// How far the journal's conversion has got. None: it has not begun, or is over.
    #[must_use]
    pub fn adoption(&self) -> Option<Adoption> {
        self.options.adoption.filter(|_| !self.has_all_rules())
    }
}

fn adopt<'e>(
    journal: &Journal,
    keys: &mut Keys,
    seq: u64,
    entry: &EntryView<'e>,
    target: Option<&EntryView<'e>>,
    held_name: Option<Name>,
) -> Result<(), LedgerError> {
    claims::adopt(journal, keys, seq, entry, target, held_name)?;
    // The hold counts from here on, so it finds the claims that it has made already.
    let Some(hold) = target.filter(|_| entry.kind() == Kind::Post) else { return Ok(()) };
    match keys.journal_key(journal.id, hold.key()).map(|key| keys.find(&key)).transpose()?.flatten() {
        Some(known) => claims::adopt(journal, keys, known.seq(), hold, None, None),
        None => Ok(()),
    }
}

/// Adopts what a request has booked.
pub(crate) fn adopt_appended(
    journal: &Journal,
    keys: &mut Keys,
    request: Request<'_, '_>,
    outcomes: &[EntryOutcome],
) -> Result<(), LedgerError> {
    let held = |clause| if let Clause::HeldReturn(it) = clause { Some(it) } else { None };
    let held_returns = Vec::from_iter(request.view.clauses().filter_map(held));
    for ((entry, outcome), number) in request.entries.iter().zip(outcomes).zip(0..) {
        if let EntryOutcome::New { seq, result, .. } = outcome
            && result.is_booked()
        {
            let witness = request.witnesses.binary_search_by_key(&number, |it| it.entry).ok();
            let target = witness.and_then(|at| EntryView::of_content(request.witnesses[at].content).ok());
            let held = held_returns.binary_search_by_key(&number, |it| it.entry).ok();
            adopt(
                journal,
                keys,
                *seq,
                &entry.view,
                target.as_ref(),
                held.and_then(|at| held_returns[at].name),
            )?;
        }
    }
    Ok(())
}

/// The first of the seqs up to `head` that lies on one of the last `dates` dates. `date_of` rises, but for the entries of a late session.
fn first_of_last<E>(dates: usize, head: u64, date_of: impl Fn(u64) -> Result<i64, E>) -> Result<u64, E> {
    let mut first = head + 1;
    for _ in 0..dates {
        if first == 1 {
            break;
        }
        let (date, mut low) = (date_of(first - 1)?, 1);
        first -= 1;
        while low < first {
            let middle = low + (first - low) / 2;
            if date_of(middle)? >= date { first = middle } else { low = middle + 1 }
        }
    }
    Ok(first)
}

impl Ledger {
    pub(crate) fn apply_adoption(&mut self, batch: &AdoptionBatch) -> Result<Outcome, LedgerError> {
        let Some(journal) = self.by_name.get(&*batch.journal).and_then(|at| self.journals.get_mut(*at))
        else {
            return Ok(Outcome::Refused(journal_not_found(&batch.journal)));
        };
        let Adoption { through, until } =
            journal.options.adoption.unwrap_or(Adoption { through: 0, until: journal.head.seq });
        if batch.after == through && !journal.has_all_rules() {
            for Adoptee { seq, content, target, held_name } in &batch.entries {
                let entry = EntryView::of_content(content)?;
                if crate::left_out::is_mark(&entry) {
                    claims::left_out::claim_left_out(journal, &mut self.keys, *seq, target)?;
                    continue;
                }
                let target = (!target.is_empty()).then(|| EntryView::of_content(target)).transpose()?;
                if entry.kind() != Kind::Hold || journal.holds.get(*seq).is_some() {
                    adopt(journal, &mut self.keys, *seq, &entry, target.as_ref(), *held_name)?;
                }
            }
            journal.options.adoption = Some(Adoption { through: through.max(batch.through), until });
            journal.dirty = true;
        }
        Ok(Outcome::OperationSet)
    }

    /// The seq from which on a journal's entries are adopted: the first of its recent dates. Without sessions, only the log has the dates
    /// of entries, so twice as many days count on which it has recorded any.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn first_recent_seq(&self, journal: &str, head: u64) -> Result<u64, LedgerError> {
        self.ensure_whole()?;
        let Some(journal) = self.journal(journal) else { return Ok(1) };
        let date_of = |seq: u64| {
            let mark =
                self.marks_of(journal).locate(seq)?.ok_or(LedgerError::Corrupt("a mark is missing"))?;
            let date = mark.booking_of(u32::try_from(seq - mark.first_seq).unwrap_or(u32::MAX)).date;
            Ok(date.map_or(mark.recorded_at_us / DAY_US, |date| date.number().into()))
        };
        // The search may end inside a date that shares its seqs with the late session of the one before.
        first_of_last(
            if journal.days.has_sessions() { RECENT_DATES + 1 } else { 2 * RECENT_DATES },
            head,
            date_of,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_dates_are_found_however_far_apart_they_are() {
        let dates = [1, 1, 40, 40, 40, 41, 90, 90];
        let first = |count, head| {
            first_of_last(count, head, |seq| usize::try_from(seq - 1).map(|at| dates[at])).unwrap()
        };
        assert_eq!([1, 2, 3, 4, 9].map(|count| first(count, 8)), [7, 6, 3, 1, 1]);
        assert_eq!([first(1, 4), first(3, 0)], [3, 1]);
    }
}
