//! The accounts of one journal that ACCOUNT entries have declared: whose they are, their status and their limits.
//!
//! Invariants: an account's side, role and participant never change; no account is ever removed; participants are numbered from 1 in an order
//! that nothing depends on.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use tercet_proto::canonical::{AccountLimit, AccountRuleView, CurrencySpec, Reader, Refused};
use tercet_proto::limits::MAX_PARTICIPANTS;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::posting::Side;

use super::balances::Terms;
use super::store::{self, LedgerError};
use crate::payment::Purpose;
use crate::records::{self, Aliases, FeeAccounts, ReservedAccounts};

/// A declared account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    normal_side: Side,
    role: Role,
    status: Status,
    participant: u32,
    /// By currency.
    limits: Vec<AccountLimit>,
    /// Sequence number of the entry that has declared it.
    pub declared_seq: u64,
    /// Sequence number of the entry that has changed it last.
    pub changed_seq: u64,
}

impl Account {
    /// What restricts its balance in a currency.
    pub(super) fn terms(&self, currency: [u8; 3], default_floor: Option<i64>) -> Terms {
        let mut terms = Terms::default();
        self.renew(&mut terms, currency, default_floor);
        terms
    }

    fn limit(&self, currency: [u8; 3]) -> AccountLimit {
        self.limits.iter().find(|limit| limit.currency == currency).copied().unwrap_or_default()
    }

    /// Whether a bank could pay from it without limit, unless the journal has a default floor.
    pub(super) fn lacks_floor(&self, currency: [u8; 3]) -> bool {
        self.role == Role::Position && !self.is_closed() && self.limit(currency).floor.is_none()
    }

    /// Changes what restricts its balance in a currency, but not what is held there.
    pub(super) fn renew(&self, terms: &mut Terms, currency: [u8; 3], default_floor: Option<i64>) {
        terms.status = self.status;
        terms.limit = self.limit(currency);
        if self.lacks_floor(currency) {
            terms.limit.floor = default_floor;
        }
        terms.participant = if self.role == Role::Position { self.participant } else { 0 };
    }

    pub(super) const fn role(&self) -> Role {
        self.role
    }

    /// Whether it is closed.
    pub(super) fn is_closed(&self) -> bool {
        self.status == Status::Closed
    }
}

/// The declared accounts of a journal.
pub(super) struct Accounts {
    by_name: BTreeMap<Box<str>, Account>,
    /// The floor of a POSITION account that has none of its own.
    pub(super) default_floor: Option<i64>,
    /// Their names by number. Number 0 is nobody.
    participants: Vec<Arc<str>>,
    numbers: BTreeMap<Arc<str>, u32>,
    /// Those that have changed since the last checkpoint began.
    changed: BTreeSet<Box<str>>,
    /// Those that the present checkpoint still has to take, and index values of those that have changed before it came to them.
    frozen: BTreeSet<Box<str>>,
    saved: Vec<Value>,
    /// What the accounts with special names declare. They are computed when they are needed, and never stored.
    reserved: OnceLock<Arc<ReservedAccounts>>,
    aliases: OnceLock<Aliases>,
    fees: OnceLock<FeeAccounts>,
    /// By participant: those of its aliases that were participants themselves.
    former_names: OnceLock<HashMap<String, Vec<String>>>,
}

/// The beginnings of the names that [`Accounts::reserved`] depends on.
const RESERVING: [&str; 5] =
    [records::CLAIM, records::SHARE, records::DRAWN, records::CASH, records::RESERVED];

/// An account's name and its index value.
type Value = (Box<str>, Vec<u8>);

impl Default for Accounts {
    fn default() -> Self {
        Self {
            by_name: BTreeMap::new(),
            default_floor: None,
            participants: vec!["".into()],
            numbers: BTreeMap::new(),
            changed: BTreeSet::new(),
            frozen: BTreeSet::new(),
            saved: Vec::new(),
            reserved: OnceLock::new(),
            aliases: OnceLock::new(),
            fees: OnceLock::new(),
            former_names: OnceLock::new(),
        }
    }
}

