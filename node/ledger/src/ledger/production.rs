//! The rules of a production journal that need its state: what it takes to become one, who may post where, and which doubts are waived.
//!
//! Invariant: every bank has its floors before the amendment, so the default floor changes no balance that exists then.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::Ledger;
use super::accounts::Account;
use super::journal::Journal;
use super::store::LedgerError;
use crate::doubts::{Ending, Finding, Waiver};
use crate::records::reservation;

#[allow(missing_docs)]
impl Journal {
    #[must_use]
    pub const fn is_production(&self) -> bool {
        self.options.production.is_some()
    }

    pub(super) fn renew_default_floor(&mut self) {
        self.accounts.default_floor = self.options.production.map(|_| 0);
    }

    /// Refuses the amendment for the first thing that is missing.
    pub(super) fn ensure_ready_for_production(&self) -> Result<(), Refusal> {
        let refuse = |reason, why: &str| {
            Err(Refusal::new(reason, "amendment.production", why)
                .because(Cause::NotForProduction)
                .with("journal", &*self.name))
        };
        if self.is_production() {
            return Ok(());
        }
        if !self.settings().rules.has_sessions {
            return refuse(Reason::SessionsUnused, "a production journal needs sessions");
        }
        if !self.settings().rules.declared_accounts {
            return refuse(Reason::AccountConflict, "a production journal needs declared accounts");
        }
        for (name, account) in self.accounts.after(None) {
            if let Some(currency) = self.currencies().iter().find(|it| account.lacks_floor(it.code)) {
                return refuse(
                    Reason::AccountConflict,
                    &format!("{} has no floor in {}", quote(name), currency.code_text()),
                );
            }
        }
        Ok(())
    }

    /// Whether a production journal keeps this posting for clearing operators. Writers post to the banks' accounts, pay fees and get
    /// them back, and use the accounts whose reservation was ended.
    #[must_use]
    pub fn reserves_by_default(&self, kind: Kind, posting: &v1::Posting) -> bool {
        let name = &posting.account;
        let is_fee = || {
            (posting.side() == Side::Credit || kind == Kind::Reversal) && self.accounts.fees().contains(name)
        };
        self.is_production()
            && self.account(name).is_some_and(|account| account.role() != Role::Position)
            && !is_fee()
            && !self.account(&reservation(name)).is_some_and(Account::is_closed)
    }

    /// Whether the session or date is over already, so that applying will refuse or replay the step.
    #[must_use]
    pub fn has_passed(&self, ending: Ending) -> bool {
        match ending {
            Ending::Cutoff { closing, .. } => closing < self.business_date(),
            Ending::Session(number) => {
                number <= self.days.newest_number()
                    && self
                        .days
                        .open_numbers()
                        .is_some_and(|(open, late)| number != open && Some(number) != late)
            }
            Ending::Seal(date) => Some(date) <= self.last_sealed(),
        }
    }

    /// The highest number of a session. 0: the journal has none.
    #[must_use]
    pub fn newest_session(&self) -> u32 {
        self.days.newest_number()
    }
}

impl Ledger {
    /// A waiver counts only if it is booked behind the journal's amendment. Before that, anybody may have used its key.
    pub fn waiver(&self, journal: &Journal, finding: &Finding) -> Result<Waiver, LedgerError> {
        self.ensure_whole()?;
        let amended_at = journal.options.production.map_or(u64::MAX, |since| since.seq);
        for key in finding.waiver_keys() {
            let known =
                self.keys.journal_key(journal.id, &key).map(|key| self.keys.find(&key)).transpose()?;
            match known.flatten() {
                None => return Ok(Waiver::Missing(key)),
                Some(known) if known.seq() > amended_at && !known.is_refused() => break,
                Some(_) => {}
            }
        }
        Ok(Waiver::Booked)
    }
}
