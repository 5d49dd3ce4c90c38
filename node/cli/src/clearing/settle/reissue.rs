//! `tercet settle reissue`: the flags and the output of a new value date.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use tercet_clearing::overrides::{Doubt, Overrides};
use tercet_clearing::settle::{self, Order, ReissueOrder, Reissued};

use super::args::{RestoreArgs, SessionArgs};
use super::report::Report;
use crate::clearing::terminal::context;
use crate::common::anyway::{parse_doubt, parse_reason};
use crate::common::books::digits_of;
use crate::common::exit::Failure;
use crate::common::once::parse_date;
use crate::common::output::{Column, table};
use crate::money::format_amount;

/// Arguments of `tercet settle reissue`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet settle reissue 1 --journal interbank --unexecuted pay-in,pay-out --value-date 2026-01-07 --reason 'the RTGS had closed' --out rtgs/

Run it once the central bank has confirmed that it has not executed these transfers, and will not. It records the reason as class geo. Then it
writes them into new messages, with their ids and UETRs and the new date. Pay-ins that a cover has cancelled are left out. A repetition writes
the same files.")]
pub(crate) struct ReissueArgs {
    #[command(flatten)]
    which: SessionArgs,
    /// The currency, if the session has several
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// A whole message, as its file is called (pay-in, pay-out, cover-1, repay-1), or the UETR of one transfer; may be given several times
    #[arg(long, value_name = "MESSAGE", value_delimiter = ',', required = true)]
    unexecuted: Vec<String>,
    /// The new day on which the money moves
    #[arg(long, value_name = "DATE", value_parser = parse_date)]
    value_date: String,
    /// Why they were not executed, and why a doubt is overridden. The journal records it, with your name
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    reason: String,
    /// The folder for the instructions
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Goes on in spite of this doubt, which the refusal names; may be given several times
    #[arg(long, value_name = "DOUBT", require_equals = true, value_delimiter = ',', value_parser = parse_doubt)]
    anyway: Vec<Doubt>,
    #[command(flatten)]
    restore: RestoreArgs,
}

pub(super) async fn reissue(args: ReissueArgs) -> Result<(), Failure> {
    let ReissueArgs { which, currency, unexecuted, value_date, reason, out, anyway, restore } = args;
    let order = Order {
        currencies: Vec::from_iter(currency),
        instructions: out,
        value_date: Some(value_date),
        overrides: Overrides::vouching(&anyway, &reason),
        after_restore: restore.given(),
        ..which.order()
    };
    let (client, asked) = (which.connect()?, ReissueOrder { unexecuted, reason });
    let Reissued { done, number, value_date, transfers } =
        Box::pin(settle::reissue(context(&client), &order, &asked)).await?;
    let (mut rows, mut objects) = (Vec::new(), Vec::new());
    for one in transfers {
        objects.push(json!({ "debtor": one.debtor, "creditor": one.creditor, "instruction_id": one.id, "uetr": one.uetr, "amount": one.amount.to_string() }));
        let amount = format_amount(one.amount.into(), digits_of(&done.journal, &done.currency));
        rows.push(vec![one.debtor, one.creditor, amount, one.uetr]);
    }
    let columns = [Column::Text("from"), Column::Text("to"), Column::Number("amount"), Column::Text("UETR")];
    let lines = vec![table(&columns, &rows), format!("value date {value_date}")];
    let fields = json!({ "reissue": number, "value_date": value_date, "transfers": objects });
    Report::of(&which, &done, "instructed again".to_owned(), lines, fields).print()
}
