//! The balances of one journal: maps account and currency to the sums of debits and credits, with the limits and holds on them.
//!
//! Invariants: each account's name is stored twice, once for the hot path and once for listing in order; in every currency the
//! debits of all accounts equal the credits, because only whole entries are added; a balance that no rule and no hold concerns costs one
//! comparison more than without any.

mod before;
mod caps;
mod checks;
mod log;
mod openings;
mod snapshot;
mod terms;

use smallvec::SmallVec;
use tercet_proto::canonical::{BusinessDate, EntryView, RawPosting};
use tercet_proto::limits::MAX_ACCOUNT_BYTES;
use tercet_proto::reason::Reason;

use self::before::{Before, Dates, put_before, read_before};
use self::caps::Caps;
pub(crate) use self::log::BalanceLog;
pub(crate) use self::openings::{OpeningsVersion, SinceCutoff};
use self::snapshot::Snapshots;
pub use self::snapshot::{AvailablePage, BalanceSnapshot, SnapshotPage};
pub use self::terms::Available;
pub use self::terms::Totals;
pub(crate) use self::terms::{Line, Terms, refusal_of_status};
use self::terms::{State, add, subtract};
use super::unplaced::Unplaced;
use crate::ledger::storage::order::Order;
use crate::ledger::storage::table::{ByteTable, Seed};

/// Separates account and currency in a key. It is below every character of an account, so keys sort by account, then currency.
const SEPARATOR: u8 = 0;
const CURRENCY_BYTES: usize = 3;
const MAX_KEY_BYTES: usize = MAX_ACCOUNT_BYTES + 1 + CURRENCY_BYTES;

/// One row of a listing of balances.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BalanceRow {
    /// The account.
    pub account: String,
    /// The currency's code.
    pub currency: String,
    /// Its sums.
    pub totals: Totals,
    /// What open holds reserve.
    pub held: Totals,
    /// The lowest balance that the account may have, less what is held.
    pub floor: Option<i64>,
}

/// A part of a listing of balances.
#[derive(Debug, Default)]
pub struct BalancePage {
    /// Those in which something was posted or is held, or that have a floor, by account, then currency.
    pub rows: Vec<BalanceRow>,
    /// Account and currency of the last balance that was looked at, if there are more behind it.
    pub last: Option<(String, String)>,
}

struct Slot {
    totals: Totals,
    terms: Option<Terms>,
    /// The lowest bits of the log index that [`Unplaced`] has seen last. Checkpoints reset it long before the bits repeat.
    noted: u32,
    /// The checkpoint that has to take its last change. [`TAKEN`]: none, it is in the index or in `saved`.
    checkpoint: u32,
}

const TAKEN: u32 = 0;

pub(crate) struct Balances {
    seed: Seed,
    table: ByteTable<Slot>,
    order: Order,
    /// Those that have changed since the last checkpoint began: the next one takes them.
    dirty: Vec<u32>,
    /// The number of the next checkpoint.
    checkpoint: u32,
    /// Those that the present checkpoint still has to take, and those that have changed before it came to them, as they were.
    frozen: Vec<u32>,
    saved: Vec<(u32, Totals)>,
    /// A checksum over all totals that have changed since it was last taken, in the order of the changes.
    weight: u128,
    /// Only in journals of class `geo`.
    unplaced: Option<Unplaced<Before>>,
    /// Log index of the proposal that is being applied, and the business dates before it.
    log_index: u64,
    dates: Dates,
    caps: Caps,
    snapshots: Snapshots,
}

/// A state of the balances that changes can be taken back to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mark {
    balances: usize,
    dirty: usize,
    unplaced: usize,
    weight: u128,
}

impl Balances {
    /// `keeps_unplaced`: readers may be shown less than the newest entry for long.
    pub(crate) fn new(keeps_unplaced: bool, date: BusinessDate) -> Self {
        Self {
            seed: Seed::default(),
            table: ByteTable::default(),
            order: Order::default(),
            dirty: Vec::new(),
            checkpoint: TAKEN + 2,
            frozen: Vec::new(),
            saved: Vec::new(),
            weight: 0,
            unplaced: keeps_unplaced.then(Unplaced::default),
            log_index: 0,
            dates: [date; 2],
            caps: Caps::default(),
            snapshots: Snapshots::default(),
        }
    }

