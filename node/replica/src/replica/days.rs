//! The frozen business dates that this node has computed, and those that readers wait for. `build_days` does the work.
//!
//! Invariants: the dates of a journal are known from its first one on, without a gap, and in one epoch; a date that is sealed is handed out
//! only if its hash is the seal's; the lock here is never held while another one is taken.

mod files;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tercet_proto::canonical::BusinessDate;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use self::files::Files;
pub use self::files::{DayFile, Unread};
use crate::ledger::DaySummary;
use crate::raft::group::Group;
use crate::raft::runtime::watch;

/// How long a request waits for day files before it is told the progress. Less than a forwarding node waits.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// The index of a log's newest rebirth, and its epoch. Epochs begin anew after a rebirth, so only the pair never falls.
pub(super) type Era = (Option<u64>, u64);

/// A journal's dates at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Dates {
    pub(super) epoch: Era,
    /// Its first business date.
    pub first: BusinessDate,
    /// The earliest one that is not frozen, and the newest.
    pub first_open: BusinessDate,
    /// Its newest date.
    pub newest: BusinessDate,
    last_sealed: Option<BusinessDate>,
    /// The newest entry that may be shown.
    pub head: u64,
    /// The log index through which entries may be shown.
    pub shown: u64,
    /// Whether the journal has sessions.
    pub has_sessions: bool,
}

impl Dates {
    /// Reads the index, so call it on a blocking thread.
    pub fn of(group: &Group, name: &str) -> Result<Self, Refusal> {
        let shown = group.visible_of(name);
        let ledger = group.state().ledger();
        let not_found = || {
            Refusal::new(Reason::JournalNotFound, "journal", format!("there is no journal {}", quote(name)))
        };
        let journal = ledger.journal(name).ok_or_else(not_found)?;
        Ok(Self {
            epoch: (ledger.reborn_at(), ledger.epoch()),
            first: journal.settings().business_date,
            first_open: journal.first_open_date(),
            newest: journal.business_date(),
            last_sealed: journal.last_sealed(),
            head: ledger.head_at(name, shown)?.map_or(0, |head| head.seq),
            shown,
            has_sessions: journal.settings().rules.has_sessions,
        })
    }
}

/// What is known of one journal.
#[derive(Default)]
pub(super) struct Calendar {
    epoch: Era,
    pub(super) days: Vec<Arc<DaySummary>>,
    /// How many of them were compared with their seals.
    pub(super) compared: usize,
    /// The date whose file is not to be loaded, but built.
    pub(super) distrusted: Option<BusinessDate>,
    /// The date whose hash was not its seal's, and whether that was so twice.
    pub(super) differs: Option<(BusinessDate, bool)>,
    /// The journal's group, and the date through which somebody waits.
    wanted: Option<(u32, BusinessDate)>,
    /// The entry that was read last.
    pub(super) progress: u64,
    /// Why the work has ended.
    fault: Option<Refusal>,
}

/// What has to happen before the frozen dates through some date can be handed out.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due {
    Nothing,
    /// This date has to be loaded or built.
    Compute(BusinessDate),
    /// This one has to be compared with its seal.
    Compare(Arc<DaySummary>),
    /// This one differs from its seal for good.
    Refuse(BusinessDate),
}

impl Calendar {
    pub(super) fn due(&self, dates: &Dates, through: BusinessDate) -> Due {
        let is_sealed =
            |day: &&Arc<DaySummary>| Some(day.record.date) <= dates.last_sealed.min(Some(through));
        let next = self.days.last().map_or(dates.first, |last| last.next_date);
        match (self.differs, self.days.get(self.compared).filter(is_sealed)) {
            (Some((date, true)), _) if date <= through => Due::Refuse(date),
            (_, Some(day)) => Due::Compare(day.clone()),
            _ if next <= through && next < dates.first_open => Due::Compute(next),
            _ => Due::Nothing,
        }
    }

    /// Whether all dates through this one are known to agree with their seals.
    pub(super) fn is_compared_through(&self, date: BusinessDate, era: Era) -> bool {
        let last = self.compared.checked_sub(1).and_then(|at| self.days.get(at));
        self.epoch == era && last.is_some_and(|day| day.record.date >= date)
    }

    /// Forgets a date, whose file is of no use, and those after it.
    pub(super) fn distrust(&mut self, date: BusinessDate) {
        self.days.retain(|day| day.record.date < date);
        self.compared = self.compared.min(self.days.len());
        self.distrusted = Some(date);
    }

