//! What the operator decides about the lost entries of the clearing house. The operator asks the payment's bank, and looks at the journal.
//!
//! Invariant: a decision that a salvage has recorded is never given again, unless a salvage asks for it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use rand::RngExt;
use rand::seq::IteratorRandom;
use serde_json::Value;
use tercet_clearing::import::Contents;
use tercet_clearing::once;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::salvage_report::Pending;
use tercet_recovery::salvage::{Order, Selection};

use super::banks::{Channel, JOURNAL};
use super::clearing::Step;
use super::clients::PATIENT;
use super::script::Mishap;
use super::{Recovery, blocked};
use crate::sim::cluster::Unmet;
use crate::sim::house::opening::{entry, postings};

/// A payment that its bank has withdrawn, and that no salvage has left out yet.
struct Withdrawal {
    payment: usize,
    name: String,
    /// The file by which the operator names it. None: by its key.
    file: Option<PathBuf>,
}

/// The operator's notes.
#[derive(Default)]
pub(super) struct Notes {
    withdrawals: Vec<Withdrawal>,
    /// What salvage has printed of each entry that needs a decision, by its name.
    lines: BTreeMap<String, Value>,
    /// The names that the operator has left out.
    left: BTreeSet<String>,
    /// The names of the steps that the operator has taken by hand since the last disaster.
    repeated: BTreeSet<String>,
}

impl Notes {
    pub(super) fn read_line(&mut self, text: &str) -> serde_json::Result<()> {
        let line: Value = serde_json::from_str(text)?;
        let [journal, key] =
            [&line["salvage"]["journal"], &line["entry"]["key"]].map(|it| it.as_str().unwrap_or_default());
        self.lines.insert(format!("{journal}:{key}"), line);
        Ok(())
    }

    /// A disaster may have lost the steps that were taken by hand.
    pub(super) fn forget_steps(&mut self) {
        self.repeated.clear();
    }

    /// A salvage has recorded the withdrawn payments, except those that it has called `unknown`.
    pub(super) fn keep_only(&mut self, unknown: &[String]) {
        self.withdrawals.retain(|it| unknown.contains(&it.name));
    }

    /// Adds the withdrawn payments to an order, except those that salvage has called `unknown`.
    pub(super) fn leave_withdrawn(&self, order: &mut Order, unknown: &[String]) -> Result<(), Unmet> {
        for Withdrawal { name, file, .. } in self.withdrawals.iter().filter(|it| !unknown.contains(&it.name))
        {
            order.reason = "its bank has withdrawn it".into();
            match file {
                Some(path) => {
                    let contents = Contents::read(path).map_err(blocked("reading a wrong file"))?;
                    order.leave_selected.push(Selection::File(name.clone(), contents));
                }
                None => order.leave.push(name.clone()),
            }
        }
        Ok(())
    }

    pub(super) fn is_withdrawn(&self, name: &str) -> bool {
        self.withdrawals.iter().any(|it| it.name == name)
    }
}

/// The session of a lost step of a settlement, and which step it is.
fn step_of(Pending { entry, command, .. }: &Pending) -> Option<(u32, Step)> {
    let session = entry.split_once(":settle-")?.1.split('-').next()?.parse().ok()?;
    let step = match command.split(' ').nth(2) {
        Some("prepare") => Step::Prepare,
        Some("final") => Step::Final,
        _ if entry.contains("-step-") => Step::Cover,
        // It is there, and the difference has been instructed.
        _ => Step::Close,
    };
    Some((session, step))
}

