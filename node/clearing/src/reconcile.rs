//! Compares what a file says of an account with the journal's statement.
//!
//! Invariant: whatever the file states is compared, or the result says that it was not.
//!
//! Both sides are read in pieces. Memory holds an item of a fixed size for each line, and its texts lie in a [`Spool`].

mod camt;
mod columns;
mod compare;
mod details;
mod entry;
mod error;
mod facts;
mod item;
mod json;
mod marks;
mod names;
mod pairs;
mod posts;
mod reconciled;
mod rows;
mod source;
mod summary;
#[cfg(test)]
mod tests;
mod totals;
mod unchecked;

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroU32;

use tercet_iso20022::message::Direction;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::client::{Client, Progress};
use tercet_proto::text::quote;
use tercet_proto::v1;
use tokio::sync::OnceCell;

use self::compare::{Books, compare};
pub use self::compare::{ComparedBalance, Comparison, Difference};
use self::details::Details;
pub use self::details::{References, Texts};
pub use self::error::FileError;
pub use self::facts::Values;
use self::item::{Claim, Source, room_for, shifted};
pub use self::item::{Edge, Item, Kind, Line, Mismatch, StatedBalance, money};
pub use self::json::to_json;
use self::names::Names;
pub use self::reconciled::Reconciled;
pub use self::source::Parsed;
pub use self::unchecked::{Reason, Subject, Unchecked};
use crate::amounts::minor_units;
use crate::counterparties::{self, is_missing};
use crate::failure::Failure;
use crate::house::house_name;
use crate::participants::Banks;
use crate::records::Tie;
use crate::spool::Spool;
use crate::statement::{PAGE_LINES, never_posted};
use crate::{Host, Notice};

/// An entry that the period lacks is looked for so many days before and after it, to tell a wrong date from a missing entry.
const NEARBY_DAYS: i64 = 7;

/// The first and the last.
type Dates = (BusinessDate, BusinessDate);

/// What is to be compared.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub journal: &'a str,
    /// The account in the journal.
    pub account: &'a str,
    /// What the file calls the account, if not by that name.
    pub file_account: Option<&'a str>,
    /// The first date. None: the file's.
    pub from: Option<BusinessDate>,
    /// The last date. None: the file's.
    pub to: Option<BusinessDate>,
    /// None: all currencies.
    pub currency: Option<[u8; 3]>,
    /// The file has only some of the entries, so what it lacks is no difference.
    pub is_partial: bool,
}

/// Why nothing was compared.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    File(#[from] FileError),
    /// The cluster has refused a read, cannot be reached, or has no such account; or a temporary file has failed.
    #[error("{0}")]
    Cluster(Failure),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Cluster(failure)
    }
}

