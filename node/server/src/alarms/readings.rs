//! From what a survey has found and the time to gauges and alarms. Pure.
//!
//! Invariant: the thresholds are those of node/deploy/monitoring/alerts.yml. Moments are seconds since 1970.

use std::sync::Arc;

use tercet_calendar::{Calendar, ENDING_SECONDS};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::text::shown;
use tercet_proto::v1;

const NEARLY_USED_PERMILLE: i64 = 800;
/// For journals whose calendar does not say it.
const SETTLE_WITHIN_SECONDS: i64 = 4 * 3_600;
/// A timer may be so late.
const GRACE_SECONDS: i64 = 300;
/// Without a calendar, no business date is expected to last longer than a long weekend.
const DATE_SECONDS: i64 = 5 * 86_400;

/// A hold may be open for so long after its time. A wrong clock alone can delay it by a minute.
const HOLD_GRACE_SECONDS: i64 = 90;

/// An entry may wait so long for `tercet deliver`.
const DELIVERY_GRACE_SECONDS: i64 = 900;

/// The debit cap of which the largest share is used.
#[derive(Debug, Clone)]
pub(super) struct FullestCap {
    pub(super) permille: i64,
    pub(super) account: String,
    pub(super) currency: String,
}

/// The delivery of a journal to its banks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delivery {
    /// The oldest entry that has not reached the banks' folders: since when it waits, and its seq.
    pub(super) waiting: Option<(i64, u64)>,
}

/// The holds of a journal with a time-out.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TimedHolds {
    /// The one that times out first: that moment, and its seq.
    pub(super) next_due: Option<(i64, u64)>,
    /// How many do not time out because a recovery is open, and the largest share of a cap that they reserve, in thousandths.
    pub(super) suspended: i64,
    pub(super) suspended_permille: i64,
}

/// One journal.
#[derive(Debug, Clone)]
pub(super) struct Facts {
    pub(super) name: Arc<str>,
    pub(super) date: BusinessDate,
    pub(super) date_began: i64,
    /// That of the open session. None: it has no sessions.
    pub(super) round: Option<u32>,
    /// None: it has no cap.
    pub(super) cap: Option<FullestCap>,
    /// The oldest closed session that is not settled, and its end.
    pub(super) unsettled: Option<(u32, i64)>,
    /// None: it has never had a time-out.
    pub(super) holds: Option<TimedHolds>,
    /// None: it has never been delivered.
    pub(super) delivery: Option<Delivery>,
}

#[derive(Debug, Default)]
pub(super) struct Surveyed {
    /// None: the node was given none.
    pub(super) calendar: Option<Result<Calendar, String>>,
    pub(super) journals: Vec<Facts>,
    /// The calendar's journals that do not exist.
    pub(super) missing: Vec<Arc<str>>,
}

