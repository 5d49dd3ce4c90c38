//! `tercet settle cover`: others pay what a bank has not paid in, so that its session can be settled.
//!
//! Invariants: a bank's covers in a session and currency add up to what it was instructed to pay less what it has paid; no
//! defaulter shares in a loss, or pays in a fund; positions never change.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use tercet_iso20022::write::derived_id;
use tercet_iso20022::write::xml::MAX_AMOUNT;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::books::{Books, participant_of, refused};
use super::claims::{covered_debts, is_own};
use super::doubts::unsettled;
use super::instructions::{instructions, pay_ins, to_cancel};
use super::plan::Which;
use super::record::{Cover, Deed};
use super::sources::{cover_two, shares, sources};
use super::step::{Plan, StepArgs, Task};
use super::waterfall::{Shortfall, Source, Weights, draw};
use crate::common::exit::{Exit, Failure};
use crate::common::output::print;

/// Arguments of `tercet settle cover`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet settle cover 1 --journal interbank --from collateral-A,fund --dry-run
  tercet settle cover 1 --journal interbank --defaulter A --paid 30.00 --from collateral-A,fund --share shares.csv --out rtgs/

Takes each shortfall from the defaulter's own collateral, then from the funds in their order, then from the survivors by their shares. It
freezes the defaulter and books the claim as class geo. Then it writes a list of the instructions to cancel, and a pacs.009 in which the others
pay in. Without --defaulter, a dry run shows whether the fund covers the two largest debtors. A repetition writes the same files.")]
pub(crate) struct CoverArgs {
    #[command(flatten)]
    step: StepArgs,
    /// A participant that has not paid in; may be given several times
    #[arg(long, value_name = "BANK", required_unless_present = "dry_run")]
    defaulter: Vec<String>,
    /// What has arrived from a defaulter; with several of them, BANK=AMOUNT for each that has paid a part
    #[arg(long, value_name = "AMOUNT", requires = "defaulter")]
    paid: Vec<String>,
    /// An earlier cover has overstated --paid: covers the difference
    #[arg(long, requires = "defaulter")]
    correct: bool,
    /// INTERNAL accounts. One whose participant is a bank is that bank's collateral, and any other is a fund
    #[arg(long, value_name = "ACCOUNT", value_delimiter = ',')]
    from: Vec<String>,
    /// A CSV or xlsx file with the columns participant and share, by which survivors split the rest
    #[arg(long, value_name = "FILE")]
    share: Option<PathBuf>,
}

/// The defaulters, each with what it has paid.
fn defaulters<'a>(args: &'a CoverArgs, task: &Task<'_>) -> Result<BTreeMap<&'a str, i64>, Failure> {
    let mut paid: BTreeMap<&str, Option<i64>> =
        args.defaulter.iter().map(|bank| (bank.as_str(), None)).collect();
    for text in &args.paid {
        let only =
            args.defaulter.first().filter(|_| paid.len() == 1).map(|bank| (bank.as_str(), text.as_str()));
        let named =
            text.rsplit_once('=').or(only).and_then(|(bank, amount)| Some((paid.get_mut(bank)?, amount)));
        let Some((slot @ None, amount)) = named else {
            return Err(Failure::input(format!(
                "--paid {}: give BANK=AMOUNT, at most once for each --defaulter",
                quote(text)
            )));
        };
        *slot = Some(task.amount("--paid", amount)?);
    }
    Ok(paid.into_iter().map(|(bank, paid)| (bank, paid.unwrap_or(0))).collect())
}

