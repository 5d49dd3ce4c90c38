//! A month of the house: each business day has two sessions that a calendar ends, with payments, wallets, settlement, delivery and a seal.
//! Some sessions are empty. One bank fails to pay, is covered, and repays on the next morning.
//!
//! Invariant: nobody overrides a doubt, so a doubt blocks the work, and the journal has no waiver in the end.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tercet_proto::reason::{Reason, Retry};
use tercet_proto::v1;
use tokio::time::sleep;

use super::connection::OPERATORS;
use super::delivering::Machine;
use super::opening::blocked;
use super::script::{NonPayment, Phases, Script, Session};
use super::wallets::{CURRENCY, Wallets};
use super::{House, JOURNAL, MORNING_S, play, run_story, sound_plan};
use crate::sim::Tallied;
use crate::sim::clearing::seal_entry;
use crate::sim::cluster::Unmet;
use crate::sim::trace::DAY_S;
use crate::workload::Ledger as _;

/// Two holidays lie in the middle of a week, and two more around a weekend.
const CALENDAR: &str = r#"journals = ["house"]
time_zone = "UTC"
valid_from = 2026-01-05
valid_through = 2026-02-27
sessions = ["12:00"]
cut_off = "16:30"
holidays = ["2026-01-13..2026-01-14", "2026-01-23..2026-01-26"]
"#;
/// Its business days up to 2026-02-04, counted from the first of January.
const DAYS: [i64; 19] = [5, 6, 7, 8, 9, 12, 15, 16, 19, 20, 21, 22, 27, 28, 29, 30, 33, 34, 35];
/// The times of day at which its sessions end.
const ENDS_S: [i64; 2] = [12 * 3_600, 16 * 3_600 + 1_800];
/// 2025-12-31 at midnight, in seconds since 1970.
const DAY_ZERO_S: i64 = 1_767_139_200;
/// Far longer than the month's work takes, without the time that is skipped.
const LIMIT: Duration = Duration::from_secs(3_600);
const PATIENCE: Duration = Duration::from_secs(1);

fn date_of(day: i64) -> String {
    if day > 31 { format!("2026-02-{:02}", day - 31) } else { format!("2026-01-{day:02}") }
}

/// The sessions of the business day with this index. The late session of the day before has the number between them.
fn numbers(index: u32) -> [u32; 2] {
    [(3 * index).max(1), 3 * index + 2]
}

/// Replaces a day's script by that of a month.
fn draw(seed: u64, rng: &mut SmallRng) -> Script {
    // The fund is too small for most defaults, so the survivors pay, too.
    let mut script = Script {
        fund: 3_000,
        overrides: false,
        sessions: Vec::new(),
        hold_timeout_seconds: 60,
        ..Script::draw(seed, rng)
    };
    let [_, defaulted] = numbers(rng.random_range(2..15));
    for number in (0..).take(DAYS.len()).flat_map(numbers) {
        let mut session = Session { default: None, ..script.draw_session(rng, number) };
        for payment in session.payments.iter_mut().filter(|payment| payment.phases != Phases::One) {
            payment.phases = Phases::PostedAtOnce;
        }
        if number == defaulted {
            // A pay-out to the defaulter in another currency would be a true doubt.
            session.payments.retain(|payment| payment.returns.is_none());
            session.payments.iter_mut().for_each(|payment| payment.currency = CURRENCY);
            session.default = Some(NonPayment {
                currency: CURRENCY,
                spreads: false,
                has_hasty_final: false,
                thirds_repaid: 3,
                is_mistyped: false,
            });
        } else if numbers(1).contains(&number) || rng.random_ratio(1, 4) {
            session.payments.clear();
        }
        // A program settles only the currencies of the script's payments.
        session.is_settled_by_program &=
            session.default.is_none() && session.payments.iter().any(|payment| payment.currency == CURRENCY);
        script.sessions.push(session);
    }
    script
}

/// Runs the month of a seed. In every third one, leaders are taken away meanwhile.
pub(in crate::sim) fn run(seed: u64, trace_file: Option<&Path>) -> anyhow::Result<Tallied> {
    let mut rng = SmallRng::seed_from_u64(seed ^ 0x006d_6f6e_7468);
    let script = draw(seed, &mut rng);
    run_story(&sound_plan(seed), (script, rng), trace_file, async |house| {
        let is_over = Cell::new(seed % 3 != 2);
        let month = async { Box::pin(house.month()).await.map(|()| is_over.set(true)) };
        let both = async { futures::try_join!(month, Box::pin(house.hold_elections(&is_over))).map(drop) };
        play(house.cluster, LIMIT, Box::pin(both)).await
    })
}

impl House<'_> {
    async fn month(&self) -> Result<(), Unmet> {
        self.open().await?;
        let mut wallets = Wallets::open(self).await?;
        let (mut machine, mut defaults) = (Machine::default(), Vec::new());
        for (day, sessions) in DAYS.into_iter().zip(self.script.sessions.chunks(2)) {
            self.wait_until(day, MORNING_S);
            self.today.replace(date_of(day));
            if !defaults.is_empty() {
                Box::pin(self.pass_on_late_money(&std::mem::take(&mut defaults))).await?;
                self.lift_freezes().await?;
            }
            for (session, end_s) in sessions.iter().zip(ENDS_S) {
                if session.payments.is_empty() {
                    self.count("empty sessions");
                } else {
                    futures::try_join!(Box::pin(self.pay(session)), Box::pin(wallets.trade()))?;
                }
                self.wait_until(day, end_s);
                Box::pin(self.run_calendar(CALENDAR)).await?;
                defaults.extend(Box::pin(self.settle(std::slice::from_ref(session))).await?);
                wallets.check(&self.listed_accounts().await?)?;
            }
            Box::pin(self.deliver_the_rest(&mut machine)).await?;
            self.banks.borrow().check_credits()?;
            if day != DAYS[0] {
                self.seal().await?;
            }
            self.count("business days");
        }
        Box::pin(self.wait_for_ends(&self.holds.take())).await?;
        if !self.seen.borrow().contains_key("repayments") {
            return Err("month: no bank has failed to pay, and repaid".into());
        }
        match &self.waivers().await?[..] {
            [] => Ok(()),
            waivers => Err(format!("waivers: an ordinary month has {waivers:?}")),
        }
    }

    fn wait_until(&self, day: i64, time_s: i64) {
        let trace = self.cluster.trace();
        trace.skip((DAY_ZERO_S + day * DAY_S + time_s - trace.now_s()).max(0));
    }

    /// Seals the newest frozen date, which is the business day before the one that has just ended.
    async fn seal(&self) -> Result<(), Unmet> {
        let ledger = self.cluster.ledger(0, PATIENCE);
        let request = v1::GetDayRequest { journal: JOURNAL.into(), ..Default::default() };
        let day = loop {
            match ledger.read_day(&request).await {
                Ok(answer) => break answer.day.unwrap_or_default(),
                Err(refusal) if refusal.reason == Reason::DayNotReady => {}
                Err(refusal) if refusal.reason.retry() == Retry::SameRequest => ledger.move_on(),
                Err(refusal) => return Err(format!("blocked: reading a frozen date fails: {refusal}")),
            }
            sleep(PATIENCE / 10).await;
        };
        self.append_as(OPERATORS[0], &seal_entry(&day)).await.map_err(blocked("a seal"))?;
        self.count("seals");
        Ok(())
    }
}
