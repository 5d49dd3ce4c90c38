//! GetStatement: the booked postings of one account over some business dates, between its opening and closing balances.
//!
//! Invariant: the opening balance is the sum of all earlier dates, whether or not they are frozen.

use std::collections::BTreeMap;

use prost::Message;
use tercet_proto::canonical::{BusinessDate, DayRow, Placed};
use tercet_proto::limits::READ_MESSAGE_BYTES;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::asker::Asker;
use super::entries::open_source;
use super::reader::journal_not_found;
use super::scan::{Day, Scan, Source, Wanted};
use super::steps::Steps;
use super::{Forward, refuse};
use crate::replica::Replica;

struct Statement {
    scan: Scan,
    /// A row of the account without sums. Its currency is the only one that is wanted, unless `has_all`.
    blank: DayRow,
    has_all: bool,
    /// None: it was sent.
    period: Option<v1::Period>,
    /// Dates before this one only add to the opening balances. None: the period has no date.
    first: Option<BusinessDate>,
    has_begun: bool,
    rows: BTreeMap<[u8; 3], DayRow>,
}

/// GetStatement.
///
/// # Errors
/// The reason for refusing the request.
pub async fn get_statement<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: Asker,
    request: &v1::GetStatementRequest,
) -> Result<Steps<v1::GetStatementResponse>, W::Refused> {
    let source = open_source(replica, way, &asker, (&request.journal, request.consistency)).await?;
    let blank = blank_row(&source, request).map_err(refuse)?;
    let (mut days, first, period) =
        source.period((&request.from_date, &request.to_date), None).await.map_err(refuse)?;
    let (has_all, first_date) = (request.currency.is_empty(), days.get(first).map(Day::date));
    let frozen_before = days[..first].partition_point(|day| matches!(day, Day::Frozen(_)));
    let scanned = days.split_off(frozen_before);
    let scan = Scan::new(source, Wanted::Account(request.account.clone()), scanned);
    let mut statement = Statement {
        scan,
        blank,
        has_all,
        period: Some(period),
        first: first_date,
        has_begun: false,
        rows: BTreeMap::new(),
    };
    // Before the stream begins, so that the usual DAY_NOT_READY is its status.
    let mut statement =
        asker.work(move || statement.open(days.pop()).map(|()| statement)).await.map_err(refuse)?;
    Ok(Steps::new(asker, move || statement.step()))
}

/// A mistyped account or currency is refused, because its statement would look like a true one without postings.
fn blank_row(source: &Source, request: &v1::GetStatementRequest) -> Result<DayRow, Refusal> {
    let ledger = source.group.state().ledger();
    let journal = ledger.journal(&source.journal).ok_or_else(|| journal_not_found(&source.journal))?;
    if !journal.has_account(&request.account) {
        let why = format!("journal {} has no account {}", quote(&source.journal), quote(&request.account));
        return Err(Refusal::new(Reason::AccountNotFound, "account", why));
    }
    let known = journal.currencies().iter().find(|known| known.code == request.currency.as_bytes());
    if known.is_none() && !request.currency.is_empty() {
        let why = format!("{} is not a currency of the journal", quote(&request.currency));
        return Err(Refusal::new(Reason::CurrencyUnknown, "currency", why));
    }
    Ok(DayRow {
        account: request.account.clone(),
        currency: known.map(|known| known.code).unwrap_or_default(),
        participant: journal.position_holder(&request.account).to_owned(),
        ..DayRow::default()
    })
}

impl Statement {
    /// Takes the balances of the last frozen date before the period.
    fn open(&mut self, before: Option<Day>) -> Result<(), Refusal> {
        let (Some(Day::Frozen(day)), source) = (before, &self.scan.source) else { return Ok(()) };
        let rows = source.days.read(&source.journal, &day, |file| file.rows_of(&self.blank.account))?;
        let wanted = rows.into_iter().filter(|row| self.has_all || row.currency == self.blank.currency);
        self.rows = wanted.map(|row| (row.currency, row)).collect();
        Ok(())
    }

    fn step(&mut self) -> Result<(v1::GetStatementResponse, bool), Refusal> {
        let mut message = v1::GetStatementResponse { period: self.period.take(), ..Default::default() };
        let date = self.scan.date();
        if !self.has_begun && (date.is_none() || date == self.first) {
            self.has_begun = true;
            self.rows.retain(|_, row| {
                (row.opening, row.debits, row.credits) = (row.closing(), 0, 0);
                row.opening != 0
            });
            message.opening = self.rows.values().map(DayRow::to_proto).collect();
        }
        if let Some(date) = date {
            message.lines = self.lines(date)?;
        }
        let is_last = self.has_begun && self.scan.date().is_none();
        if is_last {
            message.closing = self.rows.values().map(DayRow::to_proto).collect();
        }
        Ok((message, is_last))
    }

    fn lines(&mut self, date: BusinessDate) -> Result<Vec<v1::StatementLine>, Refusal> {
        let (mut lines, mut bytes) = (Vec::new(), 0);
        let Self { scan, blank, has_all, has_begun, rows, .. } = self;
        scan.step(|stored| {
            if !stored.result.is_booked() || !stored.entry.kind().moves_balances() {
                return true;
            }
            for (at, posting) in stored.entry.postings().enumerate() {
                if posting.account != blank.account || !(*has_all || posting.currency == blank.currency) {
                    continue;
                }
                let new = || DayRow { currency: posting.currency, ..blank.clone() };
                let row = rows.entry(posting.currency).or_insert_with(new);
                row.post(posting.side, posting.amount);
                let (session, recorded_at_us) = (stored.booking.session, stored.recorded_at_us);
                let placed = Placed { seq: stored.seq, date, session, recorded_at_us };
                if let Some(line) =
                    has_begun.then(|| stored.entry.statement_line(at, &placed, row.closing())).flatten()
                {
                    bytes += line.encoded_len();
                    lines.push(line);
                }
            }
            bytes < READ_MESSAGE_BYTES
        })?;
        Ok(lines)
    }
}