    /// Nothing more is done for those who wait. `through` is what was done; somebody may want more by now.
    pub(super) fn end_work(&mut self, through: BusinessDate, fault: Option<Refusal>) {
        self.wanted.take_if(|(_, wanted)| *wanted <= through || fault.is_some());
        self.fault = fault;
    }
}

/// The day files of a node, and what they say.
#[derive(Default)]
pub struct Days {
    pub(super) files: Files,
    calendars: Mutex<BTreeMap<String, Calendar>>,
    pub(super) has_work: Notify,
    pub(super) changed: watch::Sender<()>,
}

fn not_ready(journal: &str, date: BusinessDate, seq: u64, head: u64) -> Refusal {
    let why = format!("this node is reading {date} of journal {}: entry {seq} of {head}", quote(journal));
    let refusal = Refusal::new(Reason::DayNotReady, "", why).with("date", date.to_string());
    refusal.with("seq", seq.to_string()).with("head_seq", head.to_string())
}

impl Days {
    /// Works on a journal's calendar.
    pub(super) fn calendar<T>(&self, journal: &str, work: impl FnOnce(&mut Calendar) -> T) -> T {
        work(
            self.calendars
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .entry(journal.to_owned())
                .or_default(),
        )
    }

    /// What is due in a journal. After a takeover its files are looked at again, because the history may be another one.
    pub(super) fn due(&self, journal: &str, dates: &Dates, through: BusinessDate) -> Due {
        self.calendar(journal, |calendar| {
            if calendar.epoch < dates.epoch {
                *calendar = Calendar { epoch: dates.epoch, wanted: calendar.wanted, ..Calendar::default() };
            }
            calendar.due(dates, through)
        })
    }

    /// Asks for a journal's frozen dates through a date.
    pub fn want(&self, group: u32, journal: &str, through: BusinessDate) {
        self.calendar(journal, |calendar| calendar.wanted = calendar.wanted.max(Some((group, through))));
        self.has_work.notify_one();
    }

    /// The journals that somebody waits for, with their groups and dates.
    pub(super) fn wanted(&self) -> Vec<(String, (u32, BusinessDate))> {
        let calendars = self.calendars.lock().unwrap_or_else(PoisonError::into_inner);
        calendars.iter().filter_map(|(name, calendar)| Some((name.clone(), calendar.wanted?))).collect()
    }

    /// If [`Days::frozen`] would wait for nothing but files that are not built yet: the dates before those.
    pub fn before_unbuilt(
        &self,
        journal: &str,
        dates: &Dates,
        through: BusinessDate,
    ) -> Option<Vec<Arc<DaySummary>>> {
        let due @ Due::Compute(_) = self.due(journal, dates, through) else { return None };
        self.calendar(journal, |calendar| {
            let is_sound = calendar.epoch == dates.epoch && !matches!(calendar.differs, Some((_, true)));
            (is_sound && calendar.due(dates, through) == due).then(|| calendar.days.clone())
        })
    }

    /// The dates of a journal up to `through` that are frozen according to `dates`, from its first one on.
    ///
    /// # Errors
    /// DAY_NOT_READY; REPLICAS_DIFFER; why entries cannot be read.
    pub async fn frozen(
        &self,
        (group, journal): (u32, &str),
        dates: &Dates,
        through: BusinessDate,
    ) -> Result<Vec<Arc<DaySummary>>, Refusal> {
        let (deadline, mut changed) = (Instant::now() + READY_TIMEOUT, self.changed.subscribe());
        // A fault from before this request says nothing about it.
        self.calendar(journal, |calendar| calendar.fault = None);
        loop {
            let date = match self.due(journal, dates, through) {
                Due::Compute(date) => date,
                Due::Compare(day) => day.record.date,
                Due::Refuse(date) => {
                    let why = format!("this node computes another hash for {date} than its seal has");
                    return Err(Refusal::new(Reason::ReplicasDiffer, "", why));
                }
                Due::Nothing => {
                    let is_wanted = |day: &&Arc<DaySummary>| {
                        day.record.date <= through && day.record.date < dates.first_open
                    };
                    let take = |calendar: &mut Calendar| {
                        let is_whole =
                            calendar.epoch == dates.epoch && calendar.due(dates, through) == Due::Nothing;
                        is_whole.then(|| calendar.days.iter().take_while(is_wanted).cloned().collect())
                    };
                    return self
                        .calendar(journal, take)
                        .ok_or_else(|| not_ready(journal, through, 0, dates.head));
                }
            };
            if let Some(fault) = self.calendar(journal, |calendar| calendar.fault.clone()) {
                return Err(fault);
            }
            self.want(group, journal, through);
            if timeout_at(deadline, changed.changed()).await.is_err() {
                let (seq, before) = self.calendar(journal, |calendar| {
                    (calendar.progress, calendar.days.last().map_or(0, |day| day.record.cutoff_seq))
                });
                return Err(
                    not_ready(journal, date, seq, dates.head).with("first_seq", (before + 1).to_string())
                );
            }
        }
    }