impl Accounts {
    /// How many accounts are declared.
    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// A declared account.
    pub(super) fn get(&self, name: &str) -> Option<&Account> {
        self.by_name.get(name)
    }

    /// The name of a participant. Empty: nobody.
    pub(super) fn participant(&self, number: u32) -> &Arc<str> {
        &self.participants[number as usize]
    }

    /// Whose an account is.
    pub(super) fn participant_of(&self, account: &Account) -> &str {
        self.participant(account.participant)
    }

    /// Whether an account has this participant.
    pub(super) fn has_participant(&self, name: &str) -> bool {
        self.numbers.contains_key(name)
    }

    /// The names of all participants by number.
    pub(super) fn participants(&self) -> &[Arc<str>] {
        &self.participants
    }

    /// Nobody, and then the participants from a name on, sorted and with their numbers.
    pub(super) fn participants_from(&self, first: &str) -> impl Iterator<Item = (&Arc<str>, u32)> {
        let named = self.numbers.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        std::iter::once((self.participant(0), 0)).chain(named.map(|(name, number)| (name, *number)))
    }

    /// How many participants there are, nobody included.
    pub(super) fn participant_count(&self) -> usize {
        self.participants.len()
    }

    /// Forgets the participants that are new since there were `count`. Their accounts must have been taken back already.
    pub(super) fn forget_participants(&mut self, count: usize) {
        for name in self.participants.drain(count..) {
            self.numbers.remove(&name);
        }
    }

    /// The account as it is after an ACCOUNT entry with number `seq`. `is_counted`: earlier postings to it count for nobody's position.
    pub(super) fn declare(
        &mut self,
        rule: &AccountRuleView<'_>,
        currencies: &[CurrencySpec],
        (seq, is_counted): (u64, bool),
    ) -> Result<Account, Refused> {
        if rule.limits().any(|limit| currencies.iter().all(|known| known.code != limit.currency)) {
            return Err(Refused::new(Reason::CurrencyUnknown));
        }
        if rule.role == Role::Unspecified && !self.by_name.contains_key(rule.account) {
            return Err(Refused::new(Reason::AccountUnknown));
        }
        if self.conflict(rule, is_counted).is_some() {
            return Err(Refused::new(Reason::AccountConflict));
        }
        let mut account = match self.by_name.get(rule.account) {
            Some(known) => known.clone(),
            None => Account {
                normal_side: if rule.normal_side == Side::Unspecified {
                    Side::Credit
                } else {
                    rule.normal_side
                },
                role: rule.role,
                status: Status::Open,
                participant: self.number(rule.participant).ok_or(Refused::new(Reason::AccountConflict))?,
                limits: Vec::new(),
                declared_seq: seq,
                changed_seq: seq,
            },
        };
        if rule.status != Status::Unspecified {
            account.status = rule.status;
        }
        for limit in rule.limits() {
            account.limits.retain(|known| known.currency != limit.currency);
            if limit.floor.is_some() || limit.ceiling.is_some() {
                account.limits.push(limit);
            }
        }
        account.limits.sort_unstable_by_key(|limit| limit.currency);
        account.changed_seq = seq;
        Ok(account)
    }

    /// What an ACCOUNT entry contradicts: the field, and an explanation.
    pub(super) fn conflict(
        &self,
        rule: &AccountRuleView<'_>,
        is_counted: bool,
    ) -> Option<(&'static str, String)> {
        let is_position = rule.role == Role::Position;
        let Some(known) = self.by_name.get(rule.account) else {
            let is_full =
                !self.numbers.contains_key(rule.participant) && self.participants.len() > MAX_PARTICIPANTS;
            return match rule.participant {
                "" if is_position => Some(("participant", "a POSITION account needs a participant".into())),
                _ if is_position && is_counted => {
                    let why = "it has postings already, which belong to no participant's position: declare a new account";
                    Some(("role", why.into()))
                }
                "" => None,
                _ => is_full.then(|| {
                    ("participant", format!("a journal has at most {MAX_PARTICIPANTS} participants"))
                }),
            };
        };
        let participant = &**self.participant(known.participant);
        if rule.role != Role::Unspecified {
            let why = format!(
                "the account is already declared, by seq {}; an ACCOUNT entry without a role changes its limits",
                known.declared_seq
            );
            return Some(("role", why));
        }
        if rule.normal_side != Side::Unspecified && rule.normal_side != known.normal_side {
            return Some(("normal_side", "it never changes".into()));
        }
        let differs = !rule.participant.is_empty() && rule.participant != participant;
        differs.then(|| ("participant", format!("it is {} for ever", quote(participant))))
    }

