//! A house whose journals all have class `geo` loses its city. Perhaps the city has gone on alone before.
//!
//! Invariants: while clearing goes on, no payment is missing that a client was told of, unless the operator's statement is false and no
//! old node has reported yet. With a true statement and a remote node that has watched, clearing never stops.

use std::time::Duration;

use rand::RngExt;
use tercet_ledger::ledger::Command;
use tercet_ledger::placement::{Budget, Policy};
use tercet_proto::v1::DurabilityClass::Geo;
use tercet_recovery::abandoned::Abandoned;
use tokio::time::sleep;

use super::Recovery;
use super::clients::{JOURNALS, NETTED, PATIENT};
use super::operator::Goal;
use super::script::{Mishap, SecondDisaster};
use super::story::{A2, C1, CITY};
use crate::sim::cluster::Unmet;

/// Within this time, the remote node has stored a proof of its contact, and each group's leader knows of a change in group 0.
const SETTLED: Duration = Duration::from_secs(2);

impl Recovery<'_> {
    pub(super) async fn presumed_story(&mut self) -> Result<(), Unmet> {
        let goes_on_alone = self.script.mishap == Mishap::CityGoesOnAlone;
        let has_watched = !self.script.restarts_survivors;
        self.lose_city(goes_on_alone).await?;
        self.judge_clearing(has_watched, !goes_on_alone).await?;
        Box::pin(self.work_after_takeover()).await?;
        if self.script.second_disaster == Some(SecondDisaster::SurvivorLost) {
            return self.second_disaster().await;
        }
        self.follow(Goal::FailedBack).await?;
        let must_go_on = has_watched && !goes_on_alone;
        self.judge_clearing(must_go_on, true).await?;
        if self.script.second_disaster != Some(SecondDisaster::CityLost) {
            return self.second_disaster().await;
        }
        self.lose_city(false).await?;
        self.judge_clearing(must_go_on, true).await
    }

    /// In the short case, the house goes on as on any day.
    async fn work_after_takeover(&mut self) -> Result<(), Unmet> {
        if !self.histories().await?.iter().all(Abandoned::is_presumed) {
            return self.work(2).await;
        }
        self.count_seed("seeds with the short case");
        Box::pin(self.resume_clearing()).await?;
        self.work_and_settle(2).await
    }

    /// Ends when the remote node has taken over.
    async fn lose_city(&mut self, goes_on_alone: bool) -> Result<(), Unmet> {
        self.lead_at(A2).await;
        self.trade(1, Geo).await;
        self.pay(NETTED, Geo, PATIENT).await;
        self.work(2).await?;
        self.keep_standby().await?;
        self.back_up()?;
        sleep(SETTLED).await;
        self.pay_and_enquire(JOURNALS[0], PATIENT).await;
        self.cluster.part(&[C1], &CITY, 1);
        self.cluster.clients_ask(&CITY);
        self.clearing.is_cut_off = true;
        let patience = Duration::from_millis(self.rng.random_range(5..200));
        self.pay_and_enquire(JOURNALS[1], patience).await;
        if goes_on_alone {
            self.declare_remote_site_lost().await?;
            self.trade(1, Geo).await;
            self.clearing.is_cut_off = false;
            Box::pin(self.work_and_settle(4)).await?;
            if self.rng.random_ratio(7, 8) {
                Box::pin(self.pay_anyhow()).await?;
                Box::pin(self.deliver()).await?;
            }
            self.promises.is_misled = true;
        } else {
            self.work(2).await?;
        }
        self.kill(&CITY)?;
        self.interrupt_clearing()?;
        if self.script.restarts_survivors {
            self.kill(&[C1])?;
            self.cluster.heal(&[C1]).await;
        }
        self.follow(Goal::Serving).await?;
        self.cluster.part(&[C1], &CITY, -1);
        Ok(())
    }

    async fn declare_remote_site_lost(&mut self) -> Result<(), Unmet> {
        self.count("cities that went on alone");
        let budget = Budget { entries: 1_000, seconds: 1_000, ..Budget::default() };
        let policy = Policy { adaptive: true, degrade_after_ms: 100, budget }.for_emergency();
        let command = Command::SetPolicy { policy, at_once: true };
        for group in self.cluster.common.groups() {
            if !self.cluster.propose_in(group, &command).await {
                return Err("blocked: the policy is not set".into());
            }
        }
        Ok(())
    }

    /// Tries to close a session without a waiver. `can_tell`: the cluster is able to know whether something is missing.
    async fn judge_clearing(&mut self, must_go_on: bool, can_tell: bool) -> Result<(), Unmet> {
        if can_tell && !must_go_on {
            sleep(SETTLED).await;
        }
        if !self.close_session().await? {
            self.count("endings held back");
            return if must_go_on {
                Err("liveness: clearing waits, and nothing speaks for that".into())
            } else {
                Ok(())
            };
        }
        self.count("sessions closed without the old disks");
        self.check(can_tell.then_some("clearing goes on")).await
    }
}
