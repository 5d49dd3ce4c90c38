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
mod pages;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::{self, Write};

use prost::Message;
use tercet_interbank::derived_id;
use tercet_iso20022::write::WriteError;
use tercet_iso20022::write::camt::Account;
use tercet_iso20022::write::camt053::{self, Balance};
use tercet_iso20022::write::xml::Heading;
use tercet_proto::client::{Client, Progress, Statement};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;

use self::files::StatementCsv;
pub use self::files::{Section, clearing_house};
use self::pages::Reader;
use crate::amounts::{digits_of, minor_units};
use crate::failure::{Failure, FailureKind};
use crate::spool::{self, Place, Spool};

/// The lines of a page, unless the caller chooses. Each takes about 1 KiB.
pub(crate) const PAGE_LINES: u32 = 16_000;

/// Which lines of a statement are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// Every line. Those behind the first page lie in a temporary file.
    All,
    /// Those of one page. [`Loaded::write_camt`] reads the others again.
    FirstPage,
}

/// A statement with a balance for each currency, and every counterparty that its entries tell.
pub struct Loaded<'a> {
    /// The period, the balances and the lines of the first page.
    pub statement: Statement,
    /// The journal that it is of.
    pub journal: v1::Journal,
    /// The seq of the first POST that lacks the references of its hold.
    pub first_unread_hold: Option<u64>,
    last_seq: u64,
    has_added_counterparties: bool,
    reader: Reader<'a>,
    /// The further pages that are kept.
    spool: Spool,
    pages: Vec<Place>,
    /// The token of the first page that is not kept. Empty: there is none.
    rest_token: String,
    /// The currencies of the lines that are not kept.
    rest_currencies: BTreeSet<String>,
}

/// Why a statement was not written to its end.
#[derive(Debug, thiserror::Error)]
pub enum OutputError {
    /// A page cannot be read again.
    #[error("{0}")]
    Cluster(Failure),
    /// A value has no form in the schema, or the output has failed.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl From<Failure> for OutputError {
    fn from(failure: Failure) -> Self {
        Self::Cluster(failure)
    }
}

impl From<io::Error> for OutputError {
    fn from(error: io::Error) -> Self {
        Self::Write(error.into())
    }
}

/// Reads a statement to its end. All pages show the journal as of one seq. `waiting` is called while a node builds a day file.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached; the journal has no such account or currency.
pub async fn load<'a>(
    client: &'a Client,
    request: &v1::GetStatementRequest,
    keep: Keep,
    waiting: Progress<'a>,
) -> Result<Loaded<'a>, Failure> {
    let page_size = if request.page_size == 0 { PAGE_LINES } else { request.page_size };
    let reader = Reader::new(client, v1::GetStatementRequest { page_size, ..request.clone() }, waiting);
    let mut page = reader.page("").await?;
    let mut has_added_counterparties = reader.add_counterparties(&mut page.lines).await?;
    let last_seq_of = |lines: &[v1::StatementLine]| lines.iter().map(|line| line.seq).max().unwrap_or(0);
    let (mut last_seq, mut unread) = (last_seq_of(&page.lines), first_unread_hold(&page.lines));
    let (period, lines) = (page.period.take().unwrap_or_default(), std::mem::take(&mut page.lines));
    let rest_token = if keep == Keep::All { String::new() } else { page.next_page_token.clone() };
    let (mut rest_currencies, mut spool, mut pages) = (BTreeSet::new(), Spool::default(), Vec::new());
    while !page.next_page_token.is_empty() {
        page = reader.page(&page.next_page_token).await?;
        let mut further = std::mem::take(&mut page.lines);
        // Of lines that are not kept, it only matters whether any gets a counterparty.
        if keep == Keep::All || !has_added_counterparties {
            has_added_counterparties |= reader.add_counterparties(&mut further).await?;
        }
        (last_seq, unread) = (last_seq.max(last_seq_of(&further)), unread.or(first_unread_hold(&further)));
        match keep {
            Keep::All => {
                let page = v1::GetStatementResponse { lines: further, ..Default::default() };
                pages.push(spool.add(&page.encode_to_vec()));
            }
            Keep::FirstPage => rest_currencies.extend(further.into_iter().map(|line| line.currency)),
        }
    }
    let journal = client.get_journal(&request.journal, Consistency::Linearizable).await?;
    let balances =
        if page.closing.is_empty() { zero_balances(client, &journal, request).await? } else { page.closing };
    Ok(Loaded {
        statement: Statement { period, balances, lines },
        journal,
        first_unread_hold: unread,
        last_seq,
        has_added_counterparties,
        reader,
        spool,
        pages,
        rest_token,
        rest_currencies,
    })
}

