//! Lets a group that is far behind, or has no index, copy another node's files instead of applying its whole history.
//!
//! ```text
//! advised: takes no entries --.                                     .--> group stops --> READY --> installed --> group starts
//!                             +--> offer --> files into incoming/ --+
//! no index: quarantined ------'      '--------------'---------------'--> given up: the group replays
//! ```
//!
//! | file | purpose |
//! |---|---|
//! | `policy` | the decisions |
//! | `offers`, `export` | the giving side: answers the other nodes; makes an offer's files |
//! | `checkpoints` | the same offers for a backup |
//! | `manifest`, `rows` | what an offer lists; the file of the index's rows |
//! | `attempt`, `progress` | one attempt and its files; what status shows of it |
//! | `gather`, `fetch`, `reuse` | gets an offer; its files; units of a former directory |
//! | `install` | everything after `READY` |
//!
//! Invariants: a copy is only a shortcut, so whatever fails, the group can replay; nothing but `incoming/` changes before `READY`;
//! `READY` is written and worked off under the lock of the node's epoch, so no pledge, fence or new epoch falls in between. Locks are
//! taken in this order: `incoming`, the epoch's, the group's start.

mod attempt;
mod checkpoints;
mod export;
mod fetch;
mod gather;
mod install;
mod manifest;
mod offers;
mod policy;
mod progress;
mod reuse;
mod rows;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tercet_datadir::incoming::{READY, is_ready};

use tercet_proto::topology::Agreed;
use tercet_storage::SegmentLog;
use tercet_storage::cipher::Key;
use tokio::sync::{RwLock, Semaphore};
use tokio::time::{Instant, sleep};

use self::attempt::{Attempt, Record};
pub use self::checkpoints::read_checkpoint;
use self::gather::{GivenUp, STALL_TIMEOUT, Wanted, gather};
pub use self::install::{CopyError, finish};
use self::manifest::Manifest;
use self::offers::Offers;
pub use self::offers::{fetch_file, offer};
pub use self::progress::Progress;
use self::progress::Stage;
use self::reuse::Reuse;
use super::Replica;
use super::groups::{Quarantine, Standing};
use crate::blocking::wait_for;
use crate::keys::lost_tables;
use crate::ledger::{Cluster, Ledger, Operations};
use crate::raft::copy_advice::copy_below;
use crate::raft::group::Group;
use crate::raft::runtime::run_blocking;

/// How often offers and files that nobody needs are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before a step is tried again, or a condition is looked at again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a copy waits for a group 0 that no leader talks to. The node may be no member of it yet.
const UNLED_TIMEOUT: Duration = Duration::from_secs(5);

/// The copies that a node takes and gives.
pub(super) struct Copies {
    groups: Mutex<BTreeMap<u32, Record>>,
    /// Each attempt holds it for reading. Whoever sweeps `incoming/` needs it alone.
    incoming: Arc<RwLock<()>>,
    lanes: Semaphore,
    reuse: OnceLock<Arc<Reuse>>,
    offers: Offers,
}

impl Default for Copies {
    fn default() -> Self {
        Self {
            groups: Mutex::default(),
            incoming: Arc::default(),
            lanes: Semaphore::new(policy::LANES as usize),
            reuse: OnceLock::new(),
            offers: Offers::default(),
        }
    }
}

impl Copies {
    fn of<T>(&self, group: u32, look: impl FnOnce(&mut Record) -> T) -> T {
        look(self.groups.lock().unwrap_or_else(PoisonError::into_inner).entry(group).or_default())
    }

    /// Until when a group replays, because its last attempt has failed.
    fn replays_until(&self, group: u32) -> Option<Instant> {
        self.of(group, |record| record.not_before).filter(|until| *until > Instant::now())
    }
}

impl Replica {
    /// How far a group's copy is. None: the group does not copy.
    #[must_use]
    pub fn copy_progress(&self, group: u32) -> Option<Progress> {
        self.copies.of(group, |record| record.progress.clone())
    }

    /// Lets copies take units from a former data directory with this key. `data_dir` is this node's. Call it before [`Replica::upkeep`].
    pub fn reuse_units(&self, former: &Path, key: Option<&Key>, data_dir: &Path) {
        let links_into = (key.is_none() && self.log().key().is_none()).then_some(data_dir);
        self.copies.reuse.get_or_init(|| Arc::new(Reuse::new(former, key, links_into)));
    }
}

