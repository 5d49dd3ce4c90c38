//! Banks that pay in two phases: they reserve, and then post at once, post around the deadline, or never come back. Half of their holds state
//! their own time-out.
//!
//! Invariants: by true time, no hold ends before its time-out; every hold ends, with the fate that its bank expects; a POST that was
//! acknowledged is accepted again after a takeover has lost it.

use std::cell::Cell;
use std::time::Duration;

use prost::Message as _;
use tercet_clearing::{Failure, once};
use tercet_ledger::ledger::Command;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;
use tokio::time::{Instant, sleep, sleep_until};

use super::connection::{OPERATORS, WRITER};
use super::opening::{blocked, entry};
use super::script::{Payment, Phases};
use super::{House, JOURNAL};
use crate::sim::cluster::Unmet;

/// The beginning of the key of every hold.
pub(super) const HOLD: &str = "hold-";
/// How long a hold may stay open under a stable leader, which waits up to a minute for its wall clock.
const LATEST_END: Duration = Duration::from_secs(75);
/// How long before the deadline a bank asks whether its hold is still open.
const LAST_ENQUIRY: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(250);

/// A booked hold, as its bank knows it.
pub(super) struct Hold {
    key: String,
    /// The true time at which it was first sent, plus the time-out.
    deadline: Instant,
    /// Like the POST of the client libraries, it has no references of its own.
    post: v1::Entry,
    /// Whether it reserves more than that POST books.
    has_surplus: bool,
    /// Whether that POST was ever acknowledged.
    is_posted: Cell<bool>,
}

impl Hold {
    /// Call it when the bank hears that the hold has timed out.
    fn check_not_early(&self) -> Result<(), Unmet> {
        match self.deadline.saturating_duration_since(Instant::now()) {
            Duration::ZERO => Ok(()),
            left => Err(format!("time-out: {} has ended at least {left:?} early", self.key)),
        }
    }

    fn check_fate(&self, fate: &v1::Fate) -> Result<(), Unmet> {
        let is_posted = self.is_posted.get();
        let expected = match is_posted && !self.has_surplus {
            true => (State::Posted, false, None),
            false => (State::Voided, true, Some(is_posted)),
        };
        if (fate.state(), fate.timed_out, fate.partly_posted) != expected {
            return Err(format!("time-out: {} has {fate:?}, and its bank expects {expected:?}", self.key));
        }
        if fate.timed_out { self.check_not_early() } else { Ok(()) }
    }
}

