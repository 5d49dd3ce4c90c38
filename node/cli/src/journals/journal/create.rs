//! `tercet journal create`.

use clap::Args;
use tercet_proto::v1::{self, AccountsRule, DaysRule, DurabilityClass, LateRule};

use super::currencies::{explained, tell_of_nicknames};
use super::{ClassArg, JournalName, parse_currency, show_one};
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;

/// Arguments of `tercet journal create`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet journal create interbank --currency CNY --business-date 2026-01-05
  tercet journal create fx --currency CZK --currency JPY --business-date 2026-01-05 --roll-late
  tercet journal create wallets --currency CNY --business-date 2026-01-05 --no-sessions

A journal has every rule. Next, declare its accounts with `tercet account declare`.
If the journal exists, only the choices that you give are compared with it.")]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    name: JournalName,
    /// ISO 4217 code; may be given several times. Other currencies need their minor-unit digits, too: ABC:2
    #[arg(long = "currency", value_name = "CODE", required = true, value_delimiter = ',', value_parser = parse_currency)]
    currencies: Vec<v1::Currency>,
    /// Where entries must be flushed before they are acknowledged. With city, the loss of the city can lose them [default: geo]
    #[arg(long, value_enum)]
    class: Option<ClassArg>,
    /// The first business date
    #[arg(long, value_name = "YYYY-MM-DD")]
    business_date: String,
    /// Names the default: every rule, and sessions
    #[arg(long)]
    production: bool,
    /// Sessions and cut-offs decide to which business date an entry belongs. This is the default
    #[arg(long)]
    sessions: bool,
    /// For a general ledger, or wallets alone: no positions, no settlement, and no need for a cut-off; never changes
    #[arg(long, conflicts_with_all = ["sessions", "production", "roll_late"])]
    no_sessions: bool,
    /// Books payments that come after the cut-off of their date in the next one, instead of refusing them; never changes
    #[arg(long)]
    roll_late: bool,
    /// Prints the journal as one line of JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn create(args: CreateArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let days = match (args.no_sessions, args.sessions || args.production) {
        (true, _) => DaysRule::Labels,
        (false, true) => DaysRule::Sessions,
        (false, false) => DaysRule::Unspecified,
    };
    let accounts =
        if args.production { AccountsRule::DeclaredForProduction } else { AccountsRule::Unspecified };
    let request = v1::CreateJournalRequest {
        name: args.name.given(),
        currencies: args.currencies.clone(),
        default_class: args.class.map_or(DurabilityClass::Unspecified, DurabilityClass::from).into(),
        business_date: args.business_date,
        accounts: accounts.into(),
        late: if args.roll_late { LateRule::Roll } else { LateRule::Unspecified }.into(),
        days: days.into(),
        production: args.production,
        ..Default::default()
    };
    let created = client.create_journal(request).await;
    let journal = created.map_err(|error| explained(error.into(), &args.currencies))?;
    tell_of_nicknames(&args.currencies);
    show_one(&journal, args.json)
}