pub(super) async fn cover(args: &CoverArgs) -> Result<(), Failure> {
    let which = &args.step.which;
    let client = which.connect()?;
    let books = Books::load(&client, &which.journal, which.session).await?;
    let currency = &books.currency(args.step.currency.as_ref())?;
    let sources = sources(&books, currency, &args.from)?;
    let weights = args.share.as_deref().map(|path| shares(&books, path)).transpose()?.unwrap_or_default();
    let (outlook, two_largest) = cover_two(&books, currency, &sources)?;
    if args.defaulter.is_empty() {
        let told = json!({ "journal": which.journal, "session": which.session, "currency": currency, "dry_run": true, "two_largest": two_largest });
        return print(&if which.json { told.to_string() } else { outlook });
    }

    let mut task = Task::load(&args.step, &books, currency).await?;
    let (paid, asked) =
        (defaulters(args, &task)?, derived_id(&[json!([args.from, weights]).to_string().as_bytes()]));
    let is_about_them =
        |cover: &Cover| cover.shortfalls.iter().any(|one| paid.contains_key(one.bank.as_str()));
    let was_overstated = |(bank, paid): (&&str, &i64)| {
        task.record.shortfall_of(bank).is_some_and(|earlier| earlier.paid > *paid)
    };
    let is_correction = args.correct && paid.iter().all(was_overstated);
    let known = task
        .record
        .covers()
        .filter(|(_, _, cover)| is_about_them(cover))
        .last()
        .filter(|_| !is_correction)
        .map(|(number, _, cover)| (number, cover.clone()));
    let (is_new, number) =
        (known.is_none(), known.as_ref().map_or(task.record.covers().count() + 1, |(number, _)| *number));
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
            let shortfalls = Box::pin(shortfalls(&mut task, &paid, sources, weights)).await?;
            Cover { value_date: task.value_date(Which::Cover(number)), asked, shortfalls }
        }
    };

    let (table, parts) = task
        .show(cover.shortfalls.iter().flat_map(|one| one.parts.iter().map(|part| (one.bank.as_str(), part))));
    let (mut lines, mut cancel) = (vec![table, format!("value date {}", cover.value_date)], Vec::new());
    for (_, one, paid) in to_cancel(&instructions(&books, currency, &task.record)?, &cover.shortfalls) {
        let rest = books.money(one.amount - paid, currency);
        lines.push(format!(
            "the central bank must cancel the unpaid {rest} of {}: UETR {}",
            quote(&one.debtor),
            one.uetr
        ));
        cancel.push(json!({ "debtor": one.debtor, "instruction_id": one.id, "uetr": one.uetr, "amount": one.amount.to_string(), "paid": paid.to_string() }));
    }
    let shows_outlook = which.dry_run && is_new;
    lines.extend(shows_outlook.then_some(outlook));
    let two_largest = if shows_outlook { two_largest } else { Value::Null };
    let fields = json!({ "cover": number, "value_date": cover.value_date, "parts": parts, "cancel": cancel, "two_largest": two_largest });
    let new = is_new.then(|| (Deed::Cover(cover), Vec::new()));
    Box::pin(task.carry_out(Plan {
        which: Which::Cover(number),
        new,
        state: "covered".to_owned(),
        lines,
        fields,
    }))
    .await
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
    let has_defaulted = |bank: &str| -> Result<bool, Failure> {
        Ok(paid.contains_key(bank)
            || record.shortfall_of(bank).is_some()
            || !covered_debts(books, bank)?.is_empty())
    };
    for source in &mut sources {
        if let Some(keeper) = &source.keeper
            && has_defaulted(keeper)?
        {
            source.holds = 0;
            found.doubts.push(format!(
                "{} gives nothing, because {} would pay it in, and has defaulted",
                quote(&source.account),
                quote(keeper)
            ));
        }
    }
    for (bank, weight) in weights.into_iter().filter(|(bank, _)| !paid.contains_key(bank.as_str())) {
        if has_defaulted(&bank)? {
            found.doubts.push(format!("{} takes no share, because it has defaulted itself", quote(&bank)));
        } else {
            survivors.insert(bank, weight);
        }
    }
    let (all, positions, mut shortfalls) =
        (instructions(books, currency, record)?, books.by_participant(currency)?, Vec::new());
    let others = unsettled(books, &books.sessions().await?).await?;
    for (&bank, &paid) in paid {
        let (name, owed) =
            (quote(bank), pay_ins(&all, bank).map(|(_, one)| i128::from(one.amount)).sum::<i128>());
        let refuse = |why: String| Failure::new(Exit::Refused, why);
        let owed = match i64::try_from(owed).ok().filter(|owed| *owed <= MAX_AMOUNT) {
            None => Err(format!("the debt of {name} has more than 18 digits")),
            Some(0) => Err(format!("{name} has nothing to pay in for session {session} in {currency}")),
            Some(owed) if paid >= owed => {
                Err(format!("{name} had to pay {}, so nothing is missing", books.money(owed, currency)))
            }
            Some(owed) => Ok(owed),
        };
        let owed = owed.map_err(refuse)?;
        let covered = record.shortfall_of(bank).map_or(0, Shortfall::amount);
        let is_pledged = |(name, account): &(&String, &v1::Account)| {
            participant_of(account) == bank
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
                .doubts
                .push(format!("{name} has {holds} of collateral on {account}, which --from does not name"));
        }
        let parts = draw(bank, owed - paid - covered, &mut sources, &survivors).map_err(|left| {
            refuse(format!("{} of what {name} owes is not covered: give more accounts with --from, or survivors with --share", books.money(left, currency)))
        })?;
        for agent in parts.iter().filter_map(|part| part.agent()).filter(|agent| stopped.contains(agent)) {
            found.doubts.push(format!("{} takes a share, although it is frozen", quote(agent)));
        }
        let waiting = others
            .iter()
            .filter(|other| other.value_date.is_some())
            .map(|other| (other.number, other.currency.as_str(), &other.positions));
        for (number, currency, positions) in waiting.chain([(session, currency, &positions)]) {
            if let Some(net) = positions.get(bank).filter(|net| **net > 0) {
                found.doubts.push(format!(
                    "session {number} is prepared, and pays {} to the defaulter {name}",
                    books.money(*net, currency)
                ));
            }
        }
        shortfalls.push(Shortfall { bank: bank.to_owned(), owed, paid, parts });
    }
    Ok(shortfalls)
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    #[test]
    fn what_is_paid_counts_for_exactly_one_defaulter() {
        let books = Books::example(Vec::new());
        for (flags, paid) in [
            ("--paid 3.00", Some([("A", 300)].into())),
            ("--defaulter B --paid B=3.00", Some([("A", 0), ("B", 300)].into())),
            ("--defaulter B --paid 3.00", None),
            ("--paid B=3.00", None),
            ("--paid 3.00 --paid A=3.00", None),
            ("--paid A=-3.00", None),
        ] {
            let line = format!("cover 2 --journal j --defaulter A {flags}");
            let matches =
                CoverArgs::augment_args(clap::Command::new("cover")).try_get_matches_from(line.split(' '));
            let args = CoverArgs::from_arg_matches(&matches.unwrap()).unwrap();
            assert_eq!(defaulters(&args, &Task::example(&args.step, &books)).ok(), paid, "{flags}");
        }
    }
}
