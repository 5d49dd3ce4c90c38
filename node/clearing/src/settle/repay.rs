//! A defaulter's late money goes to those who covered for it.
//!
//! Invariants: a reference repays once in a session, and in a second one only with `--anyway`; no more is repaid than was covered; nobody
//! gets back money that they did not give, because what they owe in the session is set off first.

use serde::Deserialize;
use serde_json::json;
use tercet_interbank::derived_id;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;
use tercet_settlement::planning::books::{Books, refused};
use tercet_settlement::planning::claims::note;
use tercet_settlement::planning::deed::{Deed, Distribution, Repay, Replaced};
use tercet_settlement::planning::doubts::of_payouts;
use tercet_settlement::planning::exposure::{Exposure, Item, Standing};
use tercet_settlement::planning::findings::Cause;
use tercet_settlement::planning::order::{Done, Order};
use tercet_settlement::planning::place::Attempts;
use tercet_settlement::planning::plan::Which;
use tercet_settlement::planning::record::{Record, payload};
use tercet_settlement::planning::trust::{against_author, describe};
use tercet_settlement::planning::waterfall::{Part, give_back};

use super::step::Task;
use crate::context::Context;
use crate::failure::{Failure, FailureKind};
use crate::{Notice, once, records};

/// Late money that has arrived.
#[derive(Debug, Clone, Default)]
pub struct RepayOrder {
    pub defaulter: String,
    /// As typed, such as `40.00`.
    pub amount: String,
    /// The name of that payment at the central bank.
    pub reference: String,
    /// Whether it replaces the repayment with this reference, whose amount or bank was mistyped.
    pub correct: bool,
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
    /// What moves at the central bank, by participant: below 0 it pays back.
    pub transfers: tercet_settlement::planning::plan::Nets,
    /// What the defaulter owes of this session afterwards.
    pub still_owed: i128,
}

/// Whether two references can be one, typed twice.
fn plain(reference: &str) -> String {
    reference.trim().to_uppercase()
}

/// Shares out `repay.amount`, and then sets off what its receivers owe themselves. None: the bank does not owe that much.
fn distribute(record: &Record, mut repay: Repay) -> Option<Repay> {
    let after = |repay: &Repay| record.with(Deed::Repay(repay.clone()));
    repay.parts = give_back(repay.amount, &after(&repay).owed_by(&repay.bank))?;
    // Each round lowers a debt, so this ends.
    loop {
        let (record, paid) = (after(&repay), Repay { replaces: None, ..repay.clone() }.nets());
        let owed = |(bank, net): (String, i128)| {
            Some((i64::try_from(net.min(record.debt_of(&bank))).ok().filter(|owed| *owed > 0)?, bank))
        };
        let Some((amount, bank)) = paid.into_iter().find_map(owed) else { break };
        repay.set_off.push(Distribution { parts: give_back(amount, &record.owed_by(&bank))?, bank });
    }
    Some(repay)
}

/// The reference of a later repayment that a correction leaves out of turn: it has refilled a fund or collateral that should now be waiting.
fn out_of_turn<'a>(record: &'a Record, correction: &Repay) -> Option<&'a str> {
    let Replaced { number: corrected, distributions } = correction.replaces.as_ref()?;
    let (bank, after) = (&distributions.first()?.bank, record.with(Deed::Repay(correction.clone())));
    let next_tier = after.owed_by(bank).last()?.tier as u8;
    let is_early =
        |repay: &Repay| repay.bank == *bank && repay.parts.iter().any(|part| (part.tier as u8) < next_tier);
    let is_replaced = |number| {
        record
            .repayments()
            .any(|(_, _, other)| other.replaces.as_ref().is_some_and(|old| old.number == number))
    };
    let later = record
        .repayments()
        .filter(|(number, _, repay)| number > corrected && !is_replaced(*number) && is_early(repay));
    later.last().map(|(_, _, repay)| repay.reference.as_str())
}

/// Books a repayment, or finds the one that was booked, and writes its files.
pub async fn repay(context: Context<'_>, order: &Order, args: &RepayOrder) -> Result<Repaid, Failure> {
    let attempts = Attempts::new(context.host);
    attempts.run(|| attempt(attempts.context(context.journals), order, args)).await
}

