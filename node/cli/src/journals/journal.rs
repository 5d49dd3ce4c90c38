//! `tercet journal`: creates, amends and shows journals.

mod check;
mod create;
mod currencies;
mod decide;
mod dry_run;

use clap::{Args, Subcommand, ValueEnum};
use tercet_clearing::once::append_as;
use tercet_ledger::conversion::is_pending;
use tercet_proto::canonical::{encode_entry, sha256};
use tercet_proto::client::Client;
use tercet_proto::json::to_json;
use tercet_proto::limits::MAX_HOLD_TIMEOUT_SECONDS;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{AccountsRule, Consistency, DaysRule, DurabilityClass, HashAlgorithm, LateRule};

use crate::common::anyway::AnywayArgs;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::incomplete::noting_recovery;
use crate::common::once::{append_named, booked};
use crate::common::output::{Column, counted, hex, print, printable, table, utc};
use crate::journals::doubts::ensure_overridden;
use crate::journals::history;

/// Full name of [`v1::Journal`].
const JOURNAL: &str = "tercet.v1.Journal";

/// Verbs of `tercet journal`.
#[derive(Debug, Subcommand)]
pub(crate) enum JournalCommand {
    /// Makes a journal; the same name with the same settings is the journal that exists
    Create(create::CreateArgs),
    /// Adds a currency to a journal, raises its class, or sets the time-out of its holds
    Amend(AmendArgs),
    /// Says whether a journal has every rule, and lists what its conversion asks
    Check(check::CheckArgs),
    /// Records how a journal of an earlier release is to be converted
    Decide(decide::DecideArgs),
    /// Lists all journals
    List(ListArgs),
    /// Shows one journal
    Show(ShowArgs),
}

/// A durability class as the command line writes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ClassArg {
    /// On a majority of voters in at least two zones
    City,
    /// On a majority of voters and in every site
    Geo,
}

impl From<ClassArg> for DurabilityClass {
    fn from(class: ClassArg) -> Self {
        match class {
            ClassArg::City => Self::City,
            ClassArg::Geo => Self::Geo,
        }
    }
}

/// A journal, as an argument or by the flag of all other verbs.
#[derive(Debug, Args)]
struct JournalName {
    /// The journal's name: a-z, 0-9, _ and -, at most 64
    #[arg(value_name = "NAME", required_unless_present = "journal", conflicts_with = "journal")]
    name: Option<String>,
    /// The same as NAME
    #[arg(long, value_name = "NAME")]
    journal: Option<String>,
}

impl JournalName {
    fn given(self) -> String {
        self.name.or(self.journal).unwrap_or_default()
    }
}

/// Arguments of `tercet journal amend`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet journal amend --journal interbank --add-currency USD
  tercet journal amend --journal interbank --hold-timeout 30s
  tercet journal amend --journal interbank --class geo --dry-run

Only the time-out can be changed again.
A journal has at most 16 currencies. If all is so already, nothing is appended, except the first --hold-timeout after a takeover or a restore.")]
pub(crate) struct AmendArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    name: JournalName,
    /// ISO 4217 code; may be given several times. Other currencies need their minor-unit digits, too: ABC:2
    #[arg(long = "add-currency", value_name = "CODE[:DIGITS]", value_delimiter = ',', value_parser = parse_currency)]
    #[arg(required_unless_present_any = ["class", "hold_timeout", "own_hold_timeouts", "release_inherited_holds"])]
    currencies: Vec<v1::Currency>,
    /// geo raises the journal's class, for good. A class cannot be lowered
    #[arg(long, value_enum)]
    class: Option<ClassArg>,
    /// Voids each later hold without an expiry date that is still open after this time, from 1s to 24h; `off` stops that for later holds
    #[arg(long, value_name = "DURATION", value_parser = parse_hold_timeout)]
    hold_timeout: Option<u32>,
    /// Lets each later hold state its own time-out, for good. `tercet verify` before 0.5.0 cannot check the journal then
    #[arg(long)]
    own_hold_timeouts: bool,
    /// Lets the holds time out that a takeover or a restore has suspended, although their POSTs may be among the lost entries
    #[arg(long)]
    release_inherited_holds: bool,
    /// Shows what would be amended and what is implausible; appends nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    anyway: AnywayArgs,
    /// Prints the journal as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet journal list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet journal list
  tercet journal list --json | jq .name")]
