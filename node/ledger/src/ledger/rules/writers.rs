//! What a writer may do to a journal's accounts without being a clearing operator.
//!
//! Invariants: whatever a writer puts into a wallet, another wallet or bank has paid; its ACCOUNT entries are judged when they are applied, so none overtakes an operator's freeze.

use tercet_proto::canonical::{AccountRuleView, BodyView, EntryView, PostingView};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use crate::floors::is_reserved_by_role;
use crate::ledger::journal::Journal;
use crate::ledger::journal::accounts::Account;
use crate::ledger::journal::balances::refusal_of_status;
use crate::records::{is_own_account, reservation, without_branch};

impl Journal {
    /// Whether the roles of its accounts keep an entry for clearing operators. Writers post to banks and wallets, pay fees and get them back,
    /// move a pool together with its bank, and use the accounts whose reservation was ended.
    #[must_use]
    pub fn reserves_by_default(&self, entry: &EntryView<'_>) -> bool {
        let open_until = self.options.open_accounts_until();
        let is_reserved = |posting: PostingView<'_>| {
            let name = posting.account;
            let is_fee = || {
                (posting.side == Side::Credit || entry.kind() == Kind::Reversal)
                    && self.accounts.fees().contains(name)
            };
            self.account(name).is_some_and(|it| is_reserved_by_role(it.role(), it.declared_seq, open_until))
                && !is_fee()
                && !self.moves_pool_with_bank(entry, &posting)
                && !self.account(&reservation(name)).is_some_and(Account::is_closed)
        };
        self.is_production() && entry.postings().any(is_reserved)
    }

    /// Whose pool an account is. A TRANSIT account from before the conversion was not declared as one.
    pub(crate) fn pool_owner(&self, account: &Account) -> Option<&str> {
        let is_pool = account.role() == Role::Transit
            && self.options.all_rules.is_some_and(|since| account.declared_seq > since.seq);
        Some(self.participant_of(account)).filter(|owner| is_pool && !owner.is_empty())
    }

    /// Whether a posting is to a pool whose bank gets what the pool gives, and gets it from other banks.
    fn moves_pool_with_bank(&self, entry: &EntryView<'_>, posting: &PostingView<'_>) -> bool {
        let Some(owner) = self.account(posting.account).and_then(|it| self.pool_owner(it)) else {
            return false;
        };
        let net = |counts: &dyn Fn(&Account) -> bool| -> i128 {
            let postings = entry.postings().filter(|it| it.currency == posting.currency);
            let counted = postings.filter(|it| self.account(it.account).is_some_and(counts));
            counted.map(|it| i128::from(it.amount) * if it.side == Side::Debit { -1 } else { 1 }).sum()
        };
        let is_position = |account: &Account| account.role() == Role::Position;
        net(&is_position) == 0 && net(&|account| self.is_bank_or_pool_of(account, owner)) == 0
    }

    /// Whether an account is a POSITION account or a pool of this participant.
    pub(crate) fn is_bank_or_pool_of(&self, account: &Account, owner: &str) -> bool {
        account.role() == Role::Position && self.participant_of(account) == owner
            || self.pool_owner(account) == Some(owner)
    }

    /// Whether a name is that of a participant, of an alias, or of a branch of either. A payment to it would be meant for that bank.
    fn names_participant(&self, name: &str) -> bool {
        let is_known = |name: &str| {
            self.accounts.has_participant(name)
                || self.accounts.has_participant(&format!("{name}XXX"))
                || self.accounts.aliases().target(name).is_some()
        };
        let capitals = name.to_ascii_uppercase();
        [name, &capitals].into_iter().chain(without_branch(&capitals)).any(is_known)
    }

    /// Whether an ACCOUNT entry may be about a wallet, so that a writer may send it. This node may not know the account yet.
    #[must_use]
    pub fn may_concern_wallet(&self, rule: &v1::AccountRule) -> bool {
        let role = self.account(&rule.account).map_or(rule.role(), Account::role);
        let is_unknown = role == Role::Unspecified && self.account(&rule.account).is_none();
        self.has_all_rules() && (role == Role::Customer || is_unknown)
    }

    /// Refuses an ACCOUNT entry that its author may not append, or that the journal cannot take yet.
    pub(crate) fn ensure_declarable(&self, entry: &EntryView<'_>, is_by_writer: bool) -> Result<(), Refusal> {
        let Some(BodyView::Account(rule)) = entry.extras().body else { return Ok(()) };
        if rule.role == Role::Customer && !self.has_all_rules() {
            return Err(self.not_converted(Reason::AccountRuleInvalid, "account.role"));
        }
        let Some((field, what)) = is_by_writer.then(|| self.operators_part(&rule)).flatten() else {
            return Ok(());
        };
        let why = format!("only a clearing operator may {what}");
        Err(Refusal::new(Reason::PermissionDenied, format!("account.{field}"), why)
            .with("account", rule.account))
    }

    /// The field of a rule that needs a clearing operator, and what it would do.
    fn operators_part(&self, rule: &AccountRuleView<'_>) -> Option<(&'static str, &'static str)> {
        let known = self.account(rule.account);
        if known.is_none() && rule.role == Role::Unspecified {
            // It is refused as unknown.
            return None;
        }
        let floor = |currency| known.and_then(|it| it.limit(currency).floor).unwrap_or(0);
        let operators_status = known.map_or(Status::Unspecified, Account::operators_status);
        let is_lifted = |is_debit| {
            refusal_of_status(operators_status, is_debit).is_some()
                && refusal_of_status(rule.status, is_debit).is_none()
        };
        if known.map_or(rule.role, Account::role) != Role::Customer {
            Some(("role", "declare or change an account that has another role than CUSTOMER"))
        } else if is_own_account(rule.account) || self.accounts.reserved().contains(rule.account) {
            Some(("account", "declare or change a reserved account"))
        } else if known.is_none() && self.names_participant(rule.account) {
            Some(("account", "give a wallet the name of a participant"))
        } else if known.is_none() && !rule.participant.is_empty() {
            Some(("participant", "name a participant"))
        } else if rule.limits().any(|limit| limit.floor.is_some_and(|asked| asked < floor(limit.currency))) {
            Some(("limits", "lower a floor"))
        } else if rule.status != Status::Unspecified && (is_lifted(true) || is_lifted(false)) {
            Some(("status", "lift the freeze of a clearing operator"))
        } else {
            None
        }
    }
}
