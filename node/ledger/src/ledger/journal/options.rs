//! What a journal has beyond its creation record, which never changes: plain names, amendments, and its last seal. All of it is level 2 or above.
//!
//! Invariants: a currency keeps its digits and its place; session caps are never turned off; a journal without any of this stores nothing.

use tercet_proto::canonical::{
    AmendmentView, BusinessDate, CanonicalError, CurrencySpec, Hash, JournalSettings, Reader,
};
use tercet_proto::limits::MAX_CURRENCIES;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;

use super::timeouts::Timeouts;
use crate::ledger::command::adoption_batch::Adoption;
use crate::ledger::storage::store::{self, LedgerError};

const PLAIN_NAMES: u8 = 1;
const LEVEL_TWO_ENTRIES: u8 = 2;
const CORRECTIONS: u8 = 4;
const NET_REQUESTS: u8 = 8;
const CLAUSES: u8 = 16;
const RULES: u8 = 32;
const TIMEOUTS: u8 = 64;
const PAYMENT_RULES: u8 = 128;
/// The flags' byte is full. This bit in the seq of the payment rules says that the amendment of a production journal follows in the same form.
/// In the seq of that one, it says the same of the amendments for every rule and for class `geo` (0: none).
const MORE_RULES: u64 = 1 << 63;

/// The amendment that has turned a rule on.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Since {
    pub(crate) seq: u64,
    pub(crate) log_index: u64,
}

impl Since {
    /// The amendment's seq as of a log index. 0: there was none.
    pub(crate) fn seq_at(since: Option<Self>, log_index: u64) -> u64 {
        since.filter(|since| since.log_index <= log_index).map_or(0, |since| since.seq)
    }
}

/// A journal's settings beyond its creation record.
pub(crate) struct Options {
    /// Whether the journal refuses every name that is not plain.
    pub(crate) plain_names: bool,
    /// Whether it has a SETTLEMENT, DAY_SEAL or AMENDMENT entry.
    pub(crate) has_level_two_entries: bool,
    /// Whether a settlement of it was retracted or corrected.
    pub(crate) has_corrections: bool,
    /// Whether the log has a request to it with net limits, booked or not.
    pub(crate) has_net_requests: bool,
    /// The same for a request with clauses.
    pub(crate) has_clauses: bool,
    pub(crate) unique_references: Option<Since>,
    pub(crate) settle_by_account: Option<Since>,
    /// The amendment from which on unique references follow [`crate::payment`].
    pub(crate) payment_rules: Option<Since>,
    pub(crate) production: Option<Since>,
    /// The amendment that has given it every rule. It includes `production`.
    pub(crate) all_rules: Option<Since>,
    /// The amendment that has raised its class. It needs `all_rules`.
    pub(crate) geo: Option<Since>,
    /// How far the journal's conversion has got. The index has a row of its own for it.
    pub(crate) adoption: Option<Adoption>,
    pub(crate) timeouts: Timeouts,
    /// All its currencies. Those that were added are at the end.
    pub(crate) currencies: Vec<CurrencySpec>,
    /// The log index at which each of those was added.
    added_at: Vec<u64>,
    /// The first session with session caps, and the log index of the amendment.
    caps: Option<(u32, u64)>,
    pub(crate) last_seal: Option<(BusinessDate, Hash)>,
}

impl Options {
    pub(crate) fn new(settings: &JournalSettings) -> Self {
        Self {
            plain_names: false,
            has_level_two_entries: false,
            has_corrections: false,
            has_net_requests: false,
            has_clauses: false,
            unique_references: None,
            settle_by_account: None,
            payment_rules: None,
            production: None,
            all_rules: None,
            geo: None,
            adoption: None,
            timeouts: Timeouts::default(),
            currencies: settings.currencies.clone(),
            added_at: Vec::new(),
            caps: None,
            last_seal: None,
        }
    }

    /// The seq of the conversion, if writers could use every account before it. Otherwise 0.
    pub(crate) fn open_accounts_until(&self) -> u64 {
        let both = self.all_rules.zip(self.production);
        both.filter(|(all, production)| all.seq == production.seq && all.seq > 1)
            .map_or(0, |(all, _)| all.seq)
    }

