//! `tercet reconcile`: compares what a file says of an account with the journal's statement.
//!
//! Invariant: the exit code is 0 only if something was compared, nothing differs, and nothing is unread that may be a payment of the account.
//! Whatever the file states is compared, or the verdict says that it was not.

mod camt;
mod columns;
mod compare;
mod entry;
mod facts;
mod item;
mod names;
mod pairs;
mod parties;
mod posts;
mod report;
mod rows;
mod source;
mod summary;
#[cfg(test)]
mod tests;
mod totals;
mod unchecked;

use std::path::PathBuf;

use clap::Args;
use tercet_clearing::Notice;
use tercet_clearing::overrides::Doubt;
use tercet_iso20022::message::Direction;
use tercet_iso20022::read::load;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::client::Client;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;

use self::compare::{Books, Comparison, compare};
use self::item::Kind;
use self::item::{Claim, Item, References, Source, shifted};
use self::names::Names;
use self::source::Parsed;
use self::unchecked::Reason;
use crate::clearing::table_args::TableArgs;
use crate::common::anyway::AnywayArgs;
use crate::common::books::{digits_of_typed, minor_units, never_posted};
use crate::common::connect::EndpointArgs;
use crate::common::doubted::stop_unless;
use crate::common::exit::{Exit, Failure};
use crate::common::frozen::{check_period, progress, unread_holds};
use crate::common::once::parse_date;
use crate::common::output::{counted, even_unread, notify, print, printable, warn_if_odd};
use tercet_clearing::house::house_name;
use tercet_clearing::records::Tie;

/// An entry that the period lacks is looked for so many days before and after it, to tell a wrong date from a missing entry.
const NEARBY_DAYS: i64 = 7;

/// Arguments of `tercet reconcile`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet reconcile ICBKCNBJ statement.xml --journal interbank
  tercet reconcile ICBKCNBJ books.csv --journal interbank --from 2026-01-05 --to 2026-01-05 --json

Entries are matched by direction and UETR, then TxId, then end-to-end id other than NOTPROVIDED. It lists what is missing on either
side, what is there twice, and differences in amount, date, counterparty, totals or balance. What it cannot compare, it names. A CSV or
xlsx file has the columns of `tercet import`, those of `tercet statement --csv`, or a date with a debit and a credit.

The exit code is 0 if all agrees, 5 if something differs or nothing could be compared, and 2 if the file cannot be read. It is 6 if the rest
agrees, but a part that was not compared may hold payments of the account, such as another sheet or a missing page. A bank without
payments agrees with a list of payments whose rows are all between other banks of the journal.")]
pub(crate) struct ReconcileArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The account in the journal
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// A camt.053, camt.054, CSV or xlsx file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The first date to compare; without it the file's
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    from: Option<String>,
    /// The last date to compare; without it the file's
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    to: Option<String>,
    /// Compares only this currency
    #[arg(long, value_name = "CODE", value_parser = parse_code)]
    currency: Option<[u8; 3]>,
    /// What the file calls the account, if it has several under other names
    #[arg(long, value_name = "ID")]
    file_account: Option<String>,
    /// The file has only some of the entries: does not list what it lacks
    #[arg(long)]
    partial: bool,
    /// Prints one JSON object, with a list of `differences`
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    table: TableArgs,
    #[command(flatten)]
    anyway: AnywayArgs,
}

fn parse_code(text: &str) -> Result<[u8; 3], &'static str> {
    let code = <[u8; 3]>::try_from(text.to_ascii_uppercase().as_bytes()).ok();
    code.filter(|code| code.iter().all(u8::is_ascii_uppercase)).ok_or("it is not three letters")
}

