//! The operator gathers, salvages and decides. A question that nothing in the story gives a reason for is a violation.

use std::time::Duration;

use futures::FutureExt;
use rand::RngExt;
use tercet_datadir::salvage::commands::Setting;
use tercet_proto::v1;
use tercet_proto::v1::salvage_report::Pending;
use tercet_recovery::abandoned::{Abandoned, AtHand};
use tercet_recovery::error::Error;
use tercet_recovery::guide::histories::{Next, next};
use tercet_recovery::salvage::backup::{self, BackedUp, Copied};
use tercet_recovery::salvage::{Event, Order, Output, Salvage, Scope};
use tercet_service::requests::abandoned::write_off;
use tokio::time::sleep;

use super::banks::JOURNAL;
use super::clients::HOLD_TIMEOUT_SECONDS;
use super::copies::at_hand;
use super::decisions::Notes;
use super::operator::{ASSISTANT, DECIDER};
use super::{Recovery, blocked};
use crate::sim::cluster::Unmet;
use crate::sim::house::connection::Connection;
use crate::sim::trace::Trace;

/// What the operator keeps of a salvage's output.
struct Terminal<'a> {
    trace: &'a Trace,
    notes: &'a mut Notes,
    /// The withdrawn payments that the order does not name.
    unknown: &'a [String],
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
            Event::Decided => self.notes.keep_only(self.unknown),
            Event::Booked(tally) => {
                tally.lines.iter().try_for_each(|line| self.notes.read_line(line)).map_err(Error::other)?;
            }
            Event::Reported { history, report, .. } => {
                let (id, state) = (&history.stored.id, history.stored.state());
                self.trace.event(format_args!("recovery: {id} is {state:?}: {report:?}"));
            }
            _ => {}
        }
        Ok(())
    }
}

