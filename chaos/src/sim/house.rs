//! A clearing house on the simulated cluster. Importers, programs, two operators and two deliverers run the code of `tercet-clearing`. They
//! are killed at any call while leaders come and go, clocks jump, and a writer appends under the commands' own keys.
//!
//! | module | purpose |
//! |---|---|
//! | `script` | what a seed decides: banks, payments, channels and defaults |
//! | `connection` | a program's calls to the cluster, and its death |
//! | `opening`, `paying`, `settling`, `delivering` | what the house and its programs do |
//! | `holding` | payments in two phases, and what the banks expect of their holds |
//! | `waivers` | which overrides are needed, and the days that follow by a calendar |
//! | `month`, `wallets` | a month of ordinary days, and a gateway's customers in it |
//! | `intruder` | what the writer tries |
//! | `banks`, `central_bank`, `waterfall` | the oracle |
//!
//! Invariant: the oracle sees only files, receipts and balances, and takes its rules from the manual, not from clearing's code.

mod banks;
pub(super) mod central_bank;
pub(super) mod connection;
mod delivering;
mod holding;
mod intruder;
pub(super) mod month;
pub(super) mod opening;
pub(super) mod paying;
mod script;
mod settling;
mod waivers;
mod wallets;
mod waterfall;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tercet_storage::disk::PowerLoss;
use tokio::time::{sleep, timeout};

use self::banks::Banks;
use self::central_bank::CentralBank;
use self::delivering::Machine;
use self::holding::Hold;
use self::script::Script;
use super::archive_plan::ArchivePlan;
use super::cluster::{Cluster, Unmet};
use super::geo::{City, GeoPlan, TakeoverPlan};
use super::plan::Plan;
use super::{Outcome, Tallied, panics, simulate};

const JOURNAL: &str = "house";
const DATE: &str = "2026-01-05";
/// The time of day at which work begins.
const MORNING_S: i64 = 9 * 3_600;
/// The account of the default fund, whose money lies in the house's own account at the central bank.
const FUND: &str = "fund";
/// Far longer than the day's work takes.
const DAY: Duration = Duration::from_secs(1_200);

/// How often each thing has happened.
pub(super) type Seen = BTreeMap<&'static str, u64>;

/// One run. Its actors are futures of one task, and none keeps a cell borrowed while it waits.
struct House<'a> {
    cluster: &'a Arc<Cluster>,
    script: Script,
    root: &'a Path,
    /// The business date that is open.
    today: RefCell<String>,
    rng: RefCell<SmallRng>,
    banks: RefCell<Banks>,
    central_bank: RefCell<CentralBank>,
    /// The holds that their banks have finished with.
    holds: RefCell<Vec<Hold>>,
    seen: RefCell<Seen>,
}

impl House<'_> {
    fn draw(&self, below: u64) -> u64 {
        self.rng.borrow_mut().random_range(0..below)
    }

    async fn pause(&self, up_to_ms: u64) {
        sleep(Duration::from_millis(self.draw(up_to_ms))).await;
    }

    fn count(&self, what: &'static str) {
        *self.seen.borrow_mut().entry(what).or_default() += 1;
        self.cluster.trace().event(format_args!("clearing: one more of the {what}"));
    }

    fn today(&self) -> String {
        self.today.borrow().clone()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    async fn day(&self, takeover: Option<&TakeoverPlan>) -> Result<(), Unmet> {
        let (mut machines, is_over) = (Machine::pair(), Cell::new(false));
        let clear = async { Box::pin(self.clear(&mut machines)).await.map(|()| is_over.set(true)) };
        futures::try_join!(
            clear,
            Box::pin(self.hold_elections(&is_over)),
            Box::pin(self.move_clocks(&is_over))
        )?;
        let mut left = match takeover {
            Some(plan) => vec![Box::pin(self.lose_city(plan, machines)).await?],
            None => Vec::from(machines),
        };
        futures::future::try_join_all(left.iter_mut().map(|machine| self.deliver_the_rest(machine))).await?;
        Box::pin(self.wait_for_ends(&self.holds.take())).await?;
        Box::pin(self.check_waivers()).await?;
        // After a takeover, the recovery may still be open.
        if takeover.is_none() {
            Box::pin(self.follow_calendar()).await?;
        }
        self.banks.borrow().check_credits()
    }

    async fn clear(&self, machines: &mut [Machine]) -> Result<(), Unmet> {
        self.open().await?;
        let pay = async {
            for session in &self.script.sessions {
                Box::pin(self.pay(session)).await?;
                self.close(session).await?;
            }
            Ok(())
        };
        let abandon = async |payment| {
            self.pause(2_000).await;
            self.abandon(payment).await
        };
        let work = async {
            let abandoned = futures::future::try_join_all(self.script.abandoned.iter().map(&abandon));
            let ((), abandoned) = futures::future::try_join(pay, abandoned).await?;
            self.holds.borrow_mut().extend(abandoned);
            let defaults = Box::pin(self.settle(&self.script.sessions)).await?;
            Box::pin(self.pass_on_late_money(&defaults)).await
        };
        tokio::select! {
            biased;
            done = Box::pin(work) => done,
            failed = futures::future::try_join_all(machines.iter_mut().map(|machine| self.keep_delivering(machine))) => failed.map(drop),
            never = Box::pin(self.intrude()) => match never {},
        }
    }

    /// An error of a wall clock in microseconds, in either direction.
    fn draw_clock_error(&self) -> i64 {
        let most = self.script.clock_error_ms;
        self.rng.borrow_mut().random_range(-most..=most) * 1_000
    }

    /// Sets the leader's wall clock wrong and right again, until the day's clearing is over.
    async fn move_clocks(&self, is_over: &Cell<bool>) -> Result<(), Unmet> {
        while !is_over.get() {
            self.pause(1_000).await;
            let Some(leader) = self.cluster.leader(0).and_then(|id| self.cluster.node(id)) else { continue };
            let error_us = self.draw_clock_error();
            self.count("wrong clocks");
            leader.skew(error_us);
            self.pause(1_000).await;
            leader.skew(-error_us);
        }
        Ok(())
    }

    /// Takes the leadership from one node after another, until the day's clearing is over.
    async fn hold_elections(&self, is_over: &Cell<bool>) -> Result<(), Unmet> {
        let cluster = self.cluster;
        while !is_over.get() {
            self.pause(2_500).await;
            let Some(leader) = cluster.leader(0).and_then(|id| cluster.node(id)) else { continue };
            let others: Vec<u64> = cluster.ids().filter(|id| *id != leader.id).collect();
            self.count("leaders taken away");
            match self.draw(3) {
                0 => cluster.transfer_leader(0, leader.id % 4 + 1).await,
                1 => {
                    leader.kill(PowerLoss::Tears);
                    self.pause(1_500).await;
                    cluster.start_node(leader.id).await;
                }
                _ => {
                    cluster.part(&[leader.id], &others, 1);
                    self.pause(1_500).await;
                    cluster.part(&[leader.id], &others, -1);
                }
            }
        }
        Ok(())
    }
}

