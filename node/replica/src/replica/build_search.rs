//! Keeps the search indexes of the searched journals up to date, in the background.
//!
//! Invariants: nothing is stored before the directory has its `TOPOLOGY`, or on a disk that is short of space; a failure only makes searches slower.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tercet_storage::folder::Folder;
use tokio::time::{Instant, sleep};

use super::background::Background;
use super::days::Dates;
use super::search::{Builder, CHUNK_ENTRIES, Entries, Progress};
use super::{Replica, pace};

/// The pause when all indexes are up to date.
const IDLE_PAUSE: Duration = Duration::from_millis(200);
/// How often work that has failed is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

struct Work {
    replica: Arc<Replica>,
    folder: Arc<dyn Folder>,
    /// The groups whose journals were checked for the files of an earlier process.
    checked_groups: BTreeSet<u32>,
    builders: BTreeMap<String, Builder>,
    /// The journals that have not had their turn in this round, and whether an earlier one had work.
    waiting: Vec<String>,
    has_worked: bool,
    failed: BTreeSet<String>,
    retried_at: Instant,
}

/// Never completes.
pub(super) async fn run(replica: Arc<Replica>) {
    let Some(folder) = replica.search.folder().cloned() else { return std::future::pending().await };
    let work = Background::new(Work {
        replica,
        folder,
        checked_groups: BTreeSet::new(),
        builders: BTreeMap::new(),
        waiting: Vec::new(),
        has_worked: false,
        failed: BTreeSet::new(),
        retried_at: Instant::now(),
    });
    loop {
        sleep(work.step(Work::step).await).await;
    }
}

impl Work {
    /// Does one step for the next journal that has work. Returns the pause before the next call.
    fn step(&mut self) -> Duration {
        if self.waiting.is_empty() {
            self.begin_round();
        }
        while let Some(journal) = self.waiting.pop() {
            match self.advance(&journal) {
                Ok(None) => {}
                Ok(Some(pause)) => {
                    self.has_worked = true;
                    return pause;
                }
                Err(error) => {
                    tracing::warn!(journal, %error, "the search index cannot be written now, so searches may be slow");
                    self.failed.insert(journal);
                }
            }
        }
        if self.has_worked { Duration::ZERO } else { IDLE_PAUSE }
    }

    fn dir_of(&self, journal: &str) -> String {
        format!("{}/index", self.replica.days.files.folder_of(journal).unwrap_or_default())
    }

    fn begin_round(&mut self) {
        self.has_worked = false;
        let mut wanted = self.replica.search.wanted();
        if !self.replica.topology.is_stored() {
            return;
        }
        self.find_stored();
        let unwanted: Vec<_> =
            self.builders.extract_if(.., |journal, _| wanted.binary_search(journal).is_err()).collect();
        for (journal, _) in unwanted {
            if let Err(error) = self.folder.remove(&self.dir_of(&journal)) {
                tracing::warn!(journal, %error, "a search index that nobody uses cannot be removed");
            }
        }
        if self.retried_at.elapsed() >= RETRY_INTERVAL {
            self.retried_at = Instant::now();
            self.failed.clear();
            self.builders.values_mut().for_each(Builder::retry);
        }
        wanted.retain(|journal| !self.failed.contains(journal));
        self.waiting = wanted;
    }

    /// A journal that was indexed before the start stays indexed.
    fn find_stored(&mut self) {
        for group in self.replica.groups.running() {
            if !group.is_recovered() || !self.checked_groups.insert(group.id()) {
                continue;
            }
            let large: Vec<Arc<str>> = {
                let ledger = group.state().ledger();
                let large = ledger.journals(None).filter(|journal| journal.head().seq + 1 >= CHUNK_ENTRIES);
                large.map(|journal| journal.name().clone()).collect()
            };
            for journal in large {
                if self.folder.list(&self.dir_of(&journal)).is_ok_and(|files| !files.is_empty()) {
                    self.replica.search.want(&journal);
                }
            }
        }
    }

    /// None: there was nothing to do.
    fn advance(&mut self, journal: &str) -> io::Result<Option<Duration>> {
        let replica = &self.replica;
        let Some(group) = replica.group_or_zero(journal) else { return Ok(None) };
        let Some(dates) = Dates::of(&group, journal).ok().filter(|dates| dates.head + 1 >= CHUNK_ENTRIES)
        else {
            return Ok(None);
        };
        let index = replica.search.of(journal, &dates);
        if self.builders.get(journal).is_none_or(|builder| !Arc::ptr_eq(&builder.index, &index)) {
            self.builders
                .insert(journal.to_owned(), Builder::new(index, self.folder.clone(), self.dir_of(journal)));
        }
        let Some(builder) = self.builders.get_mut(journal) else { return Ok(None) };
        let (step, old_date) = (pace::Step::begin(&group), builder.date_before_cutoffs(2));
        let has_room = replica.room().why_not(replica.log()).is_none();
        let progress = builder.step(&Entries { group: &group, journal, head: dates.head }, has_room)?;
        // A search does without the day files of the last dates only. The others must be ready when this node becomes the leader.
        if let Some(date) = builder.date_before_cutoffs(2).filter(|date| Some(*date) != old_date) {
            replica.days.want(group.id(), journal, date);
        }
        Ok(match progress {
            Progress::Nothing => None,
            Progress::Followed => Some(Duration::ZERO),
            Progress::CaughtUp => Some(step.end(&group)),
        })
    }
}
