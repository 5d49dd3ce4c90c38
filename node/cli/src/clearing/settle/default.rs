//! `tercet settle cover` and `repay`: the flags and the output of the steps of a default.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use tercet_clearing::settle::{
    self, Cancelled, CoverOrder, Covered, Debtor, LargestDebtors, Part, Repaid, RepayOrder,
};
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::args::{StepArgs, parse_reference};
use super::report::{Report, nets_in_json, nets_in_words};
use crate::clearing::table_args::TableArgs;
use crate::clearing::terminal::context;
use crate::common::books::digits_of;
use crate::common::exit::Failure;
use crate::common::output::{Column, print, table};
use crate::money::format_amount;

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
    #[arg(long, value_name = "BANK", required_unless_present = "dry_run", requires = "paid")]
    defaulter: Vec<String>,
    /// What has arrived from the defaulter, or 0; with several of them, BANK=AMOUNT for each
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
    #[command(flatten)]
    table: TableArgs,
}

/// Arguments of `tercet settle repay`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet settle repay 1 --journal interbank --defaulter A --amount 40.00 --reference RTGS-4790 --out rtgs/ --notices notices/
  tercet settle repay 1 --journal interbank --defaulter A --amount 4.00 --reference RTGS-4790 --out rtgs/ --correct

Run it once the late money has arrived. It repays the survivors by what they are owed, then the funds, and last the defaulter's collateral. A
repetition with the same reference appends nothing and writes the same files. The defaulter stays frozen.")]
pub(crate) struct RepayArgs {
    #[command(flatten)]
    step: StepArgs,
    /// The participant that has paid late
    #[arg(long, value_name = "BANK")]
    defaulter: String,
    /// What has arrived, such as 40.00
    #[arg(long, value_name = "AMOUNT")]
    amount: String,
    /// The name of that payment at the central bank: at most 35 characters
    #[arg(long, value_name = "TEXT", value_parser = parse_reference)]
    reference: String,
    /// The repayment with this reference had a wrong amount or bank: instructs the difference
    #[arg(long)]
    correct: bool,
}

/// Writes the amounts of one currency.
struct Money<'a> {
    currency: &'a str,
    digits: u32,
}

impl<'a> Money<'a> {
    fn of(journal: &v1::Journal, currency: &'a str) -> Self {
        Self { currency, digits: digits_of(journal, currency) }
    }

    fn number(&self, minor: impl Into<i128>) -> String {
        format_amount(minor.into(), self.digits)
    }

    fn text(&self, minor: impl Into<i128>) -> String {
        format!("{} {}", self.number(minor), self.currency)
    }
}

/// Parts as a table and as JSON. Each comes with its defaulter.
fn show_parts<'b>(money: &Money<'_>, parts: impl Iterator<Item = (&'b str, &'b Part)>) -> (String, Value) {
    let (mut rows, mut objects) = (Vec::new(), Vec::new());
    for (bank, part) in parts {
        let (tier, amount) = (part.tier.name(), money.number(part.amount));
        let agent = part.agent().unwrap_or("the clearing house");
        rows.push([bank, tier, &part.name, &amount, agent].map(str::to_owned).to_vec());
        objects.push(json!({ "defaulter": bank, "tier": tier, "name": part.name, "amount": part.amount.to_string(), "agent": part.agent() }));
    }
    let columns = [
        Column::Text("defaulter"),
        Column::Text("tier"),
        Column::Text("name"),
        Column::Number("amount"),
        Column::Text("money of"),
    ];
    (table(&columns, &rows), objects.into())
}

