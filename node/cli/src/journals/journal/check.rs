//! `tercet journal check`: whether a journal has every rule, and what its conversion asks. It appends nothing.

use clap::Args;
use tercet_clearing::conversion::{LEVEL, Survey};
use tercet_proto::v1::Consistency;

use super::JournalName;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::print;
use crate::common::questions::Setting;

/// Arguments of `tercet journal check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet journal check interbank
  tercet journal check interbank --json

Changes nothing. Exit code 0: the journal has every rule. 3: an earlier release has made it, and it is not converted yet.")]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    name: JournalName,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) async fn check(args: CheckArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let name = args.name.given();
    let survey = Survey::read(&client, client.get_journal(&name, Consistency::Linearizable).await?).await?;
    let topology = client.topology().await?;
    let setting = Setting::new(&args.endpoint, &topology)?;
    let since = survey.journal.all_rules_from;
    print(&match (args.json, since) {
        (true, _) => setting.json(&survey).to_string(),
        (false, 0) => setting.text(&survey, usize::MAX),
        (false, _) => format!("{name} has every rule, since seq {since}"),
    })?;
    let next = match (since, survey.open().is_empty()) {
        (1.., _) => return Ok(()),
        (0, false) => "a clearing operator has to decide its open questions",
        (0, true) if topology.level < LEVEL.into() => "`tercet level raise` converts it",
        (0, true) => "its leader converts it as soon as it can, and `tercet level raise` waits for that",
    };
    Err(Failure::new(Exit::Refused, format!("{name} does not have every rule: {next}")))
}