    /// From now on, readers may be shown less than the newest entry for long.
    pub(crate) fn keep_unplaced(&mut self) {
        self.unplaced.get_or_insert_default();
    }

    /// The proposal at `log_index` is applied next. Everything up to `shown_from` may be shown.
    pub(crate) fn begin(&mut self, log_index: u64, shown_from: u64, dates: Dates) {
        (self.log_index, self.dates) = (log_index, dates);
        self.placed(shown_from);
    }

    /// Everything up to `log_index` may be shown.
    pub(crate) fn placed(&mut self, log_index: u64) {
        if let Some(unplaced) = &mut self.unplaced {
            unplaced.placed(log_index);
        }
    }

    #[inline]
    fn hash(&self, posting: &RawPosting<'_>) -> u64 {
        self.seed.hash(posting.account, &posting.currency)
    }

    /// The same hash, of a key as it is stored.
    fn hash_of_key(&self, key: &[u8]) -> u64 {
        let (account, [_, currency @ ..]) = key.split_last_chunk::<4>().unwrap_or((&[], &[0; 4]));
        self.seed.hash(account, currency)
    }

    #[inline]
    fn find_hashed(&self, hash: u64, account: &[u8], [first, second, third]: [u8; 3]) -> Option<usize> {
        let end = [SEPARATOR, first, second, third];
        self.table.find_by(hash, |key, _| key.split_last_chunk() == Some((account, &end)))
    }

