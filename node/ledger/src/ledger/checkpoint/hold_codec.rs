//! The bytes of an open hold in a checkpoint. `hold_rows` decides which row has them.

use tercet_proto::canonical::{BusinessDate, CanonicalError, Reader};

use crate::ledger::cluster::regime::{put_text, read_text};
use crate::ledger::journal::Journal;
use crate::ledger::journal::balances::Line;
use crate::ledger::journal::holds::Hold;
use crate::ledger::storage::store::{self, LedgerError, Pair, TAG_HOLD};

/// Key text16, expiry date u32 (0: none), postings u8 count, each: debit u8, left u64, account text8, currency 3; its own time-out u32, if any.
pub(crate) fn encode_hold(journal: &Journal, hold: &Hold) -> Vec<u8> {
    let mut value = Vec::with_capacity(96);
    put_text(&mut value, &hold.key);
    value.extend_from_slice(&hold.expires_on.map_or(0, BusinessDate::number).to_le_bytes());
    // An entry has at most 128 postings.
    value.push(u8::try_from(hold.lines.len()).unwrap_or(u8::MAX));
    for line in &hold.lines {
        let (account, currency) = journal.balances.name(line.balance);
        value.push(u8::from(line.is_debit));
        value.extend_from_slice(&line.amount.to_le_bytes());
        store::put_short(&mut value, account);
        value.extend_from_slice(currency.as_bytes());
    }
    value.extend(hold.timeout_seconds.into_iter().flat_map(u32::to_le_bytes));
    value
}

pub(crate) fn hold_pair(journal: &Journal, seq: u64, hold: &Hold) -> Pair {
    (journal.key(TAG_HOLD, &seq.to_be_bytes()), encode_hold(journal, hold))
}

pub(crate) fn load_hold(journal: &mut Journal, seq: u64, value: &[u8]) -> Result<(), LedgerError> {
    if journal.holds.get(seq).is_some() {
        return Err(LedgerError::Corrupt("hold"));
    }
    let currencies = &journal.options.currencies;
    let hold = store::read_all(value, "hold", |reader| {
        const INVALID: CanonicalError = CanonicalError::Invalid { what: "hold" };
        let key = read_text(reader)?.into();
        let expires_on = match reader.u32("")? {
            0 => None,
            date => Some(BusinessDate::from_number(date)?),
        };
        let line = |reader: &mut Reader<'_>| {
            let (is_debit, amount) = (reader.u8("")? == 1, reader.u64("")?);
            let (account, code) = (reader.short_text("")?, reader.array("")?);
            let currency = currencies.iter().position(|currency| currency.code == code);
            let currency = currency.and_then(|at| u8::try_from(at).ok()).ok_or(INVALID)?;
            let balance = journal.balances.find(account, code).ok_or(INVALID)?;
            Ok(Line { balance, currency, is_debit, amount })
        };
        let count = reader.u8("")?;
        let lines = (0..count).map(|_| line(reader)).collect::<Result<_, _>>()?;
        let timeout_seconds = if reader.is_empty() { None } else { Some(reader.u32("")?) };
        Ok(Hold { key, expires_on, timeout_seconds, lines })
    })?;
    for line in hold.lines.iter().filter(|line| line.amount > 0) {
        journal.balances.load_held(line, hold.expires_on);
    }
    journal.holds.load(seq, hold);
    Ok(())
}