/// Compares a file with the journal.
///
/// # Errors
/// They differ; the file cannot be read; what the cluster refused, or why it cannot be reached.
pub(crate) async fn reconcile(args: ReconcileArgs) -> Result<(), Failure> {
    check_period(args.from.as_deref(), args.to.as_deref())?;
    let overrides = args.anyway.given()?;
    warn_if_odd(&args.account);
    let in_file = |failure: Failure| failure.while_doing(printable(&args.file.to_string_lossy()));
    let bytes = load(&args.file).map_err(|error| in_file(Failure::input(error.to_string())))?;
    let parsed = Parsed::of(bytes, args.table.options()).map_err(in_file)?;

    let client = args.endpoint.connect()?;
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let currencies: Vec<CurrencySpec> = journal.currencies.iter().filter_map(currency_of).collect();
    if let Some(code) = args.currency {
        digits_of_typed(&journal, &String::from_utf8_lossy(&code))
            .map_err(|failure| failure.while_doing("--currency"))?;
    }
    let names = names(&client, &journal, &args).await?;
    let mut source = parsed.source(&names, &currencies).map_err(in_file)?;
    source.warnings.iter().for_each(|warning| notify(Notice::DetailNotCompared, warning));
    narrow(&mut source, &args);

    let today = BusinessDate::parse(&journal.business_date);
    let compared = source.currencies.clone();
    let fetch = Fetch { client: &client, args: &args, currencies: &currencies, today, compared };
    let dates = source.items.iter().filter(|item| !item.is_outside).filter_map(|item| item.date);
    let (mut books, period) = fetch.books(source.period(dates)).await?;
    // A list of another year has nothing in common with the journal either.
    source.is_about_other_banks &= !period.dates.is_empty();
    books.names = names;
    parties::complete(&client, &args.journal, &source.items, &mut books.items).await?;
    resolve_banks(&mut source, &mut books);
    posts::merge(&source.items, &mut books.items);
    let mut result = compare(&source, &books);
    if result.differences.iter().any(|difference| difference.kind == Kind::MissingInJournal) {
        let mut nearby = fetch.nearby(&books).await?;
        parties::complete(&client, &args.journal, &source.items, &mut nearby).await?;
        books.items.extend(nearby);
        resolve_banks(&mut source, &mut books);
        result = compare(&source, &books);
    }

    let mut doubts = tell_of_rest(&result, &period, args.partial);
    doubts.extend(unread_holds(books.items.iter().filter_map(|item| item.posting.as_deref())));
    let write = if args.json { report::json } else { report::text };
    even_unread(print(&write(&result, &args.account, &period)))?;
    let unread =
        if doubts.is_empty() { String::new() } else { format!("; not compared: {}", doubts.join("; ")) };
    match result.count() {
        0 if result.is_vacuous() => {
            let why = "nothing was compared, because it has no entry or balance for this; to check that some dates have no entries, name them with --from and --to, without --partial";
            Err(in_file(Failure::new(Exit::Verification, format!("{why}{unread}"))))
        }
        0 if doubts.is_empty() => Ok(()),
        0 => {
            let why = format!("it agrees only in part{unread}");
            stop_unless(&overrides, Doubt::NotCompared, Exit::InPart, &why).map_err(in_file)
        }
        count => Err(in_file(Failure::new(
            Exit::Verification,
            counted(count, "difference", "differences") + &unread,
        ))),
    }
}

fn currency_of(currency: &v1::Currency) -> Option<CurrencySpec> {
    Some(CurrencySpec {
        code: currency.code.as_bytes().try_into().ok()?,
        digits: currency.digits().try_into().ok()?,
    })
}

/// What a file may call the account. A misspelt account must not pass for one without entries.
async fn names(client: &Client, journal: &v1::Journal, args: &ReconcileArgs) -> Result<Names, Failure> {
    let accounts = client.accounts(&journal.name, None).await?;
    let rules: Vec<&v1::AccountRule> = accounts.iter().filter_map(|account| account.rule.as_ref()).collect();
    let own = rules.iter().find(|rule| rule.account == args.account);
    let mut names = Names::of(&args.account);
    if own.is_none() && journal.accounts() == v1::AccountsRule::Declared {
        client.account(&journal.name, &args.account).await?;
    } else if own.is_none() && client.balances(&journal.name, Some(&args.account)).await?.is_empty() {
        return Err(never_posted(&args.account));
    }
    let own =
        own.filter(|rule| rule.role() == v1::account_rule::Role::Position && args.file_account.is_none());
    names.account = args.file_account.clone().unwrap_or_else(|| args.account.clone());
    names.is_given = args.file_account.is_some();
    names.participant = own.map(|rule| rule.participant.clone()).unwrap_or_default();
    names.house = house_name(&accounts).to_owned();
    rules.iter().for_each(|rule| names.add(&rule.account, &rule.participant));
    for rule in &rules {
        if let Some((Tie::Alias, alias)) = Tie::of(rule) {
            names.aliases.insert(alias.to_owned(), rule.participant.clone());
        }
    }
    names.add(&args.account, "");
    Ok(names)
}

/// Gives each item the bank on its other side. In a journal that declares no accounts, only the postings tell which there are.
fn resolve_banks(source: &mut Source, books: &mut Books) {
    for item in &mut books.items {
        if let Some(line) = &item.posting {
            books.names.add(&line.counterparty, "");
            item.other_bank = books.names.owner(&line.counterparty).to_owned();
        }
    }
    for item in &mut source.items {
        item.other_bank = facts::other_bank(item, &books.names).unwrap_or_default().to_owned();
    }
}

fn item_of(line: v1::StatementLine, currency: CurrencySpec) -> Result<Item, Failure> {
    let direction =
        if line.side() == v1::posting::Side::Debit { Direction::Debit } else { Direction::Credit };
    let ids = line.references.as_ref();
    let item = Item {
        date: BusinessDate::parse(&line.date),
        references: ids
            .map(|ids| References::new(&ids.uetr, &ids.transaction_id, &ids.end_to_end_id))
            .unwrap_or_default(),
        key: line.key.clone(),
        place: format!("{}-{}", line.seq, line.posting),
        balance: Some(minor_units(&line.balance)?),
        is_settlement: line.kind() == v1::entry::Kind::Settlement,
        ..Item::new(line.seq, direction, currency, line.amount.into())
    };
    Ok(Item { posting: Some(Box::new(line)), ..item })
}

