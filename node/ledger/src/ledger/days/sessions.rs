//! Reads sessions. One can have 160,000 positions, and applying entries waits while they are read.
//!
//! Invariant: a header or a page costs what it shows, unless its session is closed and not in the cache.

use std::sync::Arc;

use tercet_proto::canonical::Reader;

use crate::ledger::Ledger;
use crate::ledger::journal::Journal;
use crate::ledger::journal::balances::Totals;
use crate::ledger::journal::days::{PositionRow, Session, SessionRecord};
use crate::ledger::journal::keys::Keys;
use crate::ledger::storage::facts::Fact;
use crate::ledger::storage::store::{LedgerError, TAG_SESSION};

/// A participant and a currency. A page begins behind it, whether or not the session has such a row.
type Cursor<'a> = Option<(&'a str, &'a [u8])>;

impl Journal {
    fn session_fact(&self, number: u32) -> Fact {
        Fact { tag: TAG_SESSION, journal: self.id, number: number.into() }
    }

    /// A copy of a session with its positions. 0: the open one. None: the journal has no such session.
    pub(crate) fn session(&self, number: u32, keys: &Keys) -> Result<Option<SessionRecord>, LedgerError> {
        let closed = self.closed_session(number, keys)?.map(Arc::unwrap_or_clone);
        Ok(closed.or_else(|| self.days.open_record(number, &self.names())))
    }

    /// A closed session with its positions. None: the session is open, or does not exist.
    pub(crate) fn closed_session(
        &self,
        number: u32,
        keys: &Keys,
    ) -> Result<Option<Arc<SessionRecord>>, LedgerError> {
        if self.days.open_totals(number).is_some() {
            return Ok(None);
        }
        keys.sessions.record(self.session_fact(number), || {
            self.kept(&self.days.closed, TAG_SESSION, number.into(), keys)
        })
    }

    /// A session without its positions, which are neither copied nor decoded.
    pub(crate) fn session_header(&self, number: u32, keys: &Keys) -> Result<Option<Session>, LedgerError> {
        if let Some(session) = self.days.header(number) {
            return Ok(Some(session));
        }
        let fact = self.session_fact(number);
        let decode = |value: Vec<u8>| {
            Session::read(&mut Reader::new(&value)).map_err(|_| LedgerError::Corrupt("session"))
        };
        keys.sessions.header(fact, || keys.fact(fact)?.map(decode).transpose())
    }
}

fn is_behind(row: &PositionRow, after: Cursor<'_>) -> bool {
    Some((&*row.participant, &row.currency[..])) > after
}

fn page_of_closed(record: &SessionRecord, after: Cursor<'_>, limit: usize) -> SessionRecord {
    let first = record.positions.partition_point(|row| !is_behind(row, after));
    SessionRecord {
        session: record.session,
        positions: record.positions[first..].iter().take(limit).cloned().collect(),
    }
}

/// A page of an open session's positions. None: the session is not open.
fn page_of_open(journal: &Journal, number: u32, after: Cursor<'_>, limit: usize) -> Option<SessionRecord> {
    let (session, all_totals) = journal.days.open_totals(number)?;
    let mut currencies = Vec::from_iter(journal.currencies().iter().map(|currency| currency.code).zip(0..));
    currencies.sort_unstable();
    let currencies = &currencies;
    let participants = journal.accounts.participants_from(after.map_or("", |(participant, _)| participant));
    let rows = participants.flat_map(|(name, participant)| {
        currencies.iter().filter_map(move |&(currency, at): &(_, usize)| {
            let totals = *all_totals.get(participant as usize * currencies.len() + at)?;
            (totals != Totals::default()).then(|| PositionRow { participant: name.clone(), currency, totals })
        })
    });
    Some(SessionRecord { session, positions: rows.filter(|row| is_behind(row, after)).take(limit).collect() })
}

impl Ledger {
    /// [`Ledger::session`] with at most `limit` of the positions behind a participant and a currency.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn session_page(
        &self,
        journal: &Journal,
        number: u32,
        after: Cursor<'_>,
        limit: usize,
    ) -> Result<Option<SessionRecord>, LedgerError> {
        self.ensure_whole()?;
        Ok(match journal.closed_session(number, &self.keys)? {
            Some(record) => Some(page_of_closed(&record, after, limit)),
            None => page_of_open(journal, number, after, limit),
        })
    }

    /// [`Ledger::session`] without a copy. None: the session is open, or does not exist.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn closed_session(
        &self,
        journal: &str,
        number: u32,
    ) -> Result<Option<Arc<SessionRecord>>, LedgerError> {
        self.ensure_whole()?;
        self.journal(journal).map_or(Ok(None), |journal| journal.closed_session(number, &self.keys))
    }
}
