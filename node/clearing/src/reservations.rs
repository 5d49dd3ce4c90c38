//! Who may post to the accounts of a production journal, as its declarations say. The leader enforces it. Pure.

use std::collections::HashMap;

use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};

use crate::records::{FEES, RESERVED, fee_marking, is_cover_account, reservation};

/// Whether an account is reserved for clearing operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reserved {
    No,
    /// Writers may credit it, and reverse that.
    ExceptFees,
    /// Because it is no POSITION account.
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
        let markings =
            rules.filter(|rule| rule.account.starts_with(RESERVED) || rule.account.starts_with(FEES));
        Self(markings.map(|rule| (rule.account.as_str(), rule)).collect())
    }

    #[must_use]
    pub fn in_production(&self, rule: &v1::AccountRule) -> Reserved {
        let marking = self.0.get(reservation(&rule.account).as_str()).map(|it| (it.role(), it.status()));
        match marking {
            _ if is_cover_account(&rule.account, rule.role(), &rule.participant) => Reserved::Explicitly,
            Some((_, Status::Closed)) => Reserved::No,
            Some((Role::Internal, _)) => Reserved::Explicitly,
            _ if rule.role() == Role::Position => Reserved::No,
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
            let found = Reservations::new(&accounts).in_production(&rule("a", role, Status::Open));
            assert_eq!(found, expected, "{role:?} with {marking}");
        }
    }
}
