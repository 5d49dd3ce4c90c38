//! A clearing house lives through disasters on the simulated cluster. Its operator recovers with the guide, the restore and the salvage
//! of `tercet-recovery`.
//!
//! | module | purpose |
//! |---|---|
//! | `script` | what a seed decides: the disasters, and how careful the operator is |
//! | `story` | what happens to the machines |
//! | `presumed` | the story of a house whose journals have class `geo`, so that clearing goes on without the old disks |
//! | `restoring` | the backup, wrong files, and restores |
//! | `operator`, `salvaging`, `decisions` | what the operator does at each stage of the guide |
//! | `copies` | the old directories, and the operator's copies of them |
//! | `banks`, `clearing`, `promises` | the house's banks, its own work, and its oracle |
//! | `clients`, `endings` | programs that pay and end sessions in further journals, and their oracle |
//!
//! Invariant: the oracles know only what the banks and clients meant and were told, and which disks the operator has not been given yet.

mod banks;
mod clearing;
mod clients;
mod copies;
mod decisions;
mod endings;
mod operator;
mod presumed;
mod promises;
mod restoring;
mod salvaging;
mod script;
mod story;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;

use self::banks::Sent;
use self::clearing::Clearing;
use self::clients::Told;
use self::copies::Copies;
use self::decisions::Notes;
use self::promises::Promises;
use self::restoring::{Backup, WrongFile};
use self::script::Script;
use super::archive_plan::ArchivePlan;
use super::cluster::{Cluster, Unmet};
use super::geo::{City, GeoPlan, TakeoverPlan};
use super::house::connection::{Connection, OPERATORS};
use super::house::{Seen, play};
use super::node::SimNode;
use super::plan::Plan;
use super::{Tallied, panics, simulate};

/// Far longer than a recovery takes.
const LIMIT: Duration = Duration::from_secs(400);

/// One run.
struct Recovery<'a> {
    /// A restore replaces it.
    cluster: Arc<Cluster>,
    plan: &'a Plan,
    archive: &'a ArchivePlan,
    /// Where the inboxes, outboxes and instructions lie. Its name never enters the trace.
    folder: &'a Path,
    script: Script,
    rng: SmallRng,
    promises: Promises,
    sent: Sent,
    clearing: Clearing,
    notes: Notes,
    backup: Backup,
    /// Those that nobody has noticed yet.
    wrong_files: Vec<WrongFile>,
    is_restored: bool,
    told: Told,
    copies: Copies,
    /// The nodes whose disks the operator takes for destroyed.
    destroyed: BTreeSet<u64>,
    /// Whether a history has been closed while some of its disks were missing.
    has_given_up: bool,
    seen: Seen,
}

impl Recovery<'_> {
    fn count(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
        self.note(format_args!("one more of the {what}"));
    }

    /// Counts the seed among those that have something.
    fn count_seed(&mut self, what: &'static str) {
        self.seen.insert(what, 1);
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        let text = what.to_string().replace(&*self.folder.to_string_lossy(), "");
        self.cluster.trace().event(format_args!("recovery: {text}"));
    }

    fn connect(&self) -> Connection {
        Connection::new(&self.cluster, OPERATORS[0], 0)
    }

    fn node(&self, id: u64) -> Result<Arc<SimNode>, Unmet> {
        self.cluster.node(id).cloned().ok_or_else(|| format!("there is no node {id}"))
    }
}

/// A violation that says that a rightful step cannot be taken.
fn blocked<E: std::fmt::Display>(step: &str) -> impl Fn(E) -> Unmet {
    move |error| format!("blocked: {step} fails: {error}")
}

/// Runs the recovery of a seed.
pub(super) fn run(seed: u64, trace_file: Option<&Path>) -> anyhow::Result<Tallied> {
    run_script(seed, Script::of_seed(seed), trace_file)
}

fn run_script(seed: u64, script: Script, trace_file: Option<&Path>) -> anyhow::Result<Tallied> {
    // The story makes its own takeovers. With this, the nodes run the tasks that one needs.
    let takeover = TakeoverPlan {
        city: City::Dead,
        after_ms: 0,
        lag_ms: 0,
        unmapped: false,
        race: false,
        kills: Vec::new(),
        rejoin: None,
    };
    let plan = Plan {
        groups: script.groups,
        geo: GeoPlan {
            geo_journal: script.mishap.has_geo_journals(),
            // They have no effect, but a restore accepts only a valid topology.
            degrade_after_ms: 1_000,
            budget_entries: 1,
            budget_seconds: 1,
            ..GeoPlan::default()
        },
        takeover: Some(takeover),
        faults: Vec::new(),
        ..Plan::of_seed(seed)
    };
    // Delivery syncs its files, which costs nothing in memory.
    let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    simulate(trace_file, async |trace| {
        panics::watch();
        trace.event(format_args!("recovery: {script:?}"));
        let archive = ArchivePlan { unit_bytes: script.unit_bytes, ..ArchivePlan::default() };
        let cluster = Arc::new(Cluster::with_archive(&plan, &archive, trace.clone())?);
        let mut recovery = Recovery {
            cluster: cluster.clone(),
            plan: &plan,
            archive: &archive,
            folder: folder.path(),
            promises: Promises::default(),
            sent: Sent::default(),
            clearing: Clearing::default(),
            notes: Notes::default(),
            backup: Backup::new()?,
            wrong_files: Vec::new(),
            is_restored: false,
            script,
            rng: SmallRng::seed_from_u64(seed),
            told: Told::default(),
            copies: Copies::default(),
            destroyed: BTreeSet::new(),
            has_given_up: false,
            seen: Seen::new(),
        };
        let outcome = play(&cluster, LIMIT, Box::pin(recovery.story())).await;
        Ok(Tallied { seen: recovery.seen, ..outcome.into() })
    })
}

#[cfg(test)]
mod tests {
    use super::script::{Mishap, SecondDisaster};
    use super::*;

    fn assert_recovers(script: Script) {
        assert_eq!(run_script(0, script, None).unwrap().outcome.violations, [""; 0]);
    }

    #[test]
    fn an_inherited_hold_waits_for_the_salvage_of_an_older_history() {
        assert_recovers(Script {
            second_disaster: Some(SecondDisaster::CityLost),
            ..Script::plain(Mishap::None)
        });
    }

    #[test]
    fn a_journal_ends_nothing_until_its_lost_session_is_salvaged() {
        assert_recovers(Script { instructs: true, ..Script::plain(Mishap::None) });
    }

    #[test]
    fn clearing_goes_on_at_once_until_an_old_log_shows_that_the_city_went_on_alone() {
        for mishap in [Mishap::AllOfClassGeo, Mishap::CityGoesOnAlone] {
            assert_recovers(Script::plain(mishap));
        }
    }

    #[test]
    fn a_directory_that_its_node_did_not_use_last_proves_nothing() {
        assert_recovers(Script::plain(Mishap::FormerDirectory));
    }
}