impl House<'_> {
    pub(super) async fn append_as(&self, author: &str, entry: &v1::Entry) -> Result<v1::Receipt, Failure> {
        self.command(
            author,
            async |context| Ok(once::append(context.journals, JOURNAL, entry.clone()).await?),
        )
        .await
    }

    /// The inner error is the journal's refusal.
    async fn try_to_reserve(&self, payment: &Payment, attempt: u32) -> Result<Result<Hold, Failure>, Unmet> {
        let (key, has_surplus) =
            (format!("{HOLD}{}-{attempt}", payment.id), payment.phases == Phases::PostedInPart);
        let mut hold =
            v1::Entry { key: key.clone(), kind: Kind::Hold.into(), ..self.entry_of(payment).await? };
        let mut post = v1::Entry {
            postings: hold.postings.clone(),
            business_date: self.today(),
            ..entry(format!("post-{key}"), Kind::Post)
        };
        if has_surplus {
            hold.postings.iter_mut().for_each(|posting| posting.amount *= 2);
        }
        let mut timeout_seconds = self.script.hold_timeout_seconds;
        if self.draw(2) == 0 {
            // Longer than the journal's, or shorter.
            timeout_seconds = if timeout_seconds == 1 { 2 } else { 1 };
            hold.body = Some(Body::Hold(Box::new(v1::HoldTerms { timeout_seconds })));
            self.count("holds with their own time-out");
        }
        let deadline = Instant::now() + Duration::from_secs(timeout_seconds.into());
        Ok(self.append_as(WRITER, &hold).await.map(|receipt| {
            let relation = v1::link::Relation::Posts.into();
            post.link =
                Some(Box::new(v1::Link { key: receipt.key, relation, content_hash: receipt.content_hash }));
            Hold { key, deadline, post, has_surplus, is_posted: Cell::new(false) }
        }))
    }

    /// Reserves a payment that comes through no other channel.
    pub(super) async fn reserve(&self, payment: &Payment) -> Result<Hold, Unmet> {
        self.try_to_reserve(payment, 1).await?.map_err(blocked("a hold"))
    }

    /// Returns whether the payment is made. Otherwise its hold has timed out.
    pub(super) async fn post(&self, payment: &Payment, hold: &Hold) -> Result<bool, Unmet> {
        let failure = match self.append_as(WRITER, &hold.post).await {
            Ok(receipt) => {
                if !hold.is_posted.replace(true) {
                    self.count("holds posted");
                } else if !receipt.replayed {
                    self.count("lost POSTs sent again");
                }
                self.banks.borrow_mut().hear(payment, Ok(receipt.key));
                return Ok(true);
            }
            Err(failure) => failure,
        };
        if hold.is_posted.get() {
            return Err(format!(
                "time-out: {} was acknowledged, and is refused now: {failure}",
                hold.post.key
            ));
        }
        let has_timed_out = failure.refusal.as_ref().is_some_and(|refusal| {
            refusal.reason == Reason::HoldResolved
                && refusal.metadata.get("timed_out").is_some_and(|told| told == "true")
        });
        if !has_timed_out {
            return Err(blocked("a POST")(failure));
        }
        self.count("POSTs that came too late");
        hold.check_not_early().map(|()| false)
    }

    /// After each time-out, the bank reserves again with the same references.
    pub(super) async fn pay_in_two_phases(&self, payment: &Payment) -> Result<(), Unmet> {
        for attempt in 1.. {
            let hold = match self.try_to_reserve(payment, attempt).await? {
                Ok(hold) => hold,
                Err(failure) => {
                    self.count("duplicates refused by the ledger");
                    self.banks.borrow_mut().hear(payment, Err(failure.message));
                    break;
                }
            };
            if payment.phases == Phases::PostedLate && attempt == 1 {
                sleep_until(hold.deadline - LAST_ENQUIRY).await;
                self.pause(700).await;
            }
            let is_paid = self.post(payment, &hold).await?;
            self.holds.borrow_mut().push(hold);
            if is_paid {
                break;
            }
        }
        Ok(())
    }

    /// Reserves a payment that is never posted, and asks about it just before its deadline.
    pub(super) async fn abandon(&self, payment: &Payment) -> Result<Hold, Unmet> {
        let hold = self.reserve(payment).await?;
        sleep_until(hold.deadline - LAST_ENQUIRY).await;
        self.has_ended(&hold).await?;
        self.count("holds abandoned");
        Ok(hold)
    }

    /// Also checks the fate of a hold that has ended.
    async fn has_ended(&self, hold: &Hold) -> Result<bool, Unmet> {
        let stored = self
            .command(WRITER, async |context| Ok(once::booked(context.journals, JOURNAL, &hold.key).await?));
        match stored.await.map_err(blocked("an enquiry"))?.and_then(|stored| stored.fate) {
            None => Err(format!("time-out: {} was acknowledged, and has no fate", hold.key)),
            Some(fate) if fate.state() == State::Open => Ok(false),
            Some(fate) => hold.check_fate(&fate).map(|()| true),
        }
    }

    pub(super) async fn wait_for_ends(&self, holds: &[Hold]) -> Result<(), Unmet> {
        let begun = Instant::now();
        for hold in holds {
            while !self.has_ended(hold).await? {
                if begun.elapsed() > LATEST_END {
                    return Err(format!("time-out: {} is still open after {LATEST_END:?}", hold.key));
                }
                sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Lets the inherited holds time out: an operator releases them, or only closes the abandoned history. Delivery waits for that.
    pub(super) async fn finish_recovery(&self, inherited: &[Hold]) -> Result<(), Unmet> {
        if self.draw(2) == 0 {
            let amendment = v1::Amendment { release_inherited_holds: true, ..Default::default() };
            let release = v1::Entry {
                body: Some(Body::Amendment(Box::new(amendment))),
                ..entry("release".into(), Kind::Amendment)
            };
            self.count("releases of inherited holds");
            self.append_as(OPERATORS[0], &release).await.map_err(blocked("a release"))?;
            self.wait_for_ends(inherited).await?;
        }
        loop {
            if let Some(command) = self.write_off()
                && self.cluster.propose(&command).await
            {
                return Ok(());
            }
            sleep(POLL).await;
        }
    }

    fn write_off(&self) -> Option<Command> {
        let leader = self.cluster.leading(0)?;
        let id = leader.group.state().ledger().abandoned().last()?.id.clone();
        let state = v1::abandoned_history::State::WrittenOff.into();
        Some(Command::RecordHistory(v1::AbandonedHistory { id, state, ..Default::default() }.encode_to_vec()))
    }
}
