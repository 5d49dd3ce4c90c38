//! GetStatement: the booked postings of one account over some business dates, between its opening and closing balances.
//!
//! Invariants: the opening balance is the sum of all earlier dates, whether or not they are frozen; the pages together equal the whole
//! statement at the moment of the first page.

mod bookmark;

use std::collections::BTreeMap;

use prost::Message;
use tercet_proto::canonical::{BusinessDate, DayRow, Placed};
use tercet_proto::limits::READ_MESSAGE_BYTES;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;

use self::bookmark::{Bookmark, Position, Sums, invalid_token};
use super::asker::Asker;
use super::entries::open_source;
use super::reader::Reader;
use super::scan::{Day, Scan, Source, Wanted};
use super::steps::Steps;
use super::{Forward, refuse};
use crate::replica::Replica;
use crate::replica::journal_not_found;

/// The most that the references of its hold add to the line of a POST.
const REFERENCES_BYTES_MAX: usize = 768;

struct Statement {
    request: v1::GetStatementRequest,
    scan: Scan,
    /// A row of the account without sums. Its currency is the only one that is wanted, if the request names one.
    blank: DayRow,
    period: v1::Period,
    is_first_message: bool,
    /// Dates before this one only add to the opening balances. None: the period has no date.
    first: Option<BusinessDate>,
    has_begun: bool,
    rows: BTreeMap<[u8; 3], DayRow>,
    page: Page,
    /// Set when a hold could not be read, so that a store that hangs is waited for only once.
    skips_offloaded_holds: bool,
}

#[derive(Default)]
struct Page {
    /// The lines before this one were on earlier pages.
    start: Position,
    /// How many more lines it may have.
    room: u64,
    /// The first line for which there was no room.
    next: Option<Position>,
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
    let mut statement = begin(replica, &asker, source, request).await.map_err(refuse)?;
    Ok(Steps::new(asker, move || statement.step()))
}

/// Does what precedes the stream, so that the usual DAY_NOT_READY is the call's status.
async fn begin(
    replica: &Replica,
    asker: &Asker,
    source: Source,
    request: &v1::GetStatementRequest,
) -> Result<Statement, Refusal> {
    let (asked, here) = (request.clone(), source.clone());
    let (bookmark, blank) =
        asker.work(move || Ok((Bookmark::of(&asked, &here)?, blank_row(&here, &asked)?))).await?;
    let (from, to) =
        bookmark.as_ref().map_or((&request.from_date, &request.to_date), |known| (&known.from, &known.to));
    let index = replica.search.for_search(&source.journal, &source.dates);
    let (mut days, first, period) = source.period(asker, &index, (from, to), None).await?;
    let first_date = days.get(first).map(Day::date);
    let built_before = days[..first].partition_point(|day| matches!(day, Day::Frozen(_)));
    if let Some(unbuilt) =
        days[built_before..first].iter().map(Day::date).rfind(|date| *date < source.dates.first_open)
    {
        // Later statements then take their opening balances from its file.
        source.days.want(source.group.id(), &source.journal, unbuilt);
    }
    let room = if request.page_size == 0 { u64::MAX } else { request.page_size.into() };
    let mut statement = Statement {
        request: request.clone(),
        scan: Scan::new(source, index, Wanted::account(&request.account), days.split_off(built_before)),
        blank,
        period,
        is_first_message: true,
        first: first_date,
        has_begun: false,
        rows: BTreeMap::new(),
        page: Page { room, ..Page::default() },
        skips_offloaded_holds: false,
    };
    match bookmark {
        Some(bookmark) => statement.resume(bookmark).map(|()| statement),
        None => asker.work(move || statement.open(days.pop()).map(|()| statement)).await,
    }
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
        return Err(
            Refusal::new(Reason::CurrencyUnknown, "currency", why).with("currency", &*request.currency)
        );
    }
    Ok(DayRow {
        account: request.account.clone(),
        currency: known.map(|known| known.code).unwrap_or_default(),
        participant: journal.position_holder(&request.account).to_owned(),
        ..DayRow::default()
    })
}

/// The key of the hold that a line posts.
fn hold_of(line: &v1::StatementLine) -> Option<&str> {
    line.link.as_ref().filter(|_| line.kind() == v1::entry::Kind::Post).map(|link| &*link.key)
}

/// Fills in the references of the POSTs that are not marked `hold_unread`.
fn read_holds(reader: &Reader<'_>, lines: &mut [v1::StatementLine]) -> Result<(), Refusal> {
    let wanted = |line: &v1::StatementLine| hold_of(line).filter(|_| !line.hold_unread).map(str::to_owned);
    let holds: Vec<_> = lines.iter().map(wanted).collect();
    reader.each_target(&holds, |at, hold| {
        if let Some(held) = hold.entry.to_proto().references {
            lines[at].references.get_or_insert_default().fill_from(held);
        }
        true
    })
}

