//! What is implausible about ending a session, cutting a date off or sealing it, none of which can be undone.
//!
//! Invariants: doubts are named before anything is appended; what was done before raises none.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use tercet_calendar::Calendar;
use tercet_ledger::doubts::{Ending, Finding, unsettled};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;

use tercet_clearing::Notice;
use tercet_clearing::schedule::{self, Progress, Step};

use crate::clearing::clock;
use crate::common::advice::advised;
use crate::common::anyway::AnywayArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{notify, print, printable};

/// A step may come so long before its time.
const EARLY_SECONDS: i64 = 120;

/// The flags of a step that cannot be undone.
#[derive(Debug, Args)]
pub(super) struct CareArgs {
    /// Says what would happen and what is implausible, and appends nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) anyway: AnywayArgs,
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
#[derive(Default)]
pub(super) struct Outlook<'a> {
    pub(super) journal: &'a str,
    pub(super) effects: Vec<String>,
    pub(super) endings: Vec<Ending>,
    /// The doubts, beside an open recovery.
    pub(super) findings: Vec<Finding>,
    /// What `--calendar` refuses.
    pub(super) off_calendar: Vec<String>,
}

fn describe(finding: &Finding) -> String {
    advised(&finding.message, &finding.refusal(""))
}

impl CareArgs {
    /// Names the doubts, and in a dry run the effects. If the step may go on, it appends the waivers.
    ///
    /// # Errors
    /// Exit code 3 for a doubt that is not overridden, and for a step that the calendar does not have.
    pub(super) async fn weigh(
        &self,
        client: &Client,
        outlooks: Vec<Outlook<'_>>,
        json: bool,
    ) -> Result<(), Failure> {
        let overrides = self.anyway.given()?;
        let recovery = client.topology().await?.open_recovery;
        let (mut objections, mut checked) = (Vec::new(), Vec::new());
        for Outlook { journal, effects, endings, mut findings, off_calendar } in outlooks {
            let settings = client.get_journal(journal, v1::Consistency::Linearizable).await?;
            findings.extend(endings.iter().filter_map(|ending| ending.recovery_finding(&recovery)));
            let doubts: Vec<String> =
                off_calendar.iter().cloned().chain(findings.iter().map(describe)).collect();
            let name = printable(journal);
            if self.dry_run && json {
                let told =
                    json!({ "journal": journal, "dry_run": true, "effects": effects, "implausible": doubts });
                print(&told.to_string())?;
            } else if self.dry_run {
                effects.iter().try_for_each(|effect| print(&format!("{name}: {effect}")))?;
            }
            objections.extend(off_calendar.iter().map(|doubt| format!("{name}: implausible: {doubt}")));
            overrides
                .check(client, &settings, &findings)
                .await
                .map_err(|failure| Failure::from(failure).while_doing(&name))?;
            checked.push((settings, findings));
        }
        if !objections.is_empty() {
            let message =
                format!("{}\nnothing was done; if it is meant, leave --calendar out", objections.join("\n"));
            return Err(Failure::new(Exit::Refused, message));
        }
        for (settings, findings) in &checked {
            if !self.dry_run {
                overrides.record(client, settings, findings).await?;
            }
            for finding in findings {
                notify(
                    Notice::Overridden,
                    &format!("{}: implausible: {}", printable(&settings.name), describe(finding)),
                );
            }
        }
        Ok(())
    }
}

/// What a calendar says against a cut-off.
pub(super) fn of_cut(
    closing: BusinessDate,
    next: BusinessDate,
    calendar: &Calendar,
    now: i64,
) -> Vec<String> {
    let Some(expected) = calendar.next_business_day(closing) else {
        return vec![format!(
            "the calendar is for {}, and names no business day after {closing}",
            calendar.validity()
        )];
    };
    let doubts = [
        (expected != next).then(|| format!("the business day after {closing} is {expected}, not {next}")),
        (now + EARLY_SECONDS < calendar.cut_off(closing)).then(|| {
            format!("{closing} is to be cut off only at {}", calendar.local(calendar.cut_off(closing)))
        }),
    ];
    doubts.into_iter().flatten().collect()
}

/// What a calendar says against closing a session that is open.
pub(super) async fn of_close(
    client: &Client,
    journal: &str,
    session: &v1::Session,
    timed: Option<&Timed>,
) -> Result<Vec<String>, Failure> {
    let number = session.number;
    let doubt = match timed {
        _ if session.round == 0 => None,
        None => None,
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
) -> Result<Vec<Finding>, Failure> {
    let open = client.session(journal, 0).await?;
    let mut found = Vec::new();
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
            if positions.iter().any(is_owed) {
                found.push(unsettled(schedule::date_of(date)?, number));
            }
        }
    }
    found.reverse();
    Ok(found)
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
            let without: Vec<String> = Ending::Cutoff { closing, next }
                .date_findings(now)
                .into_iter()
                .map(|it| it.message)
                .collect();
            for (said, expected) in [without, of_cut(closing, next, &calendar, now)].into_iter().zip(expected)
            {
                let said = said.join("; ");
                assert!(
                    said.contains(expected) && said.is_empty() == expected.is_empty(),
                    "{closing}: {said}"
                );
            }
        }
    }
}
