//! A statement as CSV and camt.053, as `tercet statement` and packs write it. The parent module describes the columns.

use std::io::{self, Write};

use tercet_iso20022::write::WriteError;
use tercet_iso20022::write::camt::Account;
use tercet_iso20022::write::camt053::{self, Balance};
use tercet_iso20022::write::csv::{Cell, CsvWriter};
use tercet_iso20022::write::xml::{Heading, date_time};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1;

use crate::house::house_name;

const COLUMNS: [&str; 16] = [
    "type",
    "account",
    "currency",
    "date",
    "seq",
    "time",
    "session",
    "kind",
    "side",
    "amount",
    "balance",
    "counterparty",
    "end_to_end_id",
    "transaction_id",
    "uetr",
    "key",
];
const BALANCE_COLUMN: usize = 10;

/// The part of a statement that is about one account and currency.
#[derive(Debug, Clone, Copy)]
pub struct Section<'a> {
    /// The account and its currency.
    pub account: Account<'a>,
    /// The balance before the first date.
    pub opening: Balance<'a>,
    /// The balance after the last date.
    pub closing: Balance<'a>,
}

impl Section<'_> {
    /// Begins its `Stmt` in a camt.053.
    pub(crate) fn begin_stmt(
        &self,
        out: &mut impl Write,
        heading: &Heading<'_>,
    ) -> Result<camt053::Statement, WriteError> {
        camt053::Statement::begin(out, heading, &self.account, self.opening, self.closing)
    }
}

/// A statement's CSV, while it is written.
pub(crate) struct StatementCsv<W: Write>(CsvWriter<W>);

impl<W: Write> StatementCsv<W> {
    pub(crate) fn new(out: W) -> io::Result<Self> {
        CsvWriter::new(out, &COLUMNS).map(Self)
    }

    pub(crate) fn opening(&mut self, section: &Section<'_>) -> io::Result<()> {
        self.balance("opening", &section.account, section.opening)
    }

    pub(crate) fn closing(&mut self, section: &Section<'_>) -> io::Result<()> {
        self.balance("closing", &section.account, section.closing)
    }

    fn balance(&mut self, what: &str, account: &Account<'_>, balance: Balance<'_>) -> io::Result<()> {
        let mut cells = [Cell::Text(""); COLUMNS.len()];
        cells[..4].copy_from_slice(&[what, account.name, account.currency, balance.date].map(Cell::Text));
        cells[BALANCE_COLUMN] = Cell::Amount(balance.amount, account.digits);
        self.0.row(&cells)
    }

    pub(crate) fn line(&mut self, section: &Section<'_>, line: &v1::StatementLine) -> Result<(), WriteError> {
        let Account { name, currency, digits, .. } = section.account;
        let none = v1::References::default();
        let ids = line.references.as_ref().unwrap_or(&none);
        Ok(self.0.row(&[
            Cell::Text("entry"),
            Cell::Text(name),
            Cell::Text(currency),
            Cell::Text(&line.date),
            Cell::Number(line.seq),
            Cell::Text(&date_time(line.recorded_at_us)?),
            Cell::Number(line.session.into()),
            Cell::Text(line.kind().as_str_name()),
            Cell::Text(line.side().as_str_name()),
            Cell::Amount(line.amount.into(), digits),
            Cell::Amount(line.balance.parse().map_err(io::Error::other)?, digits),
            Cell::Text(&line.counterparty),
            Cell::Text(&ids.end_to_end_id),
            Cell::Text(&ids.transaction_id),
            Cell::Text(&ids.uetr),
            Cell::Text(&line.key),
        ])?)
    }

    pub(crate) fn finish(self) -> io::Result<W> {
        self.0.finish()
    }
}

/// The clearing house's name. Only accounts that were declared up to `seq` count, so that a later one changes no pack.
pub async fn clearing_house(client: &Client, journal: &str, seq: u64) -> Result<String, ClientError> {
    let mut accounts = client.accounts(journal, None).await?;
    accounts.retain(|account| account.declared_seq <= seq);
    Ok(house_name(&accounts).to_owned())
}
