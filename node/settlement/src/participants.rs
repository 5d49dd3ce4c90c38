//! Maps the banks that files name to the participants and POSITION accounts of a journal.
//!
//! Invariant: spellings that look alike, and a BIC with and without the branch code `XXX`, are one bank.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};

use tercet_interbank::{is_bic, passes_for_bic};
use tercet_ledger::payment::{Parties, Purpose};
use tercet_proto::text::spelling::plain_form;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};

use crate::house::settlement_participants;
use crate::records::{Aliases, FeeAccounts, Tie, canonical_name};

/// The one spelling of a bank's name. Keys have it.
pub fn bank_name(text: &str) -> Cow<'_, str> {
    let plain = plain_form(text);
    let name = canonical_name(&plain);
    if name.len() < plain.len() { Cow::Owned(name.to_owned()) } else { plain }
}

/// Those of a name that has the form of a BIC with a branch code.
fn first_eight(name: &str) -> Option<&str> {
    name.get(..8).filter(|_| name.len() > 8 && is_bic(name))
}

/// The first eight characters of a BIC that has a branch code.
pub fn head_office(name: &str) -> Option<&str> {
    first_eight(name).filter(|head| passes_for_bic(head))
}

/// The participants of a journal.
#[derive(Debug, Default)]
pub struct Banks {
    /// By each name that is declared: its participant.
    participants: BTreeMap<String, String>,
    aliases: Aliases,
    /// By participant: those that may send for it.
    delegates: HashMap<String, Vec<String>>,
    /// Each former delegate or alias, with the participant that it stood for.
    withdrawn: HashSet<[String; 2]>,
    /// Only the aliases, each under its own name.
    former_aliases: HashSet<[String; 2]>,
    /// By bank: the account that its payments use.
    accounts: HashMap<String, String>,
    /// By account: the bank that it is declared for, which may have become an alias.
    owners: BTreeMap<String, String>,
    houses: HashSet<String>,
    fees: FeeAccounts,
}

impl Banks {
    /// Of a bank's accounts, payments use one that is not closed and collects no fees: the one with the bank's name, or else the first
    /// that was declared.
    pub fn new(accounts: &[v1::Account], system: &str) -> Self {
        let rules =
            accounts.iter().filter_map(|account| Some((account.rule.as_ref()?, account.declared_seq)));
        // An account that was only posted to marks nothing, whatever its name.
        let mut rules: Vec<_> = rules.filter(|(rule, _)| rule.role() != Role::Unspecified).collect();
        let mut fees = FeeAccounts::default();
        rules.iter().for_each(|(rule, _)| fees.observe(&rule.account));
        rules.sort_by_key(|(rule, seq)| {
            (
                rule.status() == Status::Closed,
                fees.contains(&rule.account),
                rule.account != rule.participant,
                *seq,
            )
        });
        let spelt = |name: &str| bank_name(name).into_owned();
        let houses =
            settlement_participants(accounts).into_iter().chain([system]).filter(|name| !name.is_empty());
        let mut banks = Self { houses: houses.map(spelt).collect(), fees, ..Self::default() };
        for (rule, _) in rules.iter().filter(|(rule, _)| rule.role() == Role::Position) {
            banks.owners.insert(rule.account.clone(), spelt(&rule.participant));
            banks.accounts.entry(spelt(&rule.participant)).or_insert_with(|| rule.account.clone());
        }
        let own_names = banks.accounts.keys().chain(&banks.houses);
        banks.participants = own_names.map(|name| (name.clone(), name.clone())).collect();
        let ties = |wanted| {
            let ties = rules
                .iter()
                .filter_map(move |(rule, _)| Some((Tie::of(rule).filter(|it| it.0 == wanted)?.1, rule)));
            ties.map(|(name, rule)| (spelt(name), spelt(&rule.participant)))
        };
        ties(Tie::Alias).for_each(|(name, participant)| banks.aliases.declare(&name, &participant));
        banks
            .participants
            .extend(banks.aliases.iter().map(|(name, participant)| (name.clone(), participant.clone())));
        for (name, participant) in ties(Tie::Delegate) {
            let [name, participant] = [name, participant].map(|name| banks.participant(&name).into_owned());
            banks.delegates.entry(participant).or_default().push(name);
        }
        for (rule, _) in rules.iter().filter(|(rule, _)| rule.status() == Status::Closed) {
            let reopened = v1::AccountRule { status: Status::Open.into(), ..(*rule).clone() };
            if let Some((tie, name)) = Tie::of(&reopened) {
                let pair = [name, &rule.participant].map(|name| banks.participant(name).into_owned());
                if tie == Tie::Alias {
                    banks.former_aliases.insert([spelt(name), pair[1].clone()]);
                    banks.withdrawn.insert([pair[1].clone(), pair[0].clone()]);
                }
                banks.withdrawn.insert(pair);
            }
        }
        banks
    }

