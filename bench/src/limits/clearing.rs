//! The limits of one journal: participants, currencies and open holds.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tercet_proto::limits::MAX_CURRENCIES;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;
use tercet_proto::v1::{self, AccountRule, Amendment, Entry};

use super::journal::{AMOUNT, BANKS, BATCH, Journal, check, hold, payout, resolution};
use super::measure::Run;
use crate::clearing::{CAP, bank, declaration, entry};
use crate::load::{BUSINESS_DATE, CURRENCY};
use crate::switch::journal::uetr;

const CURRENCIES: [&str; MAX_CURRENCIES] = [
    CURRENCY, "AUD", "BRL", "CAD", "CHF", "CZK", "DKK", "EUR", "GBP", "HKD", "INR", "NOK", "PLN", "SEK",
    "SGD", "USD",
];
/// Sessions that are prepared at the same time.
const SESSIONS: u32 = 4;
/// Holds that get each kind of single call.
const SINGLES: usize = 100;

pub(super) async fn participants(run: &Run<'_>, banks: usize) -> Result<()> {
    let journal = &Journal::create(run, "participants", 0).await?;
    Day { run, journal, banks, currencies: &[CURRENCY] }.clear().await
}

pub(super) async fn currencies(run: &Run<'_>, count: usize) -> Result<()> {
    let journal = &Journal::create(run, "currencies", 0).await?;
    let currencies = &CURRENCIES[..count];
    let added = currencies[1..].iter().map(|code| v1::Currency { code: (*code).to_owned(), digits: Some(2) });
    journal.amend(Amendment { add_currencies: added.collect(), ..Default::default() }).await?;
    Day { run, journal, banks: 1_000, currencies }.clear().await
}

/// A business day in which every bank has a net in every session and currency. The first currency is settled.
struct Day<'a> {
    run: &'a Run<'a>,
    journal: &'a Journal,
    banks: usize,
    currencies: &'a [&'a str],
}

impl Day<'_> {
    async fn clear(&self) -> Result<()> {
        let Self { run, journal, .. } = self;
        let name = |step: &str| format!("{}: {step}", journal.name);
        run.step(&name("declare"), self.declare()).await?;
        run.step(&name("pay"), self.pay(1)).await?;
        run.step(&name("list accounts"), self.accounts()).await?;
        run.step(&name("balances"), journal.balances()).await?;
        run.step(&name("positions"), self.positions()).await?;
        run.step(&name("cut the session"), journal.close_session(1)).await?;
        let plan = run.step(&name("plan"), self.plan(1)).await?;
        run.step(&name("two plans at once"), self.two_plans(1)).await?;
        let prepare = plan.prepare.context("no PREPARED in the plan")?;
        ensure!(prepare.conditions.len() >= self.banks / 2, "PREPARED lacks a condition for each payee");
        run.step(&name("prepare"), journal.append(prepare)).await?;
        run.step(&name("pay and prepare 3 more sessions"), self.prepare_more()).await?;
        run.step(&name("two plans, 4 sessions prepared"), self.two_plans(SESSIONS)).await?;
        run.step(&name("list sessions"), self.unsettled(SESSIONS)).await?;
        run.step(&name("plan and book 4 FINALs"), self.finalise_all()).await?;
        self.unsettled(0).await?;
        let lines = SESSIONS as usize * (self.currencies.len() + 1);
        run.step(&name("statement, open day"), journal.statement(bank(0), lines)).await?;
        run.step(&name("cut the day"), journal.cut_day()).await?;
        run.step(&name("seal"), journal.seal()).await?;
        run.step(&name("statement, sealed day"), journal.statement(bank(0), lines)).await
    }

    async fn declare(&self) -> Result<()> {
        let house =
            AccountRule { account: "HOUSE".to_owned(), role: Role::Settlement.into(), ..Default::default() };
        let house =
            Entry { body: Some(Body::Account(Box::new(house))), ..entry("house".to_owned(), Kind::Account) };
        let capped = |number| {
            let mut entry = declaration(number);
            if let Some(Body::Account(rule)) = &mut entry.body {
                let cap = |code: &&str| v1::Limit {
                    currency: (*code).to_owned(),
                    floor: Some(-CAP),
                    ceiling: None,
                };
                rule.limits = self.currencies.iter().map(cap).collect();
            }
            entry
        };
        self.journal.book(BATCH, (0..self.banks).map(capped).chain([house])).await.map(drop)
    }

    /// Every second bank pays the next one. A session's payees pay in the next session, which is a risk for the plan to find.
    async fn pay(&self, session: u32) -> Result<()> {
        for currency in self.currencies {
            let payments = (0..self.banks).step_by(2).map(|number| {
                let pair = (number..number + 2).map(|at| bank((at + session as usize) % self.banks));
                payout(format!("{session}-{currency}-{number}"), pair, currency)
            });
            self.journal.book(BATCH, payments).await?;
        }
        Ok(())
    }

    async fn accounts(&self) -> Result<()> {
        let all = self.run.client.accounts(&self.journal.name, None).await?;
        check("accounts", all.len(), self.banks + 1)?;
        let last = self.banks - 1;
        let listed = self.run.client.accounts(&self.journal.name, Some(&bank(last))).await?;
        check("a participant's accounts", &listed[..], &all[last..=last])?;
        check("an account", &self.run.client.account(&self.journal.name, &bank(last)).await?, &all[last])
    }

    async fn positions(&self) -> Result<()> {
        let (_, rows) = self.run.client.positions(&self.journal.name, 1).await?;
        self.journal.check_sums(rows.iter().map(|row| [&row.participant, &row.currency, &row.position]))
    }

    async fn plan(&self, session: u32) -> Result<v1::SettlementPlan> {
        let journal = self.journal.name.clone();
        let reference = format!("RTGS-{session}");
        let request =
            v1::PlanSettlementRequest { journal, session, currency: CURRENCY.to_owned(), reference };
        let plan = Box::pin(self.run.client.plan_settlement(&request)).await?;
        check("nets", plan.nets.len(), self.banks)?;
        check("pay-ins", plan.pay_in.parse()?, AMOUNT * i64::try_from(self.banks / 2)?).map(|()| plan)
    }

    async fn two_plans(&self, session: u32) -> Result<()> {
        tokio::try_join!(self.plan(session), self.plan(session)).map(drop)
    }

    async fn prepare_more(&self) -> Result<()> {
        for session in 2..=SESSIONS {
            self.pay(session).await?;
            self.journal.close_session(session).await?;
            self.journal
                .append(self.plan(session).await?.prepare.context("no PREPARED in the plan")?)
                .await?;
        }
        Ok(())
    }

    async fn finalise_all(&self) -> Result<()> {
        for session in 1..=SESSIONS {
            self.journal.append(self.plan(session).await?.finalise.context("no FINAL in the plan")?).await?;
        }
        Ok(())
    }

    async fn unsettled(&self, expected: u32) -> Result<()> {
        let sessions = self.run.client.unsettled_sessions(&self.journal.name).await?;
        let unsettled =
            sessions.iter().flat_map(|session| &session.currencies).filter(|code| *code == CURRENCY);
        check("unsettled sessions", unsettled.count(), expected as usize)
    }
}

