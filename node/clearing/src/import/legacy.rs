//! The refusals of earlier releases that the journal has no record of.
//!
//! Invariant: a payment that such a release may have refused stays refused until an operator confirms it, because its bank may have sent
//! it again under other references.

use std::collections::HashMap;

use tercet_calendar::plus_days;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::ClientError;
use tercet_proto::v1;

use super::books::Books;
use super::causes::Cause;
use super::claims;
use super::input::Instruction;
use super::twins::Kinship;

/// An inbox that version 0.3.0 has answered more days ago than these has only payments of closed dates. They are counted in business dates,
/// which do not pass while a cluster is stopped.
const STRICT_DAYS: i32 = 40;

/// What an import knows of the imports of earlier releases.
pub(super) struct Legacy<'b> {
    books: &'b Books<'b>,
    /// By the reference of a date's claims: whether version 0.3.0 has imported anything on it.
    strict_dates: HashMap<String, bool>,
}

impl<'b> Legacy<'b> {
    pub(super) fn new(books: &'b Books<'b>) -> Self {
        Self { books, strict_dates: HashMap::new() }
    }

    /// Keeps a payment refused that version 0.3.0 may have refused for its `TillTm`.
    pub(super) async fn refusal_as_timed(
        &mut self,
        it: &Instruction<'_>,
    ) -> Result<Option<Cause>, ClientError> {
        if !it.particulars.has_till_time || it.is_confirmed() {
            return Ok(None);
        }
        let is_answered = self.books.answers.iter().any(|answers| answers.said(it.part).has_till_time);
        Ok((is_answered || self.may_be_refused_before(it.sent_on()).await?).then_some(Cause::RefusedAsTimed))
    }

    /// The rejection that an earlier release, which recorded none, has answered or may have answered for an entry of some kinship.
    pub(super) async fn earlier_rejection(
        &mut self,
        it: &Instruction<'_>,
        has: impl Fn(Kinship) -> bool,
    ) -> Result<Option<Cause>, ClientError> {
        let place = if it.part.message().is_some() { it.position } else { it.line as usize };
        let was_duplicate =
            || self.books.answers.iter().any(|answers| answers.said(it.part).duplicates.contains(&place));
        let cause = if has(Kinship::Released) && was_duplicate() {
            Some(Cause::RejectedBefore(0))
        } else {
            (has(Kinship::SharesTxId) && self.may_be_refused_before(it.sent_on()).await?)
                .then_some(Cause::RefusedAsTwin)
        };
        Ok(cause.filter(|_| !it.is_confirmed()))
    }

    /// Whether version 0.3.0 has imported into the journal since this date. What it refused is not in the journal, and may have been sent again.
    pub(super) async fn may_be_refused_before(
        &mut self,
        since: Option<BusinessDate>,
    ) -> Result<bool, ClientError> {
        let Some((since, today)) = since.zip(self.books.calendar.today) else { return Ok(false) };
        let dates = (0..STRICT_DAYS).filter_map(|back| plus_days(today, -back));
        let dates = Vec::from_iter(dates.take_while(|date| *date >= since.min(today)).map(claims::reference));
        let unknown = Vec::from_iter(dates.iter().filter(|date| !self.strict_dates.contains_key(*date)));
        let found = self.books.find(&unknown, (None, None), 0).await?;
        for date in unknown {
            let is_strict =
                |entry: &v1::Entry| entry.key.starts_with(date) && claims::is_of_strict_release(entry);
            self.strict_dates
                .insert(date.clone(), found.entries.iter().flat_map(|it| &it.entry).any(is_strict));
        }
        Ok(dates.iter().any(|date| self.strict_dates[date]))
    }
}