    /// Every name that is declared.
    pub fn declared(&self) -> impl Iterator<Item = &str> {
        self.participants.keys().map(String::as_str)
    }

    /// The participant of a name, or else that of its head office. An unknown bank is its own.
    pub fn participant<'a>(&'a self, bank: &'a str) -> Cow<'a, str> {
        let name = bank_name(bank);
        let known = self.participants.get(&*name).or_else(|| self.participants.get(head_office(&name)?));
        known.map_or(name, |participant| Cow::Borrowed(participant))
    }

    /// Whether a name is neither an alias nor a branch of its participant.
    pub(crate) fn is_own_name(&self, bank: &str) -> bool {
        self.participant(bank) == bank_name(bank)
    }

    /// Whether only its first eight characters tie a name to its participant.
    pub fn is_undeclared_branch(&self, bank: &str) -> bool {
        bank.len() > 8 && !self.is_own_name(bank) && !self.participants.contains_key(&*bank_name(bank))
    }

    pub fn is_house(&self, bank: &str) -> bool {
        self.houses.contains(&*self.participant(bank))
    }

    /// Whether a sender is a bank's participant, or acts for it. Of banks that are not declared yet, the head office counts.
    pub fn may_send(&self, sender: &str, bank: &str) -> bool {
        let (sender, bank) = (self.participant(sender), self.participant(bank));
        let [new_sender, new_bank] = [&*sender, &*bank]
            .map(|name| head_office(name).filter(|_| !self.participants.contains_key(name)).unwrap_or(name));
        new_sender == new_bank
            || self.delegates.get(&*bank).is_some_and(|names| names.iter().any(|it| *it == sender))
    }

    /// Whether a name leads to a participant or a delegate, or once did.
    pub fn knows_sender(&self, sender: &str) -> bool {
        self.declared().any(|bank| self.may_have_sent(sender, bank))
    }

    /// Whether a sender may debit a bank, or may have done so: as a delegate or alias that is withdrawn, or before a branch became a
    /// participant of its own.
    pub fn may_have_sent(&self, sender: &str, bank: &str) -> bool {
        let pair = [sender, bank].map(|name| self.participant(name).into_owned());
        let [own_head, other_head] = pair.each_ref().map(|name| head_office(name).unwrap_or(name));
        self.may_send(sender, bank) || own_head == other_head || self.withdrawn.contains(&pair)
    }

    /// The account of a bank's participant.
    pub fn account(&self, bank: &str) -> Option<&str> {
        self.accounts.get(&*self.participant(bank)).map(String::as_str)
    }

    /// A branch of this head office that has accounts of its own.
    pub fn branch_of(&self, head: &str) -> Option<&str> {
        let mut later =
            self.participants.range(head.to_owned()..).take_while(|(name, _)| name.starts_with(head));
        later
            .find(|(name, participant)| name == participant && head_office(name) == Some(head))
            .map(|(name, _)| name.as_str())
    }

    /// Who pays whom in an entry. A journal that does not declare all accounts may have one with an alias or a branch as its name.
    pub fn parties<'a>(&'a self, entry: &'a v1::Entry) -> Parties<'a> {
        Parties::of_entry(entry, |account| {
            let purpose = match self.owners.contains_key(account) || self.account(account).is_some() {
                _ if self.fees.contains(account) => Purpose::Fees,
                true => Purpose::Bank,
                false => Purpose::Other,
            };
            (if let Cow::Borrowed(bank) = self.owner(account) { bank } else { account }, purpose)
        })
    }

    /// All accounts that a bank [owns](Banks::owns).
    pub fn accounts_of<'a>(&'a self, bank: &'a str) -> impl Iterator<Item = &'a str> {
        self.owners.keys().map(String::as_str).filter(move |account| self.owns(bank, account))
    }

