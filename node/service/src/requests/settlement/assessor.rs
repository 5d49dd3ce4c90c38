//! Finds the blocking risks of a PREPARED or a FINAL for the leader of a production journal.
//!
//! A large session may take longer than one attempt of the append. So the work goes on by itself, and the next attempt waits for it.
//!
//! Invariant: a result is used only by the attempts that wait for it, or by one that comes right after it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use tercet_ledger::doubts::Finding;
use tercet_program::clock::Clock;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_settlement::context::Reads;
use tercet_settlement::planning::assess::assess_stages;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::Silent;
use super::off_the_workers;
use super::reads::OwnReads;
use crate::raft::runtime::{self, watch};
use crate::replica::Replica;
use crate::requests::asker::Asker;
use crate::requests::{Caller, ForwardBundle};

/// How long one attempt waits for the result, and how long a result waits for the next attempt.
const PATIENCE: Duration = Duration::from_secs(3);

/// Assessments have turns of their own, so that readers' plans cannot hold up a settlement.
static ASSESSMENTS: Semaphore = Semaphore::const_new(2);

type Assessed = Result<Vec<Finding>, Refusal>;

struct Job {
    journal: String,
    entries: Vec<v1::Entry>,
    result: watch::Sender<Option<Assessed>>,
}

type Jobs = Mutex<Vec<Arc<Job>>>;

pub(crate) struct Assessor {
    reads: Arc<dyn Reads>,
    clock: Clock,
    jobs: Arc<Jobs>,
}

fn lock(jobs: &Jobs) -> MutexGuard<'_, Vec<Arc<Job>>> {
    jobs.lock().unwrap_or_else(PoisonError::into_inner)
}

fn forget(jobs: &Jobs, job: &Arc<Job>) {
    lock(jobs).retain(|other| !Arc::ptr_eq(other, job));
}

impl Assessor {
    pub(crate) fn new<W: ForwardBundle + 'static>(replica: Arc<Replica>, way: Arc<W>, clock: Clock) -> Self {
        let asker = Asker { caller: Caller::default(), connection: None };
        Self { reads: Arc::new(OwnReads { replica, way, asker }), clock, jobs: Arc::default() }
    }

    pub(crate) async fn assess(&self, journal: &str, entries: Vec<v1::Entry>) -> Assessed {
        let job = self.find_or_start(journal, entries);
        let mut result = job.result.subscribe();
        drop(timeout(PATIENCE, result.wait_for(Option::is_some)).await);
        let why = "the leader is still assessing this settlement; nothing was proposed, try again";
        let assessed = result.borrow().clone().ok_or_else(|| Refusal::new(Reason::Overloaded, "", why))?;
        forget(&self.jobs, &job);
        assessed
    }

    fn find_or_start(&self, journal: &str, entries: Vec<v1::Entry>) -> Arc<Job> {
        let mut jobs = lock(&self.jobs);
        if let Some(job) = jobs.iter().find(|job| job.journal == journal && job.entries == entries) {
            return job.clone();
        }
        let job = Arc::new(Job { journal: journal.to_owned(), entries, result: watch::Sender::new(None) });
        jobs.push(job.clone());
        runtime::spawn(work(self.reads.clone(), Silent(self.clock.clone()), job.clone(), self.jobs.clone()));
        job
    }
}

/// Lets go of `reads`, and so of the replica, as soon as the result is there.
async fn work(reads: Arc<dyn Reads>, host: Silent, job: Arc<Job>, jobs: Arc<Jobs>) {
    let assessed = job.clone();
    let assessing = async move { assess_stages(&*reads, &host, &assessed.journal, &assessed.entries).await };
    job.result.send_replace(Some(off_the_workers(&ASSESSMENTS, assessing.boxed()).await));
    sleep(PATIENCE).await;
    forget(&jobs, &job);
}
