//! `tercet journal create`.

use clap::{ArgGroup, Args};
use tercet_proto::v1::{self, AccountsRule, Consistency, DaysRule, DurabilityClass, LateRule};

use super::currencies::{explained, warn_of_nicknames};
use super::{ClassArg, JournalName, append_amendment, lacks_unique_references, parse_currency, show_one};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};

/// Arguments of `tercet journal create`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("with_sessions").args(["sessions", "production"]).multiple(true)))]
#[command(after_help = "\
Examples:
  tercet journal create interbank --production --currency CNY --business-date 2026-01-05
  tercet journal create payments --currency CNY --business-date 2026-01-05
  tercet journal create fx --currency CZK --currency JPY --business-date 2026-01-05
  tercet journal create interbank --currency CNY --business-date 2026-01-05 --declared-accounts --sessions --roll-late

Use --production for real money. Then declare a SETTLEMENT account and each bank with `tercet account declare`.")]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    name: JournalName,
    /// ISO 4217 code; may be given several times. Other currencies need their minor-unit digits, too: ABC:2
    #[arg(long = "currency", value_name = "CODE", required = true, value_delimiter = ',', value_parser = parse_currency)]
    currencies: Vec<v1::Currency>,
    /// Where entries must be flushed before they are acknowledged
    #[arg(long, value_enum, default_value_t = ClassArg::City)]
    class: ClassArg,
    /// The first business date
    #[arg(long, value_name = "YYYY-MM-DD")]
    business_date: String,
    /// Turns on every protection, for good: declared accounts, sessions, session caps, unique references and more
    #[arg(long)]
    production: bool,
    /// Refuses postings to accounts that `tercet account declare` has not declared
    #[arg(long)]
    declared_accounts: bool,
    /// Lets sessions and cut-offs decide to which business date an entry belongs (`tercet session`, `tercet day`)
    #[arg(long)]
    sessions: bool,
    /// Books payments that come after the cut-off of their date in the next one, instead of refusing them
    #[arg(long, requires = "with_sessions")]
    roll_late: bool,
    /// Refuses keys, accounts and participants with outer or special blanks or hidden characters, or not in NFC
    #[arg(long)]
    plain_names: bool,
    /// Refuses a second payment of a bank with the same UETR, a second return with the same id, and postings to aliases
    #[arg(long)]
    unique_references: bool,
    /// Prints the journal as one line of JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn create(args: CreateArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let accounts = match (args.production, args.declared_accounts) {
        (true, _) => AccountsRule::DeclaredForProduction,
        (false, true) => AccountsRule::Declared,
        (false, false) => AccountsRule::Free,
    };
    let request = v1::CreateJournalRequest {
        name: args.name.given(),
        currencies: args.currencies.clone(),
        default_class: DurabilityClass::from(args.class).into(),
        business_date: args.business_date,
        accounts: accounts.into(),
        late: if args.roll_late { LateRule::Roll } else { LateRule::Refuse }.into(),
        days: if args.sessions || args.production { DaysRule::Sessions } else { DaysRule::Labels }.into(),
        plain_names: args.plain_names,
        production: args.production,
        salvaged: false,
    };
    let created = client.create_journal(request).await;
    let mut journal = created.map_err(|error| explained(error.into(), &args.currencies))?;
    warn_of_nicknames(&args.currencies);
    if args.unique_references && lacks_unique_references(&journal) {
        let amended = append_amendment(
            &client,
            &journal,
            v1::Amendment { unique_references: true, ..Default::default() },
        )
        .await;
        let unfinished = |failure| {
            Failure::new(
                Exit::InPart,
                format!("the journal exists, but without --unique-references; repeat the command: {failure}"),
            )
        };
        amended.map_err(unfinished)?;
        journal = client.get_journal(&journal.name, Consistency::Linearizable).await?;
    }
    show_one(&journal, args.json)
}
