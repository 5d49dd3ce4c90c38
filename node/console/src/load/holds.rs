//! Finds out when an open hold ends by itself.
//!
//! Invariant: a hold keeps the time-out that it was booked with, so the journal's present one never stands in for the node's answer.

use std::time::Duration;

use tercet_proto::v1;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::posting::Side;
use tokio::time::timeout;

use crate::figures::SECOND;
use crate::reader::Reader;

/// A node lists holds only by account, so this limits how much is read of a payer with very many.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// When an open hold ends, unless it is posted or voided before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Deadline {
    Never,
    /// The last business date on which it may be posted.
    Date(String),
    /// `is_own`: the hold has stated the time-out, and not the journal.
    Time {
        at_us: i64,
        is_own: bool,
        is_suspended: bool,
    },
    /// It may have the journal's time-out, and the node has not said so.
    Unknown,
}

impl Deadline {
    /// Whether the leader is due to void the hold.
    pub(crate) const fn has_passed(&self, now_us: i64) -> bool {
        matches!(*self, Self::Time { at_us, is_suspended: false, .. } if at_us <= now_us)
    }

    /// `listed` is the hold as the node lists it. None: the entry is not an open hold.
    fn of(journal: &v1::Journal, stored: &v1::StoredEntry, listed: Option<&v1::Hold>) -> Option<Self> {
        stored.fate.as_ref().filter(|fate| fate.state() == v1::fate::State::Open)?;
        let entry = stored.entry.as_ref()?;
        let own_seconds = if let Some(Body::Hold(terms)) = &entry.body { terms.timeout_seconds } else { 0 };
        let is_own = own_seconds > 0;
        Some(match listed {
            _ if !entry.expires_on.is_empty() => Self::Date(entry.expires_on.clone()),
            Some(hold) if hold.times_out_at_us == 0 => Self::Never,
            Some(hold) => {
                Self::Time { at_us: hold.times_out_at_us, is_own, is_suspended: hold.timeout_suspended }
            }
            None if is_own => {
                let at_us = stored.recorded_at_us.saturating_add(i64::from(own_seconds) * SECOND);
                Self::Time { at_us, is_own, is_suspended: false }
            }
            None if (1..stored.seq).contains(&journal.hold_timeout_from) => Self::Unknown,
            None => Self::Never,
        })
    }
}

/// None: the entry is not an open hold.
pub(super) async fn deadline(
    reader: &Reader,
    journal: &v1::Journal,
    stored: &v1::StoredEntry,
) -> Option<Deadline> {
    let unlisted = Deadline::of(journal, stored, None)?;
    // The listing needs a quorum.
    if matches!(unlisted, Deadline::Never | Deadline::Date(_)) || reader.local.is_some() {
        return Some(unlisted);
    }
    let payer = stored.entry.iter().flat_map(|entry| &entry.postings).find(|one| one.side() == Side::Debit);
    let listing = Box::pin(reader.client.holds(&journal.name, payer.map(|one| one.account.as_str())));
    let Ok(Ok(holds)) = timeout(LISTING_TIMEOUT, listing).await else { return Some(unlisted) };
    Deadline::of(journal, stored, holds.iter().find(|hold| hold.seq == stored.seq))
}

#[cfg(test)]
mod tests {
    use v1::fate::State;

    use super::*;

    #[test]
    fn a_deadline_is_the_holds_date_or_the_time_out_that_it_was_booked_with() {
        let time = |seconds, is_own, is_suspended| {
            Some(Deadline::Time { at_us: seconds * SECOND, is_own, is_suspended })
        };
        // The hold, which is seq 7 at second 100; the journal's first time-out; the node's listing; the deadline.
        for ((state, expires_on, own_seconds), hold_timeout_from, listed, expected) in [
            ((State::Open, "", 0), 0, None, Some(Deadline::Never)),
            ((State::Open, "", 0), 8, None, Some(Deadline::Never)),
            ((State::Open, "", 0), 3, None, Some(Deadline::Unknown)),
            ((State::Open, "", 0), 3, Some((0, false)), Some(Deadline::Never)),
            ((State::Open, "", 0), 3, Some((130, false)), time(130, false, false)),
            ((State::Open, "", 20), 3, Some((120, true)), time(120, true, true)),
            ((State::Open, "", 20), 0, None, time(120, true, false)),
            ((State::Open, "2026-01-06", 0), 3, None, Some(Deadline::Date("2026-01-06".into()))),
            ((State::Posted, "", 20), 3, None, None),
        ] {
            let journal = v1::Journal { hold_timeout_from, hold_timeout_seconds: 999, ..Default::default() };
            let terms = v1::HoldTerms { timeout_seconds: own_seconds };
            let body = (own_seconds > 0).then(|| Body::Hold(terms.into()));
            let stored = v1::StoredEntry {
                seq: 7,
                recorded_at_us: 100 * SECOND,
                entry: Some(v1::Entry { expires_on: expires_on.into(), body, ..Default::default() }),
                fate: Some(v1::Fate { state: state.into(), ..Default::default() }),
                ..Default::default()
            };
            let listed = listed.map(|(seconds, timeout_suspended): (i64, bool)| v1::Hold {
                times_out_at_us: seconds * SECOND,
                timeout_suspended,
                ..Default::default()
            });
            assert_eq!(Deadline::of(&journal, &stored, listed.as_ref()), expected, "{stored:?} {listed:?}");
        }
    }
}
