//! `tercet account list` and `show`.

use std::collections::BTreeSet;

use tercet_clearing::records::{fee_marking, reservation};
use tercet_clearing::reservations::{Reservations, Reserved};
use tercet_proto::json::to_json;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::{self, AccountRule, Consistency};

use super::reserving::declared;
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
    let mut columns = Vec::from(["account", "participant", "role", "status", "limits"].map(Column::Text));
    columns.extend(journal.production.then_some(Column::Text("reserved")));
    // The accounts that mark others have no participant.
    let unfiltered = if journal.production && args.participant.is_some() {
        Some(client.accounts(&args.journal, None).await?)
    } else {
        None
    };
    let reservations = Reservations::new(unfiltered.as_deref().unwrap_or(&accounts.rows));
    let rows: Vec<Vec<String>> = accounts
        .rows
        .iter()
        .filter_map(|account| account.rule.as_ref())
        .map(|rule| {
            let mut row = vec![
                rule.account.clone(),
                rule.participant.clone(),
                rule.role().as_str_name().to_lowercase(),
                rule.status().as_str_name().to_lowercase(),
                limits_text(rule, &journal),
            ];
            row.extend(journal.production.then(|| reserved_text(&reservations, rule)));
            row
        })
        .collect();
    print_table(&accounts, &table(&columns, &rows))
}

/// The currencies in which a POSITION account that is not closed has no floor of its own.
pub(crate) fn currencies_without_floor<'j>(rule: &AccountRule, journal: &'j v1::Journal) -> Vec<&'j str> {
    let is_bank = rule.role() == Role::Position && rule.status() != Status::Closed;
    let has_floor =
        |code: &str| rule.limits.iter().any(|limit| limit.currency == code && limit.floor.is_some());
    journal
        .currencies
        .iter()
        .map(|currency| currency.code.as_str())
        .filter(|code| is_bank && !has_floor(code))
        .collect()
}

/// The limits that apply, including the default floors of a production journal.
pub(super) fn limits_text(rule: &AccountRule, journal: &v1::Journal) -> String {
    let defaults = if journal.production { currencies_without_floor(rule, journal) } else { Vec::new() };
    let own = rule.limits.iter().map(|limit| limit.currency.as_str());
    let codes: BTreeSet<&str> = own.chain(defaults.iter().copied()).collect();
    let limits = codes.into_iter().map(|code| {
        let digits = digits_of(journal, code);
        let amount = |name: &str, limit: Option<i64>| {
            limit.map(|limit| format!(" {name} {}", format_amount(limit.into(), digits))).unwrap_or_default()
        };
        let limit = rule.limits.iter().find(|limit| limit.currency == code).cloned().unwrap_or_default();
        let floor = if defaults.contains(&code) {
            amount("from", Some(0)) + " (by default)"
        } else {
            amount("from", limit.floor)
        };
        format!("{code}{floor}{}", amount("to", limit.ceiling))
    });
    limits.collect::<Vec<_>>().join(", ")
}

fn reserved_text(reservations: &Reservations<'_>, rule: &AccountRule) -> String {
    let text = match reservations.in_production(rule) {
        Reserved::No => "no",
        Reserved::ExceptFees => "except for fees",
        Reserved::ByDefault => "by default",
        Reserved::Explicitly => "yes",
    };
    text.to_owned()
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
    let mut lines = vec![
        ("account", printable(&rule.account)),
        ("participant", printable(&rule.participant)),
        ("role", rule.role().as_str_name().to_lowercase()),
        ("status", rule.status().as_str_name().to_lowercase()),
        ("limits", limits_text(&rule, &journal)),
        ("declared by", format!("seq {}", account.declared_seq)),
        ("changed by", format!("seq {}", account.changed_seq)),
    ];
    if journal.production {
        let mut markings = Vec::new();
        for name in [reservation(&rule.account), fee_marking(&rule.account)] {
            markings.extend(declared(&client, &which.journal, &name).await?);
        }
        lines.push(("reserved", reserved_text(&Reservations::new(&markings), &rule)));
    }
    let lines: Vec<String> = lines.into_iter().map(|(name, value)| format!("{name:<11}  {value}")).collect();
    print(&lines.join("\n"))?;
    if account.balances.is_empty() { Ok(()) } else { print(&balances_table(&account.balances, &journal)?) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bank_of_a_production_journal_shows_its_default_floors() {
        for (production, role, floor, expected) in [
            (false, Role::Position, None, "USD to 5.00"),
            (true, Role::Internal, None, "USD to 5.00"),
            (true, Role::Position, None, "CNY from 0.00 (by default), USD from 0.00 (by default) to 5.00"),
            (true, Role::Position, Some(-100), "CNY from 0.00 (by default), USD from -1.00 to 5.00"),
        ] {
            let currencies =
                ["USD", "CNY"].map(|code| v1::Currency { code: code.into(), digits: Some(2) }).to_vec();
            let journal = v1::Journal { production, currencies, ..Default::default() };
            let limits = vec![v1::Limit { currency: "USD".into(), floor, ceiling: Some(500) }];
            let rule = AccountRule { role: role.into(), limits, ..Default::default() };
            assert_eq!(limits_text(&rule, &journal), expected);
        }
    }
}
