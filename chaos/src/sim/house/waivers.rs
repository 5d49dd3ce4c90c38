//! The oracle for the waivers: only a default needs an override, and a calendar waives only long holidays.

use futures::TryStreamExt;
use tercet_clearing::schedule::{self, Run};
use tercet_proto::v1;

use super::connection::OPERATORS;
use super::opening::blocked;
use super::{House, JOURNAL};
use crate::sim::cluster::Unmet;
use crate::sim::trace::DAY_S;

/// After the house's day come two holidays, two days with empty sessions, a weekend, another such day, and a week of holidays.
const CALENDAR: &str = r#"journals = ["house"]
time_zone = "UTC"
valid_from = 2026-01-05
valid_through = 2026-01-30
sessions = ["12:00"]
cut_off = "16:30"
holidays = ["2026-01-06..2026-01-07", "2026-01-13..2026-01-19"]
"#;
/// The time from the house's day to the morning after those holidays.
const LATER_S: i64 = 15 * DAY_S;
const HOLIDAY_WAIVER: &str = "skipped-days: the cut-off from 2026-01-12 to 2026-01-20";

impl House<'_> {
    /// The doubt and subject of each waiver. One without an operator or a reason is a violation.
    pub(super) async fn waivers(&self) -> Result<Vec<String>, Unmet> {
        let request = v1::ReadRequest { journal: JOURNAL.into(), from_seq: 1, ..Default::default() };
        let read = self.command(OPERATORS[0], async |context| {
            Ok(context.journals.read(request.clone()).try_collect::<Vec<_>>().await?)
        });
        let mut waivers = Vec::new();
        for stored in read.await.map_err(blocked("reading the journal"))? {
            let Some(entry) = stored.entry.filter(|entry| entry.key.starts_with("tercet-waiver-")) else {
                continue;
            };
            let payload: serde_json::Value = serde_json::from_slice(&entry.payload).unwrap_or_default();
            let [doubt, subject, reason] =
                ["doubt", "subject", "reason"].map(|name| payload[name].as_str().unwrap_or_default());
            if reason.is_empty() || !OPERATORS.contains(&&*stored.author) {
                return Err(format!("waivers: {:?} has booked {payload}", stored.author));
            }
            waivers.push(format!("{doubt}: {subject}"));
        }
        Ok(waivers)
    }

    pub(super) async fn check_waivers(&self) -> Result<(), Unmet> {
        let waivers = self.waivers().await?;
        let has_default = self.script.sessions.iter().any(|session| session.default.is_some());
        let has_overridden = self.seen.borrow().contains_key("doubts overridden");
        if waivers.is_empty() || has_default && has_overridden {
            return Ok(());
        }
        Err(format!("waivers: an ordinary day has {waivers:?}"))
    }

    /// Both operators' timers run a calendar at once.
    pub(super) async fn run_calendar(&self, text: &str) -> Result<(), Unmet> {
        let path = self.path("calendar.toml");
        std::fs::write(&path, text).map_err(|error| error.to_string())?;
        let calendar = schedule::read(&path).map_err(blocked("reading the calendar"))?;
        let now = self.cluster.trace().now_s();
        let by = async |operator: usize| {
            let ran = self.command(OPERATORS[operator], async |context| {
                let run = Run {
                    client: context.journals,
                    calendar: &calendar,
                    now,
                    until: Some(now),
                    dry_run: false,
                    has_import: false,
                    tell: &|_, _, _| Ok(()),
                };
                Box::pin(run.all()).await
            });
            ran.await
        };
        futures::future::try_join(by(0), by(1)).await.map(drop).map_err(blocked("calendar run"))
    }

    /// The timers catch up with two weeks.
    pub(super) async fn follow_calendar(&self) -> Result<(), Unmet> {
        let mut expected = self.waivers().await?;
        expected.push(HOLIDAY_WAIVER.to_owned());
        self.cluster.trace().skip(LATER_S);
        self.run_calendar(CALENDAR).await?;
        self.count("calendars followed");
        let waivers = self.waivers().await?;
        if waivers != expected {
            return Err(format!("waivers: the calendar leaves {waivers:?}, and not {expected:?}"));
        }
        Ok(())
    }
}
