//! Builds day files in the background, one at a time: when a reader asks for a date, and when it is sealed.
//!
//! Invariants: only entries that are placed go into a file; a file from an earlier run is used only if it follows the date before and ends
//! in this node's chain; building yields to appends as `pace` says.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tercet_proto::canonical::{BusinessDate, CreationRecord, DayRecord, DayRow};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::time::{Instant, sleep, timeout_at};

use super::Replica;
use super::cursor::{Cursor, chain_hash, internal};
use super::days::{Calendar, Dates, Days, Due};
use super::pace;
use crate::ledger::{DayBuilder, DaySummary};
use crate::raft::group::Group;
use crate::raft::runtime::run_blocking;

/// How often the level and new seals are looked for.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The entries that are read at once, in about 50 ms.
const STEP_ENTRIES: u64 = 16_384;
/// How long a date waits until the entry that froze it is placed.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run(replica: Arc<Replica>) {
    let mut seals_seen = BTreeMap::new();
    let mut next_look = Instant::now();
    loop {
        // A look visits all journals, so one for each seal would be quadratic in their number.
        if next_look <= Instant::now() {
            for group in replica.groups.running() {
                look_after(&replica, &group, seals_seen.entry(group.id()).or_default());
            }
            next_look = Instant::now() + LOOK_INTERVAL;
        }
        let wanted = replica.days.wanted();
        if wanted.is_empty() {
            drop(timeout_at(next_look, replica.days.has_work.notified()).await);
        }
        // Journals take turns, date by date.
        for (journal, (group, through)) in wanted {
            let ended = match advance(&replica, group, &journal, through).await {
                Ok(true) => None,
                Ok(false) => Some(None),
                // A damaged file of the date before is built first.
                Err(refusal) if refusal.reason == Reason::DayNotReady => None,
                Err(refusal) => Some(Some(refusal)),
            };
            if let Some(fault) = ended {
                replica.days.calendar(&journal, |calendar| calendar.end_work(through, fault));
            }
            replica.days.changed.send_replace(());
            tokio::task::yield_now().await;
        }
    }
}

/// Has a group's new seals compared.
fn look_after(replica: &Replica, group: &Group, seals_seen: &mut u64) {
    let ledger = group.state().ledger();
    if std::mem::replace(seals_seen, ledger.seals_applied()) != *seals_seen {
        let sealed = ledger
            .journals(None)
            .filter_map(|journal| Some((journal.name().clone(), journal.last_sealed()?)));
        let sealed: Vec<_> = sealed.collect();
        let era = (ledger.reborn_at(), ledger.epoch());
        drop(ledger);
        for (journal, date) in sealed {
            if !replica.days.calendar(&journal, |calendar| calendar.is_compared_through(date, era)) {
                replica.days.want(group.id(), &journal, date);
            }
        }
    }
}

/// One journal of this node.
#[derive(Clone)]
struct Work {
    days: Arc<Days>,
    group: Arc<Group>,
    journal: Arc<str>,
}

/// Does the next thing that is due. False: nothing was.
async fn advance(
    replica: &Replica,
    group: u32,
    journal: &str,
    through: BusinessDate,
) -> Result<bool, Refusal> {
    let work = Work { days: replica.days.clone(), group: replica.group(group)?, journal: journal.into() };
    let dates = work.blocking(Work::dates).await?;
    match replica.days.due(journal, &dates, through) {
        Due::Nothing | Due::Refuse(_) => return Ok(false),
        Due::Compare(day) => work.compare(replica, day).await?,
        Due::Compute(date) => {
            let known =
                |calendar: &mut Calendar| (calendar.days.last().cloned(), calendar.distrusted == Some(date));
            let (previous, is_distrusted) = replica.days.calendar(journal, known);
            let before = previous.clone();
            let loaded = if is_distrusted {
                None
            } else {
                work.blocking(move |work| work.load(before.as_deref(), date)).await?
            };
            let day = match loaded {
                Some(day) => day,
                None => work.build(replica, previous.clone()).await?,
            };
            replica.days.calendar(journal, |calendar| {
                // A reader may have found an earlier file damaged meanwhile.
                if calendar.days.last() == previous.as_ref() {
                    calendar.distrusted.take_if(|_| is_distrusted);
                    calendar.days.push(Arc::new(day));
                }
            });
        }
    }
    Ok(true)
}

