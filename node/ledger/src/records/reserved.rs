//! The accounts of a journal that other accounts mark: as reserved for clearing operators, or as collecting fees. Pure.

use std::collections::HashSet;

use tercet_proto::limits::MAX_ACCOUNT_BYTES;

use super::{FEES, RESERVED, marking};

/// The accounts that covers have declared, and those that an operator has reserved.
#[derive(Debug, Default)]
pub struct ReservedAccounts(HashSet<Box<str>>);

impl ReservedAccounts {
    /// Adds an account of a cover, or the account that a [`reservation`](super::reservation) names.
    pub fn insert(&mut self, declared: &str) {
        self.0.insert(declared.strip_prefix(RESERVED).unwrap_or(declared).into());
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an account is one of them.
    #[must_use]
    pub fn contains(&self, account: &str) -> bool {
        is_marked(&self.0, RESERVED, account)
    }
}

/// The accounts that are declared to collect fees.
#[derive(Debug, Clone, Default)]
pub struct FeeAccounts(HashSet<Box<str>>);

impl FeeAccounts {
    /// Takes in the name of any declared account. Only a [`fee_marking`](super::fee_marking) adds something.
    pub fn observe(&mut self, declared: &str) {
        self.0.extend(declared.strip_prefix(FEES).map(Box::from));
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an account is one of them.
    #[must_use]
    pub fn contains(&self, account: &str) -> bool {
        !self.is_empty() && is_marked(&self.0, FEES, account)
    }
}

fn is_marked(marked: &HashSet<Box<str>>, prefix: &str, account: &str) -> bool {
    let is_hashed = prefix.len() + account.len() > MAX_ACCOUNT_BYTES;
    marked.contains(account) || is_hashed && marked.contains(&marking(prefix, account)[prefix.len()..])
}

#[cfg(test)]
mod tests {
    use super::super::reservation;
    use super::*;

    #[test]
    fn an_account_with_any_name_can_be_reserved() {
        for name in ["fund".to_owned(), "f".repeat(55), "f".repeat(56), "f".repeat(MAX_ACCOUNT_BYTES)] {
            let mut reserved = ReservedAccounts::default();
            reserved.insert(&reservation(&name));
            assert!(reserved.contains(&name) && !reserved.contains(&name[1..]), "{name}");
        }
    }
}
