//! `tercet account list` and `show`.

use tercet_clearing::records::{fee_marking, reservation};
use tercet_clearing::reservations::{Reservations, Reserved};
use tercet_ledger::floors::DefaultFloors;
use tercet_proto::client::Client;
use tercet_proto::json::to_json;
use tercet_proto::limits::{NO_CEILING, NO_FLOOR};
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::{self, AccountRule, Consistency};

use super::reserving::declared;
use super::{ACCOUNT, ListArgs, Which};
use crate::common::books::digits_of;
use crate::common::exit::Failure;
use crate::common::listing::{print_json, print_table};
use crate::common::output::{Column, print, printable, table, warn_if_odd};
use crate::journals::balance::balances_table;
use crate::money::format_amount;

pub(super) async fn list(client: Client, args: ListArgs) -> Result<(), Failure> {
    warn_if_odd(args.participant.as_deref().unwrap_or_default());
    let accounts = client.account_listing(&args.journal, args.participant.as_deref()).await?;
    if args.json {
        return print_json(&accounts, ACCOUNT);
    }
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let columns = ["account", "participant", "role", "status", "limits", "reserved"].map(Column::Text);
    // The accounts that mark others have no participant.
    let unfiltered =
        if args.participant.is_some() { Some(client.accounts(&args.journal, None).await?) } else { None };
    let reservations = Reservations::new(unfiltered.as_deref().unwrap_or(&accounts.rows));
    let rows: Vec<Vec<String>> = accounts
        .rows
        .iter()
        .filter_map(|account| Some((account, account.rule.as_ref()?)))
        .map(|(account, rule)| {
            vec![
                rule.account.clone(),
                rule.participant.clone(),
                role_text(rule),
                rule.status().as_str_name().to_lowercase(),
                limits_text(rule, &journal),
                reserved_text(reservations.reserved(&journal, account)),
            ]
        })
        .collect();
    print_table(&accounts, &table(&columns, &rows))
}

pub(super) fn role_text(rule: &AccountRule) -> String {
    match rule.role() {
        Role::Unspecified => "undeclared".to_owned(),
        role => role.as_str_name().to_lowercase(),
    }
}

/// The limits that hold, including the floors that nobody has set.
pub(super) fn limits_text(rule: &AccountRule, journal: &v1::Journal) -> String {
    let mut codes = Vec::from_iter(journal.currencies.iter().map(|currency| currency.code.as_str()));
    codes.sort_unstable();
    let limits = codes.into_iter().filter_map(|code| {
        let amount = |limit: i64| format_amount(limit.into(), digits_of(journal, code));
        let own = rule.limits.iter().find(|limit| limit.currency == code).cloned().unwrap_or_default();
        let floor = match (DefaultFloors::of_journal(journal).floor(rule, code), own.floor) {
            (Some(floor), None) => format!(" from {} (by default)", amount(floor)),
            (Some(floor), Some(_)) => format!(" from {}", amount(floor)),
            (None, Some(NO_FLOOR)) => " without a floor".to_owned(),
            (None, _) => String::new(),
        };
        let ceiling = own.ceiling.filter(|ceiling| *ceiling != NO_CEILING);
        let ceiling = ceiling.map(|ceiling| format!(" to {}", amount(ceiling))).unwrap_or_default();
        Some(format!("{code}{floor}{ceiling}")).filter(|text| text != code)
    });
    limits.collect::<Vec<_>>().join(", ")
}

fn reserved_text(reserved: Reserved) -> String {
    let text = match reserved {
        Reserved::Pool => "except as a pool",
        Reserved::No => "no",
        Reserved::ExceptFees => "except for fees",
        Reserved::ByDefault => "by default",
        Reserved::Explicitly => "yes",
    };
    text.to_owned()
}

pub(super) async fn show(client: Client, which: Which) -> Result<(), Failure> {
    warn_if_odd(&which.account);
    let account = client.account(&which.journal, &which.account).await?;
    if which.json {
        return print(&to_json(&account, ACCOUNT).map_err(|error| Failure::failed(error.to_string()))?);
    }
    let journal = client.get_journal(&which.journal, Consistency::Linearizable).await?;
    let rule = account.rule.clone().unwrap_or_default();
    let mut markings = Vec::new();
    for name in [reservation(&rule.account), fee_marking(&rule.account)] {
        markings.extend(declared(&client, &which.journal, &name).await?);
    }
    let lines = [
        ("account", printable(&rule.account)),
        ("participant", printable(&rule.participant)),
        ("role", role_text(&rule)),
        ("status", rule.status().as_str_name().to_lowercase()),
        ("limits", limits_text(&rule, &journal)),
        ("declared by", format!("seq {}", account.declared_seq)),
        ("changed by", format!("seq {}", account.changed_seq)),
        ("reserved", reserved_text(Reservations::new(&markings).reserved(&journal, &account))),
    ];
    let lines: Vec<String> = lines.into_iter().map(|(name, value)| format!("{name:<11}  {value}")).collect();
    print(&lines.join("\n"))?;
    if account.balances.is_empty() { Ok(()) } else { print(&balances_table(&account.balances, &journal)?) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_shown_as_they_hold() {
        let defaults = "CNY from 0.00 (by default), USD from 0.00 (by default) to 5.00";
        for (production, all_rules_from, role, floor, expected) in [
            (false, 0, Role::Position, None, "USD to 5.00"),
            (true, 0, Role::Internal, None, "USD to 5.00"),
            (true, 0, Role::Position, None, defaults),
            (true, 1, Role::Customer, None, defaults),
            (true, 1, Role::Transit, None, "USD to 5.00"),
            (true, 1, Role::Position, Some(-100), "CNY from 0.00 (by default), USD from -1.00 to 5.00"),
            (
                true,
                1,
                Role::Internal,
                Some(NO_FLOOR),
                "CNY from 0.00 (by default), USD without a floor to 5.00",
            ),
        ] {
            let currencies =
                ["USD", "CNY"].map(|code| v1::Currency { code: code.into(), digits: Some(2) }).to_vec();
            let journal = v1::Journal { production, all_rules_from, currencies, ..Default::default() };
            let limits = vec![v1::Limit { currency: "USD".into(), floor, ceiling: Some(500) }];
            let rule = AccountRule { role: role.into(), limits, ..Default::default() };
            assert_eq!(limits_text(&rule, &journal), expected);
        }
    }
}