/// Compares a file with the journal. The result borrows the items of both sides, so it is handed to `report`. `waiting` is called while a
/// node builds a day file.
pub async fn reconcile<T>(
    client: &Client,
    host: &dyn Host,
    journal: &v1::Journal,
    request: Request<'_>,
    file: Parsed,
    waiting: Progress<'_>,
    report: impl FnOnce(&Reconciled<'_>) -> T,
) -> Result<T, Error> {
    let currencies: Vec<CurrencySpec> = journal.currencies.iter().filter_map(currency_of).collect();
    let names = names(client, journal, request).await?;
    let mut source = file.source(&names, &currencies)?;
    source.warnings.iter().for_each(|warning| host.notify(Notice::DetailNotCompared, warning));
    narrow(&mut source, request);

    let today = BusinessDate::parse(&journal.business_date);
    let compared = source.currencies.clone();
    let banks = source.labels.has_bank().then(OnceCell::new);
    let fetch = Fetch { client, request, waiting, currencies: &currencies, today, compared, banks };
    let dates = source.items.iter().filter(|item| !item.is_outside).filter_map(|item| item.date);
    let dates = source.period(dates);
    let mut books = Books { items: room_for(2 * source.items.len()), names, ..Books::default() };
    let period = fetch.period(dates, &mut books).await?;
    // A list of another year has nothing in common with the journal either.
    source.is_about_other_banks &= !period.dates.is_empty();
    resolve_banks(&mut source, &mut books)?;
    posts::merge(&source.items, &mut books.items, &books.spool)?;
    let mut comparison = compare(&source, &books)?;
    if comparison.differences.iter().any(|difference| difference.kind == Kind::MissingInJournal) {
        drop(comparison);
        fetch.nearby(&mut books).await?;
        resolve_banks(&mut source, &mut books)?;
        comparison = compare(&source, &books)?;
    }
    Ok(report(&Reconciled { comparison, period, source: &source, books: &books }))
}

fn currency_of(currency: &v1::Currency) -> Option<CurrencySpec> {
    Some(CurrencySpec {
        code: currency.code.as_bytes().try_into().ok()?,
        digits: currency.digits().try_into().ok()?,
    })
}

/// What a file may call the account. A misspelt account must not pass for one without entries.
async fn names(client: &Client, journal: &v1::Journal, request: Request<'_>) -> Result<Names, Failure> {
    let accounts = client.accounts(&journal.name, None).await?;
    let rules: Vec<&v1::AccountRule> = accounts.iter().filter_map(|account| account.rule.as_ref()).collect();
    let own = rules.iter().find(|rule| rule.account == request.account);
    let mut names = Names::for_account(request.account);
    if own.is_none() && journal.accounts() == v1::AccountsRule::Declared {
        client.account(&journal.name, request.account).await?;
    } else if own.is_none() && client.balances(&journal.name, Some(request.account)).await?.is_empty() {
        return Err(never_posted(request.account));
    }
    let own =
        own.filter(|rule| rule.role() == v1::account_rule::Role::Position && request.file_account.is_none());
    names.account = request.file_account.unwrap_or(request.account).to_owned();
    names.is_given = request.file_account.is_some();
    names.participant = own.map(|rule| rule.participant.clone()).unwrap_or_default();
    names.house = house_name(&accounts).to_owned();
    rules.iter().for_each(|rule| names.add(&rule.account, &rule.participant));
    for rule in &rules {
        if let Some((Tie::Alias, alias)) = Tie::of(rule) {
            names.aliases.insert(alias.to_owned(), rule.participant.clone());
        }
    }
    names.add(request.account, "");
    Ok(names)
}

/// Gives each item the bank on its other side. In a journal that declares no accounts, only the postings tell which there are.
fn resolve_banks(source: &mut Source, books: &mut Books) -> Result<(), Failure> {
    let mut numbers = HashMap::<String, Option<NonZeroU32>>::from([(String::new(), None)]);
    let mut number = |bank: &str| {
        numbers.get(bank).copied().unwrap_or_else(|| {
            let next = u32::try_from(numbers.len()).ok().and_then(NonZeroU32::new);
            numbers.insert(bank.to_owned(), next);
            next
        })
    };
    for item in &mut books.items {
        if let Some(posting) = item.line(&books.spool)?.details.posting() {
            books.names.add(posting.counterparty, "");
            item.other_bank = number(books.names.owner(posting.counterparty));
        }
    }
    for item in &mut source.items {
        let line = item.line(&source.spool)?;
        item.other_bank = facts::other_bank(&line, &source.labels, &books.names).and_then(&mut number);
    }
    Ok(())
}

fn item_of(line: &v1::StatementLine, currency: CurrencySpec, spool: &mut Spool) -> Result<Item, Failure> {
    let direction =
        if line.side() == v1::posting::Side::Debit { Direction::Debit } else { Direction::Credit };
    let item = Item {
        date: BusinessDate::parse(&line.date),
        is_settlement: line.kind() == v1::entry::Kind::Settlement,
        lacks_hold: line.hold_unread,
        ..Item::new(line.seq, direction, currency, line.amount.into())
    };
    Ok(item.with_details(&Details::posted(line, minor_units(&line.balance)?), spool))
}

/// Lets the request overrule the file.
fn narrow(source: &mut Source, request: Request<'_>) {
    let Request { from, to, .. } = request;
    for item in &mut source.items {
        let is_other_date = item.date.is_some_and(|date| Some(date) < from || to.is_some_and(|to| date > to));
        item.is_outside = is_other_date || request.currency.is_some_and(|code| code != item.currency.code);
    }
    source.from = from.or(source.from.filter(|stated| to.is_none_or(|to| *stated <= to)));
    source.to = to.or(source.to);
    if let Some(code) = request.currency {
        source.currencies = Some(vec![code]);
    }
    if request.is_partial {
        source.claim = Claim::Part;
    }
}

/// Reads the journal's side.
struct Fetch<'a> {
    client: &'a Client,
    request: Request<'a>,
    waiting: Progress<'a>,
    currencies: &'a [CurrencySpec],
    /// The journal's business date.
    today: Option<BusinessDate>,
    /// The currencies that are compared. None: all.
    compared: Option<Vec<[u8; 3]>>,
    /// The journal's banks, once they are needed. None: the file names no bank, so no counterparty is compared.
    banks: Option<OnceCell<Banks>>,
}