async fn attempt(context: Context<'_>, order: &Order, args: &RepayOrder) -> Result<Repaid, Failure> {
    let books = Books::load(context, order).await?;
    let (currency, named) =
        (&books.currency(order.currencies.first())?, books.participant_named(&args.defaulter));
    let mut task = Task::load(order, &books, currency).await?;
    // The bank may have been covered under another of its names.
    let defaulters = task.record.defaulters();
    let covered = defaulters
        .get(named.as_str())
        .or_else(|| defaulters.iter().find(|other| books.is_same_bank(other, &named)));
    let bank = &covered.map_or(named.clone(), |name| (*name).to_owned());
    let amount = task.amount("--amount", &args.amount)?;
    if amount == 0 && !args.correct {
        return Err(Failure::input("--amount: it is zero"));
    }
    let same =
        task.record.repayments().filter(|(_, _, repay)| plain(&repay.reference) == plain(&args.reference));
    let known = same.last().map(|(number, step, repay)| (number, step.is_whole(), repay.clone()));
    let replaces = match known {
        Some((number, _, repay))
            if (&repay.bank, repay.amount) == (bank, amount) && task.agrees_with(&repay.value_date) =>
        {
            return finish(task, number, repay, None).await;
        }
        Some((number, true, old)) if args.correct && (&old.bank, old.amount) != (bank, amount) => {
            Some(Replaced { number, distributions: old.distributions() })
        }
        Some((_, is_whole, Repay { reference, bank, amount, value_date, .. })) => {
            let (reference, bank, amount) = (quote(&reference), quote(&bank), books.money(amount, currency));
            let advice = if is_whole {
                "--correct changes its amount or bank"
            } else {
                "a part of it is reversed: reverse the rest, too"
            };
            let why = format!(
                "{reference} has repaid {amount} of {bank} already, with value date {value_date}; {advice}"
            );
            return Err(refused(Reason::SettlementMismatch, why));
        }
        None if args.correct => {
            let why = format!(
                "--correct: no repayment of session {} has the reference {}",
                order.session,
                quote(&args.reference)
            );
            return Err(refused(Reason::SettlementMismatch, why));
        }
        None => None,
    };
    let number = task.record.all_repayments().count() + 1;
    let (value_date, reference) = (task.value_date(Which::Repay(number)).await?, args.reference.clone());
    let asked = Repay {
        value_date,
        bank: bank.clone(),
        amount,
        reference,
        parts: Vec::new(),
        set_off: Vec::new(),
        replaces,
    };
    let repay = Box::pin(plan(&mut task, asked)).await?;
    let more = Box::pin(mark_reference(&mut task, &repay)).await?;
    finish(task, number, repay, Some(more)).await
}

/// `more`: the other entries of a new repayment's request.
async fn finish(
    task: Task<'_>,
    number: usize,
    repay: Repay,
    more: Option<Vec<v1::Entry>>,
) -> Result<Repaid, Failure> {
    let deed = Deed::Repay(repay.clone());
    let still_owed = if more.is_some() {
        task.record.with(deed.clone()).debt_of(&repay.bank)
    } else {
        task.record.debt_of(&repay.bank)
    };
    let parts = deed
        .movements()
        .into_iter()
        .filter(|it| !it.raises)
        .map(|it| (it.bank.to_owned(), it.part.clone()))
        .collect();
    let done = Box::pin(task.carry_out(Which::Repay(number), more.map(|more| (deed, more)))).await?;
    Ok(Repaid {
        done,
        number,
        transfers: repay.nets(),
        reference: repay.reference,
        value_date: repay.value_date,
        parts,
        still_owed,
    })
}