/// Lets the flags overrule the file.
fn narrow(source: &mut Source, args: &ReconcileArgs) {
    let [from, to] = [&args.from, &args.to].map(|date| date.as_deref().and_then(BusinessDate::parse));
    for item in &mut source.items {
        let is_other_date = item.date.is_some_and(|date| Some(date) < from || to.is_some_and(|to| date > to));
        item.is_outside = is_other_date || args.currency.is_some_and(|code| code != item.currency.code);
    }
    source.from = from.or(source.from.filter(|stated| to.is_none_or(|to| *stated <= to)));
    source.to = to.or(source.to);
    if let Some(code) = args.currency {
        source.currencies = Some(vec![code]);
    }
    if args.partial {
        source.claim = Claim::Part;
    }
}

/// Reads the journal's side.
struct Fetch<'a> {
    client: &'a Client,
    args: &'a ReconcileArgs,
    currencies: &'a [CurrencySpec],
    /// The journal's business date.
    today: Option<BusinessDate>,
    /// The currencies that are compared. None: all.
    compared: Option<Vec<[u8; 3]>>,
}

impl Fetch<'_> {
    /// The statement of these dates. None: the journal's business date.
    async fn books(
        &self,
        dates: Option<(BusinessDate, BusinessDate)>,
    ) -> Result<(Books, v1::Period), Failure> {
        let (from_date, to_date) =
            dates.map(|(from, to)| (from.to_string(), to.to_string())).unwrap_or_default();
        let (journal, account) = (self.args.journal.clone(), self.args.account.clone());
        let mut request = v1::GetStatementRequest { journal, account, ..Default::default() };
        let is_future = dates.zip(self.today).is_some_and(|((from, _), today)| from > today);
        if !is_future {
            (request.from_date, request.to_date) = (from_date.clone(), to_date.clone());
        }
        let mut statement = self.client.statement(&request, &progress(self.args.json)).await?;
        // Dates that have not begun have no postings, and open with today's balances.
        if is_future {
            statement.period = v1::Period { from_date, to_date, dates: Vec::new(), ..statement.period };
            statement.lines.clear();
            statement.balances.iter_mut().for_each(|row| row.opening.clone_from(&row.closing));
        }
        let period = statement.period;
        let answered = BusinessDate::parse(&period.from_date).zip(BusinessDate::parse(&period.to_date));
        let mut books = Books { period: dates.or(answered), ..Books::default() };
        for row in &statement.balances {
            books.opening.insert(self.currency(&row.currency)?.code, minor_units(&row.opening)?);
        }
        for line in statement.lines {
            let currency = self.currency(&line.currency)?;
            let is_outside = self.compared.as_ref().is_some_and(|codes| !codes.contains(&currency.code));
            books.items.push(Item { is_outside, ..item_of(line, currency)? });
        }
        Ok((books, period))
    }

    fn currency(&self, code: &str) -> Result<CurrencySpec, Failure> {
        let known = self.currencies.iter().find(|known| known.code == code.as_bytes()).copied();
        known.ok_or_else(|| {
            Failure::failed(format!("the journal has just got the currency {}: run this again", quote(code)))
        })
    }

    /// The postings of the days around the period.
    async fn nearby(&self, books: &Books) -> Result<Vec<Item>, Failure> {
        let Some((from, to)) = books.period else { return Ok(Vec::new()) };
        let mut items = Vec::new();
        for dates in
            [shifted(from, -NEARBY_DAYS).zip(shifted(from, -1)), shifted(to, 1).zip(shifted(to, NEARBY_DAYS))]
        {
            if dates.is_some_and(|(first, _)| Some(first) <= self.today) {
                items.extend(
                    self.books(dates)
                        .await?
                        .0
                        .items
                        .into_iter()
                        .map(|item| Item { is_outside: true, ..item }),
                );
            }
        }
        Ok(items)
    }
}

/// Tells of the details that were not compared, and returns the parts that may hold payments.
fn tell_of_rest(result: &Comparison<'_>, period: &v1::Period, is_partial: bool) -> Vec<String> {
    let mut doubts = Vec::new();
    for subject in result.unchecked.subjects() {
        if subject.may_be_payments && !(is_partial && subject.reason == Reason::MissingPages) {
            doubts.push(subject.sentence());
        } else {
            notify(Notice::DetailNotCompared, &format!("not compared: {}", subject.sentence()));
        }
    }
    if !period.frozen {
        let (last, seq) = (printable(&period.to_date), period.as_of_seq);
        notify(
            Notice::NotFinal,
            &format!(
                "{last} is not frozen: the journal is compared as of seq {seq}, and later entries may add to it"
            ),
        );
    }
    doubts
}