/// Runs the clearing house of a seed.
pub(super) fn run(seed: u64, trace_file: Option<&Path>) -> anyhow::Result<Tallied> {
    let mut rng = SmallRng::seed_from_u64(seed ^ 0x0068_6f75_7365);
    let script = Script::draw(seed, &mut rng);
    let takeover = (!script.last_payments.is_empty()).then(|| TakeoverPlan {
        city: City::Dead,
        after_ms: rng.random_range(0..600),
        lag_ms: rng.random_range(0..3) * 300,
        unmapped: false,
        race: false,
        kills: Vec::new(),
        rejoin: None,
    });
    let plan = Plan { takeover, ..sound_plan(seed) };
    run_story(&plan, (script, rng), trace_file, async |house| {
        play(house.cluster, DAY, Box::pin(house.day(plan.takeover.as_ref()))).await
    })
}

/// A cluster with one group, in which only the story makes faults.
fn sound_plan(seed: u64) -> Plan {
    Plan { groups: 1, geo: GeoPlan::default(), takeover: None, faults: Vec::new(), ..Plan::of_seed(seed) }
}

/// Runs a story in a new house. Its files lie in a temporary folder, whose name never enters the trace.
fn run_story(
    plan: &Plan,
    (script, rng): (Script, SmallRng),
    trace_file: Option<&Path>,
    story: impl AsyncFnOnce(&House<'_>) -> Outcome,
) -> anyhow::Result<Tallied> {
    let root = tempfile::tempdir()?;
    simulate(trace_file, async |trace| {
        panics::watch();
        trace.skip(MORNING_S);
        let cluster = Arc::new(Cluster::with_archive(plan, &ArchivePlan::default(), trace.clone())?);
        let house = House {
            cluster: &cluster,
            root: root.path(),
            today: RefCell::new(DATE.into()),
            rng: RefCell::new(rng),
            banks: RefCell::default(),
            central_bank: RefCell::new(CentralBank::new(&script)),
            holds: RefCell::default(),
            seen: RefCell::default(),
            script,
        };
        let outcome = story(&house).await;
        Ok(Tallied { seen: house.seen.take(), ..outcome.into() })
    })
}

/// Forms the cluster, and plays a story on it until that ends, or something is violated.
pub(super) async fn play(
    cluster: &Cluster,
    limit: Duration,
    story: impl Future<Output = Result<(), Unmet>>,
) -> Outcome {
    let formed = cluster.form().await;
    let ended = tokio::select! {
        biased;
        () = cluster.common.witness.broken() => Ok(Ok(())),
        ended = timeout(limit, async { formed?; story.await }) => ended,
    };
    let mut violations = cluster.common.witness.violations();
    violations.extend(ended.unwrap_or_else(|_| Err(format!("liveness: it takes more than {limit:?}"))).err());
    violations.extend(cluster.stopped().map(|why| format!("stopped: {why}")));
    violations.extend((panics::seen() > 0).then(|| "the nodes' code has panicked".to_owned()));
    let trace = cluster.trace();
    trace.event(format_args!("the end: {} violations", violations.len()));
    Outcome {
        seed: cluster.common.seed,
        trace: trace.hash(),
        events: trace.events(),
        simulated_seconds: trace.elapsed().as_secs_f64(),
        violations,
        ..Outcome::default()
    }
}

/// An amount in minor units as people type it. Every currency here has two digits.
pub(super) fn typed(amount: i64) -> String {
    format!("{}.{:02}", amount / 100, amount % 100)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_clearing_house_moves_all_money_once_and_repeats_exactly() {
        let [first, again, other] = [0, 0, 1].map(|seed| super::run(seed, None).unwrap());
        for ran in [&first, &other] {
            assert_eq!(ran.outcome.violations, [""; 0]);
            assert!(ran.seen["kills"] > 0 && ran.seen["payments"] > 0, "{:?}", ran.seen);
        }
        assert_eq!(first.outcome.trace, again.outcome.trace);
    }
}
