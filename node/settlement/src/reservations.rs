//! Who may post to the accounts of a journal, as its declarations say. The leader enforces it. Pure.

use std::collections::HashMap;

use tercet_ledger::floors::is_reserved_by_role;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};

use crate::records::{FEES, RESERVED, fee_marking, is_cover_account, reservation};

/// Whether an account is reserved for clearing operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reserved {
    No,
    /// Writers may credit it, and reverse that.
    ExceptFees,
    /// Writers may move it together with its participant's POSITION accounts.
    Pool,
    /// Because of its role.
    ByDefault,
    /// By an operator's reservation, or as an account of a cover.
    Explicitly,
}

/// The accounts that mark other accounts, by name.
#[derive(Debug)]
pub struct Reservations<'a>(HashMap<&'a str, &'a v1::AccountRule>);

impl<'a> Reservations<'a> {
    #[must_use]
    pub fn new(accounts: &'a [v1::Account]) -> Self {
        let rules = accounts.iter().filter_map(|account| account.rule.as_ref());
        // An account that was only posted to marks nothing, whatever its name.
        let rules = rules.filter(|rule| rule.role() != Role::Unspecified);
        let markings =
            rules.filter(|rule| rule.account.starts_with(RESERVED) || rule.account.starts_with(FEES));
        Self(markings.map(|rule| (rule.account.as_str(), rule)).collect())
    }

    /// How a listed account of a journal is reserved.
    #[must_use]
    pub fn reserved(&self, journal: &v1::Journal, account: &v1::Account) -> Reserved {
        let Some(rule) = &account.rule else { return Reserved::No };
        let is_pool = (1..account.declared_seq).contains(&journal.all_rules_from)
            && rule.role() == Role::Transit
            && !rule.participant.is_empty();
        let is_reserved = journal.production
            && is_reserved_by_role(rule.role(), account.declared_seq, journal.open_accounts_until);
        match self.by_role(rule) {
            Reserved::ByDefault | Reserved::ExceptFees if !is_reserved => Reserved::No,
            Reserved::ByDefault if is_pool => Reserved::Pool,
            reserved => reserved,
        }
    }

    /// The same by the account's role alone, as in a journal that has reserved accounts by their role from its beginning.
    fn by_role(&self, rule: &v1::AccountRule) -> Reserved {
        let marking = self.0.get(reservation(&rule.account).as_str()).map(|it| (it.role(), it.status()));
        match marking {
            _ if is_cover_account(&rule.account, rule.role(), &rule.participant) => Reserved::Explicitly,
            Some((_, Status::Closed)) => Reserved::No,
            Some((Role::Internal, _)) => Reserved::Explicitly,
            _ if matches!(rule.role(), Role::Position | Role::Customer | Role::Unspecified) => Reserved::No,
            _ if self.0.contains_key(fee_marking(&rule.account).as_str()) => Reserved::ExceptFees,
            _ => Reserved::ByDefault,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(name: &str, role: Role, status: Status) -> v1::AccountRule {
        v1::AccountRule {
            account: name.into(),
            role: role.into(),
            status: status.into(),
            ..Default::default()
        }
    }

    #[test]
    fn wallets_pools_and_accounts_from_before_the_conversion_are_open_to_writers() {
        let journal =
            v1::Journal { production: true, all_rules_from: 9, open_accounts_until: 9, ..Default::default() };
        let listed =
            |rule, declared_seq| v1::Account { rule: Some(rule), declared_seq, ..Default::default() };
        let no_marking = [listed(rule("tercet-fees:a", Role::Unspecified, Status::Open), 9)];
        for (role, participant, declared_seq, expected) in [
            (Role::Customer, "", 10, Reserved::No),
            (Role::Unspecified, "", 9, Reserved::No),
            (Role::Internal, "", 8, Reserved::No),
            (Role::Internal, "", 10, Reserved::ByDefault),
            (Role::Transit, "", 10, Reserved::ByDefault),
            (Role::Transit, "OURS", 10, Reserved::Pool),
        ] {
            let rule = v1::AccountRule { participant: participant.into(), ..rule("a", role, Status::Open) };
            let found = Reservations::new(&no_marking).reserved(&journal, &listed(rule, declared_seq));
            assert_eq!(found, expected, "{role:?} {participant} {declared_seq}");
        }
    }

    #[test]
    fn only_banks_and_ended_reservations_are_open_to_writers() {
        for (role, marking, status, expected) in [
            (Role::Position, "reserved:other", Status::Frozen, Reserved::No),
            (Role::Position, "reserved:a", Status::Frozen, Reserved::Explicitly),
            (Role::Position, "tercet-fees:a", Status::Frozen, Reserved::No),
            (Role::Transit, "reserved:other", Status::Closed, Reserved::ByDefault),
            (Role::Transit, "reserved:a", Status::Closed, Reserved::No),
            (Role::Internal, "tercet-fees:a", Status::Frozen, Reserved::ExceptFees),
        ] {
            let accounts =
                [v1::Account { rule: Some(rule(marking, Role::Internal, status)), ..Default::default() }];
            let found = Reservations::new(&accounts).by_role(&rule("a", role, Status::Open));
            assert_eq!(found, expected, "{role:?} with {marking}");
        }
    }
}