    fn declared_owner<'a>(&'a self, account: &'a str) -> &'a str {
        self.owners.get(account).map_or(account, String::as_str)
    }

    /// The participant of an account.
    pub fn owner<'a>(&'a self, account: &'a str) -> Cow<'a, str> {
        self.participant(self.declared_owner(account))
    }

    /// The names that are declared for an account's participant.
    pub fn names<'a>(&'a self, account: &'a str) -> impl Iterator<Item = &'a str> {
        let owner = self.declared_owner(account);
        let participant = self.participants.get(owner).map_or(owner, String::as_str);
        [participant].into_iter().chain(self.aliases.of(participant).iter().map(String::as_str))
    }

    /// Whether a bank's payments use an account, or have used it as those of an alias that is withdrawn.
    pub fn may_have_used(&self, bank: &str, account: &str) -> bool {
        self.owns(bank, account)
            || self.former_aliases.contains(&[bank_name(bank).into_owned(), self.owner(account).into_owned()])
    }

    /// The participant of a bank, if all accounts that the bank [may have used](Banks::may_have_used) are declared for that one name.
    pub fn sole_payer(&self, bank: &str) -> Option<&str> {
        let name = bank_name(bank);
        let payer = self.participants.get(&*name).filter(|participant| **participant == name)?;
        let is_tied = !self.aliases.of(payer).is_empty()
            || self.former_aliases.iter().flatten().any(|former| former == payer)
            || first_eight(payer).is_some_and(|head| self.participants.contains_key(head));
        (!is_tied && self.accounts.contains_key(payer)).then_some(payer)
    }

    /// Every name under which files may have been imported.
    pub fn senders(&self) -> impl Iterator<Item = &str> {
        let delegates = self.delegates.values().flatten().chain(self.withdrawn.iter().map(|[name, _]| name));
        self.declared().chain(delegates.map(String::as_str))
    }

    /// Whether an account belongs to a bank or to its head office. Unlike [`Banks::account`], this stays so when accounts are added.
    pub fn owns(&self, bank: &str, account: &str) -> bool {
        self.participant(bank) == self.owner(account)
            || first_eight(&bank_name(bank)) == Some(self.declared_owner(account))
    }
}