pub(crate) struct ListArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object a line
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet journal show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet journal show interbank")]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    name: JournalName,
    /// Prints the journal as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Runs a verb of `tercet journal`.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn journal(command: JournalCommand) -> Result<(), Failure> {
    match command {
        JournalCommand::Create(args) => create::create(args).await,
        JournalCommand::Check(args) => check::check(args).await,
        JournalCommand::Decide(args) => decide::decide(args).await,
        JournalCommand::Amend(args) => {
            let asked = args.currencies.clone();
            Box::pin(amend(args)).await.map_err(|failure| currencies::explained(failure, &asked))?;
            currencies::tell_of_nicknames(&asked);
            Ok(())
        }
        JournalCommand::List(args) => {
            let list = async |client: Client| {
                let journals = client.list_journals(Consistency::Linearizable).await?;
                if args.json {
                    return journals.iter().try_for_each(|journal| show_one(journal, true));
                }
                print(&journals_table(&journals))
            };
            noting_recovery(args.endpoint.connect()?, list).await
        }
        JournalCommand::Show(args) => {
            let (client, name) = (args.endpoint.connect()?, args.name.given());
            let show = async |client: Client| {
                show_one(&client.get_journal(&name, Consistency::Linearizable).await?, args.json)
            };
            noting_recovery(client, show).await
        }
    }
}

async fn amend(args: AmendArgs) -> Result<(), Failure> {
    let overrides = args.anyway.given()?;
    let client = args.endpoint.connect()?;
    let name = args.name.given();
    let mut journal = client.get_journal(&name, Consistency::Linearizable).await?;
    let is_geo = journal.default_class() == DurabilityClass::Geo;
    if is_geo && args.class == Some(ClassArg::City) {
        return Err(Failure::new(
            Exit::Refused,
            format!("{name} has class geo, and a class cannot be lowered"),
        ));
    }
    let raises_class = !is_geo && args.class == Some(ClassArg::Geo);
    let class = if raises_class { DurabilityClass::Geo } else { DurabilityClass::Unspecified };
    let mut done = "it was done before".to_owned();
    let mut suspended = 0;
    if args.release_inherited_holds {
        suspended =
            client.holds(&name, None).await?.iter().filter(|hold| hold.timeout_suspended).count() as u64;
        "no hold is suspended".clone_into(&mut done);
    }
    let history = history::tag(&client).await;
    // One time-out that this history has set is enough to keep every lost one from being booked.
    let first_key = format!("amendment-hold-timeout{history}");
    let is_first = args.hold_timeout.is_some()
        && !history.is_empty()
        && booked(&client, &name, &first_key)
            .await?
            .and_then(|it| it.entry)
            .is_none_or(|it| it.kind() != Kind::Amendment);
    let amendment = v1::Amendment {
        add_currencies: missing_currencies(&journal, args.currencies),
        default_class: class.into(),
        hold_timeout_seconds: args
            .hold_timeout
            .filter(|seconds| is_first || *seconds != journal.hold_timeout_seconds),
        own_hold_timeouts: args.own_hold_timeouts && journal.own_hold_timeouts_from == 0,
        release_inherited_holds: suspended > 0,
        ..Default::default()
    };
    let mut findings = Vec::new();
    if journal.all_rules_from == 0 && !amendment.add_currencies.is_empty() {
        let accounts = client.accounts(&name, None).await?;
        findings = currencies::floor_findings(&journal, &accounts, &amendment.add_currencies);
    }
    if args.dry_run {
        return dry_run::show(&journal, &amendment, suspended, &findings, args.json);
    }
    if amendment != v1::Amendment::default() {
        let mut entry = amendment_entry(&journal, amendment, &history)?;
        if is_first {
            entry.key = first_key;
        }
        ensure_overridden(&client, &journal, &overrides, &findings).await?;
        let receipt = append_named(&client, entry, |entry| append_as(&client, &name, entry, class)).await?;
        done = format!("amended by seq {}", receipt.seq);
        if suspended > 0 {
            done += &format!(", which releases {}", counted(suspended, "hold", "holds"));
        }
        journal = client.get_journal(&name, Consistency::Linearizable).await?;
        if args.hold_timeout.is_some_and(|seconds| seconds != journal.hold_timeout_seconds) {
            let why =
                format!("{done}, but the time-out has been changed again; rules: {}", rules_text(&journal));
            return Err(Failure::new(Exit::InPart, why));
        }
    }
    if args.json {
        return show_one(&journal, true);
    }
    print(&format!(
        "{name}: currencies {}; class {}; rules: {} ({done})",
        currencies_text(&journal),
        class_text(journal.default_class()),
        rules_text(&journal)
    ))
}