impl Recovery<'_> {
    /// A bank tells the operator that a payment for which it has a receipt must not be paid. `file` has nothing else that is right.
    pub(super) fn withdraw(&mut self, payment: usize, file: Option<PathBuf>) {
        let Some(key) = self.sent.keys.get(&payment) else { return };
        self.notes.withdrawals.push(Withdrawal { payment, name: format!("{JOURNAL}:{key}"), file });
        self.promises.withdraw(payment);
        self.count("withdrawn payments");
    }

    /// A bank misses one of its payments after a disaster, and makes it again under a new id.
    pub(super) async fn pay_missed_again(&mut self) -> Result<(), Unmet> {
        let in_force = self.in_force().await?;
        let paid = self.promises.payments.iter().filter(|payment| payment.is_simply_paid());
        let missed =
            paid.map(|it| it.transfer.number).filter(|it| in_force.iter().all(|(paid, _)| paid != it));
        let Some(payment) = missed.choose(&mut self.rng) else { return Ok(()) };
        if self.enquire(payment, PATIENT).await != Some(false) {
            return Ok(());
        }
        self.withdraw(payment, None);
        self.pay_under_new_id(payment, Channel::Program).await
    }

    /// Reverses the withdrawn payments that are in force before any salvage has left them out.
    pub(super) async fn undo_withdrawn(&mut self) -> Result<(), Unmet> {
        for payment in Vec::from_iter(self.notes.withdrawals.iter().map(|it| it.payment)) {
            if self.undo(payment).await? {
                self.notes.withdrawals.retain(|it| it.payment != payment);
            }
        }
        Ok(())
    }

    /// Reverses a payment. Returns whether it was in force.
    async fn undo(&mut self, payment: usize) -> Result<bool, Unmet> {
        let Some((_, paid)) = self.in_force().await?.into_iter().find(|(paid, _)| *paid == payment) else {
            return Ok(false);
        };
        self.lift_restrictions().await;
        let (key, relation) = (paid.entry.unwrap_or_default().key, v1::link::Relation::Reverses.into());
        let transfer = &self.promises.payments[payment].transfer;
        let reversal = v1::Entry {
            postings: postings([transfer.to, transfer.from], transfer.amount, "CNY"),
            link: Some(Box::new(v1::Link { key, relation, content_hash: paid.content_hash })),
            business_date: self.open_date().await.unwrap_or_default(),
            ..entry(format!("undo-{}", self.clearing.next_serial()), Kind::Reversal)
        };
        once::append(&self.connect(), JOURNAL, reversal).await.map_err(blocked("a reversal"))?;
        self.count("reversals");
        Ok(true)
    }

    /// The payment that a lost entry is about: by its amount, or by that of the entry which has its key now.
    async fn payment_behind(&self, name: &str) -> Option<usize> {
        let line = self.notes.lines.get(name)?;
        let amount = match &line["entry"]["postings"][0]["amount"] {
            Value::Null => {
                let seq = line["salvage"]["now_seq"].as_u64()?;
                once::get(&self.connect(), JOURNAL, By::Seq(seq)).await.ok()?.entry?.postings.first()?.amount
            }
            amount => amount.as_i64().or_else(|| amount.as_str()?.parse().ok())?,
        };
        self.promises.with_amount(amount)
    }

    /// Answers a question about the house's journal, by what it adds to the order or does before the next salvage.
    pub(super) async fn decide_for_house(
        &mut self,
        question: &Pending,
        order: &mut Order,
    ) -> Result<(), Unmet> {
        let Pending { entry: name, why, flag, .. } = question;
        if let Some((session, step)) = step_of(question) {
            // A lost PREPARED may wait behind an earlier question.
            let prepared = By::Key(format!("settle-{session}-CNY-prepared"));
            if step > Step::Prepare && once::get(&self.connect(), JOURNAL, prepared).await.is_err() {
                return Ok(());
            }
            if step > Step::Close && self.notes.repeated.insert(name.clone()) {
                self.count("steps repeated by hand");
                return Box::pin(self.settle(session, step, true)).await;
            }
            if why.contains("have the central bank correct its transfers") {
                self.correct_transfers(session).await?;
            }
        } else if why.contains("has given their numbers to other files") {
            // A restore can drop a delivery that no bank has collected, whose numbers are then given again.
            if self.script.mishap != Mishap::CityGoesOnAlone && !self.is_restored {
                return Err(format!("question: only a false statement explains {name}: {why}"));
            }
            self.have_credits_compared();
        } else if let Some(payment) = self.payment_behind(name).await {
            self.promises.decide(payment);
            let is_in_force = self.in_force().await?.iter().any(|(paid, _)| *paid == payment);
            if !self.promises.payments[payment].is_wanted() {
                // The question may be gone once the payment is reversed.
                if self.undo(payment).await? && self.rng.random() {
                    return Ok(());
                }
            } else if !flag.is_empty() && (!is_in_force || self.notes.left.contains(name)) {
                order.accept.push(name.clone());
                return Ok(());
            } else if !is_in_force {
                return match self.lift_restrictions().await || self.notes.repeated.insert(name.clone()) {
                    true => Ok(()),
                    false => Err(format!("question: nothing books payment {payment}, {name}: {why}")),
                };
            }
        } else if !name.contains(":rule-") {
            return Err(format!("question: nothing has happened that explains {name}: {why}"));
        } else if why.contains("Correct the account, and then accept the entry") {
            self.lift_restrictions().await;
            order.accept.push(name.clone());
            return Ok(());
        }
        self.notes.left.insert(name.clone());
        order.leave.push(name.clone());
        order.reason = "the journal has what is owed".into();
        Ok(())
    }
}
