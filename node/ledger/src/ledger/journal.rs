//! One journal's state.
//!
//! Invariants: `head.seq` is the number of the journal's entries; `head.chain_hash` commits to the creation record and all entries,
//! in order.
//!
//! | file | purpose |
//! |---|---|
//! | `accounts`, `balances` | declared accounts; sums, limits and caps |
//! | `holds`, `fates`, `timeouts` | open holds, how others have ended, and the time-outs that are set |
//! | `reversals` | how much of an entry is reversed or returned |
//! | `days`, `session_cache`, `seals` | the business date and its sessions; stored sessions that were read lately; the seals of dates |
//! | `settlements` | how far closed sessions are settled, and what may settle them |
//! | `keys`, `marks` | find an entry by its idempotency key, and by its sequence number |
//! | `claim_shortcuts` | skips the attempts of a payment that have ended unpaid |
//! | `options` | amendments, and the last seal |
//! | `unplaced` | what balances were before entries that are not placed yet |

pub(super) mod accounts;
pub(super) mod balances;
pub(super) mod claim_shortcuts;
pub(super) mod days;
pub(super) mod fates;
pub(super) mod holds;
pub(super) mod keys;
pub(super) mod marks;
pub(super) mod options;
pub(super) mod reversals;
pub(super) mod seals;
pub(super) mod session_cache;
pub(super) mod settlements;
pub(super) mod timeouts;
pub(super) mod unplaced;

use std::sync::Arc;

use bytes::Bytes;
use tercet_proto::canonical::{
    BusinessDate, CreationRecord, CurrencySpec, Hash, JournalRules, JournalSettings, sha256,
};
use tercet_proto::limits::{FEW_ACCOUNTS, MAX_ACCOUNT_BYTES, MAX_ACCOUNTS};
use tercet_proto::v1;
use tercet_proto::v1::posting::Side;

use self::accounts::{Account, Accounts};
use self::balances::{
    Available, AvailablePage, BalanceLog, BalancePage, BalanceRow, BalanceSnapshot, Balances, Line,
    SinceCutoff, SnapshotPage,
};
use self::claim_shortcuts::ClaimShortcuts;
use self::days::{Days, Names};
use self::fates::Fate;
use self::holds::Holds;
use self::keys::Keys;
use self::marks::{MarkReader, Marks};
use self::options::{Options, Since};
use self::reversals::Undone;
use self::seals::Seal;
use self::settlements::Stages;
use super::storage::facts::Fact;
use super::storage::hold_rows::HoldRows;
use super::storage::kept::{Kept, Stored};
use super::storage::store::{self, LedgerError, TAG_REVERSAL, VALUE_VERSION};
use crate::placement::{Class, JournalClass};
use crate::records::ReservedAccounts;

/// How many journals a reader of all may look at in one go. Applying entries waits meanwhile.
pub const JOURNALS_AT_ONCE: usize = 32;

/// The newest entry of a journal. Sequence number 0 is the creation record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// Sequence number of the newest entry.
    pub seq: u64,
    /// Its chain hash.
    pub chain_hash: Hash,
}

/// A journal of this group.
pub struct Journal {
    pub(crate) id: u32,
    pub(crate) name: Arc<str>,
    pub(crate) creation: CreationRecord,
    pub(crate) record: Bytes,
    pub(crate) options: Options,
    pub(crate) created_index: u64,
    /// The log index of its newest entry, or of its creation.
    pub(crate) changed_index: u64,
    pub(crate) head: Head,
    pub(crate) days: Days,
    pub(crate) accounts: Accounts,
    pub(crate) balances: Balances,
    pub(crate) holds: Holds,
    pub(crate) hold_rows: HoldRows,
    pub(crate) balance_log: BalanceLog,
    /// None: it has no sessions, it has had no cut-off, or its checkpoint did not have the sums.
    pub(crate) since_cutoff: Option<SinceCutoff>,
    /// The newest session as of the last checkpoint. No later one has a row in the index.
    pub(crate) stored_session: u32,
    /// What has been undone of entries, by their sequence numbers.
    pub(crate) reversals: Kept<Undone>,
    /// How far sessions are settled, by their numbers.
    pub(crate) settlements: Kept<Stages>,
    /// The seals, by the numbers of their dates.
    pub(crate) seals: Kept<Seal>,
    /// How holds have ended, by their sequence numbers. Applying never reads them.
    pub(crate) fates: Kept<Fate>,
    /// The generations of claims whose holds have ended unpaid, for good.
    pub(crate) ended_claims: ClaimShortcuts,
    pub(crate) marks: Marks,
    /// As many accounts as it may have while the present append is applied: the others of the group share the limit.
    pub(crate) accounts_max: usize,
    /// Whether it has changed since the last checkpoint began.
    pub(crate) dirty: bool,
}