fn amendment_entry(
    journal: &v1::Journal,
    amendment: v1::Amendment,
    history: &str,
) -> Result<v1::Entry, Failure> {
    let may_recur = amendment.hold_timeout_seconds.is_some() || amendment.release_inherited_holds;
    let mut entry = v1::Entry {
        key: "amendment".to_owned(),
        kind: Kind::Amendment.into(),
        business_date: journal.business_date.clone(),
        body: Some(Body::Amendment(Box::new(amendment))),
        ..v1::Entry::default()
    };
    let mut bytes = Vec::new();
    encode_entry(&entry, &mut bytes)
        .map_err(|refusal| Failure { exit: Exit::Input, ..Failure::refused(refusal) })?;
    if let Some(head) = journal.head.as_ref().filter(|_| may_recur) {
        // Under the key of an equal, earlier amendment it would be a replay, and change nothing.
        bytes.extend_from_slice(&head.chain_hash);
        bytes.extend_from_slice(history.as_bytes());
    }
    entry.key = format!("amendment-{:.32}", hex(&sha256(&bytes)));
    Ok(entry)
}

/// What a journal lacks of what is asked for. A known code with other digits is left in, for the cluster to refuse.
fn missing_currencies(journal: &v1::Journal, currencies: Vec<v1::Currency>) -> Vec<v1::Currency> {
    let mut add_currencies = Vec::new();
    for asked in currencies {
        let is_it = |known: &v1::Currency| {
            known.code == asked.code && (asked.digits.is_none() || asked.digits == known.digits)
        };
        if !journal.currencies.iter().chain(&add_currencies).any(is_it) {
            add_currencies.push(asked);
        }
    }
    add_currencies
}

fn show_one(journal: &v1::Journal, json: bool) -> Result<(), Failure> {
    if json {
        let text = to_json(journal, JOURNAL).map_err(|error| Failure::failed(error.to_string()))?;
        return print(&text);
    }
    print(&describe(journal))
}

fn journals_table(journals: &[v1::Journal]) -> String {
    let mut columns = vec![
        Column::Text("journal"),
        Column::Text("currencies"),
        Column::Text("class"),
        Column::Text("business date"),
        Column::Number("head seq"),
        Column::Number("group"),
        Column::Text("created at"),
    ];
    let has_pending = journals.iter().any(is_unconverted);
    columns.extend(has_pending.then_some(Column::Text("converted")));
    let rows: Vec<Vec<String>> = journals
        .iter()
        .map(|journal| {
            let mut row = vec![
                journal.name.clone(),
                currencies_text(journal),
                class_text(journal.default_class()).to_owned(),
                journal.business_date.clone(),
                journal.head.as_ref().map_or(0, |head| head.seq).to_string(),
                journal.group.to_string(),
                utc(journal.created_at_us),
            ];
            row.extend(
                has_pending.then(|| if is_unconverted(journal) { "not yet" } else { "yes" }.to_owned()),
            );
            row
        })
        .collect();
    table(&columns, &rows)
}

