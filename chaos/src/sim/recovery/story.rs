//! What happens to the machines: the disasters, the snapshots that they are restored from, and the disks that turn up late.
//!
//! Invariant: each receipt is on some disk that the operator gets in the end. A machine that goes back leaves a trace on another one,
//! because no recovery can notice it otherwise.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tercet_proto::v1::DurabilityClass::{City, Geo};
use tercet_storage::disk::PowerLoss;
use tokio::time::sleep;

use super::clients::{JOURNALS, NETTED, PATIENT};
use super::operator::Goal;
use super::script::{Mishap, Moment};
use super::{Recovery, blocked};
use crate::sim::cluster::Unmet;
use crate::sim::node::Image;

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
        if self.script.has_geo_journals() {
            return Box::pin(self.presumed_story()).await;
        }
        let resumed = Box::pin(self.first_disaster()).await?;
        self.pay_again().await?;
        if !resumed.is_empty() {
            let goal = if self.rng.random() { Goal::Rejoined } else { Goal::Salvaged };
            self.follow(goal).await?;
            self.run_again(resumed).await?;
        }
        if self.script.has_second_disaster {
            self.follow(Goal::FailedBack).await?;
            self.second_disaster().await?;
        }
        self.follow(Goal::Finished).await?;
        while let Some(disk) = self.copies.missing.pop() {
            self.count("late disks");
            if self.rng.random_ratio(1, 3) {
                self.start_from(vec![disk]).await?;
            } else {
                self.copies.hand_in(disk);
            }
            self.follow(Goal::Finished).await?;
        }
        self.check(Some("the recovery is finished with all disks")).await?;
        Box::pin(self.end_day()).await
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
        let before_cut = self.snapshot(&CITY);
        if mishap == Mishap::FormerDirectory {
            self.replace(B2).await?;
            self.let_vote(&[B2]).await?;
        }
        self.lead_at(if mishap == Mishap::LeaderSurvives { A1 } else { A2 }).await;
        self.trade(1, Geo).await;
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
        if self.script.instructs {
            self.pay(NETTED, Geo, Duration::from_millis(100)).await;
        }
        if let Some(post) = post {
            self.pay_with(JOURNALS[0], post, City, PATIENT).await;
        }
        self.trade(1, City).await;
        let before_loss = self.snapshot(&ahead);
        self.work_until_lost().await?;
        let (survivors, lost): (&[u64], &[u64]) =
            if mishap == Mishap::LeaderSurvives { (behind, &ahead) } else { (&[C1], &CITY) };
        self.kill(lost)?;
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
            | Mishap::CityGoesOnAlone => {}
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
        sleep(Duration::from_millis(200)).await;
        self.cluster.part(&CITY, &[C1], -1);
        Ok(())
    }

    async fn second_disaster(&mut self) -> Result<(), Unmet> {
        self.count("second disasters");
        self.lead_at(A1).await;
        self.trade(1, Geo).await;
        self.cluster.part(&[C1], &CITY, 1);
        self.cluster.clients_ask(&CITY);
        self.trade(1, City).await;
        self.snapshot(&CITY);
        // This disaster may lose a part of the first one's salvage.
        if self.script.is_careless && self.rng.random() {
            self.begin_salvage().await?;
        }
        self.trade(1, City).await;
        self.kill(&CITY)?;
        self.follow(Goal::Serving).await?;
        self.cluster.part(&[C1], &CITY, -1);
        Ok(())
    }
}