impl Journal {
    pub(crate) fn create(id: u32, creation: CreationRecord, created_index: u64) -> Self {
        let record = creation.to_bytes();
        let settings = &creation.settings;
        let rolls_late = settings.rules.has_sessions.then_some(settings.rules.rolls_late);
        let is_geo = Class::from(settings.class) == Class::Geo;
        Self {
            id,
            name: creation.settings.name.as_str().into(),
            days: Days::new(settings.business_date, rolls_late, settings.currencies.len()),
            accounts: Accounts::default(),
            balances: Balances::new(is_geo, settings.business_date),
            holds: Holds::default(),
            hold_rows: HoldRows::default(),
            balance_log: BalanceLog::default(),
            since_cutoff: None,
            stored_session: 0,
            reversals: Kept::default(),
            settlements: Kept::default(),
            seals: Kept::default(),
            fates: Kept::default(),
            options: Options::new(settings),
            head: Head { seq: 0, chain_hash: sha256(&record) },
            record: record.into(),
            creation,
            created_index,
            changed_index: created_index,
            ended_claims: ClaimShortcuts::default(),
            marks: Marks::default(),
            accounts_max: 0,
            dirty: true,
        }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// The settings that it was created with.
    #[must_use]
    pub fn settings(&self) -> &JournalSettings {
        &self.creation.settings
    }

    /// Its currencies: those that it was created with, then those that were added.
    #[must_use]
    pub fn currencies(&self) -> &[CurrencySpec] {
        &self.options.currencies
    }

    /// The earliest business date that is not frozen.
    #[must_use]
    pub fn first_open_date(&self) -> BusinessDate {
        self.days.late_date().unwrap_or(self.days.date())
    }

    /// The newest date that is sealed.
    #[must_use]
    pub fn last_sealed(&self) -> Option<BusinessDate> {
        self.options.last_seal.map(|(date, _)| date)
    }

    /// Its default class. Readers see its entries once they are placed as this class demands.
    #[must_use]
    pub fn class(&self) -> Class {
        self.classes().current()
    }

    /// The class of its entries, by their places in the log.
    #[must_use]
    pub fn classes(&self) -> JournalClass {
        let from_creation = (Class::from(self.creation.settings.class) == Class::Geo).then_some(0);
        JournalClass { geo_after: from_creation.or(self.options.geo.map(|since| since.log_index)) }
    }

    /// Its creation record.
    #[must_use]
    pub fn creation(&self) -> &CreationRecord {
        &self.creation
    }

    /// The creation record's bytes; their SHA-256 is chain_hash(0).
    #[must_use]
    pub fn creation_bytes(&self) -> &Bytes {
        &self.record
    }

    /// chain_hash(0).
    #[must_use]
    pub fn creation_hash(&self) -> Hash {
        sha256(&self.record)
    }

    /// The log index of the proposal that created it. The journal may be shown once this index is placed.
    #[must_use]
    pub const fn created_index(&self) -> u64 {
        self.created_index
    }

    /// The current business date.
    #[must_use]
    pub const fn business_date(&self) -> BusinessDate {
        self.days.date()
    }

    /// The newest applied entry. The newest entry that may be shown is `Ledger::head_at` the watermark.
    #[must_use]
    pub const fn head(&self) -> Head {
        self.head
    }

    /// Up to `limit` balances as of the log index `shown`, sorted by account, then currency. Optionally only those of `account`, or after the
    /// row `after` (account, currency). Only a journal of class `geo` can show earlier ones than the newest, back to the ledger's watermark.
    #[must_use]
    pub fn balances(
        &self,
        account: Option<&str>,
        after: Option<(&str, &str)>,
        limit: usize,
        shown: u64,
    ) -> Vec<BalanceRow> {
        self.balance_page(account, after, (limit, usize::MAX), shown).rows
    }

    /// Like [`Journal::balances`], but looks at no more than `looked_at` balances to find up to `limit` that are not empty.
    #[must_use]
    pub fn balance_page(
        &self,
        account: Option<&str>,
        after: Option<(&str, &str)>,
        (limit, looked_at): (usize, usize),
        shown: u64,
    ) -> BalancePage {
        self.balances.page(account, after, (limit, looked_at), (shown, self.days.date_at(shown)))
    }

    /// How much may still be debited to a row that was listed as of the log index `shown`. None: no floor limits it.
    #[must_use]
    pub fn available(&self, row: &BalanceRow, shown: u64) -> Option<i128> {
        self.all_available(row, shown).to_pay
    }

    /// Like [`Journal::available`], and how much a new hold may debit.
    #[must_use]
    pub fn all_available(&self, row: &BalanceRow, shown: u64) -> Available {
        self.balances.available(row, shown)
    }

    /// Begins a listing of all balances as of the log index `shown`, as in [`Journal::balances`]. None: there are as many as there may be.
    #[must_use]
    pub fn balance_snapshot(&self, shown: u64) -> Option<BalanceSnapshot> {
        self.balances.snapshot(shown, self.days.date_at(shown))
    }

    /// The rows among the next `looked_at` balances of a snapshot. None: it was given up, because snapshots took too much memory.
    #[must_use]
    pub fn snapshot_page(&self, snapshot: &BalanceSnapshot, looked_at: usize) -> Option<SnapshotPage> {
        let AvailablePage { rows, is_last } = self.available_page(snapshot, looked_at)?;
        let rows = rows.into_iter().map(|(row, available)| (row, available.to_pay)).collect();
        Some(SnapshotPage { rows, is_last })
    }

    /// Like [`Journal::snapshot_page`], and how much a new hold may debit.
    #[must_use]
    pub fn available_page(&self, snapshot: &BalanceSnapshot, looked_at: usize) -> Option<AvailablePage> {
        self.balances.snapshot_page(snapshot, looked_at)
    }

    /// The participant whose position an account's postings count for. Empty: nobody.
    #[must_use]
    pub fn position_holder(&self, account: &str) -> &str {
        let account =
            self.account(account).filter(|account| account.role() == v1::account_rule::Role::Position);
        account.filter(|_| self.days.has_sessions()).map_or("", |account| self.participant_of(account))
    }

    /// A declared account.
    #[must_use]
    pub fn account(&self, name: &str) -> Option<&Account> {
        self.accounts.get(name)
    }

    /// Whether it has the rule of unique references.
    #[must_use]
    pub const fn has_unique_references(&self) -> bool {
        self.options.unique_references.is_some()
    }

    /// The seqs of the amendments for unique references and for the payment rules, if it has both.
    #[must_use]
    pub fn payment_rules(&self) -> Option<[u64; 2]> {
        Some([self.options.unique_references?.seq, self.options.payment_rules?.seq])
    }

    /// Whether an amendment has ever set or permitted a time-out for its holds.
    #[must_use]
    pub fn has_hold_timeouts(&self) -> bool {
        self.options.timeouts.periods().next().is_some() || self.options.timeouts.own_from.is_some()
    }

    /// The accounts to which only clearing operators may post.
    #[must_use]
    pub fn reserved_accounts(&self) -> Arc<ReservedAccounts> {
        self.accounts.reserved().clone()
    }

    /// Whether an account is declared, or has a balance.
    #[must_use]
    pub fn has_account(&self, name: &str) -> bool {
        let has_balance = |currency: &CurrencySpec| self.balances.find(name, currency.code).is_some();
        // A plain form may be longer than its name.
        name.len() <= MAX_ACCOUNT_BYTES
            && (self.currencies().iter().any(has_balance) || self.account(name).is_some())
    }

    /// Whose an account is. Empty: nobody's.
    #[must_use]
    pub fn participant_of(&self, account: &Account) -> &str {
        self.accounts.participant_of(account)
    }

    /// The declared accounts after the name `after`, sorted by name.
    pub fn accounts_after(&self, after: Option<&str>) -> impl Iterator<Item = (&str, &Account)> {
        self.accounts.after(after)
    }

    /// The rule of a declared account, with everything that its entries have said.
    #[must_use]
    pub fn rule_of(&self, name: &str, account: &Account) -> v1::AccountRule {
        self.accounts.to_proto(name, account)
    }

    /// Determines how many accounts it may have while the other journals of its group have `others`.
    pub(crate) fn limit_accounts(&mut self, others: usize) {
        let shared = (MAX_ACCOUNTS / 5 * 4).saturating_sub(others);
        let kept = MAX_ACCOUNTS.saturating_sub(others).min(FEW_ACCOUNTS);
        // Never fewer than it has: what uses known accounts is booked.
        self.accounts_max = shared.max(kept).max(self.account_count());
    }

    /// How many accounts it has, as [`MAX_ACCOUNTS`](tercet_proto::limits::MAX_ACCOUNTS) counts them.
    pub(crate) fn account_count(&self) -> usize {
        self.balances.len() + self.accounts.len()
    }

    /// The sequence numbers after `after` of the open holds.
    pub fn holds_after(&self, after: u64) -> impl Iterator<Item = u64> {
        let date = self.days.date();
        self.holds.after(after).filter(move |(_, hold)| !hold.is_expired(date)).map(|(seq, _)| seq)
    }

    /// Whether any of these entries is a hold that was neither posted in full nor voided. An expired one may count, too.
    #[must_use]
    pub fn has_holds_among(&self, seqs: std::ops::RangeInclusive<u64>) -> bool {
        self.holds.after(seqs.start().saturating_sub(1)).next().is_some_and(|(seq, _)| seqs.contains(&seq))
    }

    /// Tells of a hold, by its sequence number, whether anything is left of it on an account.
    pub fn holds_on(&self, account: &str) -> impl Fn(u64) -> bool {
        let currencies = self.currencies().iter();
        let balances: Vec<u32> =
            currencies.filter_map(|currency| self.balances.find(account, currency.code)).collect();
        let is_on = move |line: &Line| line.amount > 0 && balances.contains(&line.balance);
        move |seq| self.holds.get(seq).is_some_and(|hold| hold.lines.iter().any(&is_on))
    }

    /// What is left of a hold.
    #[must_use]
    pub fn hold(&self, seq: u64) -> Option<v1::Hold> {
        let hold = self.holds.get(seq)?;
        let posting = |line: &Line| {
            let (account, currency) = self.balances.name(line.balance);
            v1::Posting {
                account: account.to_owned(),
                side: if line.is_debit { Side::Debit } else { Side::Credit }.into(),
                amount: i64::try_from(line.amount).unwrap_or(i64::MAX),
                currency: currency.to_owned(),
            }
        };
        Some(v1::Hold {
            seq,
            key: hold.key.as_ref().to_owned(),
            expires_on: hold.expires_on.map(|date| date.to_string()).unwrap_or_default(),
            postings: hold.lines.iter().filter(|line| line.amount > 0).map(posting).collect(),
            ..v1::Hold::default()
        })
    }

    /// What has been undone of an entry.
    pub(crate) fn undone(&self, seq: u64, keys: &Keys) -> Result<Option<Undone>, LedgerError> {
        self.kept(&self.reversals, TAG_REVERSAL, seq, keys)
    }

    /// The value of a number in one of its parts, which is stored under `tag`.
    pub(crate) fn kept<V: Stored>(
        &self,
        part: &Kept<V>,
        tag: u8,
        number: u64,
        keys: &Keys,
    ) -> Result<Option<V>, LedgerError> {
        part.get(number, || keys.fact(Fact { tag, journal: self.id, number }))
    }

    /// Reads where its entries are.
    pub(crate) fn mark_reader<'a>(&'a self, keys: &'a Keys) -> MarkReader<'a> {
        MarkReader { marks: &self.marks, keys, journal: self.id, head_seq: self.head.seq }
    }

    /// A key of this journal in the index.
    pub(crate) fn key(&self, tag: u8, rest: &[u8]) -> Vec<u8> {
        store::journal_key(self.creation.group, tag, self.id, rest)
    }

    /// Tells the balances which sessions have session caps, and which one is open.
    pub(crate) fn renew_caps(&mut self) {
        let open = self.days.open_booking().session;
        self.balances.set_caps(self.options.caps_from_at(u64::MAX), open);
    }

    /// The names behind the numbers in positions.
    pub(crate) fn names(&self) -> Names {
        let participants = self.accounts.participants().to_vec();
        let currencies = self.currencies().iter().map(|currency| currency.code).collect();
        Names { participants, currencies }
    }

    /// Converts it into a message that shows it as of the log index `shown`, with the head that it had there.
    #[must_use]
    pub fn to_proto(&self, head: Head, shown: u64) -> v1::Journal {
        let settings = &self.creation.settings;
        let [all_rules_from, geo_from] =
            [self.options.all_rules, self.options.geo].map(|it| Since::seq_at(it, shown));
        let mut journal = v1::Journal {
            name: settings.name.clone(),
            currencies: self.options.currencies_at(shown).iter().map(CurrencySpec::to_proto).collect(),
            session_caps_from: self.options.caps_from_at(shown),
            default_class: if geo_from > 0 { v1::DurabilityClass::Geo } else { settings.class }.into(),
            all_rules_from,
            geo_from,
            open_accounts_until: self.options.open_accounts_until().min(all_rules_from),
            business_date: self.days.date_at(shown).to_string(),
            hash_algorithm: self.creation.algorithm.into(),
            head: Some(v1::Head { seq: head.seq, chain_hash: Bytes::copy_from_slice(&head.chain_hash) }),
            group: self.creation.group,
            created_at_us: self.creation.created_at_us,
            creation_record: self.record.clone(),
            plain_names: self.options.plain_names,
            unique_references_from: Since::seq_at(self.options.unique_references, shown),
            payment_rules_from: Since::seq_at(self.options.payment_rules, shown),
            settle_by_account_from: Since::seq_at(self.options.settle_by_account, shown),
            production: Since::seq_at(self.options.production, shown) > 0,
            production_from: Since::seq_at(self.options.production, shown),
            hold_timeout_seconds: self.options.timeouts.seconds_at(shown),
            hold_timeout_from: self.options.timeouts.first_seq_at(shown),
            own_hold_timeouts_from: self
                .options
                .timeouts
                .own_from
                .filter(|[_, log_index]| *log_index <= shown)
                .map_or(0, |[seq, _]| seq),
            ..v1::Journal::default()
        };
        let declared_accounts = settings.rules.declared_accounts || all_rules_from > 0;
        JournalRules { declared_accounts, ..settings.rules }.to_proto(&mut journal);
        journal
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = Vec::with_capacity(64 + self.record.len());
        value.push(VALUE_VERSION);
        value.extend_from_slice(&self.created_index.to_le_bytes());
        value.extend_from_slice(&self.changed_index.to_le_bytes());
        value.extend_from_slice(&self.head.seq.to_le_bytes());
        value.extend_from_slice(&self.head.chain_hash);
        value.extend_from_slice(&self.days.date().number().to_le_bytes());
        let (cut, ended) = self.days.last_cut().map_or((0, 0), |(cut, ended)| (cut, ended.number()));
        value.extend_from_slice(&cut.to_le_bytes());
        value.extend_from_slice(&ended.to_le_bytes());
        let (open, late) = self.days.open_numbers().unwrap_or_default();
        value.extend_from_slice(&open.to_le_bytes());
        value.extend_from_slice(&late.unwrap_or_default().to_le_bytes());
        value.extend_from_slice(&self.days.newest_number().to_le_bytes());
        value.extend_from_slice(&self.record);
        value
    }

    /// Reads a journal's own record. Also returns the numbers of its open session, its late session (0: none) and its newest one: sessions have
    /// records of their own.
    pub(crate) fn decode(id: u32, value: &[u8]) -> Result<(Self, [u32; 3]), LedgerError> {
        store::read_versioned(value, "journal", |reader| {
            let (created_index, changed_index) = (reader.u64("journal")?, reader.u64("journal")?);
            let head = Head { seq: reader.u64("journal")?, chain_hash: reader.array("journal")? };
            let business_date = BusinessDate::from_number(reader.u32("journal")?)?;
            let last_cut = match (reader.u64("journal")?, reader.u32("journal")?) {
                (_, 0) => None,
                (cut, ended) => Some((cut, BusinessDate::from_number(ended)?)),
            };
            let sessions = [reader.u32("journal")?, reader.u32("journal")?, reader.u32("journal")?];
            let record = reader.bytes(reader.rest().len(), "journal")?;
            let mut journal = Self::create(id, CreationRecord::parse(record)?, created_index);
            (journal.changed_index, journal.head, journal.dirty) = (changed_index, head, false);
            journal.days.set_date(business_date, last_cut);
            Ok((journal, sessions))
        })
    }
}
