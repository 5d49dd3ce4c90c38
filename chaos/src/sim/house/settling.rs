//! Two operators, or a program, settle both sessions at the same time, cover their defaults, and pass on late money.

use std::ops::Range;

use futures::future::{try_join, try_join_all};
use futures::join;
use tercet_clearing::overrides::Finding;
use tercet_clearing::settle::{self, CoverOrder, Order, RepayOrder};
use tercet_clearing::{Context, Failure};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;

use super::central_bank::{Purpose, Transfer};
use super::connection::OPERATORS;
use super::opening::blocked;
use super::script::{NonPayment, Session, weights};
use super::waterfall::LatePayment;
use super::{FUND, House, JOURNAL, typed};
use crate::sim::cluster::Unmet;

fn is_settled_already(failure: &Failure) -> bool {
    failure.refusal.as_ref().is_some_and(|refusal| refusal.reason == Reason::SettledAlready)
}

/// The currencies in which a session has payments.
fn currencies_of(session: &Session) -> Vec<&'static str> {
    let mut currencies: Vec<_> = session.payments.iter().map(|payment| payment.currency).collect();
    currencies.sort_unstable();
    currencies.dedup();
    currencies
}

/// One of the three late payments of a failed pay-in, from 0.
fn late_payment(failed: &Transfer, third: i64) -> LatePayment {
    let debt = -failed.amount;
    LatePayment {
        session: failed.session,
        defaulter: failed.bank.clone(),
        amount: debt * (third + 1) / 3 - debt * third / 3,
        reference: format!("LATE-{}-{third}", failed.session),
    }
}

fn repay_order(payment: &LatePayment) -> RepayOrder {
    RepayOrder {
        defaulter: payment.defaulter.clone(),
        amount: typed(payment.amount),
        reference: payment.reference.clone(),
        correct: false,
    }
}