    /// Reads the file of a date that [`Days::frozen`] has handed out. Call it on a blocking thread.
    ///
    /// # Errors
    /// DAY_NOT_READY: the file is damaged, and the next request has it built again. OVERLOADED.
    pub fn read<T>(
        &self,
        journal: &str,
        day: &DaySummary,
        read: impl FnOnce(&DayFile) -> Result<T, Unread>,
    ) -> Result<T, Refusal> {
        let date = day.record.date;
        let read =
            |file: DayFile| if file.header.summary == *day { read(&file) } else { Err(Unread::Damaged) };
        self.files.open(journal, date).and_then(read).map_err(|unread| match unread {
            Unread::Shortage(error) => Refusal::new(Reason::Overloaded, "", format!("a day file: {error}")),
            Unread::Damaged => {
                tracing::warn!(journal, %date, "a day file is missing or damaged, and is built again");
                self.calendar(journal, |calendar| calendar.distrust(date));
                not_ready(journal, date, day.record.first_seq, day.record.frozen_seq)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use tercet_proto::canonical::DayRecord;

    use super::*;

    fn date(day: u32) -> BusinessDate {
        BusinessDate::from_number(20_260_100 + day).expect("a date")
    }

    fn summary(day: u32, next: u32) -> Arc<DaySummary> {
        let seqs = [1_u64; 3].map(u64::to_le_bytes);
        let bytes = [
            &b"TCD\x01"[..],
            &[0; 32],
            &date(day).number().to_le_bytes(),
            &[0; 120],
            seqs.as_flattened(),
            &[0; 68],
        ];
        Arc::new(DaySummary {
            record: DayRecord::parse(&bytes.concat()).expect("a record"),
            next_date: date(next),
        })
    }

    /// The journal has had the 5th, 6th and 9th; the 12th is open.
    #[test]
    fn a_date_is_handed_out_only_after_it_was_compared_with_its_seal() {
        let all = [summary(5, 6), summary(6, 9), summary(9, 12)];
        for ((known, compared), sealed, differs, through, due) in [
            ((0, 0), None, None, 4, Due::Nothing),
            ((0, 0), None, None, 9, Due::Compute(date(5))),
            ((2, 0), None, None, 8, Due::Nothing),
            ((2, 0), None, None, 9, Due::Compute(date(9))),
            ((3, 0), None, None, 30, Due::Nothing),
            ((2, 0), Some(6), None, 9, Due::Compare(all[0].clone())),
            ((3, 1), Some(6), None, 5, Due::Nothing),
            ((3, 1), Some(6), None, 6, Due::Compare(all[1].clone())),
            ((3, 2), Some(6), None, 9, Due::Nothing),
            ((1, 1), Some(6), Some((6, false)), 6, Due::Compute(date(6))),
            ((1, 1), Some(6), Some((6, true)), 5, Due::Nothing),
            ((1, 1), Some(6), Some((6, true)), 9, Due::Refuse(date(6))),
        ] {
            let (first, first_open, last_sealed) = (date(5), date(12), sealed.map(date));
            let dates = Dates {
                epoch: (None, 0),
                first,
                first_open,
                newest: first_open,
                last_sealed,
                head: 9,
                shown: 9,
                has_sessions: false,
            };
            let differs = differs.map(|(day, is_second)| (date(day), is_second));
            let calendar = Calendar { days: all[..known].to_vec(), compared, differs, ..Calendar::default() };
            assert_eq!(
                calendar.due(&dates, date(through)),
                due,
                "{known}, {compared}, {sealed:?}, {through}"
            );
        }
    }
}
