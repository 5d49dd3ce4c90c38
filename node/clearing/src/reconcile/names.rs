//! Tells which account or bank a file means by a name.
//!
//! Invariant: a name that the journal does not know is never taken for another bank.

use std::collections::{BTreeMap, BTreeSet};

use tercet_interbank::is_bic;
use tercet_iso20022::write::xml::{account_id, member_id};
use tercet_proto::text::spelling::plain_form;

use super::error::FileError;

/// Whom a name stands for, seen from one account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Party {
    /// That account, or its bank.
    Same,
    Other,
    /// The clearing house, which is not that account's bank.
    House,
    Unknown,
}

/// The names by which a file may call the account, and the journal's other accounts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Names {
    /// The account's name, or the one that the user gives.
    pub(super) account: String,
    /// Whether the user has said what the file calls it.
    pub(super) is_given: bool,
    /// The participant of a POSITION account.
    pub(super) participant: String,
    /// The account's name in the journal.
    pub(super) own: String,
    pub(super) house: String,
    /// Each participant, by its name and by its id in XML.
    participants: BTreeMap<String, String>,
    /// Each account, likewise, with its participant or else its own name.
    accounts: BTreeMap<String, (String, String)>,
    /// The participant of each alias.
    pub(super) aliases: BTreeMap<String, String>,
}

impl Names {
    /// Of an account that the file calls by its name.
    pub(super) fn for_account(account: &str) -> Self {
        Self { account: account.into(), own: account.into(), ..Self::default() }
    }

    /// Adds an account that is not known yet. It may have no participant.
    pub(super) fn add(&mut self, account: &str, participant: &str) {
        if account.is_empty() || self.accounts.contains_key(account) {
            return;
        }
        let bank = if participant.is_empty() { account } else { participant };
        for name in [account.into(), account_id(account)] {
            self.accounts.insert(name.into_owned(), (account.into(), bank.into()));
        }
        if !participant.is_empty() {
            for name in [participant.into(), member_id(participant)] {
                self.participants.insert(name.into_owned(), participant.into());
            }
        }
    }

    /// The bank that a name stands for. All comparisons of banks ask this, so further names of a bank belong here.
    ///
    /// As in an import, a branch that is no participant counts for its head office.
    pub(super) fn bank(&self, name: &str) -> Option<&str> {
        let find = |name: &str| {
            let of_account = || self.accounts.get(name).map(|(_, bank)| bank);
            self.participants
                .get(name)
                .or_else(of_account)
                .or_else(|| self.aliases.get(name))
                .map(String::as_str)
        };
        let name = plain_form(name);
        find(&name).or_else(|| {
            let bic = Some(name.to_ascii_uppercase()).filter(|bic| is_bic(bic))?;
            find(&bic).or_else(|| find(&bic[..8])).or_else(|| find(&format!("{}XXX", &bic[..8])))
        })
    }

    /// The bank of one of the journal's accounts.
    pub(super) fn owner<'a>(&'a self, account: &'a str) -> &'a str {
        self.accounts.get(account).map_or(account, |(_, bank)| bank)
    }

    /// Whether a name stands for this account of the journal.
    pub(super) fn party(&self, name: &str, account: &str) -> Party {
        let (named, owner) = (self.accounts.get(name).map(|(account, _)| account), self.owner(account));
        if name == account
            || named.is_some_and(|named| named == account)
            || account == self.own && self.is_bank(name)
        {
            return Party::Same;
        }
        let is_head = |head: &str, branch: &str| {
            is_bic(branch) && head.strip_suffix("XXX").unwrap_or(head) == &branch[..8]
        };
        match self.bank(name) {
            Some(bank) if bank == owner && (named.is_none() || name == bank) => Party::Same,
            _ if name == self.house || self.aliases.get(name) == Some(&self.house) => Party::House,
            // Files often name a head office for its branch, also where both take part.
            Some(bank) if bank != owner && (is_head(bank, owner) || is_head(owner, bank)) => Party::Unknown,
            Some(_) => Party::Other,
            None => Party::Unknown,
        }
    }

    /// Whether a bank is the account's.
    pub(super) fn is_bank(&self, name: &str) -> bool {
        let is_own = |name: &str| !name.is_empty() && (name == self.account || name == self.participant);
        let is_branch = name.len() > 8 && is_bic(name) && !self.participants.contains_key(name);
        is_own(name)
            || is_branch && name.get(..8).is_some_and(is_own)
            || !self.accounts.contains_key(name) && self.bank(name).is_some_and(is_own)
    }

    /// Whether a name certainly stands for another bank than the account's. If the journal has participants, an unknown name may be one of
    /// the account's own.
    pub(super) fn is_other_bank(&self, name: &str) -> bool {
        let own = self.owner(&self.own);
        let is_other =
            |bank: &str| bank != own && self.aliases.get(bank).is_none_or(|participant| participant != own);
        !self.is_bank(name) && self.bank(name).map_or(self.participants.is_empty(), is_other)
    }

    /// Which of a file's accounts it is, and whether the file calls it otherwise, as one with only one account may.
    pub(super) fn choose<'a>(&self, found: &BTreeSet<&'a str>) -> Result<(&'a str, bool), FileError> {
        let id = account_id(&self.account);
        let named = found.iter().find(|name| **name == id || **name == self.account);
        match (named.or_else(|| found.iter().find(|name| self.is_bank(name))), found.first()) {
            (Some(name), _) => Ok((name, false)),
            (None, None) => Ok(("", false)),
            (None, Some(only)) if found.len() == 1 && !self.is_given => Ok((only, !only.is_empty())),
            (None, _) => Err(FileError::NoSuchAccount {
                account: self.account.clone(),
                found: found.iter().take(10).map(|name| (*name).to_owned()).collect(),
            }),
        }
    }
}

/// The account `A` of `AAAACNBJ`, among other banks.
#[cfg(test)]
pub(super) fn example() -> Names {
    let mut names =
        Names { participant: "AAAACNBJ".into(), house: "HOUSCNBJ".into(), ..Names::for_account("A") };
    for (account, participant) in [
        ("A", "AAAACNBJ"),
        ("A200", "AAAACNBJ200"),
        ("B", "BBBBCNSH"),
        ("B2", "BBBBCNSH"),
        ("C", "CCCCCNGZXXX"),
        ("M", "102100099996"),
        ("house", "HOUSCNBJ"),
    ] {
        names.add(account, participant);
    }
    for (alias, participant) in [("1001", "AAAACNBJ"), ("1002", "BBBBCNSH"), ("102100099996", "AAAACNBJ")] {
        names.aliases.insert(alias.into(), participant.into());
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_name_is_another_bank() {
        for (name, account, party) in [
            ("B", "B", Party::Same),
            ("BBBBCNSH", "B2", Party::Same),
            ("BBBBCNSHXXX", "B", Party::Same),
            ("bbbbcnsh123", "B", Party::Same),
            ("CCCCCNGZ", "C", Party::Same),
            ("102100099996", "M", Party::Same),
            ("B2", "B", Party::Other),
            ("CCCCCNGZ001", "B", Party::Other),
            ("102100099996", "B", Party::Other),
            ("HOUSCNBJ", "B", Party::House),
            ("AAAACNBJ", "A200", Party::Unknown),
            ("DDDDCNBJ", "B", Party::Unknown),
            ("103100000026", "B", Party::Unknown),
            ("中国银行", "B", Party::Unknown),
        ] {
            assert_eq!(example().party(name, account), party, "{name} for {account}");
        }
    }
}
