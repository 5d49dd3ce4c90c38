//! `tercet journal decide`: records how a journal of an earlier release is to be converted.
//!
//! Invariant: at level 6, the command that gives the last answer succeeds only once the journal is converted.

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use tercet_clearing::conversion::{self, Choice, LEVEL, Question, Survey, last_decision};
use tercet_proto::client::Client;
use tercet_proto::v1::{self, Consistency, DurabilityClass};

use super::{ClassArg, JournalName};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::print;
use crate::common::questions::{Setting, flag};

const REASON_BYTES_MAX: usize = 1_000;
const ACCOUNTS_SHOWN: usize = 20;
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, ValueEnum)]
enum FloorsArg {
    /// They can pay only what they hold
    Zero,
    /// They can go on paying any amount
    Unlimited,
}

/// Arguments of `tercet journal decide`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet journal decide interbank --accept-rules --floors zero --class geo --reason \"change 4711\"
  tercet journal decide interbank --class city --reason \"the remote site has one node\"

`tercet journal check` lists the questions. Set the floors of single accounts with `tercet account limit` first. A later decision replaces
an earlier one, until the journal is converted: by the raise to level 6, or at that level by its last answer.")]
#[command(group = clap::ArgGroup::new("answer").required(true).multiple(true))]
pub(crate) struct DecideArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    name: JournalName,
    /// The journal may get the rules that it lacks: its programs keep them
    #[arg(long, group = "answer")]
    accept_rules: bool,
    /// What becomes of the accounts that have no floor when the journal is converted
    #[arg(long, value_name = "FLOORS", group = "answer")]
    floors: Option<FloorsArg>,
    /// The class that a journal of class city has afterwards
    #[arg(long, value_name = "CLASS", group = "answer")]
    class: Option<ClassArg>,
    /// Why. The journal records it, with your name
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Prints one JSON object, as `tercet journal check` does
    #[arg(long)]
    json: bool,
}

impl DecideArgs {
    fn choices(&self) -> Vec<(Question, Choice)> {
        let floors = self.floors.map(|floors| match floors {
            FloorsArg::Zero => (Question::Floors, Choice::ZeroFloors),
            FloorsArg::Unlimited => (Question::Floors, Choice::KeepUnlimited),
        });
        let class = self.class.map(|class| match class {
            ClassArg::Geo => (Question::Class, Choice::RaiseClass),
            ClassArg::City => (Question::Class, Choice::KeepCity),
        });
        let rules = self.accept_rules.then_some((Question::Rules, Choice::AcceptRules));
        [rules, floors, class].into_iter().flatten().collect()
    }
}

/// Refuses the choices that can no longer take effect. Those with which the journal was converted are a repetition.
async fn ensure_possible(
    client: &Client,
    journal: &v1::Journal,
    choices: &[(Question, Choice)],
) -> Result<(), Failure> {
    let (name, is_geo) = (&journal.name, journal.default_class() == DurabilityClass::Geo);
    for &(question, choice) in choices {
        let why = match choice {
            Choice::KeepCity if is_geo => format!("{name} has class geo, and a class is never lowered"),
            _ if journal.all_rules_from == 0 => continue,
            Choice::AcceptRules | Choice::KeepCity => continue,
            Choice::RaiseClass if is_geo => continue,
            _ if last_decision(client, name, question).await?.0 == Some(choice) => continue,
            _ => format!(
                "{name} has every rule since seq {}, so {} comes too late: `tercet account limit` changes a floor, and `tercet journal amend` raises the class",
                journal.all_rules_from,
                flag(choice)
            ),
        };
        return Err(Failure::new(Exit::Refused, why));
    }
    Ok(())
}

pub(super) async fn decide(args: DecideArgs) -> Result<(), Failure> {
    if args.reason.trim().is_empty() || args.reason.len() > REASON_BYTES_MAX {
        return Err(Failure::input(format!("--reason: give a reason of 1 to {REASON_BYTES_MAX} bytes")));
    }
    let (asked, client) = (args.choices(), args.endpoint.connect()?);
    let name = args.name.given();
    let journal = client.get_journal(&name, Consistency::Linearizable).await?;
    ensure_possible(&client, &journal, &asked).await?;
    let choices: Vec<Choice> = asked.iter().map(|(_, choice)| *choice).collect();
    let history = crate::journals::history::tag(&client).await;
    let recorded = conversion::decide(&client, &journal, &choices, &args.reason, &history).await?;

    let topology = client.topology().await?;
    let mut survey =
        Survey::read(&client, client.get_journal(&name, Consistency::Linearizable).await?).await?;
    let is_due = topology.level >= LEVEL.into() && survey.open().is_empty();
    let deadline = Instant::now() + args.endpoint.endpoints_and_options()?.1.deadline;
    while is_due && survey.journal.all_rules_from == 0 && Instant::now() < deadline {
        tokio::time::sleep(PAUSE).await;
        survey.journal = client.get_journal(&name, Consistency::Linearizable).await?;
    }
    let since = survey.journal.all_rules_from;
    if since > 0 {
        survey = Survey::read(&client, survey.journal).await?;
    }

    let setting = Setting::new(&args.endpoint, &topology)?;
    let flags: Vec<&str> = recorded.into_iter().map(flag).collect();
    let done = if flags.is_empty() {
        "nothing new to record".to_owned()
    } else {
        format!("recorded {}", flags.join(" "))
    };
    print(&match (args.json, since) {
        (true, _) => setting.json(&survey).to_string(),
        (false, 0) => format!("{done}\n{}", setting.text(&survey, ACCOUNTS_SHOWN)),
        (false, _) => format!("{done}\n{name} has every rule, since seq {since}"),
    })?;
    if is_due && since == 0 {
        let why = format!(
            "{name} is decided, but its leader has not converted it yet; `tercet level raise` waits for that"
        );
        return Err(Failure::new(Exit::InPart, why));
    }
    Ok(())
}
