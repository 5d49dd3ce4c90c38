//! Floors and ceilings: those that entries have set, and those that an account has by its role.
//!
//! Invariant: a floor of `NO_FLOOR` is kept, because an absent one may mean 0.

use tercet_proto::limits::{NO_CEILING, NO_FLOOR};
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AccountRule, Limit};

use super::{Account, Oracle};

/// Whether an account has the floor 0 in a journal with every rule. A bank's `claim:` account shows a debt.
fn begins_with_floor(rule: &AccountRule) -> bool {
    let is_claim =
        rule.role() == Role::Internal && rule.account.strip_prefix("claim:") == Some(&rule.participant);
    !is_claim && !matches!(rule.role(), Role::Transit | Role::Settlement)
}

fn limit_in<'r>(rule: &'r AccountRule, currency: &str) -> Option<&'r Limit> {
    rule.limits.iter().find(|limit| limit.currency == currency)
}

/// What is left of a limit from the conversion when its account gets a role.
pub(super) fn without_lifted_floor(limit: &Limit) -> Limit {
    Limit { floor: limit.floor.filter(|floor| *floor != NO_FLOOR), ..limit.clone() }
}

impl Oracle {
    /// None: the account may fall without limit.
    pub(super) fn floor(&self, (account, currency): &Account) -> Option<i128> {
        let rule = self.accounts.get(account)?;
        let has_default = rule.status() != Status::Closed
            && (self.has_all_rules && begins_with_floor(rule)
                || self.is_production && rule.role() == Role::Position);
        let floor = limit_in(rule, currency).and_then(|limit| limit.floor).or(has_default.then_some(0));
        floor.filter(|floor| *floor != NO_FLOOR || !self.has_all_rules).map(i128::from)
    }

    pub(super) fn ceiling(&self, (account, currency): &Account) -> Option<i128> {
        let ceiling = limit_in(self.accounts.get(account)?, currency)?.ceiling;
        ceiling.filter(|ceiling| *ceiling != NO_CEILING).map(i128::from)
    }

    /// With every rule, an absent floor or ceiling stays as it is. Otherwise it is removed.
    fn changed(&self, rule: &AccountRule, new: &Limit) -> Limit {
        let kept = limit_in(rule, &new.currency).filter(|_| self.has_all_rules).cloned().unwrap_or_default();
        let ceiling = new.ceiling.or(kept.ceiling).filter(|it| *it != NO_CEILING || !self.has_all_rules);
        Limit { currency: new.currency.clone(), floor: new.floor.or(kept.floor), ceiling }
    }

    pub(super) fn change_limit(&self, rule: &mut AccountRule, new: &Limit) {
        let changed = self.changed(rule, new);
        rule.limits.retain(|known| known.currency != new.currency);
        rule.limits.push(changed);
    }

    /// Whether a change fits the limits that stay: it does not cross them, and does not look as if it removed them.
    pub(super) fn fits(&self, rule: &AccountRule, new: &Limit) -> bool {
        match self.changed(rule, new) {
            Limit { floor: None, ceiling: None, .. } => true,
            _ if new.floor.is_none() && new.ceiling.is_none() => false,
            Limit { floor, ceiling, .. } => {
                floor.zip(ceiling).is_none_or(|(floor, ceiling)| floor <= ceiling)
            }
        }
    }

    /// From now on accounts are declared, and have floors. Those that are in use count as declared.
    pub(super) fn take_all_rules(&mut self, keeps_unlimited: bool) {
        for (name, _) in self.balances.keys().chain(self.held.keys()) {
            self.accounts.entry(name.clone()).or_insert_with(|| AccountRule {
                account: name.clone(),
                normal_side: Side::Credit.into(),
                status: Status::Open.into(),
                ..AccountRule::default()
            });
        }
        let codes = Vec::from_iter(self.settings.currencies.iter().map(|currency| currency.code_text()));
        for rule in self.accounts.values_mut().filter(|_| keeps_unlimited) {
            let has_floor = self.is_production && rule.role() == Role::Position;
            if has_floor || !begins_with_floor(rule) || rule.status() == Status::Closed {
                continue;
            }
            for currency in &codes {
                let Limit { floor, ceiling, .. } = limit_in(rule, currency).cloned().unwrap_or_default();
                rule.limits.retain(|known| known.currency != *currency);
                rule.limits.push(Limit {
                    currency: currency.clone(),
                    floor: floor.or(Some(NO_FLOOR)),
                    ceiling,
                });
            }
        }
        (self.is_production, self.has_all_rules, self.settings.rules.declared_accounts) = (true, true, true);
    }
}