impl Loaded<'_> {
    /// One for each currency.
    pub fn sections(&self) -> Result<Vec<Section<'_>>, Failure> {
        self.statement
            .balances
            .iter()
            .map(|row| section(row, &self.statement.period, &self.journal))
            .collect()
    }

    /// The lines that are kept, in one currency or in all.
    pub fn lines<'s>(
        &'s self,
        currency: Option<&'s str>,
    ) -> impl Iterator<Item = Result<Cow<'s, v1::StatementLine>, Failure>> {
        let further = self.pages.iter().flat_map(|place| {
            let page = self
                .spool
                .get(*place)
                .and_then(|bytes| v1::GetStatementResponse::decode(&*bytes).map_err(spool::unreadable));
            let (lines, failure) =
                page.map_or_else(|failure| (Vec::new(), Some(failure)), |page| (page.lines, None));
            lines.into_iter().map(|line| Ok(Cow::Owned(line))).chain(failure.map(Err))
        });
        let lines = self.statement.lines.iter().map(|line| Ok(Cow::Borrowed(line))).chain(further);
        lines.filter(move |line| {
            line.as_ref().ok().zip(currency).is_none_or(|(line, code)| line.currency == code)
        })
    }

    /// Writes the CSV of the lines that are kept.
    ///
    /// # Errors
    /// See [`OutputError`].
    pub fn write_csv(&self, out: &mut dyn Write, sections: &[Section<'_>]) -> Result<(), OutputError> {
        let mut csv = StatementCsv::new(out)?;
        for section in sections {
            csv.opening(section)?;
            for line in self.lines(Some(section.account.currency)) {
                csv.line(section, &*line?)?;
            }
            csv.closing(section)?;
        }
        Ok(csv.finish().map(drop)?)
    }

    /// The id of its camt.053. Equal statements have the same id.
    #[must_use]
    pub fn message_id(&self, request: &v1::GetStatementRequest) -> String {
        let (period, last_seq) = (&self.statement.period, self.last_seq.to_string());
        let chain = tercet_proto::canonical::sha256(&self.journal.creation_record);
        let mut parts = vec![chain.as_slice()];
        let texts = [&request.account, &request.currency, &period.from_date, &period.to_date, &last_seq];
        parts.extend(texts.map(String::as_bytes));
        if self.first_unread_hold.is_some() {
            parts.push(b"without the references of some holds");
        }
        if self.has_added_counterparties {
            parts.push(b"with the counterparties of entries with fees");
        }
        derived_id(&parts)
    }

    /// Writes the camt.053. The pages that are not kept are read once for each of their currencies.
    ///
    /// # Errors
    /// See [`OutputError`]. The output then lacks its closing tags, so no reader takes it for a statement.
    pub async fn write_camt(
        &self,
        mut out: &mut dyn Write,
        sections: &[Section<'_>],
        heading: &Heading<'_>,
    ) -> Result<(), OutputError> {
        let mut has_unread_hold = first_unread_hold(&self.statement.lines).is_some();
        camt053::begin(&mut out, heading)?;
        for section in sections {
            let currency = section.account.currency;
            let mut stmt = section.begin_stmt(&mut out, heading)?;
            for line in self.lines(Some(currency)) {
                stmt.line(&mut out, &*line?)?;
            }
            let mut token =
                if self.rest_currencies.contains(currency) { self.rest_token.clone() } else { String::new() };
            while !token.is_empty() {
                let page = self.page_in(currency, &token).await?;
                has_unread_hold |= first_unread_hold(&page.lines).is_some();
                page.lines.iter().try_for_each(|line| stmt.line(&mut out, line))?;
                token = page.next_page_token;
            }
            stmt.end(&mut out)?;
        }
        // The message's id and the exit code say whether references are missing.
        if has_unread_hold != self.first_unread_hold.is_some() {
            let why = "a store with offloaded holds has gone or come back while the statement was read: run this again";
            return Err(OutputError::Cluster(Failure::failed(why)));
        }
        Ok(camt053::end(&mut out, heading)?)
    }

    /// A page with only the lines of one currency.
    async fn page_in(&self, currency: &str, token: &str) -> Result<v1::GetStatementResponse, Failure> {
        let mut page = self.reader.page(token).await?;
        page.lines.retain(|line| line.currency == currency);
        if self.has_added_counterparties {
            self.reader.add_counterparties(&mut page.lines).await?;
        }
        Ok(page)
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