impl House<'_> {
    /// Each operator has a folder of instructions.
    fn order(&self, operator: usize, session: u32, currency: Option<&str>) -> Order {
        Order {
            journal: JOURNAL.into(),
            session,
            currencies: currency.map(str::to_owned).into_iter().collect(),
            instructions: Some(self.path(&format!("instructions-{operator}"))),
            ..Default::default()
        }
    }

    /// Overrides the doubt that a refusal names. False: there is none to add.
    fn add_override(&self, order: &mut Order, failure: &Failure) -> bool {
        let named = failure.refusal.as_deref().and_then(Finding::behind);
        let Some(finding) = named.filter(|it| self.script.overrides && !order.overrides.allows(it.doubt))
        else {
            return false;
        };
        order.overrides.doubts.push(finding.doubt);
        order.overrides.reason = "the board has decided".into();
        self.cluster.trace().event(format_args!("clearing: {} is overridden", finding.doubt));
        self.count("doubts overridden");
        true
    }

    /// Runs a command, and again with each override that it asks for.
    async fn insist<T>(
        &self,
        operator: usize,
        mut order: Order,
        work: impl AsyncFn(Context<'_>, &Order) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        loop {
            let ended = self.command(OPERATORS[operator], async |context| work(context, &order).await).await;
            if !ended.as_ref().is_err_and(|failure| self.add_override(&mut order, failure)) {
                return ended;
            }
        }
    }

    /// Sends both operators' folders to the central bank.
    fn instruct(&self) -> Result<(), Unmet> {
        (0..2).try_for_each(|operator| {
            self.central_bank.borrow_mut().receive(&self.path(&format!("instructions-{operator}")))
        })
    }

    /// Settles some sessions at the same time. Returns the pay-ins that have failed, and are covered.
    pub(super) async fn settle(&self, sessions: &[Session]) -> Result<Vec<(NonPayment, Transfer)>, Unmet> {
        let shares: String = weights().map(|(bank, share)| format!("{bank},{share}\n")).collect();
        std::fs::write(self.path("shares.csv"), format!("participant,share\n{shares}"))
            .map_err(|error| error.to_string())?;
        try_join_all(sessions.iter().map(|session| self.prepare(session))).await?;
        self.instruct()?;
        self.central_bank.borrow().check_funded()?;
        let fail = |session: &Session| {
            let default = session.default?;
            let is_meant =
                |one: &Transfer| (one.session, &*one.currency) == (session.number, default.currency);
            Some((default, self.central_bank.borrow_mut().fail_largest(is_meant)?))
        };
        let defaults: Vec<_> = sessions.iter().filter_map(fail).collect();
        Box::pin(self.cover_defaults(&defaults)).await?;
        self.central_bank.borrow_mut().execute()?;
        for session in sessions {
            Box::pin(self.finalise(session)).await?;
        }
        self.check_cash().await.map(|()| defaults)
    }

    /// The defaulters pay as much as the script says.
    pub(super) async fn pass_on_late_money(&self, defaults: &[(NonPayment, Transfer)]) -> Result<(), Unmet> {
        try_join_all(defaults.iter().map(|(default, failed)| self.repay_late(*default, failed, 0..1)))
            .await?;
        if let [(first_default, first), (second_default, second)] = defaults {
            Box::pin(self.misquote(*first_default, first, second)).await?;
            Box::pin(self.misquote(*second_default, second, first)).await?;
        }
        try_join_all(defaults.iter().map(|(default, failed)| self.repay_late(*default, failed, 1..3)))
            .await?;
        self.check_cash().await
    }

    /// Each operator covers the default of one session.
    async fn cover_defaults(&self, defaults: &[(NonPayment, Transfer)]) -> Result<(), Unmet> {
        let covers = defaults
            .iter()
            .enumerate()
            .map(|(operator, (default, failed))| Box::pin(self.cover_all(operator, *default, failed)));
        if self.script.covers_in_turn {
            for cover in covers {
                cover.await?;
            }
        } else {
            try_join_all(covers).await?;
        }
        let central_bank = self.central_bank.borrow();
        for _ in 0..central_bank.waterfall.covers_sparing_a_defaulter() {
            self.count("covers that spare another session's defaulter");
        }
        central_bank.waterfall.check_shares()
    }

    pub(super) async fn listed_accounts(&self) -> Result<Vec<v1::Account>, Unmet> {
        let request =
            v1::ListAccountsRequest { journal: JOURNAL.into(), page_size: 100, ..Default::default() };
        let page =
            self.command(OPERATORS[0], async |context| Ok(context.journals.accounts_page(&request).await?));
        Ok(page.await.map_err(blocked("reading the accounts"))?.accounts)
    }

    async fn check_cash(&self) -> Result<(), Unmet> {
        let accounts = self.listed_accounts().await?;
        self.central_bank.borrow().check(&self.script, &self.banks.borrow(), &accounts)
    }

    async fn prepare(&self, session: &Session) -> Result<(), Unmet> {
        if session.is_settled_by_program {
            return self.take_stage_by_program(session, Stage::Prepared).await;
        }
        let by = async |operator: usize| {
            let order = self.order(operator, session.number, None);
            self.pause(20).await;
            self.command(OPERATORS[operator], async |context| settle::prepare(context, &order).await).await
        };
        try_join(by(0), by(1)).await.map(drop).map_err(blocked("settle prepare"))
    }

    async fn finalise(&self, session: &Session) -> Result<(), Unmet> {
        if session.is_settled_by_program {
            self.count("sessions settled by a program");
            return self.take_stage_by_program(session, Stage::Final).await;
        }
        try_join(self.say_final(0, session.number, None), self.say_final(1, session.number, None))
            .await
            .map(drop)
    }

    /// Returns the seq of FINAL in the first currency.
    async fn say_final(&self, operator: usize, session: u32, currency: Option<&str>) -> Result<u64, Unmet> {
        let (order, reference) = (self.order(operator, session, currency), format!("RTGS-{session}"));
        self.pause(40).await;
        let reached = self.insist(operator, order, async |context, order| {
            settle::finalise(context, order, &reference, &[]).await
        });
        Ok(reached.await.map_err(blocked("settle final"))?.first().map_or(0, |reached| reached.seq))
    }

    /// Appends what PlanSettlement returns, and instructs the plan's nets.
    async fn take_stage_by_program(&self, session: &Session, stage: Stage) -> Result<(), Unmet> {
        for currency in currencies_of(session) {
            let (session, currency) = (session.number, currency.to_owned());
            let request = v1::PlanSettlementRequest {
                journal: JOURNAL.into(),
                session,
                currency: currency.clone(),
                reference: format!("RTGS-{session}"),
            };
            let planned = self.insist(0, self.order(0, session, None), async |context, order| {
                let plan = settle::outline(context.journals, context.host, &request).await?;
                if let Some(append) = if stage == Stage::Prepared { &plan.prepare } else { &plan.finalise } {
                    let send = || context.journals.append(append.clone());
                    order.overrides.run(context.journals, JOURNAL, send).await?;
                }
                Ok(plan)
            });
            for net in planned.await.map_err(blocked("a program's settlement"))?.nets {
                let amount = net.net.parse().map_err(|_| format!("cash: the plan has {net:?}"))?;
                let transfer = Transfer {
                    purpose: Purpose::Settlement,
                    session,
                    currency: currency.clone(),
                    bank: net.participant,
                    amount,
                };
                self.central_bank
                    .borrow_mut()
                    .instruct(format!("{session} {currency} {}", net.account), transfer)?;
            }
        }
        Ok(())
    }

    /// Covers a failed pay-in, and a share of that cover which fails, too.
    async fn cover_all(&self, operator: usize, default: NonPayment, failed: &Transfer) -> Result<(), Unmet> {
        let begun_after = self.central_bank.borrow().waterfall.last_seq();
        if default.has_hasty_final {
            let hasty = self.say_final(1 - operator, failed.session, Some(&failed.currency));
            match join!(self.try_to_cover(operator, failed), hasty) {
                (Ok(cover), Ok(settled)) if cover > settled => {
                    return Err(format!(
                        "order: a cover is booked as seq {cover}, after the FINAL of seq {settled}"
                    ));
                }
                (_, settled) => self.count(settled.map(|_| "hasty FINALs")?),
            }
        }
        self.cover(operator, failed, begun_after).await?;
        let begun_after = self.central_bank.borrow().waterfall.last_seq();
        let is_share = |one: &Transfer| one.purpose == Purpose::Cover && one.session == failed.session;
        let spread = default.spreads.then(|| self.central_bank.borrow_mut().fail_largest(is_share)).flatten();
        match spread {
            Some(share) => {
                self.cover(operator, &share, begun_after).await.map(|()| self.count("covers of a share"))
            }
            None => Ok(()),
        }
    }

    /// Covers a failed pay-in. A FINAL that came too early is retracted first.
    async fn cover(&self, operator: usize, failed: &Transfer, begun_after: u64) -> Result<(), Unmet> {
        let mut covered = self.try_to_cover(operator, failed).await;
        if covered.as_ref().is_err_and(is_settled_already) {
            let order = self.order(operator, failed.session, Some(&failed.currency));
            let reference = format!("RTGS-{}", failed.session);
            let retracted = self.insist(operator, order, async |context, order| {
                settle::correct(context, order, Stage::Retracted, &reference).await
            });
            retracted.await.map_err(blocked("settle retract"))?;
            self.count("retractions");
            covered = self.try_to_cover(operator, failed).await;
        }
        let seq = covered.map_err(blocked("settle cover"))?;
        self.count("covers");
        self.instruct()?;
        self.central_bank.borrow_mut().record_cover(failed, seq, begun_after);
        Ok(())
    }

    /// Returns the cover's seq.
    async fn try_to_cover(&self, operator: usize, failed: &Transfer) -> Result<u64, Failure> {
        let order = self.order(operator, failed.session, Some(&failed.currency));
        let args = CoverOrder {
            defaulters: vec![failed.bank.clone()],
            paid: vec![typed(self.central_bank.borrow().paid_by(failed))],
            from: vec![FUND.into()],
            shares: Some(self.path("shares.csv")),
            correct: false,
            table: Default::default(),
        };
        self.pause(10).await;
        let covered =
            self.insist(operator, order, async |context, order| settle::cover(context, order, &args).await);
        Ok(covered.await?.done.seq)
    }

    /// The defaulter pays in thirds, and both operators pass each of them on.
    async fn repay_late(
        &self,
        default: NonPayment,
        failed: &Transfer,
        thirds: Range<i64>,
    ) -> Result<(), Unmet> {
        for third in thirds {
            let payment = late_payment(failed, third);
            if third >= default.thirds_repaid || payment.amount == 0 {
                continue;
            }
            self.central_bank.borrow_mut().pay(&failed.bank, &failed.currency, -payment.amount);
            let mut args = repay_order(&payment);
            if default.is_mistyped && third == 0 {
                let mistyped = LatePayment { amount: payment.amount * 2, ..late_payment(failed, third) };
                self.repay(0, failed, &repay_order(&mistyped)).await?;
                self.central_bank.borrow_mut().check_repayment(mistyped)?;
                self.count("corrected repayments");
                args.correct = true;
            }
            try_join(self.repay(0, failed, &args), self.repay(1, failed, &args)).await?;
            self.central_bank.borrow_mut().check_repayment(payment)?;
            self.count("repayments");
        }
        Ok(())
    }

    /// An operator quotes the first late payment of `repaid` again, for the `other` session. No more money has arrived.
    async fn misquote(&self, default: NonPayment, repaid: &Transfer, other: &Transfer) -> Result<(), Unmet> {
        let arrived = late_payment(repaid, 0);
        let awaited = late_payment(other, 2);
        if default.thirds_repaid == 0 || arrived.amount == 0 || repaid.currency != other.currency {
            return Ok(());
        }
        let quoted = LatePayment {
            amount: arrived.amount.min(awaited.amount),
            reference: arrived.reference,
            ..awaited
        };
        let args = repay_order(&quoted);
        let mut order = self.order(1, other.session, Some(&other.currency));
        loop {
            let tried =
                self.command(OPERATORS[1], async |context| settle::repay(context, &order, &args).await).await;
            // The operator overrides other risks as usual, but stops at one that names the reference.
            let overrides = tried.is_err_and(|failure| {
                !failure.message.contains(&args.reference) && self.add_override(&mut order, &failure)
            });
            if !overrides {
                break;
            }
        }
        self.count("references quoted for a second session");
        self.instruct()?;
        self.central_bank.borrow_mut().execute()?;
        self.central_bank.borrow_mut().check_repayment(quoted)?;
        self.check_cash().await
    }

    async fn repay(&self, operator: usize, failed: &Transfer, args: &RepayOrder) -> Result<(), Unmet> {
        let order = self.order(operator, failed.session, Some(&failed.currency));
        self.pause(40).await;
        // A survivor may be a defaulter of the other session. The house pays it all the same.
        let repaid =
            self.insist(operator, order, async |context, order| settle::repay(context, order, args).await);
        repaid.await.map_err(blocked("settle repay"))?;
        self.instruct()?;
        self.central_bank.borrow_mut().execute()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use futures::FutureExt;
    use rand::SeedableRng;
    use rand::rngs::SmallRng;
    use tercet_clearing::Journals;

    use super::super::connection::Connection;
    use super::super::script::{Channel, Payment, Phases, Script};
    use super::super::{DAY, play, run_story, sound_plan};
    use super::*;

    impl House<'_> {
        /// Prepares a new session, and books its FINAL while a program's second plan waits. The higher the session's number, the more calls
        /// that plan has still to make.
        async fn overtake_plan(&self, number: u32) -> Result<(), Unmet> {
            let drawn = self.script.draw_payment(&mut self.rng.borrow_mut(), format!("P-{number}"));
            let payment = Payment { channel: Channel::Program, phases: Phases::One, ..drawn };
            let request = v1::PlanSettlementRequest {
                journal: JOURNAL.into(),
                session: number,
                currency: payment.currency.into(),
                reference: format!("RTGS-{number}"),
            };
            let session =
                Session { number, payments: vec![payment], default: None, is_settled_by_program: true };
            self.pay(&session).await?;
            self.close(&session).await?;
            self.prepare(&session).await?;

            let [first, second] = [0, 1].map(|client| Connection::new(self.cluster, OPERATORS[0], client));
            let plan =
                async |connection: &Connection| settle::outline(connection, connection, &request).await;
            let book = async |plan: Result<v1::SettlementPlan, Failure>| {
                let Some(finalise) = plan.map_err(blocked("a plan"))?.finalise else { return Ok(()) };
                first.append(finalise).await.map(drop).map_err(|error| format!("session {number}: {error}"))
            };
            let (earlier, mut later) = (Box::pin(plan(&first)).await, Box::pin(plan(&second)));
            let ended = poll_fn(|waker| match later.poll_unpin(waker) {
                Poll::Pending if second.calls() + i64::from(number) > first.calls() => Poll::Ready(None),
                polled => polled.map(Some),
            })
            .await;
            book(earlier).await?;
            match ended {
                Some(_) => Err(format!("session {number}: the plan has not waited")),
                None => book(later.await).await,
            }
        }
    }

    /// A program that plans again after a kill gets no refusal, although its earlier FINAL is booked between the reads of the new plan.
    #[test]
    fn a_plan_notices_the_final_that_overtakes_it() {
        let mut rng = SmallRng::seed_from_u64(1);
        let script = Script::draw(1, &mut rng);
        let ran = run_story(&sound_plan(1), (script, rng), None, async |house| {
            let story = async {
                house.open().await?;
                for number in 1..=12 {
                    Box::pin(house.overtake_plan(number)).await?;
                }
                Ok(())
            };
            play(house.cluster, DAY, Box::pin(story)).await
        })
        .unwrap();
        assert_eq!(ran.outcome.violations, [""; 0]);
    }
}
