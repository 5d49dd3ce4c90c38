//! Others pay what a bank has not paid in, so that its session can be settled.
//!
//! Invariants: a bank's covers in a session and currency add up to what it was instructed to pay less what it has paid; no
//! defaulter shares in a loss, or pays in a fund; positions never change.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::json;
use tercet_interbank::MAX_AMOUNT;
use tercet_interbank::Transfer;
use tercet_interbank::derived_id;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;
use tercet_settlement::planning::books::{Books, participant_of, refused};
use tercet_settlement::planning::claims::is_own;
use tercet_settlement::planning::deed::{Cover, Deed};
use tercet_settlement::planning::exposure::{Exposure, Item, Standing};
use tercet_settlement::planning::findings::Cause;
use tercet_settlement::planning::instructions::{instructions, pay_ins, to_cancel};
use tercet_settlement::planning::order::{Done, Order};
use tercet_settlement::planning::place::Attempts;
use tercet_settlement::planning::plan::Which;
use tercet_settlement::planning::waterfall::{Shortfall, Source, Tier, Weights, draw};

use super::shares::shares;
use super::sources::{LargestDebtors, balance_in, cover_two, floor_of, sources};
use super::step::Task;
use crate::Notice;
use crate::context::Context;
use crate::failure::{Failure, FailureKind};

/// Whom a cover is for, and what pays for it.
#[derive(Debug, Clone, Default)]
pub struct CoverOrder {
    pub defaulters: Vec<String>,
    /// What has arrived from them, as typed, for each of them: `AMOUNT` or `BANK=AMOUNT`.
    pub paid: Vec<String>,
    /// Whether an earlier cover has overstated that.
    pub correct: bool,
    /// The accounts of collateral and funds.
    pub from: Vec<String>,
    /// The table of the survivors' shares.
    pub shares: Option<PathBuf>,
    /// How that table is read.
    pub table: tercet_iso20022::table::Options,
}

/// A pay-in that the central bank must no longer execute.
#[derive(Debug)]
pub struct Cancelled {
    pub transfer: Transfer,
    /// The part of it that has arrived.
    pub paid: u64,
}

/// A cover.
#[derive(Debug)]
pub struct Covered {
    pub done: Done,
    /// From 1.
    pub number: usize,
    pub value_date: String,
    pub shortfalls: Vec<Shortfall>,
    pub cancelled: Vec<Cancelled>,
    pub largest_debtors: LargestDebtors,
}

/// The defaulters, each with what it has paid.
fn defaulters<'a>(args: &'a CoverOrder, task: &Task<'_>) -> Result<BTreeMap<&'a str, i64>, Failure> {
    let mut paid: BTreeMap<&str, Option<i64>> =
        args.defaulters.iter().map(|bank| (bank.as_str(), None)).collect();
    for text in &args.paid {
        let only =
            args.defaulters.first().filter(|_| paid.len() == 1).map(|bank| (bank.as_str(), text.as_str()));
        let named =
            text.rsplit_once('=').or(only).and_then(|(bank, amount)| Some((paid.get_mut(bank)?, amount)));
        let Some((slot @ None, amount)) = named else {
            return Err(Failure::input(format!(
                "--paid {}: give BANK=AMOUNT, once for each --defaulter",
                quote(text)
            )));
        };
        *slot = Some(task.amount("--paid", amount)?);
    }
    let unknown = |bank| {
        Failure::input(format!("--paid: say what has arrived from {}, or 0 if nothing has", quote(bank)))
    };
    paid.into_iter().map(|(bank, paid)| Ok((bank, paid.ok_or_else(|| unknown(bank))?))).collect()
}

fn weights(books: &Books<'_>, args: &CoverOrder) -> Result<(Weights, Vec<String>), Failure> {
    args.shares.as_deref().map_or_else(|| Ok(Default::default()), |path| shares(books, path, &args.table))
}

/// Finds out how far the sources reach, and returns that with the journal and the currency.
pub async fn largest_debtors(
    context: Context<'_>,
    order: &Order,
    args: &CoverOrder,
) -> Result<(v1::Journal, String, LargestDebtors), Failure> {
    let books = Books::load(context, order).await?;
    let currency = books.currency(order.currencies.first())?;
    let largest = cover_two(&books, &currency, &sources(&books, &currency, &args.from)?)?;
    weights(&books, args)?;
    Ok((books.journal, currency, largest))
}

/// Books a cover, or finds the one that was booked, and writes its files.
pub async fn cover(context: Context<'_>, order: &Order, args: &CoverOrder) -> Result<Covered, Failure> {
    let attempts = Attempts::new(context.host);
    attempts.run(|| attempt(attempts.context(context.journals), order, args)).await
}