impl Work {
    async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Self) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let work = self.clone();
        run_blocking(move || job(&work)).await.map_err(internal)?
    }

    fn dates(&self) -> Result<Dates, Refusal> {
        Dates::of(&self.group, &self.journal)
    }

    fn creation(&self) -> Result<CreationRecord, Refusal> {
        let creation =
            self.group.state().ledger().journal(&self.journal).map(|journal| journal.creation().clone());
        creation.ok_or_else(|| internal("the journal is gone"))
    }

    /// A date whose hash is not its seal's is built once more. If it differs again, this node does not answer for it.
    async fn compare(&self, replica: &Replica, day: Arc<DaySummary>) -> Result<(), Refusal> {
        let date = day.record.date;
        let seal = self.blocking(move |work| {
            work.group.state().ledger().seal(&work.journal, date).map_err(Refusal::from)
        });
        let is_equal = seal.await?.is_none_or(|seal| seal.day_hash == day.record.hash());
        let differs_twice = self.days.calendar(&self.journal, |calendar| {
            if calendar.days.get(calendar.compared) != Some(&day) {
                return false;
            }
            if is_equal {
                calendar.compared += 1;
                return false;
            }
            let is_second = calendar.differs == Some((date, false));
            calendar.differs = Some((date, is_second));
            calendar.distrust(date);
            is_second
        });
        if differs_twice {
            let what = format!(
                "this node computes another hash for {date} of journal {} than its seal has, and refuses reads of that date and later ones: run `tercet verify`",
                self.journal
            );
            replica.event(self.group.id(), "day", what);
        }
        Ok(())
    }

    /// The date as an earlier run has stored it. None: it has to be built.
    fn load(&self, previous: Option<&DaySummary>, date: BusinessDate) -> Result<Option<DaySummary>, Refusal> {
        let Ok(file) = self.days.files.open(&self.journal, date) else { return Ok(None) };
        let builder = DayBuilder::new(&self.creation()?, previous);
        let (found, due) = (&file.header.summary.record, builder.record());
        let follows = (found.journal_hash, found.date, found.previous_day_hash)
            == (due.journal_hash, due.date, due.previous_day_hash);
        let is_ours = follows && found.frozen_seq <= self.dates()?.head && self.ends_in_chain(found)?;
        Ok(is_ours.then_some(file.header.summary))
    }

    /// While the date's last entry is damaged here, its seal vouches for it. Otherwise one old unit would hold up every later date.
    fn ends_in_chain(&self, day: &DayRecord) -> Result<bool, Refusal> {
        match chain_hash(&self.group, &self.journal, day.frozen_seq) {
            Err(refusal) if refusal.reason == Reason::Recovering => {
                let seal = self.group.state().ledger().seal(&self.journal, day.date).ok().flatten();
                seal.filter(|seal| seal.day_hash == day.hash()).map(|_| true).ok_or(refusal)
            }
            found => Ok(found? == day.chain_after),
        }
    }

    async fn build(
        &self,
        replica: &Replica,
        previous: Option<Arc<DaySummary>>,
    ) -> Result<DaySummary, Refusal> {
        let mut builder = self.blocking(move |work| work.begin(previous.as_deref())).await?;
        while let Some(next) = builder.next_seq() {
            self.days.calendar(&self.journal, |calendar| calendar.progress = next);
            let last = self.shown_from(next).await?.min(next + STEP_ENTRIES - 1);
            let step = move |work: &Self| {
                let step = pace::Step::begin(&work.group);
                Cursor::new(&work.group, &work.journal).each(next..=last, |stored| {
                    builder.take(stored);
                    builder.next_seq().is_some()
                })?;
                Ok((builder, step.end(&work.group)))
            };
            let pause;
            (builder, pause) = self.blocking(step).await?;
            if !pause.is_zero() && builder.next_seq().is_some() {
                sleep(pause).await;
            }
        }
        let has_room = replica.room().ensure(replica.log()).is_ok();
        self.blocking(move |work| work.finish(builder, has_room)).await
    }

    fn begin(&self, previous: Option<&DaySummary>) -> Result<DayBuilder, Refusal> {
        let mut builder = DayBuilder::new(&self.creation()?, previous);
        if let Some(previous) = previous {
            self.days.read(&self.journal, previous, |file| {
                for page in &file.header.pages {
                    file.rows(page)?.into_iter().for_each(|row| builder.carry_over(row));
                }
                Ok(())
            })?;
        }
        Ok(builder)
    }

    /// The newest entry that may be shown, once that is `seq` or a later one.
    async fn shown_from(&self, seq: u64) -> Result<u64, Refusal> {
        let head = self.blocking(Self::dates).await?.head;
        if head >= seq {
            return Ok(head);
        }
        let mark = self.blocking(move |work| {
            work.group.state().ledger().locate(&work.journal, seq).map_err(Refusal::from)
        });
        let mark = mark.await?.ok_or_else(|| internal("the journal ends before its date is frozen"))?;
        self.group
            .wait_placed(
                self.group.classes_of(&self.journal).at(mark.log_index),
                mark.log_index,
                PLACEMENT_TIMEOUT,
            )
            .await?;
        Ok(mark.last_seq())
    }

    fn finish(&self, builder: DayBuilder, has_room: bool) -> Result<DaySummary, Refusal> {
        let record = builder.record();
        let chain = |seq| {
            if seq == 0 { Ok(record.journal_hash) } else { chain_hash(&self.group, &self.journal, seq) }
        };
        let chain = [chain(record.first_seq - 1)?, chain(record.frozen_seq)?];
        // Today's participant is that of every date: a POSITION account is declared before its first posting, and never changes hands.
        let name = |rows: &mut [DayRow]| {
            if let Some(journal) = self.group.state().ledger().journal(&self.journal) {
                rows.iter_mut()
                    .for_each(|row| journal.position_holder(&row.account).clone_into(&mut row.participant));
            }
        };
        let (day, file) = builder.finish(chain, name);
        self.days.files.store(&self.journal, day.record.date, file, has_room);
        Ok(day)
    }
}
