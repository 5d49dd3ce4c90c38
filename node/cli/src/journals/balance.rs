//! `tercet balance`: the balances of a journal's accounts.

use std::collections::BTreeMap;

use clap::Args;
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;

pub use crate::common::books::minor_units;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::listing::{print_json, print_table};
use crate::common::output::{Column, notice, printable, table, warn_if_odd};
use crate::journals::likely;
use crate::money::format_amount;

/// Full name of [`v1::Balance`].
const BALANCE: &str = "tercet.v1.Balance";

/// Arguments of `tercet balance`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet balance --journal interbank
  tercet balance --journal interbank AB
  tercet balance --journal interbank --json | jq -r '[.account,.balance]|@tsv'

The table shows decimals as the journal's currencies have them; JSON holds minor units, as strings. All balances are those of one seq.
The table has the column `available to hold` if a hold may debit less than `available` from one of its accounts.
The exit code is 3 if ACCOUNT does not exist.")]
pub(crate) struct BalanceArgs {
    #[command(flatten)]
    pub(crate) endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// Only this account
    #[arg(value_name = "ACCOUNT")]
    account: Option<String>,
    /// Prints one JSON object a line
    #[arg(long)]
    json: bool,
}

/// Shows balances.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn balance(client: Client, args: BalanceArgs) -> Result<(), Failure> {
    warn_if_odd(args.account.as_deref().unwrap_or_default());
    let balances = match &args.account {
        Some(account) => client.balance_listing(&args.journal, Some(account)).await?,
        None => client.balances_at_one_seq(&args.journal, Consistency::Linearizable).await?,
    };
    if let (Some(account), true) = (&args.account, balances.rows.is_empty()) {
        let (quoted, name) = (quote(account), printable(&args.journal));
        if !likely::exists(&client, &args.journal, account).await? {
            let hint = likely::hint(&client, &args.journal, account, None).await;
            let why = format!("there is no account {quoted} in {name}{hint}");
            return Err(Failure::refused(Refusal::new(Reason::AccountNotFound, "", why)));
        }
        if !args.json {
            notice(&format!("tercet: nothing has been posted to account {quoted} of {name}"));
        }
    }
    if args.json {
        return print_json(&balances, BALANCE);
    }
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    print_table(&balances, &balances_table(&balances.rows, &journal)?)
}

/// Whether a new hold may debit less than a payment, as it may under session caps.
fn holds_get_less(balance: &v1::Balance) -> bool {
    let [to_hold, to_pay] =
        [&balance.available_to_hold, &balance.available].map(|text| text.parse::<i128>().ok());
    to_hold.is_some() && to_hold < to_pay
}

/// Balances as a table.
///
/// # Errors
/// The cluster sent something that is no amount.
pub(crate) fn balances_table(balances: &[v1::Balance], journal: &v1::Journal) -> Result<String, Failure> {
    let digits: BTreeMap<&str, u32> =
        journal.currencies.iter().map(|currency| (currency.code.as_str(), currency.digits())).collect();
    let mut columns = vec![
        Column::Text("account"),
        Column::Text("currency"),
        Column::Number("debits"),
        Column::Number("credits"),
        Column::Number("balance"),
        Column::Number("held debits"),
        Column::Number("held credits"),
        Column::Number("available"),
    ];
    let has_hold_column = balances.iter().any(holds_get_less);
    columns.extend(has_hold_column.then_some(Column::Number("available to hold")));
    let rows: Result<Vec<Vec<String>>, Failure> = balances
        .iter()
        .map(|balance| {
            let digits = digits.get(balance.currency.as_str()).copied().unwrap_or(0);
            let amount =
                |text: &str| -> Result<String, Failure> { Ok(format_amount(minor_units(text)?, digits)) };
            let limit = |text: &str| if text.is_empty() { Ok("-".to_owned()) } else { amount(text) };
            let mut row = vec![
                balance.account.clone(),
                balance.currency.clone(),
                amount(&balance.debits)?,
                amount(&balance.credits)?,
                amount(&balance.balance)?,
                amount(&balance.held_debits)?,
                amount(&balance.held_credits)?,
                limit(&balance.available)?,
            ];
            if has_hold_column {
                row.push(limit(&balance.available_to_hold)?);
            }
            Ok(row)
        })
        .collect();
    Ok(table(&columns, &rows?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn balances_have_the_decimals_of_their_currency() {
        let journal = v1::Journal {
            currencies: vec![
                v1::Currency { code: "CZK".to_owned(), digits: Some(2) },
                v1::Currency { code: "JPY".to_owned(), digits: Some(0) },
            ],
            ..v1::Journal::default()
        };
        let balance =
            |account: &str, currency: &str, debits: &str, credits: &str, balance: &str| v1::Balance {
                account: account.to_owned(),
                currency: currency.to_owned(),
                debits: debits.to_owned(),
                credits: credits.to_owned(),
                balance: balance.to_owned(),
                held_debits: "0".to_owned(),
                held_credits: "0".to_owned(),
                available: if currency == "CZK" { "5".to_owned() } else { String::new() },
                ..Default::default()
            };
        let balances =
            [balance("AB", "CZK", "0", "170738950", "170738950"), balance("AB", "JPY", "1234", "0", "-1234")];
        let text = balances_table(&balances, &journal).expect("amounts");
        assert_eq!(
            text,
            "account  currency  debits       credits       balance  held debits  held credits  available\n\
             AB       CZK         0.00  1,707,389.50  1,707,389.50         0.00          0.00       0.05\n\
             AB       JPY        1,234             0        -1,234            0             0          -"
        );
        let capped = v1::Balance { available_to_hold: "3".to_owned(), ..balances[0].clone() };
        let text = balances_table(&[capped], &journal).expect("amounts");
        assert!(text.contains("available  available to hold\n") && text.ends_with("0.03"), "{text}");
        assert!(balances_table(&[balance("AB", "CZK", "x", "0", "0")], &journal).is_err());
    }
}
