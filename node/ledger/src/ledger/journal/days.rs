//! The business date of a journal, its sessions, and what participants have got in each.
//!
//! A journal without sessions has only the date: entries of earlier ones are refused, and a CUTOFF entry raises it. In a journal with sessions,
//! each entry lies in one of them, and the session's date is the one that counts:
//!
//! ```text
//!          SESSION        CUTOFF                     CUTOFF
//! date D   1 ------> 2 ------> late session of D ------> (or SESSION) frozen
//! date D+1                   3 ------------------------> late session of D+1
//! ```
//!
//! Invariants: one session is open for payments, and at most one late session for adjustments and reversals of the date before; sessions are
//! numbered without gaps; a closed session never changes; no clock decides anything here; in each session and currency the positions of all
//! participants sum to zero, with those of nobody.

use std::collections::HashMap;
use std::sync::Arc;

use tercet_proto::canonical::{BusinessDate, CanonicalError, EntryView, Reader, Refused};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::balances::{Line, Totals};
use crate::ledger::storage::kept::{Kept, Stored};
use crate::ledger::storage::store::{self, LedgerError};

/// The session of all entries in a journal without sessions.
const ONLY_SESSION: u32 = 1;

/// Where an entry lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Booking {
    /// The session.
    pub session: u32,
    /// The session's business date. None: the journal has no sessions, so the entry's own date counts.
    pub date: Option<BusinessDate>,
    pub(crate) is_late: bool,
}

impl Booking {
    /// Where all entries of a journal without sessions lie.
    pub const PLAIN: Self = Self { session: ONLY_SESSION, date: None, is_late: false };
}

/// A session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Session {
    /// Its number, from 1.
    pub number: u32,
    /// Its business date.
    pub date: BusinessDate,
    /// From 1 within its date. 0: the late session.
    pub round: u32,
    /// Whether it is closed.
    pub is_closed: bool,
    /// Number of entries, refused ones included.
    pub entries: u64,
    /// Number of entries that were refused and recorded.
    pub refused: u64,
}

impl Session {
    const fn new(number: u32, date: BusinessDate, round: u32) -> Self {
        Self { number, date, round, is_closed: false, entries: 0, refused: 0 }
    }

    /// Reads the beginning of a stored [`SessionRecord`].
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let number = reader.u32("")?;
        let date = BusinessDate::from_number(reader.u32("")?)?;
        let round = reader.u32("")?;
        let is_closed = match reader.u8("")? {
            0 => false,
            1 => true,
            _ => return Err(CanonicalError::Invalid { what: "session" }),
        };
        let entries = reader.u64("")?;
        let refused = reader.u64("")?;
        Ok(Self { number, date, round, is_closed, entries, refused })
    }

    /// Converts it into a message.
    #[must_use]
    pub fn to_proto(&self) -> v1::Session {
        v1::Session {
            number: self.number,
            business_date: self.date.to_string(),
            round: self.round,
            closed: self.is_closed,
            entries: self.entries,
            refused: self.refused,
            settlements: Vec::new(),
        }
    }
}

/// What one participant has got in a session and a currency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PositionRow {
    /// The participant. Empty: nobody.
    pub participant: Arc<str>,
    /// ISO 4217 code.
    pub currency: [u8; 3],
    /// The sums.
    pub totals: Totals,
}

/// A session with its positions, by participant, then currency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionRecord {
    /// The session.
    pub session: Session,
    /// Only those with postings.
    pub positions: Vec<PositionRow>,
}

/// A session that is open.
struct Running {
    session: Session,
    /// By participant's number, then currency's position.
    positions: Vec<Totals>,
}

impl Running {
    const fn new(number: u32, date: BusinessDate, round: u32) -> Self {
        Self { session: Session::new(number, date, round), positions: Vec::new() }
    }
}

/// Names for the numbers in positions.
pub(crate) struct Names {
    pub(crate) participants: Vec<Arc<str>>,
    pub(crate) currencies: Vec<[u8; 3]>,
}

struct Sessions {
    rolls_late: bool,
    currencies: usize,
    open: Running,
    late: Option<Running>,
    /// The number of the newest session, which may be closed.
    newest: u32,
}

/// A journal's business date and its sessions.
pub(crate) struct Days {
    date: BusinessDate,
    /// The date before the last cut-off, and the log index of that.
    before: Option<(u64, BusinessDate)>,
    sessions: Option<Sessions>,
    pub(crate) closed: Kept<SessionRecord>,
}

/// What a CUTOFF or SESSION entry does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DayChange {
    Cut { next: BusinessDate },
    CloseOpen,
    CloseLate,
}

/// Numbers of entries in the open session and the late one: all, and those that were refused.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts([[u64; 2]; 2]);