/// Shares a new repayment out, and notes what is implausible about it.
async fn plan(task: &mut Task<'_>, asked: Repay) -> Result<Repay, Failure> {
    let (books, currency, record, found) = (task.books, task.currency, &task.record, &mut task.found);
    let (name, session) = (quote(&asked.bank), books.session.number);
    let Some(repay) = distribute(record, asked.clone()) else {
        let why = match record.shortfall_of(&asked.bank) {
            None => format!(
                "nobody has covered {name} in session {session}; money that comes before a cover goes into `tercet settle cover --paid`"
            ),
            Some(_) => {
                let owed = record.with(Deed::Repay(asked.clone())).debt_of(&asked.bank);
                format!("{name} owes only {} of session {session}", books.money(owed, currency))
            }
        };
        return Err(Failure::new(FailureKind::Refused, why));
    };
    if let Some(later) = out_of_turn(record, &repay) {
        found.risks.push(format!(
            "the later repayment {} has gone to a fund or to collateral, which should wait until those before it are repaid: correct it to 0.00 first, and back afterwards",
            quote(later)
        ));
    }
    for Distribution { bank, parts } in &repay.set_off {
        let amount = books.money(parts.iter().map(|part| i128::from(part.amount)).sum::<i128>(), currency);
        found.remark(Notice::CoverRule, Cause::Covered, format!(
            "{} has not paid what it owes in this session, so {amount} of its part goes to those who covered for it",
            quote(bank)
        ));
    }
    for (number, step, old) in
        record.all_repayments().filter(|(_, step, _)| !step.is_rejected && step.is_void())
    {
        if plain(&old.reference) == plain(&repay.reference)
            && old.amount == repay.amount
            && repay.replaces.is_none()
        {
            found.risks.push(format!(
                "this is repayment {number} again, at seq {}, which was reversed",
                step.stored.seq
            ));
        } else if record.repayments().all(|(later, ..)| later < number) {
            found.risks.push(format!(
                "repayment {number} was reversed, so the central bank must not have executed its instruction"
            ));
        }
    }
    let sessions = books.sessions().await?;
    let settles = |one: &v1::SessionSettlement| plain(&one.reference) == plain(&repay.reference);
    if let Some(settled) = sessions.iter().find(|session| session.settlements.iter().any(settles)) {
        // That money is spent, and a repayment's instruction cannot be taken back.
        found.risks.push(format!(
            "{} is the reference of the settlement of session {}",
            quote(&repay.reference),
            settled.number
        ));
    }
    let mut exposure = Exposure::load(books, &sessions).await?;
    let is_this_debt = |item: &&Item| {
        (&item.name, item.session, item.currency.as_str(), &item.standing)
            == (&repay.bank, session, currency, &Standing::Covered)
    };
    let written_off = record.debt_of(&repay.bank)
        + exposure.items.iter().filter(is_this_debt).map(|item| item.net).sum::<i128>();
    if written_off > record.with(Deed::Repay(repay.clone())).debt_of(&repay.bank) {
        let amount = books.money(written_off, currency);
        found.risks.push(format!("{amount} of this debt of {name} is written off, and would be repaid all the same: reverse the write-off first"));
    }
    // Whoever is still paid after the set-offs owes nothing more of this session.
    exposure.items.retain(|item| {
        (item.session, item.currency.as_str(), &item.standing) != (session, currency, &Standing::Covered)
    });
    found.extend(&exposure.found);
    let nets = repay.nets();
    let payees = || nets.iter().filter(|(_, net)| **net > 0).map(|(bank, _)| bank.as_str());
    of_payouts(books, &exposure, (payees(), currency, &repay.value_date), found);
    task.conditions.same_debts(books, &exposure, payees().chain([repay.bank.as_str()]));
    Ok(repay)
}

