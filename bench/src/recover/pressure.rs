//! Runs a load for as long as other work takes, and reports its results.
//!
//! Invariants: keys are unique among all loads of a run; a load ends with the work that it accompanies, and requests that are then
//! in flight are given up. They may have been carried out, so ask the nodes for the exact size of the ledger.

use std::cell::Cell;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use tercet_proto::client::Client;

use super::cluster::{Cluster, Point};
use super::disk::segments;
use crate::figures::ratio;
use crate::guard::failures;
use crate::load::{Case, Outcome, Pace, Recorder, recorder, run as run_load};
use crate::progress;
use crate::work::WorkArgs;

/// Longer than any measurement.
const ENDLESS: Duration = Duration::from_secs(86_400);
/// A load without an answer for this long counts as stalled.
const STALLED: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
/// How often the nodes' memory and logs are looked at.
const SAMPLE: Duration = Duration::from_millis(250);

/// How a ledger is filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Appends {
    Batches,
    /// One client with one entry a request, so that each entry is a proposal and a write of its own.
    Lone,
}

/// The nodes while a ledger was filled up to a size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Filling {
    /// From half of that size on, or from the beginning of this load.
    pub(crate) entries_per_second: f64,
    /// The most memory that a node had.
    pub(crate) resident_bytes: u64,
    /// The most segment files that a node had.
    pub(crate) segments: u64,
}

impl Filling {
    fn look(&mut self, cluster: &Cluster) -> Result<()> {
        for node in cluster.running() {
            self.resident_bytes = self.resident_bytes.max(cluster.usage(&node)?.resident_bytes);
            self.segments = self.segments.max(segments(&cluster.data_dir(&node))?);
        }
        Ok(())
    }
}

/// The loads of a run.
pub(super) struct Loads<'a> {
    work: &'a WorkArgs,
    /// Clients with one entry per request.
    singles: usize,
    /// Clients with batches.
    batch_clients: usize,
    /// Entries of a batch.
    batch: usize,
    made: Cell<usize>,
}

impl<'a> Loads<'a> {
    /// Creates the loads; none has run yet.
    pub(super) fn new(work: &'a WorkArgs, singles: usize, batch_clients: usize, batch: usize) -> Self {
        Self { work, singles, batch_clients, batch, made: Cell::new(0) }
    }

    /// The next case with one entry per request.
    pub(super) fn singles(&self) -> Case {
        self.case(self.singles, 1)
    }

    /// The next case of batches.
    pub(super) fn batches(&self) -> Case {
        self.case(self.batch_clients, self.batch)
    }

    /// The next case that fills a ledger.
    pub(super) fn of(&self, appends: Appends) -> Case {
        match appends {
            Appends::Batches => self.batches(),
            Appends::Lone => self.case(1, 1),
        }
    }

    fn case(&self, clients: usize, entries: usize) -> Case {
        let number = self.made.replace(self.made.get() + 1);
        self.work.case(number, Pace::Closed { clients }, entries)
    }
}

/// Runs the load for as long as `work` takes. Its window has no end, and begins after the warm-up.
pub(super) async fn beside<T, F>(
    channels: &[Client],
    mut case: Case,
    recorder: &Arc<Recorder>,
    work: F,
) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    case.measured = ENDLESS;
    tokio::select! {
        done = run_load(&case, channels, recorder) => {
            done?;
            bail!("the load has ended by itself")
        }
        done = work => done,
    }
}

/// Appends until the ledger holds at least `goal` entries; returns its size then, and the figures of the load if any was needed.
pub(super) async fn fill(
    cluster: &mut Cluster,
    loads: &Loads<'_>,
    appends: Appends,
    goal: u64,
) -> Result<(Point, Option<Filling>)> {
    let (_, before) = cluster.settled().await?;
    if before.entries >= goal {
        return Ok((before, None));
    }
    let recorder = recorder()?;
    let bar = progress_bar(&format!("filling up to {goal} entries"), goal);
    let filling = async {
        let (mut seen, mut seen_at) = (0, Instant::now());
        let (mut filling, mut looked_at) = (Filling::default(), Instant::now());
        let (mut uncounted, mut counted_from) = (0, Instant::now());
        loop {
            let appended = recorder.entries_so_far();
            bar.set_position(before.entries + appended);
            if before.entries + appended >= goal {
                filling.entries_per_second =
                    ratio(appended - uncounted, counted_from.elapsed().as_secs_f64());
                filling.look(cluster)?;
                return anyhow::Ok(filling);
            }
            if before.entries + appended < goal / 2 {
                (uncounted, counted_from) = (appended, Instant::now());
            }
            if looked_at.elapsed() >= SAMPLE {
                filling.look(cluster)?;
                looked_at = Instant::now();
            }
            if appended > seen {
                (seen, seen_at) = (appended, Instant::now());
            }
            if seen_at.elapsed() > STALLED {
                bail!("nothing was appended for {STALLED:?}: {:?}", recorder.outcome().first_error);
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let filling = beside(cluster.channels(), loads.of(appends), &recorder, filling).await?;
    bar.finish_and_clear();
    answered(&recorder.outcome())?;
    Ok((cluster.settled().await?.1, Some(filling)))
}

/// An error if a request was not answered.
pub(super) fn answered(outcome: &Outcome) -> Result<()> {
    failures::ensure_none("the load", outcome.failed, outcome.first_error.as_deref())
}

/// A progress bar on a terminal; hidden elsewhere.
pub(super) fn progress_bar(what: &str, length: u64) -> ProgressBar {
    let bar = progress::bar(length, "{msg:40} [{wide_bar}] {human_pos}/{human_len} {elapsed}");
    bar.set_message(what.to_owned());
    bar
}
