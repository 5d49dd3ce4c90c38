//! Seals, as far as applying judges them: the date is frozen, and the seal follows the last one.
//!
//! Invariant: no day hash is computed here; the leader checks that, and the checker afterwards.

use tercet_proto::canonical::{BusinessDate, HASH_BYTES};
use tercet_proto::reason::Reason;
use tercet_proto::v1::DaySeal;

use super::{Oracle, Session};

impl Oracle {
    /// The newest seal.
    #[must_use]
    pub fn last_seal(&self) -> Option<&DaySeal> {
        self.last_seal.as_ref()
    }

    pub(super) fn seal(&mut self, seal: &DaySeal) -> Result<(), Reason> {
        let date = BusinessDate::parse(&seal.date).ok_or(Reason::BusinessDateInvalid)?;
        let is_open = |session: &Session| session.date == date && !session.is_closed;
        if date >= self.date || self.settings.rules.has_sessions && self.sessions.iter().any(is_open) {
            return Err(Reason::DayOpen);
        }
        let follows = match &self.last_seal {
            // Dates sort as their texts do.
            Some(last) => last.date < seal.date && last.day_hash == seal.previous_day_hash,
            None => seal.previous_day_hash[..] == [0; HASH_BYTES],
        };
        if !follows {
            return Err(Reason::SealConflict);
        }
        self.last_seal = Some(seal.clone());
        Ok(())
    }
}