    /// The number of a participant, who may be new. None: there are as many as there may be.
    fn number(&mut self, name: &str) -> Option<u32> {
        if name.is_empty() {
            return Some(0);
        }
        if let Some(number) = self.numbers.get(name) {
            return Some(*number);
        }
        let number = u32::try_from(self.participants.len())
            .ok()
            .filter(|_| self.participants.len() <= MAX_PARTICIPANTS)?;
        let name: Arc<str> = name.into();
        self.participants.push(name.clone());
        self.numbers.insert(name, number);
        Some(number)
    }

    /// Sets or removes an account. Returns what it was before.
    pub(super) fn set(&mut self, name: &str, account: Option<Account>) -> Option<Account> {
        if self.frozen.remove(name) {
            self.saved.extend(self.value(name));
        }
        self.changed.insert(name.into());
        self.forget_derived(name);
        match account {
            Some(account) => self.by_name.insert(name.into(), account),
            None => self.by_name.remove(name),
        }
    }

    fn forget_derived(&mut self, changed: &str) {
        if changed.starts_with(records::ALIAS) {
            self.aliases.take();
            self.former_names.take();
        } else if changed.starts_with(records::FEES) {
            self.fees.take();
        } else if RESERVING.iter().any(|prefix| changed.starts_with(prefix)) {
            self.reserved.take();
        }
    }

