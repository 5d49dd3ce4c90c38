//! The accounts of one journal that ACCOUNT entries have declared: whose they are, their status and their limits.
//!
//! Invariants: an account's side, role and participant never change once it has a role; no account is ever removed; participants are numbered from 1 in an order
//! that nothing depends on.

mod account;
mod by_name;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use tercet_proto::canonical::{AccountLimit, AccountRuleView, CurrencySpec, Reader, Refused};
use tercet_proto::limits::{MAX_PARTICIPANTS, NO_FLOOR};
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::posting::Side;

pub use self::account::Account;
use self::by_name::ByName;
use super::balances::Terms;
use crate::floors::DefaultFloors;
use crate::ledger::storage::store::{self, LedgerError};
use crate::payment::Purpose;
use crate::records::{self, Aliases, FeeAccounts, ReservedAccounts};

/// The declared accounts of a journal.
pub(crate) struct Accounts {
    by_name: ByName,
    /// How many of them have no role.
    without_role: usize,
    /// False: none is a wallet. It stays true if the only one is taken back.
    pub(crate) may_have_wallets: bool,
    pub(crate) default_floors: DefaultFloors,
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
    /// By name: the number of the participant that it was an alias of, and the seq that has closed the alias.
    withdrawn_aliases: OnceLock<HashMap<String, (u32, u64)>>,
}

/// The beginnings of the names that [`Accounts::reserved`] depends on.
const RESERVING: [&str; 5] =
    [records::CLAIM, records::SHARE, records::DRAWN, records::CASH, records::RESERVED];

/// An account's name and its index value.
type Value = (Box<str>, Vec<u8>);

impl Default for Accounts {
    fn default() -> Self {
        Self {
            by_name: ByName::default(),
            without_role: 0,
            may_have_wallets: false,
            default_floors: DefaultFloors::None,
            participants: vec!["".into()],
            numbers: BTreeMap::new(),
            changed: BTreeSet::new(),
            frozen: BTreeSet::new(),
            saved: Vec::new(),
            reserved: OnceLock::new(),
            aliases: OnceLock::new(),
            fees: OnceLock::new(),
            former_names: OnceLock::new(),
            withdrawn_aliases: OnceLock::new(),
        }
    }
}

impl Accounts {
    /// How many accounts have been given a role. The others do not count, so a conversion takes none of a journal's room.
    pub(crate) fn len(&self) -> usize {
        self.by_name.len() - self.without_role
    }

    /// A declared account.
    pub(crate) fn get(&self, name: &str) -> Option<&Account> {
        self.by_name.get(name)
    }