/// Frees the files of offers and copies that have ended, until the future is dropped.
pub(super) async fn tidy(replica: Arc<Replica>) {
    let Some(archive) = replica.log().archive() else { return std::future::pending().await };
    loop {
        offers::expire(&replica).await;
        let (this, folder) = (replica.clone(), archive.folder().clone());
        // A panic there has been logged.
        drop(run_blocking(move || attempt::sweep(&this, &*folder)).await);
        sleep(SWEEP_INTERVAL).await;
    }
}

/// A copy whose files have all arrived.
pub(super) struct Arrived {
    attempt: Attempt,
    manifest: Manifest,
    wanted: Wanted,
}

/// Waits until a running group is advised to copy, and has fetched the files. Drop it when the group stops.
pub(super) async fn fetch_when_advised(replica: &Arc<Replica>, running: &Group) -> Box<Arrived> {
    loop {
        let applied_min = running.until_copy_advised().await;
        let wanted =
            Wanted { applied_min, applied: Some(*running.state().applied().borrow()), wait: Duration::ZERO };
        match Box::pin(fetch_all(replica, running.id(), wanted)).await {
            Some(arrived) => return Box::new(arrived),
            None => replay(replica, running),
        }
    }
}

/// Lets a group take entries again.
fn replay(replica: &Replica, running: &Group) {
    running.take_entries(
        replica.copies.replays_until(running.id()).unwrap_or_else(|| Instant::now() + STALL_TIMEOUT),
    );
}

/// Whether a start from `applied` would replay so much of the group's own archive that a copy is better.
pub(super) fn is_replay_long(log: &SegmentLog, group: u32, applied: Option<u64>) -> bool {
    log.archive().is_some_and(|archive| applied.unwrap_or(0) < copy_below(archive, group))
}

/// What a quarantined group with this state wants of a copy. None: it replays now.
pub(super) fn wanted(replica: &Replica, group: u32, ledger: &Ledger) -> Option<Wanted> {
    let applied = ledger.applied().map(|(_, index)| index);
    let from = applied.filter(|_| lost_tables(&replica.params.index, group).is_none());
    let may_try = replica.topology.nodes.len() > 1 && replica.copies.replays_until(group).is_none();
    let archive =
        replica.log().archive().filter(|_| may_try && is_replay_long(replica.log(), group, from))?;
    let wait = policy::offer_wait(archive.payload_bytes(group, from.unwrap_or(0)..u64::MAX));
    Some(Wanted { applied_min: copy_below(archive, group), applied, wait })
}

/// Copies a quarantined group, and starts it. If it is still quarantined afterwards, its state has to be read again.
pub(super) async fn instead_of_replay(replica: &Arc<Replica>, group: u32, wanted: Wanted) {
    let Some(mut standing) = replica.groups.follow(group) else { return };
    replica.groups.replace_quarantined(group, quarantined());
    let arrived = tokio::select! {
        biased;
        _ = standing.wait_for(|standing| !matches!(standing, Standing::Quarantined(_))) => None,
        arrived = Box::pin(fetch_all(replica, group, wanted)) => arrived,
    };
    if let Some(arrived) = arrived {
        install(Box::new(arrived)).await;
    }
}

fn quarantined() -> Standing {
    let (lost, waits_for) = ("its index".to_owned(), "a copy of another node's files".to_owned());
    Standing::Quarantined(Quarantine { lost, restored: 0, waits_for })
}

/// Makes one attempt to get all files. None: the group replays.
async fn fetch_all(replica: &Arc<Replica>, group: u32, wanted: Wanted) -> Option<Arrived> {
    let archive = replica.log().archive().filter(|_| replica.copies.replays_until(group).is_none())?;
    let attempt = Attempt::begin(replica, archive, group).await;
    let why = match gather(&attempt, wanted).await {
        Ok(manifest) if until_archiving(&attempt).await => {
            return Some(Arrived { attempt, manifest, wanted });
        }
        Ok(_) => "group 0 has not told which cluster this is".to_owned(),
        Err(why @ GivenUp::Interrupted(_)) => {
            attempt.discard();
            why.to_string()
        }
        Err(why) => why.to_string(),
    };
    give_up(&attempt, &why);
    None
}

fn give_up(attempt: &Attempt, why: &str) {
    attempt.back_off();
    attempt.event("copy_given_up", &format!("replays the log instead of copying files: {why}"));
}

