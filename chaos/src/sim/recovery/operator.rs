//! The operator asks the guide, and does what it says, until it says that the recovery is finished. The oracle judges each such verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use rand::RngExt;
use tercet_datadir::level::SPOKEN;
use tercet_ledger::epoch::Standing;
use tercet_ledger::ledger::{Command, Registered};
use tercet_proto::v1;
use tercet_proto::views::NodeView;
use tercet_recovery::abandoned::{self, Abandoned};
use tercet_recovery::control::Control as _;
use tercet_recovery::guide::service::{self, Failback, Service, Takeover};
use tercet_replica::raft::group::MemberChange;
use tercet_replica::succession::takeover::take_over;
use tercet_storage::disk::PowerLoss;
use tokio::time::{Instant, sleep};

use super::copies::source;
use super::{Recovery, blocked};
use crate::sim::cluster::Unmet;
use crate::sim::house::connection::OPERATORS;
use crate::sim::{members, rejoin, takeover};

/// Who makes every statement, and who takes the steps that need no judgement.
pub(super) const DECIDER: &str = OPERATORS[0];
pub(super) const ASSISTANT: &str = OPERATORS[1];
/// How often the operator asks the guide before giving up.
const ROUNDS: u32 = 150;
const PAUSE: Duration = Duration::from_millis(150);
/// How long a change of the members may take.
const MEMBERS: Duration = Duration::from_secs(60);

/// How far the operator follows the guide for now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Serving,
    Rejoined,
    /// The nodes have rejoined and the histories are closed, but the nodes do not vote yet.
    Salvaged,
    /// The nodes vote, but nothing is salvaged yet.
    FailedBack,
    Finished,
}