    /// Prepares [`Accounts::terms`] for these names.
    pub(crate) fn prefetch<'n>(&self, names: impl Iterator<Item = &'n [u8]>) {
        self.by_name.prefetch(names);
    }

    const fn has_all_rules(&self) -> bool {
        matches!(self.default_floors, DefaultFloors::All)
    }

    /// What restricts the balance of a declared account in a currency.
    pub(crate) fn terms(&self, name: &str, currency: [u8; 3]) -> Option<Terms> {
        let mut terms = Terms::default();
        self.renew(&mut terms, name, self.get(name)?, currency);
        Some(terms)
    }

    /// Changes what restricts an account's balance in a currency, but not what is held there.
    pub(crate) fn renew(&self, terms: &mut Terms, name: &str, account: &Account, currency: [u8; 3]) {
        terms.status = account.status;
        terms.role = account.role;
        terms.limit = account.limit(currency);
        if account.lacks_floor(currency)
            && self.default_floors.cover(name, account.role, self.participant_of(account))
        {
            terms.limit.floor = Some(0);
        }
        terms.limit.floor = terms.limit.floor.filter(|floor| *floor != NO_FLOOR || !self.has_all_rules());
        terms.participant = if account.role == Role::Position { account.participant } else { 0 };
    }

    /// The name of a participant. Empty: nobody.
    pub(crate) fn participant(&self, number: u32) -> &Arc<str> {
        &self.participants[number as usize]
    }

    /// Whose an account is.
    pub(crate) fn participant_of(&self, account: &Account) -> &str {
        self.participant(account.participant)
    }

    /// Whether an account has this participant.
    pub(crate) fn has_participant(&self, name: &str) -> bool {
        self.numbers.contains_key(name)
    }

    /// The names of all participants by number.
    pub(crate) fn participants(&self) -> &[Arc<str>] {
        &self.participants
    }

    /// Nobody, and then the participants from a name on, sorted and with their numbers.
    pub(crate) fn participants_from(&self, first: &str) -> impl Iterator<Item = (&Arc<str>, u32)> {
        let named = self.numbers.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        std::iter::once((self.participant(0), 0)).chain(named.map(|(name, number)| (name, *number)))
    }

    /// How many participants there are, nobody included.
    pub(crate) fn participant_count(&self) -> usize {
        self.participants.len()
    }

    /// Forgets the participants that are new since there were `count`. Their accounts must have been taken back already.
    pub(crate) fn forget_participants(&mut self, count: usize) {
        for name in self.participants.drain(count..) {
            self.numbers.remove(&name);
        }
    }

    /// The account as it is after an ACCOUNT entry with number `seq`. `is_counted`: earlier postings to it count for nobody's position.
    pub(crate) fn declare(
        &mut self,
        rule: &AccountRuleView<'_>,
        currencies: &[CurrencySpec],
        seq: u64,
        is_counted: bool,
        is_by_writer: bool,
    ) -> Result<Account, Refused> {
        if rule.limits().any(|limit| currencies.iter().all(|known| known.code != limit.currency)) {
            return Err(Refused::new(Reason::CurrencyUnknown));
        }
        if rule.role == Role::Unspecified && self.get(rule.account).is_none() {
            return Err(Refused::new(Reason::AccountUnknown));
        }
        if self.conflict(rule, is_counted).is_some() {
            return Err(Refused::new(Reason::AccountConflict));
        }
        let mut account = self.by_name.get(rule.account).cloned().unwrap_or(Account::without_role(seq));
        if rule.role != Role::Unspecified {
            // The conversion has lifted these floors, and not whoever chooses the role.
            for limit in std::mem::take(&mut account.limits) {
                account.set_limit(AccountLimit { floor: limit.floor.filter(|it| *it != NO_FLOOR), ..limit });
            }
            account.participant =
                self.number(rule.participant).ok_or(Refused::new(Reason::AccountConflict))?;
            (account.role, account.declared_seq) = (rule.role, seq);
            if rule.normal_side != Side::Unspecified {
                account.normal_side = rule.normal_side;
            }
        }
        if rule.status != Status::Unspecified {
            account.status = rule.status;
        }
        // An account without a role may be frozen already when it becomes a wallet.
        let sets_status = rule.status != Status::Unspecified || rule.role != Role::Unspecified;
        if sets_status && account.role == Role::Customer && !is_by_writer {
            account.operators_status = account.status;
        }
        for limit in rule.limits() {
            account.set_limit(if self.has_all_rules() { account.merged(limit) } else { limit });
        }
        account.changed_seq = seq;
        Ok(account)
    }

    /// What an ACCOUNT entry contradicts: the field, and an explanation.
    pub(crate) fn conflict(
        &self,
        rule: &AccountRuleView<'_>,
        is_counted: bool,
    ) -> Option<(&'static str, String)> {
        let is_position = rule.role == Role::Position;
        let known = self.by_name.get(rule.account);
        if let Some(why) = known.and_then(|known| self.limits_conflict(known, rule)) {
            return Some(("limits", why));
        }
        let is_declared =
            |known: &&Account| known.role != Role::Unspecified || rule.role == Role::Unspecified;
        let Some(known) = known.filter(is_declared) else {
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

    /// Why a change of limits does not fit those that stay.
    fn limits_conflict(&self, known: &Account, rule: &AccountRuleView<'_>) -> Option<String> {
        rule.limits().filter(|_| self.has_all_rules()).find_map(|change| {
            let code = change.currency.escape_ascii();
            let AccountLimit { floor, ceiling, .. } = known.merged(change);
            // Its sender may have meant to withdraw a cap.
            if change.floor.is_none() && change.ceiling.is_none() && (floor.is_some() || ceiling.is_some()) {
                return Some(format!(
                    "the limit in {code} names neither a floor nor a ceiling, and absent ones stay"
                ));
            }
            let is_crossed = floor.zip(ceiling).is_some_and(|(floor, ceiling)| floor > ceiling);
            is_crossed.then(|| format!("the floor in {code} would be above the ceiling"))
        })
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

    /// Sets an account, or removes the newest one. Returns what it was before.
    pub(crate) fn set(&mut self, name: &str, account: Option<Account>) -> Option<Account> {
        if self.frozen.remove(name) {
            self.saved.extend(self.value(name));
        }
        self.changed.insert(name.into());
        self.replace(name, account)
    }

    fn replace(&mut self, name: &str, account: Option<Account>) -> Option<Account> {
        let lacks_role = |account: Option<&Account>| account.is_some_and(|it| it.role == Role::Unspecified);
        self.forget_derived(name);
        self.may_have_wallets |= account.as_ref().is_some_and(|it| it.role == Role::Customer);
        self.without_role += usize::from(lacks_role(account.as_ref()));
        let before = self.by_name.replace(name, account);
        self.without_role -= usize::from(lacks_role(before.as_ref()));
        before
    }

    fn forget_derived(&mut self, changed: &str) {
        if changed.starts_with(records::ALIAS) {
            self.aliases.take();
            self.former_names.take();
            self.withdrawn_aliases.take();
        } else if changed.starts_with(records::FEES) {
            self.fees.take();
        } else if RESERVING.iter().any(|prefix| changed.starts_with(prefix)) {
            self.reserved.take();
        }
    }

    fn beginning_with<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Account)> {
        self.by_name.from(Bound::Included(prefix)).take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// The accounts to which only clearing operators may post.
    pub(crate) fn reserved(&self) -> &Arc<ReservedAccounts> {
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
    pub(crate) fn aliases(&self) -> &Aliases {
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
    pub(crate) fn fees(&self) -> &FeeAccounts {
        self.fees.get_or_init(|| {
            let mut fees = FeeAccounts::default();
            let declared = self.beginning_with(records::FEES).filter(|(_, it)| it.role != Role::Unspecified);
            declared.for_each(|(name, _)| fees.observe(name));
            fees
        })
    }

    /// The participant of an account, or else its own name, and what the account is for.
    pub(crate) fn owner<'a>(&'a self, name: &'a str) -> (&'a str, Purpose) {
        let account = self.get(name);
        let owner = account.map(|account| self.participant_of(account)).filter(|owner| !owner.is_empty());
        let purpose = match account {
            _ if self.fees().contains(name) => Purpose::Fees,
            Some(account) if account.role == Role::Position => Purpose::Bank,
            _ => Purpose::Other,
        };
        (self.aliases().participant(owner.unwrap_or(name)), purpose)
    }

    /// The participant whose account a bank's payments have used before it had this one, as an alias or a branch, and the seq that ended that.
    pub(crate) fn former_parent<'a>(&'a self, bank: &'a str, account: &str) -> Option<(&'a str, u64)> {
        let withdrawn = self.withdrawn_aliases.get_or_init(|| {
            let closed =
                self.beginning_with(records::ALIAS).filter(|(_, it)| it.is_closed() && it.participant > 0);
            let tie = |(name, alias): (&str, &Account)| {
                (name[records::ALIAS.len()..].to_owned(), (alias.participant, alias.changed_seq))
            };
            closed.map(tie).collect()
        });
        let of_alias = withdrawn.get(bank).map(|(number, seq)| (&**self.participant(*number), *seq));
        let head_office = || records::without_branch(bank).filter(|head| self.has_participant(head));
        let (parent, seq) = of_alias.or_else(|| Some((head_office()?, 0)))?;
        Some((self.aliases().participant(parent), seq.max(self.get(account)?.declared_seq)))
    }

    /// The aliases of a participant that have had accounts of their own.
    pub(crate) fn former_names(&self, participant: &str) -> &[String] {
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
    pub(crate) fn after(&self, after: Option<&str>) -> impl Iterator<Item = (&str, &Account)> {
        self.by_name.from(after.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// Converts an account's rule into a message.
    pub(crate) fn to_proto(&self, name: &str, account: &Account) -> v1::AccountRule {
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
    pub(crate) fn freeze(&mut self) {
        assert!(self.frozen.is_empty() && self.saved.is_empty(), "a checkpoint was not taken to its end");
        self.frozen = std::mem::take(&mut self.changed);
    }

    /// Up to `count` accounts of the checkpoint that has begun, with their index values. None: it has all of them.
    pub(crate) fn take_frozen(&mut self, count: usize) -> Option<Vec<Value>> {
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

    /// An account as the index stores it. None: the account was taken back, and was never in the index.
    fn value(&self, name: &str) -> Option<Value> {
        self.by_name.get(name).map(|account| (name.into(), self.encode(name, account)))
    }

    /// All accounts with their index values.
    pub(crate) fn values(&self) -> impl Iterator<Item = (&str, Vec<u8>)> {
        self.after(None).map(|(name, account)| (name, self.encode(name, account)))
    }

    /// Declared and changed seq u64 each, then the account rule as in the client part, then the operator's status u8 if there is one.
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
        value.extend(
            (account.operators_status != Status::Unspecified).then_some(account.operators_status as u8),
        );
        value
    }

    /// Loads an account from its index value.
    pub(crate) fn load(&mut self, value: &[u8]) -> Result<(), LedgerError> {
        let (seqs, rule, status) = store::read_all(value, "account", |reader: &mut Reader<'_>| {
            let (seqs, rule) = ((reader.u64("")?, reader.u64("")?), AccountRuleView::read(reader)?);
            Ok((seqs, rule, if reader.is_empty() { 0 } else { reader.u8("")? }))
        })?;
        let operators_status =
            Status::try_from(i32::from(status)).or(Err(LedgerError::Corrupt("account")))?;
        let participant = self.number(rule.participant).ok_or(LedgerError::Corrupt("account"))?;
        let account = Account {
            normal_side: rule.normal_side,
            role: rule.role,
            status: rule.status,
            operators_status,
            participant,
            limits: rule.limits().collect(),
            declared_seq: seqs.0,
            changed_seq: seqs.1,
        };
        self.replace(rule.account, Some(account));
        Ok(())
    }
}
