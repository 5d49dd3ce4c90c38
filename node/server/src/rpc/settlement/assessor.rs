//! Finds the blocking risks of a PREPARED or a FINAL for the leader of a production journal.
//!
//! A large session may take longer than one attempt of the append. So the work goes on by itself, and the next attempt waits for it.
//!
//! Invariant: a result is used only by the attempts that wait for it, or by one that comes right after it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt;
use tercet_clearing::{Context, settle};
use tercet_ledger::doubts::Finding;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::{Local, off_the_workers};
use crate::node::Node;
use crate::requests::Caller;
use crate::requests::asker::Asker;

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

struct Assessor {
    node: Weak<Node>,
    jobs: Mutex<Vec<Arc<Job>>>,
}

/// Completes a node, so that its replica can have settlements assessed.
pub(crate) fn with_assessor(node: Node) -> Arc<Node> {
    let node = Arc::new(node);
    let assessor = Arc::new(Assessor { node: Arc::downgrade(&node), jobs: Mutex::default() });
    node.assess_with(Box::new(move |journal, entries| assessor.clone().assess(journal, entries).boxed()));
    node
}

impl Assessor {
    fn jobs(&self) -> MutexGuard<'_, Vec<Arc<Job>>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn forget(&self, job: &Arc<Job>) {
        self.jobs().retain(|other| !Arc::ptr_eq(other, job));
    }

    async fn assess(self: Arc<Self>, journal: String, entries: Vec<v1::Entry>) -> Assessed {
        let job = self.find_or_start(journal, entries);
        let mut result = job.result.subscribe();
        drop(timeout(PATIENCE, result.wait_for(Option::is_some)).await);
        let why = "the leader is still assessing this settlement; nothing was proposed, try again";
        let assessed = result.borrow().clone().ok_or_else(|| Refusal::new(Reason::Overloaded, "", why))?;
        self.forget(&job);
        assessed
    }

    fn find_or_start(self: &Arc<Self>, journal: String, entries: Vec<v1::Entry>) -> Arc<Job> {
        let mut jobs = self.jobs();
        if let Some(job) = jobs.iter().find(|job| job.journal == journal && job.entries == entries) {
            return job.clone();
        }
        let job = Arc::new(Job { journal, entries, result: watch::Sender::new(None) });
        jobs.push(job.clone());
        tokio::spawn(self.clone().work(job.clone()));
        job
    }

    async fn work(self: Arc<Self>, job: Arc<Job>) {
        if let Some(node) = self.node.upgrade() {
            let assessed = job.clone();
            let assessing = async move {
                let asker = Asker { caller: Caller::default(), connection: None };
                let local = Local { node: &node, asker };
                let context = Context { journals: &local, host: &local };
                settle::assess_stages(context, &assessed.journal, &assessed.entries).await
            };
            job.result.send_replace(Some(off_the_workers(&ASSESSMENTS, assessing.boxed()).await));
        }
        sleep(PATIENCE).await;
        self.forget(&job);
    }
}