async fn attempt(context: Context<'_>, order: &Order, args: &CoverOrder) -> Result<Covered, Failure> {
    let books = Books::load(context, order).await?;
    let named = |text: &String| {
        text.rsplit_once('=')
            .map_or(text.clone(), |(bank, paid)| format!("{}={paid}", books.participant_named(bank)))
    };
    let (defaulters_named, paid) =
        (args.defaulters.iter().map(|bank| books.participant_named(bank)), args.paid.iter().map(named));
    let args = &CoverOrder { defaulters: defaulters_named.collect(), paid: paid.collect(), ..args.clone() };
    let currency = &books.currency(order.currencies.first())?;
    let (sources, (weights, faults)) = (sources(&books, currency, &args.from)?, weights(&books, args)?);
    let largest_debtors = cover_two(&books, currency, &sources)?;
    let mut task = Task::load(order, &books, currency).await?;
    let (paid, asked) =
        (defaulters(args, &task)?, derived_id(&[json!([args.from, weights]).to_string().as_bytes()]));
    let is_about_them =
        |cover: &Cover| cover.shortfalls.iter().any(|one| paid.contains_key(one.bank.as_str()));
    let was_overstated = |(bank, paid): (&&str, &i64)| {
        task.record.shortfall_of(bank).is_some_and(|earlier| earlier.paid > *paid)
    };
    if let Some((number, ..)) =
        task.record.covers().find(|(_, step, cover)| is_about_them(cover) && !step.is_whole())
    {
        let why = format!(
            "a part of cover {number} is reversed, so its instructions no longer hold: reverse the rest, too, and cover again"
        );
        return Err(refused(Reason::SettlementMismatch, why));
    }
    let is_correction = args.correct && paid.iter().all(was_overstated);
    let known = task
        .record
        .covers()
        .filter(|(_, _, cover)| is_about_them(cover))
        .last()
        .filter(|_| !is_correction)
        .map(|(number, _, cover)| (number, cover.clone()));
    let (is_new, number) =
        (known.is_none(), known.as_ref().map_or(task.record.all_covers().count() + 1, |(number, _)| *number));
    let cover = match known {
        Some((_, cover)) => {
            let then: BTreeMap<&str, i64> =
                cover.shortfalls.iter().map(|one| (one.bank.as_str(), one.paid)).collect();
            if then != paid || cover.asked != asked || !task.agrees_with(&cover.value_date) {
                let banks = then.keys().map(|bank| quote(bank)).collect::<Vec<_>>().join(" and ");
                let why = format!(
                    "cover {number} has covered {banks} on other terms; `tercet settle repay` takes money that comes after it, and \
                     --correct covers the rest if less has arrived"
                );
                return Err(refused(Reason::SettlementMismatch, why));
            }
            cover
        }
        None => {
            faults.into_iter().for_each(|fault| task.found.risks.push(fault));
            let shortfalls = Box::pin(shortfalls(&mut task, &paid, sources, weights)).await?;
            Cover { value_date: task.value_date(Which::Cover(number)).await?, asked, shortfalls }
        }
    };

    let all = instructions(&books, currency, &task.record)?;
    let cancelled = to_cancel(&all, &cover.shortfalls).into_iter();
    let cancelled =
        cancelled.map(|(_, transfer, paid)| Cancelled { transfer: transfer.clone(), paid }).collect();
    let new = is_new.then(|| (Deed::Cover(cover.clone()), Vec::new()));
    let done = Box::pin(task.carry_out(Which::Cover(number), new)).await?;
    Ok(Covered {
        done,
        number,
        value_date: cover.value_date,
        shortfalls: cover.shortfalls,
        cancelled,
        largest_debtors,
    })
}