impl Recovery<'_> {
    /// Returns false if the guide has nothing left to do.
    pub(super) async fn take_salvage_step(&mut self, all: &[Abandoned]) -> Result<bool, Unmet> {
        Box::pin(self.try_endings(all)).await?;
        let order = match next(all, &self.at_hand(all)?, self.gives_backup()) {
            None if Box::pin(self.count_overlooked(all)).await? > 0 => Order::default(),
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

    /// Takes the first steps of the salvage, up to five.
    pub(super) async fn salvage_in_part(&mut self) -> Result<(), Unmet> {
        for _ in 0..self.rng.random_range(0..=5) {
            let all = self.histories().await?;
            // Nodes that have not rejoined keep their directories.
            let lacks_sources =
                matches!(next(&all, &self.at_hand(&all)?, self.gives_backup()), Some(Next::Gather(_)));
            if lacks_sources {
                if all.iter().filter(|history| self.gather(&all, history)).count() == 0 {
                    break;
                }
            } else if !Box::pin(self.take_salvage_step(&all)).await? {
                break;
            }
        }
        Ok(())
    }

    const fn gives_backup(&self) -> bool {
        self.is_restored && self.script.salvages_backup
    }

    /// What the backup holds of the histories, if the operator gives it.
    fn backed_up(&self, all: &[Abandoned]) -> Result<Vec<BackedUp>, Unmet> {
        let stores = std::slice::from_ref(&self.backup.store);
        backup::backed_up(stores, &self.backup.keys, all, &|_| self.gives_backup())
            .map_err(blocked("reading the backup"))
    }

    fn at_hand(&self, all: &[Abandoned]) -> Result<Vec<AtHand>, Unmet> {
        let epochs = self.backed_up(all)?.into_iter().map(|epoch| epoch.found);
        Ok(at_hand(&self.copies.open(all)).into_iter().chain(epochs).collect())
    }

    /// Hands the sources to a salvage. The result must outlive it.
    fn load(&self, all: &[Abandoned], salvage: &mut Salvage<'_>) -> Result<Vec<Copied>, Unmet> {
        let (mut sources, mut epochs, mut kept) = (self.copies.open(all), self.backed_up(all)?, Vec::new());
        at_hand(&sources)
            .iter()
            .chain(epochs.iter().map(|epoch| &epoch.found))
            .for_each(|it| salvage.consider(it));
        epochs.retain(|epoch| salvage.wants_backup(epoch.found.owner));
        for epoch in epochs {
            let (copied, source) =
                backup::copy(&self.host(), epoch).map_err(blocked("copying the backup"))?;
            sources.push(source);
            kept.push(copied);
        }
        salvage.load(sources);
        Ok(kept)
    }

    /// What the guide asks before it calls a recovery finished.
    async fn count_overlooked(&self, all: &[Abandoned]) -> Result<u64, Unmet> {
        let (connection, order) =
            (self.connect(), Order { book: true, has_backup: self.gives_backup(), ..Order::default() });
        let mut salvage = Salvage::new(&connection, &order, all).map_err(blocked("the guide"))?;
        let _kept = self.load(all, &mut salvage)?;
        if !salvage.chosen().iter().any(|owner| all[*owner].is_closed()) {
            return Ok(0);
        }
        salvage.count_overlooked(&self.copies).await.map_err(blocked("the guide"))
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
            async move { write_off(&desk.replica, DECIDER, request).await }.boxed()
        });
        written_off.await.map(drop).map_err(blocked("the write-off"))
    }

    /// Answers the questions about the house, or else the first one, and returns the order for the next salvage.
    async fn decide(&mut self, all: &[Abandoned], history: &Abandoned) -> Result<Order, Unmet> {
        let (mut order, questions) = (Order::default(), &history.report().first_pending);
        let Some(Pending { entry, why, flag, command }) = questions.first() else { return Ok(order) };
        self.count("decisions");
        let may_be_shown = why.contains("may have shown it") && !self.script.mishap.has_geo_journals();
        if history.has_target() {
            (order.scope, order.after_target) = (Scope::Only(history.stored.id.clone()), true);
        }
        let is_of_house = |question: &&Pending| question.entry.starts_with(&format!("{JOURNAL}:"));
        if !history.report().gaps.is_empty() && self.gather(all, history) {
            // Better copies may answer it.
        } else if questions.iter().any(|question| question.flag == "--after-target") {
            // The wrong entries are among the withdrawn ones.
        } else if questions.iter().any(|question| is_of_house(&question)) {
            // These may be gone once the later history is decided.
            let follows = |question: &&Pending| question.why.starts_with("a later history has it, too");
            let only_follow = questions.iter().filter(is_of_house).all(|question| follows(&question));
            for question in questions.iter().filter(is_of_house).filter(|it| only_follow || !follows(it)) {
                self.note(format_args!("salvage asks {question:?}"));
                Box::pin(self.decide_for_house(question, &mut order)).await?;
            }
        } else if flag == "--accept" && self.told.paid_again.contains(entry) && self.is_paid_as(entry).await?
        {
            // A second disaster has brought it back, and has lost the other one.
            order.accept.push(entry.clone());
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
        } else if why.contains("had timed out, and has been paid since") && self.has_given_up {
            // The hold has timed out while the disk with its POST was written off.
            order.leave.push(entry.clone());
            order.reason = "the payer is told".into();
        } else if flag == "--rebook" && self.has_given_up {
            order.rebook = true;
        } else if !self.gather(all, history) {
            return Err(format!("question: nothing has happened that explains {entry}: {why}"));
        }
        Ok(order)
    }

    /// Runs a salvage, and again if it was killed. Returns the lost access table that it has found.
    async fn salvage(&mut self, order: Order) -> Result<Option<String>, Unmet> {
        let operator = if order.is_final { DECIDER } else { ASSISTANT };
        let given = Order { book: true, has_backup: self.gives_backup(), operator: operator.into(), ..order };
        // The withdrawn payments that these sources do not have.
        let mut unknown = Vec::new();
        loop {
            self.count("salvages");
            self.undo_withdrawn().await?;
            let (all, mut order) = (self.histories().await?, given.clone());
            self.notes.leave_withdrawn(&mut order, &unknown)?;
            let connection = Connection::new(&self.cluster, operator, 0);
            let mut salvage = Salvage::new(&connection, &order, &all).map_err(blocked("salvage"))?;
            let _kept = self.load(&all, &mut salvage)?;
            let life = self.rng.random_range(0..400);
            let is_mortal = self.script.is_careless && self.rng.random_ratio(1, 4);
            let mut terminal = Terminal {
                trace: self.cluster.trace(),
                notes: &mut self.notes,
                unknown: &unknown,
                lost_access: None,
            };
            let ended = tokio::select! {
                biased;
                () = connection.die_after(life), if is_mortal => None,
                ended = Box::pin(salvage.book(&self.copies, &[], &mut terminal)) => Some(ended),
            };
            let lost_access = terminal.lost_access;
            match ended {
                Some(Err(Error::UnknownEntry(name)))
                    if self.notes.is_withdrawn(&name) && !unknown.contains(&name) =>
                {
                    unknown.push(name);
                }
                Some(ended) => return ended.map(|_| lost_access).map_err(blocked("salvage")),
                None => {
                    self.count("killed salvages");
                    // The operator believes the guide if it says that nothing is left.
                    let all = self.histories().await?;
                    if next(&all, &self.at_hand(&all)?, self.gives_backup()).is_none() {
                        return Ok(None);
                    }
                }
            }
        }
    }
}