    const fn has_rules(&self) -> bool {
        self.unique_references.is_some() || self.settle_by_account.is_some()
    }

    /// The level that has introduced the newest thing that the journal uses.
    pub(crate) const fn needed_level(&self) -> u16 {
        if self.all_rules.is_some() || self.adoption.is_some() {
            crate::conversion::LEVEL
        } else if self.timeouts.own_from.is_some() || self.payment_rules.is_some() {
            5
        } else if self.has_clauses || self.has_rules() || self.timeouts.is_used() {
            4
        } else if self.has_corrections || self.has_net_requests {
            3
        } else if self.has_level_two_entries || self.plain_names {
            2
        } else {
            1
        }
    }

    /// The currencies as of a log index.
    pub(crate) fn currencies_at(&self, log_index: u64) -> &[CurrencySpec] {
        let later = self.added_at.iter().filter(|added| **added > log_index).count();
        &self.currencies[..self.currencies.len() - later]
    }

    /// The first session with session caps, as of a log index. 0: none.
    pub(crate) fn caps_from_at(&self, log_index: u64) -> u32 {
        self.caps.filter(|(_, amended)| *amended <= log_index).map_or(0, |(from, _)| from)
    }

    /// What is new in an amendment: currencies, and the first session with caps. `first_free` is the first session without postings.
    pub(crate) fn judge(
        &self,
        amendment: &AmendmentView<'_>,
        first_free: Option<u32>,
    ) -> Result<(Vec<CurrencySpec>, Option<u32>), Refusal> {
        if amendment.session_caps && first_free.is_none() {
            let reason = Reason::SessionsUnused;
            return Err(Refusal::new(reason, "amendment.session_caps", reason.describe()));
        }
        if amendment.settle_by_account && !amendment.session_caps && self.caps.is_none() {
            let why = "the ledger knows the nets of accounts only under session caps: turn those on, too";
            return Err(Refusal::new(Reason::SessionsUnused, "amendment.settle_by_account", why));
        }
        let mut new = Vec::new();
        for (at, currency) in amendment.currencies().enumerate() {
            let why = match self.currencies.iter().find(|known| known.code == currency.code) {
                Some(known) if known.digits == currency.digits => continue,
                Some(known) => format!("{} has {} digits in this journal", known.code_text(), known.digits),
                None if self.currencies.len() + new.len() >= MAX_CURRENCIES => {
                    format!("a journal has at most {MAX_CURRENCIES} currencies")
                }
                None => {
                    new.push(currency);
                    continue;
                }
            };
            return Err(Refusal::new(
                Reason::CurrencyConflict,
                format!("amendment.add_currencies[{at}]"),
                why,
            ));
        }
        Ok((new, first_free.filter(|_| amendment.session_caps && self.caps.is_none())))
    }

    /// Carries out what [`Options::judge`] has allowed.
    pub(crate) fn amend(&mut self, currencies: &[CurrencySpec], caps_from: Option<u32>, log_index: u64) {
        self.currencies.extend(currencies);
        self.added_at.extend(currencies.iter().map(|_| log_index));
        self.caps = self.caps.or(caps_from.map(|from| (from, log_index)));
    }

