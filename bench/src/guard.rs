//! The guards around a load. Every case that is sent to a running cluster goes through [`Guard`], and so do the cases of `cluster`,
//! `sweep` and `compare` on nodes of their own.
//!
//! The guard polls the status of each member (`members`) before and during a case. It refuses or stops a load that could fill a disk
//! (`space`) or spend the budget for degraded appends (`budget`), and records the conditions that held (`attendance`). `failures` decides
//! which failed requests make a run fail.
//!
//! Invariants: the limits are checked before a journal is created; each member is polled independently, so a stalled one delays no
//! decision; a stopped load sends no further request.

mod attendance;
mod budget;
pub(crate) mod failures;
pub(crate) mod members;
mod space;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use futures::future::join_all;
use tercet_proto::client::Client;
use tercet_proto::text;
use tercet_proto::v1::{self, DurabilityClass};

use crate::conditions::Conditions;
use crate::figures::{CaseFigures, Latency};
use crate::load::{Case, Outcome, Recorder, Work, watched_by};
use crate::progress::say;
use crate::setup::{declare_as, journal};
use attendance::Attendance;
use members::Members;
use space::{Disks, Margin};

/// Interval between two checks of a running load.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// A status call that fails sooner than this was refused. One to an overloaded member runs into a timeout instead.
const REFUSED_WITHIN: Duration = Duration::from_millis(500);
/// How long class `geo` may take to become reachable, for example right after an election or an overloaded case.
const GEO_PATIENCE: Duration = Duration::from_secs(3);

/// Whose cluster is measured, which decides how careful the guard is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// Nodes that this program has started. They have no other clients and no budget.
    OwnNodes,
    /// A running cluster.
    Running,
    /// A running cluster that gets the long series of cases of `nvme`, which never begins on a nearly full disk.
    Deployed,
}

impl Target {
    fn margin(self) -> Margin {
        match self {
            Self::OwnNodes => Margin { spare_bytes: 512e6, small_share: 0.5 },
            Self::Running => Margin { spare_bytes: 1e9, small_share: 0.125 },
            Self::Deployed => Margin { spare_bytes: 1e9, small_share: 0.0 },
        }
    }

    /// The pause between two status calls to one member under load.
    fn poll_interval(self) -> Duration {
        Duration::from_millis(if self == Self::OwnNodes { 500 } else { 100 })
    }
}

/// Guards all cases of a run on one cluster.
pub(crate) struct Guard {
    target: Target,
    members: Members,
    disks: Disks,
    /// The journals of the load, once they have been created.
    journals: Vec<v1::Journal>,
    /// The smallest budget of entries, if the policy is adaptive and can be read.
    budget_entries: Option<u64>,
    /// The members' statuses when the current case was admitted.
    admitted: Vec<Option<v1::NodeStatus>>,
    /// Warnings that have been printed.
    warned: BTreeSet<String>,
}

/// The result of a guarded case.
pub(crate) struct Guarded {
    /// The case, shortened to the time that it ran.
    pub(crate) case: Case,
    pub(crate) outcome: Outcome,
    pub(crate) conditions: Conditions,
    /// Why the guard ended it early.
    pub(crate) stopped: Option<String>,
}

impl Guarded {
    /// Its figures, with the observed conditions.
    pub(crate) fn figures(&self, floor: &Latency) -> CaseFigures {
        CaseFigures {
            conditions: Some(self.conditions.clone()),
            stopped: self.stopped.clone(),
            ..CaseFigures::new(&self.case, &self.outcome, floor)
        }
    }
}

impl Guard {
    pub(crate) fn new(target: Target, members: Members) -> Self {
        Self {
            target,
            disks: Disks::new(
                target.margin(),
                members.iter().map(|member| (&*member.name, &*member.endpoint)),
            ),
            members,
            journals: Vec::new(),
            budget_entries: None,
            admitted: Vec::new(),
            warned: BTreeSet::new(),
        }
    }

    /// Supplies the free space of a member, for releases whose status lacks it.
    pub(crate) fn learn_free_bytes(&mut self, member: usize, free_bytes: f64) {
        self.disks.learn_from_elsewhere(member, free_bytes);
    }

    /// Why no load of class `geo` may be sent now.
    pub(crate) async fn geo_obstacle(&self) -> Option<String> {
        budget::obstacle(&self.members.statuses().await)
    }

    /// Checks that this case may begin; [`Self::run`] must follow. The first case that passes creates the journals with `client`.
    pub(crate) async fn admit(&mut self, client: &Client, case: &Case) -> Result<()> {
        let refused = || format!("{} is not tried", case.name());
        self.check(case).await.with_context(refused)?;
        if !self.journals.is_empty() {
            return Ok(());
        }
        if self.target != Target::OwnNodes {
            say(&format!(
                "appending to {} of a running cluster. The entries stay in its ledger for ever, and its other clients will wait longer \
                 meanwhile",
                case.work.journals.join(", ")
            ));
        }
        self.journals = make_journals(client, &case.work).await?;
        // Once more, because a journal that existed may raise the class.
        self.check(case).await.with_context(refused)
    }

