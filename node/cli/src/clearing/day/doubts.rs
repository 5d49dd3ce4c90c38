//! What is implausible about ending a session, cutting a date off or sealing it, none of which can be undone.
//!
//! Invariants: doubts are named before anything is appended; they stop a command only if a flag asks for that; what was done before raises
//! none.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use tercet_calendar::{Calendar, days_between, has_begun};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;

use tercet_clearing::schedule::{self, Progress, Step};

use crate::clearing::clock;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{counted, print, printable, warn};

/// Easter closes so many weekdays in a row.
const HOLIDAYS_IN_A_ROW: usize = 2;
/// A step may come so long before its time.
const EARLY_SECONDS: i64 = 120;

/// The flags of a step that cannot be undone.
#[derive(Debug, Args)]
pub(super) struct CareArgs {
    /// Says what would happen and what is implausible, and appends nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Refuses what is implausible, instead of warning of it
    #[arg(long)]
    strict: bool,
}

/// The flag of a step that a calendar has, too.
#[derive(Debug, Args)]
pub(super) struct CalendarArg {
    /// Refuses what is implausible by this calendar
    #[arg(long, value_name = "FILE")]
    calendar: Option<PathBuf>,
}

/// A calendar, and the cluster's time.
pub(super) type Timed = (Calendar, i64);

impl CalendarArg {
    pub(super) async fn read(&self, client: &Client, journals: &[String]) -> Result<Option<Timed>, Failure> {
        let Some(calendar) = self.calendar.as_deref().map(schedule::read).transpose()? else {
            return Ok(None);
        };
        if let Some(other) = journals.iter().find(|journal| !calendar.journals().contains(journal)) {
            return Err(Failure::input(format!("--calendar: it is not for journal {}", printable(other))));
        }
        Ok(Some((calendar, clock::now(client).await?)))
    }
}

/// What a command is about to do to a journal.
pub(super) struct Outlook<'a> {
    pub(super) journal: &'a str,
    pub(super) effects: Vec<String>,
    pub(super) doubts: Vec<String>,
}

