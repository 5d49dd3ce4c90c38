//! The accounts of a journal to which only clearing operators may post. Pure.

use std::collections::HashSet;

use tercet_proto::limits::MAX_ACCOUNT_BYTES;

use super::{RESERVED, reservation};

/// The accounts that covers have declared, and those that an operator has reserved.
#[derive(Debug, Default)]
pub struct ReservedAccounts(HashSet<Box<str>>);

impl ReservedAccounts {
    /// Adds an account of a cover, or the account that a [`reservation`] names.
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
        let is_hashed = RESERVED.len() + account.len() > MAX_ACCOUNT_BYTES;
        self.0.contains(account) || is_hashed && self.0.contains(&reservation(account)[RESERVED.len()..])
    }
}

#[cfg(test)]
mod tests {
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