/// Waits until the node may keep units. A copy of group 0 brings that right with it, and the other groups wait for group 0.
async fn until_archiving(attempt: &Attempt) -> bool {
    let (replica, mut since) = (&attempt.replica, Instant::now());
    while attempt.group != 0 && !replica.topology.is_stored() {
        let is_unled = replica.group(0).is_ok_and(|zero| zero.leader().is_none());
        if replica.copy_progress(0).is_some_and(|zero| zero.stage != Stage::Asking) {
            since = Instant::now();
        } else if since.elapsed() >= if is_unled { UNLED_TIMEOUT } else { STALL_TIMEOUT } {
            return false;
        }
        attempt
            .show(|progress| progress.waits_for = "group 0, which holds the cluster's topology".to_owned());
        sleep(RETRY_INTERVAL).await;
    }
    true
}

/// Stops the group, installs the files and starts it again. If that fails, the group replays, or is left quarantined for its supervisor.
pub(super) async fn install(arrived: Box<Arrived>) {
    let Arrived { attempt, manifest, wanted } = &*arrived;
    let (replica, group) = (&attempt.replica, attempt.group);
    let _no_other_epoch = replica.epochs.changing.lock().await;
    let _no_other_start = replica.groups.starting(group).await;
    if !attempt.is_current() {
        return;
    }
    let running = replica.group(group).ok();
    if let Err(why) = prepare(attempt, manifest, *wanted, running.as_deref()) {
        attempt.discard();
        give_up(attempt, &why);
        return running.iter().for_each(|running| replay(replica, running));
    }
    attempt.show(|progress| (progress.stage, progress.waits_for) = (Stage::Installing, String::new()));
    replica.groups.set(group, quarantined());
    if let Some(running) = running {
        running.shutdown().await;
    }
    if let Err(why) = Box::pin(install_stopped(attempt, manifest)).await {
        return give_up(attempt, &why);
    }
    replica.copies.of(group, |record| record.not_before = None);
    let (Progress { from, total_files, total_bytes, reused_bytes, .. }, index) =
        (attempt.show(|progress| progress.clone()), manifest.applied.index);
    let (seconds, reused) =
        (attempt.began.elapsed().as_secs_f64(), format!(", {reused_bytes} of them reused"));
    let reused = if reused_bytes > 0 { reused.as_str() } else { "" };
    let what = format!("{total_files} files with {total_bytes} bytes{reused}, in {seconds:.1} s");
    attempt
        .event("copy_installed", &format!("has copied its files through entry {index} from {from}: {what}"));
    match Group::start_boxed(replica.params_of(group), None, replica.groups.shared.clone()).await {
        Ok(started) if replica.groups.replace_quarantined(group, Standing::Running(started.clone())) => {}
        Ok(started) => started.shutdown().await,
        Err(error) => tracing::warn!(group, %error, "the group does not start after its copy"),
    }
}

/// Checks that a copy is still of use, and lets the directory state the cluster that its files belong to.
fn prepare(
    attempt: &Attempt,
    manifest: &Manifest,
    wanted: Wanted,
    running: Option<&Group>,
) -> Result<(), String> {
    let (replica, offer) = (&attempt.replica, &manifest.offer);
    let applied = running.map(|running| *running.state().applied().borrow());
    if applied >= Some(manifest.applied.index) || running.is_some_and(Group::is_leader) {
        return Err("it has caught up meanwhile".into());
    }
    install::fit(replica.log(), manifest, applied.max(wanted.applied)).map_err(|why| why.to_string())?;
    if !replica.topology.is_stored() {
        let cluster = Agreed::decode(&offer.topology).ok().and_then(|topology| {
            let (id, level) = (offer.cluster_id.as_ref().try_into().ok()?, offer.level.try_into().ok()?);
            Some(Cluster {
                id,
                version: offer.topology_version,
                level,
                operations: Operations::default(),
                topology,
            })
        });
        let cluster = cluster.ok_or("the offer has no topology")?;
        wait_for(|| replica.topology.keep_copied(&cluster)).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Writes `READY` and works it off. It returns only when that file is gone.
async fn install_stopped(attempt: &Attempt, manifest: &Manifest) -> Result<(), String> {
    let (replica, folder) = (&attempt.replica, &**attempt.folder());
    if let Err(error) = wait_for(|| install::write_ready(folder, manifest))
        && !is_ready(folder)
    {
        attempt.discard();
        return Err(format!("{READY}: {error}"));
    }
    loop {
        match install::complete(replica.log(), &attempt.archive, &replica.params.index, replica.id()).await {
            Ok(outcome) => return outcome.map_err(|why| why.to_string()),
            // A log that has failed ends the node. Anything else may pass: the disk is full, for example.
            Err(error) => attempt.show(|progress| progress.waits_for = error.to_string()),
        }
        sleep(RETRY_INTERVAL).await;
    }
}
