//! `tercet journal check`: what keeps a journal from being a production journal, and what the amendment changes.
//!
//! Invariants: it appends nothing; its commands can be pasted into a shell, in their order.

use clap::Args;
use serde_json::json;
use tercet_clearing::reservations::{Reservations, Reserved};
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::{self, AccountsRule, Consistency, DaysRule};

use super::{JournalName, currencies_text};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{even_unread, print, printable, warn};
use crate::common::shell::{certs_flag, word};
use crate::journals::account::currencies_without_floor;

/// Maximum number of accounts that a note names.
const ACCOUNTS_SHOWN: usize = 20;

/// Arguments of `tercet journal check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet journal check interbank
  tercet journal check interbank --json

Changes nothing. Exit code 0: it is a production journal. 3: it is not.")]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    name: JournalName,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Missing {
    /// A rule that only the creation of a journal can turn on.
    NewJournal,
    Floor,
    Amendment,
}

impl Missing {
    const fn name(self) -> &'static str {
        match self {
            Self::NewJournal => "new_journal",
            Self::Floor => "floor",
            Self::Amendment => "amendment",
        }
    }
}

/// Something that is missing, with the command that mends it.
struct Point {
    missing: Missing,
    message: String,
    command: String,
}

/// A journal and its accounts.
struct Survey<'a> {
    journal: &'a v1::Journal,
    accounts: Vec<v1::Account>,
    /// The flags that lead a command to this cluster, each behind a blank.
    connection: String,
}

/// A name as the last argument of a command. Hidden characters are written as escapes that the shell resolves.
fn operand(name: &str) -> String {
    let end_of_flags = if name.starts_with('-') { "-- " } else { "" };
    if printable(name) == name {
        return format!("{end_of_flags}{}", word(name));
    }
    format!("{end_of_flags}$'{}'", name.as_bytes().escape_ascii())
}

/// None: there is no name.
fn listed(names: &[&str]) -> Option<String> {
    let mut shown: Vec<String> = names.iter().copied().take(ACCOUNTS_SHOWN).map(quote).collect();
    let others = names.len() - shown.len();
    shown.extend((others > 0).then(|| format!("and {others} more")));
    (!shown.is_empty()).then(|| shown.join(", "))
}

impl<'a> Survey<'a> {
    async fn read(
        client: &Client,
        endpoint: &EndpointArgs,
        journal: &'a v1::Journal,
    ) -> Result<Self, Failure> {
        let accounts = client.accounts(&journal.name, None).await?;
        let endpoints = endpoint.endpoints_and_options()?.0.join(",");
        let mut connection = certs_flag(endpoint.certs());
        if !std::env::var("TERCET_ENDPOINT").is_ok_and(|own| own == endpoints) {
            connection.insert_str(0, &format!(" --endpoint {}", word(&endpoints)));
        }
        Ok(Self { journal, accounts, connection })
    }

    fn rules(&self) -> impl Iterator<Item = &v1::AccountRule> {
        self.accounts.iter().filter_map(|account| account.rule.as_ref())
    }

    /// The rules that it lacks, and that no amendment adds.
    fn lacking_for_good(&self) -> Option<&'static str> {
        match (self.journal.accounts() == AccountsRule::Declared, self.journal.days() == DaysRule::Sessions) {
            (true, true) => None,
            (true, false) => Some("sessions"),
            (false, true) => Some("declared accounts"),
            (false, false) => Some("declared accounts and sessions"),
        }
    }

    fn points(&self) -> Vec<Point> {
        let Self { journal, connection, .. } = self;
        let mut points = Vec::new();
        if journal.production {
            return points;
        }
        if let Some(rules) = self.lacking_for_good() {
            points.push(Point {
                missing: Missing::NewJournal,
                message: format!(
                    "It was created without {rules}, which no amendment can add. Only a new journal helps."
                ),
                command: self.creation(),
            });
            return points;
        }
        for rule in self.rules() {
            points.extend(currencies_without_floor(rule, journal).into_iter().map(|code| Point {
                missing: Missing::Floor,
                message: format!(
                    "{} has no floor in {code}. With the debit cap 0 it can pay only what it has received; to let it owe money, give that amount instead.",
                    quote(&rule.account)
                ),
                command: format!(
                    "tercet account limit --journal={} --currency {code} --cap 0{connection} {}",
                    journal.name,
                    operand(&rule.account)
                ),
            }));
        }
        points.push(Point {
            missing: Missing::Amendment,
            message: "It lacks the amendment, which cannot be undone.".to_owned(),
            command: format!("tercet journal amend --production{connection} {}", operand(&journal.name)),
        });
        points
    }

    /// The command that creates a production journal with the settings of this one.
    fn creation(&self) -> String {
        let Self { journal, connection, .. } = self;
        let flags = [
            (journal.default_class() == v1::DurabilityClass::Geo, " --class geo"),
            (journal.late() == v1::LateRule::Roll, " --roll-late"),
            (journal.plain_names, " --plain-names"),
        ];
        let flags: String = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect();
        format!(
            "tercet journal create --production --currency {} --business-date {}{flags}{connection} {}",
            currencies_text(journal).replace(' ', ","),
            journal.business_date,
            operand(&format!("{:.53}-production", journal.name))
        )
    }

    /// What an operator should know, although it is no obstacle.
    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.lacking_for_good().is_some() {
            return notes;
        }
        if !self.rules().any(|rule| rule.role() == Role::Settlement && rule.status() != Status::Closed) {
            notes.push("there is no SETTLEMENT account, which settling needs: see `tercet account declare --role settlement`".to_owned());
        }
        if self.journal.production {
            let banks = self.rules().filter(|rule| !currencies_without_floor(rule, self.journal).is_empty());
            let names: Vec<&str> = banks.map(|rule| rule.account.as_str()).collect();
            notes.extend(listed(&names).map(|names| format!("the default floor 0 applies to {names}")));
            return notes;
        }
        let reservations = Reservations::new(&self.accounts);
        for (kind, what) in [(Reserved::ByDefault, "post to"), (Reserved::ExceptFees, "pay from")] {
            let usable =
                self.rules().filter(|rule| !matches!(rule.status(), Status::Frozen | Status::Closed));
            let reserved = usable.filter(|rule| reservations.in_production(rule) == kind);
            let names: Vec<&str> = reserved.map(|rule| rule.account.as_str()).collect();
            notes.extend(listed(&names).map(|names| {
                format!("after the amendment, only clearing operators may {what} {names}; `tercet account close reserved:ACCOUNT` then ends that")
            }));
        }
        notes.push("after the amendment, `tercet import` needs --sender or --any-sender, and NAME.done beside each CSV file; `tercet deliver` needs the role deliverer, and --begin for a first delivery".to_owned());
        notes
    }
}