impl Counts {
    pub(crate) fn count(&mut self, booking: &Booking, is_refused: bool) {
        let counts = &mut self.0[usize::from(booking.is_late)];
        counts[0] += 1;
        counts[1] += u64::from(is_refused);
    }
}

impl Days {
    /// `rolls_late`: only of journals with sessions, whether late payments are booked in the next date. `currencies`: how many there are.
    pub(crate) fn new(date: BusinessDate, rolls_late: Option<bool>, currencies: usize) -> Self {
        let sessions = rolls_late.map(|rolls_late| {
            let open = Running::new(ONLY_SESSION, date, 1);
            Sessions { rolls_late, currencies, open, late: None, newest: ONLY_SESSION }
        });
        Self { date, before: None, sessions, closed: Kept::default() }
    }

    /// The business date of new payments.
    pub(crate) const fn date(&self) -> BusinessDate {
        self.date
    }

    /// The business date, and the one before it.
    pub(crate) fn dates(&self) -> [BusinessDate; 2] {
        [self.date, self.before.map_or(self.date, |(_, date)| date)]
    }

    /// The last cut-off: its log index, and the date that it ended.
    pub(crate) const fn last_cut(&self) -> Option<(u64, BusinessDate)> {
        self.before
    }

    /// The business date as of a log index that is not far behind: not more than one cut-off has come after it.
    pub(crate) fn date_at(&self, log_index: u64) -> BusinessDate {
        self.before.filter(|(cut, _)| *cut > log_index).map_or(self.date, |(_, date)| date)
    }

    /// The numbers of the open session and of the late one. None: the journal has no sessions.
    pub(crate) fn open_numbers(&self) -> Option<(u32, Option<u32>)> {
        let sessions = self.sessions.as_ref()?;
        Some((sessions.open.session.number, sessions.late.as_ref().map(|late| late.session.number)))
    }

    /// Where a new entry lies, and what it does to the sessions.
    pub(crate) fn judge(&self, entry: &EntryView<'_>) -> Result<(Booking, Option<DayChange>), Refused> {
        use tercet_proto::canonical::BodyView;
        let body =
            matches!(entry.kind(), Kind::Cutoff | Kind::Session).then(|| entry.extras().body).flatten();
        if let (Some(BodyView::Session(number)), sessions) = (body, &self.sessions) {
            let sessions = sessions.as_ref().ok_or(Refused::new(Reason::SessionsUnused))?;
            return sessions.closes(number).ok_or(Refused::new(Reason::SessionClosed));
        }
        if let Some(BodyView::Cutoff { closing, next, session }) = body {
            let open = self.open_numbers().map_or(ONLY_SESSION, |(open, _)| open);
            if closing != self.date || !(session == 0 || session == open) {
                return Err(Refused::new(Reason::CutoffConflict));
            }
            return Ok((self.open_booking(), Some(DayChange::Cut { next })));
        }
        self.booking(entry.business_date(), entry.kind()).map(|booking| (booking, None))
    }

    /// Where new payments of the business date lie.
    pub(crate) fn open_booking(&self) -> Booking {
        self.sessions.as_ref().map_or(Booking::PLAIN, |sessions| sessions.open.booking(false))
    }

    #[inline]
    fn booking(&self, date: BusinessDate, kind: Kind) -> Result<Booking, Refused> {
        let Some(sessions) = &self.sessions else {
            return if date < self.date {
                Err(Refused::new(Reason::BusinessDateClosed))
            } else {
                Ok(Booking::PLAIN)
            };
        };
        if date == self.date {
            return Ok(sessions.open.booking(false));
        }
        if date > self.date {
            return Err(Refused::new(Reason::BusinessDateNotOpen));
        }
        let late = sessions.late.as_ref().filter(|late| late.session.date == date);
        match late {
            Some(late) if matches!(kind, Kind::Adjustment | Kind::Reversal) => Ok(late.booking(true)),
            Some(_) if sessions.rolls_late => Ok(sessions.open.booking(false)),
            _ => Err(Refused::new(Reason::BusinessDateClosed)),
        }
    }

    /// The business date whose late session is open.
    pub(crate) fn late_date(&self) -> Option<BusinessDate> {
        Some(self.sessions.as_ref()?.late.as_ref()?.session.date)
    }

    /// Where a reversal lies that asks for `booking`. `undone` is the date of its target: a date that had the reversal alone would show
    /// positions that nobody ever had.
    pub(crate) fn not_before(
        &self,
        undone: Option<BusinessDate>,
        booking: Booking,
    ) -> Result<Booking, Refused> {
        match &self.sessions {
            Some(sessions) if booking.is_late && undone > booking.date => {
                let open = sessions.rolls_late.then(|| sessions.open.booking(false));
                open.ok_or(Refused::new(Reason::BusinessDateClosed))
            }
            _ => Ok(booking),
        }
    }

