//! What the files need and the journal lacks, as the commands that make it. Pure.
//!
//! Invariants: a bank's text is one word to a shell, whatever it holds; a name that looks like a mistake gets no command, because a
//! declaration cannot be undone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tercet_iso20022::message::MessageType;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::limits::{MAX_CURRENCIES, MAX_PARTICIPANTS};
use tercet_proto::text::quote;

use super::names::{Doubt, doubts, is_placeholder};
use super::relays::Relays;
use crate::house::DEFAULT_HOUSE;
use crate::import::draft::calendar::outlying;
use crate::import::lookup::books::Books;
use crate::import::read::input::Instruction;
use crate::participants::{Banks, bank_name, head_office};
use crate::text::{counted, shell_word};

/// So many banks get a command, and so many a reason why they get none.
const BANKS_SHOWN: usize = 200;

/// What a journal has. All but its names is empty if it does not exist.
pub(crate) struct Present<'a> {
    pub(crate) journal: &'a str,
    /// The clearing house's name.
    pub(crate) system: &'a str,
    pub(crate) has_settlement_account: bool,
    pub(crate) currencies: &'a [CurrencySpec],
    pub(crate) banks: &'a Banks,
    /// Whether a name is that of an account, of any role.
    pub(crate) has_account: &'a dyn Fn(&str) -> bool,
}

/// What some transactions use.
#[derive(Debug, Default)]
pub(crate) struct Needs {
    /// Both with the number of their transactions.
    dates: BTreeMap<BusinessDate, u64>,
    currencies: BTreeMap<CurrencySpec, u64>,
    banks: BTreeSet<String>,
    relays: Relays,
}

impl Needs {
    /// Takes in a transaction, unless it could not be booked anyway.
    pub(crate) fn add(&mut self, it: &Instruction<'_>) {
        let (None, None, Some(date), Some(amount)) = (&it.fault, it.objection, it.date, it.amount) else {
            return;
        };
        *self.dates.entry(date).or_default() += 1;
        *self.currencies.entry(amount.currency).or_default() += 1;
        if it.part.kind != MessageType::Pacs004 {
            self.relays.add(it);
            [it.debited_agent, it.credited_agent].into_iter().for_each(|bank| self.add_bank(bank));
        }
    }

    /// No memory is spent on many more names than a journal can have.
    fn add_bank(&mut self, bank: &str) {
        let bank = bank_name(bank);
        if !bank.is_empty() && !self.banks.contains(&*bank) && self.banks.len() <= 2 * MAX_PARTICIPANTS {
            self.banks.insert(bank.into_owned());
        }
    }

    /// The currencies that a journal lacks and has room for, the most used first.
    fn new_currencies(&self, known: &[CurrencySpec]) -> Vec<CurrencySpec> {
        let is_new = |currency: &&CurrencySpec| known.iter().all(|known| known.code != currency.code);
        let mut new: Vec<CurrencySpec> = self.currencies.keys().filter(is_new).copied().collect();
        new.sort_by_key(|currency| Reverse(self.currencies.get(currency)));
        new.truncate(MAX_CURRENCIES.saturating_sub(known.len()));
        new
    }

    /// The banks that need an account. A branch gets that of its head office, unless the journal keeps another branch of it apart.
    fn new_banks(&self, known: &Banks) -> Vec<&str> {
        let is_new = |bank: &&str| known.account(bank).is_none() && !known.is_house(bank);
        let banks = self.banks.iter().map(String::as_str).filter(is_new);
        let head =
            |bank| head_office(bank).filter(|it| known.branch_of(it).is_none() && !is_placeholder(bank));
        Vec::from_iter(BTreeSet::from_iter(banks.map(|bank| head(bank).unwrap_or(bank))))
    }

    /// The date with which a new journal begins. A few payments long before the others are taken for mistyped.
    fn first_date(&self) -> Option<BusinessDate> {
        outlying(&self.dates).map(|[_, next]| next).or(self.dates.keys().next().copied())
    }