impl Recovery<'_> {
    pub(super) fn follow(&mut self, goal: Goal) -> LocalBoxFuture<'_, Result<(), Unmet>> {
        async move {
            for _ in 0..ROUNDS {
                if self.take_step(goal).await? {
                    return Ok(());
                }
                sleep(PAUSE).await;
            }
            Err(format!("liveness: the guide does not lead to {goal:?} in {ROUNDS} steps"))
        }
        .boxed_local()
    }

    pub(super) async fn histories(&self) -> Result<Vec<Abandoned>, Unmet> {
        abandoned::all(&self.connect()).await.map_err(blocked("reading the histories"))
    }

    /// Returns whether the goal is reached.
    async fn take_step(&mut self, goal: Goal) -> Result<bool, Unmet> {
        let connection = self.connect();
        let views = connection.views().await.map_err(blocked("the guide"))?;
        let leader = match service::look(&connection, &views).await.map_err(blocked("the guide"))? {
            Service::Up(leader) => leader,
            Service::Down(_, Takeover::Refused(_)) => return Ok(false),
            Service::Down(survivor, Takeover::Begun | Takeover::Possible { .. }) => {
                self.count("takeovers");
                let lost = survivor.status.as_ref()?.epoch;
                takeover::operate(&self.cluster, survivor.info.id, lost, Some(DECIDER)).await;
                return Ok(false);
            }
        };
        let voting: Vec<u64> =
            views.iter().filter(|view| service::votes(view, leader)).map(|view| view.info.id).collect();
        self.cluster.clients_ask(&voting);
        let all = self.histories().await?;
        if goal == Goal::Serving {
            return Ok(true);
        }
        let ids = |views: &[&NodeView]| views.iter().map(|view| view.info.id).collect::<Vec<u64>>();
        match service::failback(&views, leader) {
            Some(Failback::Fence { unfenced, .. }) => {
                for view in
                    views.iter().filter(|view| view.status.is_err() && unfenced.contains(&&view.info.name))
                {
                    self.fence(&all, &view.info).await?;
                }
            }
            Some(Failback::Rejoin(absent)) => {
                for id in ids(&absent) {
                    self.rejoin(&all, id).await?;
                }
            }
            Some(Failback::Vote(joining)) if matches!(goal, Goal::FailedBack | Goal::Finished) => {
                self.let_vote(&ids(&joining)).await?
            }
            _ if matches!(goal, Goal::Rejoined | Goal::FailedBack) => return Ok(true),
            _ if Box::pin(self.take_salvage_step(&all)).await? => {}
            _ => {
                self.judge_verdict(&all).await?;
                return Box::pin(self.resume_clearing()).await.map(|()| true);
            }
        }
        Ok(false)
    }

    async fn judge_verdict(&mut self, all: &[Abandoned]) -> Result<(), Unmet> {
        let is_proven = all.iter().all(Abandoned::is_proven);
        self.count(if is_proven { "proven verdicts" } else { "stated verdicts" });
        let is_presumed =
            !is_proven && all.iter().all(|history| history.is_proven() || history.is_presumed());
        self.has_given_up |= !is_proven && !is_presumed;
        let statements: Vec<_> = all.iter().flat_map(Abandoned::statements).collect();
        if statements.iter().any(|statement| statement.by != DECIDER) {
            return Err(format!(
                "verdict: only {DECIDER} has stated anything, and it rests on {statements:?}"
            ));
        }
        if is_presumed {
            return self
                .check(Some("every old node has reported, and the recovery is finished as stated"))
                .await;
        }
        let claim = match is_proven {
            true => Some("the recovery is proven"),
            false => self.copies.are_complete().then_some("the recovery is finished with all disks"),
        };
        self.promises.is_misled |= claim.is_none();
        self.check(claim).await?;
        if !is_proven && self.script.has_whole_sources() {
            return Err(format!("liveness: the sources are whole, and the verdict rests on {statements:?}"));
        }
        Ok(())
    }

    /// Starts an old node so that it is fenced, lets it rejoin without that, or declares it destroyed.
    async fn fence(&mut self, all: &[Abandoned], node: &v1::NodeInfo) -> Result<(), Unmet> {
        if self.destroyed.contains(&node.id) {
            let request = v1::TakeoverRequest { destroyed: vec![node.name.clone()], ..Default::default() };
            let connection = self.connect();
            let declared = connection.at_leader(0, request, |desk, request| {
                async move { take_over(&desk.replica, &request).await }.boxed()
            });
            return declared.await.map(drop).map_err(blocked("declaring a node destroyed"));
        }
        if self.rng.random_ratio(1, 3) {
            return self.rejoin(all, node.id).await;
        }
        self.cluster.start_node(node.id).await;
        Ok(())
    }

    async fn rejoin(&mut self, all: &[Abandoned], id: u64) -> Result<(), Unmet> {
        let node = self.node(id)?;
        node.kill(PowerLoss::LosesAll);
        if !self.destroyed.remove(&id) {
            let mut old = node.image();
            let newest = all.last().and_then(Abandoned::takeover).ok_or("blocked: there was no takeover")?;
            old.epoch = old.epoch.fence(newest).unwrap_or(old.epoch);
            let mut found = source(all, &old)
                .ok_or_else(|| format!("blocked: the guide rejoins {}, which has no old log", node.name))?;
            found.end.set_tail(all[found.owner].tail_of(&found.log, old.epoch.epoch));
            let recorded =
                abandoned::record_end(&self.connect(), &all[found.owner], found.end, found.log.is_intact())
                    .await;
            recorded.map_err(blocked("recording an end"))?;
            self.copies.set_aside(old);
        }
        self.replace(id).await
    }

    /// Gives a node an empty directory, and lets it join as a learner.
    pub(super) async fn replace(&self, id: u64) -> Result<(), Unmet> {
        let node = self.node(id)?;
        let over = Instant::now() + MEMBERS;
        node.kill(PowerLoss::LosesAll);
        self.wait_for_one_epoch(over).await?;
        members::change(&self.cluster, MemberChange::Remove(id), over, true)
            .await
            .map_err(blocked("removing a node"))?;
        self.cluster.common.witness.rejoins(id);
        node.wipe();
        members::change(&self.cluster, MemberChange::Add(id), over, false)
            .await
            .map_err(blocked("adding a node"))?;
        for incarnation in [0, node.image().incarnation] {
            let registered = Registered { incarnation, level: SPOKEN, ..Registered::default() };
            while !self.cluster.propose(&Command::RegisterNode { node_id: id, registered }).await {
                sleep(PAUSE).await;
            }
        }
        self.cluster.start_node(id).await;
        self.wait_for_one_epoch(over).await
    }

    /// Waits until all running nodes are fenced or in the same epoch. The admission of the server, which keeps an empty node from
    /// following an old leader, is not simulated.
    async fn wait_for_one_epoch(&self, over: Instant) -> Result<(), Unmet> {
        while Instant::now() < over {
            let views = self.connect().views().await.map_err(blocked("the status"))?;
            let members = views
                .iter()
                .flat_map(|view| &view.status)
                .filter(|status| status.standing() != Some(Standing::Fenced));
            if members.map(|status| status.epoch).collect::<BTreeSet<_>>().len() <= 1 {
                return Ok(());
            }
            sleep(PAUSE / 10).await;
        }
        Err("liveness: an old node is not fenced".into())
    }

    pub(super) async fn let_vote(&self, nodes: &[u64]) -> Result<(), Unmet> {
        rejoin::vote(&self.cluster, &nodes.iter().copied().collect(), Instant::now() + MEMBERS)
            .await
            .map_err(blocked("the failback"))
    }
}