fn numbered(points: &[Point]) -> Vec<String> {
    points
        .iter()
        .zip(1_u64..)
        .map(|(point, number)| format!("{number}. {}\n   {}", point.message, point.command))
        .collect()
}

pub(super) async fn check(args: CheckArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let name = args.name.given();
    let journal = client.get_journal(&name, Consistency::Linearizable).await?;
    let survey = Survey::read(&client, &args.endpoint, &journal).await?;
    let points = survey.points();
    let text = if args.json {
        let points: Vec<_> = points
            .iter()
            .map(|point| json!({ "kind": point.missing.name(), "message": point.message, "command": point.command }))
            .collect();
        json!({ "journal": name, "production": journal.production, "points": points, "notes": survey.notes() }).to_string()
    } else {
        let mut lines = numbered(&points);
        lines.extend(
            journal
                .production
                .then(|| format!("{name} is a production journal, since seq {}", journal.production_from)),
        );
        lines.extend(survey.notes().iter().map(|note| format!("note: {note}")));
        lines.join("\n")
    };
    // A reader that stops early must not turn the verdict into exit code 0.
    even_unread(print(&text))?;
    if journal.production {
        Ok(())
    } else {
        Err(Failure::new(Exit::Refused, format!("{name} is not a production journal")))
    }
}

/// Refuses the amendment with all that is missing. Otherwise it warns of what will change.
pub(super) async fn ensure_ready(
    client: &Client,
    endpoint: &EndpointArgs,
    journal: &v1::Journal,
) -> Result<(), Failure> {
    let survey = Survey::read(client, endpoint, journal).await?;
    let mut points = survey.points();
    points.retain(|point| point.missing != Missing::Amendment);
    let reason = match points.first() {
        None => {
            survey.notes().iter().for_each(|note| warn(note));
            return Ok(());
        }
        Some(_) if journal.days() != DaysRule::Sessions => Reason::SessionsUnused,
        Some(_) => Reason::AccountConflict,
    };
    let why = format!("{} is not amended, for these reasons:", journal.name);
    let mut failure = Failure::refused(Refusal::new(reason, "--production", why));
    failure.message = format!("{}\n{}", failure.message, numbered(&points).join("\n"));
    Err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(name: &str, role: Role, status: Status, floor: Option<i64>) -> v1::Account {
        let limits = vec![v1::Limit { currency: "CNY".into(), floor, ceiling: Some(1) }];
        let rule = v1::AccountRule {
            account: name.into(),
            role: role.into(),
            status: status.into(),
            limits,
            ..Default::default()
        };
        v1::Account { rule: Some(rule), ..Default::default() }
    }

    #[test]
    fn each_point_has_its_command_and_the_amendment_is_last() {
        let floor = "tercet account limit --journal=j --currency CNY --cap 0 'BANK A'";
        let amend = "tercet journal amend --production j";
        let create =
            "tercet journal create --production --currency CNY:2 --business-date 2026-01-05 j-production";
        for (production, days, commands, noted) in [
            (true, DaysRule::Sessions, vec![], vec!["SETTLEMENT", "BANK A"]),
            (false, DaysRule::Sessions, vec![floor, amend], vec!["SETTLEMENT", "fund", "--sender"]),
            (false, DaysRule::Labels, vec![create], vec![]),
        ] {
            let journal = v1::Journal {
                name: "j".into(),
                currencies: vec![v1::Currency { code: "CNY".into(), digits: Some(2) }],
                business_date: "2026-01-05".into(),
                accounts: AccountsRule::Declared.into(),
                days: days.into(),
                production,
                ..Default::default()
            };
            let accounts = vec![
                account("BANK A", Role::Position, Status::Frozen, None),
                account("B", Role::Position, Status::Open, Some(0)),
                account("C", Role::Position, Status::Closed, None),
                account("fund", Role::Internal, Status::Open, None),
            ];
            let survey = Survey { journal: &journal, accounts, connection: String::new() };
            assert_eq!(Vec::from_iter(survey.points().into_iter().map(|point| point.command)), commands);
            let notes = survey.notes();
            assert_eq!(notes.len(), noted.len(), "{notes:?}");
            assert!(notes.iter().zip(noted).all(|(note, part)| note.contains(part)), "{notes:?}");
        }
    }

    #[test]
    fn any_name_can_be_pasted() {
        for (name, expected) in
            [("A", "A"), ("-a", "-- -a"), ("it's $x", r"'it'\''s $x'"), ("a\u{200b}", r"$'a\xe2\x80\x8b'")]
        {
            assert_eq!(operand(name), expected);
        }
    }
}