/// Plans a new cover, and notes what is implausible about it.
async fn shortfalls(
    task: &mut Task<'_>,
    paid: &BTreeMap<&str, i64>,
    mut sources: Vec<Source>,
    weights: Weights,
) -> Result<Vec<Shortfall>, Failure> {
    let (books, currency, record, found) = (task.books, task.currency, &task.record, &mut task.found);
    let session = books.session.number;
    if record.prepared.is_none() {
        return Err(refused(
            Reason::NotPrepared,
            format!("session {session} is not prepared in {currency}, so nobody has failed to pay"),
        ));
    }
    if record.settled().is_some() {
        let why = format!(
            "session {session} is settled in {currency}; if that came too early, run `tercet settle retract` first"
        );
        return Err(refused(Reason::SettledAlready, why));
    }
    let (mut survivors, stopped) = (Weights::new(), books.stopped());
    let exposure = Exposure::load(books, &books.sessions().await?).await?;
    found.extend(&exposure.found);
    let has_defaulted = |bank: &str| {
        let is_same = |other: &str| books.is_same_bank(other, bank);
        paid.keys().copied().chain(record.defaulters()).any(is_same) || exposure.is_in_default(books, bank)
    };
    for source in &mut sources {
        if let Some(keeper) = &source.keeper
            && has_defaulted(keeper)
        {
            source.holds = 0;
            found.remark(
                Notice::CoverRule,
                Cause::Covered,
                format!(
                    "{} gives nothing, because {} would pay it in, and has defaulted",
                    quote(&source.account),
                    quote(keeper)
                ),
            );
        }
    }
    for (bank, weight) in weights.into_iter().filter(|(bank, _)| !paid.contains_key(bank.as_str())) {
        if has_defaulted(&bank) {
            found.remark(
                Notice::CoverRule,
                Cause::Covered,
                format!("{} takes no share, because it has defaulted itself", quote(&bank)),
            );
        } else if books.has_left(&bank) {
            found.remark(
                Notice::CoverRule,
                Cause::Covered,
                format!("{} takes no share, because its accounts are closed", quote(&bank)),
            );
        } else {
            survivors.insert(bank, weight);
        }
    }
    let (all, mut shortfalls) = (instructions(books, currency, record)?, Vec::new());
    for (&bank, &paid) in paid {
        let (name, owed) =
            (quote(bank), pay_ins(&all, bank).map(|(_, one)| i128::from(one.amount)).sum::<i128>());
        let refuse = |why: String| Failure::new(FailureKind::Refused, why);
        let owed = match i64::try_from(owed).ok().filter(|owed| *owed <= MAX_AMOUNT) {
            None => Err(format!("the debt of {name} has more than 18 digits")),
            Some(0) => Err(format!("{name} has nothing to pay in for session {session} in {currency}")),
            Some(owed) if paid >= owed => {
                Err(format!("{name} had to pay {}, so nothing is missing", books.money(owed, currency)))
            }
            Some(owed) => Ok(owed),
        };
        let owed = owed.map_err(refuse)?;
        let covered = record.covered_for(bank);
        let is_pledged = |(name, account): &(&String, &v1::Account)| {
            books.participant_named(participant_of(account)) == bank
                && !is_own(name)
                && sources.iter().all(|one| one.account != **name)
        };
        let forgotten: Vec<String> =
            books.internal.iter().filter(is_pledged).map(|(name, _)| name.clone()).collect();
        for one in super::sources::sources(books, currency, &forgotten)?
            .iter()
            .filter(|one| one.holds > 0 && one.keeper.is_none())
        {
            let (account, holds) = (quote(&one.account), books.money(one.holds, currency));
            found
                .risks
                .push(format!("{name} has {holds} of collateral on {account}, which --from does not name"));
        }
        let parts = draw(bank, owed - paid - covered, &mut sources, &survivors).map_err(|left| {
            refuse(format!("{} of what {name} owes is not covered: give more accounts with --from, or survivors with --share", books.money(left, currency)))
        })?;
        for agent in parts.iter().filter_map(|part| part.agent()).filter(|agent| stopped.contains(agent)) {
            found.risks.push(format!("{} takes a share, although it is frozen", quote(agent)));
        }
        for Item { session, currency, net, standing, .. } in exposure.of_bank(books, bank) {
            if *net > 0 && matches!(standing, Standing::Prepared(_)) {
                let payout = books.money(*net, currency);
                let why = format!(
                    "session {session} is prepared, and pays {payout} to the defaulter {name}: hold that back"
                );
                found.risks.add(Cause::PayeeInDefault, why).of(bank).amount(*session, currency, *net);
            }
        }
        shortfalls.push(Shortfall { bank: bank.to_owned(), owed, paid, parts });
    }
    let parts = || shortfalls.iter().flat_map(|shortfall| &shortfall.parts);
    task.conditions.stage(books, currency, Stage::Prepared);
    for Source { account, keeper, .. } in &sources {
        let drawn =
            parts().filter(|part| part.tier != Tier::Share && part.name == *account).map(|part| part.amount);
        if let Some(drawn) = drawn.reduce(i64::saturating_add) {
            let (floor, holds) = (floor_of(books, account, currency), balance_in(books, account, currency)?);
            // A keeper pays its part in. Of any other source, the house has only the balance.
            let is_overdrawn = keeper.is_none() && i128::from(drawn) > holds;
            if is_overdrawn {
                let [drawn, holds] = [drawn.into(), holds].map(|amount| books.money(amount, currency));
                found.risks.add(
                    Cause::Unfunded,
                    format!("{} would give {drawn}, and holds only {holds}", quote(account)),
                );
            }
            let kept = if is_overdrawn || keeper.is_some() { floor } else { floor.max(0) };
            task.conditions.at_least(account, currency, drawn.saturating_add(kept));
        }
    }
    task.conditions.same_debts(
        books,
        &exposure,
        paid.keys().copied().chain(parts().filter_map(|part| part.agent())),
    );
    Ok(shortfalls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_paid_counts_for_exactly_one_defaulter() {
        let (books, order) = (Books::example(Vec::new()), Order::default());
        let list = |text: &str| text.split(' ').map(str::to_owned).collect();
        for (banks, typed, paid) in [
            ("A", "3.00", Some([("A", 300)].into())),
            ("A B", "A=0 B=3.00", Some([("A", 0), ("B", 300)].into())),
            ("A B", "B=3.00", None),
            ("A B", "3.00", None),
            ("A", "B=3.00", None),
            ("A", "3.00 A=3.00", None),
            ("A", "A=-3.00", None),
        ] {
            let args = CoverOrder { defaulters: list(banks), paid: list(typed), ..CoverOrder::default() };
            assert_eq!(defaulters(&args, &Task::example(&order, &books)).ok(), paid, "{banks}: {typed}");
        }
    }
}
