//! A defaulter's late money goes to those who covered for it.
//!
//! Invariants: a reference repays once in a session, and in a second one only with `--anyway`; no more is repaid than was covered.

use serde_json::json;
use tercet_iso20022::write::derived_id;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::books::{Books, refused};
use super::claims::note;
use super::doubts::{of_payouts, unsettled};
use super::order::{Done, Order};
use super::plan::Which;
use super::record::{Deed, Record, Repay, payload};
use super::step::Task;
use super::waterfall::{Part, give_back, outstanding};
use crate::context::Context;
use crate::failure::{Failure, FailureKind};
use crate::once;

/// Late money that has arrived.
#[derive(Debug, Clone, Default)]
pub struct RepayOrder {
    pub defaulter: String,
    /// As typed, such as `40.00`.
    pub amount: String,
    /// The name of that payment at the central bank.
    pub reference: String,
}

/// A repayment.
#[derive(Debug)]
pub struct Repaid {
    pub done: Done,
    /// From 1.
    pub number: usize,
    pub reference: String,
    pub value_date: String,
    /// Who gets what, each with the bank whose debt that lowers.
    pub parts: Vec<(String, Part)>,
    /// What the defaulter owes of this session afterwards.
    pub still_owed: i128,
}

/// Whether two references can be one, typed twice.
fn plain(reference: &str) -> String {
    reference.trim().to_uppercase()
}

/// What those who covered for a bank are still owed.
fn owed_for(record: &Record, bank: &str) -> Vec<Part> {
    let repaid =
        record.repayments().filter(|(_, _, repay)| repay.bank == bank).flat_map(|(_, _, repay)| &repay.parts);
    let mut given: Vec<Part> = Vec::new();
    for part in record.shortfalls_of(bank).into_iter().flat_map(|shortfall| &shortfall.parts) {
        match given.iter_mut().find(|known| (known.tier, &known.name) == (part.tier, &part.name)) {
            Some(known) => known.amount = known.amount.saturating_add(part.amount),
            None => given.push(part.clone()),
        }
    }
    given.sort_by_key(|part| part.tier as u8);
    outstanding(&given, repaid)
}

fn sum(parts: &[Part]) -> i128 {
    parts.iter().map(|part| i128::from(part.amount)).sum()
}

/// Books a repayment, or finds the one that was booked, and writes its files.
pub async fn repay(context: Context<'_>, order: &Order, args: &RepayOrder) -> Result<Repaid, Failure> {
    let (books, bank) = (Books::load(context, order).await?, &args.defaulter);
    let currency = &books.currency(order.currencies.first())?;
    let mut task = Task::load(order, &books, currency).await?;
    let amount = task.amount("--amount", &args.amount)?;
    if amount == 0 {
        return Err(Failure::input("--amount: it is zero"));
    }
    let mut left = sum(&owed_for(&task.record, bank));
    let known =
        task.record.repayments().find(|(_, _, repay)| plain(&repay.reference) == plain(&args.reference));
    let (number, repay, more) = match known.map(|(number, _, repay)| (number, repay.clone())) {
        Some((number, repay))
            if (&repay.bank, repay.amount) == (bank, amount) && task.agrees_with(&repay.value_date) =>
        {
            (number, repay, None)
        }
        Some((_, Repay { reference, bank, amount, value_date, .. })) => {
            let (reference, bank, amount) = (quote(&reference), quote(&bank), books.money(amount, currency));
            return Err(refused(
                Reason::SettlementMismatch,
                format!("{reference} has repaid {amount} of {bank} already, with value date {value_date}"),
            ));
        }
        None => {
            let number = task.record.repayments().count() + 1;
            let (repay, more) = Box::pin(plan(&mut task, args, (number, amount))).await?;
            left -= i128::from(amount);
            (number, repay, Some(more))
        }
    };
    let parts = repay.parts.iter().map(|part| (bank.clone(), part.clone())).collect();
    let new = more.map(|more| (Deed::Repay(repay.clone()), more));
    let done = Box::pin(task.carry_out(Which::Repay(number), new)).await?;
    Ok(Repaid {
        done,
        number,
        reference: repay.reference,
        value_date: repay.value_date,
        parts,
        still_owed: left,
    })
}

/// A new repayment, and the NOTE by which other sessions know its reference.
async fn plan(
    task: &mut Task<'_>,
    args: &RepayOrder,
    (number, amount): (usize, i64),
) -> Result<(Repay, Vec<v1::Entry>), Failure> {
    let (books, currency, bank) = (task.books, task.currency, &args.defaulter);
    let (owed, name, session) = (owed_for(&task.record, bank), quote(bank), books.session.number);
    let parts = give_back(amount, &owed).ok_or_else(|| {
        let why = match task.record.shortfall_of(bank) {
            None => format!("nobody has covered {name} in session {session}; money that comes before a cover is its --paid"),
            Some(_) => format!("{name} owes only {} of session {session}", books.money(sum(&owed), currency)),
        };
        Failure::new(FailureKind::Refused, why)
    })?;
    let value_date = task.value_date(Which::Repay(number));
    let sessions = books.sessions().await?;
    let settles = |one: &v1::SessionSettlement| plain(&one.reference) == plain(&args.reference);
    if let Some(settled) = sessions.iter().find(|session| session.settlements.iter().any(settles)) {
        task.found.doubts.push(format!(
            "{} is the reference of the settlement of session {}",
            quote(&args.reference),
            settled.number
        ));
    }
    let others = unsettled(books, &sessions).await?;
    of_payouts(books, &others, (parts.iter().filter_map(Part::agent), &value_date), &mut task.found)?;

    let key =
        crate::records::late_key(&derived_id(&[currency.as_bytes(), plain(&args.reference).as_bytes()]));
    let mut more = Vec::new();
    match once::booked(books.client, &books.journal.name, &key).await? {
        Some(used) => task.found.risks.push(format!(
            "{} has repaid a cover of another session already, at seq {}",
            quote(&args.reference),
            used.seq
        )),
        None => {
            more.push(v1::Entry { payload: payload(&json!({ "session": session }))?, ..note(books, key) })
        }
    }
    Ok((Repay { value_date, bank: bank.clone(), amount, reference: args.reference.clone(), parts }, more))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{cover, repay};
    use super::super::waterfall::Tier;
    use super::*;

    #[test]
    fn a_bank_owes_all_its_covers_less_its_own_repayments() {
        let fund = |amount| Part { tier: Tier::Fund, name: "fund".into(), keeper: None, amount };
        let own = |amount| Part { tier: Tier::Collateral, name: "of-A".into(), ..fund(amount) };
        let record = Record::default()
            .with(cover("A", 900, vec![fund(100)]))
            .with(cover("A", 850, vec![own(20), fund(30)]))
            .with(cover("D", 993, vec![fund(7)]))
            .with(repay("A", vec![fund(40)]))
            .with(repay("D", vec![fund(7)]));
        assert_eq!(record.shortfall_of("A").unwrap().amount(), 150);
        assert_eq!(owed_for(&record, "A"), [own(20), fund(90)]);
        assert_eq!(sum(&owed_for(&record, "A")), 110);
        assert_eq!(owed_for(&record, "D"), []);
    }

    #[test]
    fn a_reference_is_the_same_however_it_is_typed() {
        assert_eq!(plain(" rtgs-1 "), "RTGS-1");
    }
}
