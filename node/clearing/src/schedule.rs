//! Where a journal stands in its calendar, and what comes next.
//!
//! Invariants: the journal is the only record of what was done; a session's end has a key that names its date and time, so it happens
//! once, whoever sends it; the steps of a date are the same whenever they are taken.

mod run;

use std::path::Path;

use tercet_calendar::{Calendar, ReadError, TimeOfDay};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

pub use self::run::{Run, State, Tell, calendar_waivers};
use crate::context::Journals;
use crate::failure::Failure;
use crate::{once, records};

/// A session that was closed by hand so long before its time, or later, is not closed again.
const EARLY_SECONDS: i64 = 120;

/// Reads a calendar.
///
/// # Errors
/// FailureKind code 2 for a fault in it, and 1 if it cannot be read.
pub fn read(path: &Path) -> Result<Calendar, Failure> {
    Calendar::read(path).map_err(|error| match error {
        ReadError::Unreadable(..) => Failure::failed(error.to_string()),
        ReadError::Faulty(..) => Failure::input(error.to_string()),
    })
}

/// A date that the cluster has sent.
pub fn date_of(text: &str) -> Result<BusinessDate, Failure> {
    BusinessDate::parse(text).ok_or_else(|| Failure::failed(format!("{text:?} stands where a date must be")))
}

pub fn end_key(date: BusinessDate, time: TimeOfDay) -> String {
    format!("{}-{date}-{}", records::CALENDAR, time.digits())
}

/// The booked SESSION entry with this key.
pub async fn closing(
    client: &dyn Journals,
    journal: &str,
    key: &str,
) -> Result<Option<v1::StoredEntry>, Failure> {
    let is_close = |stored: &v1::StoredEntry| stored.entry.iter().any(|entry| entry.kind() == Kind::Session);
    Ok(once::booked(client, journal, key).await?.filter(is_close))
}

/// How far a journal has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Progress {
    pub date: BusinessDate,
    /// How many of the date's session times are dealt with. None: the journal has no sessions.
    pub ended: Option<usize>,
}

/// What a calendar asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Close(TimeOfDay),
    /// To this date. None: the calendar does not know it.
    Cut(Option<BusinessDate>),
}

impl Progress {
    /// Also returns the number of the open session, or 0. That is read first: if it ends meanwhile, nobody can close the next one by it.
    pub async fn read(
        client: &dyn Journals,
        journal: &str,
        calendar: &Calendar,
    ) -> Result<(Self, u32), Failure> {
        let found = client.get_journal(journal).await?;
        if found.days() != v1::DaysRule::Sessions {
            return Ok((Self { date: date_of(&found.business_date)?, ended: None }, 0));
        }
        let open = client.session(journal, 0).await?;
        let date = date_of(&open.business_date)?;
        let (ends, mut ended) = (calendar.session_ends(date), 0);
        if open.round > 1 {
            // A late session lies between the first two of a date.
            let before = open.number.saturating_sub(if open.round == 2 && open.number > 2 { 2 } else { 1 });
            if let Some(by_hand) = closing(client, journal, &records::session_end_key(before)).await? {
                let until = by_hand.recorded_at_us / 1_000_000 + EARLY_SECONDS;
                ended = ends.iter().take(open.round as usize - 1).filter(|(_, at)| *at <= until).count();
            }
            for (before, (time, _)) in ends.iter().enumerate().skip(ended).rev() {
                if closing(client, journal, &end_key(date, *time)).await?.is_some() {
                    ended = before + 1;
                    break;
                }
            }
        }
        Ok((Self { date, ended: Some(ended) }, open.number))
    }

    /// The next step, and when it is due.
    pub fn next(self, calendar: &Calendar) -> (Step, i64) {
        match self.ended.and_then(|ended| calendar.session_ends(self.date).get(ended).copied()) {
            Some((time, due)) => (Step::Close(time), due),
            None => (Step::Cut(calendar.next_business_day(self.date)), calendar.cut_off(self.date)),
        }
    }

    pub fn after(self, step: Step) -> Self {
        match step {
            Step::Close(_) => Self { ended: self.ended.map(|ended| ended + 1), ..self },
            Step::Cut(next) => next.map_or(self, |date| Self { date, ended: self.ended.map(|_| 0) }),
        }
    }
}
