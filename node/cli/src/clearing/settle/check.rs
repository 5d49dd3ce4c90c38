//! `tercet settle check`: finds forged records, and shows what each participant owes.

use clap::Args;
use serde_json::{Value, json};
use tercet_clearing::settle::{self, Checked, Item, Order, Standing};

use super::args::DecisionArgs;
use crate::clearing::terminal::context;
use crate::common::books::digits_of;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{Column, print, printable, table};
use crate::money::format_amount;

/// Arguments of `tercet settle check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet settle check --journal interbank
  tercet settle check --journal interbank --reject-record 4711

Compares every cover and repayment with its postings, and its author with the access table. Then it lists what is not settled or not repaid,
by participant; a debt is below zero. The exit code is 5 if a record may be forged, until you accept or reject that record, and if a
claim account disagrees with the records.")]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    #[command(flatten)]
    decisions: DecisionArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

const fn state_of(item: &Item) -> &'static str {
    match item.standing {
        Standing::Closed => "closed",
        Standing::Prepared(_) => "prepared",
        Standing::Covered => "covered",
    }
}

pub(super) async fn check(args: CheckArgs) -> Result<(), Failure> {
    let order = Order { journal: args.journal, decisions: args.decisions.given(), ..Order::default() };
    let Checked { journal, exposure, suspects } =
        Box::pin(settle::check(context(&args.endpoint.connect()?), &order)).await?;
    if args.json {
        let object = |it: &Item| json!({ "participant": it.participant, "session": it.session, "currency": it.currency, "state": state_of(it), "net": it.net.to_string() });
        print(&json!({ "journal": journal.name, "exposure": exposure.iter().map(object).collect::<Value>(), "suspects": suspects }).to_string())?;
    } else if exposure.is_empty() {
        print(&format!(
            "{}: no closed session has anything to settle or to repay",
            printable(&journal.name)
        ))?;
    } else {
        let columns = [
            Column::Text("participant"),
            Column::Number("session"),
            Column::Text("state"),
            Column::Text("currency"),
            Column::Number("net"),
        ];
        let row = |it: &Item| {
            let net = format_amount(it.net, digits_of(&journal, &it.currency));
            vec![
                it.participant.clone(),
                it.session.to_string(),
                state_of(it).to_owned(),
                it.currency.clone(),
                net,
            ]
        };
        print(&table(&columns, &exposure.iter().map(row).collect::<Vec<_>>()))?;
    }
    if suspects.is_empty() { Ok(()) } else { Err(Failure::new(Exit::Verification, suspects.join("\n"))) }
}
