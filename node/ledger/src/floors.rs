//! Which floor an account has, and whether writers may use it. Nodes and commands both ask here. Pure.

use tercet_proto::limits::NO_FLOOR;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;

use crate::records::{CLAIM, is_cover_account};

/// Which accounts have the floor 0 until somebody sets another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DefaultFloors {
    /// A journal of an earlier release that is no production journal.
    #[default]
    None,
    /// A production journal that is not converted yet.
    Positions,
    /// Every account that [`needs_floor`].
    All,
}

/// Whether an account has the floor 0 in a journal with every rule, until somebody sets another. The accounts in which covers show a debt
/// have none, or the first default would be refused.
#[must_use]
pub fn needs_floor(name: &str, role: Role, participant: &str) -> bool {
    let shows_debt = || name.starts_with(CLAIM) && is_cover_account(name, role, participant);
    !matches!(role, Role::Transit | Role::Settlement) && !shows_debt()
}

impl DefaultFloors {
    /// Those of a journal.
    #[must_use]
    pub const fn of_journal(journal: &v1::Journal) -> Self {
        match (journal.all_rules_from, journal.production) {
            (1.., _) => Self::All,
            (0, true) => Self::Positions,
            (0, false) => Self::None,
        }
    }

    /// Whether an account has the floor 0 until somebody sets another.
    #[must_use]
    pub fn cover(self, name: &str, role: Role, participant: &str) -> bool {
        match self {
            Self::None => false,
            Self::Positions => role == Role::Position,
            Self::All => needs_floor(name, role, participant),
        }
    }

    /// The floor that holds for a listed account in a currency. None: it is unlimited.
    #[must_use]
    pub fn floor(self, rule: &v1::AccountRule, currency: &str) -> Option<i64> {
        let set = rule.limits.iter().find(|limit| limit.currency == currency).and_then(|limit| limit.floor);
        let default = || self.cover(&rule.account, rule.role(), &rule.participant).then_some(0);
        set.or_else(default).filter(|floor| *floor != NO_FLOOR)
    }
}

/// Whether only clearing operators may post to an account, unless its reservation is ended. Fees and pools are exceptions for single postings.
#[must_use]
pub const fn is_reserved_by_role(role: Role, declared_seq: u64, open_accounts_until: u64) -> bool {
    matches!(role, Role::Settlement | Role::Transit | Role::Internal) && declared_seq > open_accounts_until
}
