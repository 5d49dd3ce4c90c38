//! An account's booked postings between two business dates: reads them from the cluster, and writes them as CSV or camt.053.
//!
//! The CSV, here and in a pack, has one header and these columns. Amounts are decimals with a point and the currency's digits.
//!
//! ```text
//! type,account,currency,date,seq,time,session,kind,side,amount,balance,counterparty,end_to_end_id,transaction_id,uetr,key
//! ```
//!
//! `type` is `opening`, `entry` or `closing`. Each account and currency has an `opening` row, its `entry` rows and a `closing` row. The first
//! and the last have only `type`, `account`, `currency`, `date` (the period's first and last) and `balance`. `date` is the business date in
//! which a posting is booked. `side` is `DEBIT` or `CREDIT`, `amount` is positive, and `balance` (credits - debits) may be negative.

pub(crate) mod files;

use tercet_interbank::derived_id;
use tercet_iso20022::write::WriteError;
use tercet_iso20022::write::camt::Account;
use tercet_iso20022::write::camt053::{self, Balance};
use tercet_iso20022::write::xml::Heading;
use tercet_proto::client::{Client, ClientError, Progress, Statement};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;

use self::files::StatementCsv;
pub use self::files::{Section, clearing_house};
use crate::amounts::{digits_of, minor_units};
use crate::counterparties::{self, banks_with_fees, is_missing};
use crate::failure::{Failure, FailureKind};

/// A statement with a balance for each currency, and every counterparty that its entries tell.
pub struct Loaded {
    /// The period, the balances and the lines.
    pub statement: Statement,
    /// The journal that it is of.
    pub journal: v1::Journal,
    has_added_counterparties: bool,
}

/// Reads a statement. `waiting` is called while a node builds a day file.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached; the journal has no such account or currency.
pub async fn load(
    client: &Client,
    request: &v1::GetStatementRequest,
    waiting: Progress<'_>,
) -> Result<Loaded, Failure> {
    let mut statement = fetch(client, request.clone(), waiting).await?;
    let journal = client.get_journal(&request.journal, Consistency::Linearizable).await?;
    if statement.balances.is_empty() {
        statement.balances = zero_balances(client, &journal, request).await?;
    }
    let has_added_counterparties = add_counterparties(client, &journal.name, &mut statement.lines).await?;
    Ok(Loaded { statement, journal, has_added_counterparties })
}

impl Loaded {
    /// One for each currency.
    pub fn sections(&self) -> Result<Vec<Section<'_>>, Failure> {
        self.statement
            .balances
            .iter()
            .map(|row| section(row, &self.statement.period, &self.journal))
            .collect()
    }

    /// The id of its camt.053. Equal statements have the same id.
    #[must_use]
    pub fn message_id(&self, request: &v1::GetStatementRequest) -> String {
        let Statement { period, lines, .. } = &self.statement;
        let last_seq = lines.iter().map(|line| line.seq).max().unwrap_or(0).to_string();
        let chain = tercet_proto::canonical::sha256(&self.journal.creation_record);
        let mut parts = vec![chain.as_slice()];
        let texts = [&request.account, &request.currency, &period.from_date, &period.to_date, &last_seq];
        parts.extend(texts.map(String::as_bytes));
        if first_unread_hold(lines).is_some() {
            parts.push(b"without the references of some holds");
        }
        if self.has_added_counterparties {
            parts.push(b"with the counterparties of entries with fees");
        }
        derived_id(&parts)
    }
}

/// The seq of the first POST that lacks the references of its hold, because that is offloaded and cannot be read.
pub fn first_unread_hold<'a>(lines: impl IntoIterator<Item = &'a v1::StatementLine>) -> Option<u64> {
    lines.into_iter().find(|line| line.hold_unread).map(|line| line.seq)
}

/// The refusal of an account that is neither declared nor has a posting, so that its name may be misspelt.
pub(crate) fn never_posted(account: &str) -> Failure {
    Failure::new(FailureKind::Refused, format!("nothing was ever posted to an account {}", quote(account)))
}

/// Names the payer or payee of the lines whose entries have a fee. Returns whether any line has changed.
async fn add_counterparties(
    client: &Client,
    journal: &str,
    lines: &mut [v1::StatementLine],
) -> Result<bool, ClientError> {
    let incomplete = Vec::from_iter(lines.iter_mut().filter(|line| is_missing(line)));
    let count = incomplete.len();
    if count > 0
        && let Some(banks) = banks_with_fees(client, journal).await?
    {
        counterparties::complete(client, journal, &banks, incomplete).await?;
    }
    Ok(lines.iter().filter(|line| is_missing(line)).count() < count)
}