impl CareArgs {
    /// Names the doubts, and in a dry run the effects.
    ///
    /// # Errors
    /// Exit code 3 for a doubt, with `--strict` or a calendar.
    pub(super) fn weigh(
        &self,
        outlooks: &[Outlook<'_>],
        has_calendar: bool,
        json: bool,
    ) -> Result<(), Failure> {
        let mut all = Vec::new();
        for Outlook { journal, effects, doubts } in outlooks {
            let name = printable(journal);
            if self.dry_run && json {
                let told =
                    json!({ "journal": journal, "dry_run": true, "effects": effects, "implausible": doubts });
                print(&told.to_string())?;
            } else if self.dry_run {
                effects.iter().try_for_each(|effect| print(&format!("{name}: {effect}")))?;
            }
            all.extend(doubts.iter().map(|doubt| format!("{name}: implausible: {doubt}")));
        }
        if !all.is_empty() && (self.strict || has_calendar) {
            let flag = if has_calendar { "--calendar" } else { "--strict" };
            let message = format!("{}\nnothing was done; if it is meant, leave {flag} out", all.join("\n"));
            return Err(Failure::new(Exit::Refused, message));
        }
        all.iter().for_each(|doubt| warn(doubt));
        Ok(())
    }
}

/// The doubts about a cut-off. Without a calendar, the time is this machine's.
pub(super) fn of_cut(
    closing: BusinessDate,
    next: BusinessDate,
    calendar: Option<&Calendar>,
    now: i64,
) -> Vec<String> {
    let (days, weekdays) = days_between(closing, next);
    let passed = format!(
        "{closing} to {next} passes over {}, and none of them can be a business date afterwards",
        counted(days as u64, "day", "days")
    );
    let doubts = match calendar.map(|calendar| (calendar, calendar.next_business_day(closing))) {
        None => [
            (weekdays > HOLIDAYS_IN_A_ROW)
                .then(|| format!("{passed}: are they holidays, or is --next mistyped?")),
            (!has_begun(closing, now)).then(|| format!("{closing} has not begun yet")),
        ],
        Some((calendar, None)) => [
            Some(format!(
                "the calendar is for {}, and names no business day after {closing}",
                calendar.validity()
            )),
            None,
        ],
        Some((calendar, Some(expected))) => [
            (expected != next).then(|| format!("the business day after {closing} is {expected}, not {next}")),
            (now + EARLY_SECONDS < calendar.cut_off(closing)).then(|| {
                format!("{closing} is to be cut off only at {}", calendar.local(calendar.cut_off(closing)))
            }),
        ],
    };
    doubts.into_iter().flatten().collect()
}

/// The doubts about closing a session that is open.
pub(super) async fn of_close(
    client: &Client,
    journal: &str,
    session: &v1::Session,
    timed: Option<&Timed>,
) -> Result<Vec<String>, Failure> {
    let number = session.number;
    let doubt = match timed {
        _ if session.round == 0 => None,
        None => {
            (session.entries == 0).then(|| format!("session {number} is empty: was the one before it meant?"))
        }
        Some((calendar, now)) => match Progress::read(client, journal, calendar).await?.0.next(calendar) {
            (Step::Cut(_), _) => {
                Some(format!("session {number} is the last of its date, and the cut-off ends it"))
            }
            (Step::Close(_), due) => (now + EARLY_SECONDS < due)
                .then(|| format!("session {number} is to end only at {}", calendar.local(due))),
        },
    };
    Ok(doubt.into_iter().collect())
}

/// The doubts about sealing dates of a journal with sessions: the sessions that are not settled.
pub(super) async fn of_seal(
    client: &Client,
    journal: &str,
    dates: RangeInclusive<&str>,
) -> Result<Vec<String>, Failure> {
    let open = client.session(journal, 0).await?;
    let mut unsettled = Vec::new();
    // A late session may have the number after the open one.
    let newest = if open.round == 1 && open.number > 1 { open.number + 1 } else { open.number };
    for number in (1..=newest).rev() {
        let session = client.session(journal, number).await?;
        let date = session.business_date.as_str();
        if session.round > 0 && date < *dates.start() {
            break;
        } else if dates.contains(&date) && session.entries > 0 {
            let is_final = |code: &str| {
                session.settlements.iter().any(|it| it.currency == code && it.stage() == Stage::Final)
            };
            let (_, positions) = client.positions(journal, number).await?;
            let is_owed = |it: &v1::Position| {
                !it.participant.is_empty() && it.position != "0" && !is_final(&it.currency)
            };
            unsettled.extend(
                positions.iter().any(is_owed).then(|| format!("session {number} of {date} is not settled")),
            );
        }
    }
    unsettled.reverse();
    Ok(unsettled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_cut_off_is_doubted_and_a_long_weekend_is_not() {
        let text = "journals = 'j'\ntime_zone = 'UTC'\nvalid_from = 2026-09-01\nvalid_through = 2026-10-31\ncut_off = '16:30'\n\
            holidays = '2026-10-01..2026-10-07'\nworking_days = 2026-10-10";
        let calendar = Calendar::parse(text.as_bytes()).unwrap();
        // What is said without the calendar, and with it.
        for (closing, next, now, expected) in [
            ("09-04", "09-07", "09-04 16:30", ["", ""]),
            ("09-03", "09-08", "09-03 16:30", ["", "is 2026-09-04, not"]),
            ("09-08", "10-08", "09-08 16:30", ["passes over 29 days", "is 2026-09-09, not"]),
            ("09-30", "10-08", "09-30 16:29", ["are they holidays", ""]),
            ("10-09", "10-12", "10-09 16:30", ["", "is 2026-10-10, not"]),
            ("09-08", "09-09", "09-07 08:31", ["has not begun", "only at 2026-09-08 16:30"]),
            ("10-30", "11-02", "10-30 16:30", ["", "names no business day"]),
        ] {
            let [closing, next] =
                [closing, next].map(|day| BusinessDate::parse(&format!("2026-{day}")).unwrap());
            let now = calendar.parse_moment(&format!("2026-{now}")).unwrap();
            for (calendar, expected) in [None, Some(&calendar)].into_iter().zip(expected) {
                let said = of_cut(closing, next, calendar, now).join("; ");
                assert!(
                    said.contains(expected) && said.is_empty() == expected.is_empty(),
                    "{closing}: {said}"
                );
            }
        }
    }
}