    fn beginning_with<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Account)> {
        let later = self.by_name.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        later.map(|(name, account)| (&**name, account)).take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// The accounts to which only clearing operators may post.
    pub(super) fn reserved(&self) -> &Arc<ReservedAccounts> {
        self.reserved.get_or_init(|| {
            let mut reserved = ReservedAccounts::default();
            for (name, account) in RESERVING.into_iter().flat_map(|prefix| self.beginning_with(prefix)) {
                let is_reservation = name.starts_with(records::RESERVED)
                    && account.role == Role::Internal
                    && !account.is_closed();
                if is_reservation
                    || records::is_cover_account(name, account.role, self.participant_of(account))
                {
                    reserved.insert(name);
                }
            }
            Arc::new(reserved)
        })
    }

    /// The other names of the participants.
    pub(super) fn aliases(&self) -> &Aliases {
        self.aliases.get_or_init(|| {
            let is_in_force = |(_, account): &(&str, &Account)| {
                account.role == Role::Internal && !account.is_closed() && account.participant > 0
            };
            let mut declared: Vec<_> = self.beginning_with(records::ALIAS).filter(is_in_force).collect();
            declared.sort_by_key(|(_, account)| account.declared_seq);
            let mut aliases = Aliases::default();
            for (name, account) in declared {
                aliases.declare(&name[records::ALIAS.len()..], self.participant_of(account));
            }
            aliases
        })
    }

    /// The accounts that are declared to collect fees.
    pub(super) fn fees(&self) -> &FeeAccounts {
        self.fees.get_or_init(|| {
            let mut fees = FeeAccounts::default();
            self.beginning_with(records::FEES).for_each(|(name, _)| fees.observe(name));
            fees
        })
    }

    /// The participant of an account, or else its own name, and what the account is for.
    pub(super) fn owner<'a>(&'a self, name: &'a str) -> (&'a str, Purpose) {
        let account = self.get(name);
        let owner = account.map(|account| self.participant_of(account)).filter(|owner| !owner.is_empty());
        let purpose = match account {
            _ if self.fees().contains(name) => Purpose::Fees,
            Some(account) if account.role == Role::Position => Purpose::Bank,
            _ => Purpose::Other,
        };
        (self.aliases().participant(owner.unwrap_or(name)), purpose)
    }

    /// The aliases of a participant that have had accounts of their own.
    pub(super) fn former_names(&self, participant: &str) -> &[String] {
        let all = self.former_names.get_or_init(|| {
            let mut all = HashMap::<String, Vec<String>>::new();
            let had_accounts =
                |name: &str| self.has_participant(name) || self.has_participant(&format!("{name}XXX"));
            for (alias, participant) in self.aliases().iter().filter(|(alias, _)| had_accounts(alias)) {
                all.entry(participant.clone()).or_default().push(alias.clone());
            }
            all.values_mut().for_each(|names| names.sort());
            all
        });
        all.get(participant).map_or(&[], Vec::as_slice)
    }

    /// The accounts after the name `after`, sorted by name.
    pub(super) fn after(&self, after: Option<&str>) -> impl Iterator<Item = (&str, &Account)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_name.range::<str, _>((from, Bound::Unbounded)).map(|(name, account)| (&**name, account))
    }

    /// Converts an account's rule into a message.
    pub(super) fn to_proto(&self, name: &str, account: &Account) -> v1::AccountRule {
        v1::AccountRule {
            account: name.to_owned(),
            normal_side: account.normal_side.into(),
            participant: self.participant(account.participant).as_ref().to_owned(),
            role: account.role.into(),
            status: account.status.into(),
            limits: account.limits.iter().map(AccountLimit::to_proto).collect(),
        }
    }

    /// Begins a checkpoint: [`Accounts::take_frozen`] returns the accounts that have changed since the last one, as they are now.
    pub(super) fn freeze(&mut self) {
        assert!(self.frozen.is_empty() && self.saved.is_empty(), "a checkpoint was not taken to its end");
        self.frozen = std::mem::take(&mut self.changed);
    }

    /// Up to `count` accounts of the checkpoint that has begun, with their index values. None: it has all of them.
    pub(super) fn take_frozen(&mut self, count: usize) -> Option<Vec<Value>> {
        if self.frozen.is_empty() && self.saved.is_empty() {
            return None;
        }
        let mut taken = self.saved.split_off(self.saved.len().saturating_sub(count));
        for _ in taken.len()..count {
            let Some(name) = self.frozen.pop_first() else { break };
            taken.extend(self.value(&name));
        }
        Some(taken)
    }

    /// None: the account was taken back, and was never in the index.
    fn value(&self, name: &str) -> Option<Value> {
        self.by_name.get(name).map(|account| (name.into(), self.encode(name, account)))
    }

    /// All accounts with their index values.
    pub(super) fn values(&self) -> impl Iterator<Item = (&str, Vec<u8>)> {
        self.by_name.iter().map(|(name, account)| (&**name, self.encode(name, account)))
    }

    /// Declared and changed seq u64 each, then the account rule as in the client part.
    fn encode(&self, name: &str, account: &Account) -> Vec<u8> {
        let mut value = Vec::with_capacity(128);
        value.extend_from_slice(&account.declared_seq.to_le_bytes());
        value.extend_from_slice(&account.changed_seq.to_le_bytes());
        let participant = self.participant(account.participant);
        store::put_short(&mut value, name);
        value.extend([account.normal_side as u8, account.role as u8, account.status as u8]);
        store::put_short(&mut value, participant);
        value.push(u8::try_from(account.limits.len()).unwrap_or(u8::MAX));
        account.limits.iter().for_each(|limit| limit.encode(&mut value));
        value
    }

    /// Loads an account from its index value.
    pub(super) fn load(&mut self, value: &[u8]) -> Result<(), LedgerError> {
        let (seqs, rule) = store::read_all(value, "account", |reader: &mut Reader<'_>| {
            Ok(((reader.u64("")?, reader.u64("")?), AccountRuleView::read(reader)?))
        })?;
        let participant = self.number(rule.participant).ok_or(LedgerError::Corrupt("account"))?;
        let account = Account {
            normal_side: rule.normal_side,
            role: rule.role,
            status: rule.status,
            participant,
            limits: rule.limits().collect(),
            declared_seq: seqs.0,
            changed_seq: seqs.1,
        };
        self.forget_derived(rule.account);
        self.by_name.insert(rule.account.into(), account);
        Ok(())
    }
}