impl Statement {
    /// Takes the balances of the last frozen date before the period, unless the ledger spares it the dates in between.
    fn open(&mut self, before: Option<Day>) -> Result<(), Refusal> {
        let (source, account) = (&self.scan.source, &self.blank.account);
        let known = match self.first.filter(|_| self.scan.date() != self.first) {
            Some(date) => {
                source.group.state().ledger().opening(&source.journal, account, date, source.dates.shown)?
            }
            None => None,
        };
        let rows = match (known.zip(self.first), before) {
            (Some((known, date)), _) => {
                self.scan.resume(date, known.first_seq, u64::MAX);
                known
                    .balances
                    .into_iter()
                    .map(|(currency, opening)| DayRow { currency, opening, ..self.blank.clone() })
                    .collect()
            }
            (None, Some(Day::Frozen(day))) => {
                source.days.read(&source.journal, &day, |file| file.rows_of(account))?
            }
            _ => Vec::new(),
        };
        let wanted = rows
            .into_iter()
            .filter(|row| self.request.currency.is_empty() || row.currency == self.blank.currency);
        self.rows = wanted.map(|row| (row.currency, row)).collect();
        Ok(())
    }

    fn resume(&mut self, Bookmark { frozen, as_of_seq, next, sums, .. }: Bookmark) -> Result<(), Refusal> {
        self.scan.resume(
            BusinessDate::from_number(next.date).map_err(|_| invalid_token())?,
            next.seq,
            as_of_seq,
        );
        (self.period.frozen, self.period.as_of_seq) = (frozen, as_of_seq);
        (self.page.start, self.has_begun) = (next, true);
        for Sums { currency, opening, debits, credits } in sums {
            self.rows.insert(currency, DayRow { currency, opening, debits, credits, ..self.blank.clone() });
        }
        Ok(())
    }

    fn token_of(&self, next: Position) -> Result<String, Refusal> {
        let sums = |&DayRow { currency, opening, debits, credits, .. }: &DayRow| Sums {
            currency,
            opening,
            debits,
            credits,
        };
        Bookmark::new(&self.scan.source, &self.period, next, self.rows.values().map(sums).collect())?
            .to_token(&self.request)
    }

    fn step(&mut self) -> Result<(v1::GetStatementResponse, bool), Refusal> {
        let period = std::mem::take(&mut self.is_first_message).then(|| self.period.clone());
        let mut message = v1::GetStatementResponse { period, ..Default::default() };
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
            self.add_references_of_holds(&mut message.lines)?;
        }
        if let Some(next) = self.page.next {
            return Ok((v1::GetStatementResponse { next_page_token: self.token_of(next)?, ..message }, true));
        }
        let is_last = self.has_begun && self.scan.date().is_none();
        if is_last {
            message.closing = self.rows.values().map(DayRow::to_proto).collect();
        }
        Ok((message, is_last))
    }

    /// A hold may be much older than the period. If its store is unreachable, the line is marked and the statement goes on.
    fn add_references_of_holds(&mut self, lines: &mut [v1::StatementLine]) -> Result<(), Refusal> {
        let reader = Reader::new(&self.scan.source.group, &self.scan.source.journal);
        if !self.skips_offloaded_holds && read_holds(&reader, lines).is_ok() {
            return Ok(());
        }
        for line in lines.iter_mut() {
            line.hold_unread = hold_of(line).map_or(Ok(false), |key| reader.is_offloaded(key))?;
            self.skips_offloaded_holds |= line.hold_unread;
        }
        read_holds(&reader, lines)
    }

    fn lines(&mut self, date: BusinessDate) -> Result<Vec<v1::StatementLine>, Refusal> {
        let (mut lines, mut bytes) = (Vec::new(), 0);
        let has_all = self.request.currency.is_empty();
        let Self { scan, blank, has_begun, rows, page, .. } = self;
        scan.step(|stored| {
            if !stored.result.is_booked() || !stored.entry.kind().moves_balances() {
                return true;
            }
            for (at, posting) in stored.entry.postings().enumerate() {
                let position = Position { date: date.number(), seq: stored.seq, posting: at };
                if posting.account != blank.account
                    || !(has_all || posting.currency == blank.currency)
                    || position < page.start
                {
                    continue;
                }
                if page.room == 0 {
                    page.next = Some(position);
                    return false;
                }
                let new = || DayRow { currency: posting.currency, ..blank.clone() };
                let row = rows.entry(posting.currency).or_insert_with(new);
                row.post(posting.side, posting.amount);
                let (session, recorded_at_us) = (stored.booking.session, stored.recorded_at_us);
                let placed = Placed { seq: stored.seq, date, session, recorded_at_us };
                if let Some(line) =
                    has_begun.then(|| stored.entry.statement_line(at, &placed, row.closing())).flatten()
                {
                    bytes += line.encoded_len() + hold_of(&line).map_or(0, |_| REFERENCES_BYTES_MAX);
                    page.room -= 1;
                    lines.push(line);
                }
            }
            bytes < READ_MESSAGE_BYTES
        })?;
        Ok(lines)
    }
}
