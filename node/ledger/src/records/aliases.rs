//! Decides to which participant a name belongs. The ledger, import and settlement all ask here. Pure.
//!
//! Invariant: unless declarations form a circle, the result does not depend on their order.

use std::collections::HashMap;

pub(crate) const BIC_WITH_BRANCH_BYTES: usize = 11;

/// A name without the branch code `XXX`, with which a BIC names its head office.
#[must_use]
pub fn canonical_name(name: &str) -> &str {
    without_branch(name).filter(|_| name.ends_with("XXX")).unwrap_or(name)
}

/// The first eight characters of a name that has the form of a BIC with a branch code.
pub(crate) fn without_branch(name: &str) -> Option<&str> {
    let fits =
        |(at, byte): (usize, u8)| byte.is_ascii_uppercase() || byte.is_ascii_digit() && at != 4 && at != 5;
    name.get(..8).filter(|_| name.len() == BIC_WITH_BRANCH_BYTES && name.bytes().enumerate().all(fits))
}

/// The aliases of a journal.
#[derive(Debug, Clone, Default)]
pub struct Aliases {
    /// The participant of each alias.
    participants: HashMap<String, String>,
    /// The aliases of each participant.
    names: HashMap<String, Vec<String>>,
}

impl Aliases {
    /// Declares `name` for `participant`. If `name` has aliases itself, they follow it. A declaration that closes a circle is ignored.
    pub fn declare(&mut self, name: &str, participant: &str) {
        let (name, participant) = (canonical_name(name), self.participant(participant).to_owned());
        if name != participant && !self.participants.contains_key(name) {
            let mut names = self.names.remove(name).unwrap_or_default();
            names.push(name.to_owned());
            self.participants.extend(names.iter().map(|name| (name.clone(), participant.clone())));
            self.names.entry(participant).or_default().extend(names);
        }
    }

    /// The participant of a name. A name that is no alias is its own.
    #[must_use]
    pub fn participant<'a>(&'a self, name: &'a str) -> &'a str {
        self.target(name).unwrap_or_else(|| canonical_name(name))
    }

    /// The participant of an alias. None: the name is no alias.
    #[must_use]
    pub fn target(&self, name: &str) -> Option<&str> {
        self.participants.get(canonical_name(name)).map(String::as_str)
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.participants.is_empty()
    }

    /// The aliases of a participant.
    #[must_use]
    pub fn of(&self, participant: &str) -> &[String] {
        self.names.get(participant).map_or(&[], Vec::as_slice)
    }

    /// Every alias with its participant, in no certain order.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.participants.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_of_aliases_leads_to_one_participant_in_any_order() {
        let declarations = [("1002", "1001"), ("1001", "AAAACNBJXXX"), ("AAAACNSHXXX", "1002")];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut aliases = Aliases::default();
            order.into_iter().for_each(|at| aliases.declare(declarations[at].0, declarations[at].1));
            for name in ["1001", "1002", "AAAACNSH", "AAAACNBJ", "AAAACNBJXXX"] {
                assert_eq!(aliases.participant(name), "AAAACNBJ", "{name} {order:?}");
            }
            assert_eq!(aliases.participant("BBBBCNSH"), "BBBBCNSH");
        }
    }
}