    fn doubts<'a>(&self, banks: &[&'a str], present: &Present<'a>) -> BTreeMap<&'a str, Doubt<'a>> {
        let mut found = doubts(banks, present.banks.declared());
        for &bank in banks {
            if let Some(branch) = present.banks.branch_of(bank) {
                found.insert(bank, Doubt::LooksLike(branch));
            } else if present.system == DEFAULT_HOUSE && self.relays.looks_like_house(bank) {
                found.insert(bank, Doubt::House);
            } else if (present.has_account)(bank) {
                found.insert(bank, Doubt::OtherAccount);
            }
        }
        found
    }

    /// The lines that say what to do, each after a line end. Empty: nothing is missing.
    pub(crate) fn advice(&self, present: &Present<'_>) -> String {
        let (journal, is_new) = (shell_word(present.journal), present.currencies.is_empty());
        let currencies = self.new_currencies(present.currencies);
        let flags = |flag| {
            currencies.iter().map(|it| format!(" {flag} {}", it.code_text())).collect::<Vec<_>>().concat()
        };
        let mut lines = Vec::new();
        if is_new {
            let Some(date) = self.first_date() else { return String::new() };
            lines.push("If the name is right, this creates the journal:".to_owned());
            lines.push(format!(
                "  tercet journal create {journal}{} --business-date {date}",
                flags("--currency")
            ));
        } else if !currencies.is_empty() {
            lines.push("This adds the missing currencies. What is rejected already, its bank sends again under a new MsgId or id:".to_owned());
            lines.push(format!("  tercet journal amend --journal {journal}{}", flags("--add-currency")));
        }
        let mut banks = self.new_banks(present.banks);
        let doubts = self.doubts(&banks, present);
        banks.retain(|bank| !doubts.contains_key(bank));
        let declare = |name: &str, role: &str| {
            let name = shell_word(name);
            format!("  tercet account declare {name} --journal {journal} --role {role} --participant {name}")
        };
        if !banks.is_empty() {
            let used =
                present.currencies.iter().chain(&currencies).rev().max_by_key(|it| self.currencies.get(it));
            // Pasted as it is, the command fails. With a cap that nobody has chosen, true payments would be rejected.
            let cap =
                used.map(|it| format!(" --currency {} --cap AMOUNT", it.code_text())).unwrap_or_default();
            lines.push(
                "These declare the unknown banks. Check each name, and replace AMOUNT with the bank's cap: a payment beyond it is rejected for good."
                    .to_owned(),
            );
            lines.extend(banks.iter().take(BANKS_SHOWN).map(|bank| declare(bank, "position") + &cap));
            let rest = banks.len().saturating_sub(BANKS_SHOWN) as u64;
            lines.extend((rest > 0).then(|| {
                format!("The next import names {}.", counted(rest, "further bank", "further banks"))
            }));
            if !present.has_settlement_account {
                lines.push("This names the clearing house, for good. It has to be the name that the banks' messages give it:".to_owned());
                lines.push(declare(present.system, "settlement"));
            }
        }
        lines.extend(
            doubts
                .iter()
                .take(BANKS_SHOWN)
                .map(|(bank, doubt)| format!("{} {}.", quote(bank), explain(*doubt))),
        );
        lines.iter().flat_map(|line| ["\n", line]).collect()
    }
}

fn explain(doubt: Doubt<'_>) -> String {
    match doubt {
        Doubt::Placeholder => "is no bank's name".to_owned(),
        Doubt::OtherAccount => "is an account of the journal, but no bank's POSITION account".to_owned(),
        Doubt::House => "is addressed with bulks for several other banks, as a clearing house is. If it is the house, make it the participant of \
             the SETTLEMENT account, or an alias of that. Otherwise declare it as a bank"
            .to_owned(),
        Doubt::LooksLike(other) => {
            format!("looks like {}. Have its sender correct it, or declare it as an alias or as a bank of its own", quote(other))
        }
    }
}

impl Books<'_> {
    /// Passes on what the journal has.
    pub(crate) fn with_present<T>(&self, take: impl FnOnce(&Present<'_>) -> T) -> T {
        take(&Present {
            journal: &self.journal,
            system: &self.system,
            has_settlement_account: self.has_settlement_account,
            currencies: &self.currencies,
            banks: &self.banks,
            has_account: &|name| self.has_account(name),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::participants::example_banks;

    #[test]
    fn a_branch_is_declared_as_its_head_office() {
        let mut needs = Needs::default();
        for bank in ["AAAACNBJ001", "AAAACNBJXXX", "BBBBCNSH001", "TERCET", "", "BANK\u{a0}A", "BANK A"] {
            needs.add_bank(bank);
        }
        assert_eq!(needs.new_banks(&Banks::new(&[], "TERCET")), ["AAAACNBJ", "BANK A", "BBBBCNSH"]);
    }

    #[test]
    fn the_most_used_currencies_get_the_room_that_is_left() {
        let spec = |letter| CurrencySpec { code: [letter; 3], digits: 2 };
        let currencies = BTreeMap::from([(spec(b'A'), 9), (spec(b'X'), 1), (spec(b'Y'), 2)]);
        let known: Vec<CurrencySpec> = (b'A'..).take(MAX_CURRENCIES - 1).map(spec).collect();
        assert_eq!(Needs { currencies, ..Needs::default() }.new_currencies(&known), [spec(b'Y')]);
    }

    #[test]
    fn only_a_sound_name_gets_a_command_and_is_one_word_in_it() {
        let present = Present {
            journal: "j",
            system: "TERCET",
            has_settlement_account: true,
            currencies: &Vec::from_iter(CurrencySpec::of_iso("CNY")),
            banks: &example_banks(),
            has_account: &|name| name == "wallet-7",
        };
        for (bank, word) in [
            ("DDDDCNCD", Some("DDDDCNCD")),
            ("Lloyd's; $HOME", Some(r"'Lloyd'\''s; $HOME'")),
            ("BBBBCNSH", None),
            ("BBBBCNSJ", None),
            ("wallet-7", None),
            ("--unlimited", None),
            ("alias:DDDDCNCD", None),
            ("n/a", None),
        ] {
            let mut needs = Needs::default();
            needs.add_bank(bank);
            let advice = needs.advice(&present);
            let command = word.map(|word| {
                format!("tercet account declare {word} --journal j --role position --participant {word} --currency CNY --cap AMOUNT")
            });
            assert_eq!(advice.lines().find_map(|line| line.strip_prefix("  ")), command.as_deref(), "{bank}");
        }
    }
}
