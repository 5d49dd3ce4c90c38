//! Amendments: added currencies, the journal's rules, and the moment from which session caps hold.
//!
//! Invariant: what is so already stays as it is.

use tercet_proto::canonical::CurrencySpec;
use tercet_proto::limits::MAX_CURRENCIES;
use tercet_proto::reason::Reason;
use tercet_proto::v1::Amendment;

use super::{Oracle, number};

impl Oracle {
    /// Those of the creation record, then those that amendments have added.
    #[must_use]
    pub fn currencies(&self) -> &[CurrencySpec] {
        &self.settings.currencies
    }

    /// The first session with session caps. None: they are not turned on.
    #[must_use]
    pub fn session_caps_from(&self) -> Option<u32> {
        self.caps_from
    }

    pub(super) fn amend(&mut self, amendment: &Amendment) -> Result<(), Reason> {
        if amendment.session_caps && !self.settings.rules.has_sessions {
            return Err(Reason::SessionsUnused);
        }
        let mut currencies = self.settings.currencies.clone();
        for added in &amendment.add_currencies {
            let iso = CurrencySpec::of_iso(&added.code).map(|known| known.digits);
            let digits = added.digits.and_then(|digits| u8::try_from(digits).ok()).or(iso);
            let (Ok(code), Some(digits)) = (added.code.as_bytes().try_into(), digits) else {
                return Err(Reason::CurrencyInvalid);
            };
            match currencies.iter().find(|known| known.code == code) {
                Some(known) if known.digits == digits => {}
                None if iso.is_none_or(|iso| iso == digits) && currencies.len() < MAX_CURRENCIES => {
                    currencies.push(CurrencySpec { code, digits });
                }
                _ => return Err(Reason::CurrencyConflict),
            }
        }
        self.settings.currencies = currencies;
        self.is_production |= amendment.production;
        if amendment.all_rules && !self.has_all_rules {
            self.take_all_rules(amendment.keeps_unlimited);
        }
        let asks_for_caps = amendment.session_caps || self.is_production && self.settings.rules.has_sessions;
        if asks_for_caps && self.caps_from.is_none() {
            let (open, _) = self.open();
            let has_postings = self.positions.keys().any(|(session, ..)| *session == open);
            self.caps_from = Some(if has_postings { number(self.sessions.len()) } else { open });
            self.nets_before_caps = self.nets.clone();
        }
        Ok(())
    }
}