    /// Flags u8 (1 plain names, 2 entries of level 2, 4 corrections, 8 net limits, 16 clauses, 32 rules, 64 time-outs, 128 payment
    /// rules). With 64: [`Timeouts::encode`]. With 32: seq u64 and log index u64 of the amendments for unique references and for settlement by
    /// account (0: none). With 128: the same for the payment rules; see [`MORE_RULES`].
    /// With 2: first session with caps u32 (0: none), log index u64; last
    /// sealed date u32 (0: none), hash 32; for each added currency: code 3, digits u8, log index u64. None: there is nothing to store.
    pub(crate) fn encode(&self) -> Option<Vec<u8>> {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let flags = flag(self.plain_names, PLAIN_NAMES)
            | flag(self.has_level_two_entries, LEVEL_TWO_ENTRIES)
            | flag(self.has_corrections, CORRECTIONS)
            | flag(self.has_net_requests, NET_REQUESTS)
            | flag(self.has_clauses, CLAUSES)
            | flag(self.has_rules(), RULES)
            | flag(self.timeouts.is_used(), TIMEOUTS)
            | flag(self.payment_rules.is_some(), PAYMENT_RULES);
        let mut value = (flags != 0).then(|| vec![flags])?;
        if self.timeouts.is_used() {
            self.timeouts.encode(&mut value);
        }
        if self.has_rules() {
            for Since { seq, log_index } in
                [self.unique_references, self.settle_by_account].map(Option::unwrap_or_default)
            {
                value.extend([seq, log_index].map(u64::to_le_bytes).as_flattened());
            }
        }
        if let Some(Since { seq, log_index }) = self.payment_rules {
            let later = self.production.map_or(0, |_| MORE_RULES);
            value.extend([seq | later, log_index].map(u64::to_le_bytes).as_flattened());
        }
        if let Some(Since { seq, log_index }) = self.production {
            let later = self.all_rules.map_or(0, |_| MORE_RULES);
            value.extend([seq | later, log_index].map(u64::to_le_bytes).as_flattened());
        }
        if let Some(all_rules) = self.all_rules {
            for Since { seq, log_index } in [all_rules, self.geo.unwrap_or_default()] {
                value.extend([seq, log_index].map(u64::to_le_bytes).as_flattened());
            }
        }
        if self.has_level_two_entries {
            let (from, amended) = self.caps.unwrap_or_default();
            value.extend(from.to_le_bytes());
            value.extend(amended.to_le_bytes());
            let (date, hash) = self.last_seal.map(|(date, hash)| (date.number(), hash)).unwrap_or_default();
            value.extend(date.to_le_bytes());
            value.extend(hash);
            let added = &self.currencies[self.currencies.len() - self.added_at.len()..];
            for (currency, log_index) in added.iter().zip(&self.added_at) {
                value.extend(currency.code);
                value.push(currency.digits);
                value.extend(log_index.to_le_bytes());
            }
        }
        Some(value)
    }

    /// Adds what [`Options::encode`] has written to the options of a new journal.
    pub(crate) fn load(&mut self, value: &[u8]) -> Result<(), LedgerError> {
        store::read_all(value, "options", |reader: &mut Reader<'_>| {
            let flags = reader.u8("")?;
            self.plain_names = flags & PLAIN_NAMES != 0;
            self.has_level_two_entries = flags & LEVEL_TWO_ENTRIES != 0;
            self.has_corrections = flags & CORRECTIONS != 0;
            self.has_net_requests = flags & NET_REQUESTS != 0;
            self.has_clauses = flags & CLAUSES != 0;
            if flags & TIMEOUTS != 0 {
                self.timeouts = Timeouts::read(reader)?;
            }
            if flags & RULES != 0 {
                for rule in [&mut self.unique_references, &mut self.settle_by_account] {
                    *rule = Some(Since { seq: reader.u64("")?, log_index: reader.u64("")? })
                        .filter(|since| since.seq > 0);
                }
            }
            if flags & PAYMENT_RULES != 0 {
                let seq = reader.u64("")?;
                self.payment_rules = Some(Since { seq: seq & !MORE_RULES, log_index: reader.u64("")? });
                if seq & MORE_RULES != 0 {
                    let seq = reader.u64("")?;
                    self.production = Some(Since { seq: seq & !MORE_RULES, log_index: reader.u64("")? });
                    if seq & MORE_RULES != 0 {
                        for rule in [&mut self.all_rules, &mut self.geo] {
                            *rule = Some(Since { seq: reader.u64("")?, log_index: reader.u64("")? })
                                .filter(|since| since.seq > 0);
                        }
                    }
                }
            }
            if self.has_level_two_entries {
                self.caps = Some((reader.u32("")?, reader.u64("")?)).filter(|(from, _)| *from > 0);
                self.last_seal = match (reader.u32("")?, reader.array("")?) {
                    (0, _) => None,
                    (date, hash) => Some((BusinessDate::from_number(date)?, hash)),
                };
                while !reader.is_empty() && self.currencies.len() < MAX_CURRENCIES {
                    self.currencies.push(CurrencySpec { code: reader.array("")?, digits: reader.u8("")? });
                    self.added_at.push(reader.u64("")?);
                }
            }
            if flags != 0 { Ok(()) } else { Err(CanonicalError::Invalid { what: "options" }) }
        })
    }
}