fn describe(journal: &v1::Journal) -> String {
    let algorithm = match journal.hash_algorithm() {
        HashAlgorithm::Sha256 => "SHA-256",
        HashAlgorithm::Sm3 => "SM3",
        HashAlgorithm::Unspecified => "unknown",
    };
    let head = journal.head.clone().unwrap_or_default();
    let lines = [
        ("journal", printable(&journal.name)),
        ("currencies", currencies_text(journal)),
        ("class", class_text(journal.default_class()).to_owned()),
        ("business date", printable(&journal.business_date)),
        ("rules", rules_text(journal)),
        ("hash", algorithm.to_owned()),
        ("head seq", head.seq.to_string()),
        ("head chain hash", hex(&head.chain_hash)),
        ("group", journal.group.to_string()),
        ("created at", utc(journal.created_at_us)),
        ("creation record", hex(&journal.creation_record)),
    ];
    let lines: Vec<String> = lines.into_iter().map(|(name, value)| format!("{name:<15}  {value}")).collect();
    lines.join("\n")
}

fn is_unconverted(journal: &v1::Journal) -> bool {
    is_pending(&journal.name, journal.all_rules_from)
}

/// The journal's choices, and the single rules of one that lacks some.
fn rules_text(journal: &v1::Journal) -> String {
    let caps = format!("session caps from session {}", journal.session_caps_from);
    let timeout = format!("holds time out after {}s", journal.hold_timeout_seconds);
    let has_all = journal.all_rules_from > 0;
    let has_sessions = journal.days() == DaysRule::Sessions;
    let single = [
        (journal.production, "production"),
        (journal.accounts() == AccountsRule::Declared, "declared accounts"),
        (journal.plain_names, "plain names"),
        (journal.session_caps_from > 0, caps.as_str()),
        (journal.payment_rules_from > 0, "unique references"),
        (
            journal.unique_references_from > 0 && journal.payment_rules_from == 0,
            "unique references (of level 4)",
        ),
        (journal.settle_by_account_from > 0, "settlement by account"),
    ];
    let rules = [
        (has_all, "every rule"),
        (is_unconverted(journal), "not converted yet"),
        (has_sessions, "sessions"),
        (has_all && !has_sessions, "no sessions"),
        (journal.late() == LateRule::Roll, "late payments roll"),
        (journal.hold_timeout_seconds > 0, timeout.as_str()),
        (journal.own_hold_timeouts_from > 0, "holds may state a time-out"),
    ];
    let rules = rules.into_iter().chain(single.into_iter().filter(|_| !has_all));
    let rules: Vec<&str> = rules.filter(|(is_set, _)| *is_set).map(|(_, name)| name).collect();
    if rules.is_empty() { "-".to_owned() } else { rules.join(", ") }
}

fn currencies_text(journal: &v1::Journal) -> String {
    let currencies: Vec<String> = journal
        .currencies
        .iter()
        .map(|currency| format!("{}:{}", currency.code, currency.digits()))
        .collect();
    currencies.join(" ")
}

/// The name of a class on the command line.
pub const fn class_text(class: DurabilityClass) -> &'static str {
    match class {
        DurabilityClass::City => "city",
        DurabilityClass::Geo => "geo",
        DurabilityClass::Unspecified => "-",
    }
}

