//! `tercet day show`: the record of a frozen business date, its seal and its balances.

use clap::Args;
use serde_json::json;
use tercet_clearing::day::{RecordFields, day_of};
use tercet_proto::canonical::DayRecord;
use tercet_proto::client::Client;
use tercet_proto::v1;

use crate::common::books::consistency;
use crate::common::books::digits_of;
use crate::common::books::minor_units;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::frozen::progress;
use crate::common::incomplete::noting_recovery;
use crate::common::once::parse_date;
use crate::common::output::{Column, hex, print, printable, table, utc};
use crate::money::{format_amount, format_count};

/// Arguments of `tercet day show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet day show --journal interbank
  tercet day show 2026-01-05 --journal interbank --balances
  tercet day show 2026-01-05 --journal interbank --json | jq -r .day_hash

A date is frozen when its late session is closed or, in a journal without sessions, when it is cut off. Other dates are refused as DAY_OPEN.
Hashes are hexadecimal. In JSON, amounts are minor units, and `seal` is null until the date is sealed.")]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The business date; without it the newest frozen one
    #[arg(value_name = "YYYY-MM-DD", value_parser = parse_date)]
    date: Option<String>,
    /// Adds the opening and closing balance of every account
    #[arg(long)]
    balances: bool,
    /// Shows what the node at the first endpoint computes: it may lag, and no leader is needed
    #[arg(long)]
    local: bool,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Shows a frozen date.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn show(args: ShowArgs) -> Result<(), Failure> {
    let client = if args.local { args.endpoint.connect_to_one()? } else { args.endpoint.connect()? };
    noting_recovery(client, |client| show_day(client, args)).await
}

async fn show_day(client: Client, args: ShowArgs) -> Result<(), Failure> {
    let request = v1::GetDayRequest {
        journal: args.journal.clone(),
        date: args.date.unwrap_or_default(),
        consistency: consistency(args.local).into(),
        ..Default::default()
    };
    let progress = progress(args.json);
    let answer = if args.balances {
        client.day_with_balances(&request, &progress).await
    } else {
        client.day(&request, &progress).await
    }?;
    let (day, record) = day_of(&answer)?;
    if args.json {
        let mut value = json!(RecordFields::from(&record));
        value["journal"] = json!(args.journal);
        value["record"] = json!(hex(&day.record));
        value["previous_date"] = json!(day.previous_date);
        value["next_date"] = json!(day.next_date);
        let seal = json!({ "seq": day.seal_seq, "time": utc(day.sealed_at_us) });
        value["seal"] = json!((day.seal_seq != 0).then_some(seal));
        if args.balances {
            value["balances"] = answer.balances.iter().map(balance_value).collect();
        }
        return print(&value.to_string());
    }
    print(&describe(&args.journal, &day, &record))?;
    if args.balances {
        let journal = client.get_journal(&args.journal, consistency(args.local)).await?;
        print(&format!("\n{}", balances_table(&answer.balances, &journal)?))?;
    }
    Ok(())
}

fn balance_value(row: &v1::DayBalance) -> serde_json::Value {
    let v1::DayBalance { account, currency, participant, opening, debits, credits, closing } = row;
    json!({
        "account": account, "currency": currency, "participant": participant,
        "opening": opening, "debits": debits, "credits": credits, "closing": closing,
    })
}

fn describe(journal: &str, day: &v1::Day, record: &DayRecord) -> String {
    let state = match day.seal_seq {
        0 => "frozen, and not sealed".to_owned(),
        seq => format!("sealed by seq {seq} at {}", utc(day.sealed_at_us)),
    };
    let previous = match day.previous_date.as_str() {
        "" => "none".to_owned(),
        date => format!("{} ({})", hex(&record.previous_day_hash), printable(date)),
    };
    let sessions: Vec<String> = record.sessions.iter().map(u32::to_string).collect();
    let DayRecord { first_seq, cutoff_seq, frozen_seq, .. } = record;
    let facts = [
        ("day hash", hex(&record.hash())),
        ("previous day hash", previous),
        ("sessions", if sessions.is_empty() { "none".to_owned() } else { sessions.join(", ") }),
        (
            "entries",
            format!("{} booked, {} refused", format_count(record.booked), format_count(record.refused)),
        ),
        ("seqs", format!("first {first_seq}, cut-off {cutoff_seq}, frozen by {frozen_seq}")),
        ("balance rows", format_count(record.rows)),
        ("entries root", hex(&record.entries_root)),
        ("balances root", hex(&record.balances_root)),
    ];
    let lines = facts.map(|(name, value)| format!("{name:<19}{value}"));
    format!("{}: {} is {state}\n{}", printable(journal), record.date, lines.join("\n"))
}

fn balances_table(rows: &[v1::DayBalance], journal: &v1::Journal) -> Result<String, Failure> {
    let mut columns = ["account", "participant", "currency"].map(Column::Text).to_vec();
    columns.extend(["opening", "debits", "credits", "closing"].map(Column::Number));
    let cells = |row: &v1::DayBalance| {
        let mut cells = vec![row.account.clone(), row.participant.clone(), row.currency.clone()];
        for amount in [&row.opening, &row.debits, &row.credits, &row.closing] {
            cells.push(format_amount(minor_units(amount)?, digits_of(journal, &row.currency)));
        }
        Ok(cells)
    };
    Ok(table(&columns, &rows.iter().map(cells).collect::<Result<Vec<_>, Failure>>()?))
}