    /// Adds a posting to a participant's position, or takes it back.
    pub(crate) fn post(&mut self, booking: &Booking, participant: u32, line: &Line, is_taken_back: bool) {
        let Some(sessions) = &mut self.sessions else { return };
        let running = if booking.is_late { sessions.late.as_mut() } else { Some(&mut sessions.open) };
        let Some(running) = running else { return };
        let at = participant as usize * sessions.currencies + usize::from(line.currency);
        if running.positions.len() <= at {
            running.positions.resize(at + 1, Totals::default());
        }
        let totals = &mut running.positions[at];
        let sum = if line.is_debit { &mut totals.debits } else { &mut totals.credits };
        let amount = u128::from(line.amount);
        *sum = if is_taken_back { sum.saturating_sub(amount) } else { sum.saturating_add(amount) };
    }

    /// Makes room in the positions for this many currencies, which are no fewer than before.
    pub(crate) fn widen(&mut self, currencies: usize) {
        let Some(sessions) = &mut self.sessions else { return };
        let before = std::mem::replace(&mut sessions.currencies, currencies);
        for running in std::iter::once(&mut sessions.open).chain(&mut sessions.late) {
            let rows = running.positions.chunks(before);
            let widened = |row| [row, &vec![Totals::default(); currencies - <[_]>::len(row)]].concat();
            running.positions = rows.flat_map(widened).collect();
        }
    }

    /// The number of the open session if it has no postings, otherwise that of the next one. None: the journal has no sessions.
    pub(crate) fn first_without_postings(&self) -> Option<u32> {
        let Sessions { open, newest, .. } = self.sessions.as_ref()?;
        let is_empty = open.positions.iter().all(|totals| *totals == Totals::default());
        Some(if is_empty { open.session.number } else { newest + 1 })
    }

    /// Whether postings have to be added to positions.
    pub(crate) const fn has_sessions(&self) -> bool {
        self.sessions.is_some()
    }

    /// Counts the entries of a request.
    pub(crate) fn count(&mut self, Counts([open, late]): Counts) {
        let Some(sessions) = &mut self.sessions else { return };
        for (running, counts) in [(Some(&mut sessions.open), open), (sessions.late.as_mut(), late)] {
            if let Some(running) = running {
                running.session.entries += counts[0];
                running.session.refused += counts[1];
            }
        }
    }

    /// Carries out what [`Days::judge`] has allowed.
    pub(crate) fn change(&mut self, change: DayChange, log_index: u64, names: &Names) {
        if let DayChange::Cut { next } = change {
            self.before = Some((log_index, self.date));
            self.date = next;
        }
        let Some(sessions) = &mut self.sessions else { return };
        let newest = sessions.newest;
        let Session { date, round, .. } = sessions.open.session;
        let mut ended = Vec::new();
        match change {
            DayChange::CloseLate => ended.extend(sessions.late.take()),
            DayChange::CloseOpen => {
                ended.push(std::mem::replace(&mut sessions.open, Running::new(newest + 1, date, round + 1)));
                sessions.newest += 1;
            }
            DayChange::Cut { next } => {
                // Only one date at a time is between its cut-off and its end.
                ended.extend(sessions.late.replace(Running::new(newest + 2, date, 0)));
                ended.push(std::mem::replace(&mut sessions.open, Running::new(newest + 1, next, 1)));
                sessions.newest += 2;
            }
        }
        for running in ended {
            let mut record = running.record(sessions.currencies, names);
            record.session.is_closed = true;
            self.closed.set(record.session.number.into(), record);
        }
    }

    /// The open session, or the late one, if it has this number. 0: the open one.
    pub(crate) fn open_record(&self, number: u32, names: &Names) -> Option<SessionRecord> {
        let sessions = self.sessions.as_ref()?;
        Some(sessions.running(number)?.record(sessions.currencies, names))
    }

    /// An open session, with its totals by participant's number, then currency's position. Those at the end may be missing if they are zero.
    pub(crate) fn open_totals(&self, number: u32) -> Option<(Session, &[Totals])> {
        self.sessions.as_ref()?.running(number).map(|running| (running.session, &*running.positions))
    }

    /// A session without its positions, if it is open, or no checkpoint has stored it yet.
    pub(crate) fn header(&self, number: u32) -> Option<Session> {
        let open = self.sessions.as_ref()?.running(number).map(|running| running.session);
        open.or_else(|| self.closed.peek(number.into()).map(|record| record.session))
    }

