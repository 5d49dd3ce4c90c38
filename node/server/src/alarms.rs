//! The alarms of clearing: a cap that is nearly used, an old unsettled session, a stopped delivery, and what a calendar says is overdue.
//!
//! Invariants: a scrape or a status reads only what the last survey has left, however many accounts there are; alarms change nothing, and
//! a faulty calendar stops no node; ages follow the clock between two surveys.

mod delivery;
mod readings;
mod survey;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tercet_calendar::Calendar;
use tercet_proto::v1;
use tokio::sync::watch;

use self::readings::{Readings, Surveyed};
use self::survey::Survey;
use crate::metrics::Metrics;
use crate::replica::Replica;

/// Between two surveys lies this many times what the last one took, within these bounds.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A status has at most so many alarms.
const ALARMS_MAX: usize = 100;

/// What the last survey has found.
#[derive(Default)]
pub(crate) struct Alarms(Mutex<Arc<Surveyed>>);

impl Alarms {
    fn readings(&self, replica: &Replica, reads: impl Fn(&str) -> bool) -> Readings {
        let surveyed = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Readings::of(&surveyed, (replica.params.clock)() / 1_000_000, reads)
    }

    /// The alarms that are raised now, of the calendar and of the journals that a caller `sees`. They name accounts only of the
    /// journals that the caller `reads`.
    pub(crate) fn raised(
        &self,
        replica: &Replica,
        sees: impl Fn(&str) -> bool,
        reads: impl Fn(&str) -> bool,
    ) -> Vec<v1::ClearingAlarm> {
        let alarms = self.readings(replica, reads).alarms.into_iter();
        alarms.filter(|alarm| alarm.journal.is_empty() || sees(&alarm.journal)).take(ALARMS_MAX).collect()
    }

    pub(crate) fn set_gauges(&self, replica: &Replica, metrics: &Metrics, sees: impl Fn(&str) -> bool) {
        for (journal, what, value) in self.readings(replica, |_| false).gauges {
            match journal {
                Some(journal) if !sees(&journal) => {}
                Some(journal) => metrics.journal.with_label_values(&[&*journal, what]).set(value),
                None => metrics.calendar.with_label_values(&[what]).set(value),
            }
        }
    }

    /// Surveys the journals, and reads the calendar anew, until the node stops.
    pub(crate) async fn keep(
        self: Arc<Self>,
        replica: Arc<Replica>,
        calendar: Option<PathBuf>,
        mut stopping: watch::Receiver<bool>,
    ) {
        let mut survey = Survey::new(stopping.clone());
        loop {
            let (replica, path, begun) = (replica.clone(), calendar.clone(), Instant::now());
            let round = tokio::task::spawn_blocking(move || {
                let calendar = path.map(|path| Calendar::read(&path).map_err(|error| error.to_string()));
                let surveyed = survey.round(&replica, calendar);
                (survey, surveyed)
            });
            let Ok((next, surveyed)) = round.await else { return };
            (survey, *self.0.lock().unwrap_or_else(PoisonError::into_inner)) = (next, Arc::new(surveyed));
            let pause = (begun.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            if tokio::time::timeout(pause, stopping.wait_for(|stop| *stop)).await.is_ok() {
                return;
            }
        }
    }
}
