//! Instructions that the central bank has not executed get a new value date.
//!
//! Invariants: a transfer keeps its id and its UETR, so the central bank knows it if it was executed after all; a transfer that a cover has
//! cancelled is never issued again, and after FINAL only a repayment is; files that a later reissue has replaced are not written again.

use std::collections::BTreeSet;

use tercet_interbank::Transfer;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1::settlement::Stage;
use tercet_settlement::planning::books::{Books, refused};
use tercet_settlement::planning::deed::{Deed, Reissue};
use tercet_settlement::planning::doubts::{is_past, of_payouts};
use tercet_settlement::planning::exposure::Exposure;
use tercet_settlement::planning::findings::Cause;
use tercet_settlement::planning::instructions::{
    Instruction, instructions, newest, originals, pay_ins, reissued,
};
use tercet_settlement::planning::order::{Done, Order};
use tercet_settlement::planning::place::Attempts;
use tercet_settlement::planning::plan::{Leg, Which};
use tercet_settlement::planning::record::Record;

use super::step::Task;
use crate::context::Context;
use crate::failure::Failure;

/// What the central bank has not executed. The new date is [`Order::value_date`].
#[derive(Debug, Clone, Default)]
pub struct ReissueOrder {
    /// Whole messages as their files are called, such as `pay-in` or `cover-1`, and the UETRs of single transfers.
    pub unexecuted: Vec<String>,
    pub reason: String,
}

/// A reissue.
#[derive(Debug)]
pub struct Reissued {
    pub done: Done,
    /// From 1.
    pub number: usize,
    pub value_date: String,
    pub transfers: Vec<Transfer>,
}

/// What an order comes to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Choice {
    New(Reissue),
    /// The reissue with this number has done it.
    Repeats(usize, Reissue),
}

/// Books a reissue, or finds the one that was booked, and writes its files.
pub async fn reissue(context: Context<'_>, order: &Order, args: &ReissueOrder) -> Result<Reissued, Failure> {
    let attempts = Attempts::new(context.host);
    attempts.run(|| attempt(attempts.context(context.journals), order, args)).await
}

async fn attempt(context: Context<'_>, order: &Order, args: &ReissueOrder) -> Result<Reissued, Failure> {
    let Some(date) = order.value_date.as_deref().filter(|_| !args.reason.trim().is_empty()) else {
        return Err(Failure::input("a reissue needs a value date and a reason"));
    };
    let books = Books::load(context, order).await?;
    let currency = &books.currency(order.currencies.first())?;
    let mut task = Task::load(order, &books, currency).await?;
    if task.record.settlement.is_none() {
        let why =
            format!("session {} is not prepared in {currency}, so it has no instructions", order.session);
        return Err(refused(Reason::NotPrepared, why));
    }
    let all = instructions(&books, currency, &task.record)?;
    let (number, reissue, is_new) = match choose(&all, &task.record, args, date)? {
        Choice::New(reissue) => (task.record.reissues().count() + 1, reissue, true),
        Choice::Repeats(number, reissue) => (number, reissue, false),
    };
    let (which, transfers) = (Which::Reissue(number, Leg::PayIn), reissued(&all, &reissue));
    if is_new {
        task.value_date(which).await?;
        Box::pin(assess(&mut task, &all, &transfers, date)).await?;
    }
    let done = Box::pin(task.carry_out(which, is_new.then(|| (Deed::Reissue(reissue), Vec::new())))).await?;
    let transfers = transfers.into_iter().map(|(_, one)| one.clone()).collect();
    Ok(Reissued { done, number, value_date: date.to_owned(), transfers })
}

