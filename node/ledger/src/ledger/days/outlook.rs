//! What alarms and statements ask of a journal: how full its caps are, when its sessions and dates have ended, and how its date began.
//!
//! Invariants: nothing is changed; a call looks at a bounded number of balances, or at one mark, since applying entries waits meanwhile.

use std::ops::Range;

use tercet_proto::canonical::BusinessDate;

use crate::ledger::Ledger;
use crate::ledger::journal::Journal;
use crate::ledger::journal::days::Booking;
use crate::ledger::storage::store::LedgerError;

impl Journal {
    /// How many balances it has. They are numbered from 0.
    #[must_use]
    pub fn balance_count(&self) -> usize {
        self.balances.len()
    }

    /// The fullest debit cap among these balances: the thousandths that are used, its account and its currency. None: they have no cap.
    #[must_use]
    pub fn fullest_cap(&self, balances: Range<usize>) -> Option<(i128, &str, &str)> {
        // Only declared accounts have caps.
        self.accounts.after(None).next()?;
        let numbers = (balances.start..balances.end.min(self.balances.len())).flat_map(u32::try_from);
        let used = |number| Some((self.balances.cap_used(number, self.days.date())?, number));
        let (used, number) = numbers.filter_map(used).max()?;
        let (account, currency) = self.balances.name(number);
        Some((used, account, currency))
    }
}

impl Ledger {
    /// When the last cut-off of a journal was recorded. None: it has had none.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn last_cut_at(&self, journal: &Journal) -> Result<Option<i64>, LedgerError> {
        self.ensure_whole()?;
        let Some((log_index, _)) = journal.days.last_cut() else { return Ok(None) };
        Ok(self.marks_of(journal).newest_at(log_index)?.map(|mark| mark.recorded_at_us))
    }

    /// Where an entry lies, whether that is a late session, and when it was recorded. None: there is no such entry.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn booked_at(&self, journal: &str, seq: u64) -> Result<Option<(Booking, bool, i64)>, LedgerError> {
        Ok(self.locate(journal, seq)?.map(|mark| {
            let booking = mark.booking_of(u32::try_from(seq - mark.first_seq).unwrap_or(u32::MAX));
            (booking, booking.is_late, mark.recorded_at_us)
        }))
    }
}

/// How a business date begins for one account.
#[derive(Debug)]
pub struct Opening {
    /// The date has no entry before this one.
    pub first_seq: u64,
    /// Credits less debits, by currency.
    pub balances: Vec<([u8; 3], i128)>,
}

impl Ledger {
    /// The opening of a date as of the log index `shown`. None: it is not the newest date, or the opening is not known.
    pub fn opening(
        &self,
        name: &str,
        account: &str,
        date: BusinessDate,
        shown: u64,
    ) -> Result<Option<Opening>, LedgerError> {
        let Some(journal) = self.journal(name).filter(|journal| journal.business_date() == date) else {
            return Ok(None);
        };
        let since = journal.since_cutoff.as_ref().filter(|since| since.version.changed_index <= shown);
        let Some((since, (cut_index, _))) = since.zip(journal.days.last_cut()) else { return Ok(None) };
        let balances = journal.balances_of(account).map(|(balance, currency)| {
            (currency, journal.balances.totals(balance).balance().saturating_sub(since.net(balance as usize)))
        });
        let first_seq = self.head_at(name, cut_index.saturating_sub(1))?.map_or(0, |head| head.seq) + 1;
        Ok(Some(Opening { first_seq, balances: balances.collect() }))
    }
}