pub(super) async fn holds(run: &Run<'_>, count: usize) -> Result<()> {
    let journal = Journal::create(run, "holds", BANKS).await?;
    let expiring = |number| Entry { expires_on: BUSINESS_DATE.to_owned(), ..hold(number) };
    let begin = Instant::now();
    let receipts = run.step("reserve", journal.book(BATCH, (0..count).map(expiring))).await?;
    let booking_time = begin.elapsed();
    let list = async |account, expected| {
        check("holds", run.client.holds(&journal.name, account).await?.len(), expected)
    };
    run.step("list", list(None, count)).await?;
    run.step("list for an account without holds", list(Some("IDLE"), 0)).await?;
    run.step("balances", async { check("held", journal.open_holds().await?, count) }).await?;

    let spread = (0..SINGLES).map(|at| at * (count / SINGLES));
    run.step("first enquiry", journal.find(vec![uetr(0)], &receipts[..1])).await?;
    let enquire = async {
        for at in spread.clone() {
            journal.find(vec![uetr(at)], &receipts[at..=at]).await?;
            check("fate", journal.get(&expiring(at)).await?, Some(State::Open))?;
        }
        Ok(())
    };
    run.step("100 enquiries", enquire).await?;
    let repeat = async {
        for at in spread.clone() {
            journal.replay(vec![expiring(at)], &receipts[at..=at]).await?;
        }
        Ok(())
    };
    run.step("100 repeated holds", repeat).await?;
    let posts = spread.clone().map(|at| resolution(&receipts[at], hold(at).postings));
    run.step("100 POSTs", journal.book(1, posts)).await?;
    run.step("100 VOIDs", journal.book(1, spread.map(|at| resolution(&receipts[at + 1], Vec::new()))))
        .await?;
    check("held before the cut-off", journal.open_holds().await?, count - 2 * SINGLES)?;
    run.step("cut-off that expires all", journal.cut_day()).await?;
    run.step("list after the cut-off", list(None, 0)).await?;
    check("fate", journal.get(&expiring(count - 1)).await?, Some(State::Expired))?;
    run.step("seal", journal.seal()).await?;
    time_out(run, count, 2 * booking_time).await
}

/// Reserves holds while their time-out is shortened, so that all are due within a second after `due_in`.
async fn time_out(run: &Run<'_>, count: usize, due_in: Duration) -> Result<()> {
    let journal = Journal::create(run, "timeouts", BANKS).await?;
    let due = Instant::now() + due_in;
    let reserve = async {
        for first in (0..count).step_by(BATCH) {
            let seconds = u32::try_from(due.saturating_duration_since(Instant::now()).as_secs())? + 1;
            journal.amend(Amendment { hold_timeout_seconds: Some(seconds), ..Default::default() }).await?;
            journal.book(BATCH, (first..count).take(BATCH).map(hold)).await?;
        }
        Ok(())
    };
    run.step("reserve with time-outs", reserve).await?;
    ensure!(journal.open_holds().await? == count || Instant::now() > due, "holds have timed out early");
    tokio::time::sleep_until(due.into()).await;
    let wait = async {
        while journal.open_holds().await? > 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        check("fate", journal.get(&hold(count - 1)).await?, Some(State::Voided))
    };
    run.step("all time out", wait).await
}