/// Decides which transfers get the new date. Pure.
pub(super) fn choose(
    all: &[Instruction],
    record: &Record,
    args: &ReissueOrder,
    date: &str,
) -> Result<Choice, Failure> {
    let mismatch = |why: String| refused(Reason::SettlementMismatch, why);
    let named: BTreeSet<String> = args.unexecuted.iter().map(|name| name.trim().to_lowercase()).collect();
    let labels: BTreeSet<String> = originals(all).map(|(which, _)| which.label()).collect();
    let (defaulters, newest) = (record.defaulters(), newest(all));
    let cancelled: BTreeSet<&String> =
        defaulters.iter().flat_map(|bank| pay_ins(all, bank)).map(|(_, one)| &one.uetr).collect();
    for name in &named {
        if cancelled.contains(name) {
            return Err(mismatch(format!(
                "a cover has cancelled {name}; `tercet settle repay` takes its bank's late money"
            )));
        } else if !labels.contains(name) && !newest.contains_key(name.as_str()) {
            let labels = Vec::from_iter(labels).join(", ");
            return Err(Failure::input(format!(
                "--unexecuted: {} is no UETR of this session, and none of its messages: {labels}",
                quote(name)
            )));
        }
    }
    let mut reissue = Reissue {
        value_date: date.to_owned(),
        reason: args.reason.clone(),
        unexecuted: Vec::from_iter(named),
        except: Vec::new(),
    };
    let (mut has_new, mut repeats) = (false, None);
    for (first, one) in reissued(all, &reissue) {
        let last = newest.get(one.uetr.as_str()).filter(|_| !cancelled.contains(&one.uetr));
        let Some(last) = last else {
            reissue.except.push(one.uetr.clone());
            continue;
        };
        if record.settled().is_some() && !matches!(first, Which::Repay(_)) {
            let why = "the session is settled, so its transfers were executed; if FINAL came too early, run `tercet settle retract` first";
            return Err(refused(Reason::SettledAlready, why.to_owned()));
        }
        if last.date == date {
            reissue.except.push(one.uetr.clone());
            repeats = repeats.max(Some(last.which));
        } else {
            has_new = true;
        }
    }
    let is_replaced = |(_, _, old): &(usize, _, &Reissue)| {
        let has_moved = |(_, one): &(Which, &Transfer)| {
            newest.get(one.uetr.as_str()).is_some_and(|last| last.date != date)
        };
        old.value_date == date
            && old.unexecuted == reissue.unexecuted
            && reissued(all, old).iter().any(has_moved)
    };
    if let Some((number, ..)) = record.reissues().find(is_replaced) {
        return Err(mismatch(format!("this is reissue {number} again, and a later one has replaced it")));
    }
    if has_new {
        return Ok(Choice::New(reissue));
    }
    let known = record
        .reissues()
        .find(|(number, ..)| matches!(repeats, Some(Which::Reissue(other, _)) if other == *number));
    let known = known.map(|(number, _, known)| Choice::Repeats(number, known.clone()));
    known.ok_or_else(|| {
        mismatch(format!("each of these transfers has the value date {date} already, or is cancelled"))
    })
}

/// Notes what speaks against a new reissue, and what it has read.
async fn assess(
    task: &mut Task<'_>,
    all: &[Instruction],
    transfers: &[(Which, &Transfer)],
    date: &str,
) -> Result<(), Failure> {
    let (books, currency, newest) = (task.books, task.currency, newest(all));
    let sessions = books.sessions().await?;
    let old_dates: BTreeSet<&str> =
        transfers.iter().filter_map(|(_, one)| Some(newest.get(one.uetr.as_str())?.date.as_str())).collect();
    for old in old_dates {
        if old >= books.journal.business_date.as_str() && !is_past(books, &sessions, old) {
            let why = format!(
                "the value date {old} is not over, so the central bank may still execute those transfers: has it cancelled them?"
            );
            task.found.risks.add(Cause::ValueDate, why);
        }
    }
    let exposure = Exposure::load(books, &sessions).await?;
    task.found.extend(&exposure.found);
    let payees: BTreeSet<&str> = transfers
        .iter()
        .filter(|(_, one)| one.debtor == books.house())
        .map(|(_, one)| one.creditor.as_str())
        .collect();
    of_payouts(books, &exposure, (payees.iter().copied(), currency, date), &mut task.found);
    let stage = if task.record.settled().is_some() { Stage::Final } else { Stage::Prepared };
    task.conditions.stage(books, currency, stage);
    task.conditions.same_debts(books, &exposure, payees.into_iter());
    Ok(())
}