/// Seconds, or 0 for `off`. A duration of zero is refused, because it could also mean "at once".
fn parse_hold_timeout(text: &str) -> Result<u32, &'static str> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(0);
    }
    let duration = tercet_base::duration::parse_or_seconds(text).ok().filter(|it| it.subsec_nanos() == 0);
    let seconds = duration.and_then(|it| u32::try_from(it.as_secs()).ok());
    seconds
        .filter(|it| (1..=MAX_HOLD_TIMEOUT_SECONDS).contains(it))
        .ok_or("it must be `off`, or whole seconds from 1s to 24h, such as 30s or 5m")
}

fn parse_currency(text: &str) -> Result<v1::Currency, String> {
    let Some((code, digits)) = text.split_once(':') else {
        return Ok(v1::Currency { code: text.to_owned(), digits: None });
    };
    let digits =
        digits.parse().map_err(|_| format!("{text:?} is not CODE or CODE:DIGITS, e.g. CZK or ABC:2"))?;
    Ok(v1::Currency { code: code.to_owned(), digits: Some(digits) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interbank() -> v1::Journal {
        v1::Journal {
            name: "interbank".to_owned(),
            currencies: vec![
                v1::Currency { code: "CZK".to_owned(), digits: Some(2) },
                v1::Currency { code: "JPY".to_owned(), digits: Some(0) },
            ],
            default_class: DurabilityClass::City.into(),
            business_date: "1999-01-04".to_owned(),
            hash_algorithm: HashAlgorithm::Sha256.into(),
            head: Some(v1::Head { seq: 6_471, chain_hash: vec![0xab; 32].into() }),
            all_rules_from: 1,
            group: 0,
            created_at_us: 0,
            creation_record: vec![1, 2].into(),
            ..Default::default()
        }
    }

    #[test]
    fn currencies_are_a_code_and_digits() {
        assert_eq!(parse_currency("CZK:2"), Ok(v1::Currency { code: "CZK".to_owned(), digits: Some(2) }));
        assert_eq!(parse_currency("CZK"), Ok(v1::Currency { code: "CZK".to_owned(), digits: None }));
        for wrong in ["CZK:", "CZK:x", "CZK:-1"] {
            assert!(parse_currency(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_hold_timeout_is_whole_seconds_or_off() {
        assert_eq!(
            ["30s", "30", "5m", "24h", "off"].map(parse_hold_timeout),
            [30, 30, 300, 86_400, 0].map(Ok)
        );
        for wrong in ["0", "0s", "500ms", "1.5s", "86401s", "-1s", "never", ""] {
            assert!(parse_hold_timeout(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_amendment_has_only_what_the_journal_lacks() {
        let list = |text: &str| {
            Vec::from_iter(text.split_whitespace().map(|one| parse_currency(one).expect("a currency")))
        };
        for (asked, expected) in [("CZK JPY:0", ""), ("CZK USD USD", "USD"), ("CZK:3", "CZK:3")] {
            assert_eq!(missing_currencies(&interbank(), list(asked)), list(expected), "{asked}");
        }
    }

    #[test]
    fn a_journal_says_that_it_is_not_converted() {
        let old = v1::Journal { all_rules_from: 0, plain_names: true, ..interbank() };
        assert_eq!(rules_text(&old), "not converted yet, plain names");
        assert_eq!(rules_text(&interbank()), "every rule, no sessions");
        assert!(journals_table(&[interbank(), old]).trim_end().ends_with("not yet"));
    }

    #[test]
    fn journals_are_listed_and_described() {
        let list = journals_table(&[interbank()]);
        let row: Vec<&str> = list.lines().nth(1).expect("a row").split_whitespace().collect();
        let expected =
            ["interbank", "CZK:2", "JPY:0", "city", "1999-01-04", "6471", "0", "1970-01-01T00:00:00Z"];
        assert_eq!(row, expected);
        let text = describe(&interbank());
        assert!(text.contains(&format!("head chain hash  {}", "ab".repeat(32))), "{text}");
        assert!(text.contains("creation record  0102"), "{text}");
    }
}
