//! `tercet account list` and `show`.

use tercet_proto::json::to_json;
use tercet_proto::v1::{self, AccountRule, Consistency};

use super::{ACCOUNT, ListArgs, Which};
use crate::common::books::digits_of;
use crate::common::exit::Failure;
use crate::common::listing::{print_json, print_table};
use crate::common::output::{Column, print, printable, table, warn_if_odd};
use crate::journals::balance::balances_table;
use crate::money::format_amount;

pub(super) async fn list(args: ListArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    warn_if_odd(args.participant.as_deref().unwrap_or_default());
    let accounts = client.account_listing(&args.journal, args.participant.as_deref()).await?;
    if args.json {
        return print_json(&accounts, ACCOUNT);
    }
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let columns = ["account", "participant", "role", "status", "limits"].map(Column::Text);
    let rows: Vec<Vec<String>> = accounts
        .rows
        .iter()
        .filter_map(|account| account.rule.as_ref())
        .map(|rule| {
            vec![
                rule.account.clone(),
                rule.participant.clone(),
                rule.role().as_str_name().to_lowercase(),
                rule.status().as_str_name().to_lowercase(),
                limits_text(rule, &journal),
            ]
        })
        .collect();
    print_table(&accounts, &table(&columns, &rows))
}

pub(super) fn limits_text(rule: &AccountRule, journal: &v1::Journal) -> String {
    let limits = rule.limits.iter().map(|limit| {
        let digits = digits_of(journal, &limit.currency);
        let amount = |name: &str, limit: Option<i64>| {
            limit.map(|limit| format!(" {name} {}", format_amount(limit.into(), digits))).unwrap_or_default()
        };
        format!("{}{}{}", limit.currency, amount("from", limit.floor), amount("to", limit.ceiling))
    });
    limits.collect::<Vec<_>>().join(", ")
}

pub(super) async fn show(which: Which) -> Result<(), Failure> {
    let client = which.endpoint.connect()?;
    warn_if_odd(&which.account);
    let account = client.account(&which.journal, &which.account).await?;
    if which.json {
        return print(&to_json(&account, ACCOUNT).map_err(|error| Failure::failed(error.to_string()))?);
    }
    let journal = client.get_journal(&which.journal, Consistency::Linearizable).await?;
    let rule = account.rule.unwrap_or_default();
    let lines = [
        ("account", printable(&rule.account)),
        ("participant", printable(&rule.participant)),
        ("role", rule.role().as_str_name().to_lowercase()),
        ("status", rule.status().as_str_name().to_lowercase()),
        ("limits", limits_text(&rule, &journal)),
        ("declared by", format!("seq {}", account.declared_seq)),
        ("changed by", format!("seq {}", account.changed_seq)),
    ];
    let lines: Vec<String> = lines.into_iter().map(|(name, value)| format!("{name:<11}  {value}")).collect();
    print(&lines.join("\n"))?;
    if account.balances.is_empty() { Ok(()) } else { print(&balances_table(&account.balances, &journal)?) }
}