/// The NOTE by which other sessions know the reference of a repayment, unless the journal has it.
async fn mark_reference(task: &mut Task<'_>, repay: &Repay) -> Result<Vec<v1::Entry>, Failure> {
    #[derive(Deserialize)]
    struct Marked {
        session: u32,
    }
    let (books, session) = (task.books, task.books.session.number);
    let key = records::late_key(&derived_id(&[task.currency.as_bytes(), plain(&repay.reference).as_bytes()]));
    let used = match once::get(books.client, &books.journal.name, By::Key(key.clone())).await {
        Err(error) if once::is_refused_as(&error, Reason::EntryNotFound) => {
            return Ok(vec![v1::Entry {
                payload: payload(&json!({ "session": session }))?,
                ..note(books, key)
            }]);
        }
        used => used?,
    };
    let marked = used
        .entry
        .as_ref()
        .filter(|_| used.refused.is_none())
        .and_then(|entry| serde_json::from_slice(&entry.payload).ok());
    match (marked, against_author(books, &used).await?) {
        (Some(Marked { session: own }), None) if own == session || repay.replaces.is_some() => {}
        (Some(_), None) => {
            task.found.risks.push(format!(
                "{} has repaid a cover of another session already, at seq {}",
                quote(&repay.reference),
                used.seq
            ));
        }
        _ => task.found.risks.push(format!(
            "{} is no operator's record, so it is not known whether another session has this reference",
            describe(&used)
        )),
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use super::super::tests::repay;
    use super::*;
    use tercet_settlement::planning::examples::cover;
    use tercet_settlement::planning::waterfall::Tier;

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
        assert_eq!(record.owed_by("A"), [own(20), fund(90)]);
        assert_eq!(record.debt_of("A"), 110);
        assert_eq!(record.owed_by("D"), []);
    }

    fn share(name: &str, amount: i64) -> Part {
        Part { tier: Tier::Share, name: name.into(), keeper: None, amount }
    }

    fn asked(bank: &str, amount: i64) -> Repay {
        let Deed::Repay(empty) = repay(bank, Vec::new()) else { unreachable!() };
        Repay { amount, ..empty }
    }

    fn transfers(repay: &Repay) -> Vec<(String, i128)> {
        repay.nets().into_iter().collect()
    }

    /// B has failed to pay its share of A's default, so C has paid all of it.
    #[test]
    fn a_survivor_that_has_not_paid_its_share_gets_nothing_back() {
        let record = Record::default()
            .with(cover("A", 900, vec![share("B", 50), share("C", 50)]))
            .with(cover("B", 950, vec![share("C", 50)]));
        let late = distribute(&record, asked("A", 100)).unwrap();
        assert_eq!(transfers(&late), [("C".into(), 100)]);
        let after = record.with(Deed::Repay(late));
        assert_eq!([after.debt_of("A"), after.debt_of("B")], [0, 0]);
        let paid_by_b = record.with(Deed::Repay(distribute(&record, asked("B", 20)).unwrap()));
        assert_eq!(
            transfers(&distribute(&paid_by_b, asked("A", 100)).unwrap()),
            [("B".into(), 20), ("C".into(), 80)]
        );
    }

    #[test]
    fn a_correction_moves_only_the_difference() {
        let record = Record::default().with(cover("A", 900, vec![share("B", 50), share("C", 50)]));
        let typed = distribute(&record, asked("A", 90)).unwrap();
        let replaces = Some(Replaced { number: 1, distributions: typed.distributions() });
        let record = record.with(Deed::Repay(typed));
        assert!(distribute(&record, asked("A", 11)).is_none());
        let meant = distribute(&record, Repay { replaces, ..asked("A", 10) }).unwrap();
        assert_eq!(transfers(&meant), [("B".into(), -40), ("C".into(), -40)]);
        assert_eq!(record.with(Deed::Repay(meant)).debt_of("A"), 90);
    }

    #[test]
    fn a_correction_names_a_later_repayment_that_has_passed_the_survivors() {
        let fund = Part { tier: Tier::Fund, ..share("fund", 50) };
        let covered = Record::default().with(cover("A", 900, vec![fund, share("B", 50)]));
        for (second, corrected, expected) in [(30, 10, Some("second")), (30, 50, None), (5, 10, None)] {
            let first = distribute(&covered, asked("A", 40)).unwrap();
            let replaces = Some(Replaced { number: 1, distributions: first.distributions() });
            let record = covered.with(Deed::Repay(first));
            let second = Repay { reference: "second".into(), ..asked("A", second) };
            let record = record.with(Deed::Repay(distribute(&record, second).unwrap()));
            let correction = distribute(&record, Repay { replaces, ..asked("A", corrected) }).unwrap();
            assert_eq!(out_of_turn(&record, &correction), expected, "{corrected}");
        }
    }

    #[test]
    fn a_reference_is_the_same_however_it_is_typed() {
        assert_eq!(plain(" rtgs-1 "), "RTGS-1");
    }
}
