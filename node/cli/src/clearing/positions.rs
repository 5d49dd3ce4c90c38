//! `tercet positions`: what participants owe and get in a session.

use clap::Args;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;

use crate::common::books::digits_of;
use crate::common::books::minor_units;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::listing::{print_json, print_table};
use crate::common::output::{Column, print, printable, table};
use crate::money::format_amount;

/// Full name of [`v1::Position`].
const POSITION: &str = "tercet.v1.Position";

/// Arguments of `tercet positions`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet positions --journal interbank
  tercet positions --journal interbank --session 7 --json

A position is credits - debits on the participant's POSITION accounts. All other accounts together are the line without a participant, so each
currency sums to zero.")]
pub(crate) struct PositionsArgs {
    #[command(flatten)]
    pub(crate) endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The session's number; without it the open one
    #[arg(long, value_name = "NUMBER", default_value_t = 0, hide_default_value = true)]
    session: u32,
    /// Prints one JSON object a line
    #[arg(long)]
    json: bool,
}

/// Shows positions.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn positions(client: Client, args: PositionsArgs) -> Result<(), Failure> {
    let (session, positions) = client.position_listing(&args.journal, args.session).await?;
    if args.json {
        return print_json(&positions, POSITION);
    }
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let mut state = if session.closed { "closed" } else { "open" }.to_owned();
    if !session.settlements.is_empty() {
        state.push_str(&format!(", {}", printable(&stages_text(&session))));
    }
    print(&format!(
        "{}: session {} of {}, {state}",
        printable(&args.journal),
        session.number,
        session.business_date
    ))?;
    print_table(&positions, &positions_table(&positions.rows, &journal)?)
}

/// How far a session is settled, for example `CNY settled as RTGS-4711, USD prepared`.
pub(crate) fn stages_text(session: &v1::Session) -> String {
    let stage = |one: &v1::SessionSettlement| match one.stage() {
        v1::settlement::Stage::Final => format!("{} settled as {}", one.currency, one.reference),
        _ => format!("{} prepared", one.currency),
    };
    session.settlements.iter().map(stage).collect::<Vec<_>>().join(", ")
}

/// Positions as a table.
///
/// # Errors
/// The cluster sent something that is no amount.
pub fn positions_table(positions: &[v1::Position], journal: &v1::Journal) -> Result<String, Failure> {
    let columns = [
        Column::Text("participant"),
        Column::Text("currency"),
        Column::Number("debits"),
        Column::Number("credits"),
        Column::Number("position"),
    ];
    let row = |position: &v1::Position| -> Result<Vec<String>, Failure> {
        let digits = digits_of(journal, &position.currency);
        let amount = |text: &str| Ok::<_, Failure>(format_amount(minor_units(text)?, digits));
        Ok(vec![
            if position.participant.is_empty() { "-".to_owned() } else { position.participant.clone() },
            position.currency.clone(),
            amount(&position.debits)?,
            amount(&position.credits)?,
            amount(&position.position)?,
        ])
    };
    Ok(table(&columns, &positions.iter().map(row).collect::<Result<Vec<_>, _>>()?))
}
