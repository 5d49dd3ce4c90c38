//! What happens to the machines: the disasters, the snapshots that they are restored from, and the disks that turn up late.
//!
//! Invariant: each receipt is on some disk that the operator gets in the end. A machine that goes back leaves a trace on another one,
//! because no recovery can notice it otherwise.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tercet_proto::v1::DurabilityClass::{City, Geo};
use tercet_recovery::abandoned::Abandoned;
use tercet_storage::disk::PowerLoss;
use tokio::time::sleep;

use super::banks::Channel;
use super::clients::{JOURNALS, NETTED, PATIENT};
use super::operator::Goal;
use super::script::{Aim, Mishap, Moment, SecondDisaster, draw_last_step};
use super::{Recovery, blocked};
use crate::sim::cluster::Unmet;
use crate::sim::node::Image;
use crate::sim::takeover;

const A1: u64 = 1;
pub(super) const A2: u64 = 2;
const B1: u64 = 3;
const B2: u64 = 4;
pub(super) const C1: u64 = 5;
const SPARE: u64 = 6;
pub(super) const CITY: [u64; 4] = [A1, A2, B1, B2];

impl Recovery<'_> {
    pub(super) async fn story(&mut self) -> Result<(), Unmet> {
        self.kill(&[SPARE])?;
        self.cluster.clients_ask(&self.cluster.first_voters());
        self.open_journals().await?;
        self.open_house().await?;
        self.count_script();
        self.back_up()?;
        for _ in 0..self.script.wrong_files() {
            Box::pin(self.send_wrong_file()).await?;
        }
        match self.script.mishap {
            Mishap::Restore(aim) => Box::pin(self.restore_story(aim)).await?,
            mishap if mishap.has_geo_journals() => Box::pin(self.presumed_story()).await?,
            _ => Box::pin(self.takeover_story()).await?,
        }
        Box::pin(self.finish()).await
    }

    fn count_script(&mut self) {
        let script = self.script;
        self.count_seed(if script.class == Geo { "seeds of class geo" } else { "seeds of class city" });
        if script.has_restore() {
            self.count_seed("seeds with a restore");
        }
        if script.second_disaster.is_some() {
            self.count_seed("seeds with a second disaster");
        }
    }

    async fn takeover_story(&mut self) -> Result<(), Unmet> {
        let resumed = Box::pin(self.first_disaster()).await?;
        Box::pin(self.work_during_recovery()).await?;
        if !resumed.is_empty() {
            let goal =
                if self.script.ends_alike || self.rng.random() { Goal::Rejoined } else { Goal::Salvaged };
            self.follow(goal).await?;
            Box::pin(self.run_again(resumed)).await?;
        }
        Box::pin(self.second_disaster()).await
    }

    async fn restore_story(&mut self, aim: Aim) -> Result<(), Unmet> {
        self.trade(1, Geo).await;
        Box::pin(self.work_and_settle(2)).await?;
        let post = self.reserve().await?;
        self.snapshot(&self.cluster.first_voters());
        self.back_up()?;
        self.pay_with(JOURNALS[0], post, City, PATIENT).await;
        Box::pin(self.work_until_lost()).await?;
        Box::pin(self.restore(aim)).await?;
        Box::pin(self.work_during_recovery()).await?;
        Box::pin(self.second_disaster()).await
    }

    /// Follows the guide until every disk has turned up, and then ends the day.
    async fn finish(&mut self) -> Result<(), Unmet> {
        self.follow(Goal::Finished).await?;
        while let Some(disk) = self.copies.missing.pop() {
            self.count("late disks");
            // The manual forbids starting the nodes of a cluster that a restore has replaced.
            if disk.cluster_id == self.cluster.common.cluster_id && self.rng.random_ratio(1, 3) {
                self.start_from(vec![disk]).await?;
            } else {
                self.copies.hand_in(disk);
            }
            self.follow(Goal::Finished).await?;
        }
        // No recorded end contradicts the operator's statement about these histories, so now their logs are copied with care.
        loop {
            let (all, is_restored) = (self.histories().await?, self.is_restored);
            let stated = all.iter().filter(|history| history.is_presumed() || is_restored);
            if stated.filter(|history| self.gather(&all, history)).count() == 0 {
                break;
            }
            self.follow(Goal::Finished).await?;
        }
        let must_be_proven =
            self.script.mishap.has_geo_journals() && !self.is_restored && !self.script.is_careless;
        if must_be_proven && !self.histories().await?.iter().all(Abandoned::is_proven) {
            return Err("liveness: all old logs are read, and the verdict is not proven".into());
        }
        self.check(Some("the recovery is finished with all disks")).await?;
        Box::pin(self.close_house()).await?;
        Box::pin(self.end_day()).await
    }

    /// The house takes some steps, and perhaps begins a settlement.
    pub(super) async fn work_and_settle(&mut self, steps: u32) -> Result<(), Unmet> {
        self.work(steps).await?;
        // Without the remote site, a journal of class `geo` answers nothing.
        let can_settle = !self.clearing.is_cut_off || self.script.class == City;
        if let Some(last) = draw_last_step(&mut self.rng).filter(|_| can_settle && !self.promises.is_misled) {
            Box::pin(self.clear(last)).await?;
            self.work(1).await?;
        }
        Ok(())
    }

    /// Clients and banks miss some payments, and make them again. Programs go on paying, and the timers try to.
    async fn work_during_recovery(&mut self) -> Result<(), Unmet> {
        self.pay_again().await?;
        if self.script.second_disaster.is_some() || self.rng.random() {
            self.pay_missed_again().await?;
        }
        self.work(2).await
    }

    pub(super) fn kill(&self, nodes: &[u64]) -> Result<(), Unmet> {
        nodes.iter().try_for_each(|id| self.node(*id).map(|node| node.kill(PowerLoss::LosesAll)))
    }

    fn snapshot(&mut self, nodes: &[u64]) -> Vec<Image> {
        let images: Vec<Image> =
            nodes.iter().filter_map(|id| Some(self.cluster.node(*id)?.image())).collect();
        self.copies.snapshots.extend(images.iter().cloned());
        images
    }

    fn put_back(&mut self, images: impl IntoIterator<Item = Image>) -> Result<(), Unmet> {
        for image in images {
            self.count("machines put back");
            self.node(image.node)?.put_back(image).map_err(blocked("restoring a snapshot"))?;
        }
        Ok(())
    }

    async fn start_from(&mut self, images: Vec<Image>) -> Result<(), Unmet> {
        let nodes: Vec<u64> = images.iter().map(|image| image.node).collect();
        self.put_back(images)?;
        self.cluster.heal(&nodes).await;
        Ok(())
    }

    pub(super) async fn lead_at(&self, node: u64) {
        for group in self.cluster.common.groups().filter(|group| self.cluster.leader(*group) != Some(node)) {
            self.cluster.transfer_leader(group, node).await;
        }
    }

    /// Returns the snapshots from which the city will run again.
    async fn first_disaster(&mut self) -> Result<Vec<Image>, Unmet> {
        let mishap = self.script.mishap;
        self.trade(1, Geo).await;
        self.work(1).await?;
        self.back_up()?;
        let before_cut = self.snapshot(&CITY);
        if mishap == Mishap::FormerDirectory {
            self.replace(B2).await?;
            self.let_vote(&[B2]).await?;
        }
        self.lead_at(if mishap == Mishap::LeaderSurvives { A1 } else { A2 }).await;
        self.trade(1, Geo).await;
        self.keep_standby().await?;
        // A city that runs again would time the hold out.
        let post =
            if matches!(mishap, Mishap::CityRunsAgain(_)) { None } else { Some(self.reserve().await?) };
        let remote_copy = self.snapshot(&[C1]);

        let behind: &[u64] = match mishap {
            Mishap::LeaderSurvives => &[A1, A2],
            Mishap::SurvivorFromCopy => &[],
            Mishap::FormerDirectory => &[A1, C1],
            Mishap::None | Mishap::LateDisks if self.rng.random() => &[B2, C1],
            _ => &[C1],
        };
        let ahead: Vec<u64> = (A1..=C1).filter(|id| !behind.contains(id)).collect();
        self.cluster.part(behind, &ahead, 1);
        self.cluster.clients_ask(&ahead);
        self.clearing.is_cut_off = behind.contains(&C1);
        // Later, the leader refuses class `geo` at once.
        if self.script.instructs {
            self.pay(NETTED, Geo, Duration::from_millis(100)).await;
        } else if self.rng.random() {
            self.pay_urgently().await?;
        } else {
            // No delivery or settlement of this journal makes salvage ask about it.
            self.pay_and_enquire(JOURNALS[0], Duration::from_millis(100)).await;
        }
        if let Some(post) = post {
            self.pay_with(JOURNALS[0], post, City, PATIENT).await;
        }
        self.trade(1, City).await;
        let before_loss = self.snapshot(&ahead);
        Box::pin(self.work_until_lost()).await?;
        if self.rng.random() {
            self.back_up()?;
        }
        let (survivors, lost): (&[u64], &[u64]) =
            if mishap == Mishap::LeaderSurvives { (behind, &ahead) } else { (&[C1], &CITY) };
        self.kill(lost)?;
        self.interrupt_clearing()?;
        if self.script.restarts_survivors {
            self.kill(survivors)?;
            self.cluster.heal(survivors).await;
        }

        if mishap == Mishap::SurvivorFromCopy {
            self.start_from(remote_copy).await?;
        }
        self.follow(Goal::Serving).await?;
        // Not earlier, because messages that wait at a cut arrive when it ends.
        self.cluster.part(behind, &ahead, -1);

        match mishap {
            Mishap::None
            | Mishap::LeaderSurvives
            | Mishap::SurvivorFromCopy
            | Mishap::AllOfClassGeo
            | Mishap::CityGoesOnAlone
            | Mishap::Restore(_) => {}
            Mishap::ZoneFromSnapshots => {
                self.put_back(before_loss.into_iter().filter(|image| [B1, B2].contains(&image.node)))?
            }
            Mishap::LateDisks => {
                let count = self.rng.random_range(1..=CITY.len());
                self.destroyed = CITY.sample(&mut self.rng, count).copied().collect();
                self.copies.missing = self.snapshot(&Vec::from_iter(self.destroyed.clone()));
            }
            Mishap::FormerDirectory => {
                self.destroyed = [A2, B1].into();
                self.copies.missing = self.snapshot(&[A2, B1, B2]);
                self.put_back(before_cut.into_iter().filter(|image| image.node == B2))?;
            }
            Mishap::CityRunsAgain(Moment::BeforeCut) => return Ok(before_cut),
            Mishap::CityRunsAgain(Moment::BeforeLoss) => return Ok(before_loss),
            Mishap::CityRunsAgain(Moment::AfterLoss) => return Ok(self.snapshot(&CITY)),
        }
        Ok(Vec::new())
    }

    async fn work_until_lost(&mut self) -> Result<(), Unmet> {
        if self.script.instructs {
            self.instruct().await?;
        }
        if self.script.denies_key {
            self.deny_key().await?;
        }
        self.trade(2, City).await;
        Box::pin(self.work_and_settle(3)).await?;
        if self.script.mishap == Mishap::SurvivorFromCopy {
            self.pay(JOURNALS[0], Geo, PATIENT).await;
        }
        if self.rng.random() {
            let until_loss = Duration::from_millis(self.rng.random_range(1..8));
            self.pay(JOURNALS[0], City, until_loss).await;
        }
        Ok(())
    }

    /// The city resumes its old epoch, out of the remote node's reach.
    async fn run_again(&mut self, snapshots: Vec<Image>) -> Result<(), Unmet> {
        self.cluster.part(&CITY, &[C1], 1);
        self.start_from(snapshots).await?;
        self.cluster.clients_ask(&CITY);
        self.trade(1, City).await;
        self.clearing.is_cut_off = true;
        let payments = self.new_payments(1);
        self.send_by(Channel::Program, &payments).await?;
        self.clearing.is_cut_off = false;
        sleep(Duration::from_millis(200)).await;
        if self.script.ends_alike {
            self.trade_to_first_end().await;
        }
        self.cluster.part(&CITY, &[C1], -1);
        Ok(())
    }

    /// Pays until each group's log is as long as it was when the city was lost.
    async fn trade_to_first_end(&mut self) {
        for (group, journal) in self.cluster.common.groups().zip(JOURNALS) {
            let end = self.copies.spoil_next_copies(group);
            let last = CITY.iter().filter_map(|id| self.cluster.node(*id)?.durable_last(group)).max();
            for _ in last.unwrap_or(end)..end {
                self.pay(journal, City, PATIENT).await;
            }
        }
    }

    pub(super) async fn second_disaster(&mut self) -> Result<(), Unmet> {
        match self.script.second_disaster {
            None => Ok(()),
            Some(SecondDisaster::CityLost) => Box::pin(self.lose_city_again()).await,
            Some(SecondDisaster::SurvivorLost) => Box::pin(self.lose_survivor()).await,
            Some(SecondDisaster::Restore(aim)) => {
                let goal = [Goal::Serving, Goal::FailedBack, Goal::Finished][self.rng.random_range(0..3)];
                // Nodes that run again have to be fenced first.
                self.follow(if matches!(self.script.mishap, Mishap::CityRunsAgain(_)) {
                    Goal::FailedBack
                } else {
                    goal
                })
                .await?;
                if self.rng.random() {
                    self.back_up()?;
                }
                self.salvage_in_part().await?;
                self.trade(1, City).await;
                self.work(2).await?;
                Box::pin(self.restore(aim)).await?;
                Box::pin(self.work_during_recovery()).await
            }
        }
    }

    async fn lose_city_again(&mut self) -> Result<(), Unmet> {
        self.follow(Goal::FailedBack).await?;
        self.lead_at(A1).await;
        self.trade(1, Geo).await;
        self.cluster.part(&[C1], &CITY, 1);
        self.cluster.clients_ask(&CITY);
        self.clearing.is_cut_off = true;
        self.trade(1, City).await;
        self.snapshot(&CITY);
        // This disaster may lose a part of the first one's salvage.
        if self.script.is_careless && self.rng.random() {
            self.begin_salvage().await?;
        }
        self.trade(1, City).await;
        self.work(2).await?;
        self.kill(&CITY)?;
        self.interrupt_clearing()?;
        self.follow(Goal::Serving).await?;
        self.cluster.part(&[C1], &CITY, -1);
        Ok(())
    }

    /// The city's nodes are fenced, and their logs are salvaged. Then the survivor is lost with all that it has booked and decided.
    async fn lose_survivor(&mut self) -> Result<(), Unmet> {
        self.cluster.heal(&CITY).await;
        takeover::fenced(&self.cluster, &CITY, &[C1]).await?;
        for id in CITY {
            self.copies.hand_in(self.node(id)?.image());
        }
        self.salvage_in_part().await?;
        self.trade(1, City).await;
        self.work(2).await?;
        // The witness takes it that a fenced log never goes on.
        self.cluster.common.witness.suspend();
        self.kill(&[C1])?;
        self.interrupt_clearing()?;
        self.follow(Goal::Serving).await?;
        self.work(1).await
    }
}