    /// Prepares [`Balances::line`] for the postings of these entries: fills `hashes` with one for each, and has the processor wait for the
    /// memory of all of them at once. Returns whether it has seen that some balance is new.
    pub(crate) fn prefetch<'e>(
        &self,
        entries: impl ExactSizeIterator<Item = &'e EntryView<'e>>,
        hashes: &mut SmallVec<u64, 4>,
    ) -> bool {
        let are_several = entries.len() > 1;
        hashes.clear();
        for entry in entries {
            hashes.extend(entry.raw_postings().map(|posting| self.hash(&posting)));
        }
        are_several && self.table.prefetch_items(hashes, |slot| slot.terms.iter().for_each(Terms::prefetch))
    }

    /// Finds the balance that a posting is about, by its hash from [`Balances::prefetch`]. `terms` is asked only if there is none yet.
    #[inline]
    pub(crate) fn line(
        &mut self,
        (posting, hash): (&RawPosting<'_>, u64),
        currency: u8,
        terms: impl FnOnce(&str) -> Result<Option<Terms>, Reason>,
    ) -> Result<Line, Reason> {
        debug_assert_eq!(hash, self.hash(posting), "the hash of another posting");
        let balance = match self.find_hashed(hash, posting.account, posting.currency) {
            Some(number) => number,
            None => {
                // Parsing has checked it.
                let account = str::from_utf8(posting.account).map_err(|_| Reason::AccountInvalid)?;
                let terms = terms(account)?;
                self.open(hash, Key::new(account, posting.currency).as_bytes(), terms)
            }
        };
        let (is_debit, amount) = (posting.side == tercet_proto::v1::posting::Side::Debit, posting.amount);
        Ok(Line { balance: number_of(balance), currency, is_debit, amount })
    }

    fn open(&mut self, hash: u64, key: &[u8], terms: Option<Terms>) -> usize {
        let slot = Slot { totals: Totals::default(), terms, noted: 0, checkpoint: TAKEN };
        let number = self.table.insert(hash, key, slot);
        self.order.insert(key, number_of(number));
        number
    }

    /// How many balances there are.
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// The number of an account's balance in a currency.
    pub(crate) fn find(&self, account: &str, currency: [u8; 3]) -> Option<u32> {
        let account = account.as_bytes();
        self.find_hashed(self.seed.hash(account, &currency), account, currency).map(number_of)
    }

    fn find_key(&self, key: &[u8]) -> Option<u32> {
        self.table.find(self.hash_of_key(key), key).map(number_of)
    }

    /// The key of a balance: account, separator, currency.
    pub(crate) fn key(&self, balance: u32) -> &[u8] {
        self.table.key(balance as usize)
    }

    /// Account and currency of a balance.
    pub(crate) fn name(&self, balance: u32) -> (&str, &str) {
        split(self.table.key(balance as usize)).unwrap_or_default()
    }

    pub(crate) fn totals(&self, balance: u32) -> Totals {
        self.table.value(balance as usize).totals
    }

    /// What restricts a balance. None: nothing.
    pub(crate) fn terms(&self, balance: u32) -> Option<&Terms> {
        self.table.value(balance as usize).terms.as_ref()
    }

    /// A balance's terms, which are about to change.
    pub(crate) fn terms_mut(&mut self, balance: u32) -> &mut Terms {
        self.save_for_snapshots(balance);
        self.table.value_mut(balance as usize).terms.get_or_insert_default()
    }

    /// Whether an account has neither a balance nor holds.
    pub(crate) fn is_empty(&self, balance: u32, date: BusinessDate) -> bool {
        let slot = self.table.value(balance as usize);
        let held = slot.terms.as_ref().map_or_else(Totals::default, |terms| terms.held(date));
        slot.totals.debits == slot.totals.credits && held == Totals::default()
    }

    /// Whether anything was ever posted to a balance.
    pub(crate) fn has_postings(&self, balance: u32) -> bool {
        self.table.value(balance as usize).totals != Totals::default()
    }

    /// Adds one posting.
    #[inline]
    pub(crate) fn add(&mut self, line: &Line) {
        let slot = self.touch(line.balance);
        add(&mut slot.totals, line);
        let Totals { debits, credits } = slot.totals;
        self.weight = self.weight.rotate_left(7) ^ debits ^ credits.rotate_left(61);
    }

    /// Takes one posting back.
    pub(crate) fn subtract(&mut self, line: &Line) {
        subtract(&mut self.table.value_mut(line.balance as usize).totals, line);
    }

    /// Reserves a posting.
    pub(crate) fn hold(&mut self, line: &Line, expires_on: Option<BusinessDate>) {
        self.touch(line.balance).terms.get_or_insert_default().open_mut().held.add(line, expires_on);
    }

    /// Reserves a posting of a hold that a checkpoint has.
    pub(crate) fn load_held(&mut self, line: &Line, expires_on: Option<BusinessDate>) {
        self.terms_mut(line.balance).open_mut().held.add(line, expires_on);
    }

    /// Frees what [`Balances::hold`] has reserved.
    pub(crate) fn free(&mut self, line: &Line, expires_on: Option<BusinessDate>) {
        let terms = self.touch(line.balance).terms.get_or_insert_default();
        terms.open_mut().held.subtract(line, expires_on);
    }

    /// A balance that is about to change.
    #[inline]
    fn touch(&mut self, balance: u32) -> &mut Slot {
        self.save_for_snapshots(balance);
        let slot = self.table.value_mut(balance as usize);
        if slot.checkpoint != self.checkpoint {
            if slot.checkpoint != TAKEN {
                self.saved.push((balance, slot.totals));
            }
            slot.checkpoint = self.checkpoint;
            self.dirty.push(balance);
        }
        if let Some(unplaced) = &mut self.unplaced {
            #[expect(clippy::cast_possible_truncation, reason = "only the lowest bits are wanted")]
            let now = self.log_index as u32;
            if slot.noted != now {
                slot.noted = now;
                let capped = self.caps.capped(balance, slot, self.caps.open());
                unplaced.note(self.log_index, balance, Before::new(slot, self.dates, capped));
            }
        }
        if let Some(terms) = &mut slot.terms {
            // Readers may still be shown the date before.
            terms.expire(self.dates[1]);
        }
        slot
    }

    /// The current state, for [`Balances::take_back`].
    pub(crate) fn mark(&self) -> Mark {
        let unplaced = self.unplaced.as_ref().map_or(0, Unplaced::len);
        Mark { balances: self.table.len(), dirty: self.dirty.len(), unplaced, weight: self.weight }
    }

    /// Forgets the balances that are new since `mark`. Every other change since then must have been taken back already.
    pub(crate) fn take_back(&mut self, mark: Mark) {
        for balance in self.dirty.drain(mark.dirty..) {
            // It is as it was: in the index, or in `saved`.
            self.table.value_mut(balance as usize).checkpoint = TAKEN;
        }
        for balance in self.unplaced.iter_mut().flat_map(|unplaced| unplaced.truncate(mark.unplaced)) {
            self.table.value_mut(balance as usize).noted = 0;
        }
        for number in mark.balances..self.table.len() {
            self.order.remove(self.table.key(number));
        }
        self.table.truncate(mark.balances);
        self.weight = mark.weight;
    }

    /// A checksum over the totals that have changed since the last call. Replicas compare it.
    pub(crate) fn take_weight(&mut self) -> u128 {
        std::mem::take(&mut self.weight)
    }

    /// Loads one balance from a checkpoint; [`BalanceLog::load`] sorts them. `terms` are those of its account. False: the key is malformed.
    pub(crate) fn load(&mut self, key: &[u8], totals: Totals, terms: Option<Terms>) -> bool {
        let hash = self.hash_of_key(key);
        if split(key).is_none() || key.len() > MAX_KEY_BYTES || self.table.find(hash, key).is_some() {
            return false;
        }
        let slot = Slot { totals, terms, noted: 0, checkpoint: TAKEN };
        self.table.insert(hash, key, slot);
        true
    }

    /// Begins a checkpoint: [`Balances::take_frozen`] returns the balances that have changed since the last one, as they are now.
    fn freeze(&mut self) {
        assert!(self.frozen.is_empty() && self.saved.is_empty(), "a checkpoint was not taken to its end");
        self.checkpoint += 1;
        self.frozen = std::mem::take(&mut self.dirty);
    }

    /// Up to `count` balances of the checkpoint that has begun, by their numbers. None: it has all of them.
    pub(crate) fn take_frozen(&mut self, count: usize) -> Option<Vec<(u32, Totals)>> {
        if self.frozen.is_empty() && self.saved.is_empty() {
            return None;
        }
        let mut taken = Vec::with_capacity(count);
        taken.extend(self.saved.drain(self.saved.len().saturating_sub(count)..));
        for number in self.frozen.drain(self.frozen.len().saturating_sub(count - taken.len())..) {
            let slot = self.table.value_mut(number as usize);
            if slot.checkpoint != TAKEN && slot.checkpoint != self.checkpoint {
                (slot.checkpoint, slot.noted) = (TAKEN, 0);
                taken.push((number, slot.totals));
            }
        }
        Some(taken)
    }

    /// The changes since the last call of what is not placed, by log index. None: they are placed by now.
    pub(crate) fn take_unplaced(&mut self) -> Vec<(u64, Option<Vec<u8>>)> {
        let Some(unplaced) = &mut self.unplaced else { return Vec::new() };
        let encode = |rows: Vec<(u32, &Before)>| {
            let mut value = Vec::with_capacity(rows.len() * 64);
            for (balance, before) in rows {
                put_before(&mut value, self.table.key(balance as usize), before);
            }
            value
        };
        unplaced.take_changed().into_iter().map(|(at, rows)| (at, rows.map(encode))).collect()
    }

    /// Loads what [`Balances::take_unplaced`] has returned. False: it is malformed.
    pub(crate) fn load_unplaced(&mut self, log_index: u64, value: &[u8]) -> bool {
        let mut reader = tercet_proto::canonical::Reader::new(value);
        let mut rows = Vec::new();
        while !reader.is_empty() {
            let Some((key, before)) = read_before(&mut reader) else { return false };
            let Some(balance) = self.find_key(key) else { return false };
            rows.push((balance, before));
        }
        let Some(unplaced) = &mut self.unplaced else { return false };
        unplaced.load(log_index, rows);
        true
    }

    /// Up to `limit` rows among the next `looked_at` balances. Optionally only those of one account, or after the row `after`. They are those
    /// of the business date `date`, as of the log index `shown` if the journal keeps what is not placed.
    pub(crate) fn page(
        &self,
        account: Option<&str>,
        after: Option<(&str, &str)>,
        (limit, looked_at): (usize, usize),
        (shown, date): (u64, BusinessDate),
    ) -> BalancePage {
        let from: Vec<u8> = match (account, after) {
            (_, Some((account, currency))) => {
                [account.as_bytes(), &[SEPARATOR], currency.as_bytes()].concat()
            }
            (Some(account), None) => [account.as_bytes(), &[SEPARATOR]].concat(),
            (None, None) => Vec::new(),
        };
        // Excluding the start is right in all three cases: the cursor was already shown, and the other two are not keys.
        let balances = self
            .order
            .after(&from)
            .filter_map(|number| Some((split(self.key(number))?, number)))
            .take_while(|((name, _), _)| account.is_none_or(|account| account == *name));
        let mut page = BalancePage::default();
        let mut last = None;
        for (before, (name, number)) in balances.enumerate() {
            if page.rows.len() == limit || before == looked_at {
                page.last = last.map(|(account, currency): (&str, &str)| (account.into(), currency.into()));
                break;
            }
            page.rows.extend(self.state(number, shown, date, None).row(name.0, name.1));
            last = Some(name);
        }
        page
    }

    /// A balance as of a log index, on a date. `open` is the open session, if it has session caps.
    fn state(&self, number: u32, shown: u64, date: BusinessDate, open: Option<u32>) -> State {
        let slot = self.table.value(number as usize);
        let terms = slot.terms.as_ref();
        let floor = terms.and_then(|terms| terms.limit.floor);
        let status = terms.map(|terms| terms.status).unwrap_or_default();
        match self.unplaced.as_ref().and_then(|unplaced| unplaced.at(number, shown)) {
            Some(before) => {
                State { totals: before.totals, held: before.held(date), floor, status, capped: before.capped }
            }
            None => {
                let held = terms.map_or_else(Totals::default, |terms| terms.held(date));
                State {
                    totals: slot.totals,
                    held,
                    floor,
                    status,
                    capped: self.caps.capped(number, slot, open),
                }
            }
        }
    }

    /// How much may still be debited to a row that was listed as of the log index `shown`.
    pub(crate) fn available(&self, row: &BalanceRow, shown: u64) -> Available {
        let find = |_| self.find(&row.account, row.currency.as_bytes().try_into().ok()?);
        let state =
            row.floor.and_then(find).map(|number| self.state(number, shown, self.dates[0], self.caps.open()));
        let (status, capped) = state.map(|state| (state.status, state.capped)).unwrap_or_default();
        State { totals: row.totals, held: row.held, floor: row.floor, status, capped }.available()
    }

    /// The thousandths of a balance's debit cap that are used now. None: it has no floor below zero.
    pub(crate) fn cap_used(&self, number: u32, date: BusinessDate) -> Option<i128> {
        let cap = -i128::from(self.terms(number)?.limit.floor.filter(|floor| *floor < 0)?);
        let available = self.state(number, u64::MAX, date, self.caps.open()).available().to_pay?;
        Some(cap.saturating_sub(available).max(0).saturating_mul(1_000) / cap)
    }

    /// All balances, sorted by account, then currency, with their keys as stored.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Totals)> {
        self.order.after(&[]).map(|number| (self.key(number), self.totals(number)))
    }
}

/// The key of a balance: account, separator, currency.
struct Key {
    bytes: [u8; MAX_KEY_BYTES],
    length: usize,
}

impl Key {
    #[inline]
    fn new(account: &str, currency: [u8; CURRENCY_BYTES]) -> Self {
        let account = account.as_bytes();
        let length = account.len() + 1 + CURRENCY_BYTES;
        let mut bytes = [SEPARATOR; MAX_KEY_BYTES];
        // A decoded account has at most MAX_ACCOUNT_BYTES.
        bytes[..account.len()].copy_from_slice(account);
        bytes[account.len() + 1..length].copy_from_slice(&currency);
        Self { bytes, length }
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// The table refuses more than 2^32 items.
fn number_of(balance: usize) -> u32 {
    u32::try_from(balance).unwrap_or(u32::MAX)
}

/// Splits a key into account and currency. None if it is malformed.
pub(crate) fn split(key: &[u8]) -> Option<(&str, &str)> {
    let (account, currency) = key.split_at_checked(key.len().checked_sub(CURRENCY_BYTES)?)?;
    let (&last, account) = account.split_last()?;
    (last == SEPARATOR).then_some(())?;
    Some((std::str::from_utf8(account).ok()?, std::str::from_utf8(currency).ok()?))
}
