//! Converts a journal of an earlier release: finds what is decided about it, and gives its accounts the rules of a new journal.
//!
//! Invariant: the conversion changes no balance and no hold, and every account that could be paid before can be paid afterwards.

use tercet_proto::canonical::AccountLimit;
use tercet_proto::limits::NO_FLOOR;
use tercet_proto::v1;

use crate::conversion::{self, Choice, Question};
use crate::floors::DefaultFloors;
use crate::ledger::Ledger;
use crate::ledger::journal::Journal;
use crate::ledger::journal::accounts::Account;
use crate::ledger::storage::store::LedgerError;
use crate::payment::Parties;

impl Journal {
    /// Whether it has yet to get every rule.
    #[must_use]
    pub fn awaits_conversion(&self) -> bool {
        conversion::is_pending(&self.name, self.options.all_rules.map_or(0, |since| since.seq))
    }

    /// Who pays whom in an entry, by its accounts as they are now.
    #[must_use]
    pub fn parties<'a>(&'a self, entry: &'a v1::Entry) -> Parties<'a> {
        Parties::of_entry(entry, |account| self.accounts.owner(account))
    }

    /// The names of the accounts that have balances, and are not declared. One comes once for each currency.
    fn undeclared(&self) -> impl Iterator<Item = &str> {
        let names = (0..).take(self.balances.len()).map(|balance| self.balances.name(balance).0);
        names.filter(|name| self.account(name).is_none())
    }

    /// The currencies in which the conversion would give an account the floor 0.
    fn unfloored<'a>(&'a self, name: &'a str, account: &'a Account) -> impl Iterator<Item = [u8; 3]> + 'a {
        let participant = self.participant_of(account);
        let gets_floor = conversion::would_get_floor(self.is_production(), name, account.role(), participant);
        self.currencies()
            .iter()
            .map(|it| it.code)
            .filter(move |code| gets_floor && account.lacks_floor(*code))
    }

    fn lacks_floors(&self) -> bool {
        self.undeclared().next().is_some()
            || self.accounts.after(None).any(|(name, account)| self.unfloored(name, account).next().is_some())
    }

    /// Carries out the amendment `seq` on the accounts. Call it before the options have that amendment.
    pub(crate) fn convert_accounts(&mut self, seq: u64, keeps_unlimited: bool) {
        for name in Vec::from_iter(self.undeclared().map(Box::<str>::from)) {
            self.accounts.set(&name, Some(Account::without_role(seq)));
        }
        let lifted = |(name, account): (&str, &Account)| {
            let mut changed = None;
            for currency in self.unfloored(name, account) {
                let changed = changed.get_or_insert_with(|| account.clone());
                changed.set_limit(AccountLimit {
                    currency,
                    floor: Some(NO_FLOOR),
                    ..account.limit(currency)
                });
                changed.changed_seq = seq;
            }
            changed.map(|changed| (Box::<str>::from(name), changed))
        };
        for (name, account) in
            Vec::from_iter(self.accounts.after(None).filter(|_| keeps_unlimited).filter_map(lifted))
        {
            self.accounts.set(&name, Some(account));
        }
        self.accounts.default_floors = DefaultFloors::All;
        for (name, account) in self.accounts.after(None) {
            for currency in self.options.currencies.iter().map(|it| it.code) {
                if let Some(balance) = self.balances.find(name, currency) {
                    self.accounts.renew(self.balances.terms_mut(balance), name, account, currency);
                }
            }
        }
    }
}

impl Ledger {
    /// The choices by which a journal is to be converted, or else its first question that nobody has decided.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn decisions(
        &self,
        journal: &Journal,
        has_habits: bool,
    ) -> Result<Result<Vec<Choice>, Question>, LedgerError> {
        let shown = journal.to_proto(journal.head, u64::MAX);
        let mut choices = Vec::new();
        for question in conversion::questions(&shown, true, has_habits) {
            match self.last_decision(journal, question)? {
                Some(choice) => choices.push(choice),
                // Looked at only now, because there may be millions of accounts.
                None if question == Question::Floors && !journal.lacks_floors() => {}
                None => return Ok(Err(question)),
            }
        }
        if conversion::questions(&shown, true, true).is_empty() {
            // It holds no money, and nobody was asked.
            choices.push(Choice::KeepUnlimited);
        }
        Ok(Ok(choices))
    }

    fn last_decision(&self, journal: &Journal, question: Question) -> Result<Option<Choice>, LedgerError> {
        self.ensure_whole()?;
        let mut last = None;
        for number in 1..u32::MAX {
            let mut is_used = false;
            // The safest comes last, and so holds.
            for choice in question.choices().iter().rev() {
                let key = self.keys.journal_key(journal.id, &choice.key(number));
                let known = key.map(|key| self.keys.find(&key)).transpose()?.flatten();
                is_used |= known.is_some();
                last = known.filter(|known| !known.is_refused()).map(|_| *choice).or(last);
            }
            if !is_used {
                break;
            }
        }
        Ok(last)
    }
}