#[derive(Debug, Default)]
pub(super) struct Readings {
    /// The journal, or none for the calendar; the label `what`; the value.
    pub(super) gauges: Vec<(Option<Arc<str>>, &'static str, i64)>,
    pub(super) alarms: Vec<v1::ClearingAlarm>,
}

fn span(seconds: i64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

impl Readings {
    /// Accounts are named only for the journals that the caller `reads`.
    pub(super) fn of(
        Surveyed { calendar, journals, missing }: &Surveyed,
        now: i64,
        reads: impl Fn(&str) -> bool,
    ) -> Self {
        let mut readings = Self::default();
        if let Some(read) = calendar {
            readings.gauges.push((None, "unreadable", read.is_err().into()));
            match read {
                Ok(calendar) => readings.read_calendar(calendar, now),
                Err(why) => readings.raise("calendar_unreadable", "", why.clone()),
            }
        }
        for name in missing {
            readings.set(name, "off_calendar", 1);
            readings.raise("off_calendar", name, "the calendar names this journal, and there is none".into());
        }
        for facts in journals {
            let own =
                calendar.iter().flatten().find(|it| it.journals().iter().any(|name| **name == *facts.name));
            facts.cap.as_ref().inspect(|cap| readings.read_cap(&facts.name, cap, &reads));
            readings.read_journal(facts, own, now);
            facts.delivery.inspect(|delivery| readings.read_delivery(&facts.name, *delivery, now));
            facts.holds.inspect(|holds| readings.read_holds(&facts.name, holds, now));
            own.inspect(|calendar| readings.compare(facts, calendar, now));
        }
        readings
    }

    fn set(&mut self, journal: &Arc<str>, what: &'static str, value: i64) {
        self.gauges.push((Some(journal.clone()), what, value));
    }

    fn raise(&mut self, kind: &str, journal: &str, message: String) {
        self.alarms.push(v1::ClearingAlarm { kind: kind.into(), journal: journal.into(), message });
    }

    fn read_calendar(&mut self, calendar: &Calendar, now: i64) {
        let (left, at) = (calendar.runs_out().saturating_sub(now), calendar.local(calendar.runs_out()));
        self.gauges.push((None, "left_seconds", left));
        if left <= 0 {
            self.raise(
                "calendar_run_out",
                "",
                format!("the calendar has run out at {at}: no date is cut off"),
            );
        } else if left < ENDING_SECONDS {
            self.raise("calendar_ending", "", format!("the calendar runs out at {at}"));
        }
    }

    fn read_holds(&mut self, name: &Arc<str>, holds: &TimedHolds, now: i64) {
        let (overdue, seq) = holds.next_due.map_or((0, 0), |(due, seq)| ((now - due).max(0), seq));
        self.set(name, "hold_overdue_seconds", overdue);
        self.set(name, "suspended_holds", holds.suspended);
        self.set(name, "suspended_cap_permille", holds.suspended_permille);
        if overdue > HOLD_GRACE_SECONDS {
            self.raise(
                "hold_overdue",
                name,
                format!("the hold at seq {seq} should have timed out {} ago", span(overdue)),
            );
        }
        if holds.suspended > 0 {
            let message = format!(
                "holds do not time out until the recovery is finished: {} of them, reserving up to {} % of an account's cap; \
                 see `tercet recovery status`",
                holds.suspended,
                holds.suspended_permille / 10
            );
            self.raise("hold_timeouts_suspended", name, message);
        }
    }

    fn read_cap(&mut self, name: &Arc<str>, cap: &FullestCap, reads: impl Fn(&str) -> bool) {
        let FullestCap { permille, account, currency } = cap;
        self.set(name, "cap_used_permille", *permille);
        if *permille >= NEARLY_USED_PERMILLE {
            let percent = permille / 10;
            let message = if reads(name) {
                format!("account \"{}\" has used {percent} % of its cap in {currency}", shown(account))
            } else {
                format!("an account has used {percent} % of its cap; the journal's readers see which one")
            };
            self.raise("cap_nearly_used", name, message);
        }
    }

    fn read_delivery(&mut self, name: &Arc<str>, delivery: Delivery, now: i64) {
        let (age, seq) = delivery.waiting.map_or((0, 0), |(since, seq)| ((now - since).max(0), seq));
        self.set(name, "undelivered_seconds", age);
        if age > DELIVERY_GRACE_SECONDS {
            let message = format!("the entry at seq {seq} has waited {} for `tercet deliver`", span(age));
            self.raise("delivery_stopped", name, message);
        }
    }

    fn read_journal(&mut self, facts: &Facts, calendar: Option<&Calendar>, now: i64) {
        let Facts { name, date, .. } = facts;
        if facts.round.is_none() {
            return;
        }
        let within = calendar.and_then(Calendar::settle_within);
        let within =
            within.map_or(SETTLE_WITHIN_SECONDS, |it| i64::try_from(it.as_secs()).unwrap_or(i64::MAX));
        let (number, age) = facts.unsettled.map_or((0, 0), |(number, ended)| (number, (now - ended).max(0)));
        self.set(name, "unsettled_session", number.into());
        self.set(name, "unsettled_seconds", age);
        self.set(name, "settlement_overdue_seconds", (age - within).max(0));
        if age > within {
            let message = format!("session {number} has ended {} ago, and is not settled", span(age));
            self.raise("session_unsettled", name, message);
        }
        let age = (now - facts.date_began).max(0);
        self.set(name, "business_date_seconds", age);
        if age > DATE_SECONDS && calendar.is_none() {
            self.raise("business_date_old", name, format!("{date} has been open for {}", span(age)));
        }
    }

    fn compare(&mut self, Facts { name, date, round, .. }: &Facts, calendar: &Calendar, now: i64) {
        let off = if calendar.covers(*date) {
            let open = calendar.date_overtaken_by(*date, now);
            open.map(|open| format!("its business date is {date}, and by the calendar it is {open}"))
        } else {
            Some(format!("its business date is {date}, and the calendar is for {}", calendar.validity()))
        };
        self.set(name, "off_calendar", off.is_some().into());
        if let Some(message) = off {
            self.raise("off_calendar", name, message);
        }
        let overdue = |due: i64| if calendar.covers(*date) { now.saturating_sub(due).max(0) } else { 0 };
        let cut_off = calendar.cut_off(*date);
        let end =
            round.and_then(|round| calendar.session_ends(*date).get(round.checked_sub(1)? as usize).copied());
        let end = end.map(|(_, at)| at).filter(|_| overdue(cut_off) <= GRACE_SECONDS);
        self.set(name, "cut_off_overdue_seconds", overdue(cut_off));
        self.set(name, "session_end_overdue_seconds", end.map_or(0, overdue));
        if overdue(cut_off) > GRACE_SECONDS {
            let message = format!("{date} was to be cut off at {}", calendar.local(cut_off));
            self.raise("cut_off_missed", name, message);
        } else if let Some(end) = end.filter(|end| overdue(*end) > GRACE_SECONDS) {
            let message = format!("the open session was to end at {}", calendar.local(end));
            self.raise("session_end_missed", name, message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALENDAR: &str = "journals = 'j'\ntime_zone = 'Asia/Shanghai'\nvalid_from = 2026-09-01\nvalid_through = 2026-11-30\n\
        sessions = '12:00'\ncut_off = '16:30'\nholidays = '2026-10-01..2026-10-07'\nsettle_within = '1h'";

    fn cap(permille: i64) -> FullestCap {
        FullestCap { permille, account: "BANK-A".into(), currency: "CNY".into() }
    }

    #[test]
    fn a_cap_alarm_names_the_account_to_those_who_may_read_it() {
        for (reads, expected) in [
            (true, "account \"BANK-A\" has used 85 % of its cap in CNY"),
            (false, "an account has used 85 % of its cap; the journal's readers see which one"),
        ] {
            let mut readings = Readings::default();
            readings.read_cap(&"j".into(), &cap(859), |_| reads);
            assert_eq!(readings.alarms[0].message, expected);
        }
    }

    #[test]
    fn delivery_raises_an_alarm_only_when_an_entry_has_waited_long() {
        for (since, age, alarms) in
            [(None, 0, 0), (Some(1_100), 900, 0), (Some(1_099), 901, 1), (Some(2_005), 0, 0)]
        {
            let mut readings = Readings::default();
            readings.read_delivery(&"j".into(), Delivery { waiting: since.map(|since| (since, 7)) }, 2_000);
            assert_eq!((readings.gauges[0].2, readings.alarms.len()), (age, alarms), "{since:?}");
        }
    }

    #[test]
    fn holds_raise_an_alarm_when_they_are_long_overdue_or_suspended() {
        for (due, suspended, expected) in [
            (1_010, 0, None),
            (910, 0, None),
            (909, 0, Some("hold_overdue")),
            (1_010, 1, Some("hold_timeouts_suspended")),
        ] {
            let mut readings = Readings::default();
            readings.read_holds(
                &"j".into(),
                &TimedHolds { next_due: Some((due, 7)), suspended, ..TimedHolds::default() },
                1_000,
            );
            assert_eq!(readings.alarms.iter().map(|it| &*it.kind).collect::<Vec<_>>(), expected.as_slice());
        }
    }

    #[test]
    fn alarms_are_raised_when_something_is_overdue_and_not_by_a_holiday() {
        let calendar = Calendar::parse(CALENDAR.as_bytes()).unwrap();
        let at = |text: &str| calendar.parse_moment(&format!("2026-{text}")).unwrap();
        let (began, none): (i64, &[&str]) = (at("09-30 16:30"), &[]);
        // The journal, its date and round, its cap and whether a session is unsettled since `began`; the time; the alarms.
        for (name, date, round, cap_used, is_unsettled, now, expected) in [
            ("j", "10-08", 1, 799, false, "10-07 18:00", none),
            ("other", "10-08", 1, 0, false, "10-07 18:00", &["business_date_old"]),
            ("j", "10-08", 1, 800, false, "10-08 12:05", &["cap_nearly_used"]),
            ("j", "10-08", 1, 0, false, "10-08 12:06", &["session_end_missed"]),
            ("j", "10-08", 2, 0, false, "10-08 16:35", none),
            ("j", "10-08", 1, 0, false, "10-08 16:36", &["cut_off_missed"]),
            ("j", "10-08", 1, 0, true, "09-30 17:30", none),
            ("j", "10-08", 1, 0, true, "09-30 17:31", &["session_unsettled"]),
            ("other", "10-08", 1, 0, true, "09-30 17:31", none),
            ("other", "10-08", 1, 0, true, "09-30 20:31", &["session_unsettled"]),
            ("j", "10-30", 1, 0, false, "09-30 17:00", &["off_calendar"]),
            ("j", "08-31", 1, 0, false, "09-30 17:00", &["off_calendar"]),
            ("j", "11-30", 2, 0, false, "11-30 16:00", &["calendar_ending"]),
            ("j", "11-30", 2, 0, false, "11-30 17:00", &["calendar_run_out", "cut_off_missed"]),
        ] {
            let facts = Facts {
                name: name.into(),
                date: BusinessDate::parse(&format!("2026-{date}")).unwrap(),
                date_began: began,
                round: Some(round),
                cap: Some(cap(cap_used)),
                unsettled: is_unsettled.then_some((7, began)),
                holds: None,
                delivery: None,
            };
            let surveyed =
                Surveyed { calendar: Some(Ok(calendar.clone())), journals: vec![facts], missing: Vec::new() };
            let alarms = Readings::of(&surveyed, at(now), |_| true).alarms;
            assert_eq!(
                alarms.iter().map(|it| &*it.kind).collect::<Vec<_>>(),
                expected,
                "{name} {date} {now}"
            );
        }
    }
}