/// Whether the funds cover the two largest debtors, in words and as JSON.
fn show_largest(money: &Money<'_>, largest: &LargestDebtors) -> (String, Value) {
    let (LargestDebtors { debtors, needed, fund }, short) = (largest, largest.short_by());
    let row =
        |one: &Debtor| vec![one.participant.clone(), money.number(one.owes), money.number(one.collateral)];
    let verdict = if short == 0 {
        "it covers them".to_owned()
    } else {
        format!("it does not cover them, by {}", money.text(short))
    };
    let columns = [Column::Text("largest debtor"), Column::Number("owes"), Column::Number("collateral")];
    let words = format!(
        "{}\nbeyond their collateral, the two largest debtors owe {}; the fund holds {}: {verdict}",
        table(&columns, &debtors.iter().map(row).collect::<Vec<_>>()),
        money.text(*needed),
        money.text(*fund),
    );
    let object = |Debtor { participant, owes, collateral }: &Debtor| json!({ "participant": participant, "owes": owes.to_string(), "collateral": collateral.to_string() });
    let debtors: Value = debtors.iter().map(object).collect();
    (
        words,
        json!({ "debtors": debtors, "fund": fund.to_string(), "short_by": short.to_string(), "covered": short == 0 }),
    )
}

pub(super) async fn cover(
    CoverArgs { step, defaulter, paid, correct, from, share, table: reading }: CoverArgs,
) -> Result<(), Failure> {
    let (which, order) = (&step.which, step.order()?);
    let (client, asked) = (
        which.connect()?,
        CoverOrder { defaulters: defaulter, paid, correct, from, shares: share, table: reading.options() },
    );
    if asked.defaulters.is_empty() {
        let (journal, currency, largest) = settle::largest_debtors(context(&client), &order, &asked).await?;
        let (words, two_largest) = show_largest(&Money::of(&journal, &currency), &largest);
        let told = json!({ "journal": which.journal, "session": which.session, "currency": currency, "dry_run": true, "two_largest": two_largest });
        return print(&if which.json { told.to_string() } else { words });
    }
    let Covered { done, number, value_date, shortfalls, cancelled, largest_debtors } =
        Box::pin(settle::cover(context(&client), &order, &asked)).await?;
    let money = Money::of(&done.journal, &done.currency);
    let parts = shortfalls.iter().flat_map(|one| one.parts.iter().map(|part| (one.bank.as_str(), part)));
    let (table, parts) = show_parts(&money, parts);
    let (mut lines, mut cancel) = (vec![table, format!("value date {value_date}")], Vec::new());
    for Cancelled { transfer: one, paid } in cancelled {
        let (rest, debtor) = (money.text(one.amount - paid), quote(&one.debtor));
        lines.push(format!("the central bank must cancel the unpaid {rest} of {debtor}: UETR {}", one.uetr));
        cancel.push(json!({ "debtor": one.debtor, "instruction_id": one.id, "uetr": one.uetr, "amount": one.amount.to_string(), "paid": paid.to_string() }));
    }
    let (words, two_largest) =
        (which.dry_run && !done.replayed).then(|| show_largest(&money, &largest_debtors)).unzip();
    lines.extend(words);
    let fields = json!({ "cover": number, "value_date": value_date, "parts": parts, "cancel": cancel, "two_largest": two_largest });
    Report::of(which, &done, "covered".to_owned(), lines, fields).print()
}

pub(super) async fn repay(
    RepayArgs { step, defaulter, amount, reference, correct }: RepayArgs,
) -> Result<(), Failure> {
    let (client, asked) = (step.which.connect()?, RepayOrder { defaulter, amount, reference, correct });
    let Repaid { done, number, reference, value_date, parts, transfers, still_owed } =
        Box::pin(settle::repay(context(&client), &step.order()?, &asked)).await?;
    let money = Money::of(&done.journal, &done.currency);
    let differs =
        correct || parts.iter().any(|(bank, _)| Some(bank) != parts.first().map(|(first, _)| first));
    let moved = differs.then(|| nets_in_words(&done.journal, &done.currency, "is paid", &transfers));
    let (table, parts) = show_parts(&money, parts.iter().map(|(bank, part)| (bank.as_str(), part)));
    let (bank, left) = (quote(&asked.defaulter), money.text(still_owed));
    let rest = format!("value date {value_date}\nafter this, {bank} owes {left} of this session");
    let fields = json!({ "repayment": number, "reference": reference, "value_date": value_date, "parts": parts, "transfers": nets_in_json(&transfers), "still_owed": still_owed.to_string() });
    Report::of(
        &step.which,
        &done,
        format!("repaid as {}", quote(&reference)),
        [table].into_iter().chain(moved).chain([rest]).collect(),
        fields,
    )
    .print()
}
