//! The operator gathers, salvages and decides. A question that nothing in the story gives a reason for is a violation.

use std::time::Duration;

use futures::FutureExt;
use rand::RngExt;
use tercet_datadir::salvage::commands::Setting;
use tercet_proto::v1;
use tercet_proto::v1::salvage_report::Pending;
use tercet_recovery::abandoned::Abandoned;
use tercet_recovery::error::Error;
use tercet_recovery::guide::histories::{Next, next};
use tercet_recovery::salvage::{Event, Order, Output, Salvage, Scope};
use tercet_service::requests::abandoned::write_off;
use tokio::time::sleep;

use super::clients::HOLD_TIMEOUT_SECONDS;
use super::copies::at_hand;
use super::{Recovery, blocked};
use crate::sim::cluster::Unmet;
use crate::sim::house::connection::OPERATORS;
use crate::sim::trace::Trace;

/// What the operator keeps of a salvage's output.
struct Terminal<'a> {
    trace: &'a Trace,
    lost_access: Option<String>,
}

impl Output for Terminal<'_> {
    fn tell(&mut self, event: Event<'_>) -> Result<(), Error> {
        match event {
            Event::LostChange(change) => {
                if let Setting::Access(toml) = change.setting {
                    self.lost_access = Some(toml.to_owned());
                }
            }
            Event::Reported { history, report, .. } => self.trace.event(format_args!(
                "recovery: {} is {:?}: {report:?}",
                history.stored.id,
                history.stored.state()
            )),
            _ => {}
        }
        Ok(())
    }
}

impl Recovery<'_> {
    /// Returns false if the guide has nothing left to do.
    pub(super) async fn take_salvage_step(&mut self, all: &[Abandoned]) -> Result<bool, Unmet> {
        Box::pin(self.try_endings(all)).await?;
        let order = match next(all, &at_hand(&self.copies.open(all)), false) {
            None => return Ok(false),
            Some(Next::Salvage) => Order::default(),
            Some(Next::Decide(history)) => self.decide(all, history).await?,
            Some(Next::Confirm(history)) => {
                let is_final = self.script.is_careless && self.rng.random() || !self.gather(all, history);
                if is_final {
                    self.count("statements");
                }
                Order { is_final, scope: Scope::Only(history.stored.id.clone()), ..Order::default() }
            }
            Some(Next::Gather(history)) => {
                if all.last().is_some_and(|newest| !newest.is_open()) && history.report().sources.is_empty() {
                    // The disks of the first disaster take a while to find.
                    sleep(Duration::from_secs((HOLD_TIMEOUT_SECONDS + 1).into())).await;
                }
                if !self.gather(all, history) {
                    return self.write_off(history).await.map(|()| true);
                }
                Order::default()
            }
        };
        self.salvage(order).await?;
        Ok(true)
    }

    /// Salvages once while the remote site is cut off. That stops at the first entry of class `geo`.
    pub(super) async fn begin_salvage(&mut self) -> Result<(), Unmet> {
        let all = self.histories().await?;
        for history in &all {
            self.gather(&all, history);
        }
        match self.salvage(Order::default()).await {
            Err(why) if !why.contains("class geo") => Err(why),
            _ => Ok(()),
        }
    }

    /// Returns whether there was anything to copy.
    pub(super) fn gather(&mut self, all: &[Abandoned], history: &Abandoned) -> bool {
        let kinds = self.copies.gather(all, history, self.script.is_careless, &mut self.rng);
        kinds.iter().for_each(|kind| self.count(kind));
        !kinds.is_empty()
    }

    async fn write_off(&mut self, history: &Abandoned) -> Result<(), Unmet> {
        if self.copies.missing.is_empty() {
            return Err(format!(
                "liveness: all disks are salvaged, and the guide asks for more: {:?}",
                history.report().gaps
            ));
        }
        self.count("write-offs");
        self.has_given_up = true;
        let request = v1::WriteOffHistoryRequest {
            id: history.stored.id.clone(),
            reason: "burnt".into(),
            ..Default::default()
        };
        let connection = self.connect();
        let written_off = connection.at_leader(0, request, |desk, request| {
            async move { write_off(&desk.replica, OPERATORS[1], request).await }.boxed()
        });
        written_off.await.map(drop).map_err(blocked("the write-off"))
    }

    /// Answers the first question, and returns the order for the next salvage.
    async fn decide(&mut self, all: &[Abandoned], history: &Abandoned) -> Result<Order, Unmet> {
        let mut order = Order::default();
        let Some(Pending { entry, why, flag, command }) = history.report().first_pending.first() else {
            return Ok(order);
        };
        self.count("decisions");
        let may_be_shown = why.contains("may have shown it") && !self.script.has_geo_journals();
        if !history.report().gaps.is_empty() && self.gather(all, history) {
            // Better copies may answer it.
        } else if self.told.paid_again.contains(entry) {
            order.leave.push(entry.clone());
            order.reason = "paid again".into();
        } else if command.starts_with("tercet access apply") {
            if let Some(toml) = self.salvage(Order::default()).await? {
                self.set_access(toml).await?;
            }
        } else if command.starts_with("tercet settle prepare") {
            self.prepare().await?;
        } else if flag == "--accept" && (self.told.was_instructed(entry) || may_be_shown) {
            order.accept.push(entry.clone());
        } else if flag == "--rebook" && self.has_given_up {
            order.rebook = true;
        } else if !self.gather(all, history) {
            return Err(format!("question: nothing has happened that explains {entry}: {why}"));
        }
        Ok(order)
    }

    /// Runs a salvage, and again if it was killed. Returns the lost access table that it has found.
    async fn salvage(&mut self, order: Order) -> Result<Option<String>, Unmet> {
        let order = Order { book: true, ..order };
        let mut terminal = Terminal { trace: self.cluster.trace(), lost_access: None };
        loop {
            self.count("salvages");
            let all = self.histories().await?;
            let connection = self.connect();
            let mut salvage = Salvage::new(&connection, &order, &all).map_err(blocked("salvage"))?;
            let sources = self.copies.open(&all);
            at_hand(&sources).iter().for_each(|found| salvage.consider(found));
            salvage.load(sources);
            let life = self.rng.random_range(0..200);
            let is_mortal = self.script.is_careless && self.rng.random_ratio(1, 4);
            tokio::select! {
                biased;
                () = connection.die_after(life), if is_mortal => {}
                ended = Box::pin(salvage.book(&self.copies, &[], &mut terminal)) => {
                    ended.map_err(blocked("salvage"))?;
                    return Ok(terminal.lost_access);
                }
            }
            self.count("killed salvages");
            // The operator believes the guide if it says that nothing is left.
            if next(&self.histories().await?, &at_hand(&self.copies.open(&all)), false).is_none() {
                return Ok(None);
            }
        }
    }
}
