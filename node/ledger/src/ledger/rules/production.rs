//! The rules of a production journal that need its state: what it takes to become one, and which doubts are waived.
//!
//! Invariant: every bank has its floors before the amendment `production`, so the default floor changes no balance that exists then.

use tercet_proto::canonical::AmendmentView;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::v1::account_rule::Role;

use crate::doubts::{Ending, Finding, Waiver};
use crate::floors::DefaultFloors;
use crate::ledger::Ledger;
use crate::ledger::journal::Journal;
use crate::ledger::storage::store::LedgerError;

#[allow(missing_docs)]
impl Journal {
    #[must_use]
    pub const fn is_production(&self) -> bool {
        self.options.production.is_some()
    }

    /// Whether it has every rule. One of an earlier release lacks some until it is converted.
    #[must_use]
    pub const fn has_all_rules(&self) -> bool {
        self.options.all_rules.is_some()
    }

    /// Tells the accounts and the balances which rules hold.
    pub(crate) fn follow_options(&mut self) {
        self.accounts.default_floors = match (self.has_all_rules(), self.is_production()) {
            (true, _) => DefaultFloors::All,
            (false, true) => DefaultFloors::Positions,
            (false, false) => DefaultFloors::None,
        };
        if self.options.geo.is_some() {
            self.balances.keep_unplaced();
        }
    }

    /// Refuses an amendment that needs another one first.
    pub(crate) fn ensure_amendable(&self, amendment: &AmendmentView<'_>) -> Result<(), Refusal> {
        if amendment.raises_class && !amendment.all_rules && !self.has_all_rules() {
            return Err(self.not_converted(Reason::ClassInvalid, "amendment.default_class"));
        }
        if amendment.production { self.ensure_ready_for_production() } else { Ok(()) }
    }

    /// Refuses something that needs every rule.
    pub(crate) fn not_converted(&self, reason: Reason, field: &str) -> Refusal {
        Refusal::new(reason, field, "an earlier release has made the journal, and it is not converted yet")
            .because(Cause::NotConverted)
            .with("journal", &*self.name)
    }

    /// Refuses the amendment for the first thing that is missing.
    fn ensure_ready_for_production(&self) -> Result<(), Refusal> {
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
            if let Some(currency) = self
                .currencies()
                .iter()
                .find(|it| account.role() == Role::Position && account.lacks_floor(it.code))
            {
                return refuse(
                    Reason::AccountConflict,
                    &format!("{} has no floor in {}", quote(name), currency.code_text()),
                );
            }
        }
        Ok(())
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