    /// The number of the newest session. 0: the journal has none.
    pub(crate) fn newest_number(&self) -> u32 {
        self.sessions.as_ref().map_or(0, |sessions| sessions.newest)
    }

    /// Puts the open sessions back as a checkpoint has them.
    pub(crate) fn load(
        &mut self,
        (open, late): (SessionRecord, Option<SessionRecord>),
        newest: u32,
        names: &Names,
    ) -> Result<(), LedgerError> {
        let fault = LedgerError::Corrupt("session");
        let Some(sessions) = &mut self.sessions else { return Err(fault) };
        let numbers: HashMap<&str, usize> = names.participants.iter().map(|name| &**name).zip(0..).collect();
        let running = |record: SessionRecord| {
            let mut running = Running { session: record.session, positions: Vec::new() };
            for row in record.positions {
                let participant = numbers.get(&*row.participant)?;
                let currency = names.currencies.iter().position(|currency| *currency == row.currency)?;
                let at = participant * sessions.currencies + currency;
                running.positions.resize(running.positions.len().max(at + 1), Totals::default());
                running.positions[at] = row.totals;
            }
            Some(running)
        };
        sessions.open = running(open).ok_or_else(|| fault.clone())?;
        sessions.newest = newest;
        sessions.late = late.map(|late| running(late).ok_or(fault)).transpose()?;
        Ok(())
    }

    /// Sets the date and the last cut-off that a checkpoint has.
    pub(crate) fn set_date(&mut self, date: BusinessDate, last_cut: Option<(u64, BusinessDate)>) {
        (self.date, self.before) = (date, last_cut);
    }
}

impl Sessions {
    fn running(&self, number: u32) -> Option<&Running> {
        std::iter::once(&self.open)
            .chain(&self.late)
            .find(|running| number == 0 || running.session.number == number)
    }

    fn closes(&self, number: u32) -> Option<(Booking, Option<DayChange>)> {
        if number == self.open.session.number {
            return Some((self.open.booking(false), Some(DayChange::CloseOpen)));
        }
        let late = self.late.as_ref().filter(|late| late.session.number == number)?;
        Some((late.booking(true), Some(DayChange::CloseLate)))
    }
}

impl Running {
    const fn booking(&self, is_late: bool) -> Booking {
        Booking { session: self.session.number, date: Some(self.session.date), is_late }
    }

    fn record(&self, currencies: usize, names: &Names) -> SessionRecord {
        let rows = self.positions.iter().enumerate().filter(|(_, totals)| **totals != Totals::default());
        let mut positions: Vec<PositionRow> = rows
            .map(|(at, totals)| PositionRow {
                participant: names.participants[at / currencies].clone(),
                currency: names.currencies[at % currencies],
                totals: *totals,
            })
            .collect();
        positions.sort_unstable_by(|a, b| (&a.participant, a.currency).cmp(&(&b.participant, b.currency)));
        SessionRecord { session: self.session, positions }
    }
}

impl Stored for SessionRecord {
    /// Number u32, date u32, round u32, closed u8, entries u64, refused u64, positions u32 count, each: participant text8, currency 3,
    /// debits u128, credits u128.
    fn encode(&self) -> Vec<u8> {
        let mut value = Vec::with_capacity(40 + self.positions.len() * 56);
        let session = &self.session;
        for number in [session.number, session.date.number(), session.round] {
            value.extend_from_slice(&number.to_le_bytes());
        }
        value.push(u8::from(session.is_closed));
        value.extend_from_slice(&session.entries.to_le_bytes());
        value.extend_from_slice(&session.refused.to_le_bytes());
        value.extend_from_slice(&u32::try_from(self.positions.len()).unwrap_or(u32::MAX).to_le_bytes());
        for row in &self.positions {
            store::put_short(&mut value, &row.participant);
            value.extend_from_slice(&row.currency);
            value.extend_from_slice(&row.totals.debits.to_le_bytes());
            value.extend_from_slice(&row.totals.credits.to_le_bytes());
        }
        value
    }

    fn decode(value: &[u8]) -> Result<Self, LedgerError> {
        store::read_all(value, "session", |reader: &mut Reader<'_>| {
            let session = Session::read(reader)?;
            let row = |reader: &mut Reader<'_>| {
                let (participant, currency) = (reader.short_text("")?.into(), reader.array("")?);
                let mut sum = || reader.array("").map(u128::from_le_bytes);
                Ok(PositionRow { participant, currency, totals: Totals { debits: sum()?, credits: sum()? } })
            };
            let count = reader.u32("")?;
            Ok(Self { session, positions: (0..count).map(|_| row(reader)).collect::<Result<_, _>>()? })
        })
    }
}