/// Banks with several accounts, a branch, aliases and a delegate.
#[doc(hidden)]
pub fn example_banks() -> Banks {
    let delegate = Tie::Delegate.account("CCCCCNGZ", "AAAACNBJ");
    let accounts = [
        ("a-old", "AAAACNBJ", Role::Position, Status::Closed),
        ("a-1", "AAAACNBJ", Role::Position, Status::Frozen),
        ("a-2", "AAAACNBJ", Role::Position, Status::Open),
        ("a-branch", "AAAACNBJ001", Role::Position, Status::Open),
        ("b-1", "BBBBCNSH", Role::Position, Status::Open),
        ("BBBBCNSH", "BBBBCNSH", Role::Position, Status::Open),
        ("c", "CCCCCNGZXXX", Role::Position, Status::Open),
        ("member", "10310000", Role::Position, Status::Open),
        ("spaced", "BANK A", Role::Position, Status::Open),
        ("citi", "CITIBANK", Role::Position, Status::Open),
        ("1001", "1001", Role::Position, Status::Open),
        ("TERCET", "TERCET", Role::Settlement, Status::Open),
        ("alias:1002", "1001", Role::Internal, Status::Frozen),
        ("alias:1001", "AAAACNBJ", Role::Internal, Status::Frozen),
        ("alias:1003", "AAAACNBJ", Role::Internal, Status::Closed),
        ("alias:HOUSCNBJ", "TERCET", Role::Internal, Status::Frozen),
        (delegate.as_str(), "AAAACNBJ", Role::Internal, Status::Frozen),
    ];
    let accounts =
        accounts.into_iter().zip(1..).map(|((account, participant, role, status), declared_seq)| {
            let (account, participant) = (account.to_owned(), participant.to_owned());
            let rule = v1::AccountRule {
                account,
                participant,
                role: role.into(),
                status: status.into(),
                ..Default::default()
            };
            v1::Account { rule: Some(rule), declared_seq, ..Default::default() }
        });
    Banks::new(&accounts.collect::<Vec<_>>(), "TERCET")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bank_has_the_account_of_its_participant_or_its_head_office() {
        let banks = example_banks();
        for (bank, account) in [
            ("AAAACNBJ", Some("a-1")),
            ("AAAACNBJXXX", Some("a-1")),
            ("AAAACNBJ001", Some("a-branch")),
            ("AAAACNBJ002", Some("a-1")),
            ("1001", Some("a-1")),
            ("1002", Some("a-1")),
            ("1003", None),
            ("BBBBCNSH", Some("BBBBCNSH")),
            ("CCCCCNGZ", Some("c")),
            ("BANK\u{a0}A", Some("spaced")),
            ("10310000001", None),
            ("AAAACNBJ Leasing", None),
            ("CITIBANKLDN", None),
            ("TERCET", None),
            ("工商银行", None),
        ] {
            assert_eq!(banks.account(bank), account, "{bank}");
        }
        assert!(banks.owns("AAAACNBJ001", "a-old") && !banks.owns("AAAACNBJ", "a-branch"));
        assert!(banks.owns("AAAACNBJ", "1001") && banks.owns("CITIBANKLDN", "citi"));
        assert!(banks.is_house("HOUSCNBJ001") && !banks.is_house("AAAACNBJ"));
    }

    #[test]
    fn a_bank_is_a_sole_payer_only_if_it_may_have_used_no_account_of_another() {
        let position = |name: &str| (name.to_owned(), name.to_owned(), Role::Position, Status::Open);
        let alias =
            |name: &str, of: &str, status| (format!("alias:{name}"), of.to_owned(), Role::Internal, status);
        let names = ["plain", "merged", "buyer", "sold", "seller", "HEADCNBJ", "HEADCNBJ001", "LONECNBJ001"];
        let aliases = [alias("merged", "buyer", Status::Frozen), alias("sold", "seller", Status::Closed)];
        let accounts =
            names.map(position).into_iter().chain(aliases).map(|(account, participant, role, status)| {
                let (role, status) = (role.into(), status.into());
                let rule = v1::AccountRule { account, participant, role, status, ..Default::default() };
                v1::Account { rule: Some(rule), ..Default::default() }
            });
        let banks = Banks::new(&Vec::from_iter(accounts), "TERCET");
        let asked = names.into_iter().chain(["HEADCNBJXXX", "HEADCNBJ002", "TERCET", "unknown", ""]);
        let sole = Vec::from_iter(asked.filter_map(|bank| Some((bank, banks.sole_payer(bank)?))));
        assert_eq!(
            Vec::from_iter(sole.iter().map(|it| it.0)),
            ["plain", "HEADCNBJ", "LONECNBJ001", "HEADCNBJXXX"]
        );
        for (bank, payer) in sole {
            assert!(
                names.iter().all(|account| banks.may_have_used(bank, account) == (*account == payer)),
                "{bank}"
            );
        }
    }

    #[test]
    fn a_participant_and_its_delegates_send_for_it() {
        for (sender, bank, may) in [
            ("1001", "AAAACNBJ002", true),
            ("CCCCCNGZXXX", "1001", true),
            ("ZZZZCNBJ", "ZZZZCNBJ001", true),
            ("AAAACNBJ", "CCCCCNGZ", false),
            ("AAAACNBJ", "AAAACNBJ001", false),
            ("BBBBCNSH", "AAAACNBJ", false),
        ] {
            assert_eq!(example_banks().may_send(sender, bank), may, "{sender} for {bank}");
        }
    }

    #[test]
    fn earlier_payments_are_looked_for_under_all_names_and_accounts_of_a_bank() {
        let banks = example_banks();
        let accounts: HashSet<_> = banks.accounts_of("1002").collect();
        assert_eq!(accounts, ["a-old", "a-1", "a-2", "1001"].into());
        assert!(banks.declared().any(|name| name == "1002"));
        // Whether it is its participant's own name, and an undeclared branch.
        for (bank, expected) in [
            ("AAAACNBJXXX", [true, false]),
            ("AAAACNBJ001", [true, false]),
            ("AAAACNBJ002", [false, true]),
            ("1001", [false, false]),
            ("ZZZZCNBJ001", [true, false]),
        ] {
            let found = [banks.is_own_name(bank), banks.is_undeclared_branch(bank)];
            assert_eq!(found, expected, "{bank}");
        }
    }
}