impl Fetch<'_> {
    /// Gives `books` the statement of these dates. None: the journal's business date.
    async fn period(&self, dates: Option<Dates>, books: &mut Books) -> Result<v1::Period, Failure> {
        let (period, opening) = self.add_statement(dates, books).await?;
        let answered = BusinessDate::parse(&period.from_date).zip(BusinessDate::parse(&period.to_date));
        (books.period, books.opening) = (dates.or(answered), opening);
        Ok(period)
    }

    /// Adds the postings of these dates. Returns their period and its opening balances.
    async fn add_statement(
        &self,
        dates: Option<Dates>,
        books: &mut Books,
    ) -> Result<(v1::Period, BTreeMap<[u8; 3], i128>), Failure> {
        let (from_date, to_date) =
            dates.map(|(from, to)| (from.to_string(), to.to_string())).unwrap_or_default();
        let (journal, account) = (self.request.journal.to_owned(), self.request.account.to_owned());
        let mut request =
            v1::GetStatementRequest { journal, account, page_size: PAGE_LINES, ..Default::default() };
        let is_future = dates.zip(self.today).is_some_and(|((from, _), today)| from > today);
        if !is_future {
            (request.from_date, request.to_date) = (from_date.clone(), to_date.clone());
        }
        let mut page = self.client.statement_page(&request, self.waiting).await?;
        let mut period = page.period.take().unwrap_or_default();
        loop {
            if !is_future {
                self.add_items(page.lines, books).await?;
            }
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
            page = self.client.statement_page(&request, self.waiting).await?;
        }
        // Dates that have not begun have no postings, and open with today's balances.
        if is_future {
            period = v1::Period { from_date, to_date, dates: Vec::new(), ..period };
        }
        let mut balances = BTreeMap::new();
        for row in &page.closing {
            let opening = if is_future { &row.closing } else { &row.opening };
            balances.insert(self.currency(&row.currency)?.code, minor_units(opening)?);
        }
        Ok((period, balances))
    }

    /// Adds the lines of a page, with the counterparties that a statement leaves out for entries with fees.
    async fn add_items(&self, mut lines: Vec<v1::StatementLine>, books: &mut Books) -> Result<(), Failure> {
        if let Some(banks) = self.banks.as_ref().filter(|_| lines.iter().any(is_missing)) {
            let read = async || {
                let accounts = self.client.accounts(self.request.journal, None).await?;
                Ok::<_, Failure>(Banks::new(&accounts, house_name(&accounts)))
            };
            let banks = banks.get_or_try_init(read).await?;
            counterparties::complete(self.client, self.request.journal, banks, &mut lines).await?;
        }
        for line in lines {
            let currency = self.currency(&line.currency)?;
            let is_outside = self.compared.as_ref().is_some_and(|codes| !codes.contains(&currency.code));
            books.items.push(Item { is_outside, ..item_of(&line, currency, &mut books.spool)? });
        }
        Ok(())
    }

    fn currency(&self, code: &str) -> Result<CurrencySpec, Failure> {
        let known = self.currencies.iter().find(|known| known.code == code.as_bytes()).copied();
        known.ok_or_else(|| {
            Failure::failed(format!("the journal has just got the currency {}: run this again", quote(code)))
        })
    }

    /// Adds the postings of the days around the period.
    async fn nearby(&self, books: &mut Books) -> Result<(), Failure> {
        let Some((from, to)) = books.period else { return Ok(()) };
        let within = books.items.len();
        for dates in
            [shifted(from, -NEARBY_DAYS).zip(shifted(from, -1)), shifted(to, 1).zip(shifted(to, NEARBY_DAYS))]
        {
            if dates.is_some_and(|(first, _)| Some(first) <= self.today) {
                self.add_statement(dates, books).await?;
            }
        }
        books.items[within..].iter_mut().for_each(|item| item.is_outside = true);
        Ok(())
    }
}