/// All pages of a statement. They show the journal as of one seq.
async fn fetch(
    client: &Client,
    mut request: v1::GetStatementRequest,
    progress: Progress<'_>,
) -> Result<Statement, ClientError> {
    let mut page = client.statement_page(&request, progress).await?;
    let (period, mut lines) = (page.period.unwrap_or_default(), page.lines);
    while !page.next_page_token.is_empty() {
        request.page_token = page.next_page_token;
        page = client.statement_page(&request, progress).await?;
        lines.extend(page.lines);
    }
    Ok(Statement { period, balances: page.closing, lines })
}

/// The balances of an account without a balance or a movement. They must not hide a misspelt name or currency.
async fn zero_balances(
    client: &Client,
    journal: &v1::Journal,
    request: &v1::GetStatementRequest,
) -> Result<Vec<v1::DayBalance>, Failure> {
    let v1::GetStatementRequest { account, currency, .. } = request;
    let codes = journal.currencies.iter().map(|known| &known.code);
    let codes: Vec<&String> = codes.filter(|code| currency.is_empty() || *code == currency).collect();
    if codes.is_empty() {
        let why = format!("{} is not a currency of the journal", quote(currency));
        return Err(Failure::refused(
            Refusal::new(Reason::CurrencyUnknown, "currency", why).with("currency", currency),
        ));
    }
    let rule = match client.account(&journal.name, account).await {
        Ok(declared) => declared.rule.unwrap_or_default(),
        Err(error) if error.refusal().is_some() && journal.accounts() != v1::AccountsRule::Declared => {
            if client.balances(&journal.name, Some(account)).await?.is_empty() {
                return Err(never_posted(account));
            }
            v1::AccountRule::default()
        }
        Err(error) => return Err(error.into()),
    };
    let has_owner =
        rule.role() == v1::account_rule::Role::Position && journal.days() == v1::DaysRule::Sessions;
    let zero = |code: &String| v1::DayBalance {
        account: account.clone(),
        currency: code.clone(),
        participant: if has_owner { rule.participant.clone() } else { String::new() },
        opening: "0".into(),
        debits: "0".into(),
        credits: "0".into(),
        closing: "0".into(),
    };
    Ok(codes.into_iter().map(zero).collect())
}

fn section<'a>(
    row: &'a v1::DayBalance,
    period: &'a v1::Period,
    journal: &v1::Journal,
) -> Result<Section<'a>, Failure> {
    let digits = digits_of(journal, &row.currency);
    Ok(Section {
        account: Account { name: &row.account, owner: &row.participant, currency: &row.currency, digits },
        opening: Balance { date: &period.from_date, amount: minor_units(&row.opening)? },
        closing: Balance { date: &period.to_date, amount: minor_units(&row.closing)? },
    })
}

/// The lines in the currency of a section.
pub fn lines_of<'a>(
    statement: &'a Statement,
    section: &Section<'a>,
) -> impl Iterator<Item = &'a v1::StatementLine> {
    statement.lines.iter().filter(|line| line.currency == section.account.currency)
}

/// The bytes of the CSV.
pub fn csv(statement: &Statement, sections: &[Section<'_>]) -> Result<Vec<u8>, WriteError> {
    let mut csv = StatementCsv::new(Vec::new())?;
    for section in sections {
        csv.opening(section)?;
        lines_of(statement, section).try_for_each(|line| csv.line(section, line))?;
        csv.closing(section)?;
    }
    Ok(csv.finish()?)
}

/// The bytes of the camt.053.
pub fn camt(
    statement: &Statement,
    sections: &[Section<'_>],
    heading: &Heading<'_>,
) -> Result<Vec<u8>, WriteError> {
    let mut out = Vec::new();
    camt053::begin(&mut out, heading)?;
    for section in sections {
        let mut stmt = section.begin_stmt(&mut out, heading)?;
        lines_of(statement, section).try_for_each(|line| stmt.line(&mut out, line))?;
        stmt.end(&mut out)?;
    }
    camt053::end(&mut out, heading)?;
    Ok(out)
}