    /// The group of the first journal; 0 until a case has been admitted.
    pub(crate) fn group(&self) -> u32 {
        self.journals.first().map_or(0, |journal| journal.group)
    }

    async fn check(&mut self, case: &Case) -> Result<()> {
        let deadline = Instant::now() + GEO_PATIENCE;
        self.admitted = self.members.statuses().await;
        if self.may_spend_budget(case) {
            while let Some(why) = budget::obstacle(&self.admitted) {
                if Instant::now() >= deadline {
                    bail!("{}", text::shown(&why));
                }
                tokio::time::sleep(self.target.poll_interval()).await;
                self.admitted = self.members.statuses().await;
            }
            self.budget_entries = self.members.budget_entries(budget::adaptive_groups(&self.admitted)).await;
            self.warn(budget::exposure(case, self.budget_entries));
        }
        self.disks.learn_all(&self.admitted);
        if self.target != Target::OwnNodes {
            self.warn(self.disks.unknown());
        }
        self.disks.refusal(case).map_or(Ok(()), |why| Err(anyhow!("{}", text::shown(&why))))
    }

    fn may_spend_budget(&self, case: &Case) -> bool {
        let mut classes = self.journals.iter().map(v1::Journal::default_class).chain([case.work.class]);
        self.target != Target::OwnNodes && classes.any(|class| class == DurabilityClass::Geo)
    }

    fn warn(&mut self, warning: Option<String>) {
        if let Some(warning) = warning.filter(|warning| self.warned.insert(warning.clone())) {
            say(&format!("warning: {}", text::shown(&warning)));
        }
    }

    /// Runs the case that has just been admitted, until it ends or would harm the cluster.
    pub(crate) async fn run(
        &mut self,
        case: &Case,
        channels: &[Client],
        recorder: &Arc<Recorder>,
    ) -> Result<Guarded> {
        let (may_spend, budget_entries) = (self.may_spend_budget(case), self.budget_entries);
        let Self { target, members, disks, admitted, .. } = self;
        let attendance = RefCell::new(Attendance::new(members.identities(), std::mem::take(admitted)));
        let disks = RefCell::new(disks);
        let polling = join_all(members.iter().enumerate().map(async |(at, member)| {
            loop {
                tokio::time::sleep(target.poll_interval()).await;
                let sent = Instant::now();
                let status = members.status(member).await;
                if status.is_none() && sent.elapsed() < REFUSED_WITHIN {
                    attendance.borrow_mut().learn_ended(at);
                }
                disks.borrow_mut().learn(at, status.as_ref());
                attendance.borrow_mut().learn(at, status);
            }
        }));
        let mut counted = 0;
        let mut danger = || {
            let (attendance, mut disks) = (attendance.borrow(), disks.borrow_mut());
            let entries = recorder.entries_so_far();
            disks.appended(case, entries - std::mem::replace(&mut counted, entries));
            let is_degraded = recorder.receipts_so_far().degraded > 0;
            let degraded = is_degraded.then(|| budget::DEGRADED.to_owned());
            let budget = || budget::danger(attendance.statuses(), case, budget_entries).filter(|_| may_spend);
            degraded.or_else(budget).or_else(|| disks.danger(case, |node| attendance.is_away(node)))
        };
        let begin = Instant::now();
        let stopped = {
            let mut load = std::pin::pin!(watched_by(case, channels, recorder));
            let (mut polling, mut tick) = (Box::pin(polling), tokio::time::interval(CHECK_INTERVAL));
            tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    done = &mut load => break Ok(done?),
                    _ = &mut polling => bail!("the cluster has no members"),
                    _ = tick.tick() => if let Some(why) = danger() {
                        break Err(text::shown(&why).into_owned());
                    },
                }
            }
        };
        let (mut case, ran) = (case.clone(), begin.elapsed());
        let (outcome, stopped) = match stopped {
            Ok(outcome) => (outcome, None),
            Err(why) => {
                case.measured =
                    ran.saturating_sub(case.warm_up).clamp(Duration::from_nanos(1), case.measured);
                case.warm_up = case.warm_up.min(ran);
                (recorder.outcome(), Some(why))
            }
        };
        let conditions = attendance.into_inner().conditions(outcome.receipts);
        Ok(Guarded { case, outcome, conditions, stopped })
    }
}

/// Creates the journals of a load, and declares its accounts. One that exists with the same settings is used again.
pub(crate) async fn make_journals(client: &Client, work: &Work) -> Result<Vec<v1::Journal>> {
    let mut journals = Vec::new();
    for name in &work.journals {
        let mut request = journal(name);
        if work.class == DurabilityClass::City {
            request.set_default_class(DurabilityClass::City);
        }
        journals.push(
            client.create_journal(request).await.with_context(|| format!("making the journal {name}"))?,
        );
        declare_as(client, name, work.role, work.account_names()).await?;
    }
    Ok(journals)
}
